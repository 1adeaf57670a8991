//! Ownership that ends without a request: by the end of a session, or of a delay.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::pool::editor::PoolEditor;
use crate::pool::layout::{self, DueKind, DueNote, ShardRole};
use crate::pool::records::{PoolMemberRecord, ShardRecord};
use crate::pool::transfer::WithholdPeriod;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::event::Cause;
use oarlock_types::ids::SessionId;
use oarlock_types::limits::POOL_ELAPSED_PER_ENTRY_MAX;
use oarlock_types::pool::reply::ShardPrimary;
use oarlock_types::pool::{PoolEvent, PoolMemberState, ShardLossReason};

/// Ends the membership of every instance under a session, in these pools. Works in the open transaction, whose cause is
/// the reason of the end.
pub(crate) fn end_session(overlay: &mut EntryOverlay<'_>, session: SessionId, pools: &[Bytes], cause: Cause) {
    let loss = match cause {
        Cause::Expired | Cause::TimedOut => ShardLossReason::Expired,
        Cause::Closed | Cause::Request => ShardLossReason::Closed,
        Cause::Admin => ShardLossReason::Forced,
    };
    for name in pools {
        let Ok(mut editor) = PoolEditor::open(overlay, name) else {
            damaged("pool", format_args!("session {session} takes part in {name:?}, which does not exist"));
        };
        let instances = editor.members_of(session);
        // First cancels all moves to these instances, so that none of them inherits a shard from another.
        for instance in &instances {
            editor.cancel_plans_for(instance);
        }
        for instance in &instances {
            editor.end_membership(instance, loss);
        }
        editor.close();
    }
}

/// Returns the spans of the index keys of all shards for which a session's instances have a role. Each of these shards
/// changes when the session ends.
pub(crate) fn role_spans_of_session(view: &dyn View, pool: &[u8], session: SessionId) -> Vec<(Bytes, Bytes)> {
    let (from, to) = layout::members_of_session(pool, session);
    let instance = |key: &[u8]| layout::parse_member_of_session(key).map(|(_, _, instance)| instance);
    let instances = layout::all(view, (&from, &to), usize::MAX, instance);
    instances.iter().map(|instance| layout::all_role_keys(pool, instance)).collect()
}

impl PoolEditor<'_, '_> {
    /// Cancels the moves to an instance, and removes its copies.
    pub(super) fn cancel_plans_for(&mut self, instance: &Bytes) {
        for shard in self.shards_of(instance, ShardRole::Target) {
            let record = self.indexed_shard(&shard);
            self.cancel_move(&shard, record);
        }
        for shard in self.shards_of(instance, ShardRole::Secondary) {
            let record = self.indexed_shard(&shard);
            self.drop_copy(&shard, &record, instance);
        }
    }

    /// Takes the primaries away from a present member, which then becomes absent or is removed.
    pub(super) fn end_membership(&mut self, instance: &Bytes, loss: ShardLossReason) {
        let Some(member) = self.member(instance) else {
            damaged("member of a pool", format_args!("a session carries {instance:?}, which is none"));
        };
        let delay = if loss == ShardLossReason::Expired { self.delay() } else { None };
        for shard in self.shards_of(instance, ShardRole::Primary) {
            let record = self.indexed_shard(&shard);
            self.end_ownership(&shard, &record, loss, delay);
        }
        let until_ms = match delay {
            Some(delay) => self.keep_withheld(instance, delay),
            None => self.stop_withholding(instance),
        };
        self.set_away_or_remove(instance, &member, until_ms);
    }

    /// Returns a shard that an index key or a deadline names.
    fn indexed_shard(&self, shard: &Bytes) -> ShardRecord {
        match self.find_shard(shard) {
            Some(record) => record,
            None => damaged("shard of a pool", format_args!("{:?} has no {shard:?}", self.name)),
        }
    }

    /// Returns the time for which the shards of an expired session are withheld; `None` if they are not withheld at
    /// all.
    fn delay(&self) -> Option<WithholdPeriod> {
        let policy = &self.pool.policy;
        let longest_ms = policy.lock_delay_ms.max(policy.reassign_delay_ms);
        if longest_ms == 0 && !policy.sticky {
            return None;
        }
        let lock_ms = self.now_ms().saturating_add(policy.lock_delay_ms);
        if crate::planted("ignore_reassign_delay") {
            return Some(WithholdPeriod { lock_ms, until_ms: lock_ms });
        }
        let until_ms = if policy.sticky { 0 } else { self.now_ms().saturating_add(longest_ms) };
        Some(WithholdPeriod { lock_ms, until_ms })
    }

