//! Access to the records of pools. Only [`PoolEditor`] writes them: with each change of a shard or member it also
//! updates the pool's counts, the index of roles, the attachments of sessions and the deadlines.

use crate::entry::overlay::EntryOverlay;
use crate::pool::layout::{self, DueKind, DueNote, ShardRole};
use crate::pool::records::{PoolMemberRecord, PoolRecord, ShardRecord};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::event::{EventKind, Keyspace};
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::NAME_BYTES_MAX;
use oarlock_types::pool::reply::ShardPrimary;
use oarlock_types::pool::{BadPoolRequest, PoolEvent, PoolRejection, StepRejection};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// The pool, if it exists.
pub(super) fn pool(view: &dyn View, name: &[u8]) -> Option<PoolRecord> {
    view.get(&layout::pool(name)).map(|record| PoolRecord::decode(&record))
}

/// The shard, if it exists.
pub(super) fn shard(view: &dyn View, pool: &[u8], shard: &[u8]) -> Option<ShardRecord> {
    view.get(&layout::shard(pool, shard)).map(|record| ShardRecord::decode(&record))
}

/// Rejects an impossible name of a pool.
pub(super) fn check_name(pool: &[u8]) -> Result<(), BadPoolRequest> {
    if is_name(pool, NAME_BYTES_MAX) { Ok(()) } else { Err(BadPoolRequest::PoolName) }
}

/// Returns true if this can be a name. A zero byte would lead to keys of other records.
pub(super) fn is_name(name: &[u8], bytes_max: usize) -> bool {
    !name.is_empty() && name.len() <= bytes_max && !name.contains(&0)
}

/// An existing pool, ready to be changed in the open transaction. Its own record stays in memory until
/// [`close`](Self::close).
pub(super) struct PoolEditor<'w, 'v> {
    pub(super) overlay: &'w mut EntryOverlay<'v>,
    pub(super) name: Bytes,
    pub(super) pool: PoolRecord,
}

impl<'w, 'v> PoolEditor<'w, 'v> {
    /// Opens a pool that must exist.
    pub(super) fn open(overlay: &'w mut EntryOverlay<'v>, name: &Bytes) -> Result<Self, PoolRejection> {
        check_name(name)?;
        match pool(overlay, name) {
            Some(pool) => Ok(Self { overlay, name: name.clone(), pool }),
            None => Err(PoolRejection::PoolNotFound { pool: name.clone() }),
        }
    }

    /// Opens a new pool.
    pub(super) fn create(overlay: &'w mut EntryOverlay<'v>, name: &Bytes, pool: PoolRecord) -> Self {
        Self { overlay, name: name.clone(), pool }
    }

    /// Writes the pool's own record.
    pub(super) fn close(self) {
        self.overlay.put(layout::pool(&self.name), self.pool.encode());
    }

    /// The entry's stamp, in milliseconds since 1970.
    pub(super) fn now_ms(&self) -> u64 {
        self.overlay.log_ms()
    }

    /// Returns true while the pool is paused: planned moves and reassignments wait.
    pub(super) fn is_paused(&self) -> bool {
        self.pool.paused_until_ms > self.now_ms()
    }

    /// Returns the revision of the open transaction. A transaction without changes gets its revision by this call.
    pub(super) fn new_epoch(&mut self) -> Revision {
        self.overlay.change_silently()
    }

    /// Makes the next event. Events of loads, weights and pins do not change the revision that plans are based on: each
    /// step of a plan is checked against pins anyway.
    pub(super) fn record_event(&mut self, mut event: PoolEvent) {
        if let PoolEvent::Paused { until_ms: deadline_ms, .. }
        | PoolEvent::Away { until_ms: deadline_ms, .. }
        | PoolEvent::Preparing { deadline_ms, .. }
        | PoolEvent::Draining { deadline_ms, .. }
        | PoolEvent::Lost { withheld_until_ms: deadline_ms, .. } = &mut event
        {
            self.overlay.counters.show_deadline(deadline_ms);
        }
        let at = self.overlay.change();
        if !matches!(event, PoolEvent::ShardTuned { .. }) {
            self.pool.changed = at.0;
        }
        self.overlay.record(
            at,
            Keyspace::Pool,
            Bytes::copy_from_slice(&self.name),
            EventKind::Pool(Box::new(event)),
            None,
        );
    }

