//! Maintains the index that counts keys, in short steps between other work: builds it if none was saved with the
//! state, and splits its intervals as keys are created.

use super::Applier;
use crate::core::io::Now;
use crate::storage::table_damage::catch_damage;
use oarlock_state::keys::Space;

/// Microseconds between two steps. No request waits for the index, so writes go first.
const STEP_EVERY_US: u64 = 2_000;
/// Divisor of the records of a round, for the records that a step reads on an idle member.
const STEP_DIVISOR: usize = 4;
/// Number of records that a step may sort for each that it may read. A write adds several records to the overlay.
const SORTED_PER_READ: usize = 4;

/// Pace of the steps.
#[derive(Debug, Default)]
pub(super) struct CountIndexPace {
    /// Time of the next step, in microseconds on the monotonic clock.
    next_us: u64,
    /// Number of events that were applied since the last step.
    pub(super) new_events: usize,
}

impl Applier {
    /// Returns the time of the next step; `None` if none is needed, or if its result would be dropped with the machine.
    pub(super) fn count_index_due_us(&self) -> Option<u64> {
        let is_replaced = self.installing || self.heavy_entry.blocks_state_writes();
        (!is_replaced && self.machine.count_index_needs_maintenance())
            .then_some(self.count_index_pace.next_us)
    }

    /// Does one step, if one is due.
    pub(super) fn maintain_count_index(&mut self, now: Now) {
        let Some(due_us) = self.count_index_due_us() else {
            self.count_index_pace.new_events = 0;
            return;
        };
        if due_us > now.mono_us {
            return;
        }
        // The steps grow with the load, so that they keep up with the creation of keys.
        let most = self.options.round_records;
        let budget = most.div_ceil(STEP_DIVISOR) + self.count_index_pace.new_events.min(most);
        self.count_index_pace = CountIndexPace { next_us: now.mono_us + STEP_EVERY_US, new_events: 0 };
        // A scan would first sort all keys that were written since the last one, which can take many milliseconds.
        if self.store.sort_step(Space::Kv, SORTED_PER_READ * budget)
            && catch_damage(|| self.machine.maintain_count_index(&self.store, budget)).is_err()
        {
            self.count_index_pace.next_us = now.mono_us + super::AFTER_DAMAGE_US;
        }
    }
}
