//! Hub that manages the watches of a member.

use super::connections::WatchConnections;
use super::entry_matches::EntryMatches;
use super::frame::{FRAME_BYTES, PreviousRecords, UNMEASURED_BYTES, events_frame};
use super::large_revisions::LargeRevisions;
use super::matcher::Matcher;
use super::recent::RecentEvents;
use super::room_queue::WatchRoomQueue;
use super::subscription::{Subscription, WatchState, detach_from_request, frame_bytes};
use super::{StateReader, WatchId};
use crate::core::client_room::{ClientRoom, UnlimitedRoom};
use crate::core::request::{Origin, Refusal, WatchFrame, WatchSpec};
use crate::storage::table_damage::catch_damage;
use oarlock_types::{Event, Rejection, Revision, Timeline};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Limits of a hub.
#[derive(Clone, Copy, Debug)]
pub struct HubOptions {
    /// Size of the recent events that are kept in memory, in bytes.
    pub recent_bytes: usize,
    /// Number of bytes that a new connection may be sent before its client grants more credit.
    pub first_credit: usize,
    /// Bytes of unsent responses in the ledger from which on each connection gets only small amounts.
    pub unread_bytes: usize,
    /// Size of a page for a watch that is behind, in bytes.
    pub page_bytes: usize,
    /// Time without events after which a watch gets a progress frame, if it wants one, in microseconds.
    pub progress_us: u64,
}

/// A frame, and the watch that it is for.
pub type AddressedFrame = (Origin, WatchFrame);

/// Hub that manages the watches of a member. Methods append the frames that must be sent to their argument `out`.
#[derive(Debug)]
pub struct Hub {
    pub(super) options: HubOptions,
    pub(super) room: Arc<dyn ClientRoom>,
    pub(super) room_queue: WatchRoomQueue,
    pub(super) watches: BTreeMap<WatchId, Subscription>,
    pub(super) connections: WatchConnections,
    pub(super) matcher: Matcher,
    pub(super) recent: RecentEvents,
    /// Revision of the state. Every synced watch has received everything up to it.
    pub(super) through: Revision,
    /// Watches that are behind or resyncing, and not parked.
    pub(super) queue: VecDeque<WatchId>,
    pub(super) large_revisions: LargeRevisions,
    pub(super) entry_matches: EntryMatches,
    /// Watches of closed connections. They get nothing more, and are removed over several turns.
    disconnected: Vec<WatchId>,
    unreviewed: Vec<WatchId>,
    /// Connections that requested one progress frame for all their watches, with the tag for that frame.
    pub(super) conn_progress: BTreeMap<u64, u64>,
    /// Watches that want progress frames, with the time at which each is due, in microseconds.
    pub(super) progress: BTreeSet<(u64, WatchId)>,
    next_id: u64,
    pub(super) now_us: u64,
}

impl Hub {
    /// Creates a hub without watches, for a state at this revision.
    pub fn new(options: HubOptions, revision: Revision) -> Self {
        Self {
            options,
            room: Arc::new(UnlimitedRoom),
            room_queue: WatchRoomQueue::default(),
            watches: BTreeMap::new(),
            connections: WatchConnections::new(options.first_credit, options.unread_bytes),
            matcher: Matcher::default(),
            recent: RecentEvents::new(revision, options.recent_bytes),
            through: revision,
            queue: VecDeque::new(),
            large_revisions: LargeRevisions::default(),
            entry_matches: EntryMatches::default(),
            disconnected: Vec::new(),
            unreviewed: Vec::new(),
            conn_progress: BTreeMap::new(),
            progress: BTreeSet::new(),
            next_id: 0,
            now_us: 0,
        }
    }

    /// Limits the watches and their frames by the memory in `room`.
    pub fn with_room(self, room: Arc<dyn ClientRoom>) -> Self {
        Self { room, ..self }
    }

    /// Number of watches.
    pub fn len(&self) -> usize {
        self.watches.len()
    }

