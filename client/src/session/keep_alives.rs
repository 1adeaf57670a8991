//! Keep-alives of a session: when each was sent, and which were confirmed.

use super::BootInstant;
use crate::calls::PAUSED_RETRY;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Keep-alives of one stream.
pub(super) struct KeepAlives {
    timeout: Duration,
    /// Number and time of each keep-alive without a response.
    sent: VecDeque<(u64, BootInstant)>,
    next: u64,
    /// Time at which the latest confirmed keep-alive was sent, the stream began, or the member reported a pause.
    confirmed: Instant,
    /// True if the member has reported a pause since the last confirmation.
    is_paused: bool,
}

impl KeepAlives {
    /// Creates the keep-alives for a session with this timeout, on a stream that begins now.
    pub(super) fn new(timeout: Duration, now: Instant) -> Self {
        Self { timeout, sent: VecDeque::new(), next: 1, confirmed: now, is_paused: false }
    }

    /// Returns the interval between two keep-alives.
    pub(super) fn interval(&self) -> Duration {
        self.timeout / 3
    }

    /// Returns the time to the next keep-alive if no quorum has confirmed the last one.
    pub(super) fn retry_interval(&self) -> Duration {
        let interval = (self.timeout / 20).max(Duration::from_millis(20));
        // A lock that is granted after the pause is held back until the session is confirmed.
        if self.is_paused { interval.min(PAUSED_RETRY) } else { interval }
    }

    /// Records that a keep-alive is sent now, and returns its number.
    pub(super) fn send(&mut self, now: BootInstant) -> u64 {
        let number = self.next;
        self.next += 1;
        self.sent.push_back((number, now));
        number
    }

    /// Handles the response to a keep-alive, and returns when that keep-alive was sent. There will be no responses to
    /// older ones.
    pub(super) fn take_response(&mut self, number: u64) -> Option<BootInstant> {
        while let Some((sent, at)) = self.sent.front().copied() {
            if sent > number {
                return None;
            }
            self.sent.pop_front();
            if sent == number {
                return Some(at);
            }
        }
        None
    }

    /// Records that a keep-alive that was sent at this time was confirmed.
    pub(super) fn confirm(&mut self, sent: Instant) {
        self.confirmed = self.confirmed.max(sent);
        self.is_paused = false;
    }

    /// Records that the pause has rejected a write. So the member has a quorum, and no other would confirm the session.
    pub(super) fn note_pause(&mut self, now: Instant) {
        self.confirmed = now;
        self.is_paused = true;
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns whether the server has confirmed nothing for too long, because it is cut off or hangs. A third
    /// of the timeout is then left to find another server.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.confirmed) >= self.timeout * 2 / 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_counts_from_when_its_keep_alive_was_sent() {
        let start = BootInstant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut keep_alives = KeepAlives::new(Duration::from_millis(900), start.instant());
        let numbers = [keep_alives.send(at(0)), keep_alives.send(at(300)), keep_alives.send(at(600))];
        assert_eq!(keep_alives.take_response(numbers[1]), Some(at(300)));
        assert_eq!(keep_alives.take_response(numbers[0]), None, "it is older than the one that was answered");
        assert_eq!(keep_alives.take_response(numbers[2]), Some(at(600)));
        assert_eq!(keep_alives.take_response(99), None);
    }

    #[test]
    fn a_server_that_confirms_nothing_is_left_in_time() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut keep_alives = KeepAlives::new(Duration::from_millis(900), start);
        assert!(!keep_alives.is_overdue(at(599)) && keep_alives.is_overdue(at(600)));
        keep_alives.confirm(at(300));
        assert!(!keep_alives.is_overdue(at(899)) && keep_alives.is_overdue(at(900)));
    }
}
