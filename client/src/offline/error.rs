//! Errors of the offline store. All are local: an unreachable cluster is no error here.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Reason why a folder was not opened, or a write was not accepted.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum OfflineError {
    /// Another process, or another part of this one, has the folder open.
    #[error("{} is in use by another program; give each program a folder of its own", .0.display())]
    InUse(PathBuf),
    /// The disk, the user's quota or the limit for a file's size has no room. Writes work again when there is some.
    #[error("the disk is full: cannot write {}: {source}", path.display())]
    DiskFull {
        /// File that could not be written.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The outbox has reached its [limit](super::OfflineBuilder::max_bytes) of this many bytes.
    #[error("the outbox is full: it may keep {0} bytes of writes that are not covered yet")]
    OutboxFull(u64),
    /// The outbox's file is damaged. Writes are refused until a [repair](super::Offline::repair).
    #[error("{0}")]
    Damaged(String),
    /// Any other error of the disk.
    #[error("cannot use {}: {source}", path.display())]
    Io {
        /// File or folder that could not be used.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The write or an option is invalid.
    #[error("{0}")]
    Invalid(String),
}

impl OfflineError {
    /// Classifies the error of an operation on a file.
    pub(super) fn of_file(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
                Self::DiskFull { path, source }
            }
            _ => Self::Io { path, source },
        }
    }
}
