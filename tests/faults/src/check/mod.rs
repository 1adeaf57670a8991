//! Checks of histories, with one promise per file and tests that break it.
//!
//! These promises do not depend on the tested store. A program adds further checks by implementing [`HistoryCheck`].

use crate::history::History;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub mod activity;
pub mod additions;
pub mod append;
pub mod availability;
pub mod bank;
pub mod counter;
pub mod exits;
pub mod ids;
pub mod linearizable;
pub mod order;
pub mod queue;
pub mod set;

/// A check of one promise.
pub trait HistoryCheck: Send + Sync {
    /// Returns the name, which is also the name of the file.
    fn name(&self) -> &'static str;

    /// Judges a history.
    fn judge(&self, history: &History) -> CheckVerdict;
}

/// Returns the checks of this module.
pub fn all() -> Vec<Box<dyn HistoryCheck>> {
    vec![
        Box::new(linearizable::Linearizable),
        Box::new(set::Set),
        Box::new(counter::Counter),
        Box::new(additions::Additions),
        Box::new(ids::Ids),
        Box::new(bank::Bank),
        Box::new(availability::Availability::default()),
        Box::new(activity::Activity::default()),
        Box::new(queue::Queue),
        Box::new(append::Append),
        Box::new(exits::Exits),
    ]
}

/// Result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Judgement {
    /// The promise was kept.
    Valid,
    /// Undecided: the search took too long, or too little happened.
    Unknown,
    /// The promise was broken.
    Invalid,
}

/// Verdict of a check, with an explanation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckVerdict {
    /// Name of the check.
    pub check: String,
    /// Result.
    pub judgement: Judgement,
    /// Summary in one sentence with figures.
    pub summary: String,
    /// Evidence of broken promises. A few examples are enough.
    pub anomalies: Vec<Anomaly>,
    /// Further figures.
    pub counts: BTreeMap<String, u64>,
}

/// Evidence of a broken promise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    /// Description.
    pub what: String,
    /// Indices of the operations that show the anomaly.
    pub operations: Vec<usize>,
}

impl CheckVerdict {
    /// Creates the verdict that the promise was kept.
    pub fn valid(check: &str, summary: impl Into<String>) -> Self {
        Self::new(check, Judgement::Valid, summary, Vec::new())
    }

    /// Creates the verdict that the history does not decide whether the promise was kept.
    pub fn unknown(check: &str, summary: impl Into<String>) -> Self {
        Self::new(check, Judgement::Unknown, summary, Vec::new())
    }

    /// Creates the verdict that the promise was broken if there are anomalies, and kept otherwise.
    pub fn of(check: &str, summary: impl Into<String>, anomalies: Vec<Anomaly>) -> Self {
        let judgement = if anomalies.is_empty() { Judgement::Valid } else { Judgement::Invalid };
        Self::new(check, judgement, summary, anomalies)
    }

    fn new(check: &str, judgement: Judgement, summary: impl Into<String>, anomalies: Vec<Anomaly>) -> Self {
        let (check, summary) = (check.to_owned(), summary.into());
        Self { check, judgement, summary, anomalies, counts: BTreeMap::new() }
    }

    /// Changes `Valid` to `Unknown` if some operations could not be parsed.
    pub fn unless_unread(mut self, unread: u64) -> Self {
        if unread > 0 && self.judgement == Judgement::Valid {
            self.judgement = Judgement::Unknown;
        }
        self
    }

    /// Adds a figure.
    pub fn count(mut self, what: &str, number: u64) -> Self {
        self.counts.insert(what.to_owned(), number);
        self
    }
}

impl Anomaly {
    /// Creates evidence from these operations.
    pub fn new(what: impl Into<String>, operations: impl IntoIterator<Item = usize>) -> Self {
        Self { what: what.into(), operations: operations.into_iter().collect() }
    }
}
