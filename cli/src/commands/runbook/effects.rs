//! Checks that the finished steps of a run still have their effects, before anybody relies on its record.
//!
//! Later steps undo earlier ones on purpose, such as a maintenance page. So a run notes which checks hold when it ends
//! or fails, and these must hold when somebody types the command again. A runner that is killed notes nothing. Then
//! `strict`, `undone_by` and the order of the steps decide: see [`EffectExpectation`].

use super::file::{Runbook, RunbookAction};
use super::record::{RunbookRecord, RunbookStepState};
use super::runner::{RunbookStepError, is_done};
use super::shell::{RunbookLock, ShellPurpose, StepShell};
use super::{RunbookInvocation, advice, traffic};
use crate::error::CommandError;
use oarlock_proto::records::runs::LEFT_OUT;
use std::collections::BTreeMap;

/// Detail of a step whose effect was [`EffectExpectation::Unknown`], and is gone.
pub(super) const PERHAPS_UNDONE: &str = "its check fails now; a later step may have undone it on purpose";

/// The degree to which a resumed run relies on a finished step's effect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EffectExpectation {
    /// The remaining steps rely on the effect, so the run cannot go on without it.
    Required,
    /// A later step may have undone the effect on purpose, and the runner was killed before it could note that.
    Unknown,
    /// The run does not need the effect any more.
    Obsolete,
}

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
        if step.holds_at_end == Some(true) && step.detail == PERHAPS_UNDONE {
            step.detail.clear();
        }
    }
    Ok(())
}

/// Warns of names that point elsewhere than the run has left them. A later command may have moved them on purpose.
pub(super) fn warn_of_moved_names(runbook: &Runbook, record: &RunbookRecord) {
    for (index, step) in record.steps.iter().enumerate() {
        let is_names = matches!(runbook.steps[index].action, RunbookAction::Names(_));
        if is_names && step.holds_at_end == Some(false) && is_last_of_its_kind(runbook, index) {
            eprintln!(
                "warning: {}: a name was pointed elsewhere since; see `oarlock name ls`",
                runbook.title(index)
            );
        }
    }
}

/// Forgets which checks have held, because the action that begins now may undo their effects.
pub(super) fn forget_notes(record: &mut RunbookRecord) {
    for step in &mut record.steps {
        step.holds_at_end.take_if(|holds| *holds);
    }
}

/// Fails if an unfinished run has lost an effect that its remaining steps rely on. With `--skip`, the operator accepts
/// that loss, and the step counts as left out.
pub(super) async fn verify_before_resuming(
    invocation: &RunbookInvocation<'_>,
    lock: Option<&RunbookLock>,
    record: &mut RunbookRecord,
) -> Result<(), CommandError> {
    let runbook = invocation.runbook;
    for index in 0..record.steps.len() {
        let expectation = expectation(runbook, record, index);
        if expectation == EffectExpectation::Obsolete {
            continue;
        }
        let holds = match &runbook.steps[index].action {
            RunbookAction::Names(names) => Ok(Some(names_hold(invocation, index, names).await?)),
            _ => holds(invocation, lock, index).await?,
        };
        let Some(missing) = describe_missing(runbook, index, holds) else { continue };

        if invocation.args.skip.contains(&(index + 1)) {
            record.steps[index].state = RunbookStepState::Skipped;
            LEFT_OUT.clone_into(&mut record.steps[index].detail);
        } else if expectation == EffectExpectation::Unknown {
            eprintln!("warning: {}: {PERHAPS_UNDONE}", runbook.title(index));
            record.steps[index].holds_at_end = Some(false);
            PERHAPS_UNDONE.clone_into(&mut record.steps[index].detail);
        } else {
            return Err(CommandError::ConditionFailed(advice::lost_effect(record, index, &missing)));
        }
    }
    Ok(())
}

