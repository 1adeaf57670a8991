//! Recognizes the two records that have the current value of a key or znode: its own, and that of the event that wrote it.
//!
//! Both records end with the value. [Reclaiming](super::compaction) keeps the event for as long as the other record names
//! it, so a store needs to keep only the event's copy.

use crate::codec::event;
use crate::entry::counters::Counters;
use crate::keys::{self, Space};
use crate::kv::KeyRecord;
use crate::tree::ZnodeRecord;
use bytes::Bytes;
use oarlock_types::event::{EventKind, Keyspace};
use oarlock_types::level::ReleaseLevel;

/// A value that an event has given to a key or znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutValue {
    /// Full key of the event.
    pub event_key: Bytes,
    /// Full key of the key or znode.
    pub record_key: Bytes,
    /// The value, which is the end of both records.
    pub value: Bytes,
}

impl PutValue {
    /// Reads the record of an event. `None` if it is no put, or the key is not that of an event.
    pub fn of_event(full_key: &Bytes, record: &Bytes) -> Option<Self> {
        let (revision, sub) = keys::parse_history(full_key)?;
        let event = event::decode(revision, sub, record);
        let EventKind::Put { value, .. } = event.kind else { return None };
        let record_key = match event.keyspace {
            Keyspace::Kv => keys::kv(&event.key),
            Keyspace::Tree => crate::tree::znode_key(&event.key),
            Keyspace::Lock | Keyspace::Pool => return None,
        };
        Some(Self { event_key: full_key.clone(), record_key, value })
    }

    /// Reads the record of a key or znode; `None` for others. The event need not exist: an imported znode has none.
    pub fn of_record(full_key: &Bytes, record: &Bytes) -> Option<Self> {
        let space = *full_key.first()?;
        let ((revision, sub), value) = if space == Space::Kv.byte() {
            let key = KeyRecord::decode(record);
            (key.changed, key.value)
        } else if space == Space::Tree.byte() {
            let znode = ZnodeRecord::decode(record);
            (znode.changed, znode.data)
        } else {
            return None;
        };
        Some(Self { event_key: keys::history(revision, sub), record_key: full_key.clone(), value })
    }
}

/// Returns the release level in a record of [counters](keys::COUNTERS), which decides how a store may keep values. An
/// unreadable record has the first level.
pub fn stored_level(counters: &Bytes) -> ReleaseLevel {
    Counters::decode(counters).map_or(ReleaseLevel::FIRST, |counters| counters.level)
}
