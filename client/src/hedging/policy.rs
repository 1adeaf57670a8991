//! Policy of hedged requests: when a second member is asked, and when the first one is left. It reads no clock.

use std::time::Duration;
use tokio::time::Instant;

/// Shortest time after which a second member is asked.
pub(crate) const DELAY_MIN: Duration = Duration::from_millis(10);
/// Number of response times that are kept.
const SAMPLES: usize = 100;
/// Number of calls that pay for one hedged request.
const CALLS_PER_HEDGE: usize = 20;
/// Number of hedged requests that can be saved up, so that a member that stops can lose several at once.
const BURST_MAX: usize = 10;
/// Number of calls without a hedged request after which one is sent early, as a trial.
const CALLS_PER_TRIAL: usize = 100;
/// Number of losses in a row after which a member is left.
pub(crate) const LOSSES_MAX: u32 = 3;
/// Period in which at most two members are left. Each move restarts streams, and on an overloaded cluster every member
/// loses now and then.
const TWO_MOVES: Duration = Duration::from_secs(2);

/// Response times, budget and losses of the member in use.
pub(crate) struct HedgePolicy {
    /// Ring of the latest response times, in microseconds.
    samples: [u32; SAMPLES],
    /// Number of response times that were ever recorded.
    recorded: usize,
    /// Calls that have not paid for a hedged request yet.
    budget: usize,
    calls_since_hedge: usize,
    losses_in_a_row: u32,
    /// Times of the last two moves, the older one first.
    moves: [Option<Instant>; 2],
}

impl HedgePolicy {
    pub(crate) const fn new() -> Self {
        Self {
            samples: [0; SAMPLES],
            recorded: 0,
            budget: 0,
            calls_since_hedge: 0,
            losses_in_a_row: 0,
            moves: [None; 2],
        }
    }

    /// Records that calls begin.
    pub(crate) fn note_calls(&mut self, count: usize) {
        self.budget = (self.budget + count).min(BURST_MAX * CALLS_PER_HEDGE);
        self.calls_since_hedge = self.calls_since_hedge.saturating_add(count);
    }

    /// Records how long the member in use took for a call. A fast response ends its series of losses.
    pub(crate) fn note_response(&mut self, took: Duration) {
        if self.losses_in_a_row > 0 && took <= self.trial_delay() {
            self.losses_in_a_row = 0;
        }
        self.samples[self.recorded % SAMPLES] = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        self.recorded = self.recorded.wrapping_add(1);
    }

    /// Returns the time after which a call that has already taken [`DELAY_MIN`] is hedged, counted from its start.
    ///
    /// That is usually the 99th percentile. But a member that is always slow is rarely slower than its own percentile,
    /// and would never lose. So a trial is made from time to time, and after each loss.
    pub(crate) fn next_delay(&mut self) -> Duration {
        if self.losses_in_a_row > 0 || self.calls_since_hedge >= CALLS_PER_TRIAL {
            self.calls_since_hedge = 0;
            return self.trial_delay();
        }
        self.percentile(99).max(DELAY_MIN)
    }

    /// Returns the delay with which a second member wins only if it is about twice as fast as the first usually is.
    pub(crate) fn trial_delay(&self) -> Duration {
        (self.percentile(50) / 2).max(DELAY_MIN)
    }

    fn percentile(&self, percent: usize) -> Duration {
        let mut samples = self.samples;
        let known = &mut samples[..self.recorded.min(SAMPLES)];
        let Some(rank) = (known.len() * percent).div_ceil(100).checked_sub(1) else { return Duration::ZERO };
        Duration::from_micros((*known.select_nth_unstable(rank).1).into())
    }

    /// Takes one hedged request from the budget. Returns false if none may be sent.
    pub(crate) fn try_hedge(&mut self) -> bool {
        // The first calls of a client may begin all at once, before anything is known about the member.
        let is_allowed = self.budget >= CALLS_PER_HEDGE && self.recorded >= CALLS_PER_HEDGE;
        if is_allowed {
            self.budget -= CALLS_PER_HEDGE;
            self.calls_since_hedge = 0;
        }
        is_allowed
    }

    /// Records that the member in use responded before the second one.
    pub(crate) fn note_win(&mut self) {
        self.losses_in_a_row = 0;
    }

    /// Records that the second member responded first. Returns whether the member in use must be left.
    pub(crate) fn note_loss(&mut self, now: Instant) -> bool {
        self.losses_in_a_row = self.losses_in_a_row.saturating_add(1);
        self.losses_in_a_row >= LOSSES_MAX && self.try_move(now)
    }

