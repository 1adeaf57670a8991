//! Stream of a pool's routes: first the routing table, unless the client has it already, and then the changes.
//!
//! The stream watches the events that change routes. If the watch's start is compacted, or the client is too
//! slow, it reads the table and sends it again.

use super::{op, reply, table};
use crate::ask::follow::{Feed, FeedMessage};
use crate::native::convert::Form;
use crate::native::door::NativeDoor;
use crate::native::errors::status;
use bytes::Bytes;
use futures::Stream;
use oarlock_node::core::request::{EventFilter, MemberRequest, WatchSpec};
use oarlock_proto::v1;
use oarlock_types::Revision;
use oarlock_types::command::KeyRange;
use oarlock_types::event::{EventKind, Keyspace};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

/// A stream of routes, for the transport.
pub type RouteStream = Pin<Box<dyn Stream<Item = Result<v1::RouteResponse, Status>> + Send>>;

/// Idle time after which the stream sends a response without changes, if a quorum can be reached. Clients that
/// receive nothing for three times as long assume that the connection is broken.
const SIGN_EVERY: Duration = Duration::from_secs(5);

/// Starts to serve routes.
pub fn begin(door: Arc<NativeDoor>, request: v1::RouteRequest) -> Form<RouteStream> {
    let ask = op::state(request.pool.clone(), request.options.as_ref())?;
    let after = Some(Revision(request.after)).filter(|after| after.get() > 0);
    let routes = RouteUpdates { door, pool: request.pool, ask, version: after, feed: None };
    Ok(Box::pin(futures::stream::try_unfold(routes, |mut routes| async move {
        let response = routes.next().await.map_err(status)?;
        Ok(Some((response, routes)))
    })))
}

struct RouteUpdates {
    door: Arc<NativeDoor>,
    pool: Bytes,
    /// The request that reads the pool.
    ask: MemberRequest,
    /// Revision of the client's table; `None` if the client needs the table.
    version: Option<Revision>,
    /// Watch for changes after that revision.
    feed: Option<Feed>,
}

impl RouteUpdates {
    async fn next(&mut self) -> Result<v1::RouteResponse, v1::Error> {
        loop {
            let Some(version) = self.version else {
                self.feed = None;
                let (header, state) = self.door.ask(self.ask.clone()).await.and_then(reply::state)?;
                let version = Revision(header.revision);
                self.version = Some(version);
                return Ok(table::table(version, *state));
            };
            let feed = match &mut self.feed {
                Some(feed) => feed,
                None => self.feed.insert(follow(&self.door, &self.pool, version.next())?),
            };
            let Ok(news) = tokio::time::timeout(SIGN_EVERY, feed.next()).await else {
                ask_progress(&self.door, feed).await?;
                continue;
            };
            let news = news.map_err(|refusal| self.door.error(&refusal))?;
            if let Some(response) = self.response(version, news) {
                return Ok(response);
            }
        }
    }

    /// Converts a message of the watch into a response. Returns `None` if the table must be sent again.
    fn response(&mut self, version: Revision, news: FeedMessage) -> Option<v1::RouteResponse> {
        match news {
            // A response without changes tells the client at once that its table is current.
            FeedMessage::Created => Some(table::unchanged(version)),
            FeedMessage::Events { events, through } => {
                self.version = Some(through);
                let events = events.into_iter().filter_map(|event| match event.kind {
                    EventKind::Pool(event) => Some(*event),
                    EventKind::Put { .. }
                    | EventKind::Delete
                    | EventKind::Children
                    | EventKind::Acl
                    | EventKind::Lock(_) => None,
                });
                Some(table::changes(through, events))
            }
            FeedMessage::Progress { through } => {
                let version = version.max(through);
                self.version = Some(version);
                Some(table::unchanged(version))
            }
            FeedMessage::EventsLost => {
                self.version = None;
                None
            }
        }
    }
}

/// Watches the pool's routes from this revision on.
fn follow(door: &NativeDoor, pool: &Bytes, start: Revision) -> Result<Feed, v1::Error> {
    let spec = WatchSpec {
        want_progress: true,
        concern: EventFilter::Routes,
        ..WatchSpec::of(Keyspace::Pool, KeyRange::Key(pool.clone()), start)
    };
    Feed::open(door.handle(), door.who().clone(), spec).map_err(|refusal| door.error(&refusal))
}

/// Asks for the watch's progress, if a quorum can be reached. Otherwise this member's data may be old, and the
/// stream stays silent, so that clients notice.
async fn ask_progress(door: &NativeDoor, feed: &Feed) -> Result<(), v1::Error> {
    if !door.reaches_majority().await {
        return Ok(());
    }
    feed.ask_progress().map_err(|refusal| door.error(&refusal))
}
