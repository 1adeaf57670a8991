//! Persistent storage of a member, behind small synchronous traits.
//!
//! | stored data | trait | real implementation | in the simulator |
//! | --- | --- | --- | --- |
//! | files | [`disk::Disk`] | `disk::RealDisk` | the simulator's faulty disk |
//! | the Raft log | [`LogStore`] | `log::SegmentedLog` over a `Disk` | the same code over the faulty disk |
//! | the state | [`BaseStore`] | `rocks::RocksBase` | `memory::MemoryBase` |
//!
//! Above a `BaseStore` lies [`state::StateStore`]. It keeps recent records in memory and writes them to the base in
//! large batches. The state machine reads it as its [`View`](oarlock_state::View).
//!
//! **Failure model.** An `Err` from anything here means that the member cannot keep its promises and must stop.
//! Nothing is retried or guessed. There are three exceptions: a torn write at the end of the log, which was never
//! acknowledged; a [damaged table](table_damage), which another member can replace; and a [full
//! disk](StorageError::is_full) outside of the log. The log [reserves](LogStore::reserve) its space before it writes.

use bytes::Bytes;
use oarlock_state::{OmittedValue, RecordHead};
use raft::eraftpb::{Entry, HardState};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use thiserror::Error;

pub(crate) mod checked_file;
#[cfg(test)]
mod conformance;
pub mod data_dir;
pub(crate) mod dir_changes;
pub mod disk;
#[cfg(any(test, fuzzing))]
#[cfg_attr(fuzzing, allow(unused, reason = "fuzz targets need only a part"))]
mod fault_disk;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod log;
pub mod memory;
mod real_disk;
pub mod records;
pub mod rocks;
pub mod snapshot;
pub mod state;
pub mod stream;
pub mod table_damage;
pub mod timed_disk;

/// An error of the local storage. The member must stop.
#[derive(Debug, Error)]
pub enum StorageError {
    /// The operating system returned an error.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The file's content is not what was written.
    #[error("{path} is damaged at byte {offset}: {what}. {advice}")]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// Position of the damage in the file.
        offset: u64,
        /// Description of the damage.
        what: String,
        /// Advice for the operator.
        advice: &'static str,
    },
    /// The data directory belongs to another member, cluster or release.
    #[error("data directory {path} {what}. {advice}")]
    WrongDirectory {
        /// The directory.
        path: PathBuf,
        /// Description of the problem.
        what: String,
        /// Advice for the operator.
        advice: &'static str,
    },
    /// The format of a committed entry is unknown to this program, so the entry cannot be applied.
    #[error("log entry {index} cannot be read by this version of the program: {what}")]
    Unreadable {
        /// Index of the entry.
        index: u64,
        /// Description of the unknown part.
        what: String,
    },
    /// Another member has proof that this one has forgotten votes or entries.
    #[error("data was lost: {0}. The data directory was emptied, or replaced by an older copy")]
    DataLost(String),
    /// The leader's log differs from entries that this member knows to be committed.
    #[error(
        "the cluster has two histories: {0}. Another member has lost data, and this data directory may have the only \
         copy of acknowledged writes"
    )]
    Contradiction(String),
    /// The state's database failed.
    #[error("state store: {0}")]
    State(String),
    /// A file of the state's database does not match its checksums.
    #[error("a table is damaged: {0}")]
    DamagedTable(String),
    /// The state's database found no free disk space, and is unchanged.
    #[error("state store: {0}")]
    Full(String),
}

impl StorageError {
    /// Returns whether the disk or the user's quota on it is full, which may be temporary.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Full(_) => true,
            Self::Io { source, .. } => {
                matches!(source.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded)
            }
            Self::Damaged { .. }
            | Self::WrongDirectory { .. }
            | Self::Unreadable { .. }
            | Self::State(_)
            | Self::DamagedTable(_)
            | Self::DataLost(_)
            | Self::Contradiction(_) => false,
        }
    }
}

/// Upper limit of indexes, terms and other counters in files and messages. No cluster counts that far, and counting on
/// from there does not overflow.
pub(crate) const COUNTER_MAX: u64 = u64::MAX / 4 * 3;

