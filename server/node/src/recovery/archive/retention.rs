//! Removal of an archive's old files.

use super::file::{self, ArchiveFileKind as Kind, FileDescription};
use super::{Archive, ArchiveError};
use crate::storage::io_error;
use std::io::ErrorKind;
use std::path::Path;

/// Removes the files that no restore to `oldest_ms` or a later moment needs. Returns their number. Only the holder of
/// the archive's [`ArchiveWriter`](super::ArchiveWriter) may call this, on any thread.
///
/// The newest intact snapshot from before `oldest_ms` becomes the beginning of the archive. A start file says so before
/// anything is removed, so that an interrupted removal does not look like a loss.
///
/// # Errors
/// The directory cannot be read or changed.
pub fn expire(dir: &Path, oldest_ms: u64) -> Result<usize, ArchiveError> {
    let archive = Archive::scan(dir)?;
    let snapshots = archive.chain.runs.iter().flat_map(|run| &run.snapshots).map(|snapshot| &snapshot.file);
    for base in snapshots.rev().filter(|base| age_mark_ms(base) <= oldest_ms) {
        let is_expired = |file: &FileDescription| {
            (file.origin.timeline, file.last_index) < (base.origin.timeline, base.last_index)
        };
        let mut expired: Vec<_> = archive.files.iter().filter(|file| is_expired(file)).collect();
        // Snapshots go first: one without the entries after it would look like a loss.
        expired.sort_by_key(|file| file.kind != Kind::Snapshot);
        if expired.is_empty() {
            break;
        }
        if file::read_body(&dir.join(base.name()), base, &mut std::io::sink()).is_err() {
            continue;
        }
        let start = FileDescription {
            kind: Kind::Start,
            snapshot: Some(base.name()),
            ..FileDescription::clone(base)
        };
        // On a full disk, the removal makes the room for the start file.
        let is_announced = write_start(dir, &start).is_ok();
        for file in &expired {
            let path = dir.join(file.name());
            match std::fs::remove_file(&path) {
                Err(error)
                    if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle) =>
                {
                    return Err(io_error("remove", &path, error).into());
                }
                Ok(()) | Err(_) => {}
            }
        }
        if !is_announced {
            write_start(dir, &start)?;
        }
        return Ok(expired.len());
    }
    Ok(0)
}

/// The time from which the age of a snapshot counts. Either clock may have been behind.
fn age_mark_ms(snapshot: &FileDescription) -> u64 {
    snapshot.written_ms.max(snapshot.time_ms)
}

/// Returns the lowest `oldest_ms` with which [`expire`] removes a snapshot.
pub(super) fn expirable_ms(archive: &Archive) -> Option<u64> {
    let snapshots = archive.chain.runs.iter().flat_map(|run| &run.snapshots);
    snapshots.skip(1).map(|snapshot| age_mark_ms(&snapshot.file)).min()
}

fn write_start(dir: &Path, start: &FileDescription) -> Result<(), ArchiveError> {
    if !dir.join(start.name()).exists() {
        file::write(dir, start.clone(), &[])?;
    }
    Ok(())
}
