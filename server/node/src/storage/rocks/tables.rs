//! Writes batches as table files, which the database ingests without changing them.
//!
//! A batch is already sorted, so a memtable would only sort it again. It is divided into tables according to how the
//! state's key spaces grow. A table that contains only history comes after all earlier history. So the database puts
//! it into the last level, and no compaction touches it before it is reclaimed. In one table with other records, it
//! would overlap with everything.
//!
//! Many consecutive removals become [one range removal](super::range_removals) if no other records remain between
//! them.

use super::range_removals::{Removal, RemovalRun};
use super::{TableIndex, family_options, state_error};
use crate::storage::dir_changes::remove_dir;
use crate::storage::{SYNC_BYTES, StorageError, StorageResult, WriteBatch, io_error};
use bytes::Bytes;
use oarlock_state::keys::Space;
use rocksdb::{Cache, DBCompressionType, Error, Options, SstFileWriter};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Size in bytes at which a table is complete. Each table is synced when it is complete, and a long sync would delay
/// those of the log.
pub(super) const TABLE_BYTES: u64 = 8 << 20;
/// Setting that gives a large value a block of its own, so that its neighbours are read without it.
const LARGE_VALUES_APART: &str = "block_size_deviation=99";
/// Settings for an index with the first and last key of each block. Without them, every scan reads a block of each new
/// table, however far behind its range. If those blocks are large values, they displace each other in the cache.
const EXACT_INDEX: &str = "index_type=kBinarySearchWithFirstKey;index_shortening=kNoShortening";
/// Size from which the first value of a table with history is worth the memory of that index.
const LARGE_VALUE_BYTES: usize = 64 << 10;
/// Length of keys above which that index takes more than a sixteenth of their table's size, all of it in memory.
const LONG_KEY_BYTES: usize = 256;
/// Bytes of such keys after which the rest of a batch gets no exact index.
const LONG_KEYS_BYTES_MAX: usize = 128 << 10;

/// Kinds of records that may share a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TableContent {
    BeforeHistory,
    HistoryRemoved,
    HistoryAdded,
    AfterHistory,
}

impl TableContent {
    /// Returns whether consecutive removals may be merged. For history this is not worth it: no request lists history
    /// from its beginning, and its tombstones wait until a compaction is worth it.
    fn may_merge_removals(self) -> bool {
        matches!(self, Self::BeforeHistory | Self::AfterHistory)
    }

    fn of(key: &[u8], removes: bool) -> Self {
        match key.first().copied().unwrap_or(0) {
            space if space < Space::History.byte() => Self::BeforeHistory,
            space if space == Space::History.byte() && removes => Self::HistoryRemoved,
            space if space == Space::History.byte() => Self::HistoryAdded,
            _ => Self::AfterHistory,
        }
    }
}

/// Creates tables in a subdirectory of the database, so that they can be moved by a hard link.
pub(super) struct TableBuilder {
    path: PathBuf,
    /// Options of tables that are merged into others sooner or later.
    temporary: Options,
    /// Options of tables with history, which remain as they are.
    permanent: Options,
    /// Options of tables with history that begin with a large value.
    permanent_large: Options,
    /// Options of temporary tables with many long keys.
    temporary_long_keys: Options,
    made: AtomicU64,
}

impl TableBuilder {
    /// Creates the subdirectory in `database`. Removes incomplete tables of earlier runs.
    pub(super) fn open(database: &Path, cache: &Cache) -> StorageResult<Self> {
        let path = database.join("incoming");
        remove_dir(&path)?;
        fs::create_dir_all(&path).map_err(|error| io_error("create", &path, error))?;

        let options = |index, settings: &[&str]| {
            let text = format!("block_based_table_factory={{{}}}", settings.join(";"));
            family_options(cache, index)
                .get_options_from_string(text)
                .map_err(|error| state_error(&path, &error))
        };
        let permanent = options(TableIndex::Partitioned, &[LARGE_VALUES_APART])?;
        let permanent_large = options(TableIndex::Whole, &[LARGE_VALUES_APART, EXACT_INDEX])?;
        let mut temporary = permanent_large.clone();
        // These tables are soon merged into others, so compressing them is not worth the time.
        temporary.set_compression_type(DBCompressionType::None);
        let temporary_long_keys = options(TableIndex::Whole, &[LARGE_VALUES_APART])?;
        Ok(Self { path, temporary, permanent, permanent_large, temporary_long_keys, made: AtomicU64::new(0) })
    }

    fn options(&self, part: TableContent, first_value_bytes: usize, has_long_keys: bool) -> &Options {
        match part {
            TableContent::HistoryAdded if first_value_bytes >= LARGE_VALUE_BYTES => &self.permanent_large,
            TableContent::HistoryAdded => &self.permanent,
            _ if has_long_keys => &self.temporary_long_keys,
            _ => &self.temporary,
        }
    }

