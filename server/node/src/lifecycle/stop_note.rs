//! The note `member/stopped`. A member leaves it when it has proof that its data must not be used any more.
//!
//! The proof came from another member, which may be down at the next start. So the note refuses every later start.

use super::MemberStartError;
use super::planted_bugs::planted;
use crate::storage::data_dir::MEMBER;
use crate::storage::dir_changes::sync_parent;
use crate::storage::{StorageResult, io_error};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join("stopped")
}

/// Writes the note durably.
///
/// # Errors
/// Errors of the file system.
pub fn write_stop_note(data_dir: &Path, reason: &str) -> StorageResult<()> {
    if planted("stop_note_forgotten") {
        return Ok(());
    }
    let path = path(data_dir);
    let written = std::fs::File::create(&path).and_then(|mut file| {
        writeln!(file, "{reason}")?;
        file.sync_all()
    });
    written.map_err(|error| io_error("write", &path, error))?;
    sync_parent(&path)
}

/// Returns what the operator of a stopped member can do.
pub fn stop_advice(name: &str) -> String {
    format!(
        "If the member's newest data directory still exists, put it back. Otherwise move this one away, run `oarlock \
         member replace {name}`, and start the member with the invitation that it prints. If a majority has stopped, let \
         another site take over, or start the member with the newest data with --force-new-cluster and add the others \
         with `oarlock member invite`"
    )
}

/// Refuses the start of a member that has left the note.
pub(super) fn refuse_stopped(data_dir: &Path, name: &str) -> Result<(), MemberStartError> {
    let path = path(data_dir);
    match std::fs::read_to_string(&path) {
        Ok(reason) => {
            Err(MemberStartError::Stopped { reason: reason.trim().to_owned(), advice: stop_advice(name) })
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("read", &path, error).into()),
    }
}
