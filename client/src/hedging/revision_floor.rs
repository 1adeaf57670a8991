//! Keeps reads that may be stale from going back when responses come from different members.

use oarlock_proto::v1;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Highest revision in the responses to a client or a session.
#[derive(Default)]
pub(crate) struct RevisionFloor(AtomicU64);

impl RevisionFloor {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    /// Records the revision of a response.
    pub(crate) fn raise(&self, header: Option<&v1::Header>) {
        self.0.fetch_max(header.map_or(0, |header| header.revision), Relaxed);
    }

    /// Forgets `floor`, unless a higher revision was seen since. For a member that cannot reach it.
    pub(crate) fn forget(&self, floor: u64) {
        let _ = self.0.compare_exchange(floor, 0, Relaxed, Relaxed);
    }
}