    /// Returns whether there are no watches.
    pub fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// Begins a watch. Its first frame is `Created`, or `Cancelled` if the watch is refused. A tag that is in use
    /// causes an error instead: the client would take the frame for one of the existing watch.
    pub fn watch(
        &mut self,
        origin: Origin,
        spec: WatchSpec,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> Result<(), Refusal> {
        let id = WatchId(self.next_id);
        if !self.connections.add(origin.conn, origin.tag, id) {
            let what = format!("watch {} exists already on this connection; cancel it first", origin.tag);
            return Err(Refusal::Invalid { what });
        }
        self.next_id += 1;
        self.begin(id, origin, spec, source, out);
        Ok(())
    }

    fn begin(
        &mut self,
        id: WatchId,
        origin: Origin,
        mut spec: WatchSpec,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) {
        let standing_bytes = detach_from_request(&mut spec);
        if !self.room.reserve_standing(origin.conn, standing_bytes) {
            let queue = "this connection's part of --memory-limit-bytes for watches";
            let frame = WatchFrame::Cancelled(Refusal::Busy { queue });
            self.connections.remove(origin.conn, origin.tag);
            self.connections.spend(origin.conn, frame_bytes(&frame));
            out.push((origin, frame));
            return;
        }

        let start = if spec.start == Revision(0) { self.through.next() } else { spec.start };
        let is_compacted = start < source.compacted();
        let resyncs = is_compacted && spec.resync;
        let position = if resyncs {
            WatchState::Resyncing { revision: self.through, from: None }
        } else if start > self.through {
            WatchState::Synced
        } else {
            WatchState::Behind(start)
        };
        let next = if resyncs { self.through.next() } else { start };
        let progress_due_us = self.now_us.saturating_add(self.options.progress_us);
        if spec.want_progress {
            self.progress.insert((progress_due_us, id));
        }
        let first = next;
        let first = super::planted_bugs::start(first, self.through.next());
        let watch = Subscription {
            origin,
            spec,
            state: position,
            start: first,
            wants_progress: false,
            sent_us: self.now_us,
            progress_due_us,
            standing_bytes,
        };
        let is_synced = watch.state == WatchState::Synced;
        self.watches.insert(id, watch);
        if is_synced {
            self.add_to_matcher(id);
        } else {
            self.queue.push_back(id);
        }
        self.send(id, WatchFrame::Created { next, current: self.through }, out);
        if is_compacted && !resyncs {
            self.end(id, Rejection::Compacted { asked: start, oldest: source.compacted() }.into(), out);
        }
    }

    /// Cancels a watch. Returns false if there is none with this tag.
    pub fn cancel(&mut self, origin: Origin) -> bool {
        let found = self.connections.find(origin.conn, origin.tag);
        if let Some(id) = found {
            self.drop_watch(id);
        }
        found.is_some()
    }

    /// Returns whether there is a watch with this tag.
    pub fn has(&self, origin: Origin) -> bool {
        self.connections.find(origin.conn, origin.tag).is_some()
    }

    /// Marks all watches for a [review](Self::review), because permissions have changed.
    pub fn begin_review(&mut self) {
        self.unreviewed = self.watches.keys().copied().collect();
    }

    /// Returns whether some watches still need a review. Nothing may be published before that is done.
    pub fn has_unreviewed(&self) -> bool {
        !self.unreviewed.is_empty()
    }

    /// Reviews some of the marked watches, and ends those that `verdict` refuses.
    pub fn review(
        &mut self,
        verdict: &dyn Fn(Origin, &WatchSpec) -> Result<(), Refusal>,
        out: &mut Vec<AddressedFrame>,
    ) {
        let left = self.unreviewed.len().saturating_sub(WATCHES_PER_TURN);
        for id in self.unreviewed.split_off(left) {
            let Some(watch) = self.watches.get(&id) else { continue };
            if let Err(refusal) = verdict(watch.origin, &watch.spec) {
                self.end(id, refusal, out);
            }
        }
    }

    /// Handles the end of a connection. Its watches get nothing more.
    pub fn close_connection(&mut self, conn: u64) {
        self.conn_progress.remove(&conn);
        self.disconnected.extend(self.connections.close(conn));
    }

    /// Removes some of the watches of closed connections. Returns whether more are left.
    pub(super) fn remove_disconnected(&mut self) -> bool {
        let left = self.disconnected.len().saturating_sub(WATCHES_PER_TURN);
        for id in self.disconnected.split_off(left) {
            self.drop_watch(id);
        }
        left > 0
    }

    /// Adds credit to a connection, in bytes.
    pub fn credit(&mut self, conn: u64, bytes: usize) {
        let resumed = self.connections.grant(conn, bytes, &*self.room);
        self.queue.extend(resumed);
    }

    /// Delivers the events of an applied entry. `source` reads the state after the entry, at revision `through`. The
    /// cost depends only on the watches that the events concern. If there are too many of these, or too many events
    /// for them, some watches fall behind. For an entry with very many events, call
    /// [`match_events`](Self::match_events) first.
    pub fn publish(
        &mut self,
        events: &[Event],
        through: Revision,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) {
        // The first entry of a recovery skips revisions, but may stay within the timeline.
        let compacted = source.compacted();
        let has_skipped =
            compacted > self.through && events.first().is_none_or(|first| first.revision > compacted);
        if has_skipped || Timeline::of(through) != Timeline::of(self.through) {
            // A watch may have come from another member with revisions that are lost now. It is waiting for
            // later ones, and must learn that its history is gone.
            return self.state_replaced(source);
        }
        let mut matches = self.take_matches(events, source);
        self.through = through;
        self.recent.push(events);
        matches.sort_unstable();
        let mut previous = PreviousRecords::default();
        for run in matches.chunk_by(|(first, _), (second, _)| first == second) {
            let id = run[0].0;
            let concerned = run.iter().map(|(_, at)| &events[*at]);
            // Previous records come from the history.
            if catch_damage(|| self.deliver(id, concerned, &mut previous, source, out)).is_err() {
                self.end(id, Refusal::damaged_table(), out);
            }
        }
    }

    fn deliver<'e>(
        &mut self,
        id: WatchId,
        concerned: impl Iterator<Item = &'e Event>,
        previous: &mut PreviousRecords,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) {
        let Some(watch) = self.watches.get_mut(&id) else {
            return;
        };
        if watch.state != WatchState::Synced {
            return; // it fell behind, and reads all events by itself
        }
        let mut wanted: Vec<Event> = concerned.filter(|event| watch.wants(event)).cloned().collect();
        let want_previous = watch.spec.want_previous;

        let behind_from = loop {
            let Some(next) = wanted.first().map(|event| event.revision) else { return };
            if !self.connections.may_send(watch.origin.conn, &*self.room) {
                self.connections.park(id, watch);
                break next;
            }
            // A small entry can replace any amount of data, of which one round must read only a little.
            let built = if want_previous && previous.bytes > UNMEASURED_BYTES {
                None
            } else {
                events_frame(wanted, want_previous, self.through, FRAME_BYTES, previous, source)
            };
            let Some((frame, rest)) = built else {
                self.queue.push_back(id);
                break next;
            };
            let bytes = frame_bytes(&frame);
            if !self.room_queue.reserve(id, watch, bytes, &*self.room) {
                break next;
            }

            wanted = rest;
            watch.sent_us = self.now_us;
            self.connections.spend(watch.origin.conn, bytes);
            out.push((watch.origin, frame));
        };
        watch.state = WatchState::Behind(behind_from);
        self.matcher.remove(&watch.spec, id);
    }