fn expectation(runbook: &Runbook, record: &RunbookRecord, index: usize) -> EffectExpectation {
    use RunbookAction::{Command, Failover, Names, Reconcile, Return, Switchover};
    let step = &runbook.steps[index];
    let noted = record.steps[index].holds_at_end;
    if !record.steps[index].has_succeeded() || step.may_fail {
        return EffectExpectation::Obsolete;
    }

    let later = runbook.steps.iter().zip(&record.steps).skip(index + 1);
    // A names step that has only begun leaves the old target or its own, and `names_hold` accepts both.
    let is_replaced = later.clone().any(|(later, recorded)| {
        let may_have_acted = match later.action {
            Names(_) => recorded.state.is_finished(),
            _ => recorded.state != RunbookStepState::Pending,
        };
        may_have_acted && replaces(&later.action, &step.action)
    });
    let begun = later.filter(|(_, recorded)| recorded.state != RunbookStepState::Pending);
    let is_undone = begun.clone().any(|(later, _)| step.undone_by.as_ref() == Some(&later.name));
    let begun: Vec<&RunbookAction> = begun.map(|(step, _)| &step.action).collect();
    let has_command_begun = begun.iter().any(|action| matches!(action, Command { .. }));
    match &step.action {
        // Only a failover undoes a return, and `outdated_site_step` finds that. A silent member must not stop the run.
        Return { .. } | Reconcile { .. } => EffectExpectation::Obsolete,
        // A later step of the same kind has taken its place.
        _ if is_replaced => EffectExpectation::Obsolete,
        // A command may have moved the name or the lead itself.
        Names(_) | Failover { .. } | Switchover { .. } if has_command_begun && noted == Some(false) => {
            EffectExpectation::Obsolete
        }
        Names(_) | Failover { .. } | Switchover { .. } => EffectExpectation::Required,
        // Nothing that the run has done since can have undone the command.
        Command { .. } if begun.iter().all(|later| matches!(later, Reconcile { .. })) => {
            EffectExpectation::Required
        }
        // The file says which step undoes the command, or that none does.
        Command { .. } if is_undone => EffectExpectation::Obsolete,
        Command { .. } if runbook.is_strict || step.undone_by.is_some() => EffectExpectation::Required,
        Command { .. } => match noted {
            Some(true) => EffectExpectation::Required,
            Some(false) => EffectExpectation::Obsolete,
            None => EffectExpectation::Unknown,
        },
    }
}

/// Returns whether the names of a step point where it has left them, or where the operator has pointed them ahead of a
/// later step.
async fn names_hold(
    invocation: &RunbookInvocation<'_>,
    index: usize,
    names: &BTreeMap<String, String>,
) -> Result<bool, CommandError> {
    for name in names.keys() {
        let present = invocation.client.registry().name(name).await?.target;
        let is_planned = invocation.runbook.steps[index..].iter().any(|step| match &step.action {
            RunbookAction::Names(planned) => present.is_some() && planned.get(name) == present.as_ref(),
            _ => false,
        });
        if !is_planned {
            return Ok(false);
        }
    }
    Ok(true)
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
        if let Some(missing) = describe_missing(runbook, index, holds(invocation, Some(lock), index).await?) {
            return Ok(Some(missing));
        }
    }
    let unserved = traffic::first_unserved(invocation.client, runbook, record).await?;
    Ok(unserved.map(|(_, reason)| reason))
}

fn describe_missing(runbook: &Runbook, index: usize, holds: Result<Option<bool>, String>) -> Option<String> {
    let title = runbook.title(index);
    match holds {
        Ok(Some(false)) => Some(format!("the effect of {title} is gone")),
        Err(reason) => Some(format!("the effect of {title} is unknown: {reason}")),
        Ok(_) => None,
    }
}

/// Runs the check of a step. The inner error is the reason why the check has no result.
async fn holds(
    invocation: &RunbookInvocation<'_>,
    lock: Option<&RunbookLock>,
    index: usize,
) -> Result<Result<Option<bool>, String>, CommandError> {
    let RunbookInvocation { client, runbook, stop, args, .. } = invocation;
    let purpose = if args.dry_run { ShellPurpose::DryRun } else { ShellPurpose::Review };
    let shell = StepShell { directory: runbook.directory(), stop, lock, purpose };
    match is_done(client, &shell, &runbook.steps[index], true).await {
        Ok(holds) => Ok(Ok(holds)),
        Err(RunbookStepError::Failed(reason)) => Ok(Err(reason)),
        Err(RunbookStepError::Stopped(error)) => Err(error),
    }
}

/// Returns whether no later step is meant to undo a step. This serves for records without notes, as those of release 0.3.
fn is_last_of_its_kind(runbook: &Runbook, index: usize) -> bool {
    use RunbookAction::{Failover, Names, Switchover};
    let action = &runbook.steps[index].action;
    let later = &runbook.steps[index + 1..];
    match action {
        Names(_) | Failover { .. } | Switchover { .. } => {
            !later.iter().any(|step| replaces(&step.action, action))
        }
        _ => later.is_empty(),
    }
}

/// Returns whether a later action moves the same name as an earlier one, or the lead once more.
fn replaces(later: &RunbookAction, earlier: &RunbookAction) -> bool {
    use RunbookAction::{Failover, Names, Switchover};
    match (later, earlier) {
        (Names(later), Names(earlier)) => later.keys().any(|name| earlier.contains_key(name)),
        (Failover { .. } | Switchover { .. }, Failover { .. } | Switchover { .. }) => true,
        _ => false,
    }
}
