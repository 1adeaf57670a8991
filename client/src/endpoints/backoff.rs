//! Growing pauses: between attempts to connect, which all calls and streams of a client share, and between those of one
//! stream to resume.

use crate::error::Error;
use std::time::{Duration, Instant};

/// Pause after each endpoint has failed once.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Longest pause. The calls and a session together then make fewer than ten attempts a second.
const LONGEST_PAUSE: Duration = Duration::from_millis(400);
/// Longest pause of a stream, before its jitter.
const LONGEST_STREAM_PAUSE: Duration = Duration::from_millis(300);
const GROWTH: f64 = 1.5;

/// Failures since the client last reached a member.
#[derive(Default)]
pub(super) struct ConnectBackoff {
    failures: usize,
    pause: Duration,
    latest: Option<(Instant, Error)>,
}

impl ConnectBackoff {
    /// Records a failure. There is no pause until each of the `endpoints` has had its turn.
    pub(super) fn note_failure(&mut self, error: &Error, endpoints: usize) {
        self.failures += 1;
        self.latest = Some((Instant::now(), error.clone()));
        if self.failures < endpoints {
            return;
        }
        if self.pause.is_zero() {
            log::warn!(target: crate::UNREACHABLE_LOG_TARGET, "no member can be reached: {error}");
        }
        self.pause = self.pause.mul_f64(GROWTH).clamp(FIRST_PAUSE, LONGEST_PAUSE);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.latest.is_some()
    }

    /// Returns the time to wait before the next attempt. It is random, so that a fleet does not return at once.
    pub(super) fn time_to_wait(&self) -> Duration {
        let Some((failed, _)) = &self.latest else { return Duration::ZERO };
        self.pause.mul_f64(rand::random_range(0.6..1.0)).saturating_sub(failed.elapsed())
    }

    /// Returns the error of the latest attempt, if it has failed at this time or later.
    pub(super) fn failure_since(&self, time: Instant) -> Option<Error> {
        self.latest.as_ref().filter(|(failed, _)| *failed >= time).map(|(_, error)| error.clone())
    }
}

/// Pause before a stream is opened again. A member that is behind or cut off accepts connections and refuses streams at
/// once, and a client may know no other.
#[derive(Default)]
pub(crate) struct StreamBackoff {
    pause: Duration,
}

impl StreamBackoff {
    /// Records that a member has accepted the stream, so the next pause is short.
    pub(crate) fn reset(&mut self) {
        self.pause = Duration::ZERO;
    }

    /// Waits after a failure. The time is random, so that the clients of a failed member do not all return at once.
    pub(crate) async fn wait(&mut self) {
        self.pause = self.pause.mul_f64(GROWTH).clamp(FIRST_PAUSE, LONGEST_STREAM_PAUSE);
        tokio::time::sleep(self.pause.mul_f64(rand::random_range(0.5..1.5))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_begins_after_one_round_and_has_a_limit() {
        let mut backoff = ConnectBackoff::default();
        let mut next = || {
            backoff.note_failure(&crate::calls::not_sent("refused"), 3);
            backoff.pause.as_millis()
        };
        assert_eq!([next(), next(), next(), next()], [0, 0, 50, 75]);
        assert_eq!((0..100).map(|_| next()).max(), Some(400));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_moves_at_once_but_slows_down_while_it_is_refused() {
        let mut backoff = StreamBackoff::default();
        let begun = tokio::time::Instant::now();
        for _ in 0..100 {
            backoff.wait().await;
        }
        assert!((14..46).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());

        backoff.reset();
        let begun = tokio::time::Instant::now();
        backoff.wait().await;
        assert!(begun.elapsed() < 2 * FIRST_PAUSE);
    }
}