    /// The rejection of a step of a plan.
    pub(super) fn step_rejected(&self, shard: &Bytes, fault: StepRejection) -> PoolRejection {
        PoolRejection::Step { pool: self.name.clone(), shard: shard.clone(), fault }
    }

    /// The shard, if it exists.
    pub(super) fn find_shard(&self, shard: &[u8]) -> Option<ShardRecord> {
        self::shard(self.overlay, &self.name, shard)
    }

    /// A shard that must exist.
    pub(super) fn shard(&self, shard: &Bytes) -> Result<ShardRecord, PoolRejection> {
        let absent = || PoolRejection::ShardNotFound { pool: self.name.clone(), shard: shard.clone() };
        self.find_shard(shard).ok_or_else(absent)
    }

    /// The names of all shards, each with its encoded record.
    pub(super) fn stored_shards(&self) -> Vec<(Bytes, Bytes)> {
        let (prefix, to) = layout::shards(&self.name);
        let mut shards = Vec::new();
        self.overlay.scan(&prefix, &to, false, &mut |key, stored| {
            shards.push((Bytes::copy_from_slice(&key[prefix.len()..]), stored.clone()));
            ControlFlow::Continue(())
        });
        shards
    }

    /// The member, if the instance is one.
    pub(super) fn member(&self, instance: &[u8]) -> Option<PoolMemberRecord> {
        self.overlay
            .get(&layout::member(&self.name, instance))
            .map(|record| PoolMemberRecord::decode(&record))
    }

    /// The shards for which an instance has a role.
    pub(super) fn shards_of(&self, instance: &[u8], role: ShardRole) -> Vec<Bytes> {
        let (from, to) = layout::role_keys(&self.name, instance, role);
        layout::all(self.overlay, (&from, &to), usize::MAX, |key| {
            layout::parse_role_key(key).map(|(_, _, _, shard)| shard)
        })
    }

    /// Returns true if an instance has one of these roles for any shard.
    pub(super) fn has_role_in_any(&self, instance: &[u8], role: ShardRole) -> bool {
        let (from, to) = layout::role_keys(&self.name, instance, role);
        !layout::all(self.overlay, (&from, &to), 1, layout::parse_role_key).is_empty()
    }

    /// Creates, replaces or removes a shard, with its index keys. `old` is the stored record.
    pub(super) fn set_shard(&mut self, shard: &Bytes, old: Option<&ShardRecord>, new: Option<&ShardRecord>) {
        let key = layout::shard(&self.name, shard);
        self.overlay.replace(key, old.map(ShardRecord::encode), new.map(ShardRecord::encode));
        let (before, after) = (self.index_keys(shard, old), self.index_keys(shard, new));
        self.replace_all(&before, &after);
        let count = |numbers: &mut PoolRecord, one: &ShardRecord, by: fn(&mut u64)| {
            by(&mut numbers.shard_count);
            match one.primary {
                ShardPrimary::Unassigned { .. } => {}
                ShardPrimary::Owned(_) => by(&mut numbers.owned),
                ShardPrimary::Moving { .. } => {
                    by(&mut numbers.owned);
                    by(&mut numbers.moving);
                }
                ShardPrimary::Withheld { .. } => by(&mut numbers.withheld),
            }
        };
        if let Some(new) = new {
            count(&mut self.pool, new, |number| *number += 1);
        }
        if let Some(old) = old {
            count(&mut self.pool, old, |number| *number -= 1);
        }
    }

    /// Replaces a stored shard.
    pub(super) fn change_shard(
        &mut self,
        shard: &Bytes,
        old: &ShardRecord,
        change: impl FnOnce(&mut ShardRecord),
    ) -> ShardRecord {
        let mut new = old.clone();
        change(&mut new);
        self.set_shard(shard, Some(old), Some(&new));
        new
    }

    /// The index keys and deadlines that belong to a shard.
    fn index_keys(&self, shard: &Bytes, record: Option<&ShardRecord>) -> BTreeSet<Bytes> {
        let Some(record) = record else { return BTreeSet::new() };
        roles(record)
            .into_iter()
            .map(|(instance, role)| layout::role_key(&self.name, instance, role, shard))
            .chain(due_of_shard(record).map(|(at_ms, kind)| self.note(at_ms, kind, shard)))
            .collect()
    }