/// Result of a storage operation.
pub type StorageResult<T> = Result<T, StorageError>;

/// Advice for a member whose data is damaged or missing. The other members have the data.
const REPLACE_MEMBER: &str = "This copy cannot be trusted and nothing was changed. Keep the directory, run \
    `oarlock member replace NAME`, and start the member with that invitation and an empty data directory; if it is \
    the only member, restore a saved snapshot";

pub(crate) fn io_error(action: &'static str, path: &Path, source: std::io::Error) -> StorageError {
    StorageError::Io { action, path: path.to_path_buf(), source }
}

fn damaged(path: &Path, offset: u64, what: impl Into<String>) -> StorageError {
    StorageError::Damaged { path: path.to_path_buf(), offset, what: what.into(), advice: REPLACE_MEMBER }
}

/// The disk space that a log has secured for further entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogRoom {
    /// At least half a segment, as always on a disk with free space.
    Ample,
    /// Less than that, because the disk had no space for the next segment.
    Scarce,
    /// Entries were refused, and the log has not got another segment since.
    Exhausted,
}

/// The Raft log and hard state.
///
/// Indexes are contiguous from `first_index()` to `last_index()`. Of the entry before the first one, only index and
/// term are known (`base()`): Raft's consistency check needs them.
///
/// # Correctness requirements
/// * `entries` and `term` return appended entries at once.
/// * Everything appended before [`begin_sync`](Self::begin_sync) survives a power failure once the returned work has
///   succeeded.
/// * After a crash, the log contains that and a prefix of everything appended since.
pub trait LogStore: Send {
    /// Index and term of the entry just before the first one; `(1, 1)` after bootstrap.
    fn base(&self) -> (u64, u64);
    /// Index of the first entry: `base().0 + 1`.
    fn first_index(&self) -> u64 {
        self.base().0 + 1
    }
    /// Index of the last entry; `base().0` if the log is empty.
    fn last_index(&self) -> u64;
    /// Term of the entry at `index`, which may be the base; `None` if the log does not contain it.
    fn term(&self, index: u64) -> StorageResult<Option<u64>>;
    /// Entries of `[low, high)`, as many as fit in `bytes_max` but at least one. The log must contain the whole
    /// range.
    fn entries(&self, low: u64, high: u64, bytes_max: u64) -> StorageResult<Vec<Entry>>;
    /// The last appended hard state.
    fn hard_state(&self) -> HardState;
    /// Writes entries and the hard state. The entries replace everything from the first one's index on. The next sync
    /// makes all of it durable.
    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> StorageResult<()>;
    /// Like [`append`](Self::append), but a log that keeps the entries in memory need not copy them.
    fn append_owned(&mut self, entries: Vec<Entry>, hard_state: Option<&HardState>) -> StorageResult<()> {
        self.append(&entries, hard_state)
    }
    /// Secures the disk space for the next [`append`](Self::append), whose entries have these bytes of data and context.
    /// Returns false if the disk is full. Some space always remains for hard states and empty entries.
    fn reserve(&mut self, _entry_bytes: &mut dyn Iterator<Item = usize>) -> bool {
        true
    }
    /// Secures the disk space for another segment, which a [`reset`](Self::reset) needs, too. Returns false if the disk
    /// is full.
    fn reserve_segment(&mut self) -> bool {
        true
    }
    /// The space that is secured.
    fn room(&self) -> LogRoom {
        LogRoom::Ample
    }
    /// Returns work that makes everything appended so far durable, for a thread that may wait for the disk. Only one
    /// sync may run at a time. After a success, [`end_sync`](Self::end_sync) must be called; after a failure, the log
    /// must not be used any more.
    fn begin_sync(&mut self) -> SyncWork;
    /// Returns whether the next sync has files to rename or remove, and is due even if nobody waits for it.
    fn has_deferred_work(&self) -> bool {
        false
    }
    /// Reports that the work of the last [`begin_sync`](Self::begin_sync) has succeeded.
    fn end_sync(&mut self);
    /// Makes everything appended so far durable, and waits for it.
    fn sync(&mut self) -> StorageResult<()>;
    /// Removes entries up to and including `index`, as far as they fill whole segments. Keeps the term of the new
    /// base. `index` must not exceed `last_index()`. Until the next sync, a crash may bring the entries back.
    fn truncate_front(&mut self, index: u64) -> StorageResult<()>;
    /// Removes all entries, and begins anew after a snapshot at `(index, term)`. Durable on return.
    fn reset(&mut self, index: u64, term: u64, hard_state: &HardState) -> StorageResult<()>;
    /// Size on disk, in bytes.
    fn size_bytes(&self) -> u64;
    /// Index of the last entry to remove, so that the log takes at most `bytes_max` on disk. Returns 0 if it fits already.
    fn last_excess_index(&self, bytes_max: u64) -> u64;
}

