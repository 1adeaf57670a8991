//! Wrapper of the production log that reports every durable change, so that checks can follow each member's log.

use oarlock_node::storage::log::SegmentedLog;
use oarlock_node::storage::{LogRoom, LogStore, StorageResult, SyncWork};
use raft::eraftpb::{Entry, HardState};
use std::collections::VecDeque;
use std::hash::Hasher;
use std::sync::{Arc, Mutex, MutexGuard};

/// A change of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogNote {
    /// An entry was appended. It replaces all entries from its index on.
    Appended {
        /// Index of the entry.
        index: u64,
        /// Term of the entry.
        term: u64,
        /// Hash of the content.
        hash: u64,
    },
    /// The hard state of Raft was written.
    HardState {
        /// Term.
        term: u64,
        /// Vote in this term; zero for none.
        vote: u64,
        /// Commit index.
        commit: u64,
    },
    /// The log was reset and continues after this entry.
    Reset {
        /// Index of the entry.
        index: u64,
        /// Term of the entry.
        term: u64,
    },
}

/// Changes of a log, oldest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct LogObserver(Arc<Mutex<Notes>>);

#[derive(Debug, Default)]
struct Notes {
    /// Changes that were not taken by a check yet.
    written: VecDeque<LogNote>,
    /// Number of these changes that are durable.
    durable: usize,
}

impl LogObserver {
    /// Takes the next durable change, if there is one.
    pub fn take(&self) -> Option<LogNote> {
        let mut notes = self.notes();
        notes.durable = notes.durable.checked_sub(1)?;
        notes.written.pop_front()
    }

    /// Returns all changes that were not taken yet. After a crash, any part of the changes that are not durable may be
    /// on disk.
    pub fn written(&self) -> Vec<LogNote> {
        self.notes().written.iter().cloned().collect()
    }

    /// Removes all changes, for the next process.
    pub fn clear(&self) {
        *self.notes() = Notes::default();
    }

    fn note(&self, note: LogNote) {
        self.notes().written.push_back(note);
    }

    fn waits_for_sync(&self) -> usize {
        let notes = self.notes();
        notes.written.len() - notes.durable
    }

    fn note_durable(&self, count: usize) {
        self.notes().durable += count;
    }

    /// Removes the changes that are not durable.
    fn cut(&self) {
        let mut notes = self.notes();
        let durable = notes.durable;
        notes.written.truncate(durable);
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.0.lock().expect("the simulator has one thread and ends at a panic")
    }
}

/// The production log, which also reports its changes.
pub struct ObservedLog {
    log: SegmentedLog,
    tap: LogObserver,
    /// Number of changes that the current sync makes durable.
    syncing: usize,
}

impl ObservedLog {
    /// Reports all further changes of a log to `tap`.
    pub fn new(log: SegmentedLog, tap: LogObserver) -> Self {
        Self { log, tap, syncing: 0 }
    }
}

fn note_of(hard_state: &HardState) -> LogNote {
    let HardState { term, vote, commit } = *hard_state;
    LogNote::HardState { term, vote, commit }
}

/// Returns the hash of an entry's content.
pub fn entry_hash(entry: &Entry) -> u64 {
    // The default keys of this hasher are constant, so hashes of different runs can be compared.
    let mut hasher = std::hash::DefaultHasher::new();
    hasher.write_i32(entry.entry_type);
    hasher.write(&entry.data);
    hasher.write(&entry.context);
    hasher.finish()
}

impl LogStore for ObservedLog {
    fn base(&self) -> (u64, u64) {
        self.log.base()
    }

    fn last_index(&self) -> u64 {
        self.log.last_index()
    }

    fn term(&self, index: u64) -> StorageResult<Option<u64>> {
        self.log.term(index)
    }

    fn entries(&self, low: u64, high: u64, bytes_max: u64) -> StorageResult<Vec<Entry>> {
        self.log.entries(low, high, bytes_max)
    }

    fn hard_state(&self) -> HardState {
        self.log.hard_state()
    }

    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> StorageResult<()> {
        // Report entries before the write, because a part of a failed write may be on disk.
        for entry in entries {
            let (index, term, hash) = (entry.index, entry.term, entry_hash(entry));
            self.tap.note(LogNote::Appended { index, term, hash });
        }
        if let Some(hard_state) = hard_state {
            self.tap.note(note_of(hard_state));
        }
        self.log.append(entries, hard_state)
    }

    fn reserve(&mut self, entry_bytes: &mut dyn Iterator<Item = usize>) -> bool {
        self.log.reserve(entry_bytes)
    }

    fn reserve_segment(&mut self) -> bool {
        self.log.reserve_segment()
    }

    fn room(&self) -> LogRoom {
        self.log.room()
    }

    fn begin_sync(&mut self) -> SyncWork {
        self.syncing = self.tap.waits_for_sync();
        self.log.begin_sync()
    }

    fn has_deferred_work(&self) -> bool {
        self.log.has_deferred_work()
    }

    fn end_sync(&mut self) {
        self.log.end_sync();
        self.tap.note_durable(std::mem::take(&mut self.syncing));
    }

    fn sync(&mut self) -> StorageResult<()> {
        self.log.sync()?;
        self.tap.note_durable(self.tap.waits_for_sync());
        Ok(())
    }

    fn truncate_front(&mut self, index: u64) -> StorageResult<()> {
        self.log.truncate_front(index)
    }

    fn reset(&mut self, index: u64, term: u64, hard_state: &HardState) -> StorageResult<()> {
        self.log.reset(index, term, hard_state)?;
        self.tap.cut();
        self.syncing = 0;
        self.tap.note(LogNote::Reset { index, term });
        self.tap.note(note_of(hard_state));
        self.tap.note_durable(2);
        Ok(())
    }

    fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
    }

    fn last_excess_index(&self, bytes_max: u64) -> u64 {
        self.log.last_excess_index(bytes_max)
    }
}
