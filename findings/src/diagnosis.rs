//! The result of the rules, and the time that a finding must last before it counts.

use crate::code::{FindingCode, Severity};
use crate::facts::{ClusterFacts, UncheckedPart};
use crate::rules;
use std::collections::BTreeMap;

/// Time that a finding worse than advice must last, so that elections and restarts are no findings.
pub const COUNTS_AFTER_MS: u64 = 10_000;

/// Something that is wrong, or soon will be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Kind of the finding.
    pub code: FindingCode,
    /// Name of the member, site, archive or root that the finding concerns, or else `cluster` or `quotas`.
    pub subject: String,
    /// Sentence about the cause.
    pub says: String,
    /// Sentence about the consequence.
    pub follows: String,
    /// Sentence about the remedy.
    pub remedy: String,
    /// Time for which the finding is known to have lasted.
    pub lasted_ms: u64,
}

/// The health of a cluster, as one member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// The state of the cluster at this moment, in one sentence. It names no member.
    pub headline: String,
    /// Findings that count, the worst first.
    pub findings: Vec<Finding>,
    /// Findings that have not lasted for [`COUNTS_AFTER_MS`] yet.
    pub pending: Vec<Finding>,
    /// Parts that were not checked.
    pub unchecked: Vec<UncheckedPart>,
    /// Facts from which the findings were made.
    pub facts: ClusterFacts,
}

impl Diagnosis {
    /// Severity of the worst finding that counts.
    pub fn worst(&self) -> Option<Severity> {
        self.findings.iter().map(|finding| finding.code.severity()).max()
    }
}

/// Remembers since when each finding has lasted. Times are milliseconds on the caller's monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct FindingTimer {
    first_seen: BTreeMap<(FindingCode, String), u64>,
}

impl FindingTimer {
    /// Notes the findings in these facts, and forgets all others. Call it about once a second.
    pub fn observe(&mut self, facts: &ClusterFacts, now_ms: u64) {
        let keys = rules::findings(facts).into_iter().map(|finding| (finding.code, finding.subject));
        let with_time = |key| {
            let first_seen = self.first_seen.get(&key).copied().unwrap_or(now_ms);
            (key, first_seen)
        };
        self.first_seen = keys.map(with_time).collect();
    }

    /// Applies the rules to the facts that were observed last, or to the part of them that a caller may see.
    pub fn diagnose(&self, facts: ClusterFacts, now_ms: u64) -> Diagnosis {
        let mut all = rules::findings(&facts);
        for finding in &mut all {
            let first_seen = self.first_seen.get(&(finding.code, finding.subject.clone()));
            let observed_ms = first_seen.map_or(0, |first_seen| now_ms.saturating_sub(*first_seen));
            finding.lasted_ms = finding.lasted_ms.max(observed_ms);
        }
        let (findings, pending) = all.into_iter().partition(|finding| {
            finding.code.severity() == Severity::Advice || finding.lasted_ms >= COUNTS_AFTER_MS
        });
        Diagnosis {
            headline: facts.headline(),
            findings,
            pending,
            unchecked: rules::unchecked(&facts),
            facts,
        }
    }
}
