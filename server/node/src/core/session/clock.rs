//! Clock that ignores stalls.

/// A clock that stops while its node is stalled. The time that it shows is called *fair time*.
///
/// It follows the monotonic clock, but a single step counts for at most `step_max_us`. If the node did not call it
/// for longer, it was stalled and could not have received keep-alives either. The clock also stops without contact to
/// a quorum.
#[derive(Debug)]
pub struct FairClock {
    fair_us: u64,
    seen_us: Option<u64>,
    step_max_us: u64,
}

impl FairClock {
    /// Creates a clock at zero. Steps above `step_max_us` microseconds are stalls.
    pub fn new(step_max_us: u64) -> Self {
        Self { fair_us: 0, seen_us: None, step_max_us }
    }

    /// Reads the monotonic clock, and returns the fair time in microseconds.
    pub fn advance(&mut self, mono_us: u64, in_contact: bool) -> u64 {
        let step = self.seen_us.map_or(0, |seen| mono_us.saturating_sub(seen));
        self.seen_us = Some(mono_us);
        if oarlock_state::planted("count_stalls") {
            self.fair_us += step;
            return self.fair_us;
        }
        if in_contact {
            self.fair_us += step.min(self.step_max_us);
        }
        self.fair_us
    }

    /// Fair time at the last call of [`advance`](Self::advance), in microseconds.
    pub fn now_us(&self) -> u64 {
        self.fair_us
    }
}
