//! Frames of events, which hold whole revisions and are small enough for clients.

use super::StateReader;
use super::subscription::{event_bytes, record_bytes};
use crate::core::request::WatchFrame;
use oarlock_types::command::{KeyValue, QueryReply};
use oarlock_types::{Event, Query, Revision};
use std::collections::BTreeMap;

/// Previous records that were already read, shared by several watches of one entry.
#[derive(Default)]
pub(super) struct PreviousRecords {
    records: BTreeMap<(Revision, u32), Option<KeyValue>>,
    /// Size of the records.
    pub(super) bytes: usize,
}

impl PreviousRecords {
    fn get(&mut self, at: (Revision, u32), source: &dyn StateReader) -> Option<KeyValue> {
        let read = || read_previous(at, source).inspect(|record| self.bytes += record_bytes(record));
        self.records.entry(at).or_insert_with(read).clone()
    }
}

/// Size limit of a frame, unless a single revision is larger. Too high: clients that read slowly use much memory,
/// because a frame is encoded as a whole. And a client that rejects messages above gRPC's usual 4 MiB would lose its
/// watch, again and again at the same revision.
pub(super) const FRAME_BYTES: usize = 256 << 10;

/// Size up to which the frame of a revision is built before it has room. Lower: more watches fall behind, and their
/// revision is read twice. Higher: more memory that the ledger does not count, and longer rounds.
pub(super) const UNMEASURED_BYTES: usize = 8 << 20;

/// Builds a frame from the first events, up to the end of a revision. Returns the frame and the remaining events. A
/// previous record that was already reclaimed is left out. The frame with the last events covers everything up to
/// `through`. Only a single revision may exceed `bytes_max`. Returns `None` if it exceeds [`UNMEASURED_BYTES`].
pub(super) fn events_frame(
    mut events: Vec<Event>,
    want_previous: bool,
    through: Revision,
    bytes_max: usize,
    known: &mut PreviousRecords,
    source: &dyn StateReader,
) -> Option<(WatchFrame, Vec<Event>)> {
    let mut previous = Vec::new();
    let (mut bytes, mut whole) = (0, 0);
    for (at, event) in events.iter().enumerate() {
        if at > 0 && event.revision != events[at - 1].revision {
            whole = at;
        }
        bytes += event_bytes(event);
        if want_previous {
            let record = event.previous.and_then(|at| known.get(at, source));
            bytes += record.as_ref().map_or(0, record_bytes);
            previous.push(record);
        }
        if bytes > bytes_max && whole > 0 {
            let rest = events.split_off(whole);
            previous.truncate(whole);
            let through = Revision(rest[0].revision.get() - 1);
            return Some((WatchFrame::Events { events, previous, through }, rest));
        }
        if bytes > UNMEASURED_BYTES {
            return None;
        }
    }
    Some((WatchFrame::Events { events, previous, through }, Vec::new()))
}

/// Reads a previous record; `None` if it was already reclaimed.
pub(super) fn read_previous(at: (Revision, u32), source: &dyn StateReader) -> Option<KeyValue> {
    match source.read(&Query::Previous { at }) {
        Ok(QueryReply::Previous(record)) => record,
        Ok(_) | Err(_) => None,
    }
}
