//! [`BaseStore`] on a RocksDB database.
//!
//! * Each batch is written as [`tables`], which the database ingests in one atomic step. There is no memtable and no
//!   write-ahead log: the Raft log has the same purpose, and entries that were not written are replayed from there.
//! * A large value is stored only in its event, to which its key has [a link](value_links).
//! * After an error in the background, RocksDB refuses all writes, so the next flush reports it. After a full disk,
//!   it resumes by itself.

mod bulk_load;
mod compaction_thread;
mod garbage;
mod history_size;
mod range_removals;
mod scan;
mod scrub;
mod tables;
mod value_links;
mod verify;

pub use self::garbage::{MergeOutcome, MergeThreshold};
pub use self::verify::{VerifyPace, verify_tables, yield_to_writes};

use self::tables::{TABLE_BYTES, TableBuilder};
use super::{
    BaseStore, NeedsValue, REPLACE_MEMBER, SYNC_BYTES, StorageError, StorageResult, VisitRecord,
    VisitStoredHead, WriteBatch, io_error,
};
use bytes::Bytes;
use oarlock_base::open_files::OpenFileLimits;
use oarlock_state::RecordHead;
use oarlock_types::Revision;
use oarlock_types::command::successor;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BottommostLevelCompaction, Cache, ColumnFamily,
    ColumnFamilyDescriptor, CompactOptions, DB, DBCompressionType, DBPinnableSlice, Error, ErrorKind,
    IngestExternalFileOptions, LogLevel, LruCacheOptions, Options,
};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, RwLock};

/// Name of the column family that contains all records.
const STATE: &str = "state";
/// File that exists in every RocksDB directory.
const CURRENT: &str = "CURRENT";
const BLOOM_BITS_PER_KEY: f64 = 10.0;
const BLOCK_BYTES: usize = 8 << 10;
/// Number of entries of an index that store their common prefix once. A long key fills a block by itself, so an index of
/// such keys would otherwise be as large as its table, and all of it in memory.
const INDEX_RESTART_ENTRIES: i32 = 16;
const PARTITION_BYTES: usize = 8 << 10;
/// Number of levels, including the first. A read asks one table in each level, and a new database would soon have
/// tables in all levels, so there are only as many as needed: history fills the last level, and changing records pass
/// through the others.
const LEVELS: i32 = 4;
const FIRST_LEVEL_BYTES: u64 = 64 << 20;
/// Size of each level, as a multiple of the previous one.
const LEVEL_GROWTH: u32 = 10;
/// Number of tables in the first level that starts a compaction. A batch adds two.
const LEVEL_ZERO_TABLES: i32 = 16;
/// Size of the unused memtables. After a full disk, RocksDB resumes only when the largest of them would fit.
const MEMTABLE_BYTES: usize = 1 << 20;
/// Number of RocksDB's own log files (its info log) to keep.
const INFO_LOGS: usize = 4;
const INFO_LOG_BYTES: usize = 4 << 20;

/// Memory and threads of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RocksOptions {
    /// Size of the cache for blocks and for the indexes of history, in bytes. Other indexes and filters use
    /// additional memory of about a two-hundredth of their tables' size.
    pub cache_bytes: usize,
    /// Number of threads for compactions.
    pub background_jobs: i32,
    /// Number of tables that stay open.
    pub open_files_max: i32,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self { cache_bytes: 256 << 20, background_jobs: 2, open_files_max: OpenFileLimits::now().tables }
    }
}

/// A RocksDB database.
pub struct RocksBase {
    db: DB,
    path: PathBuf,
    table_builder: TableBuilder,
    /// Disk space is low, so tables are merged at once.
    is_low_on_space: AtomicBool,
    /// A compacted revision, and the bytes of the events that were left below it.
    compacted_history: Mutex<(Revision, u64)>,
    /// Shared by the running merges and long scans.
    long_work: RwLock<()>,
    is_closing: AtomicBool,
}

impl RocksBase {
    /// Creates an empty store in `path`, which must not contain one.
    ///
    /// # Errors
    /// Errors of RocksDB, also if a store exists.
    pub fn create(path: &Path, options: &RocksOptions) -> StorageResult<Self> {
        let mut all = database_options(options);
        all.create_if_missing(true);
        all.create_missing_column_families(true);
        all.set_error_if_exists(true);
        Self::open_with(&all, path, options, |_| {})
    }

