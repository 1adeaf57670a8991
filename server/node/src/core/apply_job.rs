//! The job that applies a [heavy entry](crate::core::applier::heavy_entry) on another thread, and its result.

use crate::storage::state::StateStore;
use oarlock_state::{AppliedEntry, Machine, RemovalScan};
use oarlock_types::LogEntry;
use std::fmt;

/// Job that applies a heavy entry. Run it on any thread, then pass the result to the core.
#[must_use = "what comes after the entry waits for it"]
pub struct ApplyJob {
    pub(super) machine: Machine,
    pub(super) store: StateStore,
    pub(super) entry: LogEntry,
    /// The keys of a range that the entry may remove.
    pub(super) scanned: Option<RemovalScan>,
    /// An observer needs all events and mutations, so the result must keep them.
    pub(super) is_observed: bool,
}

/// Result of applying a heavy entry: the state after the entry.
pub struct ApplyDone {
    pub(super) machine: Machine,
    pub(super) store: StateStore,
    pub(super) entry: LogEntry,
    pub(super) applied: AppliedEntry,
}

impl ApplyJob {
    /// Applies the entry. Does all work that grows with the number of changed records, to keep the next round short.
    pub fn run(self) -> Box<ApplyDone> {
        let Self { mut machine, mut store, entry, scanned, is_observed } = self;
        let (mut applied, cleared) = machine.apply_large(&store, &entry, scanned);
        let AppliedEntry { events, mutations, .. } = &mut applied;
        let (events, mutations) = if is_observed {
            (events.clone(), mutations.clone())
        } else {
            (std::mem::take(events), std::mem::take(mutations))
        };
        store.write_large(events, cleared, mutations, entry.index.get());
        Box::new(ApplyDone { machine, store, entry, applied })
    }
}

impl fmt::Debug for ApplyJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApplyJob").field("index", &self.entry.index).finish_non_exhaustive()
    }
}

impl fmt::Debug for ApplyDone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApplyDone").field("index", &self.entry.index).finish_non_exhaustive()
    }
}
