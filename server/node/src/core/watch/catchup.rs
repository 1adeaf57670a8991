//! Pages for watches that are behind or resyncing.

use super::frame::{FRAME_BYTES, PreviousRecords, events_frame};
use super::hub::{AddressedFrame, DELIVERIES_PER_ENTRY, Hub};
use super::large_revisions::wants_same_events;
use super::subscription::{WatchState, event_bytes, frame_bytes};
use super::{StateReader, WatchId};
use crate::core::request::{Refusal, WatchFrame, WatchSpec};
use crate::storage::table_damage::catch_damage;
use bytes::Bytes;
use oarlock_types::command::{KeyRange, QueryReply, RangeQuery, RangeReply, successor};
use oarlock_types::event::{Keyspace, next_history_position};
use oarlock_types::{Event, Query, Rejection, Revision};

/// Limit on the recent events examined for one page, as a number of pages. Then it is another watch's turn.
const LOOKED_AT_PAGES: usize = 8;

/// Cost of checking whether one key has changed, expressed in bytes read.
const LOOK_BYTES: usize = 1 << 10;
/// Cost of checking whether a span of keys has changed. The check may have to visit a thousand keys, even if it finds
/// nothing.
const SPAN_LOOK_BYTES: usize = 64 << 10;
/// Number of queued watches that are examined for skipping a page which another one has read.
const SKIPPING_WATCHES_MAX: usize = 1_024;

/// Events for a watch that is behind.
struct EventPage {
    /// Events that the watch wants.
    events: Vec<Event>,
    /// Revision up to which all events were examined.
    through: Revision,
    /// Bytes of the examined events.
    bytes: usize,
    /// The next revision has more changes than fit into a page.
    is_large: bool,
}

/// Reason why a watch gets no more of a page.
enum EventPageEnd {
    /// The page is sent, or the turn or the credit is used up.
    TurnOver,
    /// The watch now waits for room.
    NoRoom,
    /// The next revision is too large for a page.
    LargeRevision,
}