    /// Opens the store in `path`.
    ///
    /// # Errors
    /// Errors of RocksDB; [`StorageError::WrongDirectory`] if there is no store.
    pub fn open(path: &Path, options: &RocksOptions) -> StorageResult<Self> {
        if !Self::exists(path)? {
            return Err(StorageError::WrongDirectory {
                path: path.to_path_buf(),
                what: "holds no state store".into(),
                advice: REPLACE_MEMBER,
            });
        }
        Self::open_with(&database_options(options), path, options, |_| {})
    }

    /// Opens a short-lived copy of a store. With automatic compactions, it would repeat those that the original has due.
    ///
    /// # Errors
    /// Errors of RocksDB.
    pub fn open_without_compactions(path: &Path, options: &RocksOptions) -> StorageResult<Self> {
        Self::open_with(&database_options(options), path, options, |family| {
            family.set_disable_auto_compactions(true)
        })
    }

    /// Returns whether there is a store in `path`.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn exists(path: &Path) -> StorageResult<bool> {
        let current = path.join(CURRENT);
        current.try_exists().map_err(|error| io_error("look for", &current, error))
    }

    fn open_with(
        all: &Options,
        path: &Path,
        options: &RocksOptions,
        adjust_family: fn(&mut Options),
    ) -> StorageResult<Self> {
        let cache = cache(options.cache_bytes);
        let mut family = family_options(&cache, TableIndex::Whole);
        adjust_family(&mut family);
        family.set_write_buffer_size(MEMTABLE_BYTES);
        let mut unused = Options::default();
        unused.set_write_buffer_size(MEMTABLE_BYTES);

        let families =
            [ColumnFamilyDescriptor::new("default", unused), ColumnFamilyDescriptor::new(STATE, family)];
        let db = DB::open_cf_descriptors(all, path, families).map_err(|error| state_error(path, &error))?;
        Ok(Self {
            db,
            path: path.to_path_buf(),
            table_builder: TableBuilder::open(path, &cache)?,
            is_low_on_space: AtomicBool::new(false),
            compacted_history: Mutex::default(),
            long_work: RwLock::default(),
            is_closing: AtomicBool::new(false),
        })
    }

    /// Rewrites the tables around a key, until no file contains any earlier value of the key.
    ///
    /// # Errors
    /// Errors of RocksDB.
    pub fn erase_old_values(&self, key: &[u8]) -> StorageResult<()> {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        self.db.compact_range_cf_opt(self.state(), Some(key), Some(key), &options);
        // The call does not report errors. But a table contains a key only once, so more than one table means a
        // failure.
        let tables = self.db.live_files().map_err(|error| self.error(&error))?;
        let from = |start: &Option<Vec<u8>>| start.as_deref().is_some_and(|start| start <= key);
        let to = |end: &Option<Vec<u8>>| end.as_deref().is_some_and(|end| key <= end);
        if tables.iter().filter(|table| from(&table.start_key) && to(&table.end_key)).count() > 1 {
            let what = format!("{}: the tables around a key could not be written anew", self.path.display());
            return Err(StorageError::State(what));
        }
        Ok(())
    }

    /// Returns whether the range that begins at `from` and ends with the last of `keys` contains no other keys.
    fn holds_only(&self, from: &[u8], keys: &[Bytes]) -> StorageResult<bool> {
        let beyond = keys.last().map_or_else(Bytes::new, |last| successor(last));
        let mut keys = keys.iter().peekable();
        let mut only = true;
        self.scan_heads((from, &beyond), false, &|_| false, &mut |found, _, _| {
            while keys.next_if(|key| key[..] < *found).is_some() {}
            only = keys.next_if(|key| key[..] == *found).is_some();
            if only { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(only)
    }

    /// Returns a record as the tables have it, which may be a link.
    fn stored_record(&self, key: &[u8]) -> StorageResult<Option<DBPinnableSlice<'_>>> {
        self.db.get_pinned_cf(self.state(), key).map_err(|error| self.error(&error))
    }

    fn state(&self) -> &ColumnFamily {
        self.db.cf_handle(STATE).expect("the column family was opened with the database")
    }

    fn error(&self, error: &Error) -> StorageError {
        state_error(&self.path, error)
    }
}

fn state_error(path: &Path, error: &Error) -> StorageError {
    // RocksDB reports a full disk only in its message.
    if ["No space left on device", "quota exceeded"].iter().any(|words| error.as_ref().contains(words)) {
        return StorageError::Full(format!("{}: {error}", path.display()));
    }
    let what = format!("{}: {error}", path.display());
    let is_bad_sector = what.contains("While pread") && what.contains("Input/output error");
    if error.kind() == ErrorKind::Corruption || is_bad_sector {
        StorageError::DamagedTable(what)
    } else {
        StorageError::State(what)
    }
}

fn database_options(options: &RocksOptions) -> Options {
    compaction_thread::start();

    let mut all = Options::default();
    all.set_paranoid_checks(true);
    all.set_max_background_jobs(options.background_jobs);
    all.set_max_open_files(options.open_files_max);
    all.set_bytes_per_sync(SYNC_BYTES);
    all.set_log_level(LogLevel::Warn);
    all.set_keep_log_file_num(INFO_LOGS);
    all.set_max_log_file_size(INFO_LOG_BYTES);
    all
}

/// Creates a cache with one shard. The node reads from one thread, so it needs no more; and a shard only keeps
/// blocks that are much smaller than itself.
fn cache(bytes: usize) -> Cache {
    let mut options = LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits(0);
    Cache::new_lru_cache_opts(&options)
}

/// Layout of a table's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TableIndex {
    /// A single index and a filter, both in memory as long as the table is open. Many tables are searched for each
    /// key, and all but one must be able to tell quickly that they do not contain it.
    Whole,
    /// An index in parts of a few KiB, of which the cache keeps the used ones. This is for history, which is most of
    /// the data: it is read in ranges, and never searched for an event that does not exist.
    Partitioned,
}

