//! Computes percentiles and gaps from finished calls.

use super::load::Call;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Duration of something that failed. It is longer than any other, so that failures cannot improve a percentile.
pub(super) const NEVER: Duration = Duration::MAX;

/// Durations in ascending order.
pub(super) struct Durations(Vec<Duration>);

impl FromIterator<Duration> for Durations {
    fn from_iter<I: IntoIterator<Item = Duration>>(durations: I) -> Self {
        let mut sorted = Vec::from_iter(durations);
        sorted.sort_unstable();
        Self(sorted)
    }
}

impl Durations {
    /// Returns the latencies of the calls that were due in `window`, counted from when each was due.
    pub(super) fn latencies(calls: &[Call], window: &Range<Instant>) -> Self {
        let due = calls.iter().filter(|call| window.contains(&call.due));
        due.map(|call| call.succeeded.map_or(NEVER, |at| at - call.due)).collect()
    }

    /// Returns the shortest duration that `percent` of all do not exceed; [`NEVER`] if there are none.
    pub(super) fn percentile(&self, percent: usize) -> Duration {
        let rank = (self.0.len() * percent).div_ceil(100);
        self.0.get(rank.saturating_sub(1)).copied().unwrap_or(NEVER)
    }

    pub(super) fn longest(&self) -> Duration {
        self.percentile(100)
    }

    pub(super) fn count_above(&self, limit: Duration) -> usize {
        self.0.iter().filter(|duration| **duration > limit).count()
    }

    pub(super) fn failures(&self) -> usize {
        self.0.iter().filter(|duration| **duration == NEVER).count()
    }
}

/// Returns the longest time within `window` in which no call succeeded.
pub(super) fn longest_gap(calls: &[Call], window: &Range<Instant>) -> Duration {
    let successes = calls.iter().filter_map(|call| call.succeeded).filter(|at| window.contains(at));
    let mut times: Vec<Instant> = successes.chain([window.start, window.end]).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::load::CallKind;

    const MS: Duration = Duration::from_millis(1);

    /// Returns calls with these due times and times of success, and the window from 100 to 200. All are milliseconds.
    fn calls(times: &[(u32, Option<u32>)]) -> (Vec<Call>, Range<Instant>) {
        let zero = Instant::now();
        let at = |ms: u32| zero + MS * ms;
        let call = |&(due, end): &(u32, Option<u32>)| Call {
            kind: CallKind::Put,
            number: 0,
            revision: 0,
            due: at(due),
            succeeded: end.map(at),
        };
        (times.iter().map(call).collect(), at(100)..at(200))
    }

    #[test]
    fn a_percentile_is_the_nearest_rank() {
        let all: Durations = (1..=150).rev().map(|ms| MS * ms).collect();
        assert_eq!([all.percentile(50), all.percentile(99), all.longest()], [MS * 75, MS * 149, MS * 150]);
        assert_eq!(all.count_above(MS * 148), 2);
    }

    #[test]
    fn calls_count_by_their_due_time_and_failed_ones_are_the_slowest() {
        let (calls, window) = calls(&[(99, Some(150)), (100, Some(101)), (150, None), (199, Some(900))]);
        let latencies = Durations::latencies(&calls, &window);
        assert_eq!(latencies.0, [MS, MS * 701, NEVER]);
        assert_eq!(latencies.failures(), 1);
    }

    #[test]
    fn gaps_at_both_ends_of_the_window_count_and_failures_end_none() {
        let gap = |times| {
            let (calls, window) = calls(times);
            longest_gap(&calls, &window)
        };
        assert_eq!(gap(&[(0, Some(1)), (120, None), (100, Some(170))]), MS * 70);
        assert_eq!(gap(&[(100, Some(120)), (130, Some(900))]), MS * 80);
        assert_eq!(gap(&[(101, Some(190)), (102, Some(105))]), MS * 85);
    }
}
