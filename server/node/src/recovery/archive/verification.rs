//! Verification that a restore would find what a running writer has written.
//!
//! The verifier reads the directory with the code of a restore. It is cheap enough to run every few seconds, because
//! it reads a file again only if the file's metadata has changed, or after [`READ_AGAIN_AFTER`].

use super::errors::ArchiveReadFailure;
use super::file::{self, FileDescription, FileOrigin};
use super::{Archive, DescriptionCache, FileProblem};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Time after which a file is read again, because a failing disk changes no metadata.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(3600);

/// The files that lead to the newest moment of an archive, according to its writer.
#[derive(Clone, Debug)]
pub struct ExpectedFiles {
    pub(super) origin: FileOrigin,
    /// Name of the newest snapshot; `None` if the writer waits for one.
    pub(super) snapshot: Option<String>,
    pub(super) last_index: u64,
}

/// Result of a verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveVerdict {
    /// A restore finds all expected files, and their checksums are right.
    Intact,
    /// An expected file is missing or damaged. A new snapshot makes the present restorable again.
    Incomplete(FileProblem),
    /// A restore cannot use the directory, for this reason. A new snapshot does not help.
    Unusable(String),
}

/// Inode, size, and time of the last change of a file. Unlike the modification time, no program can set that time.
type FileVersion = (u64, u64, i64, i64);

/// Verifier of one archive, which remembers what it has read.
pub struct ArchiveVerifier {
    dir: PathBuf,
    descriptions: DescriptionCache,
    /// The expected files that were intact, and when they were read.
    intact: BTreeMap<String, (FileVersion, Instant)>,
    expirable_ms: Option<u64>,
}

impl ArchiveVerifier {
    /// Creates the verifier of the archive in `dir`.
    pub fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_path_buf(),
            descriptions: DescriptionCache::new(),
            intact: BTreeMap::new(),
            expirable_ms: None,
        }
    }

    /// Compares the directory with `expected`. The writer may add files meanwhile, but none may expire.
    pub fn verify(&mut self, expected: &ExpectedFiles) -> ArchiveVerdict {
        self.expirable_ms = None;
        let archive = match Archive::scan_with(&self.dir, &mut self.descriptions) {
            Ok(archive) => archive,
            Err(error) => return ArchiveVerdict::Unusable(error.to_string()),
        };
        if archive.files.first().is_some_and(|file| file.origin.archive_id != expected.origin.archive_id) {
            let reason =
                "most of its files belong to another archive, which a restore would use. Move them away";
            return ArchiveVerdict::Unusable(reason.to_owned());
        }
        if archive.timeline() > expected.origin.timeline {
            let timeline = archive.timeline();
            return ArchiveVerdict::Unusable(format!(
                "it has files of the later timeline {timeline}, which a restore would use. Move them away"
            ));
        }
        self.expirable_ms = super::retention::expirable_ms(&archive);
        self.verify_files(&archive, expected)
            .map_or_else(ArchiveVerdict::Incomplete, |()| ArchiveVerdict::Intact)
    }

    /// The lowest `oldest_ms` with which [`expire`](super::expire) shortens the archive of the last verification.
    pub fn expirable_ms(&self) -> Option<u64> {
        self.expirable_ms
    }

    fn verify_files(&mut self, archive: &Archive, expected: &ExpectedFiles) -> Result<(), FileProblem> {
        let Some(name) = &expected.snapshot else { return Ok(()) };
        let found = archive.chain.runs.iter().find_map(|run| {
            Some((run, run.snapshots.iter().find(|snapshot| snapshot.file.name() == *name)?))
        });
        let Some((run, snapshot)) = found else {
            let known = archive.unusable.iter().find(|problem| problem.file == *name);
            return Err(known.cloned().unwrap_or_else(|| removed(name.clone())));
        };
        if run.last_index < expected.last_index {
            let prefix = file::name_prefix(expected.origin.timeline, run.last_index + 1);
            let known = archive.unusable.iter().find(|problem| problem.file.starts_with(&prefix));
            return Err(known.cloned().unwrap_or_else(|| removed(format!("{prefix}*.entries"))));
        }
        let entries = run.entries.iter().filter(|link| link.last_index > snapshot.last_index);
        let earlier = std::mem::take(&mut self.intact);
        for link in entries.chain([snapshot]) {
            let name = link.file.name();
            match verify_file(&self.dir.join(&name), &link.file, earlier.get(&name)) {
                Ok(verified) => self.intact.insert(name, verified),
                Err(error) => {
                    return Err(match ArchiveReadFailure::of(&error) {
                        ArchiveReadFailure::Removed => removed(name),
                        ArchiveReadFailure::Unreadable => FileProblem::unreadable(name, &error),
                        ArchiveReadFailure::Damaged => FileProblem::damaged(name, error),
                    });
                }
            };
        }
        Ok(())
    }
}

fn removed(name: String) -> FileProblem {
    FileProblem::missing(name, "something has removed it")
}

/// Reads a whole file, unless the `earlier` reading still holds.
fn verify_file(
    path: &Path,
    description: &FileDescription,
    earlier: Option<&(FileVersion, Instant)>,
) -> io::Result<(FileVersion, Instant)> {
    let metadata = std::fs::metadata(path)?;
    let version = (metadata.ino(), metadata.size(), metadata.ctime(), metadata.ctime_nsec());
    if let Some(&(known, read_at)) = earlier
        && known == version
        && read_at.elapsed() < READ_AGAIN_AFTER
    {
        return Ok((known, read_at));
    }
    if file::read_description(path)? != *description {
        return Err(io::Error::other("it was replaced by another file"));
    }
    file::read_body(path, description, &mut io::sink())?;
    Ok((version, Instant::now()))
}