    /// Adds, replaces or removes a member, with its index keys. `old` is the stored record.
    pub(super) fn set_member(
        &mut self,
        instance: &Bytes,
        old: Option<&PoolMemberRecord>,
        new: Option<&PoolMemberRecord>,
    ) {
        let key = layout::member(&self.name, instance);
        self.overlay.replace(key, old.map(PoolMemberRecord::encode), new.map(PoolMemberRecord::encode));
        let speaking = |member: Option<&PoolMemberRecord>| -> BTreeSet<Bytes> {
            let carried = member.filter(|member| member.is_present());
            let note = member.filter(|member| member.note_ms > 0);
            carried
                .map(|member| layout::member_of_session(&self.name, member.session, instance))
                .into_iter()
                .chain(note.map(|member| self.note(member.note_ms, DueKind::Away, instance)))
                .collect()
        };
        let (before, after) = (speaking(old), speaking(new));
        self.replace_all(&before, &after);
        let session =
            |member: Option<&PoolMemberRecord>| member.map_or(SessionId(0), |member| member.session);
        let (left, entered) = (session(old), session(new));
        if left != entered {
            self.overlay.attach(entered, Keyspace::Pool, &self.name);
            if !self.has_member_under(left) {
                self.overlay.detach(left, Keyspace::Pool, &self.name);
            }
        }
        self.pool.member_count += u64::from(new.is_some());
        self.pool.member_count -= u64::from(old.is_some());
    }

    /// Returns true if a session has a member. Looks from the end, because a session's end removes them from the start.
    fn has_member_under(&self, session: SessionId) -> bool {
        if session == SessionId(0) {
            return false;
        }
        let (from, to) = layout::members_of_session(&self.name, session);
        let mut is_found = false;
        self.overlay.scan(&from, &to, true, &mut |_, _| {
            is_found = true;
            ControlFlow::Break(())
        });
        is_found
    }

    /// The members under a session.
    pub(super) fn members_of(&self, session: SessionId) -> Vec<Bytes> {
        let (from, to) = layout::members_of_session(&self.name, session);
        layout::all(self.overlay, (&from, &to), usize::MAX, |key| {
            layout::parse_member_of_session(key).map(|(_, _, instance)| instance)
        })
    }

    /// Replaces the deadline of the pause.
    pub(super) fn set_paused_until(&mut self, until_ms: u64) {
        let note = |at_ms: u64| (at_ms > 0).then(|| self.note(at_ms, DueKind::Pause, &Bytes::new()));
        let (before, after) = (note(self.pool.paused_until_ms), note(until_ms));
        self.replace_all(&before.into_iter().collect(), &after.into_iter().collect());
        self.pool.paused_until_ms = until_ms;
    }

    fn note(&self, at_ms: u64, kind: DueKind, name: &Bytes) -> Bytes {
        layout::due_note(&DueNote { at_ms, pool: self.name.clone(), kind, name: name.clone() })
    }

    fn replace_all(&mut self, before: &BTreeSet<Bytes>, after: &BTreeSet<Bytes>) {
        for key in before.difference(after) {
            self.overlay.delete(key.clone());
        }
        for key in after.difference(before) {
            self.overlay.put(key.clone(), Bytes::new());
        }
    }
}

/// The instances with a role for a shard.
pub(super) fn roles(record: &ShardRecord) -> Vec<(&Bytes, ShardRole)> {
    let mut found: Vec<_> =
        record.secondaries.iter().map(|secondary| (&secondary.instance, ShardRole::Secondary)).collect();
    match &record.primary {
        ShardPrimary::Unassigned { .. } => {}
        ShardPrimary::Owned(owner) => found.push((&owner.instance, ShardRole::Primary)),
        ShardPrimary::Moving { from, to, .. } => {
            found.push((&from.instance, ShardRole::Primary));
            found.push((to, ShardRole::Target));
        }
        ShardPrimary::Withheld { instance, .. } => found.push((instance, ShardRole::Former)),
    }
    found
}

/// The next deadline of a shard, and its kind.
pub(super) fn due_of_shard(record: &ShardRecord) -> Option<(u64, DueKind)> {
    match record.primary {
        ShardPrimary::Withheld { .. } if record.note_ms > 0 => Some((record.note_ms, DueKind::Withheld)),
        // An owner that is late keeps its shard, so there is no deadline.
        ShardPrimary::Moving { draining: false, deadline_ms, .. } => Some((deadline_ms, DueKind::Target)),
        ShardPrimary::Unassigned { .. }
        | ShardPrimary::Owned(_)
        | ShardPrimary::Moving { draining: true, .. }
        | ShardPrimary::Withheld { .. } => None,
    }
}
