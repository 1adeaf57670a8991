//! Subscription: a watch with its state and filter, and the size of its frames.

use super::matcher::range_contains;
use super::participants;
use crate::request::{Origin, WatchFrame, WatchSpec};
use bytes::Bytes;
use oarlock_types::command::KeyValue;
use oarlock_types::{Event, EventKind, Revision};

/// Estimated size of an event or record in addition to its key and value, in bytes.
const OVERHEAD: usize = 64;

/// A watch, with its state and filter.
#[derive(Debug)]
pub struct Subscription {
    /// Connection and tag of the watch.
    pub origin: Origin,
    /// Keys and events that the client wants.
    pub spec: WatchSpec,
    /// See the table in the [module](super).
    pub state: WatchState,
    /// Events before this revision are never delivered.
    pub start: Revision,
    /// The client gets a progress frame as soon as the watch is synced.
    pub wants_progress: bool,
    /// Time of the last frame, in microseconds on the monotonic clock.
    pub sent_us: u64,
}

/// State of a watch. The [module](super) has a table of states and transitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchState {
    /// The watch has received all events, and is in the matcher.
    Synced,
    /// The watch has received everything before this revision.
    Behind(Revision),
    /// The watch is receiving the records of a revision.
    Resyncing {
        /// Revision of the records.
        revision: Revision,
        /// The next key to send; `None` before the first page.
        from: Option<Bytes>,
    },
}

impl Subscription {
    /// Returns whether the client wants an event whose key is known to match.
    pub fn wants(&self, event: &Event) -> bool {
        let wanted_kind = match &event.kind {
            EventKind::Put { .. } => !self.spec.no_put,
            EventKind::Delete => !self.spec.no_delete,
            _ => participants::is_wanted(event, &self.spec.concern),
        };
        wanted_kind && event.revision >= self.start
    }

    /// Returns whether the client wants an event.
    pub fn matches(&self, event: &Event) -> bool {
        event.keyspace == self.spec.keyspace
            && range_contains(&self.spec.range, &event.key)
            && self.wants(event)
    }
}

/// Size of an event for credit and limits, in bytes.
pub fn event_bytes(event: &Event) -> usize {
    OVERHEAD + event.content_bytes()
}

/// Size of a record for credit and limits, in bytes.
pub fn record_bytes(record: &KeyValue) -> usize {
    OVERHEAD + record.key.len() + record.value.len()
}

/// Credit that a frame uses up, in bytes.
pub fn frame_bytes(frame: &WatchFrame) -> usize {
    match frame {
        WatchFrame::Events { events, previous, .. } => {
            events.iter().map(event_bytes).sum::<usize>()
                + previous.iter().flatten().map(record_bytes).sum::<usize>()
        }
        WatchFrame::Resync { records, .. } => OVERHEAD + records.iter().map(record_bytes).sum::<usize>(),
        WatchFrame::Znode(event) => OVERHEAD + event.path.len(),
        WatchFrame::Created { .. } | WatchFrame::Progress { .. } | WatchFrame::Cancelled(_) => OVERHEAD,
    }
}
