//! Subscription: a watch with its state and filter, and the size of its frames.

use super::matcher::range_contains;
use super::participants;
use crate::core::request::{EventFilter, Origin, WatchFrame, WatchSpec};
use bytes::Bytes;
use oarlock_types::command::{KeyRange, KeyValue};
use oarlock_types::{Event, EventKind, Revision};

/// Estimated size of an event or record in addition to its key and value, in bytes.
const OVERHEAD: usize = 64;
/// Memory of a watch in the hub, the matcher and its door, without its keys, in bytes.
const WATCH_BYTES: usize = 768;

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
    /// Time under which the hub has scheduled the next progress frame, if the watch wants those.
    pub progress_due_us: u64,
    /// Standing memory that is charged for the watch, in bytes.
    pub standing_bytes: usize,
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
    /// Returns whether the watch tells its client about the client's own locks or shards.
    pub fn carries_grants(&self) -> bool {
        matches!(self.spec.concern, EventFilter::Claim(_) | EventFilter::Session(_) | EventFilter::Member(_))
    }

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

/// Copies the keys of a new watch, which would keep their whole request in memory. Returns the memory of the watch.
pub(super) fn detach_from_request(spec: &mut WatchSpec) -> usize {
    let (start, end) = match &mut spec.range {
        KeyRange::Key(key) => (key, None),
        KeyRange::Span { start, end } => (start, end.as_mut()),
    };
    let member = if let EventFilter::Member(name) = &mut spec.concern { Some(name) } else { None };

    let mut bytes = WATCH_BYTES;
    for key in [Some(start), end, member].into_iter().flatten() {
        *key = Bytes::copy_from_slice(key);
        bytes += key.len();
    }
    bytes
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