    /// Writes the batch as tables that do not overlap, and syncs them. The keys must be in ascending order.
    pub(super) fn build(
        &self,
        batch: &mut WriteBatch<'_>,
        only: &HoldsOnly<'_>,
    ) -> StorageResult<Vec<PathBuf>> {
        let mut tables =
            BatchTables { workshop: self, made: Vec::new(), open: None, synced: 0, long_keys_bytes: 0 };
        let filled = tables.fill(batch, only);
        if filled.is_err() {
            discard(&tables.made);
        }
        filled.map(|()| tables.made)
    }
}

/// Callback that tells whether a range contains no other keys: it begins at the first argument, and ends with the
/// last of the given keys.
pub(super) type HoldsOnly<'o> = dyn Fn(&[u8], &[Bytes]) -> StorageResult<bool> + 'o;

/// The tables of one batch.
struct BatchTables<'w> {
    workshop: &'w TableBuilder,
    made: Vec<PathBuf>,
    open: Option<(TableContent, SstFileWriter<'w>)>,
    /// Number of bytes of the open table that were synced.
    synced: u64,
    long_keys_bytes: usize,
}

impl<'w> BatchTables<'w> {
    fn failed(&self, error: &Error) -> StorageError {
        state_error(&self.workshop.path, error)
    }

    fn fill(&mut self, batch: &mut WriteBatch<'_>, only: &HoldsOnly<'_>) -> StorageResult<()> {
        let mut removals = RemovalRun::default();
        for (key, value) in batch {
            let part = TableContent::of(&key, value.is_none());
            if value.is_none() && part.may_merge_removals() {
                removals.add(key, only, &mut |removal| self.add_removal(removal))?;
            } else {
                removals.end(only, &mut |removal| self.add_removal(removal))?;
                self.add(part, key, value)?;
            }
        }
        removals.end(only, &mut |removal| self.add_removal(removal))?;
        self.finish()
    }

    fn begin(&mut self, part: TableContent, first_value_bytes: usize) -> StorageResult<SstFileWriter<'w>> {
        let number = self.workshop.made.fetch_add(1, Relaxed);
        let path = self.workshop.path.join(format!("{number}.sst"));
        let table =
            SstFileWriter::create(self.workshop.options(part, first_value_bytes, self.has_long_keys()));
        table.open(&path).map_err(|error| self.failed(&error))?;
        self.made.push(path);
        self.synced = 0;
        Ok(table)
    }

    fn finish(&mut self) -> StorageResult<()> {
        match self.open.take() {
            Some((_, mut table)) => table.finish().map_err(|error| self.failed(&error)),
            None => Ok(()),
        }
    }

    fn has_long_keys(&self) -> bool {
        self.long_keys_bytes > LONG_KEYS_BYTES_MAX
    }

    fn add(&mut self, part: TableContent, key: Bytes, value: Option<Bytes>) -> StorageResult<()> {
        if key.len() > LONG_KEY_BYTES && !self.has_long_keys() {
            self.long_keys_bytes += key.len();
            if self.has_long_keys() {
                self.finish()?;
            }
        }

        let fits = self
            .open
            .as_ref()
            .is_some_and(|(begun, table)| *begun == part && table.file_size() < TABLE_BYTES);
        if !fits {
            self.finish()?;
            let table = self.begin(part, value.as_ref().map_or(0, Bytes::len))?;
            self.open = Some((part, table));
        }
        let (_, table) = self.open.as_mut().expect("it was just begun");
        if table.file_size() >= self.synced + SYNC_BYTES {
            self.synced = table.file_size();
            self.made.last().map_or(Ok(()), |path| sync(path))?;
        }
        let added = match value {
            Some(value) => table.put(key, value),
            None => table.delete(key),
        };
        added.map_err(|error| self.failed(&error))
    }

    fn add_removal(&mut self, removal: Removal) -> StorageResult<()> {
        match removal {
            Removal::Key(key) => self.add(TableContent::of(&key, true), key, None),
            // A range removal gets a table of its own. The database then merges it with the tables below as soon as
            // possible, which frees the space of the removed records.
            Removal::Range { from, beyond } => {
                self.finish()?;
                let mut table = self.begin(TableContent::of(&from, true), 0)?;
                table.delete_range(from, beyond).map_err(|error| self.failed(&error))?;
                table.finish().map_err(|error| self.failed(&error))
            }
        }
    }
}

