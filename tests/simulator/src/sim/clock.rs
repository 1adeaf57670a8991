//! Clocks of a machine: a monotonic one that runs slightly fast or slow, and a wall clock that jumps.

use super::queue::Time;

/// Time at which every run begins, in milliseconds since 1970.
pub const WALL_START_MS: u64 = 1_700_000_000_000;

/// Clocks of one machine. They continue while the process is down.
#[derive(Clone, Debug)]
pub struct Clock {
    /// Error of the clock's rate in parts per million; negative if it is slow.
    skew_ppm: i64,
    /// Time of the monotonic clock at the start of the run.
    start_us: u64,
    /// Milliseconds by which the wall clock is ahead of the correct time.
    wall_offset_ms: i64,
}

impl Clock {
    /// Creates a clock with this error, whose monotonic time begins at `start_us`.
    pub fn new(skew_ppm: i64, start_us: u64) -> Self {
        Self { skew_ppm, start_us, wall_offset_ms: 0 }
    }

    /// Sets the wall clock to this difference from the correct time.
    pub fn jump(&mut self, to_ms: i64) {
        self.wall_offset_ms = to_ms;
    }

    /// Sets the wall clock to the correct time, as a time service does eventually.
    pub fn settle(&mut self) {
        self.wall_offset_ms = 0;
    }

    /// Returns the time of the monotonic clock in microseconds.
    pub fn mono_us(&self, now: Time) -> u64 {
        self.start_us + self.skewed(now)
    }

    /// Returns the time of the wall clock in milliseconds since 1970.
    pub fn wall_ms(&self, now: Time) -> u64 {
        (WALL_START_MS + self.skewed(now) / 1000).saturating_add_signed(self.wall_offset_ms)
    }

    /// Returns the true duration in which this clock advances by `us`.
    pub fn true_duration(&self, us: u64) -> Time {
        (i128::from(us) * 1_000_000 / i128::from(1_000_000 + self.skew_ppm)) as Time
    }

    /// Returns the true time at which the monotonic clock showed `mono_us`.
    pub fn true_time(&self, mono_us: u64) -> Time {
        self.true_duration(mono_us - self.start_us)
    }

    fn skewed(&self, now: Time) -> u64 {
        now.saturating_add_signed((i128::from(now) * i128::from(self.skew_ppm) / 1_000_000) as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_moves_the_wall_clock_alone() {
        let mut clock = Clock::new(50_000, 77);
        assert_eq!(clock.mono_us(1_000_000), 77 + 1_050_000);
        let before = clock.wall_ms(1_000_000);
        clock.jump(-5000);
        assert_eq!(clock.wall_ms(1_000_000), before - 5000);
        assert_eq!(clock.mono_us(1_000_000), 77 + 1_050_000);
        assert_eq!(clock.true_duration(1_050_000), 1_000_000);
    }
}
