//! The record of a run: the intent before each step, the outcome after it, and the figures at the end.
//!
//! Other releases and the console read it, so fields are only ever added, each with a default.

use super::file::{Runbook, RunbookAction, RunbookStep};
use super::origin::RunbookOrigin;
use crate::error::CommandError;
use crate::output::escaped_line;
use crate::text::shell_word;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::{Client, KeyValue};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Prefix of the keys of all records. The lock of a run has the name of its key.
pub(super) const PREFIX: &str = "/oarlock/runs/";
/// Detail of a step that the operator has left out.
const LEFT_OUT: &str = "left out with --skip";

/// State of a whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RunbookState {
    /// A runner works on the run, or was interrupted.
    Running,
    Failed,
    Done,
}

/// State of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RunbookStepState {
    #[default]
    Pending,
    /// The intent is recorded. The action may or may not have happened.
    Running,
    Done,
    /// The action was not needed, or the operator has left it out.
    Skipped,
    Failed,
    /// The step has failed, and `may_fail` lets the run go on.
    Ignored,
}

impl RunbookStepState {
    /// Returns whether the step is never run again.
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Done | Self::Skipped | Self::Ignored)
    }

    pub fn word(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Done => "done",
            Self::Skipped => "skipped",
            Self::Failed => "failed",
            Self::Ignored => "ignored",
        }
    }
}

/// Progress of a step. Times are those of the runners' clocks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RunbookStepRecord {
    pub name: String,
    pub state: RunbookStepState,
    /// Number of times that a runner has begun the action.
    pub attempts: u32,
    /// Start of the first attempt.
    pub started_unix_ms: Option<u64>,
    pub ended_unix_ms: Option<u64>,
    /// Reason why the step has failed or was skipped, or a remark on its result.
    pub detail: String,
    /// Checksum of the step's action.
    #[serde(default)]
    pub checksum: Option<u16>,
    /// Result of the step's check after the last step of the run, if it had one.
    #[serde(default)]
    pub holds_at_end: Option<bool>,
    /// Number of differences that a reconciliation has left to a person.
    #[serde(default)]
    pub open_findings: u64,
}

impl RunbookStepRecord {
    /// Returns whether the step's effect was there when the run went on.
    pub fn has_succeeded(&self) -> bool {
        self.state == RunbookStepState::Done
            || self.state == RunbookStepState::Skipped && self.detail != LEFT_OUT
    }

    /// Returns whether this is the record of a step, which the operator may have edited since.
    fn belongs_to(&self, step: &RunbookStep) -> bool {
        match (&step.former_name, self.checksum) {
            (None, _) => self.name == step.name,
            // Release 0.3 has written the record.
            (Some(former_name), None) => self.name == *former_name,
            // The name of a command that has none changes with its line, and says little about it.
            (Some(_), Some(checksum)) => {
                checksum == step.checksum || !self.state.is_finished() && self.name == step.name
            }
        }
    }

    /// Returns the time from the first attempt to the outcome.
    pub fn seconds(&self) -> Option<f64> {
        Some(seconds_between(self.started_unix_ms?, self.ended_unix_ms?))
    }
}

/// Value of a runbook's key: its latest run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct RunbookRecord {
    pub name: String,
    /// Number of the run among those of its runbook, from 1.
    pub number: u64,
    pub state: RunbookState,
    /// The runner that has written last.
    pub by: String,
    /// The cluster's timeline at that write.
    pub timeline: u64,
    pub started_unix_ms: u64,
    pub updated_unix_ms: u64,
    /// Last moment at which the lost site is known to have worked. `None` without a failover.
    pub outage_unix_ms: Option<u64>,
    pub steps: Vec<RunbookStepRecord>,
    pub seconds_without_service: Option<f64>,
    /// Lower bound of the history that each database has lost, by its marks. `None` if it is not known.
    pub seconds_lost: BTreeMap<String, Option<f64>>,
    /// Upper bound of that history. It is 0 only if a step has proved that nothing is lost.
    #[serde(default)]
    pub seconds_lost_max: BTreeMap<String, Option<f64>>,
    /// The file of the runner that has written last.
    #[serde(default)]
    pub file: Option<RunbookOrigin>,
}

