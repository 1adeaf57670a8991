//! Errors of archives, and problems of their files.

use super::{ArchivePoint, RestoreTarget};
use crate::recovery::restore::RestoreError;
use crate::storage::StorageError;
use oarlock_types::ClusterId;
use std::fmt::Display;
use std::path::PathBuf;
use thiserror::Error;

/// A file of an archive that is damaged, missing or foreign.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{file} {what}")]
pub struct FileProblem {
    /// Name of the file, with `*` for the parts of a missing file's name that are unknown.
    pub file: String,
    /// The rest of a sentence that begins with the name.
    pub what: String,
}

impl FileProblem {
    pub(super) fn damaged(file: String, how: impl Display) -> Self {
        Self { file, what: format!("is damaged: {how}") }
    }

    /// Creates the problem of a file that cannot be used now, but may be intact.
    pub(super) fn unreadable(file: String, error: &std::io::Error) -> Self {
        Self { file, what: format!("cannot be read: {error}") }
    }

    pub(super) fn missing(file: String, evidence: &str) -> Self {
        Self { file, what: format!("is missing: {evidence}") }
    }

    pub(super) fn foreign(file: String, cluster_id: u64) -> Self {
        Self { file, what: format!("belongs to another archive, of cluster {}", ClusterId(cluster_id)) }
    }
}

/// Meaning of an error while a file of the archive is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArchiveReadFailure {
    /// The file is gone. NFS reports a stale handle if another host has removed it.
    Removed,
    /// The system has failed or refused, which says nothing about the content.
    Unreadable,
    /// The content is wrong.
    Damaged,
}

impl ArchiveReadFailure {
    pub(super) fn of(error: &std::io::Error) -> Self {
        use std::io::ErrorKind::{InvalidInput, IsADirectory, NotFound, StaleNetworkFileHandle};
        match error.kind() {
            NotFound | StaleNetworkFileHandle => Self::Removed,
            // A seek before the beginning of a short file is invalid.
            InvalidInput | IsADirectory => Self::Damaged,
            _ if error.raw_os_error().is_some() => Self::Unreadable,
            _ => Self::Damaged,
        }
    }
}

/// Reason why a moment or revision cannot be restored.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum OutOfReach {
    /// The archiver has not finished its first snapshot.
    #[error("the archive has no snapshot yet")]
    NoSnapshot,
    /// The target is older than the archive.
    #[error("it is before the archive's first snapshot")]
    BeforeStart,
    /// The time does not name one state, for this reason.
    #[error("{0}. Name a revision instead (--revision)")]
    AmbiguousTime(String),
    /// The target is newer than the archive.
    #[error("it is after the end of the archive")]
    AfterEnd,
    /// The archiver recorded a gap.
    #[error("it lies in a gap: the members had removed these entries before the archiver asked for them")]
    InGap,
    /// A file that the restore needs is unusable.
    #[error("{0}")]
    File(FileProblem),
    /// A failover went on from an earlier revision.
    #[error("a failover has discarded it")]
    LostInFailover,
    /// A single write, or a failover, led from an earlier revision to a later one.
    #[error("the cluster never had this revision between two writes")]
    Skipped,
}

/// An archive cannot be read, written or restored.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// The directory has no file of an archive.
    #[error("{0} is not an archive: it has no file that `oarlock archive run` wrote")]
    NotAnArchive(PathBuf),
    /// Another process writes to the directory.
    #[error("another archiver is writing to {0}. Stop it, or give this one a directory of its own")]
    Locked(PathBuf),
    /// The target cannot be restored.
    #[error("{target} cannot be restored: {reason}")]
    Unrestorable {
        /// The moment or revision.
        target: RestoreTarget,
        /// The reason.
        reason: OutOfReach,
        /// The nearest earlier moment that can be restored.
        earlier: Option<ArchivePoint>,
        /// The nearest later moment that can be restored.
        later: Option<ArchivePoint>,
    },
    /// The content of a file is unusable.
    #[error(transparent)]
    File(#[from] FileProblem),
    /// The caller has asked to stop.
    #[error("interrupted")]
    Interrupted,
    /// The new data directory cannot be made.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The local disk failed, or is full.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Error, ErrorKind};

    #[test]
    fn only_wrong_content_is_damage() {
        // ESTALE, EIO and ETIMEDOUT on Linux.
        let of_system = |code| ArchiveReadFailure::of(&Error::from_raw_os_error(code));
        assert_eq!(of_system(116), ArchiveReadFailure::Removed);
        assert_eq!([5, 110].map(of_system), [ArchiveReadFailure::Unreadable; 2]);
        assert_eq!(ArchiveReadFailure::of(&ErrorKind::UnexpectedEof.into()), ArchiveReadFailure::Damaged);
    }
}
