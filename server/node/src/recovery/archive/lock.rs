//! The lock that gives an archive a single writer.

use super::ArchiveError;
use crate::storage::io_error;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

const LOCK_FILE: &str = ".lock";

/// The lock of an archive's directory, which is held until it is dropped.
pub(super) struct ArchiveLock(File);

impl ArchiveLock {
    /// Creates the directory if needed, and locks it.
    pub(super) fn acquire(dir: &Path) -> Result<Self, ArchiveError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.map_err(|error| io_error("create", dir, error))?;
        crate::storage::dir_changes::sync_parent(dir)?;
        let path = dir.join(LOCK_FILE);
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
        let file = file.map_err(|error| io_error("create", &path, error))?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => Err(ArchiveError::Locked(dir.to_path_buf())),
            Err(TryLockError::Error(error)) => Err(io_error("lock", &path, error).into()),
        }
    }

    /// Locks the directory again if somebody has removed or replaced it, or the lock's file.
    pub(super) fn renew(&mut self, dir: &Path) -> Result<(), ArchiveError> {
        let path = dir.join(LOCK_FILE);
        let is_held = match (self.0.metadata(), fs::metadata(&path)) {
            (Ok(held), Ok(named)) => (held.dev(), held.ino()) == (named.dev(), named.ino()),
            (_, Err(error)) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(io_error("read", &path, error).into());
            }
            (_, Ok(_) | Err(_)) => false,
        };
        if !is_held {
            *self = Self::acquire(dir)?;
        }
        Ok(())
    }
}
