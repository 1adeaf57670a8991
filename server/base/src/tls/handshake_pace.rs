//! Limits the share of a thread that TLS handshakes take. If the node shares its thread with the connections, thousands
//! of handshakes at once would delay its heartbeats for seconds, and another member would stand for election.

use nix::time::ClockId;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::sleep;

/// Assumed processor time of a handshake until one has been measured.
const COST: Duration = Duration::from_micros(500);
/// Minimum length of a pause. Shorter ones are added up first, because each pause needs a timer.
const PAUSE: Duration = Duration::from_millis(2);

/// Delays handshakes so that other work gets at least half of the thread.
pub(super) struct HandshakePace {
    /// Average processor time of a handshake in nanoseconds.
    cost: AtomicU64,
    /// Pause that is due but was not made yet, in nanoseconds.
    owed: AtomicU64,
}

impl Default for HandshakePace {
    fn default() -> Self {
        Self { cost: AtomicU64::new(COST.as_nanos() as u64), owed: AtomicU64::new(0) }
    }
}

impl HandshakePace {
    /// Waits until the next handshake may begin.
    pub(super) async fn turn(&self) {
        if Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread {
            return;
        }
        // A handshake and the pause for other work take equally long.
        let cost = 2 * self.cost.load(Relaxed);
        let owed = self.owed.fetch_add(cost, Relaxed) + cost;
        if owed >= PAUSE.as_nanos() as u64 {
            self.owed.store(0, Relaxed);
            sleep(Duration::from_nanos(owed)).await;
        }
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
