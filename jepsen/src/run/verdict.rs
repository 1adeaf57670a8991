//! Judges the history of a run by its checks.

use crate::check::{self, damaged_members};
use crate::cluster::Kind;
use crate::workload;
use oarlock_faults::check::{CheckVerdict, Judgement};
use oarlock_faults::history::History;
use std::fmt;

/// Verdicts of all checks on a history.
pub struct Verdicts(pub Vec<CheckVerdict>);

/// Checks for every history, in addition to those of its workload.
const ALWAYS: &[&str] = &["errors", "agreement", "availability", "activity", "exits"];

/// Judges a history by the checks of its workload and those for every history, or only by the checks in `only`, if it
/// names any.
///
/// # Errors
/// If there is no such workload or check.
pub fn judge(history: &History, only: &[String]) -> Result<Verdicts, String> {
    let mut names: Vec<String> = only.to_vec();
    if names.is_empty() {
        let name = &history.header.workload;
        let workload = workload::by_name(name).ok_or_else(|| format!("there is no workload {name}"))?;
        names.extend(workload.checks().iter().chain(ALWAYS).map(|&name| name.to_owned()));
        if history.header.server.starts_with(Kind::Oarlock.name()) {
            names.push("healthy_members".to_owned());
        }
        for (note, check) in
            [("upgraded", "upgrade"), ("secured", "secure"), (damaged_members::NOTE, "damaged_members")]
        {
            if history.notes.iter().any(|seen| seen.name == note) {
                names.push(check.to_owned());
            }
        }
    }
    let mut verdicts = Vec::new();
    for name in names {
        let check = check::by_name(&name).ok_or_else(|| format!("there is no check {name}"))?;
        verdicts.push(check.judge(history));
    }
    Ok(Verdicts(verdicts))
}

impl Verdicts {
    /// Returns the worst judgement.
    pub fn overall(&self) -> Judgement {
        self.0.iter().map(|verdict| verdict.judgement).max().unwrap_or(Judgement::Unknown)
    }
}

impl fmt::Display for Verdicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for verdict in &self.0 {
            let word = match verdict.judgement {
                Judgement::Valid => "ok     ",
                Judgement::Unknown => "unknown",
                Judgement::Invalid => "INVALID",
            };
            writeln!(f, "  {word} {:<16} {}", verdict.check, verdict.summary)?;
            for anomaly in verdict.anomalies.iter().take(3) {
                writeln!(f, "            {}", anomaly.what)?;
            }
        }
        Ok(())
    }
}
