//! Deadlines of requests.

use crate::core::io::Now;

/// Deadline of a request, and its timeout.
#[derive(Clone, Copy, Debug)]
pub struct TimeLimit {
    /// Microseconds on the monotonic clock at which the request is refused.
    pub deadline_us: u64,
    /// Milliseconds from the request's arrival until the deadline.
    pub timeout_ms: u64,
}

impl TimeLimit {
    /// Creates the limit of a request that arrives now.
    pub fn new(now: Now, timeout_ms: u64) -> Self {
        Self { deadline_us: now.mono_us + timeout_ms * 1_000, timeout_ms }
    }

    /// Returns true if the deadline has passed.
    pub fn is_over(&self, now_us: u64) -> bool {
        self.deadline_us <= now_us
    }

    /// Extends the deadline by the last `us` microseconds, or by the part of them since the request arrived.
    pub fn postpone(&mut self, us: u64, now_us: u64) {
        let latest_us = now_us + self.timeout_ms * 1_000;
        self.deadline_us += us.min(latest_us.saturating_sub(self.deadline_us));
    }

    /// Time for which the request has waited, in milliseconds.
    pub fn waited_ms(&self, now_us: u64) -> u64 {
        let left_ms = self.deadline_us.saturating_sub(now_us) / 1_000;
        self.timeout_ms.saturating_sub(left_ms)
    }
}
