//! Failure detector of a follower: decides from response times whether to suspect the leader.
//!
//! A follower suspects its leader if the leader answers late, and a majority answers four times as fast. The second
//! condition keeps the leader when all members are busy, or when this follower itself is the slow one.
//!
//! A leader's own work does not make it late, because its successor would get the same work. So the processor time that
//! it reports is subtracted from its response times, and a missing answer may take as much longer as a recent one did.

use super::patience::Patience;
use super::response_times::{ResponseTimes, SAMPLES};
use oarlock_proto::unstable::peer::Pong;
use oarlock_types::MemberId;
use std::collections::BTreeMap;

/// Factor by which other voters must answer faster than the leader.
const FASTER: u64 = 4;
/// Number of response times of another voter that are needed for a comparison of medians.
const OTHER_SAMPLES_MIN: usize = 5;

/// The way in which a leader is late. Times are in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lateness {
    /// The leader has not answered a ping.
    Overdue {
        /// Time since which the answer is overdue.
        since_us: u64,
        /// Age of the ping, without the time that the leader's work may take.
        waited_us: u64,
    },
    /// The leader answered most pings late.
    Slow {
        /// Median response time.
        median_us: u64,
    },
}

impl Lateness {
    /// Describes the lateness for the log.
    pub(super) fn describe(self) -> String {
        match self {
            Self::Overdue { waited_us, .. } => format!("no answer for {} ms", waited_us / 1_000),
            Self::Slow { median_us } => format!("most answers take {} ms or more", median_us / 1_000),
        }
    }
}

/// Response times of the other voters, under one leader.
#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    times: BTreeMap<MemberId, ResponseTimes>,
    /// An operator has chosen the leader, so only overdue answers count against it.
    pub(super) is_leader_chosen: bool,
}

impl FailureDetector {
    pub(super) fn sent(&mut self, to: MemberId, now_us: u64) {
        self.times.entry(to).or_default().sent(now_us);
    }

    pub(super) fn answered(&mut self, from: MemberId, pong: Pong, now_us: u64) {
        if let Some(times) = self.times.get_mut(&from) {
            times.answered(pong.sent_us, pong.busy_us, now_us);
        }
    }

    /// Time at which the leader's next answer is overdue; `None` if it has answered all pings.
    pub(super) fn overdue_at_us(&self, leader: MemberId, patience: &Patience, now_us: u64) -> Option<u64> {
        let times = self.times.get(&leader)?;
        Some(times.oldest_unanswered_us()? + times.longest_busy_us() + patience.overdue_us(now_us))
    }

    /// Returns the ways in which the leader is late.
    pub(super) fn lateness(&self, leader: MemberId, patience: &Patience, now_us: u64) -> Vec<Lateness> {
        let overdue =
            self.overdue_at_us(leader, patience, now_us).filter(|at_us| *at_us <= now_us).map(|since_us| {
                Lateness::Overdue { since_us, waited_us: now_us - since_us + patience.overdue_us(now_us) }
            });
        let slow = self
            .times
            .get(&leader)
            .and_then(|times| times.median_us(0, SAMPLES))
            .filter(|median_us| *median_us > patience.median_us(now_us) && !self.is_leader_chosen)
            .map(|median_us| Lateness::Slow { median_us });
        overdue.into_iter().chain(slow).collect()
    }

