//! Archives: snapshots and committed entries in a directory, from which the state of any moment can be restored.
//!
//! | file | holds |
//! | --- | --- |
//! | `file` | names, descriptions and contents of the files |
//! | `chain` | the history that the files form, with its gaps |
//! | `writer` | new files, from a member's log and snapshots |
//! | `lock` | the lock of the only writer |
//! | `verification` | the check that a restore would find what the writer has written |
//! | `retention` | removal of old files |
//! | `replay` | a snapshot with the entries after it applied |
//! | `targets` | states and changes at a moment or revision, and new clusters from them |
//! | `check` | verification of all files |
//!
//! Everything here blocks. Readers need no lock: a file is complete when it has its name, and never changes.

mod chain;
mod check;
mod clock;
mod errors;
mod file;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod lock;
mod replay;
mod retention;
mod targets;
#[cfg(test)]
mod tests;
mod verification;
mod writer;

pub use errors::{ArchiveError, FileProblem, OutOfReach};
pub use file::PartialFile;
pub use replay::ArchivedState;
pub use retention::expire;
pub use targets::RestoreTarget;
pub use verification::{ArchiveVerdict, ArchiveVerifier, ExpectedFiles};
pub use writer::{ArchiveWriter, BatchOutcome, SnapshotPolicy, SnapshotProgress};

use crate::storage::io_error;
use chain::Chain;
use errors::ArchiveReadFailure;
use file::FileDescription;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Callback that returns true when long work should be given up.
pub type StopCheck<'a> = &'a dyn Fn() -> bool;

/// Descriptions of files by their names, or the reasons why they cannot be read.
type DescriptionCache = BTreeMap<String, Result<Arc<FileDescription>, FileProblem>>;

/// Attempts to read a directory in which an archiver removes files meanwhile.
const LIST_ATTEMPTS: usize = 3;

/// A moment in the history of an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchivePoint {
    /// Milliseconds since 1970, on the cluster's clock.
    pub time_ms: u64,
    /// Revision at that time.
    pub revision: u64,
}

impl ArchivePoint {
    fn later(self, other: Self) -> Self {
        Self { time_ms: self.time_ms.max(other.time_ms), revision: self.revision.max(other.revision) }
    }
}

/// A span of time in which every moment can be restored, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorableRange {
    /// The oldest moment.
    pub from: ArchivePoint,
    /// The newest moment.
    pub to: ArchivePoint,
}

/// A span of time that cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveGap {
    /// The last moment before the gap.
    pub after: ArchivePoint,
    /// The first moment after the gap; `None` until there is a snapshot after it.
    pub before: Option<ArchivePoint>,
    /// The file that causes the gap. `None` if the archiver recorded that no member had the entries any more.
    pub problem: Option<FileProblem>,
}

/// The files of an archive at the time when it was opened.
#[derive(Clone, Debug)]
pub struct Archive {
    dir: PathBuf,
    files: Vec<Arc<FileDescription>>,
    /// Files that are damaged, or belong to another archive.
    unusable: Vec<FileProblem>,
    chain: Chain,
}

impl Archive {
    /// Reads the descriptions of all files in `dir`.
    ///
    /// # Errors
    /// The directory cannot be read, or has no file of an archive.
    pub fn open(dir: &Path) -> Result<Self, ArchiveError> {
        let archive = Self::scan(dir)?;
        if archive.files.is_empty() && archive.unusable.is_empty() {
            return Err(ArchiveError::NotAnArchive(dir.to_path_buf()));
        }
        Ok(archive)
    }

    /// Like [`open`](Self::open), but the directory may be empty.
    fn scan(dir: &Path) -> Result<Self, ArchiveError> {
        Self::scan_with(dir, &mut DescriptionCache::new())
    }

    /// Like [`scan`](Self::scan), but reads only the descriptions that `read` lacks, and adds them to it.
    fn scan_with(dir: &Path, read: &mut DescriptionCache) -> Result<Self, ArchiveError> {
        // A file that could not be read may have been in the middle of a copy.
        read.retain(|_, description| description.is_ok());
        for _ in 0..LIST_ATTEMPTS {
            let names = list(dir)?;
            read.retain(|name, _| names.contains(name));
            let count = names.len();
            for name in names {
                if !read.contains_key(&name) {
                    read.extend(describe(dir, &name)?.map(|description| (name, description.map(Arc::new))));
                }
            }
            if read.len() == count {
                break;
            }
        }
        let mut files = Vec::new();
        let mut unusable = Vec::new();
        read.values().cloned().for_each(|file| match file {
            Ok(description) => files.push(description),
            Err(problem) => unusable.push(problem),
        });
        let own_id = most_common_id(&files);
        for foreign in files.extract_if(.., |file| Some(file.origin.archive_id) != own_id) {
            unusable.push(FileProblem::foreign(foreign.name(), foreign.origin.cluster_id));
        }
        let chain = Chain::of(&files, &unusable);
        Ok(Self { dir: dir.to_path_buf(), files, unusable, chain })
    }

