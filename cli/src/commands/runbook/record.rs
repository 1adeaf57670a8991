//! Creates the record of a run, keeps it in step with the runbook, and reads it.

use super::file::{Runbook, RunbookAction, RunbookStep};
use super::origin::origin_of;
use crate::error::CommandError;
use crate::output::escaped_line;
use crate::text::shell_word;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::{Client, KeyValue};
use oarlock_proto::records::runs::LEFT_OUT;
use std::collections::BTreeMap;

pub(super) use oarlock_proto::records::runs::{
    RUNS_PREFIX as PREFIX, RunbookRecord, RunbookState, RunbookStepRecord, RunbookStepState, seconds_between,
};

/// Operations on a record that need its runbook, the clock or the cluster.
pub(super) trait RunbookProgress: Sized {
    /// Creates the record of a run that has not begun.
    fn new(runbook: &Runbook, number: u64, timeline: u64) -> Self;

    /// Adapts the record to a runbook that the operator may have edited since. Finished steps must keep their names
    /// and places; the error names the first that has not.
    fn match_steps(&mut self, runbook: &Runbook) -> Result<(), String>;

    /// Marks the run as done, and computes the time without service. That time begins with the outage, or else when
    /// the first name is put on hold. It ends when the last name points at a site, or else with the run.
    fn finish(&mut self, runbook: &Runbook);

    /// Lets the outage begin with the last mark of a database, if that was before a run that moves traffic. A planned
    /// switch has no outage; there, such a mark only shows that an agent was stopped.
    fn note_last_mark(&mut self, runbook: &Runbook, unix_ms: Option<u64>);

    /// Marks the unfinished ones among these steps, which are numbered from 1, as skipped.
    fn skip(&mut self, numbers: &[usize]);

    /// Returns the value of the runbook's key.
    fn to_json(&self) -> String;

    /// Parses the value of a runbook's key.
    fn parse(stored: &KeyValue) -> Result<Self, CommandError>;

    /// Reads the record of a runbook's latest run.
    async fn read(client: &Client, name: &str) -> Result<Option<Self>, CommandError>;
}

impl RunbookProgress for RunbookRecord {
    fn new(runbook: &Runbook, number: u64, timeline: u64) -> Self {
        let pending = |step: &RunbookStep| RunbookStepRecord {
            name: step.name.clone(),
            checksum: Some(step.checksum),
            ..RunbookStepRecord::default()
        };
        Self {
            name: runbook.name.clone(),
            number,
            state: RunbookState::Running,
            by: String::new(),
            timeline,
            started_unix_ms: now_ms(),
            updated_unix_ms: now_ms(),
            outage_unix_ms: None,
            steps: runbook.steps.iter().map(pending).collect(),
            seconds_without_service: None,
            seconds_lost: BTreeMap::new(),
            seconds_lost_max: BTreeMap::new(),
            file: Some(origin_of(runbook)),
        }
    }

    fn match_steps(&mut self, runbook: &Runbook) -> Result<(), String> {
        let mut steps = Self::new(runbook, self.number, self.timeline).steps;
        for (index, recorded) in self.steps.iter().enumerate() {
            match runbook.steps.get(index).filter(|step| belongs_to(recorded, step)) {
                Some(step) => {
                    steps[index] = RunbookStepRecord {
                        name: step.name.clone(),
                        checksum: Some(step.checksum),
                        ..recorded.clone()
                    };
                }
                None if recorded.state.is_finished() => {
                    return Err(format!(
                        "run {} has finished step {} ({}), which {} does not have there",
                        self.number,
                        index + 1,
                        escaped_line(recorded.name.as_bytes()),
                        runbook.path.display()
                    ));
                }
                None => {}
            }
        }
        self.steps = steps;
        Ok(())
    }

