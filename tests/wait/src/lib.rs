//! Lets tests wait for a condition. A timeout fails the test, with the file and line of the caller.

use std::fmt::Debug;
use std::panic::Location;
use std::time::Duration;
use tokio::time::Instant;

/// Time after which a test takes a wait for a hang. A healthy run on a busy machine stays far below it, so it says nothing
/// about speed. To show that something happens before a timer of the product fires, set that timer to [`NEVER`].
pub const PATIENCE: Duration = Duration::from_secs(120);

/// A timeout or time to live that no test outlasts.
pub const NEVER: Duration = Duration::from_secs(3600);

const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// Waits until `condition` is true, and returns how long that took. `what` describes the condition.
///
/// # Panics
/// If the condition is still false after [`PATIENCE`].
#[track_caller]
pub fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) -> impl Future<Output = Duration> {
    let mut polling = Polling::start();
    async move {
        // A check that hangs must fail the test, too.
        while !tokio::time::timeout(PATIENCE, condition()).await.unwrap_or(false) {
            tokio::time::sleep(polling.next_pause(|| what.to_owned())).await;
        }
        polling.started.elapsed()
    }
}

/// Like [`eventually`], but blocks the thread.
#[track_caller]
pub fn eventually_blocking(what: &str, mut condition: impl FnMut() -> bool) {
    let mut polling = Polling::start();
    while !condition() {
        std::thread::sleep(polling.next_pause(|| what.to_owned()));
    }
}

/// Reads a value until it is as expected, and returns it.
///
/// # Panics
/// If the value is still unexpected after [`PATIENCE`]. The message shows the last value.
#[track_caller]
pub fn wait_for_value<T: Debug>(
    mut read: impl AsyncFnMut() -> T,
    is_expected: impl Fn(&T) -> bool,
) -> impl Future<Output = T> {
    let mut polling = Polling::start();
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

/// Returns the output of `future`. `what` describes what it waits for.
///
/// # Panics
/// If the future is still pending after [`PATIENCE`].
#[track_caller]
pub fn finished<F: IntoFuture>(what: &str, future: F) -> impl Future<Output = F::Output> {
    let caller = Location::caller();
    async move {
        let output = tokio::time::timeout(PATIENCE, future).await;
        output.unwrap_or_else(|_| panic!("{caller}: timed out after {PATIENCE:?}: {what}"))
    }
}

/// Polls `future` for `duration`, and returns whether it is still pending. A slow machine can hide a wrong result from this check,
/// so prefer to wait for a later event which proves that the future had its chance.
pub async fn stays_pending(duration: Duration, future: impl IntoFuture) -> bool {
    tokio::time::timeout(duration, future).await.is_err()
}

/// Deadline and pace of one wait, for a loop that the functions above do not fit.
pub struct Polling {
    /// Kept for the message, because a panic inside a future does not know who created the future.
    caller: &'static Location<'static>,
    started: Instant,
    check_started: Instant,
}

impl Polling {
    /// Begins a wait.
    #[track_caller]
    pub fn start() -> Self {
        let started = Instant::now();
        Self { caller: Location::caller(), started, check_started: started }
    }

    /// Returns the pause after a check that has failed.
    ///
    /// # Panics
    /// With `message`, if the wait has lasted for [`PATIENCE`].
    pub fn next_pause(&mut self, message: impl FnOnce() -> String) -> Duration {
        let caller = self.caller;
        assert!(self.started.elapsed() < PATIENCE, "{caller}: timed out after {PATIENCE:?}: {}", message());

        // A costly check, such as one that starts a program, must leave processor time to the members.
        let pause = (self.check_started.elapsed() * 3).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        self.check_started = Instant::now() + pause;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_expected_value_is_returned() {
        let mut numbers = 1..;
        let found = wait_for_value(async || numbers.next(), |number| *number >= Some(3)).await;
        assert_eq!(found, Some(3));
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out after 120s: the value is still 7")]
    async fn a_timeout_shows_the_last_value() {
        wait_for_value(async || 7, |number| *number == 8).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out after 120s: a leader is elected")]
    async fn a_check_that_hangs_times_out() {
        eventually("a leader is elected", std::future::pending).await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_future_that_takes_longer_stays_pending() {
        assert!(stays_pending(PATIENCE, tokio::time::sleep(NEVER)).await);
        assert!(!stays_pending(NEVER, tokio::time::sleep(PATIENCE)).await);
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out after 120s: the reply arrives")]
    async fn a_future_that_hangs_times_out() {
        finished("the reply arrives", std::future::pending::<()>()).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out after 120s: a leader is elected")]
    async fn a_blocking_wait_times_out() {
        eventually_blocking("a leader is elected", || {
            // The paused clock moves at the first poll.
            let advance = std::pin::pin!(tokio::time::advance(PATIENCE));
            let _ = advance.poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
            false
        });
    }
}
