//! The clocks of this machine.

use crate::core::io::Now;
use oarlock_base::wall_clock::now_ms;
use std::time::{Duration, Instant};

/// Clock that returns the time since its creation, and the wall-clock time.
pub(super) struct Clock {
    begun: Instant,
}

impl Clock {
    pub(super) fn new() -> Self {
        Self { begun: Instant::now() }
    }

    /// Converts a time of this clock, in microseconds.
    pub(super) fn instant(&self, mono_us: u64) -> Instant {
        self.begun + Duration::from_micros(mono_us)
    }

    /// Returns the time since the clock's creation. 64 bits are enough for half a million years.
    pub(super) fn mono_us(&self) -> u64 {
        self.begun.elapsed().as_micros() as u64
    }

    pub(super) fn now(&self) -> Now {
        // The state machine treats a time before 1970 as 1970.
        let wall_ms = now_ms();
        Now { mono_us: self.mono_us(), wall_ms }
    }
}
