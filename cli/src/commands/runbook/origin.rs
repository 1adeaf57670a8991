//! Tells the record of this runbook from that of another file with the same name.
//!
//! A runbook has copies at all sites, and may be edited during a run. So neither another path nor other steps alone
//! prove that a record belongs to another runbook.

use super::file::{Runbook, RunbookAction};
use super::record::{RunbookRecord, RunbookState};
use oarlock_proto::records::runs::RunbookOrigin;

/// Returns the location of a runbook's file.
pub(super) fn origin_of(runbook: &Runbook) -> RunbookOrigin {
    let path = runbook.path.canonicalize().unwrap_or_else(|_| runbook.path.clone());
    RunbookOrigin { host: crate::text::host_name(), path: path.to_string_lossy().into_owned() }
}

/// Returns the file of a run that is done, if it is in another directory, and has a command without a check. Nothing
/// can show then that the run has done this file's work. Copies at other sites usually have the same path.
pub(super) fn unconfirmable_copy<'a>(
    record: &'a RunbookRecord,
    runbook: &Runbook,
) -> Option<&'a RunbookOrigin> {
    let has_unchecked_command =
        runbook.steps.iter().any(|step| matches!(step.action, RunbookAction::Command { check: None, .. }));
    record.file.as_ref().filter(|origin| has_unchecked_command && origin.path != origin_of(runbook).path)
}

/// Relation of a record to the file that the operator has named.
pub(super) enum RunbookKinship<'a> {
    /// The record was written with this file, or by release 0.3, which did not record the file.
    SameFile,
    /// Another file has the same finished steps. It may be a copy at another site.
    Copy(&'a RunbookOrigin),
    /// The record says nothing about this file's steps.
    OtherRunbook(&'a RunbookOrigin),
}

impl<'a> RunbookKinship<'a> {
    pub fn of(record: &'a RunbookRecord, runbook: &Runbook) -> Self {
        let own = origin_of(runbook);
        let Some(origin) = record.file.as_ref().filter(|origin| **origin != own) else {
            return Self::SameFile;
        };
        let mut finished = record.steps.iter().enumerate().filter(|(_, step)| step.state.is_finished());
        if finished.any(|(index, step)| step.checksum != runbook.steps.get(index).map(|own| own.checksum)) {
            return Self::OtherRunbook(origin);
        }
        // Equal steps run other scripts in another directory. A run that is done has nothing to resume, so the doubt
        // costs only a message, while "nothing to do" could leave a team without its failover.
        if record.state == RunbookState::Done && origin.host == own.host && !runbook.has_own_name {
            return Self::OtherRunbook(origin);
        }
        Self::Copy(origin)
    }
}
