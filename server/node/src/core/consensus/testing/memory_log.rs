//! A log in memory that outlives its replica, and loses unsynced entries in a power failure.

use crate::storage::{LogRoom, LogStore, StorageError, StorageResult, SyncWork};
use raft::eraftpb::{Entry, HardState};
use std::sync::{Arc, Mutex, MutexGuard};

/// A [`LogStore`] whose clones share one log.
#[derive(Clone, Default)]
pub(crate) struct MemoryLog(Arc<Mutex<LogContents>>);

#[derive(Clone, Default)]
struct LogContents {
    base: (u64, u64),
    entries: Vec<Entry>,
    hard_state: HardState,
    /// Entries and hard state that survive a power failure.
    synced: (Vec<Entry>, HardState),
    syncs: u64,
    is_broken: bool,
    is_disk_full: bool,
    is_exhausted: bool,
}

impl MemoryLog {
    /// An empty log after `base`.
    pub(crate) fn new(base: (u64, u64)) -> Self {
        Self(Arc::new(Mutex::new(LogContents { base, ..LogContents::default() })))
    }

    /// Loses everything that was not synced.
    pub(crate) fn cut_power(&self) {
        let mut contents = self.lock();
        (contents.entries, contents.hard_state) = contents.synced.clone();
    }

    /// Makes every later write fail.
    pub(crate) fn break_down(&self) {
        self.lock().is_broken = true;
    }

    /// Sets whether the log has room only for hard states and empty entries.
    pub(crate) fn set_disk_full(&self, is_full: bool) {
        self.lock().is_disk_full = is_full;
    }

    /// Number of syncs so far.
    pub(crate) fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// Loses synced entries, like a faulty disk.
    pub(crate) fn lose_after(&self, index: u64) {
        let mut contents = self.lock();
        contents.entries.retain(|entry| entry.index <= index);
        contents.sync();
    }

    fn lock(&self) -> MutexGuard<'_, LogContents> {
        self.0.lock().expect("no test panics while it holds the log")
    }
}

impl LogContents {
    fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    fn sync(&mut self) {
        self.synced = (self.entries.clone(), self.hard_state.clone());
    }

    fn check(&self) -> StorageResult<()> {
        if self.is_broken { Err(StorageError::State("the disk broke down".to_owned())) } else { Ok(()) }
    }
}

impl LogStore for MemoryLog {
    fn base(&self) -> (u64, u64) {
        self.lock().base
    }

    fn last_index(&self) -> u64 {
        self.lock().last()
    }

    fn term(&self, index: u64) -> StorageResult<Option<u64>> {
        let contents = self.lock();
        if index == contents.base.0 {
            return Ok(Some(contents.base.1));
        }
        Ok(contents.entries.iter().find(|entry| entry.index == index).map(|entry| entry.term))
    }

    fn entries(&self, low: u64, high: u64, bytes_max: u64) -> StorageResult<Vec<Entry>> {
        let contents = self.lock();
        assert!(low > contents.base.0 && high <= contents.last() + 1, "[{low}, {high}) is not held");
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += entry.data.len() as u64 + 24;
            is_first || bytes <= bytes_max
        };
        Ok(contents
            .entries
            .iter()
            .filter(|e| (low..high).contains(&e.index))
            .take_while(fits)
            .cloned()
            .collect())
    }

    fn hard_state(&self) -> HardState {
        self.lock().hard_state.clone()
    }

    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> StorageResult<()> {
        let mut contents = self.lock();
        contents.check()?;
        assert!(
            !contents.is_disk_full || entries.iter().all(|entry| entry.data.is_empty()),
            "the disk is full"
        );
        if let Some(first) = entries.first() {
            assert!(
                contents.base.0 < first.index && first.index <= contents.last() + 1,
                "a gap before {first:?}"
            );
            contents.entries.retain(|entry| entry.index < first.index);
            contents.entries.extend_from_slice(entries);
        }
        if let Some(hard_state) = hard_state {
            contents.hard_state = hard_state.clone();
        }
        Ok(())
    }

    fn reserve(&mut self, _entry_bytes: &mut dyn Iterator<Item = usize>) -> bool {
        self.reserve_segment()
    }

    fn reserve_segment(&mut self) -> bool {
        let mut contents = self.lock();
        contents.is_exhausted = contents.is_disk_full;
        !contents.is_exhausted
    }

    fn room(&self) -> LogRoom {
        if self.lock().is_exhausted { LogRoom::Exhausted } else { LogRoom::Ample }
    }

    /// Copies the contents when the returned function runs, so entries appended before that may survive, as on a real
    /// disk.
    fn begin_sync(&mut self) -> SyncWork {
        let log = self.clone();
        Box::new(move || {
            let mut contents = log.lock();
            contents.check()?;
            contents.syncs += 1;
            contents.sync();
            Ok(())
        })
    }

    fn end_sync(&mut self) {}

    fn sync(&mut self) -> StorageResult<()> {
        self.begin_sync()()
    }

    fn truncate_front(&mut self, index: u64) -> StorageResult<()> {
        let term = self.term(index)?.expect("the entry is held");
        let mut contents = self.lock();
        contents.entries.retain(|entry| entry.index > index);
        contents.base = (index, term);
        contents.sync();
        Ok(())
    }

    fn reset(&mut self, index: u64, term: u64, hard_state: &HardState) -> StorageResult<()> {
        let mut contents = self.lock();
        contents.check()?;
        contents.entries.clear();
        contents.base = (index, term);
        contents.hard_state = hard_state.clone();
        contents.sync();
        Ok(())
    }

    fn size_bytes(&self) -> u64 {
        self.lock().entries.iter().map(|entry| entry.data.len() as u64 + 24).sum()
    }

    fn last_excess_index(&self, bytes_max: u64) -> u64 {
        if self.size_bytes() > bytes_max { self.last_index() } else { 0 }
    }
}
