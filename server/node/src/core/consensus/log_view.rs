//! Adapter from [`LogStore`] to the storage trait of the raft crate.

use super::conf;
use crate::storage::{LogStore, StorageError};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage};
use std::cell::Cell;

/// Estimated cost of reading an entry, in addition to its size, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// Adapts a [`LogStore`] to [`raft::Storage`], and holds the snapshot that followers can get.
///
/// Errors of the store cause a panic in the raft crate, which has no other way to report them. The panic ends the
/// process: a member must not continue without entries that it needs itself.
pub(super) struct LogView {
    pub(super) log: Box<dyn LogStore>,
    /// Hard state and configuration at the start. `RawNode::new` reads them once.
    initial: RaftState,
    offered_snapshot: Option<Snapshot>,
    /// A follower needs a newer snapshot than `offered_snapshot`.
    snapshot_wanted: Cell<bool>,
    /// Highest index from which a read for a follower has met damage. A snapshot must include that entry.
    unreadable: Cell<u64>,
    /// Limit on reads for followers in one round, in bytes.
    round_bytes: u64,
    /// Remainder of `round_bytes`.
    bytes_left: Cell<u64>,
    /// A follower has exceeded the limit, and gets its entries in a later round.
    has_waiting_followers: Cell<bool>,
    /// Size of the largest entry that was recently sent, in bytes.
    entry_bytes: Cell<usize>,
}

impl LogView {
    pub(super) fn new(
        log: Box<dyn LogStore>,
        hard_state: HardState,
        conf: ConfState,
        round_bytes: u64,
    ) -> Self {
        Self {
            log,
            initial: RaftState::new(hard_state, conf),
            offered_snapshot: None,
            snapshot_wanted: Cell::new(false),
            unreadable: Cell::new(0),
            round_bytes,
            bytes_left: Cell::new(round_bytes),
            has_waiting_followers: Cell::new(false),
            entry_bytes: Cell::new(0),
        }
    }

    /// Resets the read limit for a new round. Returns whether followers have exceeded the limit of the last one.
    /// Without a limit, the raft crate would send a follower all missing entries at once, and every request would
    /// have to wait for that.
    pub(super) fn begin_round(&self) -> bool {
        self.bytes_left.set(self.round_bytes);
        self.has_waiting_followers.take()
    }

    /// Returns whether followers wait for the next round.
    pub(super) fn has_waiting_followers(&self) -> bool {
        self.has_waiting_followers.get()
    }

    pub(super) fn entry_bytes(&self) -> usize {
        self.entry_bytes.get()
    }

    /// Records the size of an entry for the followers.
    pub(super) fn note_entry_bytes(&self, bytes: usize) {
        self.entry_bytes.set(self.entry_bytes.get().max(bytes));
    }

    /// Forgets large entries gradually. Must be called at each tick of a leader.
    pub(super) fn decay_entry_bytes(&self) {
        self.entry_bytes.set(self.entry_bytes.get() / 16 * 15);
    }

    /// Reads the entries of `[low, high)` in steps, and drops their data.
    fn entries_without_data(&self, low: u64, high: u64) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        while low + (entries.len() as u64) < high {
            let step = self.log.entries(low + entries.len() as u64, high, self.round_bytes).map_err(fatal)?;
            entries.extend(step.into_iter().map(|entry| Entry { data: Vec::new(), ..entry }));
        }
        Ok(entries)
    }

    /// Offers a snapshot to followers, unless a newer one is on offer.
    pub(super) fn offer(&mut self, snapshot: Snapshot) {
        let newest = self.offered_snapshot.as_ref().map_or(0, |offered| offered.get_metadata().index);
        if snapshot.get_metadata().index > newest {
            self.offered_snapshot = Some(snapshot);
        }
    }

    /// Stops offering a snapshot.
    pub(super) fn withdraw(&mut self) {
        self.offered_snapshot = None;
    }

    /// Returns whether a follower needed a newer snapshot since the last call.
    pub(super) fn take_snapshot_wanted(&self) -> bool {
        self.snapshot_wanted.replace(false)
    }

    /// Returns whether a follower can use the snapshot. The follower must be part of the snapshot's configuration, or
    /// it would discard the snapshot; and the log must continue where the snapshot ends.
    fn is_usable(&self, offered: &Snapshot, least_index: u64, to: u64) -> bool {
        let meta = offered.get_metadata();
        meta.index >= least_index.max(self.log.base().0).max(self.unreadable.get())
            && conf::contains_id(meta.get_conf_state(), to)
    }
}

impl Storage for LogView {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low < self.log.first_index() {
            return Err(Error::Store(raft::StorageError::Compacted));
        }
        // The raft crate reads without a limit only in elections, to look for configuration changes among all unapplied
        // entries. Those may not fit into memory, and it needs only their types.
        let Some(bytes_max) = max_size.into() else { return self.entries_without_data(low, high) };
        if !context.can_async() {
            return self.log.entries(low, high, bytes_max).map_err(fatal);
        }
        let left = self.bytes_left.get();
        if left == 0 {
            self.has_waiting_followers.set(true);
            return Err(Error::Store(raft::StorageError::LogTemporarilyUnavailable));
        }

        let entries = match self.log.entries(low, high, bytes_max.min(left)) {
            // The follower can have a snapshot instead. Until then, the cluster may need this member for its majority.
            Err(StorageError::Damaged { .. }) if low <= self.log.hard_state().commit => {
                self.unreadable.set(self.unreadable.get().max(low));
                return Err(Error::Store(raft::StorageError::Compacted));
            }
            read => read.map_err(fatal)?,
        };
        entries.iter().for_each(|entry| self.note_entry_bytes(entry.data.len()));
        let bytes: usize = entries.iter().map(|entry| entry.data.len() + ENTRY_OVERHEAD_BYTES).sum();
        self.bytes_left.set(left.saturating_sub(bytes as u64));
        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index < self.log.base().0 {
            return Err(Error::Store(raft::StorageError::Compacted));
        }
        self.log.term(index).map_err(fatal)?.ok_or(Error::Store(raft::StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.log.first_index())
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.log.last_index())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> Result<Snapshot> {
        match &self.offered_snapshot {
            Some(offered) if self.is_usable(offered, request_index, to) => Ok(offered.clone()),
            Some(_) | None => {
                self.snapshot_wanted.set(true);
                Err(Error::Store(raft::StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

fn fatal(error: StorageError) -> Error {
    Error::Store(raft::StorageError::Other(Box::new(error)))
}
