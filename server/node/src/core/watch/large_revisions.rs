//! Delivery of very large revisions, such as the deletion of a million keys.
//!
//! A watch gets such a revision in one frame, like any other. The revision is read twice, each time over several turns
//! of the node: first to measure the frame, and then, once the ledger holds room for it, to collect the events. A frame
//! that could never have room is not built, and its watch is treated as if the revision were compacted. Only one watch
//! reads at a time.

use super::frame::read_previous;
use super::hub::{AddressedFrame, Hub};
use super::room_queue::RoomPurpose;
use super::subscription::{WatchState, event_bytes, record_bytes};
use super::{StateReader, WatchId};
use crate::core::request::{WatchFrame, WatchSpec};
use oarlock_base::ledger::Charge;
use oarlock_types::command::{KeyValue, QueryReply};
use oarlock_types::event::next_history_position;
use oarlock_types::{Event, Query, Rejection, Revision};
use std::collections::VecDeque;

/// Memory of each event of a frame beyond its encoding, in bytes.
const EVENT_MEMORY_BYTES: usize = size_of::<Event>();

/// Watches whose next revision is too large for a page.
#[derive(Debug, Default)]
pub struct LargeRevisions {
    collector: Option<RevisionCollector>,
    /// Watches that wait for their turn to read. They are in no other queue.
    waiting: VecDeque<RevisionCollector>,
    /// The last measurement, with the revision as the start of the watch. Fleets of clients have equal watches.
    measured: Option<(WatchSpec, usize)>,
    /// Room of the frames of this turn, which their doors have not charged yet.
    delivered: Vec<Charge>,
}

/// A pass of one watch over a large revision.
#[derive(Debug, Default)]
struct RevisionCollector {
    watch: WatchId,
    revision: Revision,
    /// Room for the frame. Without it, the pass only measures.
    room: Option<Charge>,
    /// Number of the next change to read within the revision.
    sub: u32,
    has_last_part: bool,
    /// Events that were read, and not examined yet.
    part: std::vec::IntoIter<Event>,
    /// Memory that the frame needs for the examined events.
    bytes: usize,
    events: Vec<Event>,
    previous: Vec<Option<KeyValue>>,
}

impl RevisionCollector {
    fn is_complete(&self) -> bool {
        self.has_last_part && self.part.as_slice().is_empty()
    }
}

/// Returns whether two watches differ at most in their start.
pub(super) fn wants_same_events(first: &WatchSpec, second: &WatchSpec) -> bool {
    *first == WatchSpec { start: first.start, ..second.clone() }
}

impl LargeRevisions {
    /// Returns whether this watch is reading now.
    pub fn is_for(&self, watch: WatchId) -> bool {
        self.collector.as_ref().is_some_and(|collector| collector.watch == watch)
    }

    /// Memory that the frame of a revision needs, if an equal watch has just measured it.
    fn known_bytes(&self, spec: &WatchSpec, revision: Revision) -> Option<usize> {
        let (known, bytes) = self.measured.as_ref().filter(|(known, _)| known.start == revision)?;
        wants_same_events(known, spec).then_some(*bytes)
    }

    pub(super) fn has_delivered(&self) -> bool {
        !self.delivered.is_empty()
    }

    pub(super) fn release_delivered(&mut self) {
        self.delivered.clear();
    }
}

impl Hub {
    /// Returns whether an equal watch reads this revision as a large one, or has just done so.
    pub(super) fn is_known_as_large(&self, spec: &WatchSpec, revision: Revision) -> bool {
        let collector = self.large_revisions.collector.as_ref().filter(|found| found.revision == revision);
        let reading = collector.and_then(|collector| self.watches.get(&collector.watch));
        reading.is_some_and(|other| wants_same_events(&other.spec, spec))
            || self.large_revisions.known_bytes(spec, revision).is_some()
    }

    /// Enqueues a watch whose next revision is a large one.
    pub(super) fn enqueue_large_revision(&mut self, watch: WatchId, revision: Revision) {
        self.large_revisions.waiting.push_back(RevisionCollector { watch, revision, ..Default::default() });
        self.start_next_collector();
    }

    /// Enqueues a watch to collect the revision that it has measured. Returns false if it must wait for room.
    pub(super) fn hold_room_for_revision(&mut self, id: WatchId, revision: Revision, bytes: usize) -> bool {
        let Some(watch) = self.watches.get(&id) else { return true };
        let room = self.room.hold_response(watch.origin, bytes);
        if room.is_none() {
            self.room_queue.add(id, watch, bytes, RoomPurpose::LargeRevision(revision));
            return false;
        }

        // Others may wait for this room, so the watch goes before those that only measure.
        let waiting = &mut self.large_revisions.waiting;
        let position = waiting.partition_point(|other| other.room.is_some());
        waiting.insert(position, RevisionCollector { watch: id, revision, room, ..Default::default() });
        self.start_next_collector();
        true
    }

