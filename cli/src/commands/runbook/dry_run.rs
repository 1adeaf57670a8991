//! runbook run --dry-run: validates a runbook, tests what a run needs, and runs the checks. It takes no lock, and writes
//! no key.

use super::file::RunbookAction;
use super::origin::RunbookKinship;
use super::permissions::is_denied;
use super::readiness::RunbookReadiness;
use super::record::{RunbookProgress, RunbookRecord, RunbookState};
use super::runner::{RunbookStepError, is_done};
use super::shell::{ShellPurpose, StepShell};
use super::{RunbookInvocation, advice, effects};
use crate::error::CommandError;
use crate::output::{self, escaped_line};
use crate::table;
use oarlock_client::wire::SiteStatusResponse;
use serde_json::json;

/// Prints what a run would do with each step. Fails with all reasons why the run would fail.
pub(super) async fn run(invocation: &RunbookInvocation<'_>) -> Result<(), CommandError> {
    let mut notes = Vec::new();
    let outage = invocation.outage().await?;
    let is_outage = outage.is_some();
    let (mut record, status) = match outage {
        Some(status) => (invocation.record_during_outage(&status)?, status),
        None => next_run(invocation, &mut notes).await?,
    };
    effects::verify_before_resuming(invocation, None, &mut record).await?;

    let test = RunbookReadiness::test(invocation, &status, &record, is_outage);
    let mut readiness = invocation.stop.run_unless_stopped("testing the runbook", test).await?;
    match invocation.preflight(&status, is_outage).problems(&record).await {
        Ok(mut problems) => {
            problems.retain(|problem| !readiness.problems.contains(problem));
            readiness.warnings.retain(|warning| !problems.contains(warning));
            readiness.problems.extend(problems);
        }
        // The list of all missing permissions says more than the first refusal.
        Err(CommandError::Client(error)) if is_denied(&error) && !readiness.problems.is_empty() => {}
        Err(error) => return Err(error),
    }
    if readiness.problems.is_empty() {
        let plans = try_steps(invocation, &record, is_outage, &mut readiness).await?;
        if readiness.problems.is_empty() {
            print_plans(invocation, &record, plans, &readiness.warnings);
        }
    }
    readiness.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    if !readiness.problems.is_empty() {
        return Err(CommandError::ConditionFailed(readiness.problems.join("\n")));
    }
    if !is_outage && invocation.failover_refusal(&record, &status).is_some() {
        notes.push(format!(
            "site {} leads and works, so this runbook would be refused now",
            status.leading_site
        ));
    }
    notes.iter().for_each(|note| eprintln!("{note}"));
    let doubts = if readiness.warnings.is_empty() { "" } else { ", but see the warnings" };
    eprintln!("the runbook is valid{doubts}; nothing was changed");
    Ok(())
}

/// Returns the run that a cluster with a leader would go on with. After a run that is done, that is the next one.
async fn next_run(
    invocation: &RunbookInvocation<'_>,
    notes: &mut Vec<String>,
) -> Result<(RunbookRecord, SiteStatusResponse), CommandError> {
    let RunbookInvocation { args, runbook, client, .. } = invocation;
    let stored = RunbookRecord::read(client, &runbook.name).await?;
    let status = client.site_status().await?;
    let finished = stored.as_ref().filter(|run| run.state == RunbookState::Done);
    if let Some(run) = finished {
        if let RunbookKinship::OtherRunbook(origin) = RunbookKinship::of(run, runbook) {
            notes.push(format!("warning: {}", advice::other_file(run, origin)));
        }
        if !args.again && runbook.failover().is_none() {
            notes.push(format!("run {} is done, so the next one needs --again", run.number));
        }
    }
    let again = args.again || finished.is_some();
    let record = invocation.prepare_record(invocation.current_run(stored, &status, again))?;
    if let Some(index) = invocation.outdated_site_step(&record, &status) {
        return Err(CommandError::ConditionFailed(advice::outdated_run(runbook, index)));
    }
    Ok((record, status))
}

/// Runs the check and the command `dry_run` of each unfinished step, and returns what a run would do with each step.
async fn try_steps(
    invocation: &RunbookInvocation<'_>,
    record: &RunbookRecord,
    is_outage: bool,
    readiness: &mut RunbookReadiness<'_>,
) -> Result<Vec<String>, CommandError> {
    let runbook = invocation.runbook;
    let mut plans = Vec::new();
    for (index, (step, recorded)) in runbook.steps.iter().zip(&record.steps).enumerate() {
        if recorded.state.is_finished() {
            plans.push(format!("already {}", recorded.state.word()));
            continue;
        }
        match plan(invocation, index, is_outage).await {
            Ok(plan) => plans.push(plan.to_owned()),
            Err(RunbookStepError::Stopped(error)) => return Err(error),
            Err(RunbookStepError::Failed(reason)) => {
                plans.push("would fail".to_owned());
                let failure = format!("{} would fail: {reason}", runbook.title(index));
                // `may_fail` is meant for the outage. Before it, a fence that cannot work is a mistake.
                let is_expected = is_outage && step.may_fail;
                let list = if is_expected { &mut readiness.warnings } else { &mut readiness.problems };
                list.push(runbook.message(Some(step.line), &failure));
            }
        }
    }
    Ok(plans)
}

/// Says whether an unfinished step is needed now. Earlier steps of the run may change that.
async fn plan(
    invocation: &RunbookInvocation<'_>,
    index: usize,
    is_outage: bool,
) -> Result<&'static str, RunbookStepError> {
    let RunbookInvocation { runbook, client, stop, .. } = invocation;
    let step = &runbook.steps[index];
    if is_outage && matches!(step.action, RunbookAction::Names(_)) {
        return Ok("would run; its targets are not known without a leader");
    }
    let shell = StepShell { directory: runbook.directory(), stop, lock: None, purpose: ShellPurpose::DryRun };
    if let Some(test) = &step.dry_run {
        let outcome = match shell.run(test, step.timeout).await? {
            Some(0) => None,
            Some(code) => Some(format!("ended with exit code {code}")),
            None => Some("timed out".to_owned()),
        };
        if let Some(outcome) = outcome {
            return Err(RunbookStepError::Failed(format!("its dry_run in line {} {outcome}", test.line)));
        }
    }
    Ok(match is_done(client, &shell, step, false).await? {
        Some(true) => "nothing to do at present",
        Some(false) => "would run",
        None => "would run; has no check",
    })
}

fn print_plans(
    invocation: &RunbookInvocation<'_>,
    record: &RunbookRecord,
    plans: Vec<String>,
    warnings: &[String],
) {
    let rows = (1_usize..).zip(&record.steps).zip(plans);
    if invocation.common.is_json() {
        let steps: Vec<_> = rows
            .map(|((number, step), plan)| json!({ "number": number, "name": step.name, "plan": plan }))
            .collect();
        output::print_json(&json!({ "name": record.name, "steps": steps, "warnings": warnings }));
    } else {
        let mut table = table::with_header(&["step", "name", "plan"]);
        table.add_rows(
            rows.map(|((number, step), plan)| [number.to_string(), escaped_line(step.name.as_bytes()), plan]),
        );
        table::print(table, &[]);
    }
}