fn table_options(cache: &Cache, guide: TableIndex) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(BLOCK_BYTES);
    table.set_index_block_restart_interval(INDEX_RESTART_ENTRIES);
    match guide {
        TableIndex::Whole => table.set_bloom_filter(BLOOM_BITS_PER_KEY, false),
        TableIndex::Partitioned => {
            table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
            table.set_metadata_block_size(PARTITION_BYTES);
        }
    }
    table
}

fn family_options(cache: &Cache, guide: TableIndex) -> Options {
    let mut family = Options::default();
    family.set_block_based_table_factory(&table_options(cache, guide));
    family.set_compression_type(DBCompressionType::Lz4);
    family.set_num_levels(LEVELS);
    family.set_target_file_size_base(TABLE_BYTES);
    family.set_max_bytes_for_level_base(FIRST_LEVEL_BYTES);
    // Derive the sizes of the levels from the first one. RocksDB's default derives them from the last level, which
    // holds history, so the level before it would become as large as all other data.
    family.set_level_compaction_dynamic_level_bytes(false);
    family.set_level_zero_file_num_compaction_trigger(LEVEL_ZERO_TABLES);
    family.set_level_zero_slowdown_writes_trigger(4 * LEVEL_ZERO_TABLES);
    family.set_level_zero_stop_writes_trigger(8 * LEVEL_ZERO_TABLES);
    family
}

impl BaseStore for RocksBase {
    fn get(&self, key: &[u8]) -> StorageResult<Option<Bytes>> {
        self.stored_record(key)?.map_or(Ok(None), |stored| self.whole_record(key, &stored))
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitRecord<'_>) -> StorageResult<()> {
        self.scan_records((from, to), reverse, &|_| true, &mut |key, record, _| visit(key, record))
    }

    fn head(&self, key: &[u8]) -> StorageResult<Option<RecordHead>> {
        self.stored_record(key)?.map_or(Ok(None), |stored| self.record_head(key, &stored))
    }

    fn scan_heads(
        &self,
        range: (&[u8], &[u8]),
        reverse: bool,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitStoredHead<'_>,
    ) -> StorageResult<()> {
        self.scan_records(range, reverse, needs_value, visit)
    }

