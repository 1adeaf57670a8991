//! Temporary directory for a restore or a verification.

use super::RestoreError;
use crate::storage::dir_changes::{parent, remove_dir, sync_dir, sync_parent};
use crate::storage::{StorageResult, io_error};
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Directory that file systems create in their top directory.
const LOST_AND_FOUND: &str = "lost+found";
/// Name of the temporary directory inside a data directory.
const UNFINISHED: &str = "member.restoring";

/// A directory that only its owner can access. It is removed with its contents when dropped.
pub(crate) struct TemporaryDir {
    path: PathBuf,
    /// The directory that gets the result.
    target: Option<TargetDir>,
}

/// The directory that gets the result.
struct TargetDir {
    path: PathBuf,
    /// The directory did not exist before, so it is removed if the restore fails.
    is_new: bool,
    /// Lock that keeps other processes from using the directory.
    _lock: File,
}

impl TemporaryDir {
    /// Creates the temporary directory inside `target`. The target is created unless it exists and is empty: a
    /// mounted volume can be neither created nor replaced. Files of an interrupted restore are removed.
    pub(super) fn within(target: &Path) -> Result<Self, RestoreError> {
        let is_new = !target.exists();
        if is_new {
            let above = parent(target);
            fs::create_dir_all(above).map_err(|error| io_error("create", above, error))?;
            make(target)?;
        }
        let occupied = || RestoreError::Occupied(target.to_path_buf());
        let lock = File::open(target).map_err(|error| io_error("open", target, error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(occupied()),
            Err(TryLockError::Error(error)) => return Err(io_error("lock", target, error).into()),
        }
        let entries = match fs::read_dir(target) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotADirectory => return Err(occupied()),
            Err(error) => return Err(io_error("list", target, error).into()),
        };
        for entry in entries {
            let name = entry.map_err(|error| io_error("list", target, error))?.file_name();
            if name != LOST_AND_FOUND && name != UNFINISHED {
                return Err(occupied());
            }
        }
        let path = target.join(UNFINISHED);
        remove_dir(&path)?;
        // Create the value first, so that dropping it also removes the target if the next step fails.
        let dir = Self { path, target: Some(TargetDir { path: target.to_path_buf(), is_new, _lock: lock }) };
        make(&dir.path)?;
        Ok(dir)
    }

    /// Creates a directory among the system's temporary files.
    pub(crate) fn temporary() -> StorageResult<Self> {
        let path = std::env::temp_dir().join(format!("oarlock-check-{:016x}", rand::random::<u64>()));
        make(&path)?;
        Ok(Self { path, target: None })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Moves the subdirectory `name`, which must contain the whole result, to the target. This is a single durable
    /// step.
    pub(super) fn move_to_target(mut self, name: &str) -> Result<(), RestoreError> {
        let Some(target) = &self.target else { return Ok(()) };
        if let Err(error) = fs::rename(self.path.join(name), target.path.join(name)) {
            return Err(match error.kind() {
                // Another process has created it first.
                ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists => {
                    RestoreError::Occupied(target.path.clone())
                }
                _ => io_error("rename", &self.path, error).into(),
            });
        }
        sync_dir(&target.path)?;
        sync_parent(&target.path)?;
        self.target = None;
        Ok(())
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        // If the removal fails, the name shows what the directory was for.
        let _ = remove_dir(&self.path);
        if let Some(target) = self.target.take().filter(|target| target.is_new) {
            // Fails if another process uses the directory by now.
            let _ = fs::remove_dir(target.path);
        }
    }
}

fn make(path: &Path) -> StorageResult<()> {
    DirBuilder::new().mode(0o700).create(path).map_err(|error| io_error("create", path, error))
}