/// Removes tables that the database did not ingest, to free their space.
pub(super) fn discard(tables: &[PathBuf]) {
    for table in tables {
        // The next start removes what remains.
        let _ = fs::remove_file(table);
    }
}

/// Syncs the written part of a table.
fn sync(table: &Path) -> StorageResult<()> {
    fs::File::open(table).and_then(|file| file.sync_data()).map_err(|error| io_error("sync", table, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::BaseStore;
    use crate::storage::fault_disk::TestRandom;
    use crate::storage::rocks::{RocksBase, RocksOptions};
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
    use std::ops::ControlFlow;

    /// The answer of an empty store.
    fn none(_from: &[u8], _keys: &[Bytes]) -> StorageResult<bool> {
        Ok(false)
    }

    #[test]
    fn history_has_tables_of_its_own() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let left_over = dir.path().join("incoming").join("9.sst");
        fs::create_dir_all(dir.path().join("incoming")).expect("created");
        fs::write(&left_over, "half a table").expect("written");
        let workshop = TableBuilder::open(dir.path(), &Cache::new_lru_cache(0)).expect("open");
        assert!(!left_over.exists());
        let tables = |batch: &[(&'static str, Option<&'static str>)]| {
            let mut records = batch.iter().map(|(key, value)| (Bytes::from(*key), value.map(Bytes::from)));
            workshop.build(&mut records, &none).map(|tables| tables.len())
        };
        assert_eq!(tables(&[])?, 0);
        assert_eq!(tables(&[("\0applied", Some("1")), ("a", None), ("k", Some("v")), ("v", None)])?, 2);
        assert_eq!(tables(&[("h1", None), ("h2", None), ("h8", Some("e")), ("h9", Some("e"))])?, 2);
        assert!(tables(&[("b", None), ("a", None)]).is_err(), "keys ascend");
        let left = fs::read_dir(dir.path().join("incoming")).expect("there").count();
        assert_eq!(left, 4, "what is not taken over leaves nothing");
        Ok(())
    }

    #[test]
    fn a_table_is_not_larger_than_a_sync_may_take() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let workshop = TableBuilder::open(dir.path(), &Cache::new_lru_cache(0)).expect("open");
        let mut noise = TestRandom(1); // which does not compress
        let mut value = || -> Bytes { (0..64 << 10).map(|_| noise.below(256) as u8).collect() };
        let mut records = (0..300_u32).map(|number| (Bytes::from(format!("k{number:09}")), Some(value())));
        let made = workshop.build(&mut records, &none)?;
        let sizes: Vec<u64> = made.iter().map(|path| fs::metadata(path).expect("made").len()).collect();
        assert_eq!(sizes.len(), 3, "19 MiB in tables of 8: {sizes:?}");
        assert!(sizes.iter().all(|size| *size < TABLE_BYTES + (1 << 20)), "{sizes:?}");
        Ok(())
    }

    #[test]
    fn long_keys_do_not_stay_in_memory() -> StorageResult<()> {
        let long_ends: fn(u32) -> String = |number| format!("k{number:x<8000}");
        for key in [long_ends, |number| format!("k{number:x>8000}")] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let base = RocksBase::create(&dir.path().join("state"), &RocksOptions::default())?;
            base.write(&mut (1_000..2_000).map(|number| (key(number).into(), Some(Bytes::new()))))?;
            for number in 1_000..2_000 {
                assert!(base.get(key(number).as_bytes())?.is_some());
            }

            let bytes = base.db.property_int_value_cf(base.state(), "rocksdb.estimate-table-readers-mem");
            assert!(matches!(bytes, Ok(Some(1..1_000_000))), "{bytes:?} bytes for 8 MB of keys");
        }
        Ok(())
    }

    #[test]
    fn a_scan_reads_no_large_values_outside_its_range() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let options = RocksOptions { cache_bytes: 0, ..RocksOptions::default() };
        let base = RocksBase::create(&dir.path().join("state"), &options)?;
        let records = [("h1", 1 << 20), ("k1", 200), ("k3", 1 << 20), ("k9", 200)];
        for _ in 0..4 {
            base.write(&mut records.iter().map(|&(key, bytes)| (key.into(), Some(vec![7; bytes].into()))))?;
        }

        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut work = PerfContext::default();
        work.reset();
        for (from, to) in [(b"a0", b"a1"), (b"k1", b"k2"), (b"k2", b"k3"), (b"k4", b"l0")] {
            base.scan(from, to, false, &mut |_, _| ControlFlow::Continue(()))?;
        }
        let bytes = work.metric(PerfMetric::BlockReadByte);
        set_perf_stats(PerfStatsLevel::Disable);
        assert!((1..10_000).contains(&bytes), "{bytes} bytes were read");
        Ok(())
    }
}