    /// Makes a synced watch fall behind, from the next revision on.
    pub(super) fn fall_behind(&mut self, id: WatchId) {
        if let Some(watch) = self.watches.get_mut(&id)
            && watch.state == WatchState::Synced
        {
            self.matcher.remove(&watch.spec, id);
            watch.state = WatchState::Behind(self.through.next().max(watch.start));
            self.queue.push_back(id);
        }
    }

    /// Handles the replacement of the state by a newer snapshot. Every watch continues from its own revision.
    pub fn state_replaced(&mut self, source: &dyn StateReader) {
        let next = self.through.next();
        let next = super::planted_bugs::next_after_snapshot(next, source.revision());
        for (id, watch) in &mut self.watches {
            if watch.state == WatchState::Synced {
                self.matcher.remove(&watch.spec, *id);
                watch.state = WatchState::Behind(next.max(watch.start));
                self.queue.push_back(*id);
            }
        }
        self.entry_matches = EntryMatches::default();
        self.through = source.revision();
        self.recent.reset(self.through);
    }

    pub(super) fn send(&mut self, id: WatchId, frame: WatchFrame, out: &mut Vec<AddressedFrame>) {
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.sent_us = self.now_us;
            self.connections.spend(watch.origin.conn, frame_bytes(&frame));
            out.push((watch.origin, frame));
        }
    }

    /// Ends a watch, and tells its client the reason.
    pub(super) fn end(&mut self, id: WatchId, refusal: Refusal, out: &mut Vec<AddressedFrame>) {
        self.send(id, WatchFrame::Cancelled(refusal), out);
        self.drop_watch(id);
    }

    /// Removes a watch. Queues may still contain its id, and skip it.
    fn drop_watch(&mut self, id: WatchId) {
        let Some(watch) = self.watches.remove(&id) else {
            return;
        };
        self.connections.remove(watch.origin.conn, watch.origin.tag);
        if watch.state == WatchState::Synced {
            self.matcher.remove(&watch.spec, id);
        }
        self.leave_large_revisions(id);
        self.progress.remove(&(watch.progress_due_us, id));
        self.room.release_standing(watch.origin.conn, watch.standing_bytes);
    }
}

/// Limit on watches that are reviewed, removed or sent progress in one turn. Lower: the work takes longer. Higher:
/// each turn takes longer, and delays all other requests.
pub(super) const WATCHES_PER_TURN: usize = 16_384;

/// Limit on events that are delivered while an entry is published, counted for each watch. Lower: many watches of one
/// key fall behind with each change. Higher: such an entry delays all other requests for longer.
pub(super) const DELIVERIES_PER_ENTRY: usize = 16_384;