    /// Continues the pass of the watch that is reading. Returns the bytes read.
    pub(super) fn read_large_revision(
        &mut self,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> usize {
        let Some(mut collector) = self.large_revisions.collector.take() else { return 0 };
        let id = collector.watch;
        let Ok(read) = self.collect(&mut collector, source) else {
            self.start_next_collector();
            return self.next_revision_compacted(id, collector.revision, source.compacted(), out);
        };

        if collector.is_complete() || collector.bytes > self.room.response_bytes_max() {
            self.finish_pass(collector, out);
            self.start_next_collector();
        } else {
            self.large_revisions.collector = Some(collector);
            self.queue.push_back(id);
        }
        read
    }

    /// Examines about a page of events. Returns the bytes read, or an error if the revision was compacted.
    fn collect(
        &self,
        collector: &mut RevisionCollector,
        source: &dyn StateReader,
    ) -> Result<usize, Rejection> {
        let Some(watch) = self.watches.get(&collector.watch) else { return Ok(0) };
        let revision = collector.revision;
        if revision < source.compacted() {
            return Err(Rejection::Compacted { asked: revision, oldest: source.compacted() });
        }
        if collector.room.is_none()
            && let Some(bytes) = self.large_revisions.known_bytes(&watch.spec, revision)
        {
            collector.bytes = bytes;
            collector.has_last_part = true;
            return Ok(0);
        }

        let query =
            Query::History { from: revision, sub: collector.sub, to: revision, byte_budget: u64::MAX };
        if collector.part.as_slice().is_empty()
            && let QueryReply::History { events, through } = source.read(&query)?
        {
            let (next, sub) = next_history_position(&events, through);
            collector.sub = sub;
            collector.has_last_part = next != revision;
            collector.part = events.into_iter();
        }

        let mut read = 0;
        while read < self.options.page_bytes
            && let Some(event) = collector.part.next()
        {
            if !watch.matches(&event) {
                read += event_bytes(&event);
                continue;
            }
            let record =
                watch.spec.want_previous.then(|| event.previous.and_then(|at| read_previous(at, source)));
            let bytes = event_bytes(&event) + record.iter().flatten().map(record_bytes).sum::<usize>();
            read += bytes;
            collector.bytes += bytes + EVENT_MEMORY_BYTES;
            if collector.room.is_some() {
                collector.events.push(event);
                collector.previous.extend(record);
            }
        }
        Ok(read)
    }

    fn finish_pass(&mut self, collector: RevisionCollector, out: &mut Vec<AddressedFrame>) {
        // Other threads change the limit. A pass that it has cut short lacks events, even if they would fit by now.
        let is_too_large = !collector.is_complete() || collector.bytes > self.room.response_bytes_max();
        let RevisionCollector { watch: id, revision, room, bytes, events, previous, .. } = collector;
        let Some(watch) = self.watches.get_mut(&id) else { return };
        self.large_revisions.measured = Some((WatchSpec { start: revision, ..watch.spec.clone() }, bytes));

        if is_too_large {
            // Clients continue at the oldest revision that they are told, so that must lie behind this one.
            self.next_revision_compacted(id, revision, revision.next(), out);
        } else if bytes > 0 && room.is_none() {
            self.hold_room_for_revision(id, revision, bytes);
        } else {
            watch.state = WatchState::Behind(revision.next());
            self.queue.push_back(id);
            self.large_revisions.delivered.extend(room);
            if !events.is_empty() {
                self.send(id, WatchFrame::Events { events, previous, through: revision }, out);
            }
        }
    }

    /// Lets the next watch read, unless one is reading. Must be called whenever one is done or has ended: the waiting
    /// watches are in no other queue. Skips watches that have ended, and parks those without credit.
    fn start_next_collector(&mut self) {
        while self.large_revisions.collector.is_none()
            && let Some(next) = self.large_revisions.waiting.pop_front()
        {
            let Some(watch) = self.watches.get(&next.watch) else { continue };
            if self.connections.may_send(watch.origin.conn, &*self.room) {
                self.queue.push_back(next.watch);
                self.large_revisions.collector = Some(next);
            } else {
                self.connections.park(next.watch, watch);
            }
        }
    }

    /// Handles the end of a watch. If it was only waiting, it is skipped later.
    pub(super) fn leave_large_revisions(&mut self, watch: WatchId) {
        // A read that has met a damaged table has dropped the collector.
        if self.large_revisions.is_for(watch) || self.large_revisions.collector.is_none() {
            self.large_revisions.collector = None;
            self.start_next_collector();
        }
    }
}
