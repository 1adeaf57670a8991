//! Checks that a run that is done still has its effects.
//!
//! Later steps undo earlier ones on purpose, such as a maintenance page. So a run notes at its end which checks hold,
//! and only these must hold when somebody types the command again.

use super::RunbookInvocation;
use super::file::{Runbook, RunbookAction};
use super::record::RunbookRecord;
use super::runner::{RunbookStepError, is_done};
use super::shell::{RunbookLock, ShellPurpose, StepShell};
use crate::error::CommandError;

/// Runs the checks of all steps that have succeeded, and notes the results in the record.
pub(super) async fn note(
    invocation: &RunbookInvocation<'_>,
    lock: Option<&RunbookLock>,
    record: &mut RunbookRecord,
) -> Result<(), CommandError> {
    for (index, step) in record.steps.iter_mut().enumerate() {
        if step.has_succeeded() {
            step.holds_at_end = holds(invocation, lock, index).await?.ok().flatten();
        }
    }
    Ok(())
}

/// Describes the first effect of a finished run that is gone, or that cannot be confirmed.
pub(super) async fn first_missing(
    invocation: &RunbookInvocation<'_>,
    lock: &RunbookLock,
    record: &RunbookRecord,
) -> Result<Option<String>, CommandError> {
    let runbook = invocation.runbook;
    for (index, step) in record.steps.iter().enumerate() {
        if !step.has_succeeded() || !step.holds_at_end.unwrap_or_else(|| is_last_of_its_kind(runbook, index))
        {
            continue;
        }
        let title = runbook.title(index);
        match holds(invocation, Some(lock), index).await? {
            Ok(Some(false)) => return Ok(Some(format!("the effect of {title} is gone"))),
            Err(reason) => return Ok(Some(format!("the effect of {title} is unknown: {reason}"))),
            Ok(_) => {}
        }
    }
    Ok(None)
}

/// Runs the check of a step. The inner error is the reason why the check has no result.
async fn holds(
    invocation: &RunbookInvocation<'_>,
    lock: Option<&RunbookLock>,
    index: usize,
) -> Result<Result<Option<bool>, String>, CommandError> {
    let RunbookInvocation { client, runbook, stop, .. } = invocation;
    let shell = StepShell { directory: runbook.directory(), stop, lock, purpose: ShellPurpose::Review };
    match is_done(client, &shell, &runbook.steps[index], true).await {
        Ok(holds) => Ok(Ok(holds)),
        Err(RunbookStepError::Failed(reason)) => Ok(Err(reason)),
        Err(RunbookStepError::Stopped(error)) => Err(error),
    }
}

/// Returns whether no later step is meant to undo a step. This serves for records without notes, as those of release 0.3.
fn is_last_of_its_kind(runbook: &Runbook, index: usize) -> bool {
    use RunbookAction::{Failover, Names, Switchover};
    let mut later = runbook.steps[index + 1..].iter().map(|step| &step.action);
    match &runbook.steps[index].action {
        Names(names) => !later.any(
            |action| matches!(action, Names(other) if other.keys().any(|name| names.contains_key(name))),
        ),
        Failover { .. } | Switchover { .. } => {
            !later.any(|action| matches!(action, Failover { .. } | Switchover { .. }))
        }
        _ => later.next().is_none(),
    }
}
