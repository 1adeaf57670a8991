//! The result of the rules, and the time that a finding must last before it counts.

use crate::code::{FindingCode, Severity};
use crate::facts::{ClusterFacts, UncheckedPart};
use crate::rules;
use crate::verdict::ClusterVerdict;
use std::collections::BTreeMap;

/// Time that a finding worse than advice must last, so that elections and restarts are no findings.
pub const COUNTS_AFTER_MS: u64 = 10_000;
/// Time without a finding after which its next appearance is a new one. A single late answer takes away the facts
/// behind a finding, and must not hide it for another 10 s.
const ENDED_AFTER_MS: u64 = 2_500;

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

    /// "Healthy", or the worst finding with its details.
    pub fn verdict(&self) -> ClusterVerdict {
        self.verdict_with(|finding| finding.says.clone())
    }

    /// The verdict for readers without a login. It names only members, and stays the same while the finding lasts.
    pub fn public_verdict(&self) -> ClusterVerdict {
        self.verdict_with(|finding| format!("{}.", finding.code.summary(self.member_of(finding))))
    }

    /// Name of the member that a finding concerns, if it concerns one.
    pub fn member_of(&self, finding: &Finding) -> Option<&str> {
        self.facts.members.iter().map(|member| member.name.as_str()).find(|name| *name == finding.subject)
    }

    fn verdict_with(&self, sentence: impl Fn(&Finding) -> String) -> ClusterVerdict {
        let described = |finding: &Finding| (finding.code.severity(), sentence(finding));
        ClusterVerdict::new(
            self.findings.iter().map(described),
            self.pending.iter().map(described),
            self.unchecked.len(),
        )
    }
}

/// Remembers since when each finding has lasted. Times are milliseconds on the caller's monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct FindingTimer {
    /// Times at which each finding was seen first and last.
    seen: BTreeMap<(FindingCode, String), (u64, u64)>,
}

impl FindingTimer {
    /// Notes the findings in these facts, and forgets those that have ended. Call it about once a second.
    pub fn observe(&mut self, facts: &ClusterFacts, now_ms: u64) {
        for finding in rules::findings(facts) {
            self.seen.entry((finding.code, finding.subject)).or_insert((now_ms, now_ms)).1 = now_ms;
        }
        self.seen.retain(|_, (_, last_ms)| now_ms.saturating_sub(*last_ms) < ENDED_AFTER_MS);
    }

    /// Applies the rules to the facts that were observed last, or to the part of them that a caller may see.
    pub fn diagnose(&self, facts: ClusterFacts, now_ms: u64) -> Diagnosis {
        let mut all = rules::findings(&facts);
        for finding in &mut all {
            let seen = self.seen.get(&(finding.code, finding.subject.clone()));
            let observed_ms = seen.map_or(0, |(first_ms, _)| now_ms.saturating_sub(*first_ms));
            finding.lasted_ms = finding.lasted_ms.max(observed_ms);
        }
        let (findings, pending) = all
            .into_iter()
            .partition(|finding| finding.code.counts_at_once() || finding.lasted_ms >= COUNTS_AFTER_MS);
        Diagnosis {
            headline: facts.headline(),
            findings,
            pending,
            unchecked: rules::unchecked(&facts),
            facts,
        }
    }
}
