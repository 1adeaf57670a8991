//! Execution of operations on pools.
//!
//! A rejected operation may leave changes behind: the caller undoes the whole proposal.

use crate::entry::overlay::EntryOverlay;
use crate::pool::editor::{self, PoolEditor};
use crate::pool::layout;
use crate::pool::members::{check_count, check_instance_name};
use crate::pool::records::{PoolMemberRecord, PoolRecord, ShardRecord};
use crate::pool::session_end::elapse;
use bytes::Bytes;
use oarlock_types::command::Rejection;
use oarlock_types::level::Gate;
use oarlock_types::limits::{
    LOCK_DELAY_MS_MAX, POOL_DELAY_MS_MAX, POOL_PAUSE_MS_MAX, POOL_SHARDS_MAX, SECONDARIES_MAX,
    SHARD_NAME_BYTES_MAX, TEXT_BYTES_MAX,
};
use oarlock_types::pool::reply::ShardPrimary;
use oarlock_types::pool::{
    BadPoolRequest, PoolEvent, PoolMemberState, PoolOp, PoolPolicy, PoolRejection, PoolReply, ShardSet,
};

/// Executes one operation in the open transaction.
pub(crate) fn execute(overlay: &mut EntryOverlay<'_>, op: &PoolOp) -> Result<PoolReply, Rejection> {
    let pool = match op {
        PoolOp::Create { pool, shards, policy } => {
            create(overlay, pool, *shards, policy)?;
            return Ok(PoolReply::Done);
        }
        PoolOp::Delete { pool, force } => {
            delete(overlay, pool, *force)?;
            return Ok(PoolReply::Done);
        }
        PoolOp::Elapse => {
            elapse(overlay);
            return Ok(PoolReply::Done);
        }
        PoolOp::SetPolicy { pool, .. }
        | PoolOp::AddShards { pool, .. }
        | PoolOp::RemoveShards { pool, .. }
        | PoolOp::Join { pool, .. }
        | PoolOp::Leave { pool, .. }
        | PoolOp::Depart { pool, .. }
        | PoolOp::Ready { pool, .. }
        | PoolOp::Release { pool, .. }
        | PoolOp::Report { pool, .. }
        | PoolOp::SetMemberState { pool, .. }
        | PoolOp::Pin { pool, .. }
        | PoolOp::SetWeights { pool, .. }
        | PoolOp::Pause { pool, .. }
        | PoolOp::Move { pool, .. }
        | PoolOp::Force { pool, .. }
        | PoolOp::Assign { pool, .. } => pool,
    };
    let mut editor = PoolEditor::open(overlay, pool)?;
    let reply = execute_in_pool(&mut editor, op)?;
    editor.close();
    Ok(reply)
}

/// Executes an operation on an existing pool.
fn execute_in_pool(editor: &mut PoolEditor<'_, '_>, op: &PoolOp) -> Result<PoolReply, Rejection> {
    match op {
        PoolOp::Join { join, .. } => {
            let owned = editor.join(join)?;
            return Ok(PoolReply::Joined { owned });
        }
        PoolOp::SetPolicy { policy, .. } => editor.set_policy(policy),
        PoolOp::AddShards { shards, .. } => editor.add_shards(shards),
        PoolOp::RemoveShards { shards, .. } => editor.remove_shards(shards),
        PoolOp::Leave { instance, session, .. } => editor.leave(instance, *session),
        PoolOp::Depart { instance, session, .. } => editor.depart(instance, *session),
        PoolOp::Ready { instance, session, shards, .. } => editor.ready(instance, *session, shards),
        PoolOp::Release { instance, session, shards, .. } => editor.release(instance, *session, shards),
        PoolOp::Report { instance, session, loads, .. } => editor.report(instance, *session, loads),
        PoolOp::SetMemberState { instance, state, .. } => editor.set_member_state(instance, *state),
        PoolOp::Pin { shard, to, .. } => editor.pin(shard, to.as_ref()),
        PoolOp::SetWeights { weights, .. } => editor.set_weights(weights),
        PoolOp::Pause { for_ms, reason, .. } => editor.pause_for(*for_ms, reason),
        PoolOp::Move { shard, to, .. } => editor.order_move(shard, to),
        PoolOp::Force { shard, .. } => editor.force(shard),
        PoolOp::Assign { basis, steps, .. } => editor.assign(*basis, steps),
        PoolOp::Create { .. } | PoolOp::Delete { .. } | PoolOp::Elapse => Ok(()),
    }?;
    Ok(PoolReply::Done)
}

