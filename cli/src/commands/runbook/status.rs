//! runbook status: shows the records of runs as tables, JSON or metrics.

use super::record::{PREFIX, RunbookRecord, RunbookState, RunbookStepState, key_of, seconds_between};
use crate::args::{CommonArgs, RunbookStatusArgs};
use crate::error::{CommandError, ExitResult};
use crate::moment::Moment;
use crate::output::{self, escaped_line, say};
use crate::table;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::{Client, prefix};
use serde_json::{Value, json};
use std::process::ExitCode;

/// Prints the latest run of each runbook, or the steps of one.
pub(super) async fn run(common: &CommonArgs, args: &RunbookStatusArgs) -> ExitResult {
    let client = common.connect().await?;
    let records = match &args.name {
        Some(name) => {
            let missing = || {
                CommandError::NotFound(format!(
                    "{name} has never run; `oarlock runbook status` lists all runs"
                ))
            };
            // Operators know a runbook by its file.
            let record = match (RunbookRecord::read(&client, name).await?, name.strip_suffix(".toml")) {
                (None, Some(path)) => {
                    RunbookRecord::read(&client, path.rsplit('/').next().unwrap_or(path)).await?
                }
                (record, _) => record,
            };
            vec![record.ok_or_else(missing)?]
        }
        None => {
            let stored = client.range(prefix(PREFIX)).all().await?.records;
            let parse =
                |stored| RunbookRecord::parse(stored).inspect_err(|error| eprintln!("warning: {error}")).ok();
            stored.iter().filter_map(parse).collect()
        }
    };
    if args.prometheus {
        output::write(format_args!("{}", metrics(&records)));
        return Ok(ExitCode::SUCCESS);
    }
    let mut runs = Vec::new();
    for record in records {
        runs.push((state_word(&client, &record).await?, record));
    }
    match (args.name.as_ref().and(runs.first()), common.is_json()) {
        (Some((state, record)), true) => output::print_json(&as_json(state, record)),
        (Some((state, record)), false) => print_steps(state, record),
        (None, true) => {
            output::print_json(&runs.iter().map(|(state, record)| as_json(state, record)).collect())
        }
        (None, false) => print_runs(&runs),
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the state of a run. An unfinished run whose lock nobody holds is `interrupted`.
async fn state_word(client: &Client, record: &RunbookRecord) -> Result<&'static str, CommandError> {
    Ok(match record.state {
        RunbookState::Done => "done",
        RunbookState::Failed => "failed",
        RunbookState::Running => {
            let lock = client.locks().describe(key_of(&record.name)).await?;
            if lock.is_some_and(|lock| !lock.holders.is_empty()) {
                "running"
            } else if client.site_status().await?.pause_ms > 0 {
                "paused"
            } else {
                "interrupted"
            }
        }
    })
}

fn as_json(state: &str, record: &RunbookRecord) -> Value {
    let mut document = json!(record);
    document["state"] = json!(state);
    document
}

fn text(stored: &str) -> String {
    escaped_line(stored.as_bytes())
}

/// Names a run, with the time and the author of its last change.
pub(super) fn summary(record: &RunbookRecord) -> String {
    let updated = Moment::from_unix_ms(record.updated_unix_ms).short();
    format!(
        "run {} of {} (last changed {updated} by {})",
        record.number,
        text(&record.name),
        text(&record.by)
    )
}

fn print_runs(runs: &[(&str, RunbookRecord)]) {
    if runs.is_empty() {
        return eprintln!("no runbook has run");
    }
    let mut table = table::with_header(&["runbook", "run", "state", "steps", "started", "by"]);
    for (state, record) in runs {
        let steps = format!("{} of {}", record.steps.len() - record.unfinished().len(), record.steps.len());
        let started = Moment::from_unix_ms(record.started_unix_ms / 1000 * 1000).short();
        table.add_row([
            text(&record.name),
            record.number.to_string(),
            (*state).to_owned(),
            steps,
            started,
            text(&record.by),
        ]);
    }
    table::print(table, &["by", "run"]);
}

fn print_steps(state: &str, record: &RunbookRecord) {
    say!("{}: {state}", summary(record));
    let mut table = table::with_header(&["step", "name", "state", "attempts", "time", "detail"]);
    for (index, step) in record.steps.iter().enumerate() {
        table.add_row([
            (index + 1).to_string(),
            text(&step.name),
            step.state.word().to_owned(),
            step.attempts.to_string(),
            step.seconds().map(|seconds| format!("{seconds:.1} s")).unwrap_or_default(),
            text(&step.detail),
        ]);
    }
    table::print(table, &["attempts", "time"]);
    print_figures(record);
}

/// Prints the result of a run that is done.
pub(super) fn print_result(common: &CommonArgs, record: &RunbookRecord) {
    if common.is_json() {
        return output::print_json(&json!(record));
    }
    say!("run {} of {} is done", record.number, text(&record.name));
    print_figures(record);
}

fn print_figures(record: &RunbookRecord) {
    if let Some(seconds) = record.seconds_without_service {
        say!("without service: {seconds:.1} s");
    }
    for (database, seconds) in &record.seconds_lost {
        match seconds {
            Some(seconds) => {
                say!("lost in {}: at least {seconds:.1} s", text(database))
            }
            None => say!("lost in {}: not known", text(database)),
        }
    }
}

/// Formats the times of the steps in Prometheus's text format. A step that has no outcome yet counts until now.
fn metrics(records: &[RunbookRecord]) -> String {
    let label = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let mut text =
        "# HELP oarlock_run_step_seconds Time that a step has taken in the latest run of its runbook.\n\
                    # TYPE oarlock_run_step_seconds gauge\n"
            .to_owned();
    for record in records {
        for (index, step) in record.steps.iter().enumerate() {
            let so_far = step.started_unix_ms.filter(|_| step.state == RunbookStepState::Running);
            if let Some(seconds) = step.seconds().or(so_far.map(|started| seconds_between(started, now_ms())))
            {
                text += &format!(
                    "oarlock_run_step_seconds{{runbook=\"{}\",step=\"{}\",name=\"{}\",state=\"{}\"}} {seconds}\n",
                    label(&record.name),
                    index + 1,
                    label(&step.name),
                    step.state.word()
                );
            }
        }
    }
    text
}
