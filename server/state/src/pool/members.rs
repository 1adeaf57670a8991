//! Operations of the members themselves: join, depart, leave, ready, release, report.

use crate::pool::editor::{self, PoolEditor};
use crate::pool::layout::ShardRole;
use crate::pool::records::{PoolMemberRecord, ShardRecord};
use bytes::Bytes;
use oarlock_types::command::Rejection;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::{
    METADATA_BYTES_MAX, NAME_BYTES_MAX, POOL_MEMBERS_MAX, POOL_STEPS_MAX, TEXT_BYTES_MAX,
};
use oarlock_types::pool::reply::ShardPrimary;
use oarlock_types::pool::{
    BadPoolRequest, PoolEvent, PoolJoin, PoolMemberState, PoolRejection, ShardLossReason, ShardToken,
};

/// Threshold for storing a reported load: the load must differ from the stored one by at least one part in this many,
/// so that small fluctuations do not fill the history.
const LOAD_PARTS: u64 = 10;

impl PoolEditor<'_, '_> {
    /// Makes an instance a member. The reply lists the shards that it owns.
    pub(super) fn join(&mut self, join: &PoolJoin) -> Result<Vec<(Bytes, Revision)>, Rejection> {
        check_join(join).map_err(PoolRejection::from)?;
        let PoolJoin { instance, session, .. } = join;
        if !self.overlay.session_exists(*session) {
            return Err(Rejection::SessionNotFound { session: *session });
        }
        let old = self.member(instance);
        match &old {
            None if self.pool.member_count >= POOL_MEMBERS_MAX as u64 => {
                return Err(PoolRejection::TooManyMembers { pool: self.name.clone() }.into());
            }
            Some(member) if member.is_present() && member.session != *session => {
                let (pool, instance) = (self.name.clone(), instance.clone());
                return Err(PoolRejection::InstanceInUse { pool, instance, session: member.session }.into());
            }
            None | Some(_) => self.add_or_update_member(join, old.as_ref()),
        }
        Ok(self.owned_by(instance))
    }

    fn add_or_update_member(&mut self, join: &PoolJoin, old: Option<&PoolMemberRecord>) {
        let PoolJoin { instance, session, zone, capacity, address, metadata } = join.clone();
        let was_present = old.is_some_and(PoolMemberRecord::is_present);
        let member = PoolMemberRecord {
            session,
            zone: zone.clone(),
            capacity,
            address: address.clone(),
            metadata: metadata.clone(),
            state: old.map_or(PoolMemberState::Active, |old| old.state),
            state_after_session: old.and_then(|old| old.state_after_session),
            joined: old.map_or(Revision(0), |old| old.joined),
            away_until_ms: 0,
            note_ms: 0,
        };
        if old == Some(&member) {
            return;
        }
        let joined = if was_present { member.joined } else { self.new_epoch() };
        self.set_member(&instance, old, Some(&PoolMemberRecord { joined, ..member }));
        self.record_event(PoolEvent::Joined {
            instance: instance.clone(),
            session,
            zone,
            capacity,
            address,
            metadata,
        });
        if !was_present {
            self.return_withheld_shards(&instance);
        }
    }

    fn owned_by(&self, instance: &Bytes) -> Vec<(Bytes, Revision)> {
        let owned = self.shards_of(instance, ShardRole::Primary).into_iter();
        let epoch = |shard: &Bytes| self.find_shard(shard)?.primary.owner().map(|owner| owner.epoch);
        owned.filter_map(|shard| epoch(&shard).map(|epoch| (shard, epoch))).collect()
    }

    /// Rejects an instance that is no member under this session.
    fn check_member(&self, instance: &Bytes, session: SessionId) -> Result<(), PoolRejection> {
        let member = self.member(instance).filter(PoolMemberRecord::is_present);
        if member.is_some_and(|member| member.session == session) {
            return Ok(());
        }
        Err(PoolRejection::NotMember { pool: self.name.clone(), instance: instance.clone(), session })
    }

    /// Drains an instance until its session ends. An instance that drains already stays as it is.
    pub(super) fn depart(&mut self, instance: &Bytes, session: SessionId) -> Result<(), PoolRejection> {
        self.check_member(instance, session)?;
        let state = PoolMemberState::Draining;
        if let Some(member) = self.member(instance).filter(|member| member.state != state) {
            let departing =
                PoolMemberRecord { state, state_after_session: Some(member.state), ..member.clone() };
            self.set_member(instance, Some(&member), Some(&departing));
            self.record_event(PoolEvent::MemberStateSet { instance: instance.clone(), state });
        }
        Ok(())
    }

    /// Ends the membership of an instance.
    pub(super) fn leave(&mut self, instance: &Bytes, session: SessionId) -> Result<(), PoolRejection> {
        self.check_member(instance, session)?;
        self.cancel_plans_for(instance);
        self.end_membership(instance, ShardLossReason::Closed);
        Ok(())
    }

    /// Marks shards as prepared by an instance. Skips shards that the instance need not prepare any more, because the
    /// plan may have changed in the meantime.
    pub(super) fn ready(
        &mut self,
        instance: &Bytes,
        session: SessionId,
        shards: &[Bytes],
    ) -> Result<(), PoolRejection> {
        check_count(shards.len())?;
        self.check_member(instance, session)?;
        for shard in shards {
            if let Some(record) = self.find_shard(shard) {
                let record = self.copy_is_ready(shard, record, instance);
                self.target_is_ready(shard, &record, instance);
            }
        }
        Ok(())
    }

