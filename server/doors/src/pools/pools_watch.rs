//! Watch that reports which pools have changed.

use crate::ask::follow::{self, Feed};
use bytes::Bytes;
use futures::FutureExt;
use oarlock_node::core::request::{Refusal, WatchSpec};
use oarlock_node::shell::handle::Handle;
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
use oarlock_types::pool::PoolEvent;
use oarlock_types::{Caller, Event, Revision};
use std::collections::BTreeMap;

/// A watch of all pools. Ends when it is dropped.
pub(super) struct PoolsWatch {
    feed: Feed,
}

/// Changes since the last call. Has names of pools and not their events, so its size is limited by the number
/// of pools.
#[derive(Debug, Default)]
pub(super) struct PoolChanges {
    /// True if the watch has started. A list of the pools that is read afterwards misses no change.
    pub started: bool,
    /// True if the watch has ended and must be started again.
    pub ended: bool,
    /// Pools that have changed. The value is true if only loads, weights or pins changed.
    pub changed: BTreeMap<Bytes, bool>,
}

impl PoolsWatch {
    /// Starts the watch.
    ///
    /// # Errors
    /// The node refuses the watch.
    pub fn open(handle: &Handle) -> Result<Self, Refusal> {
        let watch = WatchSpec::of(Keyspace::Pool, KeyRange::prefix(b""), Revision(0));
        Ok(Self { feed: Feed::open(handle, Caller::Server, watch)? })
    }

    /// Waits until [`take`](Self::take) has something to return.
    pub async fn wait(&mut self) {
        self.feed.ready().await;
    }

    /// Returns the changes since the last call.
    pub fn take(&mut self) -> PoolChanges {
        let mut heard = PoolChanges::default();
        while let Some(news) = self.feed.next().now_or_never() {
            match news {
                Ok(follow::FeedMessage::Created) => heard.started = true,
                Ok(follow::FeedMessage::Events { events, .. }) => {
                    events.into_iter().for_each(|event| heard.note(event))
                }
                Ok(follow::FeedMessage::Progress { .. }) => {}
                Ok(follow::FeedMessage::EventsLost) | Err(_) => {
                    heard.ended = true;
                    break;
                }
            }
        }
        heard
    }
}

impl PoolChanges {
    fn note(&mut self, event: Event) {
        let is_tuned = matches!(event.pool(), Some(PoolEvent::ShardTuned { .. }));
        self.changed.entry(event.key).and_modify(|only| *only &= is_tuned).or_insert(is_tuned);
    }
}
