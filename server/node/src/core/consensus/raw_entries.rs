//! Committed entries in their stored form, for archives.

use super::{Replica, decode_entry};
use crate::storage::{StorageError, StorageResult};
use bytes::Bytes;
use oarlock_types::LogEntry;
use raft::eraftpb::{Entry, EntryType};

/// An entry of the log that is not decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawEntry {
    /// Term of the leader that made the entry.
    pub term: u64,
    /// Raft's type of the entry.
    pub kind: u32,
    /// A batch of proposals, a configuration change, or nothing.
    pub data: Bytes,
}

impl RawEntry {
    /// Returns false for configuration changes, which can be decoded only with the configuration before them.
    pub fn is_normal(&self) -> bool {
        self.kind == EntryType::EntryNormal as u32
    }

    /// Converts the entry for a state machine whose configuration is `conf_state`.
    ///
    /// # Errors
    /// The bytes are damaged, or were written by a later release.
    pub fn decode(&self, index: u64, conf_state: &Bytes) -> StorageResult<LogEntry> {
        let entry_type = i32::try_from(self.kind)
            .map_err(|_| StorageError::Unreadable { index, what: format!("its kind is {}", self.kind) })?;
        let data = self.data.to_vec();
        decode_entry(Entry { entry_type, term: self.term, index, data, ..Entry::default() }, conf_state)
    }
}

impl Replica {
    /// Index of the oldest entry in the log.
    pub fn oldest_index(&self) -> u64 {
        self.log().first_index()
    }

    /// Reads the entries from `first` to `last`, which must be committed, as far as they fit into `bytes_max`. Returns
    /// none if the log no longer has the first one.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn raw_entries(&self, first: u64, last: u64, bytes_max: u64) -> StorageResult<Vec<RawEntry>> {
        let log = self.log();
        let last = last.min(log.last_index());
        if first < log.first_index() || first > last {
            return Ok(Vec::new());
        }
        let raw = |entry: Entry| RawEntry {
            term: entry.term,
            kind: entry.entry_type.cast_unsigned(),
            data: entry.data.into(),
        };
        Ok(log.entries(first, last + 1, bytes_max)?.into_iter().map(raw).collect())
    }

    /// Index of the last entry before `index` whose term is below `term`. If the log does not reach back that far, the
    /// result is the newest entry that may be such a one.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn last_before_term(&self, index: u64, term: u64) -> StorageResult<u64> {
        let mut last = index.saturating_sub(1);
        while self.log().term(last)?.is_some_and(|found| found >= term) {
            last -= 1;
        }
        Ok(last)
    }

    /// Keeps the entries after `index` for an archiver, until the log is too large or the disk nearly full.
    pub fn keep_for_archive(&mut self, index: u64) {
        self.archived = Some(index.max(self.log().base().0));
    }
}