    fn write(&self, batch: &mut WriteBatch<'_>) -> StorageResult<()> {
        let mut linker = self.batch_linker()?;
        let mut batch = batch.map(|(key, record)| {
            let stored = match &mut linker {
                Some(linker) => record.map(|record| linker.stored_form(&key, record)),
                None => record,
            };
            (key, stored)
        });
        let made = self.table_builder.build(&mut batch, &|from, keys| self.holds_only(from, keys))?;
        if made.is_empty() {
            return Ok(());
        }
        let mut moved = IngestExternalFileOptions::default();
        moved.set_move_files(true);
        let taken = self.db.ingest_external_file_cf_opts(self.state(), &moved, made.clone());
        taken.map_err(|error| {
            tables::discard(&made);
            self.error(&error)
        })
    }

    fn checkpoint(&self, into: &Path) -> StorageResult<()> {
        let checkpoint = Checkpoint::new(&self.db).map_err(|error| self.error(&error))?;
        checkpoint.create_checkpoint(into).map_err(|error| self.error(&error))
    }

    fn set_low_space(&self, is_short: bool) -> StorageResult<()> {
        if self.is_low_on_space.swap(is_short, Relaxed) == is_short {
            return Ok(());
        }
        // With these limits, every level except the last is always too large, so all tables are merged into the last
        // one.
        let usual = [LEVEL_ZERO_TABLES.to_string(), FIRST_LEVEL_BYTES.to_string(), LEVEL_GROWTH.to_string()];
        let [tables, bytes, growth] = if is_short { ["1", "1", "1"].map(String::from) } else { usual };
        let options = [
            ("level0_file_num_compaction_trigger", tables.as_str()),
            ("max_bytes_for_level_base", bytes.as_str()),
            ("max_bytes_for_level_multiplier", growth.as_str()),
        ];
        self.db.set_options_cf(self.state(), &options).map_err(|error| self.error(&error))
    }

    fn history_bytes(&self) -> u64 {
        self.counted_history_bytes()
    }

    fn size_bytes(&self) -> u64 {
        // If the property cannot be read, only a value in a metric is missing.
        let bytes = self.db.property_int_value_cf(self.state(), "rocksdb.live-sst-files-size");
        bytes.ok().flatten().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::conformance;
    use crate::storage::fault_disk::TestRandom;
    use oarlock_wait::eventually_blocking;
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    fn put(base: &RocksBase, key: &[u8], value: &[u8]) -> StorageResult<()> {
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        base.write(&mut std::iter::once((key, Some(value))))
    }

    #[test]
    fn keeps_the_contract() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut count = 0;
        conformance::run(&mut || {
            count += 1;
            RocksBase::create(&dir.path().join(count.to_string()), &RocksOptions::default()).expect("create")
        });
    }

