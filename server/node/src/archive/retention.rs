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
    for base in snapshots.rev().filter(|base| base.written_ms.max(base.time_ms) <= oldest_ms) {
        let is_expired = |file: &FileDescription| {
            (file.origin.timeline, file.last_index) < (base.origin.timeline, base.last_index)
        };
        let expired: Vec<String> =
            archive.files.iter().filter(|file| is_expired(file)).map(|file| file.name()).collect();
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
        for name in &expired {
            let path = dir.join(name);
            match std::fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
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

fn write_start(dir: &Path, start: &FileDescription) -> Result<(), ArchiveError> {
    if !dir.join(start.name()).exists() {
        file::write(dir, start.clone(), &[])?;
    }
    Ok(())
}
