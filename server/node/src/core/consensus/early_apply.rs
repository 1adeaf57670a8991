//! Hands out committed entries that are not on this member's disk yet, so that a slow disk delays no client.
//!
//! A committed entry is on the disks of a majority, so it stays in the log whatever happens to this member. The raft
//! crate hands out only entries on the member's own disk, and panics if it is told that others were applied. So this
//! module reads the later entries from the log. The crate learns of their application after the sync, and then hands
//! them out a second time; these copies are dropped.
//!
//! Two things still wait for the member's own disk:
//!
//! * A configuration change, and all entries after it.
//! * The flush of the state. A member cannot start with a state that is ahead of its log, so the caller must not make
//!   the effects of an entry durable before [`Replica::durable_index`] has reached it.

use super::{Replica, entries};
use crate::storage::StorageResult;
use oarlock_state::test_assert;
use raft::eraftpb::Entry;

impl Replica {
    /// Index up to which this member's own log is durable.
    pub fn durable_index(&self) -> u64 {
        self.raw.raft.raft_log.persisted
    }

    /// Drops the entries that were handed out before their sync.
    pub(super) fn drop_handed_out(&self, committed: &mut Vec<Entry>) {
        let repeated = committed.partition_point(|entry| entry.index <= self.handed_out);
        committed.drain(..repeated);
    }

    /// Returns whether the next entry to hand out is committed, but not durable on this member.
    pub(super) fn has_early_entries(&self) -> bool {
        let next = self.handed_out + 1;
        // The raft crate hands out durable entries itself. That includes a configuration change, after its sync.
        next > self.durable_index() && next <= self.early_limit() && next != self.conf_change_index
    }

    /// Reads the committed entries that are not durable on this member, up to the next configuration change. All
    /// entries must have been written to the log.
    pub(super) fn early_entries(&mut self) -> StorageResult<Vec<Entry>> {
        if !self.has_early_entries() {
            return Ok(Vec::new());
        }
        test_assert!(self.held_back.is_empty(), "no entry overtakes a configuration change");

        let first = self.handed_out + 1;
        let end = self.early_limit() + 1;
        let mut early = self.log().entries(first, end, self.options.ready_bytes())?;

        // Remember where a configuration change waits. Otherwise `has_early_entries` would stay true, and the caller
        // would run empty rounds until the sync ends.
        let normal_count = entries::count_before_conf_change(&early);
        if let Some(conf_change) = early.get(normal_count) {
            self.conf_change_index = conf_change.index;
        }
        early.truncate(normal_count);
        Ok(early)
    }

    /// Index of the last entry that may be handed out before its sync.
    fn early_limit(&self) -> u64 {
        let log = &self.raw.raft.raft_log;
        if oarlock_state::planted("apply_uncommitted") { log.last_index() } else { log.committed }
    }
}
