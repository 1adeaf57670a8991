//! The `Watch` service: several watches on one stream, without a session.

use super::convert::{invalid, watch as convert};
use super::door::NativeDoor;
use super::errors;
use super::following::next_heartbeat;
use super::frames::{watch_frame, watch_reply};
use super::ops::watch_id;
use super::stream::next;
use super::tags::{self, ReplyKind, tag};
use super::watch_ids::WatchIds;
use crate::ask::outbox::{self, OpenRequestKind, Outbox, OutboxItem};
use futures::{FutureExt, Stream};
use oarlock_base::turns::Turns;
use oarlock_node::core::request::{MemberRequest, Refusal};
use oarlock_node::shell::handle::Conn;
use oarlock_proto::v1::{self, watch_request, watch_server::Watch};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinHandle};
use tonic::{Request, Response, Status, Streaming};

/// Approximate number of bytes that are taken from the queue at a time.
const BATCH_BYTES: usize = 64 * 1024;
/// Size from which a batch waits for its turn. One large value may be due on hundreds of streams at once.
const LARGE_BATCH_BYTES: usize = 256 << 10;
/// Id in the tag of requests for progress, whose reply is not sent to the client. No watch has this id.
const PROGRESS: u64 = 0;

/// Implements the `Watch` service.
pub struct WatchService {
    door: Arc<NativeDoor>,
    turns: Turns,
}

impl WatchService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door, turns: Turns::default() }
    }
}

#[tonic::async_trait]
impl Watch for WatchService {
    type WatchStream = WatchResponses;

    async fn watch(
        &self,
        request: Request<Streaming<v1::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let door = self.door.admit(request.metadata())?;
        Ok(Response::new(begin(door, self.turns.clone(), request.into_inner())))
    }
}

/// Messages on a watch stream that this module creates without the node.
enum WatchStreamMessage {
    Frame(v1::WatchFrame),
    Refused(v1::Error),
    Heartbeat,
    End(Status),
}

impl outbox::DoorMessage for WatchStreamMessage {
    fn request_kind(tag: u64) -> OpenRequestKind {
        tags::open(tag)
    }
}

fn begin(door: Arc<NativeDoor>, turns: Turns, incoming: Streaming<v1::WatchRequest>) -> WatchResponses {
    let outbox = Arc::new(Outbox::new(door.limits().of_stream()));
    let conn = Arc::new(door.open_conn(outbox.clone()));
    let watches = Arc::new(WatchIds::new(door.limits().watches));
    let reader = WatchStreamReader {
        door: door.clone(),
        outbox: outbox.clone(),
        conn: conn.clone(),
        watches: watches.clone(),
        wants_heartbeats: Notify::new(),
    };
    let reader = tokio::spawn(reader.run(incoming)).abort_handle();
    WatchResponses { door, outbox, conn, watches, ready: VecDeque::new(), owed: 0, reader, turns, turn: None }
}

struct WatchStreamReader {
    door: Arc<NativeDoor>,
    outbox: Arc<Outbox<WatchStreamMessage>>,
    conn: Arc<Conn>,
    watches: Arc<WatchIds>,
    wants_heartbeats: Notify,
}

impl WatchStreamReader {
    /// Serves the stream until it breaks.
    async fn run(self, incoming: Streaming<v1::WatchRequest>) {
        let reason = tokio::select! {
            Err(error) = self.read(incoming) => error,
            never = self.send_heartbeats() => match never {},
        };
        self.outbox.push(WatchStreamMessage::End(errors::status(reason)));
        self.outbox.close();
    }

    /// Shows that the stream works, once a watch has asked for that. Progress frames alone do not suffice, because a
    /// watch gets none while it searches a long history.
    async fn send_heartbeats(&self) -> Infallible {
        self.wants_heartbeats.notified().await;
        loop {
            next_heartbeat(&self.door).await;
            self.outbox.admit(OpenRequestKind::Uncounted).await;
            self.outbox.push(WatchStreamMessage::Heartbeat);
            // A member that is too busy for this reports the progress with the next heartbeat.
            let _ = self.conn.submit(tag(ReplyKind::Watch, PROGRESS), MemberRequest::WatchProgress);
        }
    }

    /// Reads requests until the client stops sending. Its watches continue until it disconnects.
    async fn read(&self, mut incoming: Streaming<v1::WatchRequest>) -> Result<(), v1::Error> {
        loop {
            self.outbox.admit(OpenRequestKind::Uncounted).await;
            let Some(request) = next(&mut incoming, &self.door).await? else { return Ok(()) };
            self.request(request);
        }
    }

