//! Keep-alives of a session: when each was sent, and which were confirmed.

use super::BootInstant;
use crate::calls::PAUSED_RETRY;
use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// Keep-alives of one stream.
pub(super) struct KeepAlives {
    timeout: Duration,
    /// Number and time of each keep-alive without a response.
    sent: VecDeque<(u64, BootInstant)>,
    next: u64,
    /// Timer for the next confirmation. It counts from when the latest confirmed keep-alive was sent, the session began
    /// to attach, or the member reported a pause.
    overdue: Pin<Box<Sleep>>,
    /// True if the member has reported a pause since the last confirmation.
    is_paused: bool,
}

impl KeepAlives {
    /// Creates the keep-alives for a session with this timeout, which began to attach to the stream at `begun`.
    pub(super) fn new(timeout: Duration, begun: Instant) -> Self {
        let overdue = Box::pin(sleep_until(begun + confirmation_limit(timeout)));
        Self { timeout, sent: VecDeque::new(), next: 1, overdue, is_paused: false }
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
        self.restart_timer(sent);
        self.is_paused = false;
    }

    /// Records that the pause has rejected a write. So the member has a quorum, and no other would confirm the session.
    pub(super) fn note_pause(&mut self, now: Instant) {
        self.restart_timer(now);
        self.is_paused = true;
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Completes when the member has confirmed nothing for too long, because it is cut off or hangs. Cancel safe.
    pub(super) async fn overdue(&mut self) {
        self.overdue.as_mut().await;
    }

    fn restart_timer(&mut self, from: Instant) {
        let deadline = self.overdue.deadline().max(from + confirmation_limit(self.timeout));
        self.overdue.as_mut().reset(deadline);
    }
}

/// Returns the time after which a session leaves a member that confirms nothing. More than a third of the timeout is
/// then left, so the session can reach another member before it is in jeopardy. An earlier move would cost sessions in a
/// cluster whose members are all slow, because the response that is under way is lost with the stream.
fn confirmation_limit(timeout: Duration) -> Duration {
    timeout * 5 / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_confirmation_counts_from_when_its_keep_alive_was_sent() {
        let start = BootInstant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut keep_alives = KeepAlives::new(Duration::from_millis(900), start.instant());
        let numbers = [keep_alives.send(at(0)), keep_alives.send(at(300)), keep_alives.send(at(600))];
        assert_eq!(keep_alives.take_response(numbers[1]), Some(at(300)));
        assert_eq!(keep_alives.take_response(numbers[0]), None, "it is older than the one that was answered");
        assert_eq!(keep_alives.take_response(numbers[2]), Some(at(600)));
        assert_eq!(keep_alives.take_response(99), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_confirms_nothing_is_left_with_more_than_a_third_of_the_timeout() {
        let start = Instant::now();
        let mut keep_alives = KeepAlives::new(Duration::from_secs(8), start);
        keep_alives.overdue().await;
        assert_eq!(start.elapsed().as_secs(), 5);

        keep_alives.confirm(start + Duration::from_secs(3));
        keep_alives.confirm(start + Duration::from_secs(1));
        keep_alives.overdue().await;
        assert_eq!(start.elapsed().as_secs(), 8, "the latest keep-alive counts");

        keep_alives.note_pause(Instant::now());
        keep_alives.overdue().await;
        assert_eq!(start.elapsed().as_secs(), 13);
    }
}