    /// The spans of time that can be restored, oldest first.
    pub fn ranges(&self) -> Vec<RestorableRange> {
        self.chain.runs.iter().map(|run| run.range).collect()
    }

    /// The gaps after the oldest moment that can be restored, oldest first.
    pub fn gaps(&self) -> &[ArchiveGap] {
        &self.chain.gaps
    }

    /// The last moments before each failover, oldest first.
    pub fn failovers(&self) -> Vec<ArchivePoint> {
        let forks = self.chain.forks.iter().rev();
        let forks = forks.filter(|fork| self.files.iter().any(|file| file.origin.timeline == fork.timeline));
        forks.map(|fork| ArchivePoint { time_ms: fork.time_ms, revision: fork.revision }).collect()
    }

    /// Files that are known to be damaged, missing or foreign. Only [`check`](Self::check) reads their contents.
    pub fn problems(&self) -> Vec<FileProblem> {
        [&self.unusable[..], &self.chain.missing].concat()
    }

    /// Returns true if the archive has files of the cluster with this id.
    pub fn has_cluster(&self, cluster_id: u64) -> bool {
        self.files.iter().any(|file| file.origin.cluster_id == cluster_id)
    }

    /// The highest timeline in the archive.
    pub fn timeline(&self) -> u64 {
        self.files.iter().map(|file| file.origin.timeline).max().unwrap_or(0)
    }

    /// The time for which the archiver keeps moments, in milliseconds; `None` in an archive of release 0.3.0.
    pub fn keep_ms(&self) -> Option<u64> {
        let files = self.files.iter().filter(|file| file.keep_ms.is_some());
        files.max_by_key(|file| (file.origin.timeline, file.last_index, file.written_ms))?.keep_ms
    }

    /// Number of usable files.
    pub fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Size of the snapshots and entries, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.body_bytes).sum()
    }

    /// Goes on without files that have turned out to be damaged.
    fn exclude(&mut self, problems: Vec<FileProblem>) {
        let names: BTreeSet<&str> = problems.iter().map(|problem| problem.file.as_str()).collect();
        self.files.retain(|file| !names.contains(file.name().as_str()));
        self.unusable.extend(problems);
        self.chain = Chain::of(&self.files, &self.unusable);
    }
}

/// Lists the files of an archive. A listing may miss a file that is created meanwhile and yet show a later one, which
/// would look like a gap. So a second listing adds the files up to the newest of the first.
fn list(dir: &Path) -> Result<BTreeSet<String>, ArchiveError> {
    let time = |name: &String| file::parse_name(name).map(|name| name.time.to_owned());
    let mut names = file_names(dir)?;
    names.retain(|name| time(name).is_some());
    let newest = names.iter().filter_map(time).max();
    names.extend(file_names(dir)?.into_iter().filter(|name| time(name).is_some() && time(name) <= newest));
    Ok(names)
}

fn file_names(dir: &Path) -> Result<BTreeSet<String>, ArchiveError> {
    let failed = |error| io_error("list", dir, error);
    let mut names = BTreeSet::new();
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        names.extend(entry.map_err(failed)?.file_name().into_string());
    }
    Ok(names)
}

/// Reads the description of a file; `None` if the file was removed.
fn describe(dir: &Path, name: &str) -> Result<Option<Result<FileDescription, FileProblem>>, ArchiveError> {
    let path = dir.join(name);
    Ok(Some(match file::read_description(&path) {
        Ok(description) if description.name() == name => Ok(description),
        Ok(description) => {
            Err(FileProblem::damaged(name.to_owned(), format!("it is a copy of {}", description.name())))
        }
        Err(error) => match ArchiveReadFailure::of(&error) {
            ArchiveReadFailure::Removed => return Ok(None),
            ArchiveReadFailure::Unreadable if error.kind() == ErrorKind::PermissionDenied => {
                return Err(io_error("read", &path, error).into());
            }
            // One bad sector must not keep the other files from a restore.
            ArchiveReadFailure::Unreadable => Err(FileProblem::unreadable(name.to_owned(), &error)),
            ArchiveReadFailure::Damaged => Err(FileProblem::damaged(name.to_owned(), error)),
        },
    }))
}

/// The id of the archive to which most files belong.
fn most_common_id(files: &[Arc<FileDescription>]) -> Option<u64> {
    let mut counts = BTreeMap::<u64, usize>::new();
    files.iter().for_each(|file| *counts.entry(file.origin.archive_id).or_default() += 1);
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(id, _)| id)
}
