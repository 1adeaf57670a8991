//! Snapshots of the state: creation, transfer to other members, and installation.
//!
//! Creating one is cheap. It is sent in chunks with checksums, and an interrupted transfer can be resumed. A crash
//! cannot leave an installation half done.
//!
//! ```text
//! snapshot/out-<index>/manifest.json, state/…          created by this member, to be sent; expires when unused
//! snapshot/in-<index>-<term>/manifest.json, state/…    being received
//! snapshot/complete-<index>-<term>/…                   received and verified, not yet installed
//! snapshot/install.json                                an installation has begun
//! snapshot/old-state/                                  the state before the last installation
//! snapshot/scrub.tmp/                                  links to the state's tables, while they are verified
//! ```

mod expiry;
mod export;
mod install;
mod manifest;
mod receive;
#[cfg(test)]
mod tests;
mod verify;
mod without_secrets;

pub use export::import;
pub use manifest::{Manifest, SnapshotFile};
pub use receive::SnapshotReceiver;

use super::checked_file;
use super::dir_changes::{remove_dir, rename, sync_dir};
use super::records::StateMeta;
use super::state::read_applied;
use super::table_damage::{DamageAlarm, TABLE_DAMAGED};
use super::{BaseStore, StorageError, StorageResult, io_error};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use thiserror::Error;

/// Limit on the own snapshots without readers, for backups that follow each other faster than they expire.
const OUT_KEPT: usize = 2;
/// Size limit of a chunk, in bytes.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;
const MANIFEST: &str = "manifest.json";
const STATE: &str = "state";
const OUT: &str = "out-";

/// A transfer cannot continue. Except for [`Self::Storage`], the member can.
#[derive(Debug, Error)]
pub enum TransferError {
    /// The other side sent invalid data.
    #[error("snapshot refused: {0}")]
    Refused(String),
    /// The snapshot no longer exists.
    #[error("snapshot {0} is no longer kept; begin with a newer one")]
    Gone(u64),
    /// The local disk failed. The member must stop.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A part of a file in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The bytes.
    pub data: Vec<u8>,
    /// Crc32 of `data`.
    pub crc: u32,
}

/// Position in a transfer: a file, and an offset in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Number of the file in the manifest.
    pub file: u32,
    /// Offset in the file.
    pub offset: u64,
}

/// The snapshots in one data directory.
pub struct SnapshotStore {
    dir: PathBuf,
    state_dir: PathBuf,
    cluster_id: u64,
    /// Number of readers of each snapshot. Snapshots with readers are not removed.
    readers: Arc<Mutex<BTreeMap<u64, usize>>>,
    expiry: Mutex<expiry::SnapshotExpiry>,
    alarm: Arc<DamageAlarm>,
}