    /// Keeps the shards withheld for an instance until it returns, or their time has passed. Returns the time until
    /// which the last of them waits; `u64::MAX` if one waits without a limit.
    fn keep_withheld(&mut self, instance: &Bytes, delay: WithholdPeriod) -> u64 {
        let policy = &self.pool.policy;
        let longest_ms = policy.lock_delay_ms.max(policy.reassign_delay_ms);
        let mut last_ms = self.now_ms().saturating_add(longest_ms).max(delay.until_ms);
        for shard in self.shards_of(instance, ShardRole::Former) {
            let record = self.indexed_shard(&shard);
            let ShardPrimary::Withheld { until_ms, .. } = record.primary else { continue };
            self.change_shard(&shard, &record, |record| record.note_ms = until_ms);
            last_ms = last_ms.max(if until_ms == 0 { u64::MAX } else { until_ms });
        }
        last_ms
    }

    /// Stops waiting for an instance to return. Shards in their lock-delay stay withheld until its end. Returns zero as
    /// the end of the absence, so that the instance does not stay a member.
    fn stop_withholding(&mut self, instance: &Bytes) -> u64 {
        for shard in self.shards_of(instance, ShardRole::Former) {
            let record = self.indexed_shard(&shard);
            if record.lock_ms <= self.now_ms() {
                self.release_withheld(&shard, &record);
            } else {
                self.change_shard(&shard, &record, |record| record.note_ms = record.lock_ms);
            }
        }
        0
    }

    /// Marks a member as absent until a time, or removes it if that time has passed.
    fn set_away_or_remove(&mut self, instance: &Bytes, member: &PoolMemberRecord, until_ms: u64) {
        if until_ms <= self.now_ms() {
            self.set_member(instance, Some(member), None);
            self.record_event(PoolEvent::Left { instance: instance.clone() });
            return;
        }
        let away = PoolMemberRecord {
            session: SessionId(0),
            state: member.state_after_session.unwrap_or(member.state),
            state_after_session: None,
            away_until_ms: until_ms,
            note_ms: if until_ms == u64::MAX { 0 } else { until_ms },
            ..member.clone()
        };
        self.set_member(instance, Some(member), Some(&away));
        if let Some(state) = member.state_after_session {
            self.record_event(PoolEvent::MemberStateSet { instance: instance.clone(), state });
        }
        self.record_event(PoolEvent::Away { instance: instance.clone(), until_ms });
    }

    /// Removes an absent member without a deadline once no shard is withheld for it.
    pub(super) fn forget_if_idle(&mut self, instance: &Bytes) {
        let Some(member) = self.member(instance) else { return };
        let waits_without_end = !member.is_present() && member.note_ms == 0;
        if waits_without_end && !self.has_role_in_any(instance, ShardRole::Former) {
            self.set_away_or_remove(instance, &member, 0);
        }
    }

    /// Grants the withheld shards of an instance that has returned, as far as their lock-delay has passed. The others
    /// follow at the end of their delay.
    pub(super) fn return_withheld_shards(&mut self, instance: &Bytes) {
        for shard in self.shards_of(instance, ShardRole::Former) {
            let record = self.indexed_shard(&shard);
            if record.lock_ms <= self.now_ms() {
                self.return_or_release(&shard, &record, instance);
            } else {
                self.change_shard(&shard, &record, |record| record.note_ms = record.lock_ms);
            }
        }
    }

    /// Ends the withholding of a shard whose lock-delay has passed: grants it to its former owner if that is present
    /// and may own it, or else makes it unassigned.
    fn return_or_release(&mut self, shard: &Bytes, record: &ShardRecord, instance: &Bytes) {
        match self.member(instance).filter(PoolMemberRecord::is_present) {
            // The member owned the shard before: a cordon keeps only new shards away.
            Some(member) if Self::may_return(record, instance, &member) => {
                self.grant(shard, record, instance, member.session);
            }
            Some(_) | None => self.release_withheld(shard, record),
        }
    }

    /// Returns true if a shard returns to its former owner. A draining member gets only shards that are pinned to it.
    fn may_return(record: &ShardRecord, instance: &Bytes, member: &PoolMemberRecord) -> bool {
        let is_wanted = match &record.pin {
            Some(pin) => pin == instance,
            None => member.state != PoolMemberState::Draining,
        };
        is_wanted && !record.retired
    }

