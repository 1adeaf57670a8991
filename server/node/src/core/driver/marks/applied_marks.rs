//! The decision whether a member is current, from the marks that it has received and applied.

use crate::core::availability::mark_lifetime_us;
use std::collections::VecDeque;

/// Election timeouts for which heavy entries and a lagging majority excuse a member that lacks a mark.
const EXCUSED_TIMEOUTS: u64 = 30;

/// Marks that this member has received. It has a clock of its own, which counts microseconds while the member runs.
#[derive(Debug)]
pub(super) struct AppliedMarks {
    election_us: u64,
    now_us: u64,
    /// The highest mark so far. It never falls, although a new leader may know only a lower one.
    mark: u64,
    /// Marks that are not applied yet, each with the time of its request. Both rise from front to back.
    unapplied: VecDeque<(u64, u64)>,
    /// Time of the request for the last mark that is applied. A process begins as if it had one.
    current_as_of_us: u64,
    /// Time before which a member that was too slow does not return.
    returns_us: u64,
    /// Time for which the clock has stood still since the member last had all marks.
    excused_us: u64,
}

impl AppliedMarks {
    pub(super) fn new(election_us: u64) -> Self {
        Self {
            election_us,
            now_us: 0,
            mark: 0,
            unapplied: VecDeque::new(),
            current_as_of_us: 0,
            returns_us: 0,
            excused_us: 0,
        }
    }

    pub(super) fn now_us(&self) -> u64 {
        self.now_us
    }

    pub(super) fn mark(&self) -> u64 {
        self.mark
    }

    /// Advances the clock.
    pub(super) fn pass(&mut self, step_us: u64) {
        self.now_us += step_us;
    }

    /// Advances the clock, unless a mark is not applied yet. For times in which that says little about the member's
    /// health: members need different times for a heavy entry, and members that all lag overtake each other.
    pub(super) fn pass_excused(&mut self, step_us: u64) {
        if self.unapplied.is_empty() || self.excused_us >= EXCUSED_TIMEOUTS * self.election_us {
            self.pass(step_us);
        } else {
            self.excused_us += step_us;
        }
    }

    /// Raises the mark to `index`, if that is higher. Returns the mark.
    pub(super) fn raise(&mut self, index: u64) -> u64 {
        self.mark = self.mark.max(index);
        self.mark
    }

    /// Records the reply to the request of the time `asked_us`.
    pub(super) fn add(&mut self, asked_us: u64, mark: u64) {
        let mark = self.raise(mark);
        let newest_us = self.unapplied.back().map_or(self.current_as_of_us, |(asked_us, _)| *asked_us);
        if asked_us > newest_us {
            self.unapplied.push_back((asked_us, mark));
        }
    }

    /// Makes the member current as of now, because the rule does not apply to it.
    pub(super) fn renew(&mut self) {
        self.unapplied.clear();
        self.current_as_of_us = self.now_us;
        self.returns_us = 0;
    }

    /// Returns true if a member with this applied index is current. Must be called at each tick.
    pub(super) fn is_current(&mut self, applied: u64) -> bool {
        while let Some((asked_us, _)) = self.unapplied.pop_front_if(|(_, mark)| *mark <= applied) {
            self.current_as_of_us = asked_us;
        }
        if self.unapplied.is_empty() {
            self.excused_us = 0;
        }

        let lifetime_us = mark_lifetime_us(self.election_us);
        if self.now_us < self.current_as_of_us + lifetime_us {
            return self.now_us >= self.returns_us;
        }

        // A member that had a mark and was too slow may be near the limit, and would come and go. It must keep up for a
        // while first. A member that only lacked replies returns with the first mark that it has applied.
        if self.unapplied.front().is_some_and(|(asked_us, _)| self.now_us >= asked_us + self.election_us) {
            self.returns_us = self.now_us + lifetime_us;
        }
        self.unapplied.retain(|(asked_us, _)| self.now_us < asked_us + lifetime_us);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

    /// Runs for `seconds` in steps of half a second. In each, the member gets the next mark, and has applied all but
    /// the last `lag` ones. Returns whether it was current after each step.
    fn run(marks: &mut AppliedMarks, seconds: u64, lag: u64) -> Vec<bool> {
        let step = |_| {
            marks.pass(SECOND_US / 2);
            marks.add(marks.now_us(), marks.mark() + 1);
            marks.is_current(marks.mark().saturating_sub(lag))
        };
        (0..2 * seconds).map(step).collect()
    }

    #[test]
    fn a_lag_below_three_timeouts_is_tolerated() {
        assert_eq!(run(&mut AppliedMarks::new(SECOND_US), 20, 5), [true; 40]);
    }

    #[test]
    fn a_member_that_was_too_slow_must_keep_up_for_three_timeouts() {
        let mut marks = AppliedMarks::new(SECOND_US);
        assert_eq!(run(&mut marks, 4, 100), [true, true, true, true, true, false, false, false]);
        assert_eq!(run(&mut marks, 4, 0), [false, false, false, false, false, true, true, true]);
    }

    #[test]
    fn a_member_that_had_no_replies_returns_with_its_first_applied_mark() {
        let mut marks = AppliedMarks::new(SECOND_US);
        marks.pass(60 * SECOND_US);
        assert!(!marks.is_current(0));
        marks.add(marks.now_us(), 7);
        assert!(!marks.is_current(6));
        assert!(marks.is_current(7));
    }

    #[test]
    fn a_late_reply_counts_from_its_request() {
        let mut marks = AppliedMarks::new(SECOND_US);
        marks.pass(10 * SECOND_US);
        marks.add(7 * SECOND_US, 1);
        assert!(!marks.is_current(1));
    }

    #[test]
    fn a_lower_mark_of_a_new_leader_does_not_help() {
        let mut marks = AppliedMarks::new(SECOND_US);
        run(&mut marks, 4, 100);
        marks.pass(60 * SECOND_US);
        marks.add(marks.now_us(), 0);
        assert!(!marks.is_current(0));
    }

    #[test]
    fn short_election_timeouts_leave_three_seconds() {
        let mut marks = AppliedMarks::new(SECOND_US / 10);
        marks.pass(3 * SECOND_US - 1);
        assert!(marks.is_current(0));
    }

    #[test]
    fn heavy_entries_excuse_thirty_timeouts_of_lag_but_no_silence() {
        for (mark, current_seconds) in [(Some(1), 31), (None, 1)] {
            let mut marks = AppliedMarks::new(SECOND_US);
            marks.pass(SECOND_US);
            if let Some(mark) = mark {
                marks.add(marks.now_us(), mark);
            }
            let is_current = |_: &u64| {
                marks.pass_excused(SECOND_US);
                marks.is_current(0)
            };
            assert_eq!((0..100).take_while(is_current).count(), current_seconds);
        }
    }

    #[test]
    fn the_marks_of_a_stuck_member_take_bounded_memory() {
        let mut marks = AppliedMarks::new(SECOND_US);
        run(&mut marks, 1_000, u64::MAX);
        assert_eq!(marks.unapplied.len(), 6);
    }
}