    #[test]
    fn with_low_disk_space_removed_records_free_their_space_soon() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let base = RocksBase::create(&dir.path().join("state"), &RocksOptions::default())?;
        let mut noise = TestRandom(1); // which does not compress
        for number in 0..20_u8 {
            let value: Vec<u8> = (0..200 << 10).map(|_| noise.below(256) as u8).collect();
            put(&base, &[b'k', number], &value)?;
        }
        assert!(base.size_bytes() > 3 << 20);
        let mut removals = (0..20_u8).map(|number| (Bytes::from(vec![b'k', number]), None));
        base.write(&mut removals)?;
        base.set_low_space(true)?;
        eventually_blocking("the space is free", || base.size_bytes() <= 1 << 20);
        base.set_low_space(false)
    }

    /// A scan must not pass over removed records or their tombstones. The disk must free both after a merge, without
    /// another write.
    #[test]
    fn a_long_row_of_removals_costs_no_scan_anything() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let base = RocksBase::create(&dir.path().join("state"), &RocksOptions::default())?;
        let all = 3 * range_removals::RUN_LENGTH;
        let key = |number: usize| Bytes::from(format!("k{number:08}"));
        let mut noise = TestRandom(1); // which does not compress
        let value: Bytes = (0..100).map(|_| noise.below(256) as u8).collect();
        base.write(&mut (0..all).map(|number| (key(number), Some(value.clone()))))?;
        let full = base.size_bytes();
        base.write(&mut (1..all - 1).map(|number| (key(number), None)))?;
        let mut left = Vec::new();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut work = PerfContext::default();
        work.reset();
        base.scan(b"k", b"l", false, &mut |key, _| {
            left.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
        let passed = [PerfMetric::InternalKeySkippedCount, PerfMetric::InternalDeleteSkippedCount];
        let passed: u64 = passed.into_iter().map(|metric| work.metric(metric)).sum();
        set_perf_stats(PerfStatsLevel::Disable);
        assert!(passed < 10, "{passed} records were passed over");
        assert_eq!((left, base.get(&key(7))?), (vec![key(0), key(all - 1)], None));
        eventually_blocking("the space is free", || base.size_bytes() <= full / 10);
        put(&base, &key(7), b"again")?;
        assert_eq!(base.get(&key(7))?, Some(Bytes::from("again")));
        Ok(())
    }

    #[test]
    fn a_store_reopens_and_a_checkpoint_is_a_store() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (path, copy) = (dir.path().join("state"), dir.path().join("copy"));
        let options = RocksOptions::default();
        assert!(matches!(RocksBase::open(&path, &options), Err(StorageError::WrongDirectory { .. })));
        let base = RocksBase::create(&path, &options)?;
        assert!(RocksBase::open(&path, &options).is_err(), "two at once");
        put(&base, b"a", b"1")?;
        put(&base, b"b", b"2")?;
        base.checkpoint(&copy)?;
        put(&base, b"c", b"3")?;
        drop(base);
        assert!(RocksBase::create(&path, &options).is_err(), "there is a store already");

        let base = RocksBase::open(&path, &options)?;
        assert_eq!(base.get(b"a")?, Some(Bytes::from("1")));
        assert!(base.size_bytes() > 0);
        let copy = RocksBase::open(&copy, &options)?;
        assert_eq!((copy.get(b"b")?, copy.get(b"c")?), (Some(Bytes::from("2")), None));
        Ok(())
    }

    #[test]
    fn history_goes_to_the_last_level_and_is_never_written_again() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let base = RocksBase::create(&dir.path().join("state"), &RocksOptions::default())?;
        let history = || -> Vec<(String, i32)> {
            let files = base.db.live_files().expect("the database tells");
            let begins_with = |key: &Option<Vec<u8>>| key.as_ref().is_some_and(|key| key.starts_with(b"h"));
            let of_history = files.into_iter().filter(|file| begins_with(&file.start_key));
            of_history.map(|file| (file.name, file.level)).collect()
        };
        let mut before = Vec::new();
        for batch in 0..3 * LEVEL_ZERO_TABLES {
            let keys = [format!("h{batch:05}"), format!("k{:02}", batch % 10), format!("v{batch:05}")];
            base.write(&mut keys.into_iter().map(|key| (Bytes::from(key), Some(Bytes::from("value")))))?;
            let now = history();
            assert_eq!(now.len(), before.len() + 1, "one table for each batch");
            assert!(before.iter().all(|table| now.contains(table)), "a table was written again");
            before = now;
        }
        assert!(before.iter().all(|(_, level)| *level == LEVELS - 1), "{before:?}");
        Ok(())
    }

    /// The tombstones of events wait in the second to last level until a compaction is worth it.
    #[test]
    fn history_that_is_removed_leaves_the_disk() -> StorageResult<()> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let base = RocksBase::create(&dir.path().join("state"), &RocksOptions::default())?;
        let mut noise = TestRandom(1); // which does not compress
        let event: Bytes = (0..64 << 10).map(|_| noise.below(256) as u8).collect();
        let key = |number: u32| Bytes::from(format!("h{number:09}"));
        let events = 8_000;
        for first in (0..events).step_by(500) {
            base.write(&mut (first..first + 500).map(|number| (key(number), Some(event.clone()))))?;
        }
        let full = base.size_bytes();
        base.write(&mut (0..events - 1).map(|number| (key(number), None)))?;
        eventually_blocking("the space is free", || base.size_bytes() < full / 10);
        Ok(())
    }
}
