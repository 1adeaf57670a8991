//! Merging of tables that are partly garbage. RocksDB starts its own merges only when further writes fill a level.
//!
//! Tables that overlap form a group, which can be merged without any other table. A scan shows how much of a group is
//! still in use, so nothing needs to be counted during writes, or remembered over a restart.

use super::{RocksBase, yield_to_writes};
use crate::storage::{BaseStore, StorageError, StorageResult, VisitRecord};
use oarlock_types::command::successor;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile, ReadOptions};
use std::ops::ControlFlow;
use std::sync::PoisonError;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// Size below which a group is not worth a merge of its own.
const SMALL_BYTES: u64 = 1 << 20;
/// Number of neighboring small groups that are joined. Each flush of a quiet member leaves one in the history.
const SMALL_GROUPS: usize = 32;
/// Bytes that a long scan reads between two pauses.
const STEP_BYTES: usize = 256 << 10;

/// Amount of garbage for which tables are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeThreshold {
    /// A quarter of their size or of their records.
    Quarter,
    /// A sixteenth, for a disk that is nearly full.
    Sixteenth,
    /// Any garbage.
    Any,
}

/// Result of a search for garbage.
#[derive(Clone, Copy, Debug, Default)]
pub struct MergeOutcome {
    /// Time spent on tables that have hardly shrunk.
    pub wasted: Duration,
    /// Estimated garbage in tables for whose merge the disk has no room.
    pub stuck_bytes: u64,
}

/// Tables that overlap with each other, and with no others.
struct TableGroup {
    first: Vec<u8>,
    last: Vec<u8>,
    tables: usize,
    bytes: u64,
    /// Number of values, including the hidden ones.
    values: u64,
}

impl RocksBase {
    /// Merges the tables that have enough garbage. `room` returns the disk space that a merge may use. Blocks.
    ///
    /// # Errors
    /// A table cannot be read, or the store is closing.
    pub fn merge_garbage(
        &self,
        threshold: MergeThreshold,
        room: &dyn Fn() -> u64,
    ) -> StorageResult<MergeOutcome> {
        let groups = group(self.db.live_files().map_err(|error| self.error(&error))?);
        let mut outcome = MergeOutcome::default();
        for group in &groups {
            if group.tables == 1 || group.bytes < SMALL_BYTES && threshold != MergeThreshold::Any {
                continue;
            }
            let begun = Instant::now();
            let bytes_before = self.size_bytes();
            if let Some((kept_bytes, garbage_bytes)) = self.find_garbage(group, threshold)? {
                // A merge that fills the disk would make the database refuse all further writes.
                if kept_bytes < room() {
                    self.merge(&group.first, &group.last, BottommostLevelCompaction::Skip);
                } else {
                    outcome.stuck_bytes += garbage_bytes;
                }
            }
            if self.size_bytes() + group.bytes / 8 > bytes_before {
                outcome.wasted += begun.elapsed();
            }
        }

        for small in groups.split(|group| group.bytes >= SMALL_BYTES).flat_map(|run| run.chunks(SMALL_GROUPS))
        {
            if small.len() == SMALL_GROUPS && small.iter().map(|group| group.bytes).sum::<u64>() < room() {
                let last = &small[SMALL_GROUPS - 1].last;
                // Damage only fails a scan, but a merge that meets it stops all flushes.
                self.scan_long(&small[0].first, &successor(last), &mut |_, _| ControlFlow::Continue(()))?;
                self.merge(&small[0].first, last, BottommostLevelCompaction::ForceOptimized);
            }
        }
        Ok(outcome)
    }

    /// Merges all tables that overlap, with or without garbage. Blocks. The next flush reports a failed merge.
    ///
    /// # Errors
    /// RocksDB cannot list its tables.
    pub fn merge_overlapping(&self) -> StorageResult<()> {
        let groups = group(self.db.live_files().map_err(|error| self.error(&error))?);
        for group in groups.iter().filter(|group| group.tables > 1) {
            self.merge(&group.first, &group.last, BottommostLevelCompaction::Skip);
        }
        Ok(())
    }