    fn request(&self, request: v1::WatchRequest) {
        use watch_request::Request as Asked;
        match request.request {
            Some(Asked::Create(create)) => {
                if let Err(refusal) = self.create(create) {
                    self.refuse(&refusal);
                }
            }
            Some(Asked::Cancel(cancel)) => {
                if let Err(refusal) = self.cancel(cancel.watch_id) {
                    self.refuse(&refusal);
                }
            }
            Some(Asked::Progress(_)) => {
                if let Err(refusal) =
                    self.conn.submit(tag(ReplyKind::Watch, PROGRESS), MemberRequest::WatchProgress)
                {
                    self.refuse(&refusal);
                }
            }
            None => self.refuse(&invalid("the request is empty, or of a later version")),
        }
    }

    /// Starts a watch. If the node refuses it, the client gets a cancellation for its id. If the id is not
    /// valid or already in use, the client gets a refusal instead.
    fn create(&self, create: v1::WatchCreate) -> Result<(), Refusal> {
        let id = watch_id(create.watch_id)?;
        self.watches.begin(id)?;
        if create.heartbeat {
            self.wants_heartbeats.notify_one();
        }
        let begun = convert::spec(create)
            .and_then(|spec| self.conn.submit(tag(ReplyKind::Watch, id), MemberRequest::Watch(spec)));
        if let Err(refusal) = begun {
            self.watches.end(id);
            let error = Some(self.door.error(&refusal));
            self.outbox.push(WatchStreamMessage::Frame(convert::cancelled(id, error)));
        }
        Ok(())
    }

    fn cancel(&self, id: u64) -> Result<(), Refusal> {
        self.watches.cancel(id)?;
        self.conn.submit(tag(ReplyKind::Watch, id), MemberRequest::CancelWatch)
    }

    fn refuse(&self, refusal: &Refusal) {
        self.outbox.push(WatchStreamMessage::Refused(self.door.error(refusal)));
    }
}

/// The responses of a stream, for the transport. Dropping them ends the task that reads the stream.
pub struct WatchResponses {
    door: Arc<NativeDoor>,
    outbox: Arc<Outbox<WatchStreamMessage>>,
    conn: Arc<Conn>,
    watches: Arc<WatchIds>,
    /// Items that were taken from the queue, but not yet by the transport.
    ready: VecDeque<OutboxItem<WatchStreamMessage>>,
    /// Credit to return for the frames that were taken last.
    owed: usize,
    reader: AbortHandle,
    turns: Turns,
    /// The wait for the turn of `ready`. It is a task, because this one may be polled only after that turn is used up.
    turn: Option<JoinHandle<()>>,
}

impl WatchResponses {
    fn convert(&self, item: OutboxItem<WatchStreamMessage>) -> Option<Result<v1::WatchResponse, Status>> {
        let (frame, refused) = match item {
            OutboxItem::Watch { tag, frame } => {
                (Some(watch_frame(&self.door, &self.watches, tag, frame)), None)
            }
            OutboxItem::Reply { tag, result } => {
                let (_, id) = tags::parts(tag)?;
                (Some(watch_reply(&self.door, &self.watches, id, result)?), None)
            }
            OutboxItem::Door(WatchStreamMessage::Frame(frame)) => (Some(frame), None),
            OutboxItem::Door(WatchStreamMessage::Refused(error)) => (None, Some(error)),
            OutboxItem::Door(WatchStreamMessage::Heartbeat) => (None, None),
            OutboxItem::Door(WatchStreamMessage::End(status)) => return Some(Err(status)),
        };
        let header = Some(self.door.header_now());
        Some(Ok(v1::WatchResponse { header, frame, refused }))
    }
}

impl Stream for WatchResponses {
    type Item = Result<v1::WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(turn) = &mut self.turn {
                let _ = std::task::ready!(turn.poll_unpin(context));
                self.turn = None;
            }
            while let Some(item) = self.ready.pop_front() {
                if let Some(response) = self.convert(item) {
                    return Poll::Ready(Some(response));
                }
            }
            // The transport asks for more, so it has sent what it took last.
            self.ready = VecDeque::new();
            let owed = std::mem::take(&mut self.owed);
            self.conn.credit(owed);
            let Some(batch) = std::task::ready!(self.outbox.poll_take(context, BATCH_BYTES)) else {
                return Poll::Ready(None);
            };
            self.owed = batch.watch_bytes;
            self.ready = batch.items.into();

            if batch.watch_bytes >= LARGE_BATCH_BYTES {
                let turns = self.turns.clone();
                let bytes = batch.watch_bytes;
                self.turn = Some(tokio::spawn(async move { turns.wait(bytes).await }));
            }
        }
    }
}

impl Drop for WatchResponses {
    fn drop(&mut self) {
        self.reader.abort();
    }
}