impl Hub {
    /// Sends pages to the watches that are behind or resyncing, one page each in turn, until about `bytes` were read.
    /// Returns whether more work is left that can be done now.
    pub fn catch_up(
        &mut self,
        bytes: usize,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> bool {
        if self.has_unreviewed() {
            return true;
        }
        self.large_revisions.release_delivered();
        let has_gone = self.remove_disconnected();
        let has_more = self.resume_with_room(bytes, source, out) || has_gone;

        let mut left = bytes;
        while left > 0 {
            let Some(id) = self.queue.pop_front() else { break };
            left = left.saturating_sub(self.advance_or_end(id, source, out));
        }
        has_more || !self.queue.is_empty() || self.large_revisions.has_delivered()
    }

    /// Gives a watch its turn, and ends it if it meets a damaged table. Returns the cost, in bytes read.
    pub(super) fn advance_or_end(
        &mut self,
        id: WatchId,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> usize {
        let read = catch_damage(|| self.advance_watch(id, source, out)).unwrap_or_else(|_| {
            self.end(id, Refusal::damaged_table(), out);
            0
        });
        // An empty page costs work, too.
        read.max(256)
    }

    fn advance_watch(
        &mut self,
        id: WatchId,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> usize {
        let Some(watch) = self.watches.get(&id) else {
            return 0;
        };
        if self.large_revisions.is_for(id) {
            return self.read_large_revision(source, out);
        }
        if !self.connections.may_send(watch.origin.conn, &*self.room) {
            self.connections.park(id, watch);
            return 0;
        }
        match watch.state.clone() {
            WatchState::Synced => 0,
            WatchState::Behind(next) => {
                let (next, looked_at) = self.skip_quiet_revisions(&watch.spec, next, source);
                if next > self.through {
                    self.become_synced(id, out);
                    return looked_at;
                }
                if self.is_known_as_large(&watch.spec, next) {
                    self.enqueue_large_revision(id, next);
                    return looked_at;
                }
                looked_at + self.send_next_events(id, next, source, out)
            }
            WatchState::Resyncing { revision, from } => {
                self.send_next_records(id, revision, from, source, out)
            }
        }
    }

    /// Skips revisions without changes for this watch. Returns the revision to read from, and the cost of finding it.
    /// Most watched keys do not change while their client is disconnected, and after the failure of a member all its
    /// clients reconnect at the same time.
    fn skip_quiet_revisions(
        &self,
        spec: &WatchSpec,
        next: Revision,
        source: &dyn StateReader,
    ) -> (Revision, usize) {
        if spec.keyspace != Keyspace::Kv || next > self.through {
            return (next, LOOK_BYTES);
        }
        let look_bytes = match spec.range {
            KeyRange::Key(_) => LOOK_BYTES,
            KeyRange::Span { .. } if self.recent.reaches(next) => return (next, 0),
            KeyRange::Span { .. } => SPAN_LOOK_BYTES,
        };
        let (changed, value_bytes) = source.quiet_until(&spec.range, next);
        (changed, look_bytes + value_bytes)
    }

    fn become_synced(&mut self, id: WatchId, out: &mut Vec<AddressedFrame>) {
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.state = WatchState::Synced;
            self.add_to_matcher(id);
        }
        self.send_owed_progress(id, out);
    }

    fn send_next_events(
        &mut self,
        id: WatchId,
        next: Revision,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> usize {
        let read = match self.recent_page(id, next) {
            Some(page) => Ok(page),
            None => self.history_page(id, next, source).inspect(|page| self.share_empty_page(id, next, page)),
        };
        let page = match read {
            Ok(page) => page,
            Err(_) => return self.next_revision_compacted(id, next, source.compacted(), out),
        };
        let page = EventPage { events: super::planted_bugs::page(page.events), ..page };
        let examined = page.bytes;
        let mut previous = PreviousRecords::default();
        let (next, end) = self.send_page(id, page, &mut previous, source, out);

        if let Some(watch) = self.watches.get_mut(&id) {
            watch.state = WatchState::Behind(next);
        }
        match end {
            EventPageEnd::NoRoom => {}
            EventPageEnd::LargeRevision => self.enqueue_large_revision(id, next),
            EventPageEnd::TurnOver if next > self.through => self.become_synced(id, out),
            EventPageEnd::TurnOver => self.queue.push_back(id),
        }
        examined + previous.bytes
    }

    /// Lets equal watches skip a full page of history in which `reader` has found no events. Otherwise each watch of a
    /// fleet would read the whole history, and as they take turns, none would get an event before all have done that.
    fn share_empty_page(&mut self, reader: WatchId, from: Revision, page: &EventPage) {
        if page.is_large || !page.events.is_empty() || page.through >= self.through {
            return;
        }
        // A watch ignores the events before its start, which another one may want.
        let Some(reader) = self.watches.get(&reader).filter(|reader| reader.start <= from) else { return };
        let spec = reader.spec.clone();

        for id in self.queue.iter().take(SKIPPING_WATCHES_MAX) {
            if let Some(watch) = self.watches.get_mut(id)
                && let WatchState::Behind(next) = watch.state
                && (from..=page.through).contains(&next)
                && wants_same_events(&watch.spec, &spec)
                && !self.large_revisions.is_for(*id)
            {
                watch.state = WatchState::Behind(page.through.next());
            }
        }
    }

    /// Sends a page in frames, as long as there is credit and room. Returns the revision from which the watch
    /// continues. Remaining events are read again when it is this watch's turn.
    fn send_page(
        &mut self,
        id: WatchId,
        page: EventPage,
        previous: &mut PreviousRecords,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> (Revision, EventPageEnd) {
        let EventPage { mut events, through, is_large, .. } = page;
        let mut sent = 0;
        while let Some(next) = events.first().map(|event| event.revision)
            && let Some(watch) = self.watches.get(&id)
        {
            let conn = watch.origin.conn;
            if sent > 0 && (sent >= self.options.page_bytes || !self.connections.may_send(conn, &*self.room))
            {
                return (next, EventPageEnd::TurnOver);
            }

            // Events that came while the watch waited must not make the frame outgrow its reservation.
            let bytes_max = self.room_queue.reserved.unwrap_or(FRAME_BYTES).min(FRAME_BYTES);
            let built = events_frame(events, watch.spec.want_previous, through, bytes_max, previous, source);
            let Some((frame, rest)) = built else { return (next, EventPageEnd::LargeRevision) };
            let bytes = frame_bytes(&frame);
            if !self.room_queue.reserve(id, watch, bytes, &*self.room) {
                return (next, EventPageEnd::NoRoom);
            }

            sent += bytes;
            self.send(id, frame, out);
            events = rest;
        }
        (through.next(), if is_large { EventPageEnd::LargeRevision } else { EventPageEnd::TurnOver })
    }

    /// Reads a page of whole revisions from memory; `None` if they are no longer there.
    fn recent_page(&self, id: WatchId, next: Revision) -> Option<EventPage> {
        let watch = self.watches.get(&id)?;
        let mut page = EventPage { events: Vec::new(), through: self.through, bytes: 0, is_large: false };
        let (mut wanted_bytes, mut last) = (0, next);
        let looked_at_max = self.options.page_bytes * LOOKED_AT_PAGES;
        for event in self.recent.since(next)? {
            let begins = event.revision != last;
            if begins && (wanted_bytes >= self.options.page_bytes || page.bytes >= looked_at_max) {
                page.through = Revision(event.revision.get() - 1);
                break;
            }
            last = event.revision;
            page.bytes += event_bytes(event);
            if watch.matches(event) {
                wanted_bytes += event_bytes(event);
                page.events.push(event.clone());
            }
            if page.events.len() > DELIVERIES_PER_ENTRY {
                // A history query can read so many changes of a revision in parts.
                return None;
            }
        }
        Some(page)
    }

    fn history_page(
        &self,
        id: WatchId,
        from: Revision,
        source: &dyn StateReader,
    ) -> Result<EventPage, Rejection> {
        let byte_budget = self.options.page_bytes as u64;
        let query = Query::History { from, sub: 0, to: self.through, byte_budget };
        let mut page = EventPage { events: Vec::new(), through: self.through, bytes: 0, is_large: false };
        if let QueryReply::History { mut events, through } = source.read(&query)? {
            page.bytes = events.iter().map(event_bytes).sum();
            (page.through, page.is_large) = (through, next_history_position(&events, through).1 > 0);
            if !page.is_large {
                events.retain(|event| self.watches.get(&id).is_some_and(|watch| watch.matches(event)));
                page.events = events;
            }
        }
        Ok(page)
    }

    /// Resyncs or ends a watch that can get no events before `oldest`. Returns the bytes read.
    pub(super) fn next_revision_compacted(
        &mut self,
        id: WatchId,
        next: Revision,
        oldest: Revision,
        out: &mut Vec<AddressedFrame>,
    ) -> usize {
        let revision = self.through;
        match self.watches.get_mut(&id) {
            Some(watch) if watch.spec.resync => {
                watch.state = WatchState::Resyncing { revision, from: None };
                self.queue.push_back(id);
            }
            Some(watch) if oarlock_state::planted("overtaken_in_silence") => {
                watch.state = WatchState::Behind(oldest);
                self.queue.push_back(id);
            }
            Some(_) => self.end(id, Rejection::Compacted { asked: next, oldest }.into(), out),
            None => {}
        }
        0
    }

    fn send_next_records(
        &mut self,
        id: WatchId,
        revision: Revision,
        from: Option<Bytes>,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> usize {
        let Some(watch) = self.watches.get(&id) else {
            return 0;
        };
        if watch.spec.keyspace != Keyspace::Kv {
            let what = "only a watch of keys can be resynchronized; read the znodes or objects and watch \
                        from there"
                .to_owned();
            self.end(id, Refusal::Invalid { what }, out);
            return 0;
        }
        let bytes_max = self.options.page_bytes.min(FRAME_BYTES);
        let query = page_query(&watch.spec.range, from, revision, bytes_max);
        let answer = source.read(&query);
        let Ok(QueryReply::Range(RangeReply { records, more, .. })) = answer else {
            // The revision being sent was compacted, so the resync starts again at the current one.
            return self.next_revision_compacted(id, revision, source.compacted(), out);
        };
        let after = records.last().map(|record| successor(&record.key));
        let frame = WatchFrame::Resync { revision, records, last: !more };
        let bytes = frame_bytes(&frame);
        if !self.room_queue.reserve(id, watch, bytes, &*self.room) {
            return bytes;
        }

        self.send(id, frame, out);
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.state = match after {
                Some(from) if more => WatchState::Resyncing { revision, from: Some(from) },
                Some(_) | None => WatchState::Behind(revision.next()),
            };
            watch.start = revision.next();
            self.queue.push_back(id);
        }
        bytes
    }
}

fn page_query(range: &KeyRange, from: Option<Bytes>, revision: Revision, budget: usize) -> Query {
    let range = match (range, from) {
        (KeyRange::Span { end, .. }, Some(start)) => KeyRange::Span { start, end: end.clone() },
        (KeyRange::Key(_) | KeyRange::Span { .. }, _) => range.clone(),
    };
    Query::Range(RangeQuery { revision, byte_budget: budget as u64, ..RangeQuery::of(range) })
}
