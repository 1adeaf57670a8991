//! Limit on the bytes per second of a transfer.

use std::time::Duration;
use tokio::time::Instant;

/// Duration whose data the sender may send at once after a pause.
const BURST: Duration = Duration::from_millis(100);

/// Limits the speed of one transfer.
pub(super) struct Throttle {
    /// Allowed speed; zero for no limit.
    bytes_per_second: u64,
    /// Time at which the data sent so far is used up at the allowed speed.
    next_free: Instant,
}

impl Throttle {
    /// Allows this number of bytes per second; zero for no limit.
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, next_free: Instant::now() }
    }

    /// Waits until `bytes` more may be sent.
    pub(super) async fn admit(&mut self, bytes: usize) {
        if self.bytes_per_second == 0 {
            return;
        }
        let now = Instant::now();
        self.next_free = self.next_free.max(now - BURST);
        self.next_free += Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        if self.next_free > now {
            tokio::time::sleep_until(self.next_free).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn bytes_take_their_time() {
        let start = Instant::now();
        let mut throttle = Throttle::new(1_000_000);
        for _ in 0..20 {
            throttle.admit(20_000).await;
        }
        // 400 ms less what a burst may take at once.
        assert!(start.elapsed() >= Duration::from_millis(280), "{:?}", start.elapsed());
        let mut unlimited = Throttle::new(0);
        unlimited.admit(usize::MAX).await;
    }
}
