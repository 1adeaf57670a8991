//! The note `member/stopped`. A member leaves it when it has proof that its data must not be used any more.
//!
//! The proof came from another member, which may be down at the next start. So the note refuses every later start.
//!
//! `oarlock member overrule` removes the note, and leaves an order for the member, which may be running. An order is an
//! empty file, so that the member can take it even if it belongs to root.

use super::{MemberStartError, MemoryFile};
use crate::core::peer_memory::OverruleOrder;
use crate::planted_bugs::planted;
use crate::storage::data_dir::{DataDir, MEMBER};
use crate::storage::dir_changes::sync_parent;
use crate::storage::{StorageError, StorageResult, io_error};
use oarlock_findings::overrule_command;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Flag that a proof demands. Notes of release 0.4 do not name it, and may rest on a mere accusation.
const ACCEPT_DATA_LOSS: &str = "--accept-data-loss";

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
    pub fn lost_data(proof: &StorageError, name: &str, data_dir: &Path) -> Self {
        let overrule = command_for(data_dir);
        let advice = format!(
            "If the member's newest data directory still exists, put it back. Otherwise move this one aside and keep it, run \
             `oarlock member replace {name}`, and start the member with the invitation that it prints. If a majority has \
             stopped, let another site take over, or start the member with the newest data with --force-new-cluster. As the \
             last resort, `{overrule} {ACCEPT_DATA_LOSS}` lets this member start again"
        );
        Self { reason: proof.to_string(), advice }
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

fn order_path(data_dir: &Path, order: OverruleOrder) -> PathBuf {
    data_dir.join(MEMBER).join(match order {
        OverruleOrder::AccusersAreWrong => "overrule-order",
        OverruleOrder::AcceptDataLoss => "accept-data-loss-order",
    })
}

fn command_for(data_dir: &Path) -> String {
    overrule_command(&std::path::absolute(data_dir).as_deref().unwrap_or(data_dir).to_string_lossy())
}

fn read(data_dir: &Path) -> StorageResult<Option<StopNote>> {
    let path = path(data_dir);
    match std::fs::read_to_string(&path) {
        Ok(note) => {
            let (reason, advice) = note.split_once('\n').unwrap_or((&note, ""));
            Ok(Some(StopNote { reason: reason.to_owned(), advice: advice.trim().to_owned() }))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", &path, error)),
    }
}

/// Refuses the start of a member that has left the note.
pub(super) fn refuse_stopped(data_dir: &Path) -> Result<(), MemberStartError> {
    let Some(StopNote { reason, mut advice }) = read(data_dir)? else { return Ok(()) };
    if !advice.contains(ACCEPT_DATA_LOSS) {
        advice +=
            &format!(". If the stop was a mistake, keep the directory, and run `{}`", command_for(data_dir));
    }
    Err(MemberStartError::Stopped { reason, advice })
}

/// Reason why `oarlock member overrule` has changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum OverruleError {
    /// The path is wrong.
    #[error("{} is not the data directory of a member", .0.display())]
    NoMember(PathBuf),
    /// The member has stopped because of this proof.
    #[error(
        "the member has proof that {0}. If it votes again, acknowledged writes can be lost; {ACCEPT_DATA_LOSS} allows that"
    )]
    Proven(String),
    /// The directory cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Condition in which `oarlock member overrule` has found a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverruledMember {
    /// The member had stopped for good, and must be started.
    Stopped,
    /// The member was waiting.
    Waiting,
    /// The member had not stopped and was not waiting, so nothing was changed.
    Unaffected,
}

/// Lets a member that has stopped or waits go on.
///
/// # Errors
/// See [`OverruleError`].
pub fn overrule(data_dir: &Path, order: OverruleOrder) -> Result<OverruledMember, OverruleError> {
    if DataDir::read_marker(data_dir)?.is_none() {
        return Err(OverruleError::NoMember(data_dir.to_owned()));
    }
    let note = read(data_dir)?;
    if let Some(note) = &note
        && note.advice.contains(ACCEPT_DATA_LOSS)
        && order != OverruleOrder::AcceptDataLoss
    {
        return Err(OverruleError::Proven(note.reason.clone()));
    }

    // A needless order would stay in the directory, and overrule a later, rightful recovery.
    if note.is_none() && !MemoryFile::says_to_wait(data_dir)? {
        return Ok(OverruledMember::Unaffected);
    }

    // The order comes first: without it, the member would start, and obey the same accuser again.
    let order_path = order_path(data_dir, order);
    std::fs::File::create(&order_path).map_err(|error| io_error("write", &order_path, error))?;
    if note.is_some() {
        std::fs::remove_file(path(data_dir)).map_err(|error| io_error("remove", &path(data_dir), error))?;
    }
    sync_parent(&order_path)?;
    Ok(if note.is_some() { OverruledMember::Stopped } else { OverruledMember::Waiting })
}

/// Removes the orders of `oarlock member overrule`, and returns the strongest.
pub fn take_overrule_order(data_dir: &Path) -> Option<OverruleOrder> {
    let mut strongest = None;
    for order in [OverruleOrder::AccusersAreWrong, OverruleOrder::AcceptDataLoss] {
        let path = order_path(data_dir, order);
        if path.exists() && std::fs::remove_file(path).is_ok() {
            strongest = Some(order);
        }
    }
    strongest
}
