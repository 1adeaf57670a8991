//! The timer on systems without Linux's `timerfd`. It is late by up to a millisecond, which counts as latency.

use std::io;
use std::time::Instant;

/// A timer of the runtime.
pub struct PreciseTimer;

impl PreciseTimer {
    /// Creates a timer.
    ///
    /// # Errors
    /// None, unlike on Linux.
    pub fn new() -> io::Result<Self> {
        Ok(Self)
    }

    /// Waits until `moment`, and returns at once if that has passed.
    pub async fn until(&self, moment: Instant) {
        if moment > Instant::now() {
            tokio::time::sleep_until(moment.into()).await;
        }
    }
}
