//! runbook run --dry-run: validates a runbook and runs its checks, without a lock and without any write.

use super::RunbookInvocation;
use super::file::RunbookAction;
use super::record::{RunbookRecord, RunbookState};
use super::runner::{RunbookStepError, is_done};
use super::shell::StepShell;
use crate::error::CommandError;
use crate::output::{self, escaped_line};
use crate::table;
use serde_json::json;

/// Prints what a run would do with each step. Fails if the run would be refused, or a check cannot be run.
pub(super) async fn run(invocation: &RunbookInvocation<'_>) -> Result<(), CommandError> {
    let RunbookInvocation { common, runbook, client, .. } = invocation;
    let outage = invocation.outage().await?;
    let is_outage = outage.is_some();
    let (record, status) = match outage {
        Some(status) => (invocation.record_during_outage(&status)?, status),
        None => {
            let (stored, status) =
                (RunbookRecord::read(client, &runbook.name).await?, client.site_status().await?);
            // After a run that is done, the question is whether the next one would work.
            let again =
                invocation.args.again || stored.as_ref().is_some_and(|run| run.state == RunbookState::Done);
            (invocation.prepare_record(invocation.current_run(stored, &status, again))?, status)
        }
    };
    invocation.preflight(&status, is_outage).check(&record).await?;
    let mut plans = Vec::new();
    for (index, recorded) in record.steps.iter().enumerate() {
        let plan = match recorded.state.is_finished() {
            true => format!("already {}", recorded.state.word()),
            false => plan(invocation, index, is_outage).await?.to_owned(),
        };
        plans.push((index + 1, &recorded.name, plan));
    }
    if common.is_json() {
        let steps =
            plans.iter().map(|(number, name, plan)| json!({ "number": number, "name": name, "plan": plan }));
        output::print_json(&json!({ "name": runbook.name, "steps": steps.collect::<Vec<_>>() }));
    } else {
        let mut table = table::with_header(&["step", "name", "plan"]);
        table.add_rows(
            plans.into_iter().map(|(at, name, plan)| [at.to_string(), escaped_line(name.as_bytes()), plan]),
        );
        table::print(table, &[]);
    }
    if !is_outage && invocation.failover_refusal(&record, &status).is_some() {
        eprintln!("site {} leads and works, so this runbook would be refused now", status.leading_site);
    }
    eprintln!("the runbook is valid; nothing was changed");
    Ok(())
}

/// Says whether an unfinished step is needed now. Earlier steps of the run may change that.
async fn plan(
    invocation: &RunbookInvocation<'_>,
    index: usize,
    is_outage: bool,
) -> Result<&'static str, CommandError> {
    let (runbook, step) = (invocation.runbook, &invocation.runbook.steps[index]);
    if is_outage && matches!(step.action, RunbookAction::Names(_)) {
        return Ok("would run; its targets are not known without a leader");
    }
    let shell = StepShell { directory: runbook.directory(), stop: invocation.stop, lock: None };
    match is_done(invocation.client, &shell, step, false).await {
        Ok(Some(true)) => Ok("nothing to do at present"),
        Ok(Some(false)) => Ok("would run"),
        Ok(None) => Ok("would run; has no check"),
        Err(RunbookStepError::Stopped(error)) => Err(error),
        Err(RunbookStepError::Failed(reason)) => {
            let place = format!("{}: line {}", runbook.path.display(), step.line);
            Err(CommandError::ConditionFailed(format!(
                "{place}: {} would fail: {reason}",
                runbook.title(index)
            )))
        }
    }
}
