//! Compares what clients were told with the keys that exist after a failover, and with what operators were told.

use super::clients::AcknowledgedWrite;
use super::findings::SiteFindings;
use super::testbed::{FailoverSummary, ListedLoss};
use std::collections::{HashMap, HashSet};
use std::time::Instant;

/// Observations of one failover.
pub(super) struct FailoverEvidence {
    pub(super) summary: FailoverSummary,
    pub(super) writes: Vec<AcknowledgedWrite>,
    /// Keys that exist afterwards, with the revisions of their last changes.
    pub(super) present: HashMap<String, u64>,
    /// Output of `site lost`, for the keys of the writers.
    pub(super) listed: HashSet<ListedLoss>,
    /// Highest revision that a status has called covered before the failover.
    pub(super) covered_revision: u64,
    /// Time before which every write must be kept, according to the lags that were reported.
    pub(super) promised_until: Option<Instant>,
}

impl FailoverEvidence {
    fn is_present(&self, key: &str, revision: u64) -> bool {
        self.present.get(key) == Some(&revision)
    }

    /// Returns whether the failover has said that it keeps a revision.
    fn is_said_kept(&self, revision: u64) -> bool {
        revision <= self.summary.kept_revision || revision >= self.summary.first_revision
    }

    /// Returns the writes that clients were told of, and that are not there.
    pub(super) fn lost(&self) -> impl Iterator<Item = &AcknowledgedWrite> {
        self.writes.iter().filter(|write| !self.is_present(&write.key, write.revision))
    }
}

/// Sums and violations of all failovers of a measurement.
#[derive(Default)]
pub(super) struct LossAudit {
    acknowledged: usize,
    covered: usize,
    lost: usize,
    /// Listed writes whose answer never reached their client.
    listed_unanswered: usize,
    covered_lost: Vec<String>,
    older_than_lag: Vec<String>,
    against_summary: Vec<String>,
    unlisted: Vec<String>,
    wrongly_listed: Vec<String>,
}

impl LossAudit {
    pub(super) fn add(&mut self, evidence: &FailoverEvidence) {
        let describe = |key: &str, revision: u64| {
            format!(
                "{key} of revision {revision}, with {} as the last kept one",
                evidence.summary.kept_revision
            )
        };
        let mut unexplained = evidence.listed.clone();
        for write in &evidence.writes {
            let AcknowledgedWrite { key, revision, .. } = write.clone();
            let is_lost = !evidence.is_present(&key, revision);
            let is_covered = write.is_covered || revision <= evidence.covered_revision;
            let is_promised = evidence.promised_until.is_some_and(|until| write.at < until);
            let is_listed = unexplained.remove(&ListedLoss { key, revision });
            self.acknowledged += 1;
            self.covered += usize::from(write.is_covered);
            self.lost += usize::from(is_lost);
            for (is_violated, violations) in [
                (is_lost && is_covered, &mut self.covered_lost),
                (is_lost && is_promised, &mut self.older_than_lag),
                (is_lost == evidence.is_said_kept(revision), &mut self.against_summary),
                (is_lost && !is_listed, &mut self.unlisted),
                (is_listed && !is_lost, &mut self.wrongly_listed),
            ] {
                violations.extend(is_violated.then(|| describe(&write.key, revision)));
            }
        }
        for ListedLoss { key, revision } in unexplained {
            if evidence.is_said_kept(revision) || evidence.is_present(&key, revision) {
                self.wrongly_listed.push(describe(&key, revision));
            } else {
                self.listed_unanswered += 1;
            }
        }
    }

    /// Reports the promises of covered writes and of the lag, which hold when the leading site is lost.
    pub(super) fn report_promises(&self, findings: &mut SiteFindings) {
        findings.figure("writes that waited until they were covered", self.covered);
        findings.check("covered writes lost", &self.covered_lost);
        findings.check("lost writes older than the reported lag", &self.older_than_lag);
    }

    pub(super) fn report_losses(&self, findings: &mut SiteFindings) {
        findings.figure("acknowledged writes", self.acknowledged);
        findings.figure("of these, lost", self.lost);
        findings
            .check("writes kept or lost contrary to the output of `site failover`", &self.against_summary);
        findings.check("lost writes that `site lost` does not list", &self.unlisted);
        findings.check("kept writes that `site lost` lists", &self.wrongly_listed);
        findings.figure("listed writes whose answer no client got", self.listed_unanswered);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn loss(revision: u64) -> ListedLoss {
        ListedLoss { key: format!("/{revision}"), revision }
    }

    /// Returns the numbers of violations after `change` to a sound failover. That one keeps revision 2, loses 3 and 4,
    /// and goes on at 100. Write 4 was not answered, and write n is of second n.
    fn violations(change: impl FnOnce(&mut FailoverEvidence)) -> [usize; 5] {
        let zero = Instant::now();
        let write = |revision| {
            let at = zero + Duration::from_secs(revision);
            AcknowledgedWrite { key: loss(revision).key, revision, at, is_covered: revision == 1 }
        };
        let mut evidence = FailoverEvidence {
            summary: FailoverSummary { first_revision: 100, kept_revision: 2, lag_ms: None },
            writes: [1, 2, 3, 101].map(write).into(),
            present: [1, 2, 101].map(|revision| (loss(revision).key, revision)).into(),
            listed: [3, 4].map(loss).into(),
            covered_revision: 0,
            promised_until: Some(zero),
        };
        change(&mut evidence);
        let mut audit = LossAudit::default();
        audit.add(&evidence);
        [
            audit.covered_lost,
            audit.older_than_lag,
            audit.against_summary,
            audit.unlisted,
            audit.wrongly_listed,
        ]
        .map(|violations| violations.len())
    }

    #[test]
    fn each_broken_promise_is_found_and_a_sound_failover_breaks_none() {
        assert_eq!(violations(|_| ()), [0; 5]);
        assert_eq!(violations(|seen| seen.writes[2].is_covered = true), [1, 0, 0, 0, 0]);
        assert_eq!(violations(|seen| seen.covered_revision = 3), [1, 0, 0, 0, 0]);
        assert_eq!(violations(|seen| seen.promised_until = Some(seen.writes[3].at)), [0, 1, 0, 0, 0]);
        assert_eq!(violations(|seen| seen.summary.kept_revision = 1), [0, 0, 1, 0, 0]);
        assert_eq!(violations(|seen| seen.present.retain(|key, _| key != "/101")), [0, 0, 1, 1, 0]);
        assert_eq!(violations(|seen| seen.listed.clear()), [0, 0, 0, 1, 0]);
        assert_eq!(violations(|seen| seen.listed.extend([loss(2), loss(0)])), [0, 0, 0, 0, 2]);
    }
}
