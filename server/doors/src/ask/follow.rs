//! A watch for code that reads the state and then follows its changes.
//!
//! The watch begins after the revision that was read. If the next events are compacted, or the reader was too slow, the
//! watch ends with [`FeedMessage::EventsLost`]. Then read the state again, and open a new watch from there.

use super::outbox::{Outbox, OutboxItem, StreamLimits};
use oarlock_node::core::request::{MemberRequest, Refusal, WatchFrame, WatchSpec};
use oarlock_node::shell::handle::{Conn, Handle};
use oarlock_types::{Caller, Event, Rejection, Revision};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::sync::Arc;

/// Approximate number of bytes taken from the outbox at a time.
const BATCH_BYTES: usize = 64 * 1024;
/// Tag of the watch on its connection. `PROGRESS` is the tag of requests for its progress.
const WATCH: u64 = 1;
const PROGRESS: u64 = 2;

/// A watch on a connection of its own, which ends when the feed is dropped. The connection's credit limits the events
/// that wait for the reader. A reader that falls too far behind loses the watch.
pub struct Feed {
    outbox: Arc<Outbox<Infallible>>,
    conn: Conn,
    items: VecDeque<OutboxItem<Infallible>>,
}

/// A message of a [`Feed`].
#[derive(Debug, PartialEq)]
pub enum FeedMessage {
    /// The watch is in place: it delivers every change that a read from now on does not see.
    Created,
    /// Events of whole revisions, in order.
    Events {
        /// The events.
        events: Vec<Event>,
        /// Revision up to which all events were delivered.
        through: Revision,
    },
    /// Report of progress without events: everything up to this revision was delivered.
    Progress {
        /// The revision.
        through: Revision,
    },
    /// The watch has ended, because the next events are compacted or the reader was too slow. Read the state again, and
    /// open a new watch from there.
    EventsLost,
}

impl Feed {
    /// Opens a watch on behalf of `caller`.
    ///
    /// # Errors
    /// The member refuses the request.
    pub fn open(handle: &Handle, caller: Caller, spec: WatchSpec) -> Result<Self, Refusal> {
        let outbox = Arc::new(Outbox::new(StreamLimits::default()));
        let conn = handle.open_conn_as(caller, outbox.clone());
        conn.submit(WATCH, MemberRequest::Watch(spec))?;
        Ok(Self { outbox, conn, items: VecDeque::new() })
    }

    /// Waits for the next message. Dropping the future loses nothing.
    ///
    /// # Errors
    /// The watch ended for any other reason than [`FeedMessage::EventsLost`].
    pub async fn next(&mut self) -> Result<FeedMessage, Refusal> {
        loop {
            while let Some(item) = self.items.pop_front() {
                if let Some(news) = feed_message(item)? {
                    return Ok(news);
                }
            }
            self.ready().await;
        }
    }

    /// Waits until the member has sent something.
    pub async fn ready(&mut self) {
        if !self.items.is_empty() {
            return;
        }
        self.items = VecDeque::new();
        match poll_fn(|context| self.outbox.poll_take(context, BATCH_BYTES)).await {
            Some(batch) => {
                self.conn.credit(batch.watch_bytes);
                self.items = batch.items.into();
            }
            // Only `finish` and `close` end an outbox, and a feed calls neither.
            None => pending().await,
        }
    }

    /// Requests a [`FeedMessage::Progress`], which follows once all earlier events were delivered.
    ///
    /// # Errors
    /// The member refuses the request.
    pub fn ask_progress(&self) -> Result<(), Refusal> {
        self.conn.submit(PROGRESS, MemberRequest::ConnProgress)
    }
}

fn feed_message(item: OutboxItem<Infallible>) -> Result<Option<FeedMessage>, Refusal> {
    match item {
        OutboxItem::Watch { frame, .. } => match frame {
            WatchFrame::Created { .. } => Ok(Some(FeedMessage::Created)),
            WatchFrame::Events { events, through, .. } => Ok(Some(FeedMessage::Events { events, through })),
            WatchFrame::Progress { through } => Ok(Some(FeedMessage::Progress { through })),
            WatchFrame::Cancelled(
                Refusal::Rejected(Rejection::Compacted { .. }) | Refusal::Lagging { .. },
            ) => Ok(Some(FeedMessage::EventsLost)),
            WatchFrame::Cancelled(refusal) => Err(refusal),
            // A frame for watches that asked for a resync. Readers of a feed read the state again themselves.
            WatchFrame::Resync { .. } | WatchFrame::Znode(_) => Ok(None),
        },
        OutboxItem::Reply { result, .. } => result.map(|_| None),
        OutboxItem::Door(never) => match never {},
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use oarlock_node::core::request::MemberReply;
    use oarlock_node::shell::handle::{LocalMember, ReplySink};
    use oarlock_node::shell::mailbox::MailboxLimits;
    use oarlock_types::command::KeyRange;
    use oarlock_types::event::Keyspace;

    /// A feed of a member that sends nothing by itself.
    fn feed() -> Feed {
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let spec = WatchSpec::of(Keyspace::Kv, KeyRange::prefix(b""), Revision(7));
        Feed::open(&handle, Caller::Server, spec).expect("there is room")
    }

    fn next(feed: &mut Feed) -> Option<Result<FeedMessage, Refusal>> {
        feed.next().now_or_never()
    }

    #[test]
    fn a_watch_that_is_overtaken_ends_with_news_and_not_with_a_refusal() {
        let (asked, oldest) = (Revision(7), Revision(9));
        for why in [Rejection::Compacted { asked, oldest }.into(), Refusal::Lagging { resume: asked }] {
            let mut feed = feed();
            assert_eq!(next(&mut feed), None);
            feed.outbox.watch(WATCH, WatchFrame::Created { next: asked, current: Revision(6) });
            feed.outbox.reply(PROGRESS, Ok(MemberReply::Done));
            feed.outbox.watch(WATCH, WatchFrame::Cancelled(why));
            assert_eq!(next(&mut feed), Some(Ok(FeedMessage::Created)));
            assert_eq!(next(&mut feed), Some(Ok(FeedMessage::EventsLost)));
        }
    }

    #[test]
    fn whatever_else_ends_a_watch_is_an_error() {
        let mut feed = feed();
        feed.outbox.watch(WATCH, WatchFrame::Cancelled(Refusal::ShuttingDown));
        assert_eq!(next(&mut feed), Some(Err(Refusal::ShuttingDown)));
        feed.outbox.reply(WATCH, Err(Refusal::NoLeader));
        assert_eq!(next(&mut feed), Some(Err(Refusal::NoLeader)));
    }
}
