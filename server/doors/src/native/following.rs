//! Streams that tell a client the state of its claims, its shards or an election: first all of it, then each change.
//!
//! Such a stream reads the state, and watches its events from the next revision on. If events are lost, it reads the
//! state again. It shows that it works with a message without changes, but only while the member reaches a majority. So
//! a client that hears nothing knows that it may be missing changes.

use super::convert::session as convert;
use super::door::{NativeDoor, Signed};
use super::errors::{self, status};
use crate::ask::follow::{Feed, FeedMessage};
use futures::Stream;
use oarlock_base::ledger::{Charge, MemoryUse};
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, MemberRequest, Refusal};
use oarlock_proto::v1;
use oarlock_types::{Cause, Event, Query, Rejection, Revision, SessionId};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// Silence after which a stream shows that it works. Clients go to another member after 5 s.
pub const HEARTBEAT: Duration = Duration::from_secs(2);
/// Pause after a failed attempt to reach the majority. Short, so that a change of leader costs clients no streams.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Size of the largest message: gRPC's clients refuse larger ones by default.
pub const MESSAGE_BYTES_MAX: u64 = 4 << 20;
/// Memory of a followed state, as a multiple of its message.
const STATE_MEMORY_FACTOR: usize = 12;

/// A stream of states, for the transport.
pub type StateStream<M> = Pin<Box<dyn Stream<Item = Result<M, Status>> + Send>>;

/// The part of the state that a stream follows.
pub trait FollowedState: Send + 'static {
    /// A message of the stream.
    type Message: prost::Message + Signed + Send;

    /// Reads the whole state. Returns it with the revision after which its events must be watched.
    fn read(
        &mut self,
        door: &NativeDoor,
    ) -> impl Future<Output = Result<(Revision, Self::Message), v1::Error>> + Send;

    /// Watches the events of the state from this revision on.
    fn watch(&self, door: &NativeDoor, start: Revision) -> Result<Feed, Refusal>;

    /// Applies events, and returns the changes. Returns `None` if the state must be read again.
    fn apply(&mut self, events: Vec<Event>) -> Option<Self::Message>;
}

/// Starts a stream, which ends with `session` if it has one.
pub fn begin<F: FollowedState>(
    door: Arc<NativeDoor>,
    session: Option<SessionId>,
    state: F,
) -> StateStream<F::Message> {
    let follower = StateFollower { door, session, state, feed: None, charge: None, check_at: Instant::now() };
    Box::pin(futures::stream::try_unfold(follower, |mut follower| async move {
        let message = follower.next().await.map_err(status)?;
        Ok(Some((message, follower)))
    }))
}

struct StateFollower<F> {
    door: Arc<NativeDoor>,
    session: Option<SessionId>,
    state: F,
    /// Watch of the changes since the last message; `None` if the client needs the whole state.
    feed: Option<Feed>,
    /// Memory of `state` when it was last read.
    charge: Option<Charge>,
    /// Time of the next check that the session lives and the majority is in reach.
    check_at: Instant,
}

impl<F: FollowedState> StateFollower<F> {
    async fn next(&mut self) -> Result<F::Message, v1::Error> {
        loop {
            let Some(feed) = &mut self.feed else { return self.whole().await };
            let news = tokio::select! {
                biased;
                news = feed.next() => news.map_err(|refusal| self.door.error(&refusal))?,
                checked = check_session(&self.door, self.session, self.check_at) => {
                    checked?;
                    feed.ask_progress().map_err(|refusal| self.door.error(&refusal))?;
                    self.check_at = Instant::now() + HEARTBEAT;
                    continue;
                }
            };
            let (events, through) = match news {
                FeedMessage::Created => continue,
                FeedMessage::Events { events, through } => (events, through),
                FeedMessage::Progress { through } => (Vec::new(), through),
                FeedMessage::EventsLost => {
                    self.feed = None;
                    continue;
                }
            };
            let may_have_ended = events.iter().any(|event| ends_session(event, self.session));
            self.check_at = Instant::now() + if may_have_ended { Duration::ZERO } else { HEARTBEAT };
            match self.state.apply(events) {
                Some(changes) => return Ok(self.at_revision(through, changes)),
                None => self.feed = None,
            }
        }
    }

    async fn whole(&mut self) -> Result<F::Message, v1::Error> {
        let (revision, whole) = self.state.read(&self.door).await?;
        let size = prost::Message::encoded_len(&whole) as u64;
        if size > MESSAGE_BYTES_MAX {
            let what = "the state that the stream must send, in bytes,";
            return Err(errors::rejection(&Rejection::TooLarge { what, size, limit: MESSAGE_BYTES_MAX }));
        }

        self.charge = None;
        let account = remote::account();
        let bytes = STATE_MEMORY_FACTOR * size as usize;
        if !account.has_room_for_stream(bytes) {
            return Err(self.door.error(&Refusal::Busy { queue: "the memory for streams" }));
        }
        self.charge = Some(account.charge(MemoryUse::Standing, bytes));

        let feed = self.state.watch(&self.door, revision.next());
        self.feed = Some(feed.map_err(|refusal| self.door.error(&refusal))?);
        self.check_at = Instant::now() + HEARTBEAT;
        Ok(self.at_revision(revision, whole))
    }

    fn at_revision(&self, revision: Revision, mut message: F::Message) -> F::Message {
        *message.header_slot() = Some(v1::Header { revision: revision.get(), ..v1::Header::default() });
        message.signed(&self.door)
    }
}

fn ends_session(event: &Event, session: Option<SessionId>) -> bool {
    Some(event.session) == session && event.cause != Cause::Request
}

/// Reads a session linearizably. Returns the revision that was read.
pub async fn read_session(door: &NativeDoor, session: SessionId) -> Result<Revision, v1::Error> {
    let query = Query::Session { session, want_attached: false };
    let read = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
    let (header, _) = door.ask(read).await.and_then(convert::info)?;
    Ok(Revision(header.revision))
}

/// Waits until `time`, and then until the majority confirms that the session lives, or just answers if there is none.
///
/// # Errors
/// The session has ended, or the caller may no longer read it.
async fn check_session(
    door: &NativeDoor,
    session: Option<SessionId>,
    time: Instant,
) -> Result<(), v1::Error> {
    tokio::time::sleep_until(time).await;
    let Some(session) = session else {
        wait_for_majority(door).await;
        return Ok(());
    };
    loop {
        match read_session(door, session).await {
            Ok(_) => return Ok(()),
            Err(error) if error.certainty() == v1::Certainty::Rejected => return Err(error),
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

/// Waits for the time of the next heartbeat, and then until the member reaches the majority.
pub async fn next_heartbeat(door: &NativeDoor) {
    tokio::time::sleep(HEARTBEAT).await;
    wait_for_majority(door).await;
}

async fn wait_for_majority(door: &NativeDoor) {
    while !door.reaches_majority().await {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
