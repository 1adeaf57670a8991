//! The latest events, in memory.

use super::subscription::event_bytes;
use oarlock_types::{Event, Revision};
use std::collections::VecDeque;

/// The events of the newest revisions, up to a size limit. No event is missing after the first revision.
#[derive(Debug)]
pub struct RecentEvents {
    events: VecDeque<Event>,
    /// First revision from which on all events are stored.
    first: Revision,
    bytes: usize,
    bytes_max: usize,
}

impl RecentEvents {
    /// Creates an empty list that begins after revision `newest`.
    pub fn new(newest: Revision, bytes_max: usize) -> Self {
        Self { events: VecDeque::new(), first: newest.next(), bytes: 0, bytes_max }
    }

    /// Removes all events, and begins after revision `newest`.
    pub fn reset(&mut self, newest: Revision) {
        *self = Self::new(newest, self.bytes_max);
    }

    /// Adds events, in order. Drops the oldest revisions beyond the size limit.
    pub fn push(&mut self, events: &[Event]) {
        for event in self.newest_that_fit(events) {
            self.bytes += event_bytes(event);
            self.events.push_back(event.clone());
        }
        while self.bytes > self.bytes_max {
            let Some(oldest) = self.events.front().map(|event| event.revision) else {
                break;
            };
            self.forget(oldest);
        }
    }

    /// The newest events that fit into the size limit. Others would be dropped again at once; a deletion may have a
    /// million.
    fn newest_that_fit<'e>(&mut self, events: &'e [Event]) -> &'e [Event] {
        let mut left = self.bytes_max;
        let fits = events.iter().rev().take_while(|event| {
            let bytes = event_bytes(event);
            let has_room = bytes <= left;
            left = left.saturating_sub(bytes);
            has_room
        });
        let (dropped, newest_events) = events.split_at(events.len() - fits.count());
        let Some(newest) = dropped.last().map(|event| event.revision) else { return newest_events };
        self.reset(newest);
        &newest_events[newest_events.partition_point(|event| event.revision <= newest)..]
    }

    fn forget(&mut self, revision: Revision) {
        while self.events.front().is_some_and(|event| event.revision <= revision) {
            if let Some(event) = self.events.pop_front() {
                self.bytes -= event_bytes(&event);
            }
        }
        self.first = revision.next();
    }

    /// Returns whether all events from revision `from` on are stored.
    pub fn reaches(&self, from: Revision) -> bool {
        from >= self.first
    }

    /// The events from revision `from` on, in order; `None` if some of them were dropped.
    pub fn since(&self, from: Revision) -> Option<impl Iterator<Item = &Event>> {
        if !self.reaches(from) {
            return None;
        }
        let start = self.events.partition_point(|event| event.revision < from);
        Some(self.events.range(start..))
    }
}
