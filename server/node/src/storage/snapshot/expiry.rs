//! Expiry of unused snapshots, whose links keep tables on the disk that the state no longer has.

use super::{STATE, SnapshotFile, SnapshotStore};
use crate::storage::StorageResult;
use crate::storage::dir_changes::{remove_dir, rename};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// Inode, size and time of the last change.
type FileFingerprint = (u64, u64, SystemTime);
/// Files whose checksums are known.
pub(super) type ChecksummedFiles = BTreeMap<FileFingerprint, SnapshotFile>;

/// Times of disuse, and the remains of an expired snapshot.
#[derive(Default)]
pub(super) struct SnapshotExpiry {
    /// Times at which the snapshots were first found without readers, by index.
    pub(super) unused_since: BTreeMap<u64, Instant>,
    /// Files of the newest snapshot, if that has expired. The next snapshot need not read them for their checksums.
    pub(super) files: ChecksummedFiles,
}

pub(super) fn fingerprint(path: &Path) -> Option<FileFingerprint> {
    let metadata = path.metadata().ok()?;
    Some((metadata.ino(), metadata.len(), metadata.modified().ok()?))
}

impl SnapshotStore {
    /// Removes the own snapshots that earlier calls have found unused for `idle`. Calls `withdraw` before it removes
    /// the newest one. No snapshot may be created meanwhile.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn expire(&self, idle: Duration, withdraw: impl Fn()) -> StorageResult<()> {
        let indexes = self.out_indexes()?;
        self.lock_expiry().unused_since.retain(|index, _| indexes.contains(index));
        for index in &indexes {
            let readers = self.lock_readers();
            if readers.contains_key(index) {
                continue;
            }
            let unused_since = *self.lock_expiry().unused_since.entry(*index).or_insert_with(Instant::now);
            if unused_since.elapsed() < idle {
                continue;
            }

            let dir = self.out_dir(*index);
            if indexes.last() == Some(index) {
                withdraw();
                let files = self.latest().unwrap_or(None).into_iter().flat_map(|manifest| manifest.files);
                let known =
                    files.filter_map(|file| Some((fingerprint(&dir.join(STATE).join(&file.name))?, file)));
                self.lock_expiry().files = known.collect();
            }

            // A crash must not leave a manifest without its files.
            let expired = dir.with_extension("tmp");
            rename(&dir, &expired)?;
            drop(readers);
            remove_dir(&expired)?;
        }
        Ok(())
    }

    pub(super) fn lock_expiry(&self) -> MutexGuard<'_, SnapshotExpiry> {
        self.expiry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
