//! Counts faults that are too short to be findings: outages of other members, and lost leaderships.

use oarlock_findings::{ClusterFacts, HISTORY_MS};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Time for which a member must be silent to have an outage. A single late answer is none.
const OUTAGE_AFTER: Duration = Duration::from_millis(1_900);
const HISTORY: Duration = Duration::from_millis(HISTORY_MS);

/// Faults that this member has seen since its start, and within [`HISTORY_MS`].
#[derive(Default)]
pub(super) struct RecentFaults {
    /// Members that ran after their last outage, each with the time at which it was first missed.
    missed_since: BTreeMap<u64, Option<Instant>>,
    /// Time and member of each outage.
    outages: Vec<(Instant, u64)>,
    /// Term in which this member led at the last survey.
    led_term: Option<u64>,
    lost_leaderships: Vec<Instant>,
}

impl RecentFaults {
    /// Notes the result of a survey. `led_term` is the current term, if this member leads.
    pub(super) fn observe(&mut self, facts: &ClusterFacts, led_term: Option<u64>, now: Instant) {
        if self.led_term.is_some() && self.led_term != led_term {
            self.lost_leaderships.push(now);
        }
        self.led_term = led_term;
        for member in &facts.members {
            if facts.is_running(member) {
                self.missed_since.insert(member.id, None);
            } else if let Some(since) = self.missed_since.get_mut(&member.id) {
                let silence = now - *since.get_or_insert(now);
                // A member that is cut off must not blame the others.
                if silence >= OUTAGE_AFTER && facts.is_available() {
                    self.missed_since.remove(&member.id);
                    self.outages.push((now, member.id));
                }
            }
        }
        self.outages.retain(|(time, _)| now - *time < HISTORY);
        self.lost_leaderships.retain(|time| now - *time < HISTORY);
    }

    /// Ids of the members that have fallen silent, once for each time.
    pub(super) fn outages(&self) -> Vec<u64> {
        self.outages.iter().map(|(_, member)| *member).collect()
    }

    pub(super) fn lost_leaderships(&self) -> u64 {
        self.lost_leaderships.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_findings::{MemberAnswer, MemberFacts, ObservedMember};

    /// Returns a cluster of three, in which the first `running` members answer, and member 1 leads.
    fn cluster(running: u64) -> ClusterFacts {
        let member = |id| {
            let facts = Box::new(MemberFacts { leader: 1, ..MemberFacts::default() });
            let answer = if id <= running {
                MemberAnswer::Facts { facts, clock_ahead_ms: 0 }
            } else {
                MemberAnswer::default()
            };
            ObservedMember { id, is_voter: true, answer, ..ObservedMember::default() }
        };
        ClusterFacts { members: (1..=3).map(member).collect(), ..ClusterFacts::default() }
    }

    /// Returns the outages after surveys that are a second apart, each with this number of running members.
    fn outages(surveys: &[u64]) -> Vec<u64> {
        let mut faults = RecentFaults::default();
        let begun = Instant::now();
        for (second, running) in (0..).zip(surveys) {
            faults.observe(&cluster(*running), None, begun + Duration::from_secs(second));
        }
        faults.outages()
    }

    #[test]
    fn an_outage_counts_once_and_only_beside_a_working_cluster() {
        assert_eq!(outages(&[3, 2, 2, 2, 2, 2, 2, 2, 3, 2, 2, 2]), [3, 3]);
        assert_eq!(outages(&[3, 2, 2, 3, 2, 3]), [0; 0], "late answers");
        assert_eq!(outages(&[2, 2, 2, 2, 3]), [0; 0], "a member that starts late");
        assert_eq!(outages(&[3, 1, 1, 1, 1, 3]), [0; 0], "the observer was cut off");
    }

    #[test]
    fn lost_leaderships_are_counted_and_forgotten() {
        let mut faults = RecentFaults::default();
        let now = Instant::now();
        for led_term in [None, Some(2), Some(2), Some(4), None, None] {
            faults.observe(&cluster(3), led_term, now);
        }
        assert_eq!(faults.lost_leaderships(), 2);
        faults.observe(&cluster(3), None, now + HISTORY);
        assert_eq!(faults.lost_leaderships(), 0);
    }
}
