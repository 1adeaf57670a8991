//! The note `member/stopped`. A member leaves it when it has proof that its data must not be used any more.
//!
//! The proof came from another member, which may be down at the next start. So the note refuses every later start.

use super::MemberStartError;
use super::planted_bugs::planted;
use crate::storage::data_dir::MEMBER;
use crate::storage::dir_changes::sync_parent;
use crate::storage::{StorageError, StorageResult, io_error};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Contents of the note, one line each.
#[derive(Debug)]
pub struct StopNote {
    /// The proof that the member has.
    pub reason: String,
    /// Advice for the operator.
    pub advice: String,
}

impl StopNote {
    /// Creates the note of a member that has lost data, or whose history the others have abandoned.
    pub fn lost_data(proof: &StorageError, name: &str) -> Self {
        let advice = format!(
            "If the member's newest data directory still exists, put it back. Otherwise move this one away, run `oarlock \
             member replace {name}`, and start the member with the invitation that it prints. If a majority has stopped, let \
             another site take over, or start the member with the newest data with --force-new-cluster and add the others \
             with `oarlock member invite`"
        );
        Self { reason: proof.to_string(), advice }
    }

    /// Creates the note of a member whose cluster has a successor. If both served, a lock could have two holders.
    pub fn left_behind(name: &str, peer_urls: &[String]) -> Self {
        let peer_urls = peer_urls.join(",");
        let reason = "another member has gone on as a new cluster, with --force-new-cluster".to_owned();
        let advice = format!(
            "This data directory may have writes that the new cluster lacks. Move it away, and add this member to that \
             cluster like a new one. For a voter of the leading site, run `oarlock member invite {name} --peer-urls \
             {peer_urls}`, and start the member with the invitation that it prints"
        );
        Self { reason, advice }
    }

    /// Writes the note durably.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn write(&self, data_dir: &Path) -> StorageResult<()> {
        if planted("stop_note_forgotten") {
            return Ok(());
        }
        let path = path(data_dir);
        let written = std::fs::File::create(&path).and_then(|mut file| {
            writeln!(file, "{}\n{}", self.reason, self.advice)?;
            file.sync_all()
        });
        written.map_err(|error| io_error("write", &path, error))?;
        sync_parent(&path)
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join("stopped")
}

/// Refuses the start of a member that has left the note.
pub(super) fn refuse_stopped(data_dir: &Path) -> Result<(), MemberStartError> {
    let path = path(data_dir);
    match std::fs::read_to_string(&path) {
        Ok(note) => {
            let (reason, advice) = note.split_once('\n').unwrap_or((&note, ""));
            Err(MemberStartError::Stopped { reason: reason.to_owned(), advice: advice.trim().to_owned() })
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("read", &path, error).into()),
    }
}