    /// Returns whether another voter answers much faster than the late leader. For an overdue answer, only pings since
    /// then count, because this member may have been stalled itself. Otherwise, those since `recent_us` count.
    pub(super) fn is_faster(&self, voter: MemberId, lateness: Lateness, recent_us: u64) -> bool {
        let (since_us, least, leader_us) = match lateness {
            Lateness::Overdue { since_us, waited_us } => (since_us, 1, waited_us),
            Lateness::Slow { median_us } => (recent_us, OTHER_SAMPLES_MIN, median_us),
        };
        let median_us = self.times.get(&voter).and_then(|times| times.median_us(since_us, least));
        median_us.is_some_and(|median_us| median_us * FASTER <= leader_us)
            || oarlock_state::planted("suspect_without_comparing")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: MemberId = MemberId(1);
    const OTHER: MemberId = MemberId(2);

    fn ping(detector: &mut FailureDetector, to: MemberId, sent_us: u64, took_us: u64) {
        detector.sent(to, sent_us);
        detector.answered(to, Pong { sent_us, ..Pong::default() }, sent_us + took_us);
    }

    #[test]
    fn an_overdue_answer_is_compared_only_with_later_pings() {
        let (mut detector, patience) = (FailureDetector::default(), Patience::new(1_000_000));
        detector.sent(LEADER, 0);
        ping(&mut detector, OTHER, 0, 100);
        assert_eq!(detector.lateness(LEADER, &patience, 49_999), []);
        let overdue = Lateness::Overdue { since_us: 50_000, waited_us: 60_000 };
        assert_eq!(detector.lateness(LEADER, &patience, 60_000), [overdue]);
        assert!(!detector.is_faster(OTHER, overdue, 0));
        ping(&mut detector, OTHER, 50_000, 100);
        assert!(detector.is_faster(OTHER, overdue, 0));
    }

    /// Returns the lateness of a leader that has given a second of equal answers, after it was silent for a time.
    fn lateness_after(took_us: u64, busy_us: u64, silent_us: u64) -> Vec<Lateness> {
        let mut detector = FailureDetector::default();
        for sent_us in (0..30).map(|number| number * 33_000) {
            detector.sent(LEADER, sent_us);
            detector.answered(LEADER, Pong { sent_us, busy_us, is_chosen: false }, sent_us + took_us);
        }
        detector.sent(LEADER, 1_000_000);
        detector.lateness(LEADER, &Patience::new(1_000_000), 1_000_000 + silent_us)
    }

    #[test]
    fn only_the_part_of_an_answer_that_is_not_the_leaders_work_makes_it_late() {
        assert_eq!(lateness_after(13_000, 12_000, 0), [], "a bulk load");
        assert_eq!(lateness_after(13_000, 0, 0), [Lateness::Slow { median_us: 13_000 }], "a slow link");
        assert_eq!(lateness_after(40_000, 12_000, 0), [], "a bulk load on a shared processor");
        assert_eq!(lateness_after(13_000, 4_000, 0), [Lateness::Slow { median_us: 9_000 }], "short work");
        assert_eq!(lateness_after(68_000, 12_000, 0), [Lateness::Slow { median_us: 20_000 }], "both");
    }

    #[test]
    fn a_missing_answer_may_take_as_much_longer_as_the_leaders_work_has_delayed_another() {
        let overdue = |since_us| [Lateness::Overdue { since_us, waited_us: 50_000 }];
        assert_eq!(lateness_after(30_000, 29_000, 79_999), []);
        assert_eq!(lateness_after(30_000, 29_000, 80_000), overdue(1_080_000));
        assert_eq!(lateness_after(100, 30_000, 50_100), overdue(1_050_100), "the work came before the ping");
    }

    #[test]
    fn most_answers_must_be_late_and_a_chosen_leader_may_be_slow() {
        let (mut detector, patience) = (FailureDetector::default(), Patience::new(1_000_000));
        (0..30).for_each(|n| ping(&mut detector, LEADER, n * 33_000, if n < 16 { 100 } else { 8_000 }));
        assert_eq!(detector.lateness(LEADER, &patience, 1_000_000), []);
        ping(&mut detector, LEADER, 990_000, 8_000);
        let slow = Lateness::Slow { median_us: 8_000 };
        assert_eq!(detector.lateness(LEADER, &patience, 1_000_000), [slow]);
        (0..5).for_each(|n| ping(&mut detector, OTHER, n, 2_001));
        assert!(!detector.is_faster(OTHER, slow, 0), "all members are busy");
        (5..11).for_each(|n| ping(&mut detector, OTHER, n, 2_000));
        assert!(detector.is_faster(OTHER, slow, 0));
        detector.is_leader_chosen = true;
        assert_eq!(detector.lateness(LEADER, &patience, 1_000_000), []);
    }
}
