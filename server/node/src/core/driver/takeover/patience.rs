//! Limits from which a leader counts as slow. They follow from the election timeout, and double with each takeover.
//! Without that, a load that slows whichever member leads would pass the leadership around for ever.
//!
//! The limits on response times also rise while this member's own ticks are late: a healthy leader on such a machine
//! is late, too.

use super::tick_delays::TickDelays;

/// Microseconds without a takeover after which the limits return to their first values.
const RESET_AFTER_US: u64 = 60_000_000;
/// The election timeout divided by the first limit on a single response time: 50 ms by default.
const OVERDUE_DIVISOR: u64 = 20;
/// The limit on a single response time divided by the limit on the median: 5 ms by default.
const MEDIAN_DIVISOR: u64 = 10;
/// The time for which a leader's state may wait for the disk, in limits on a single response time: 200 ms by default.
const STATE_FACTOR: u64 = 4;
/// Least limit on a single response time, in repeated delays of this member's ticks. An answer waits for a processor
/// several times, in several threads.
const DELAY_FACTOR: u64 = 10;
/// The election timeout divided by the highest first limit that late ticks can cause: 250 ms by default.
const BUSY_DIVISOR: u64 = 4;

/// The current limits, in microseconds.
#[derive(Debug)]
pub(super) struct Patience {
    election_us: u64,
    /// Multiple of the first limits, which applies until `reset_us`.
    factor: u64,
    reset_us: u64,
    tick_delays: TickDelays,
    /// Least limit on a single response time that follows from `tick_delays`.
    busy_us: u64,
}

impl Patience {
    pub(super) fn new(election_us: u64) -> Self {
        Self { election_us, factor: 1, reset_us: 0, tick_delays: TickDelays::default(), busy_us: 0 }
    }

    /// Adapts the limits to the delay of a tick that was due `interval_us` after the last one.
    pub(super) fn note_tick(&mut self, now_us: u64, interval_us: u64) {
        self.tick_delays.record(now_us, interval_us);
        self.busy_us = (DELAY_FACTOR * self.tick_delays.repeated_us()).min(self.election_us / BUSY_DIVISOR);
    }

    /// Doubles the limits after a takeover, up to the election timeout for a single response.
    pub(super) fn double(&mut self, now_us: u64) {
        if !oarlock_state::planted("patience_never_grows") {
            self.factor = (2 * self.factor(now_us)).min(OVERDUE_DIVISOR);
            self.reset_us = now_us + RESET_AFTER_US;
        }
    }

    /// Time after which the answer to a ping is overdue.
    pub(super) fn overdue_us(&self, now_us: u64) -> u64 {
        let first_us = (self.election_us / OVERDUE_DIVISOR).max(self.busy_us);
        (first_us * self.factor(now_us)).min(self.election_us)
    }

    /// Median response time above which a leader is slow.
    pub(super) fn median_us(&self, now_us: u64) -> u64 {
        self.overdue_us(now_us) / MEDIAN_DIVISOR
    }

    /// Time for which committed entries may wait for the disk of a leader's state.
    pub(super) fn state_us(&self, now_us: u64) -> u64 {
        self.election_us / OVERDUE_DIVISOR * self.factor(now_us) * STATE_FACTOR
    }

    fn factor(&self, now_us: u64) -> u64 {
        if now_us < self.reset_us { self.factor } else { 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_takeover_also_doubles_the_limits_that_late_ticks_have_raised() {
        let mut patience = Patience::new(1_000_000);
        (0..10).for_each(|tick| patience.note_tick(tick * 112_000, 100_000));
        assert_eq!([patience.overdue_us(0), patience.median_us(0)], [120_000, 12_000]);
        patience.double(0);
        assert_eq!([patience.overdue_us(0), patience.state_us(0)], [240_000, 400_000]);
    }

    #[test]
    fn limits_double_up_to_the_election_timeout_and_return_after_a_quiet_minute() {
        let mut patience = Patience::new(1_000_000);
        assert_eq!(
            (patience.overdue_us(0), patience.median_us(0), patience.state_us(0)),
            (50_000, 5_000, 200_000)
        );
        let doubled = |now_us| {
            patience.double(now_us);
            patience.overdue_us(now_us) / 1_000
        };
        assert_eq!((1..=6).map(doubled).collect::<Vec<_>>(), [100, 200, 400, 800, 1_000, 1_000]);
        assert_eq!(patience.overdue_us(60_000_005), 1_000_000);
        assert_eq!(patience.overdue_us(60_000_006), 50_000);
    }
}
