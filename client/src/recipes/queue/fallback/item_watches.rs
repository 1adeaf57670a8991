//! Wakes an idle worker when an item was put, or may have become claimable.

use crate::error::{Error, Result};
use crate::recipes::queue::{CLAIMS, DELAYED, ITEMS, Queue};
use crate::watch::{Watch, WatchItem};
use futures::StreamExt;

/// Watches of all changes that can make an item claimable. They stay open between waits, so that an idle
/// worker causes no work except for the events themselves.
pub(super) struct ItemWatches {
    put: Watch,
    delayed: Watch,
    freed: Watch,
    /// Revision up to which events were handled.
    noticed: u64,
}

impl ItemWatches {
    /// Starts the watches after `revision`.
    pub(super) fn new(queue: &Queue, revision: u64) -> Self {
        let client = queue.via.client();
        let watch = |part| client.watch(queue.keys.range(part)).from(revision + 1).resync();
        Self {
            put: watch(ITEMS).puts_only().start(),
            delayed: watch(DELAYED).puts_only().start(),
            freed: watch(CLAIMS).deletes_only().start(),
            noticed: revision,
        }
    }

    /// Waits for an event after `revision`.
    pub(super) async fn wait(&mut self, revision: u64) -> Result<()> {
        while self.noticed <= revision {
            let item = tokio::select! {
                item = self.put.next() => item,
                item = self.delayed.next() => item,
                item = self.freed.next() => item,
            };
            let ended = || Error::Unknown { message: "the watch of the queue ended".into() };
            self.noticed = self.noticed.max(claimable_up_to(&item.ok_or_else(ended)??));
        }
        // The worker's next search also covers all other events that have arrived by now.
        Ok(())
    }
}

/// Returns the revision up to which an item may have become claimable; 0 if none has.
fn claimable_up_to(item: &WatchItem) -> u64 {
    match item {
        WatchItem::Events(events) => events.last().map_or(0, |event| event.record.mod_revision),
        WatchItem::Resync { revision, .. } => *revision,
        WatchItem::Created { .. } | WatchItem::Progress { .. } => 0,
    }
}
