//! Limits the share of the threads that TLS handshakes take. Thousands of them at once would delay keep-alives for seconds.
//! If the core shares the thread, another member would stand for election.

use nix::time::ClockId;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

/// Assumed processor time of a handshake until one has been measured.
const COST: Duration = Duration::from_micros(500);
/// Minimum length of a pause. Shorter ones are added up first, because each pause needs a timer.
const PAUSE: Duration = Duration::from_millis(2);
/// Past time that handshakes may make up for. On a busy thread, the listener runs only now and then.
const CREDIT_MAX: Duration = Duration::from_millis(20);

/// Delays handshakes so that other work gets at least half of the threads.
pub(super) struct HandshakePace {
    /// Average processor time of a handshake in nanoseconds.
    cost: AtomicU64,
    /// End of the time that earlier handshakes have used up; `None` before the first one.
    used_until: Mutex<Option<Instant>>,
}

impl Default for HandshakePace {
    fn default() -> Self {
        Self { cost: AtomicU64::new(COST.as_nanos() as u64), used_until: Mutex::default() }
    }
}

impl HandshakePace {
    /// Waits until the next handshake may begin.
    pub(super) async fn turn(&self) {
        let now = Instant::now();
        let until = self.reserve(now);
        if until >= now + PAUSE {
            sleep_until(until).await;
        }
    }

    /// Reserves the time of a handshake, and as much again for other work. Returns its end.
    fn reserve(&self, now: Instant) -> Instant {
        let threads = Handle::current().metrics().num_workers() as u64;
        let length = Duration::from_nanos(2 * self.cost.load(Relaxed) / threads);
        let mut used_until = self.used_until.lock().expect("no code panics while it holds the time");
        let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
        let until = used_until.unwrap_or(now).max(earliest) + length;
        *used_until = Some(until);
        until
    }

    /// Runs a handshake and measures its processor time.
    pub(super) async fn measure<T>(&self, handshake: impl Future<Output = T>) -> T {
        let mut handshake = pin!(handshake);
        let mut spent = Duration::ZERO;
        let done = poll_fn(|context| {
            let before = processor_time();
            let polled = handshake.as_mut().poll(context);
            spent += processor_time() - before;
            polled
        })
        .await;
        let (before, now) = (self.cost.load(Relaxed), spent.as_nanos() as u64);
        self.cost.store(before - before / 8 + now / 8, Relaxed);
        done
    }
}

/// Returns the processor time of this thread. Elapsed time would lengthen the pauses on a busy machine, until every
/// caller gives up before its turn.
fn processor_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().expect("every thread has this clock").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn many_at_once_leave_half_of_the_thread() {
        let pace = HandshakePace::default();
        let begun = Instant::now();
        for _ in 0..100 {
            pace.turn().await;
        }
        let least = COST * 2 * 100 - PAUSE * 2;
        assert!(begun.elapsed() >= least, "{:?}", begun.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn time_that_other_work_has_taken_counts_as_a_pause() {
        let pace = HandshakePace::default();
        pace.turn().await;
        tokio::time::advance(CREDIT_MAX).await;

        let begun = Instant::now();
        for _ in 0..10 {
            pace.turn().await;
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test]
    async fn only_processor_time_counts_as_cost() {
        let pace = HandshakePace::default();
        pace.measure(async { std::thread::sleep(Duration::from_millis(200)) }).await;
        assert!(pace.cost.load(Relaxed) < 10_000_000, "the thread only waited");

        let end = processor_time() + Duration::from_millis(8);
        pace.measure(async { while processor_time() < end {} }).await;
        assert!(pace.cost.load(Relaxed) > 1_000_000, "it was slower than expected");
    }
}