impl SnapshotStore {
    /// Opens the snapshots in `dir` (created if absent) of the state in `state_dir`. Removes incomplete work of
    /// earlier runs, except for a transfer, which may be resumed, and an installation: call [`Self::recover_install`]
    /// before opening the state.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn open(dir: &Path, state_dir: &Path, cluster_id: u64) -> StorageResult<Self> {
        fs::create_dir_all(dir).map_err(|error| io_error("create", dir, error))?;
        let store = Self {
            dir: dir.to_path_buf(),
            state_dir: state_dir.to_path_buf(),
            cluster_id,
            readers: Arc::default(),
            expiry: Mutex::default(),
            alarm: Arc::default(),
        };
        store.remove_all(|name| name.ends_with(".tmp"))?;
        Ok(store)
    }

    /// Reports damaged snapshots to this alarm.
    #[must_use]
    pub fn with_alarm(self, alarm: Arc<DamageAlarm>) -> Self {
        Self { alarm, ..self }
    }

    /// Opens a second store for the same state. A transfer into it disturbs none of consensus.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn beside(&self, dir: &Path) -> StorageResult<Self> {
        Self::open(dir, &self.state_dir, self.cluster_id)
    }

    /// The snapshot that was received completely, and not installed yet.
    ///
    /// # Errors
    /// The manifest is damaged, or the file system returned an error.
    pub fn staged(&self) -> StorageResult<Option<Manifest>> {
        match self.names()?.iter().find(|name| name.starts_with("complete-")) {
            Some(name) => checked_file::read(&self.dir.join(name).join(MANIFEST)),
            None => Ok(None),
        }
    }

    /// Creates a snapshot. The caller must have flushed the state exactly up to `meta.index`, and must not flush
    /// meanwhile. Writes to the log and to the state in memory may continue.
    ///
    /// # Errors
    /// Errors of the base and of the file system; [`StorageError::State`] if the base is not at `meta.index`.
    pub fn create(&self, base: &dyn BaseStore, meta: &StateMeta) -> StorageResult<Manifest> {
        let dir = self.out_dir(meta.index);
        self.lock_expiry().unused_since.remove(&meta.index);
        if let Some(manifest) = checked_file::read::<Manifest>(&dir.join(MANIFEST))? {
            return Ok(manifest);
        }
        let unfinished = self.dir.join(format!("{OUT}{:016x}.tmp", meta.index));
        remove_dir(&unfinished)?;
        fs::create_dir(&unfinished).map_err(|error| io_error("create", &unfinished, error))?;
        require_applied(base, meta.index)?;
        base.checkpoint(&unfinished.join(STATE))?;
        require_applied(base, meta.index)?;
        // The previous snapshot only saves work, so errors are ignored.
        let before =
            self.latest().unwrap_or(None).map(|before| (self.out_dir(before.meta.index).join(STATE), before));
        let before = before.as_ref().map(|(dir, manifest)| (dir.as_path(), manifest));
        let expired = std::mem::take(&mut self.lock_expiry().files);
        let manifest = Manifest::of_dir(&unfinished.join(STATE), meta.clone(), before, &expired)?;
        sync_dir(&unfinished.join(STATE))?;
        checked_file::write(&unfinished.join(MANIFEST), &manifest)?;
        rename(&unfinished, &dir)?;
        self.remove_all_but(OUT_KEPT)?;
        Ok(manifest)
    }

    /// The newest snapshot that this member created.
    ///
    /// # Errors
    /// The manifest is damaged, or the file system returned an error.
    pub fn latest(&self) -> StorageResult<Option<Manifest>> {
        match self.out_indexes()?.last() {
            Some(index) => checked_file::read(&self.out_dir(*index).join(MANIFEST)),
            None => Ok(None),
        }
    }

    /// Opens a snapshot for reading. It is not removed as long as the reader exists.
    ///
    /// # Errors
    /// [`TransferError::Gone`] if the snapshot no longer exists, and a refusal while the state is damaged.
    pub fn reader(&self, index: u64) -> Result<SnapshotReader, TransferError> {
        if self.alarm.is_confirmed() {
            return Err(TransferError::Refused(TABLE_DAMAGED.to_owned()));
        }
        *self.lock_readers().entry(index).or_default() += 1;
        self.lock_expiry().unused_since.remove(&index);
        let dir = self.out_dir(index);
        let mut reader = SnapshotReader {
            state: dir.join(STATE),
            manifest: Manifest { meta: StateMeta { index, ..StateMeta::default() }, files: Vec::new() },
            read: Arc::clone(&self.readers),
            alarm: self.alarm.clone(),
        };
        reader.manifest = checked_file::read(&dir.join(MANIFEST))?.ok_or(TransferError::Gone(index))?;
        Ok(reader)
    }

    /// Begins or resumes the transfer of the snapshot that `manifest` describes. Other unfinished transfers are
    /// removed.
    ///
    /// # Errors
    /// [`TransferError::Refused`] if the manifest is invalid.
    pub fn begin(&self, manifest: Manifest) -> Result<SnapshotReceiver, TransferError> {
        manifest.check(self.cluster_id)?;
        let meta = &manifest.meta;
        let name = format!("{:016x}-{:016x}", meta.index, meta.term);
        let (unfinished, complete) = (format!("in-{name}"), format!("complete-{name}"));
        self.remove_all(|name| {
            (name.starts_with("in-") && name != unfinished)
                || (name.starts_with("complete-") && name != complete)
        })?;
        SnapshotReceiver::begin(self.dir.join(unfinished), self.dir.join(complete), manifest)
    }

    /// Removes the snapshots that this member created, because the state that they are copies of cannot be trusted.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn remove_own_snapshots(&self) -> StorageResult<()> {
        self.lock_expiry().files.clear();
        self.remove_all(|name| name.starts_with(OUT))
    }

    /// Removes the snapshots that were received in part.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn remove_unfinished_transfers(&self) -> StorageResult<()> {
        self.remove_all(|name| name.starts_with("in-"))
    }

    /// Removes the own snapshots that have no readers. A member that needs one gets a newer one.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn remove_unread_snapshots(&self) -> StorageResult<()> {
        self.lock_expiry().files.clear();
        self.remove_all_but(0)
    }

    /// Size of the own snapshots, in bytes. Files shared with the state are counted again.
    pub fn size_bytes(&self) -> StorageResult<u64> {
        let mut bytes = 0;
        for index in self.out_indexes()? {
            let manifest: Option<Manifest> = checked_file::read(&self.out_dir(index).join(MANIFEST))?;
            bytes += manifest.map_or(0, |manifest| manifest.size_bytes());
        }
        Ok(bytes)
    }

    fn out_dir(&self, index: u64) -> PathBuf {
        self.dir.join(format!("{OUT}{index:016x}"))
    }

    fn out_indexes(&self) -> StorageResult<Vec<u64>> {
        let mut indexes: Vec<u64> = self
            .names()?
            .iter()
            .filter_map(|name| u64::from_str_radix(name.strip_prefix(OUT)?, 16).ok())
            .collect();
        indexes.sort_unstable();
        Ok(indexes)
    }

    /// Removes the oldest own snapshots until `kept` are left, except for those with readers.
    fn remove_all_but(&self, kept: usize) -> StorageResult<()> {
        let indexes = self.out_indexes()?;
        let surplus = indexes.len().saturating_sub(kept);
        for index in &indexes[..surplus] {
            // The lock prevents a new reader between the check and the removal.
            let read = self.lock_readers();
            if !read.contains_key(index) {
                remove_dir(&self.out_dir(*index))?;
            }
        }
        Ok(())
    }

    fn names(&self) -> StorageResult<Vec<String>> {
        let refused = |error| io_error("list", &self.dir, error);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(refused)? {
            names.extend(entry.map_err(refused)?.file_name().into_string());
        }
        Ok(names)
    }

    fn remove_all(&self, unwanted: impl Fn(&str) -> bool) -> StorageResult<()> {
        for name in self.names()?.iter().filter(|name| unwanted(name)) {
            let path = self.dir.join(name);
            if path.is_dir() {
                remove_dir(&path)?;
            } else {
                checked_file::remove(&path)?;
            }
        }
        Ok(())
    }

    fn lock_readers(&self) -> MutexGuard<'_, BTreeMap<u64, usize>> {
        self.readers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads a snapshot that this member created.
