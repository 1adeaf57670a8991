//! The clock with which a leader stamps entries. Every member keeps one, because it may become the leader.
//!
//! **Invariant:** between two entries, log time advances no more than true time. So no delay ends early.
//!
//! *Proof.* The clock runs in [fair time](crate::core::session::clock), which is never faster than true time. That covers two
//! entries of one leader. A new leader stamps nothing until it has applied all earlier entries. It has set its clock to
//! the last stamp when it applied that entry, which was after the entry was stamped.

use super::Applier;
use crate::core::io::Now;
use oarlock_types::time::EntryStamp;
use oarlock_types::{EntryBody, Gate, LogEntry};

/// A log time, and the fair time at which the clock was set to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogClock {
    log_ms: u64,
    fair_us: u64,
}

impl LogClock {
    pub(super) fn new(log_ms: u64, fair_us: u64) -> Self {
        Self { log_ms, fair_us }
    }

    fn read_ms(self, fair_us: u64) -> u64 {
        self.log_ms.saturating_add((fair_us - self.fair_us) / 1_000)
    }
}

impl Applier {
    /// Advances the clocks. Must be called at the beginning of each round.
    pub fn advance_clocks(&mut self, now: Now) {
        self.tracker.advance(now.mono_us);
    }

    /// Reads the log clock; `None` at release levels at which log time follows the wall clock.
    pub fn log_time_ms(&self) -> Option<u64> {
        self.machine.level().allows(Gate::LogTime).then(|| self.log_clock.read_ms(self.tracker.fair_us()))
    }

    /// Returns the stamp for an entry that this member proposes now.
    pub fn stamp(&self, now: Now) -> EntryStamp {
        match self.log_time_ms() {
            Some(_) if oarlock_state::planted("stamp_from_wall") => {
                EntryStamp { log_ms: now.wall_ms, wall_ms: Some(now.wall_ms) }
            }
            Some(log_ms) => EntryStamp { log_ms, wall_ms: Some(now.wall_ms) },
            None => EntryStamp::single(now.wall_ms),
        }
    }

    /// Sets the log clock after an entry was applied, unless this clock has stamped the entry.
    pub(super) fn follow_stamp(&mut self, entry: &LogEntry) {
        let EntryBody::Proposals { stamp, .. } = &entry.body else { return };
        let is_own_term = self.leads() && entry.term.get() == self.leader_term.term;
        if is_own_term && stamp.wall_ms.is_some() {
            return;
        }
        if oarlock_state::planted("clock_keeps_highest") && self.log_time_ms() > Some(stamp.log_ms) {
            return;
        }
        self.reset_log_clock();
    }

    /// Sets the log clock to the state's log time, also backwards.
    pub(super) fn reset_log_clock(&mut self) {
        self.log_clock = LogClock::new(self.machine.log_ms(), self.tracker.fair_us());
    }
}