fn create(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    shards: ShardSet,
    policy: &PoolPolicy,
) -> Result<(), PoolRejection> {
    editor::check_name(name)?;
    check_policy(policy)?;
    let slots = match shards {
        ShardSet::Named => 0,
        ShardSet::Slots(count) if (1..=POOL_SHARDS_MAX).contains(&count) => count,
        ShardSet::Slots(_) => return Err(BadPoolRequest::Slots.into()),
    };
    if let Some(found) = editor::pool(overlay, name) {
        let is_same = found.shards == shards && found.policy == *policy;
        return if is_same { Ok(()) } else { Err(PoolRejection::PoolExists { pool: name.clone() }) };
    }
    let created = overlay.change_silently();
    let mut editor = PoolEditor::create(overlay, name, PoolRecord::new(shards, policy.clone(), created));
    editor.record_event(PoolEvent::Created { shards, policy: policy.clone() });
    let slot = ShardRecord::new(1, editor.overlay.wall_ms());
    for number in 0..slots {
        editor.set_shard(&number.to_string().into(), None, Some(&slot));
    }
    editor.close();
    Ok(())
}

/// Removes a pool with everything in it.
fn delete(overlay: &mut EntryOverlay<'_>, name: &Bytes, force: bool) -> Result<(), PoolRejection> {
    let mut editor = PoolEditor::open(overlay, name)?;
    if !force && editor.pool.member_count + editor.pool.withheld > 0 {
        return Err(PoolRejection::NotEmpty { pool: name.clone() });
    }

    editor.record_event(PoolEvent::Deleted);
    editor.set_paused_until(0);
    let (from, to) = layout::members(name);
    for (_, instance) in layout::all(editor.overlay, (&from, &to), usize::MAX, layout::parse_member_or_shard)
    {
        let member = editor.member(&instance);
        editor.set_member(&instance, member.as_ref(), None);
    }

    // Preloading comes second, because a scan sorts all records that the entry has.
    let shards = editor.stored_shards();
    editor.overlay.preload(&layout::role_keys_of_pool(name));
    for (shard, stored) in shards {
        editor.set_shard(&shard, Some(&ShardRecord::decode(&stored)), None);
    }
    editor.overlay.delete(layout::pool(name));
    Ok(())
}

fn check_policy(policy: &PoolPolicy) -> Result<(), BadPoolRequest> {
    if policy.secondaries > SECONDARIES_MAX {
        return Err(BadPoolRequest::Secondaries);
    }
    if policy.lock_delay_ms > LOCK_DELAY_MS_MAX {
        return Err(BadPoolRequest::LockDelay);
    }
    if policy.reassign_delay_ms > POOL_DELAY_MS_MAX {
        return Err(BadPoolRequest::ReassignDelay);
    }
    if !(1..=POOL_DELAY_MS_MAX).contains(&policy.handoff_ms) {
        return Err(BadPoolRequest::Handoff);
    }
    Ok(())
}

fn check_shard_name(shard: &[u8]) -> Result<(), BadPoolRequest> {
    if editor::is_name(shard, SHARD_NAME_BYTES_MAX) { Ok(()) } else { Err(BadPoolRequest::ShardName) }
}

impl PoolEditor<'_, '_> {
    fn set_policy(&mut self, policy: &PoolPolicy) -> Result<(), PoolRejection> {
        check_policy(policy)?;
        if self.pool.policy != *policy {
            self.pool.policy = policy.clone();
            self.record_event(PoolEvent::PolicySet(policy.clone()));
        }
        Ok(())
    }

    fn check_shards_can_change(&self) -> Result<(), PoolRejection> {
        match self.pool.shards {
            ShardSet::Named => Ok(()),
            ShardSet::Slots(_) => Err(PoolRejection::FixedShards { pool: self.name.clone() }),
        }
    }

    fn add_shards(&mut self, shards: &[(Bytes, u32)]) -> Result<(), PoolRejection> {
        check_count(shards.len())?;
        self.check_shards_can_change()?;
        for (shard, weight) in shards {
            check_shard_name(shard)?;
            if *weight == 0 {
                return Err(BadPoolRequest::Weight.into());
            }
            self.add_shard(shard, *weight)?;
        }
        Ok(())
    }