    fn finish(&mut self, runbook: &Runbook) {
        let names_steps = |on_hold: bool| {
            let steps = runbook.steps.iter().zip(&self.steps).filter(move |(step, _)| match &step.action {
                RunbookAction::Names(names) => names.values().any(|target| is_responder(target) == on_hold),
                _ => false,
            });
            steps.map(|(_, recorded)| recorded)
        };
        let begin = self.outage_unix_ms.or_else(|| names_steps(true).find_map(|step| step.started_unix_ms));
        // A step with a remark has found no healthy target, so service is only known to be back now.
        let has_remark =
            |step: &RunbookStepRecord| step.state == RunbookStepState::Done && !step.detail.is_empty();
        let served =
            |step: &RunbookStepRecord| if has_remark(step) { Some(now_ms()) } else { step.ended_unix_ms };
        let end = names_steps(false).filter_map(served).max();
        let end = end.filter(|end| Some(*end) >= begin).unwrap_or_else(now_ms);
        self.seconds_without_service = begin.map(|begin| seconds_between(begin, end));
        if is_lossless(self, runbook) {
            // A lost mark refutes the proof, and marks that could not be read may do so.
            let complete =
                self.seconds_lost.iter().filter(|(_, least)| least.is_some_and(|least| least <= 0.0));
            self.seconds_lost_max.extend(complete.map(|(database, _)| (database.clone(), Some(0.0))));
        }
        self.state = RunbookState::Done;
    }

    fn note_last_mark(&mut self, runbook: &Runbook, unix_ms: Option<u64>) {
        let moves_traffic = runbook.steps.iter().any(|step| matches!(step.action, RunbookAction::Names(_)));
        let follows_failover = runbook.failover().is_some() && self.outage_unix_ms.is_some();
        if moves_traffic && !runbook.is_planned() && !follows_failover {
            // The health checks may have found the outage earlier, or later.
            let last_mark = unix_ms.filter(|unix_ms| *unix_ms < self.started_unix_ms);
            self.outage_unix_ms = last_mark.into_iter().chain(self.outage_unix_ms).min();
        }
    }

    fn skip(&mut self, numbers: &[usize]) {
        for (index, step) in self.steps.iter_mut().enumerate() {
            if numbers.contains(&(index + 1)) && !step.state.is_finished() {
                step.state = RunbookStepState::Skipped;
                step.ended_unix_ms = Some(now_ms());
                step.detail = LEFT_OUT.to_owned();
            }
        }
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("text and numbers become JSON")
    }

    fn parse(stored: &KeyValue) -> Result<Self, CommandError> {
        serde_json::from_slice(&stored.value).map_err(|error| {
            let key = escaped_line(&stored.key);
            CommandError::ConditionFailed(format!(
                "the key {key} is not the record of a run ({error}). To remove it, type: oarlock delete {}",
                shell_word(&key)
            ))
        })
    }

    async fn read(client: &Client, name: &str) -> Result<Option<Self>, CommandError> {
        client.get(key_of(name)).await?.as_ref().map(Self::parse).transpose()
    }
}

/// Returns whether a record is that of a step, which the operator may have edited since.
fn belongs_to(recorded: &RunbookStepRecord, step: &RunbookStep) -> bool {
    match (&step.former_name, recorded.checksum) {
        (None, _) => recorded.name == step.name,
        // Release 0.3 has written the record.
        (Some(former_name), None) => recorded.name == *former_name,
        // The name of a command that has none changes with its line, and says little about it.
        (Some(_), Some(checksum)) => {
            checksum == step.checksum || !recorded.state.is_finished() && recorded.name == step.name
        }
    }
}

/// Returns whether the steps have proved that nothing is lost. Marks cannot: after the last one, a database may
/// have taken writes or not. A step that found nothing to do proves nothing, because somebody else has done it.
fn is_lossless(record: &RunbookRecord, runbook: &Runbook) -> bool {
    let mut proofs = runbook.steps.iter().zip(&record.steps).filter(|(step, _)| step.is_lossless).peekable();
    proofs.peek().is_some() && proofs.all(|(_, recorded)| recorded.state == RunbookStepState::Done)
}

/// Returns the key of a runbook's record, which is also the name of its lock.
pub(super) fn key_of(name: &str) -> String {
    format!("{PREFIX}{name}")
}

/// Returns whether a target stands for 503 responders: all of them, or one such as `hold-b`.
pub(super) fn is_responder(target: &str) -> bool {
    target == "hold" || target.starts_with("hold-")
}