/// A sync of the log, to be run on another thread.
pub type SyncWork = Box<dyn FnOnce() -> StorageResult<()> + Send>;

/// Large files are synced whenever this number of bytes was written. A single sync at the end would delay the syncs
/// of the log.
const SYNC_BYTES: u64 = 1 << 20;

/// Callback for a record's key and value. Returns whether to continue.
pub type VisitRecord<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

/// Callback for a record's key, and for the two parts of its [`RecordHead`]. Returns whether to continue.
pub type VisitStoredHead<'v> = dyn FnMut(&[u8], &[u8], Option<OmittedValue>) -> ControlFlow<()> + 'v;

/// Function that gets the key of a large value, and returns true if a scan has to read that value.
pub type NeedsValue<'n> = dyn Fn(&[u8]) -> bool + 'n;

/// Changes in ascending order of their keys. A value of `None` removes the key.
pub type WriteBatch<'b> = dyn Iterator<Item = (Bytes, Option<Bytes>)> + 'b;

/// Persistent ordered store of the state's records, with the keys that the state crate defines.
///
/// # Correctness requirements
/// * `write` is atomic: after a crash, either all or none of a batch is there.
/// * When `write` returns `Ok`, the batch survives a power failure.
/// * Reads see every earlier `write`.
pub trait BaseStore: Send + Sync + 'static {
    /// The value of `key`.
    fn get(&self, key: &[u8]) -> StorageResult<Option<Bytes>>;
    /// Calls `visit` for the records in `[from, to)`, in ascending or descending order, until it breaks. A key that is
    /// written meanwhile appears as it was before or after that write.
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitRecord<'_>) -> StorageResult<()>;
    /// Like [`get`](Self::get), but may omit the large value of a key or znode, if the store has the event with that value.
    fn head(&self, key: &[u8]) -> StorageResult<Option<RecordHead>> {
        Ok(self.get(key)?.map(RecordHead::from))
    }
    /// Like [`scan`](Self::scan), but may omit the values that [`head`](Self::head) omits, unless they are needed.
    fn scan_heads(
        &self,
        (from, to): (&[u8], &[u8]),
        reverse: bool,
        _needs_value: &NeedsValue<'_>,
        visit: &mut VisitStoredHead<'_>,
    ) -> StorageResult<()> {
        self.scan(from, to, reverse, &mut |key, record| visit(key, record, None))
    }
    /// Writes a batch atomically and durably.
    ///
    /// # Errors
    /// The disk failed, or the keys are out of order. Nothing was written then.
    fn write(&self, batch: &mut WriteBatch<'_>) -> StorageResult<()>;
    /// Writes a consistent copy of the whole store into the new directory `into`, with hard links where possible.
    /// Includes every earlier `write`.
    fn checkpoint(&self, into: &std::path::Path) -> StorageResult<()>;
    /// Size on disk, in bytes.
    fn size_bytes(&self) -> u64;
    /// Size of the events, in bytes. They contain each current and each retained value once.
    fn history_bytes(&self) -> u64 {
        self.size_bytes()
    }
    /// Tells the store whether disk space is low. If it is, the store frees the space of removed records sooner, at
    /// the cost of more work. Returns at once.
    ///
    /// # Errors
    /// The store ignores the call, and continues as before.
    fn set_low_space(&self, _is_short: bool) -> StorageResult<()> {
        Ok(())
    }
}

impl std::fmt::Debug for dyn BaseStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BaseStore")
    }
}
