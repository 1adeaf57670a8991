//! Replicated state in memory, to which recorded entries are applied one after the other.

use super::effects;
use bytes::Bytes;
use oarlock_state::{AppliedEntry, Machine, MemoryView};
use oarlock_types::{EntryBody, Index, LogEntry, Term};

/// Number of events that one step of a compaction removes. It is low, so that the compaction continues beside the
/// entries, as in a member.
const RECLAIM_EVENTS: usize = 3;

/// A state machine with its records in memory.
pub struct ReplayedState {
    /// The records.
    pub view: MemoryView,
    /// The state machine.
    pub machine: Machine,
}

/// Effects of an entry, as two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryEffects {
    /// Digest of the state after the entry.
    pub digest: u128,
    /// Hash of all effects in [`AppliedEntry`].
    pub effects_hash: u64,
}

impl ReplayedState {
    /// Creates a state from the given records.
    pub fn founded(records: &[(Bytes, Bytes)]) -> Result<Self, String> {
        oarlock_state::test_assertions::enable();
        let view = MemoryView { records: records.iter().cloned().collect() };
        let machine = Machine::load(&view).map_err(|error| error.to_string())?;
        Ok(Self { view, machine })
    }

    /// Applies the next entry.
    pub fn apply(&mut self, term: Term, body: EntryBody) -> (AppliedEntry, EntryEffects) {
        let entry = LogEntry { index: Index(self.machine.applied().get() + 1), term, body };
        let applied = self.machine.apply(&self.view, &entry);
        self.view.take(&applied);
        let mark = EntryEffects { digest: self.machine.digest(), effects_hash: effects::number(&applied) };
        let forgotten = self.machine.reclaim(&self.view, RECLAIM_EVENTS);
        self.view.write(&forgotten);
        (applied, mark)
    }
}