impl RunbookRecord {
    /// Creates the record of a run that has not begun.
    pub fn new(runbook: &Runbook, number: u64, timeline: u64) -> Self {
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
            file: Some(RunbookOrigin::of(runbook)),
        }
    }

    /// Adapts the record to a runbook that the operator may have edited since. Finished steps must keep their names
    /// and places; the error names the first that has not.
    pub fn match_steps(&mut self, runbook: &Runbook) -> Result<(), String> {
        let mut steps = Self::new(runbook, self.number, self.timeline).steps;
        for (index, recorded) in self.steps.iter().enumerate() {
            match runbook.steps.get(index).filter(|step| recorded.belongs_to(step)) {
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

    /// Marks the unfinished ones among these steps, which are numbered from 1, as skipped.
    pub fn skip(&mut self, numbers: &[usize]) {
        for (index, step) in self.steps.iter_mut().enumerate() {
            if numbers.contains(&(index + 1)) && !step.state.is_finished() {
                step.state = RunbookStepState::Skipped;
                step.ended_unix_ms = Some(now_ms());
                step.detail = LEFT_OUT.to_owned();
            }
        }
    }

    /// Returns the indexes of the steps that remain.
    pub fn unfinished(&self) -> Vec<usize> {
        (0..self.steps.len()).filter(|index| !self.steps[*index].state.is_finished()).collect()
    }

    /// Returns the number of steps that have failed under `may_fail`.
    pub fn ignored_failures(&self) -> usize {
        self.steps.iter().filter(|step| step.state == RunbookStepState::Ignored).count()
    }

    /// Returns the upper bound of a database's loss, if it is known.
    pub fn most_lost(&self, database: &str) -> Option<f64> {
        self.seconds_lost_max.get(database).copied().flatten()
    }

    /// Returns whether the steps have proved that nothing is lost. Marks cannot: after the last one, a database may
    /// have taken writes or not. A step that found nothing to do proves nothing, because somebody else has done it.
    fn is_lossless(&self, runbook: &Runbook) -> bool {
        let mut proofs =
            runbook.steps.iter().zip(&self.steps).filter(|(step, _)| step.is_lossless).peekable();
        proofs.peek().is_some() && proofs.all(|(_, recorded)| recorded.state == RunbookStepState::Done)
    }

    /// Marks the run as done, and computes the time without service. That time begins with the outage, or else when
    /// the first name is put on hold. It ends when the last name points at a site, or else with the run.
    pub fn finish(&mut self, runbook: &Runbook) {
        let names_steps = |on_hold: bool| {
            let steps = runbook.steps.iter().zip(&self.steps).filter(move |(step, _)| match &step.action {
                RunbookAction::Names(names) => names.values().any(|target| is_responder(target) == on_hold),
                _ => false,
            });
            steps.map(|(_, recorded)| recorded)
        };
        let begin = self.outage_unix_ms.or_else(|| names_steps(true).find_map(|step| step.started_unix_ms));
        let end = names_steps(false).filter_map(|step| step.ended_unix_ms).max();
        let end = end.filter(|end| Some(*end) >= begin).unwrap_or_else(now_ms);
        self.seconds_without_service = begin.map(|begin| seconds_between(begin, end));
        if self.is_lossless(runbook) {
            // A lost mark refutes the proof, and marks that could not be read may do so.
            let complete =
                self.seconds_lost.iter().filter(|(_, least)| least.is_some_and(|least| least <= 0.0));
            self.seconds_lost_max.extend(complete.map(|(database, _)| (database.clone(), Some(0.0))));
        }
        self.state = RunbookState::Done;
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("text and numbers become JSON")
    }

    /// Parses the value of a runbook's key.
    pub fn parse(stored: &KeyValue) -> Result<Self, CommandError> {
        serde_json::from_slice(&stored.value).map_err(|error| {
            let key = escaped_line(&stored.key);
            CommandError::ConditionFailed(format!(
                "the key {key} is not the record of a run ({error}). To remove it, type: oarlock delete {}",
                shell_word(&key)
            ))
        })
    }

    /// Reads the record of a runbook's latest run.
    pub async fn read(client: &Client, name: &str) -> Result<Option<Self>, CommandError> {
        client.get(key_of(name)).await?.as_ref().map(Self::parse).transpose()
    }
}

/// Returns the key of a runbook's record, which is also the name of its lock.
pub(super) fn key_of(name: &str) -> String {
    format!("{PREFIX}{name}")
}

pub(super) fn seconds_between(begin_ms: u64, end_ms: u64) -> f64 {
    end_ms.saturating_sub(begin_ms) as f64 / 1e3
}

/// Returns whether a target stands for 503 responders: all of them, or one such as `hold-b`.
fn is_responder(target: &str) -> bool {
    target == "hold" || target.starts_with("hold-")
}
