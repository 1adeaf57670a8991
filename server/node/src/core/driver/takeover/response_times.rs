//! Times that one member took to answer pings.

use std::collections::VecDeque;

/// Number of response times that are kept: those of one election timeout.
pub(super) const SAMPLES: usize = 30;
/// Limit on the pings that are remembered as unanswered.
const UNANSWERED_MAX: usize = 64;
/// Processor time from which work outlasts a time slice of the system, and so shares its processor with other threads.
const LONG_WORK_US: u64 = 5_000;
/// Factor by which such work may take longer than its processor time. It would take as long at a successor.
const LONG_WORK_FACTOR: u64 = 4;

/// An answered ping. Times are microseconds on this member's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Sample {
    sent_us: u64,
    /// Response time without `busy_us`.
    took_us: u64,
    /// Part of the response time that the member has spent on its own work.
    busy_us: u64,
}

/// Answered and unanswered pings to one member, oldest first.
#[derive(Debug, Default)]
pub(super) struct ResponseTimes {
    unanswered: VecDeque<u64>,
    samples: VecDeque<Sample>,
}

impl ResponseTimes {
    pub(super) fn sent(&mut self, now_us: u64) {
        if self.unanswered.len() == UNANSWERED_MAX {
            // The oldest ping stays, because it shows since when the member is silent.
            self.unanswered.remove(1);
        }
        self.unanswered.push_back(now_us);
    }

    /// Records the answer to the ping of `sent_us`. Messages arrive in order, so earlier pings count as lost. Ignores
    /// answers to unknown pings, such as those of an earlier process.
    pub(super) fn answered(&mut self, sent_us: u64, busy_us: u64, now_us: u64) {
        let Some(position) = self.unanswered.iter().position(|sent| *sent == sent_us) else { return };
        self.unanswered.drain(..=position);
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        // Some of the reported work may have been done before the ping arrived.
        let total_us = now_us.saturating_sub(sent_us);
        let factor = if busy_us >= LONG_WORK_US { LONG_WORK_FACTOR } else { 1 };
        let busy_us = busy_us.saturating_mul(factor).min(total_us);
        self.samples.push_back(Sample { sent_us, took_us: total_us - busy_us, busy_us });
    }

    /// Longest time for which the member's own work has delayed one of the kept answers.
    pub(super) fn longest_busy_us(&self) -> u64 {
        self.samples.iter().map(|sample| sample.busy_us).max().unwrap_or(0)
    }

    /// Time at which the oldest unanswered ping was sent.
    pub(super) fn oldest_unanswered_us(&self) -> Option<u64> {
        self.unanswered.front().copied()
    }

    /// Median response time of the pings since `since_us`; `None` if fewer than `least` of them were answered.
    pub(super) fn median_us(&self, since_us: u64, least: usize) -> Option<u64> {
        let recent = self.samples.iter().filter(|sample| sample.sent_us >= since_us);
        let mut times: Vec<u64> = recent.map(|sample| sample.took_us).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().filter(|_| times.len() >= least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_ends_the_wait_for_earlier_pings() {
        let mut times = ResponseTimes::default();
        [10, 20, 30].into_iter().for_each(|now_us| times.sent(now_us));
        times.answered(15, 0, 31);
        assert_eq!((times.oldest_unanswered_us(), times.median_us(0, 1)), (Some(10), None), "never sent");
        times.answered(20, 0, 32);
        assert_eq!((times.oldest_unanswered_us(), times.median_us(0, 1)), (Some(30), Some(12)));
        assert_eq!((times.median_us(0, 2), times.median_us(21, 1)), (None, None));
    }

    #[test]
    fn a_silent_member_takes_limited_memory() {
        let mut times = ResponseTimes::default();
        (1..=1000).for_each(|now_us| times.sent(now_us));
        assert_eq!((times.oldest_unanswered_us(), times.unanswered.len()), (Some(1), UNANSWERED_MAX));
        times.answered(1000, 0, 1001);
        assert_eq!(times.oldest_unanswered_us(), None);
    }
}