    fn elapsed(&mut self, kind: DueKind, name: &Bytes) {
        match kind {
            DueKind::Withheld => self.withheld_elapsed(name),
            DueKind::Target => {
                let record = self.indexed_shard(name);
                self.cancel_move(name, record);
            }
            DueKind::Away => self.away_elapsed(name),
            DueKind::Pause => self.resume(),
        }
    }

    fn withheld_elapsed(&mut self, shard: &Bytes) {
        let record = self.indexed_shard(shard);
        let ShardPrimary::Withheld { instance, .. } = &record.primary else {
            damaged("shard of a pool", format_args!("a note speaks of {shard:?}, which is not withheld"));
        };
        let is_away = self.member(instance).is_some_and(|member| !member.is_present());
        if is_away && self.is_paused() {
            let note_ms = self.pool.paused_until_ms;
            self.change_shard(shard, &record, |record| record.note_ms = note_ms);
        } else if crate::planted("shard_stays_withheld") {
            self.change_shard(shard, &record, |record| record.note_ms = u64::MAX);
        } else {
            self.return_or_release(shard, &record, instance);
        }
    }

    fn away_elapsed(&mut self, instance: &Bytes) {
        let Some(member) = self.member(instance) else {
            damaged("member of a pool", format_args!("a note speaks of {instance:?}, which is none"));
        };
        if self.is_paused() {
            let later = PoolMemberRecord { note_ms: self.pool.paused_until_ms, ..member.clone() };
            self.set_member(instance, Some(&member), Some(&later));
        } else {
            self.set_away_or_remove(instance, &member, 0);
        }
    }

    /// Ends the pause of the pool.
    fn resume(&mut self) {
        self.set_paused_until(0);
        self.pool.pause_reason.clear();
        self.record_event(PoolEvent::Paused { until_ms: 0, reason: String::new() });
    }

    /// Pauses the pool until a time, or ends the pause if the time is zero. Deadlines during the present pause move to
    /// the end of the new one.
    pub(super) fn pause(&mut self, until_ms: u64, reason: &str) {
        let (from, to) = layout::due_notes_at(self.pool.paused_until_ms, &self.name);
        let put_off = layout::all(self.overlay, (&from, &to), usize::MAX, layout::parse_due_note);
        let later_ms = until_ms.max(self.now_ms());
        for DueNote { kind, name, .. } in put_off {
            match kind {
                DueKind::Withheld => self.put_off_shard(&name, later_ms),
                DueKind::Away => self.put_off_member(&name, later_ms),
                DueKind::Target | DueKind::Pause => {}
            }
        }
        self.set_paused_until(until_ms);
        reason.clone_into(&mut self.pool.pause_reason);
        self.record_event(PoolEvent::Paused { until_ms, reason: reason.to_owned() });
    }

    fn put_off_shard(&mut self, shard: &Bytes, later_ms: u64) {
        let record = self.indexed_shard(shard);
        let ShardPrimary::Withheld { instance, until_ms, .. } = &record.primary else { return };
        if self.member(instance).is_some_and(|member| !member.is_present()) {
            let note_ms = later_ms.max(*until_ms);
            self.change_shard(shard, &record, |record| record.note_ms = note_ms);
        }
    }

    fn put_off_member(&mut self, instance: &Bytes, later_ms: u64) {
        let Some(member) = self.member(instance) else { return };
        let later = PoolMemberRecord { note_ms: later_ms.max(member.away_until_ms), ..member.clone() };
        self.set_member(instance, Some(&member), Some(&later));
    }
}

/// Handles the deadlines that have passed, the earliest first.
pub(super) fn elapse(overlay: &mut EntryOverlay<'_>) {
    overlay.set_cause(Cause::TimedOut);
    for DueNote { pool, kind, name, .. } in due_notes(overlay, overlay.log_ms(), POOL_ELAPSED_PER_ENTRY_MAX) {
        let Ok(mut editor) = PoolEditor::open(overlay, &pool) else {
            damaged("pool", format_args!("a note speaks of {pool:?}, which does not exist"));
        };
        editor.elapsed(kind, &name);
        editor.close();
    }
}

/// Returns deadlines that have passed, at most `limit`.
pub(super) fn due_notes(view: &dyn View, now_ms: u64, limit: usize) -> Vec<DueNote> {
    let (from, to) = layout::DUE_SPAN;
    let mut notes = layout::all(view, (from, to), limit, layout::parse_due_note);
    notes.retain(|note| note.at_ms <= now_ms);
    notes
}
