//! Delays of this member's own ticks, which show how long a process waits for a processor here.
//!
//! On a busy machine, most answers are fast, and some take a hundred times as long. So a few fast answers of another
//! voter do not show that it would be a better leader.

use std::collections::VecDeque;

/// Number of ticks whose delays are kept: those of 10 s by default.
const TICKS_KEPT: usize = 100;
/// Number of the longest delays that do not count. A pause of the process delays only one tick, however long it is.
const OUTLIERS: usize = 3;

/// Delays of the last ticks, in microseconds.
#[derive(Debug, Default)]
pub(super) struct TickDelays {
    last_tick_us: Option<u64>,
    delays_us: VecDeque<u64>,
}

impl TickDelays {
    /// Records a tick that was due `interval_us` after the last one.
    pub(super) fn record(&mut self, now_us: u64, interval_us: u64) {
        let Some(last_us) = self.last_tick_us.replace(now_us) else { return };
        if self.delays_us.len() == TICKS_KEPT {
            self.delays_us.pop_front();
        }
        self.delays_us.push_back(now_us.saturating_sub(last_us + interval_us));
    }

    /// Returns the longest delay that several ticks have had.
    pub(super) fn repeated_us(&self) -> u64 {
        let mut delays_us = Vec::from(self.delays_us.clone());
        delays_us.sort_unstable();
        delays_us.into_iter().nth_back(OUTLIERS).unwrap_or(0)
    }
}