pub struct SnapshotReader {
    /// The directory with the snapshot's files.
    state: PathBuf,
    manifest: Manifest,
    read: Arc<Mutex<BTreeMap<u64, usize>>>,
    alarm: Arc<DamageAlarm>,
}

impl SnapshotReader {
    /// The manifest of the snapshot.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads at most `length` (and [`CHUNK_BYTES_MAX`]) bytes at `position`. Empty at the end of the file.
    ///
    /// # Errors
    /// [`TransferError::Refused`] if the snapshot has no such position.
    pub fn chunk(&self, position: Position, length: usize) -> Result<Chunk, TransferError> {
        let Some(file) = self.manifest.files.get(position.file as usize) else {
            return Err(TransferError::Refused(format!("it has no file {}", position.file)));
        };
        let Some(rest) = file.size.checked_sub(position.offset) else {
            return Err(TransferError::Refused(format!(
                "{} ends before byte {}",
                file.name, position.offset
            )));
        };
        let mut data = vec![0; rest.min(length.min(CHUNK_BYTES_MAX) as u64) as usize];
        let path = self.state.join(&file.name);
        let read = File::open(&path).and_then(|file| file.read_exact_at(&mut data, position.offset));
        read.map_err(|error| io_error("read", &path, error))?;
        Ok(Chunk { crc: crc32fast::hash(&data), data })
    }
}

impl Drop for SnapshotReader {
    fn drop(&mut self) {
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        let index = self.manifest.meta.index;
        if let Some(readers) = read.get_mut(&index) {
            *readers -= 1;
            if *readers == 0 {
                read.remove(&index);
            }
        }
    }
}

fn require_applied(base: &dyn BaseStore, index: u64) -> StorageResult<()> {
    let applied = read_applied(base)?;
    if applied == index {
        return Ok(());
    }
    let what = format!("a snapshot at entry {index} was asked of a state that stands at entry {applied}");
    Err(StorageError::State(what))
}
