//! Results of a check or a reconciliation. Their JSON form is the output of `oarlock journal -o json`.

use super::database::JournalRow;
use super::marks::{JournalGap, JournalMark};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// Result of a check or a reconciliation.
#[derive(Clone, Debug, Serialize)]
pub struct JournalReport {
    /// Common cut: the time up to which all usable databases are complete, in milliseconds since 1970.
    pub cut_ms: Option<i64>,
    /// Start of the compared period.
    pub from_ms: i64,
    /// Databases, by name.
    pub databases: Vec<DatabaseReport>,
    /// Listeners, in the order in which they were added.
    pub listeners: Vec<ListenerReport>,
    /// Numbers of all findings.
    pub found: FindingCounts,
    /// Numbers of the findings that are not repaired.
    pub open: FindingCounts,
    /// Findings, by listener.
    pub findings: Vec<JournalFinding>,
}

/// State of a database, by its marks.
#[derive(Clone, Debug, Serialize)]
pub struct DatabaseReport {
    /// Name of the database.
    pub name: String,
    /// State. Only databases in the state `Ok` are compared.
    pub state: JournalDatabaseState,
    /// Explanation of any other state.
    pub reason: Option<String>,
    /// Newest mark.
    pub mark: Option<JournalMark>,
    /// Age of the newest mark.
    pub lag_seconds: Option<f64>,
    /// Lower bound of the time that the database has lost in `gaps`. It is too low if Oarlock has lost its copies of
    /// the marks, too, or if no marks were written before the failure. `None` if it is unknown.
    pub lost_seconds: Option<f64>,
    /// Upper bound of that time: the whole length of `gaps`. `None` if it is unknown.
    pub lost_seconds_max: Option<f64>,
    /// Recent periods without marks, oldest first.
    pub gaps: Vec<JournalGap>,
    /// Milliseconds by which the database's clock is ahead of this machine's.
    #[serde(skip)]
    pub(super) clock_ahead_ms: i64,
}

/// Reason why a database can be compared, or cannot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum JournalDatabaseState {
    /// The database can be compared.
    Ok,
    /// The database refuses or does not answer.
    Unreachable,
    /// The database has no mark.
    NoMarks,
    /// The database stopped before the oldest messages that are kept.
    TooOld,
    /// The database is a replica.
    ReadOnly,
    /// The outbox has no rows at all, although listeners have recent receipts.
    Empty,
}

/// Extent of the comparison for one listener.
#[derive(Clone, Debug, Serialize)]
pub struct ListenerReport {
    /// Name of the listener.
    pub name: String,
    /// Database with its receipts.
    pub resource: String,
    /// Number of sent messages that were compared.
    pub messages: usize,
    /// Number of receipts that were compared.
    pub receipts: usize,
    /// Kinds of findings for which the search was made.
    pub compared: Vec<FindingKind>,
    /// Reason why the comparison is incomplete.
    pub skipped: Option<String>,
    /// Entities whose versions were compared, and agree.
    #[serde(skip)]
    pub(super) agreeing: HashSet<String>,
}

/// Kind of a difference between databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// A message was sent, and the listener has no receipt, or has undone an earlier message with the same id.
    Broken,
    /// The listener has a receipt, and no source has the message.
    Dangling,
    /// The listener's version of an entity differs from the newest one that was sent.
    Disagreeing,
}

/// Progress of a finding's repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingState {
    /// No repair is under way.
    Reported,
    /// A message that repairs it waits in the outbox.
    Queued,
    /// The message was refused, and the relay tries again.
    Refused,
    /// The message was refused too often, and is set aside.
    SetAside,
    /// A second comparison has shown that the difference is gone.
    Repaired,
}

/// Difference between a listener and its sources.
#[derive(Clone, Debug, Serialize)]
pub struct JournalFinding {
    /// Kind of the difference.
    pub kind: FindingKind,
    /// Name of the listener.
    pub listener: String,
    /// Database with the listener's receipts.
    pub resource: String,
    /// Database whose outbox has the message, or the message that undoes it.
    pub source: Option<String>,
    /// Id of the message.
    pub id: String,
    /// Entity whose versions disagree.
    pub entity: Option<String>,
    /// Progress of the repair.
    pub state: FindingState,
    /// Explanation for people.
    pub detail: String,
    #[serde(skip)]
    pub(super) repair: Option<JournalRepair>,
}

/// Way to repair a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JournalRepair {
    /// Send the kept row with this number again.
    SendAgain(i64),
    /// Delete the listener's receipt, and send the kept row with this number again.
    Reapply(i64),
    /// Send a message that undoes the lost one.
    Undo,
}

/// Numbers of findings by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingCounts {
    /// Number of broken references.
    pub broken: usize,
    /// Number of dangling references.
    pub dangling: usize,
    /// Number of disagreeing references.
    pub disagreeing: usize,
}

impl FindingCounts {
    fn of<'a>(findings: impl Iterator<Item = &'a JournalFinding>) -> Self {
        let mut counts = Self::default();
        for finding in findings {
            match finding.kind {
                FindingKind::Broken => counts.broken += 1,
                FindingKind::Dangling => counts.dangling += 1,
                FindingKind::Disagreeing => counts.disagreeing += 1,
            }
        }
        counts
    }

    /// Returns the sum.
    pub fn total(&self) -> usize {
        self.broken + self.dangling + self.disagreeing
    }
}

impl JournalReport {
    /// Returns the databases and listeners that were not compared completely, each as `name: reason`.
    pub fn skipped(&self) -> Vec<String> {
        let databases =
            self.databases.iter().filter_map(|one| Some(format!("{}: {}", one.name, one.reason.as_ref()?)));
        let listeners = self
            .listeners
            .iter()
            .filter_map(|one| Some(format!("listener {}: {}", one.name, one.skipped.as_ref()?)));
        databases.chain(listeners).collect()
    }

    pub(super) fn count_findings(&mut self) {
        self.found = FindingCounts::of(self.findings.iter());
        self.open = FindingCounts::of(self.findings.iter().filter(|one| one.state != FindingState::Repaired));
    }

    /// Returns a database if it can be compared.
    pub(super) fn usable(&self, name: &str) -> Option<&DatabaseReport> {
        self.databases
            .iter()
            .find(|database| database.name == name && database.state == JournalDatabaseState::Ok)
    }

    pub(super) fn exclude(&mut self, name: &str, state: JournalDatabaseState, reason: String) {
        if let Some(database) = self.databases.iter_mut().find(|database| database.name == name) {
            (database.state, database.reason) = (state, Some(reason));
        }
    }
}

impl JournalFinding {
    /// Takes state and repair from the row whose message would repair this finding.
    pub(super) fn repaired_by(mut self, source: &str, row: &JournalRow) -> Self {
        self.source = Some(source.to_owned());
        if row.is_kept() {
            self.repair = Some(JournalRepair::SendAgain(row.number));
            return self;
        }
        self.state = match (row.is_aside, row.attempts) {
            (true, _) => FindingState::SetAside,
            (false, 0) => FindingState::Queued,
            (false, _) => FindingState::Refused,
        };
        let reason = if row.reason.is_empty() { "waits for the relay" } else { &row.reason };
        self.detail = format!("row {} of the outbox: {reason}", row.number);
        self
    }
}
