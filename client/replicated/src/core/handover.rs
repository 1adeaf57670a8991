//! Planned moves of slots. A slot that moves takes no new request and begins no further step, so that the next owner finds
//! an outcome for every call that it could not repeat.

use super::engine::ReplicaEngine;
use super::rules::ReplicaRule;
use super::run::HandlerRun;
use crate::records::SLOTS;
use oarlock_client::pool::slot_of;
use std::sync::Arc;

/// Permission to begin a step. The slot is not handed over while this value exists.
pub(super) struct StepPermit {
    engine: Arc<ReplicaEngine>,
    slot: u32,
}

impl ReplicaEngine {
    /// Refuses new requests and new steps for a slot.
    pub(crate) fn close(&self, slot: u32) {
        self.lock().epochs.remove(&slot);
    }

    /// Waits until a closed slot has no call under way that cannot be repeated, or until it is open again. The backend's
    /// timeout ends such a call. Requests that wait for anything else do not delay the move.
    pub(crate) async fn wait_for_calls(&self, slot: u32) {
        while !self.owns(slot) && self.lock().permits.contains_key(&slot) && ReplicaRule::MoveWaits.holds() {
            self.runtime.pause(1).await;
        }
    }

    /// Drops the requests of a slot, unless the slot was given back to this replica in the meantime. Returns whether it
    /// has dropped them.
    pub(crate) fn lost_if_closed(&self, slot: u32) -> bool {
        let is_closed = !self.owns(slot);
        if is_closed {
            self.lost(slot);
        }
        is_closed
    }

    /// Returns a permit unless the slot is closed. One lock covers the check and the count, so no step can begin after
    /// `wait_for_calls` has found none.
    fn permit(self: &Arc<Self>, slot: u32) -> Option<StepPermit> {
        let mut active = self.lock();
        if !active.epochs.contains_key(&slot) {
            return None;
        }
        *active.permits.entry(slot).or_default() += 1;
        Some(StepPermit { engine: self.clone(), slot })
    }
}

impl HandlerRun {
    /// Returns the permission to begin a step. While the slot moves, waits until the move is cancelled or the run dropped.
    pub(super) async fn wait_for_permit(&self) -> StepPermit {
        let engine = &self.place.engine;
        let slot = slot_of(&self.place.key, SLOTS);
        for attempt in 1.. {
            if let Some(permit) = engine.permit(slot) {
                return permit;
            }
            engine.runtime.pause(attempt).await;
        }
        unreachable!("attempts never run out")
    }
}

impl Drop for StepPermit {
    fn drop(&mut self) {
        let mut active = self.engine.lock();
        let count = active.permits.get_mut(&self.slot).expect("each permit is counted");
        *count -= 1;
        if *count == 0 {
            active.permits.remove(&self.slot);
        }
    }
}
