//! Waits for a condition by polling. A timeout fails the test, with the file and line of the caller.

use std::fmt::Debug;
use std::panic::Location;
use std::time::{Duration, Instant};

const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// Waits until `condition` is true, and returns how long that took. `what` describes the condition.
///
/// # Panics
/// If the condition is still false after `timeout`.
#[track_caller]
pub fn eventually(
    timeout: Duration,
    what: &str,
    mut condition: impl AsyncFnMut() -> bool,
) -> impl Future<Output = Duration> {
    let mut polling = Polling::new(timeout);
    async move {
        // A check that hangs must fail the test, too.
        while !tokio::time::timeout(timeout, condition()).await.unwrap_or(false) {
            tokio::time::sleep(polling.next_pause(|| what.to_owned())).await;
        }
        polling.started.elapsed()
    }
}

/// Like [`eventually`], but blocks the thread.
#[track_caller]
pub fn eventually_blocking(timeout: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let mut polling = Polling::new(timeout);
    while !condition() {
        std::thread::sleep(polling.next_pause(|| what.to_owned()));
    }
}

/// Reads a value until it is as expected, and returns it.
///
/// # Panics
/// If the value is still unexpected after `timeout`. The message shows the last value.
#[track_caller]
pub fn wait_for_value<T: Debug>(
    timeout: Duration,
    mut read: impl AsyncFnMut() -> T,
    is_expected: impl Fn(&T) -> bool,
) -> impl Future<Output = T> {
    let mut polling = Polling::new(timeout);
    async move {
        loop {
            let value = read().await;
            if is_expected(&value) {
                return value;
            }
            tokio::time::sleep(polling.next_pause(|| format!("the value is still {value:#?}"))).await;
        }
    }
}

/// Deadline and pace of one wait.
pub(crate) struct Polling {
    /// Kept for the message, because a panic inside a future does not know who created the future.
    caller: &'static Location<'static>,
    timeout: Duration,
    started: Instant,
    check_started: Instant,
}

impl Polling {
    #[track_caller]
    pub(crate) fn new(timeout: Duration) -> Self {
        let started = Instant::now();
        Self { caller: Location::caller(), timeout, started, check_started: started }
    }

    /// Returns the pause after a check that has failed, or panics with `message` if the time is over.
    pub(crate) fn next_pause(&mut self, message: impl FnOnce() -> String) -> Duration {
        let Self { caller, timeout, .. } = *self;
        assert!(self.started.elapsed() < timeout, "{caller}: timed out after {timeout:?}: {}", message());

        // A costly check, such as one that starts a program, must leave processor time to the members.
        let pause = (self.check_started.elapsed() * 3).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        self.check_started = Instant::now() + pause;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn the_first_expected_value_is_returned() {
        let mut numbers = 1..;
        let found = wait_for_value(Duration::MAX, async || numbers.next(), |number| *number >= Some(3)).await;
        assert_eq!(found, Some(3));
    }

    #[tokio::test]
    #[should_panic(expected = "timed out after 50ms: the value is still 7")]
    async fn a_timeout_shows_the_last_value() {
        wait_for_value(SHORT, async || 7, |number| *number == 8).await;
    }

    #[tokio::test]
    #[should_panic(expected = "timed out after 50ms: a leader is elected")]
    async fn a_check_that_hangs_times_out() {
        eventually(SHORT, "a leader is elected", std::future::pending).await;
    }

    #[test]
    #[should_panic(expected = "timed out after 50ms: a leader is elected")]
    fn a_blocking_wait_times_out() {
        eventually_blocking(SHORT, "a leader is elected", || false);
    }
}
