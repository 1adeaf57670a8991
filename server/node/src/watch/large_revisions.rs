//! Delivery of revisions with very many changes, such as the deletion of a million keys.
//!
//! A watch gets such a revision in one frame, like any other. Its events are collected over several turns of the
//! node. Only one watch collects at a time, because the events stay in memory until the client has read them.

use super::frame::read_previous;
use super::hub::{AddressedFrame, Hub};
use super::subscription::{WatchState, event_bytes, record_bytes};
use super::{StateReader, WatchId};
use crate::request::WatchFrame;
use oarlock_types::command::{KeyValue, QueryReply};
use oarlock_types::event::next_history_position;
use oarlock_types::{Event, Query, Revision};
use std::collections::VecDeque;

/// Watches whose next revision is too large for a page.
#[derive(Debug, Default)]
pub struct LargeRevisions {
    collector: Option<RevisionCollector>,
    /// Watches that wait for their turn to collect, each with its revision. They are in no other queue.
    waiting: VecDeque<(WatchId, Revision)>,
}

/// Events of a large revision, read so far for one watch.
#[derive(Debug)]
struct RevisionCollector {
    watch: WatchId,
    revision: Revision,
    /// Number of the next change within the revision.
    sub: u32,
    events: Vec<Event>,
    previous: Vec<Option<KeyValue>>,
}

impl LargeRevisions {
    /// Returns whether this watch is collecting now.
    pub fn is_for(&self, watch: WatchId) -> bool {
        self.collector.as_ref().is_some_and(|collector| collector.watch == watch)
    }
}

impl Hub {
    /// Enqueues a watch whose next revision is a large one.
    pub(super) fn enqueue_large_revision(&mut self, watch: WatchId, revision: Revision) {
        self.large_revisions.waiting.push_back((watch, revision));
        if self.large_revisions.collector.is_none() {
            self.start_next_collector();
        }
    }

    /// Reads the next part of the revision for the watch that is collecting. Returns the bytes read.
    pub(super) fn read_large_revision(
        &mut self,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> usize {
        let Some(mut collector) = self.large_revisions.collector.take() else { return 0 };
        let (id, revision) = (collector.watch, collector.revision);
        let query =
            Query::History { from: revision, sub: collector.sub, to: revision, byte_budget: u64::MAX };
        let Ok(QueryReply::History { events, through }) = source.read(&query) else {
            self.start_next_collector();
            return self.next_revision_compacted(id, revision, source, out);
        };
        let (next, sub) = next_history_position(&events, through);
        let bytes = self.collect(&mut collector, events, source);
        self.queue.push_back(id);
        if next == revision {
            collector.sub = sub;
            self.large_revisions.collector = Some(collector);
            return bytes;
        }
        let RevisionCollector { events, previous, .. } = collector;
        if !events.is_empty() {
            self.send(id, WatchFrame::Events { events, previous, through: revision }, out);
        }
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.state = WatchState::Behind(revision.next());
        }
        self.start_next_collector();
        bytes
    }

    /// Adds the events that the watch wants. Returns the bytes read.
    fn collect(
        &self,
        collector: &mut RevisionCollector,
        events: Vec<Event>,
        source: &dyn StateReader,
    ) -> usize {
        let Some(watch) = self.watches.get(&collector.watch) else { return 0 };
        let mut bytes = 0;
        for event in events {
            bytes += event_bytes(&event);
            if !watch.matches(&event) {
                continue;
            }
            if watch.spec.want_previous {
                let record = event.previous.and_then(|at| read_previous(at, source));
                bytes += record.as_ref().map_or(0, record_bytes);
                collector.previous.push(record);
            }
            collector.events.push(event);
        }
        bytes
    }

    /// Lets the next watch collect. Must be called whenever the last one is done or has ended: the waiting watches
    /// are in no other queue. Skips watches that have ended, and parks those without credit.
    fn start_next_collector(&mut self) {
        while let Some((watch, revision)) = self.large_revisions.waiting.pop_front() {
            let Some(conn) = self.watches.get(&watch).map(|found| found.origin.conn) else { continue };
            if self.connections.may_send(conn) {
                let (events, previous) = (Vec::new(), Vec::new());
                self.large_revisions.collector =
                    Some(RevisionCollector { watch, revision, sub: 0, events, previous });
                self.queue.push_back(watch);
                return;
            }
            self.connections.park(conn, watch);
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
