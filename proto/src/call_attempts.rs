//! The rules by which a client repeats a write, without I/O. The client library and the simulator's clients share them.
//!
//! A call may send several *copies* of its write: retries, and hedged requests. A copy can wait for any time in the
//! network or in a paused member. So:
//!
//! 1. While a copy may have an effect, all further copies get its deadline. The cluster remembers the write's outcome
//!    until then, and rejects the write from then on. So the write happens at most once.
//! 2. While a copy may have an effect, an error of another copy does not show that nothing was done. The exception is
//!    a rejection that the cluster has stored as the write's outcome.

/// Milliseconds that a deadline allows for an estimate of the log time that is too low.
const MARGIN_MS: u64 = 5_000;
/// Limit on the milliseconds for which a call keeps its write repeatable.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

/// The undecided copies of one write, and their deadline.
#[derive(Clone, Debug, Default)]
pub struct CallAttempts {
    /// Number of copies that were sent and not refused for certain.
    undecided_copies: u32,
    /// Deadline of those copies, in log time; zero for none.
    not_after_ms: u64,
}

impl CallAttempts {
    /// Records that a copy is sent, and returns its deadline; zero for none. `log_time_ms` is the client's estimate of
    /// the cluster's log time, if the cluster has one. `time_left_ms` is the time until the call gives up.
    pub fn begin_copy(&mut self, log_time_ms: Option<u64>, time_left_ms: u64) -> u64 {
        if !self.may_have_effect() {
            let valid_for_ms = time_left_ms.min(TIMEOUT_MS_MAX) + MARGIN_MS;
            self.not_after_ms = log_time_ms.map_or(0, |now_ms| now_ms.saturating_add(valid_for_ms));
        }
        self.undecided_copies += 1;
        self.not_after_ms
    }

    /// Records that a copy certainly had no effect. A copy without an answer, or with the answer "unknown", is never
    /// reported.
    ///
    /// # Panics
    /// If more copies are refused than were sent.
    pub fn copy_refused(&mut self) {
        assert!(self.undecided_copies > 0, "only a copy that was sent can be refused");
        self.undecided_copies -= 1;
    }

    /// Returns whether some copy may have been executed, or may yet be.
    pub fn may_have_effect(&self) -> bool {
        self.undecided_copies > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_moves_only_after_every_copy_was_refused() {
        let mut attempts = CallAttempts::default();
        assert_eq!(attempts.begin_copy(Some(100), 10), 110 + MARGIN_MS);
        assert_eq!(attempts.begin_copy(Some(200), 10), 110 + MARGIN_MS);
        attempts.copy_refused();
        assert!(attempts.may_have_effect());
        assert_eq!(attempts.begin_copy(Some(300), 10), 110 + MARGIN_MS);
        attempts.copy_refused();
        attempts.copy_refused();
        assert!(!attempts.may_have_effect());
        assert_eq!(attempts.begin_copy(Some(400), u64::MAX), 400 + TIMEOUT_MS_MAX + MARGIN_MS);
    }

    #[test]
    fn a_write_that_began_without_a_deadline_gets_none() {
        let mut attempts = CallAttempts::default();
        assert_eq!([None, Some(100)].map(|log_time_ms| attempts.begin_copy(log_time_ms, 10)), [0, 0]);
    }
}