    fn copy_is_ready(&mut self, shard: &Bytes, record: ShardRecord, instance: &Bytes) -> ShardRecord {
        let Some(place) = record.secondaries.iter().position(|one| one.instance == *instance && !one.ready)
        else {
            return record;
        };
        let record = self.change_shard(shard, &record, |record| record.secondaries[place].ready = true);
        self.record_event(PoolEvent::SecondaryReady { shard: shard.clone(), instance: instance.clone() });
        record
    }

    fn target_is_ready(&mut self, shard: &Bytes, record: &ShardRecord, instance: &Bytes) {
        let ShardPrimary::Moving { from, to, draining: false, .. } = &record.primary else { return };
        if to != instance {
            return;
        }
        let late_ms = self.deadline_ms();
        self.change_shard(shard, record, |record| {
            if let ShardPrimary::Moving { draining, deadline_ms, .. } = &mut record.primary {
                (*draining, *deadline_ms) = (true, late_ms);
            }
        });
        let (from, to) = (from.instance.clone(), to.clone());
        self.record_event(PoolEvent::Draining { shard: shard.clone(), from, to, deadline_ms: late_ms });
    }

    /// Releases primaries of an owner, all or none.
    pub(super) fn release(
        &mut self,
        instance: &Bytes,
        session: SessionId,
        shards: &[ShardToken],
    ) -> Result<(), PoolRejection> {
        check_count(shards.len())?;
        self.check_member(instance, session)?;
        for ShardToken { shard, epoch } in shards {
            // A shard that is named twice has another epoch, or none, the second time.
            let record = self.find_shard(shard).filter(|record| {
                let owner = record.primary.owner();
                owner.is_some_and(|owner| owner.instance == *instance && owner.epoch == *epoch)
            });
            let Some(record) = record else {
                let (pool, shard) = (self.name.clone(), shard.clone());
                return Err(PoolRejection::NotOwned { pool, shard, epoch: *epoch });
            };
            self.end_ownership(shard, &record, ShardLossReason::Released, None);
        }
        Ok(())
    }

    /// Stores the reported loads of shards. Skips those that the instance does not own any more.
    pub(super) fn report(
        &mut self,
        instance: &Bytes,
        session: SessionId,
        loads: &[(Bytes, u32)],
    ) -> Result<(), PoolRejection> {
        check_count(loads.len())?;
        self.check_member(instance, session)?;
        for (shard, load) in loads {
            let owned = self
                .find_shard(shard)
                .filter(|record| record.primary.owner().is_some_and(|owner| owner.instance == *instance));
            if let Some(record) = owned.filter(|record| is_another_load(record.load, *load)) {
                self.change_shard_settings(shard, &record, |record| record.load = *load);
            }
        }
        Ok(())
    }

    /// Changes weight, load or pin of a shard.
    pub(super) fn change_shard_settings(
        &mut self,
        shard: &Bytes,
        record: &ShardRecord,
        change: impl FnOnce(&mut ShardRecord),
    ) {
        let ShardRecord { weight, load, pin, .. } = self.change_shard(shard, record, change);
        self.record_event(PoolEvent::ShardTuned { shard: shard.clone(), weight, load, pin });
    }
}

/// Returns true if a load differs enough from the present one to be stored.
fn is_another_load(old: u32, new: u32) -> bool {
    let difference = u64::from(old.abs_diff(new));
    difference > 0 && (old == 0 || new == 0 || difference * LOAD_PARTS >= u64::from(old))
}

/// Rejects an empty or too long list.
pub(super) fn check_count(count: usize) -> Result<(), BadPoolRequest> {
    if count == 0 || count > POOL_STEPS_MAX { Err(BadPoolRequest::Count) } else { Ok(()) }
}

/// Rejects an impossible name of an instance.
pub(super) fn check_instance_name(instance: &[u8]) -> Result<(), BadPoolRequest> {
    if editor::is_name(instance, NAME_BYTES_MAX) { Ok(()) } else { Err(BadPoolRequest::InstanceName) }
}

fn check_join(join: &PoolJoin) -> Result<(), BadPoolRequest> {
    check_instance_name(&join.instance)?;
    if join.capacity == 0 {
        return Err(BadPoolRequest::Capacity);
    }
    if join.zone.len().max(join.address.len()) > TEXT_BYTES_MAX {
        return Err(BadPoolRequest::Text);
    }
    if join.metadata.len() > METADATA_BYTES_MAX {
        return Err(BadPoolRequest::Metadata);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_counts_from_a_tenth_on() {
        let table = [(0, 0, false), (0, 1, true), (5, 0, true), (100, 109, false), (100, 110, true)];
        for (old, new, counts) in table {
            assert_eq!(is_another_load(old, new), counts, "{old} to {new}");
            assert!(old != new || !is_another_load(new, old));
        }
        assert!(is_another_load(100, 90) && !is_another_load(100, 91) && is_another_load(u32::MAX, 1));
    }
}