    /// Records a move to another member. Returns false if there were too many lately.
    pub(crate) fn try_move(&mut self, now: Instant) -> bool {
        let is_allowed = self.moves[0].is_none_or(|older| now.duration_since(older) >= TWO_MOVES);
        if is_allowed {
            self.moves = [self.moves[1], Some(now)];
            self.note_other_member();
        }
        is_allowed
    }

    /// Records that another member is used from now on, which has not lost yet.
    pub(crate) fn note_other_member(&mut self) {
        self.losses_in_a_row = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Returns a policy after calls that took these milliseconds. No trial is due.
    fn after(times: impl IntoIterator<Item = u64>) -> HedgePolicy {
        let mut policy = HedgePolicy::new();
        for took in times {
            policy.note_calls(1);
            policy.note_response(ms(took));
        }
        policy.calls_since_hedge = 0;
        policy
    }

    /// Makes calls one after the other, which take `first` at the member in use and `second` at the other one. Returns
    /// the number of hedged calls, and the number of calls after which the member was left.
    fn run(
        policy: &mut HedgePolicy,
        calls: usize,
        first: Duration,
        second: Duration,
    ) -> (usize, Option<usize>) {
        let (mut hedged, now) = (0, Instant::now());
        for call in 1..=calls {
            policy.note_calls(1);
            let delay = if first > DELAY_MIN { policy.next_delay() } else { DELAY_MIN };
            if first > delay && policy.try_hedge() {
                hedged += 1;
                if delay + second < first {
                    if policy.note_loss(now) {
                        return (hedged, Some(call));
                    }
                    continue;
                }
                policy.note_win();
            }
            policy.note_response(first);
        }
        (hedged, None)
    }

    #[test]
    fn the_delay_is_longer_than_99_of_the_last_100_calls() {
        assert_eq!(after(101..=200).next_delay(), ms(199));
        assert_eq!(
            after([5_000; 50].into_iter().chain(101..=200)).next_delay(),
            ms(199),
            "older ones are gone"
        );
        assert_eq!(after(1..=30).next_delay(), ms(30));
        assert_eq!(after([1; 99].into_iter().chain([9_000])).next_delay(), DELAY_MIN);
        assert_eq!(after([]).next_delay(), DELAY_MIN);
    }

    #[test]
    fn at_most_one_call_in_20_is_hedged() {
        let mut policy = after([1; 19]);
        policy.note_calls(1_000);
        assert!(!policy.try_hedge(), "too little is known");
        let mut policy = after([1; 10_000]);
        assert_eq!((0..100).filter(|_| policy.try_hedge()).count(), BURST_MAX);
        let mut call = || {
            policy.note_calls(1);
            policy.try_hedge()
        };
        assert_eq!((0..1_000).filter(|_| call()).count(), 50);
    }

    #[test]
    fn a_member_that_becomes_slow_is_left_after_three_calls() {
        assert_eq!(run(&mut after([1; 100]), 1_000, ms(200), ms(1)), (3, Some(3)));
    }

    #[test]
    fn a_member_that_was_always_slow_is_left_after_a_trial() {
        assert_eq!(run(&mut HedgePolicy::new(), 1_000, ms(200), ms(1)), (3, Some(102)));
    }

    #[test]
    fn if_all_members_are_slow_one_call_in_100_is_hedged_and_none_is_left() {
        assert_eq!(run(&mut HedgePolicy::new(), 10_000, ms(200), ms(150)), (100, None));
        assert_eq!(run(&mut HedgePolicy::new(), 10_000, ms(9), ms(1)), (0, None));
    }

    #[test]
    fn a_win_or_a_fast_response_ends_a_series_of_losses() {
        let now = Instant::now();
        let is_left = |between: fn(&mut HedgePolicy)| {
            let mut policy = after([1; 100]);
            assert!(!policy.note_loss(now) && !policy.note_loss(now));
            between(&mut policy);
            policy.note_loss(now)
        };
        assert!(!is_left(HedgePolicy::note_win));
        assert!(!is_left(HedgePolicy::note_other_member));
        assert!(!is_left(|policy| policy.note_response(ms(2))));
        assert!(is_left(|policy| policy.note_response(ms(200))));
    }

    #[test]
    fn at_most_two_members_are_left_in_two_seconds() {
        let (mut policy, start) = (HedgePolicy::new(), Instant::now());
        let moved = [0, 100, 1_999, 2_000, 2_050, 2_100].map(|at| policy.try_move(start + ms(at)));
        assert_eq!(moved, [true, true, false, true, false, true]);
    }
}