    /// Returns high estimates of the bytes that a merge would keep and free; `None` if there is too little garbage.
    fn find_garbage(
        &self,
        group: &TableGroup,
        threshold: MergeThreshold,
    ) -> StorageResult<Option<(u64, u64)>> {
        let is_most = |live: u64, stored: u64| match threshold {
            MergeThreshold::Quarter => live > stored - stored / 4,
            MergeThreshold::Sixteenth => live > stored - stored / 16,
            MergeThreshold::Any => false,
        };

        // Bytes miss the garbage among compressed records, and numbers miss a few large ones.
        let mut bytes = 0;
        let mut values = 0;
        let mut is_clean = false;
        self.scan_long(&group.first, &successor(&group.last), &mut |key, value| {
            bytes += (key.len() + value.len()) as u64;
            values += 1;
            is_clean = is_most(bytes, group.bytes) && is_most(values, group.values);
            if is_clean { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;

        let kept_bytes = bytes.min(group.bytes);
        let garbage_bytes = group.bytes - kept_bytes.min(group.bytes / group.values.max(1) * values);
        Ok((!is_clean).then_some((kept_bytes, garbage_bytes)))
    }

    /// Merges the tables in a range. The next flush reports an error.
    fn merge(&self, first: &[u8], last: &[u8], last_level: BottommostLevelCompaction) {
        let _running = self.long_work.read().unwrap_or_else(PoisonError::into_inner);
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(last_level);
        if !self.is_closing.load(SeqCst) {
            self.db.compact_range_cf_opt(self.state(), Some(first), Some(last), &options);
        }
    }

    /// Visits the records in `[from, to)` with pauses, and without filling the cache. Does not follow links.
    pub(super) fn scan_long(&self, from: &[u8], to: &[u8], visit: &mut VisitRecord<'_>) -> StorageResult<()> {
        let _running = self.long_work.read().unwrap_or_else(PoisonError::into_inner);
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(to);
        let mut cursor = self.db.raw_iterator_cf_opt(self.state(), options);

        let mut step_bytes = 0;
        cursor.seek(from);
        while !self.is_closing.load(SeqCst) {
            let Some((key, value)) = cursor.item() else {
                return cursor.status().map_err(|error| self.error(&error));
            };
            if visit(key, value).is_break() {
                return Ok(());
            }
            step_bytes += key.len() + value.len();
            if step_bytes >= STEP_BYTES {
                let _ = yield_to_writes(std::mem::take(&mut step_bytes));
            }
            cursor.next();
        }
        Err(StorageError::State("the store is closing".into()))
    }

    /// Ends merges and long scans for good, and waits for them. The store must not be written afterwards.
    pub fn end_long_work(&self) {
        self.is_closing.store(true, SeqCst);
        self.db.cancel_all_background_work(false);
        drop(self.long_work.write());
    }
}

/// Divides tables into groups, in the order of their keys.
fn group(mut tables: Vec<LiveFile>) -> Vec<TableGroup> {
    tables.sort_by(|one, other| one.start_key.cmp(&other.start_key));
    let mut groups: Vec<TableGroup> = Vec::new();
    for table in tables {
        let Some((first, last)) = table.start_key.zip(table.end_key) else { continue };
        let bytes = table.size as u64;
        let values = table.num_entries.saturating_sub(table.num_deletions);
        match groups.last_mut() {
            Some(group) if first <= group.last => {
                group.last = last.max(std::mem::take(&mut group.last));
                group.tables += 1;
                group.bytes += bytes;
                group.values += values;
            }
            Some(_) | None => groups.push(TableGroup { first, last, tables: 1, bytes, values }),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::super::RocksOptions;
    use super::*;
    use crate::storage::fault_disk::TestRandom;
    use bytes::Bytes;

    fn key(number: usize) -> Bytes {
        Bytes::from(format!("h{number:04}"))
    }

    #[test]
    fn tables_are_merged_only_with_enough_garbage_and_enough_room() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let base = RocksBase::create(dir.path(), &RocksOptions::default())?;
        let mut noise = TestRandom(1);
        let value: Bytes = (0..20_000).map(|_| noise.below(256) as u8).collect();
        base.write(&mut (0..100).map(|number| (key(number), Some(value.clone()))))?;

        for (removed, threshold, room, stored, stuck) in [
            (0..10, MergeThreshold::Quarter, u64::MAX, 100, 0),
            (10..30, MergeThreshold::Quarter, 1_000_000, 100, 30),
            (30..30, MergeThreshold::Quarter, 1_500_000, 70, 0),
            (30..40, MergeThreshold::Sixteenth, u64::MAX, 60, 0),
            (40..41, MergeThreshold::Any, u64::MAX, 59, 0),
        ] {
            base.write(&mut removed.map(|number| (key(number), None)))?;
            let outcome = base.merge_garbage(threshold, &|| room)?;
            assert_eq!((base.size_bytes() / 20_000, outcome.stuck_bytes / 20_000), (stored, stuck));
        }
        Ok(())
    }

    #[test]
    fn many_small_tables_become_one() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let base = RocksBase::create(dir.path(), &RocksOptions::default())?;
        for number in 0..SMALL_GROUPS {
            base.write(&mut std::iter::once((key(number), Some(key(number)))))?;
        }
        base.merge_garbage(MergeThreshold::Quarter, &|| u64::MAX)?;
        assert_eq!(base.db.live_files().expect("the database tells").len(), 1);
        Ok(())
    }
}
