//! The last lines of a run, and its metrics: the time without service, the loss, and what has failed or was left out.

use super::effects::PERHAPS_UNDONE;
use super::record::{RunbookRecord, RunbookStepState, seconds_between};
use crate::metrics::LabeledGauge;
use crate::output::escaped_line;
use oarlock_client::milliseconds::now_ms;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::registry::Registry;

/// Returns the lines that follow the state of a run. Those that need a person come last.
pub(super) fn last_lines(record: &RunbookRecord) -> Vec<String> {
    let mut lines = Vec::from_iter(
        record.seconds_without_service.map(|seconds| format!("without service: {seconds:.1} s")),
    );
    for database in record.seconds_lost.keys() {
        let loss = record.loss_in_words(database);
        lines.push(format!("lost in {}: {loss}", escaped_line(database.as_bytes())));
    }
    lines.extend(loose_ends(record));
    lines
}

/// Describes the steps that the run has passed although their work is not done.
pub(super) fn loose_ends(record: &RunbookRecord) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, step) in record.steps.iter().enumerate() {
        let what = match step.state {
            RunbookStepState::Ignored => "failed:",
            RunbookStepState::Skipped if !step.has_succeeded() => "was",
            _ if step.detail == PERHAPS_UNDONE => "no longer holds:",
            RunbookStepState::Done if step.open_findings > 0 => "needs you:",
            _ => continue,
        };
        let line = format!("step {} ({}) {what} {}", index + 1, step.name, step.detail);
        lines.push(escaped_line(line.as_bytes()));
    }
    lines
}

/// Formats the latest runs in Prometheus's text format. A step that has no outcome yet counts until now.
pub(super) fn metrics(records: &[RunbookRecord]) -> String {
    let mut steps = LabeledGauge::default();
    let mut outages = LabeledGauge::default();
    let mut losses = LabeledGauge::default();
    for record in records {
        let runbook = ("runbook", record.name.as_str());
        for (index, step) in record.steps.iter().enumerate() {
            let running = if step.state == RunbookStepState::Running { step.started_unix_ms } else { None };
            if let Some(seconds) = step.seconds().or(running.map(|since| seconds_between(since, now_ms()))) {
                let number = (index + 1).to_string();
                let labels = [runbook, ("step", &number), ("name", &step.name), ("state", step.state.word())];
                steps.push(&labels, seconds);
            }
        }

        if let Some(seconds) = record.seconds_without_service {
            outages.push(&[runbook], seconds);
        }

        for (database, least) in &record.seconds_lost {
            // An unknown loss must trigger an alert on the upper bound.
            let most = record.most_lost(database).unwrap_or(f64::INFINITY);
            losses.push(&[runbook, ("database", database), ("bound", "upper")], most);
            losses.push(&[runbook, ("database", database), ("bound", "lower")], least.unwrap_or(0.0));
        }
    }

    let mut registry = Registry::with_prefix("oarlock_run");
    registry.register("step_seconds", "Time that a step has taken in the latest run of its runbook", steps);
    registry.register("without_service_seconds", "Time without service in the latest run", outages);
    registry.register(
        "lost_seconds",
        "Bounds of the history that a database has lost in the latest run",
        losses,
    );

    // The node exporter reads the older text format. For gauges, that is OpenMetrics without the final `# EOF`.
    let mut text = String::new();
    encode_registry(&mut text, &registry).expect("every float can be written to a string");
    // Prometheus reads both spellings of infinity. Scripts look for the one in the manual.
    text.replace("} inf\n", "} +Inf\n")
}
