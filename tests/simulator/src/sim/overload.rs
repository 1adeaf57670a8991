//! Overload of a process: applying that lags, slow snapshots, and no memory for responses.

use super::chance::Chance;
use super::queue::{SECOND, Time};
use super::world::World;
use oarlock_node::core::client_room::ClientRoom;
use oarlock_node::core::request::Origin;
use std::sync::{Mutex, MutexGuard};

/// Microseconds after a refused response at which the next round runs, as in the server.
const RETRY_US: u64 = 4_000;

/// Overload of one process, which shares it with its core.
#[derive(Debug, Default)]
pub struct ProcessOverload(Mutex<OverloadState>);

#[derive(Debug, Default)]
struct OverloadState {
    lags_until: Time,
    /// Time before which no heavy entry is applied.
    heavy_entries_end: Time,
    /// Time before which no snapshot arrives.
    snapshots_arrive: Time,
    shortage: Option<ResponseShortage>,
    /// A response was refused in the last round.
    has_refused: bool,
}

/// Period in which responses find no room.
#[derive(Debug)]
struct ResponseShortage {
    until: Time,
    refused_permille: u64,
    chance: Chance,
}

impl ProcessOverload {
    fn state(&self) -> MutexGuard<'_, OverloadState> {
        self.0.lock().expect("the simulator has one thread and ends at a panic")
    }

    /// Begins a round. Returns whether applying lags in it.
    pub(super) fn begin_round(&self, now: Time) -> bool {
        let mut state = self.state();
        state.has_refused = false;
        state.shortage.take_if(|shortage| shortage.until <= now);
        now < state.lags_until
    }

    /// Returns whether responses may find no room. Such time does not count towards the limit for an answer.
    pub(super) fn lacks_room(&self) -> bool {
        self.state().shortage.is_some()
    }

    /// Returns the microseconds until the next round, if a response waits for room.
    pub(super) fn retry_in_us(&self) -> Option<u64> {
        self.state().has_refused.then_some(RETRY_US)
    }

    /// Lets heavy entries take until this time.
    pub(super) fn delay_heavy_entries(&self, until: Time) {
        self.state().heavy_entries_end = until;
    }

    pub(super) fn heavy_entries_end(&self) -> Time {
        self.state().heavy_entries_end
    }

    /// Lets the snapshots for this process take until this time.
    pub(super) fn delay_snapshots(&self, until: Time) {
        self.state().snapshots_arrive = until;
    }

    pub(super) fn snapshots_arrive(&self) -> Time {
        self.state().snapshots_arrive
    }

    /// Ends the overload.
    pub(super) fn end(&self) {
        *self.state() = OverloadState::default();
    }
}

impl ClientRoom for ProcessOverload {
    fn reserve_response(&self, _origin: Origin, _bytes: usize) -> bool {
        let mut state = self.state();
        let Some(shortage) = &mut state.shortage else { return true };
        let is_refused = shortage.chance.permille(shortage.refused_permille);
        state.has_refused |= is_refused;
        !is_refused
    }
}

impl World {
    /// Keeps a member from applying further entries until this time.
    pub(super) fn lag_until(&self, node: u64, until: Time) {
        if let Some(process) = &self.nodes[&node].process {
            process.overload.state().lags_until = until;
        }
    }

    /// Lets applying lag on one member or on all, often for longer than any session's timeout.
    pub(super) fn lag_applying(&mut self, victim: u64, running: &[u64]) {
        self.lasts = self.stability() + self.chance.below(8 * SECOND);
        let victims = if self.chance.one_in(2) { running } else { &[victim] };
        for node in victims {
            self.lag_until(*node, self.queue.now() + self.lasts);
        }
    }

    /// Lets a member refuse some or all responses for a while.
    pub(super) fn refuse_responses(&mut self, victim: u64) {
        let until = self.queue.now() + self.stability();
        let refused_permille = *self.chance.pick(&[300, 900, 1_000]);
        let chance = self.chance.fork();
        if let Some(process) = &self.nodes[&victim].process {
            process.overload.state().shortage = Some(ResponseShortage { until, refused_permille, chance });
        }
    }
}