    fn add_shard(&mut self, shard: &Bytes, weight: u32) -> Result<(), PoolRejection> {
        match self.find_shard(shard) {
            Some(record) if record.retired => {
                self.change_shard(shard, &record, |record| (record.retired, record.weight) = (false, weight));
            }
            Some(_) => return Ok(()),
            None if self.pool.shard_count >= u64::from(POOL_SHARDS_MAX) => {
                return Err(PoolRejection::TooManyShards { pool: self.name.clone() });
            }
            None => {
                let record = ShardRecord::new(weight, self.overlay.wall_ms());
                self.set_shard(shard, None, Some(&record));
            }
        }
        self.record_event(PoolEvent::ShardAdded { shard: shard.clone(), weight });
        Ok(())
    }

    fn remove_shards(&mut self, shards: &[Bytes]) -> Result<(), PoolRejection> {
        check_count(shards.len())?;
        self.check_shards_can_change()?;
        for shard in shards {
            match self.find_shard(shard) {
                Some(record) if matches!(record.primary, ShardPrimary::Unassigned { .. }) => {
                    self.remove_shard(shard, &record);
                }
                Some(record) if !record.retired => self.retire(shard, record),
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    /// Marks a shard for removal, which happens when its owner releases it, or at once if there is none.
    fn retire(&mut self, shard: &Bytes, record: ShardRecord) {
        let record = self.cancel_move(shard, record);
        let record = self.change_shard(shard, &record, |record| record.retired = true);
        self.record_event(PoolEvent::ShardRetired { shard: shard.clone() });
        if let Some(owner) = record.primary.owner() {
            let (from, deadline_ms) = (owner.instance.clone(), self.deadline_ms());
            self.record_event(PoolEvent::Draining {
                shard: shard.clone(),
                from,
                to: Bytes::new(),
                deadline_ms,
            });
        }
    }

    fn set_member_state(&mut self, instance: &Bytes, state: PoolMemberState) -> Result<(), PoolRejection> {
        let absent = || PoolRejection::MemberNotFound { pool: self.name.clone(), instance: instance.clone() };
        check_instance_name(instance)?;
        let member = self.member(instance).ok_or_else(absent)?;

        // Clients of earlier releases announce their departure in this way.
        let is_own = member.is_present() && member.session == self.overlay.actor();
        if is_own
            && state == PoolMemberState::Draining
            && self.overlay.counters.level.allows(Gate::Departures)
        {
            return self.depart(instance, member.session);
        }

        // An operator's state outlasts the session, also if it is set during a departure.
        if member.state != state || member.state_after_session.is_some() {
            let new = PoolMemberRecord { state, state_after_session: None, ..member.clone() };
            self.set_member(instance, Some(&member), Some(&new));
            self.record_event(PoolEvent::MemberStateSet { instance: instance.clone(), state });
        }
        Ok(())
    }

    fn pin(&mut self, shard: &Bytes, to: Option<&Bytes>) -> Result<(), PoolRejection> {
        to.map_or(Ok(()), |instance| check_instance_name(instance))?;
        let record = self.shard(shard)?;
        if record.pin.as_ref() != to {
            self.change_shard_settings(shard, &record, |record| record.pin = to.cloned());
        }
        Ok(())
    }

    fn set_weights(&mut self, weights: &[(Bytes, u32)]) -> Result<(), PoolRejection> {
        check_count(weights.len())?;
        for (shard, weight) in weights {
            if *weight == 0 {
                return Err(BadPoolRequest::Weight.into());
            }
            let record = self.shard(shard)?;
            if record.weight != *weight {
                self.change_shard_settings(shard, &record, |record| record.weight = *weight);
            }
        }
        Ok(())
    }

    fn pause_for(&mut self, for_ms: u64, reason: &str) -> Result<(), PoolRejection> {
        if for_ms > POOL_PAUSE_MS_MAX {
            return Err(BadPoolRequest::Pause.into());
        }
        if reason.len() > TEXT_BYTES_MAX {
            return Err(BadPoolRequest::Text.into());
        }
        match for_ms {
            0 if self.pool.paused_until_ms == 0 => {}
            0 => self.pause(0, ""),
            1.. => self.pause(self.now_ms().saturating_add(for_ms), reason),
        }
        Ok(())
    }
}
