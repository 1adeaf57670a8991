//! Receiving half of a session stream.
//!
//! The first frame opens a session or attaches to one, or neither. Operations go to the node in the order in
//! which they were sent. The server stops reading while too many operations are unanswered.
//! Flow control then stops the client, too.

use super::attach::attach;
use super::convert::invalid;
use super::door::NativeDoor;
use super::errors;
use super::frames::{SessionFrames, SessionMessage, refused};
use super::ops::{StreamCaller, StreamRequest, fits, stream_request};
use super::session::open;
use super::tags::{self, ID_END, ReplyKind, is_answered, tag};
use super::watch_ids::WatchIds;
use crate::ask::offer::offer;
use crate::ask::outbox::{OpenRequestKind, Outbox};
use oarlock_node::core::request::{MemberRequest, Refusal, TaggedRequest};
use oarlock_node::shell::handle::Conn;
use oarlock_proto::v1::{self, server_item::Item as Body};
use oarlock_types::SessionId;
use std::sync::Arc;
use tonic::{Code, Status, Streaming};

/// Number of requests for which a stream keeps memory between its frames.
const IDLE_PENDING: usize = 32;

/// Starts to serve a stream.
pub fn begin(door: Arc<NativeDoor>, incoming: Streaming<v1::ClientFrame>) -> SessionFrames {
    let outbox = Arc::new(Outbox::new(door.limits().of_stream()));
    let conn = Arc::new(door.open_conn(outbox.clone()));
    let watches = Arc::new(WatchIds::new(door.limits().watches));
    let reader = SessionStreamReader {
        door: door.clone(),
        outbox: outbox.clone(),
        conn: conn.clone(),
        watches: watches.clone(),
        caller: StreamCaller::default(),
        pending: Vec::new(),
    };
    let task = tokio::spawn(reader.run(incoming));
    SessionFrames::new(door, outbox, conn, watches, task.abort_handle())
}

struct SessionStreamReader {
    door: Arc<NativeDoor>,
    outbox: Arc<Outbox<SessionMessage>>,
    conn: Arc<Conn>,
    watches: Arc<WatchIds>,
    caller: StreamCaller,
    /// Requests of the current frame that are converted, but not yet sent to the node.
    pending: Vec<TaggedRequest>,
}

impl SessionStreamReader {
    async fn run(mut self, mut incoming: Streaming<v1::ClientFrame>) {
        match self.serve(&mut incoming).await {
            Ok(()) => self.outbox.finish(),
            Err(reason) => {
                self.outbox.push(SessionMessage::Goodbye(reason));
                self.outbox.close();
            }
        }
    }

    /// Reads frames until the client closes the stream. Returns an error if the stream must be closed.
    async fn serve(&mut self, incoming: &mut Streaming<v1::ClientFrame>) -> Result<(), v1::Error> {
        let Some(mut first) = next(incoming, &self.door).await? else { return Ok(()) };
        let Some(hello) = first.hello.take() else {
            return Err(malformed("the first frame of a stream must carry `hello`"));
        };
        self.greet(hello).await?;
        self.frame(first).await?;
        while let Some(frame) = next(incoming, &self.door).await? {
            if frame.hello.is_some() {
                return Err(malformed("`hello` came again; one stream is for one session"));
            }
            self.frame(frame).await?;
        }
        Ok(())
    }

    async fn greet(&mut self, hello: v1::Hello) -> Result<(), v1::Error> {
        let welcome = match hello {
            v1::Hello { open: Some(_), attach: 1.., .. } => {
                return Err(malformed("`hello` opens a session and attaches to one; it can do one of them"));
            }
            v1::Hello { open: Some(request), .. } => self.open(&request).await?,
            v1::Hello { attach: 0, .. } => v1::Welcome::default(),
            hello => attach(&self.door, &hello).await?,
        };
        if welcome.session != 0 {
            self.caller.session = Some(SessionId(welcome.session));
        }
        let header = welcome.header.unwrap_or_else(|| self.door.header_now());
        let (window, origin) = (self.door.limits().window as u64, self.door.origin());
        self.outbox.push(SessionMessage::Welcome(v1::Welcome {
            header: Some(header),
            window,
            origin,
            ..welcome
        }));
        Ok(())
    }

    async fn open(&self, request: &v1::OpenSessionRequest) -> Result<v1::Welcome, v1::Error> {
        let opened = open(&self.door, request).await?;
        Ok(v1::Welcome {
            header: opened.header,
            session: opened.session,
            secret: opened.secret,
            timeout_ms: opened.timeout_ms,
            // The session was opened after the client sent the frame, so it lives for at least its timeout from
            // then.
            valid_for_ms: opened.timeout_ms,
            ..v1::Welcome::default()
        })
    }

    async fn frame(&mut self, frame: v1::ClientFrame) -> Result<(), v1::Error> {
        self.caller.acked_up_to = self.caller.acked_up_to.max(frame.acked_up_to);
        if frame.keep_alive != 0 {
            self.keep_alive(frame.keep_alive).await?;
        }
        self.pending.reserve(frame.ops.len().min(self.door.limits().window));
        for op in frame.ops {
            self.op(op).await?;
        }
        self.hand_over().await?;
        self.pending.shrink_to(IDLE_PENDING);
        Ok(())
    }

    async fn keep_alive(&mut self, number: u64) -> Result<(), v1::Error> {
        let Some(session) = self.caller.session else {
            return Err(malformed("a keep-alive came on a stream without a session"));
        };
        if number >= ID_END {
            return Err(malformed("a keep-alive's number is 2^60 or above; count from 1"));
        }
        self.ask(ReplyKind::KeepAlive, number, MemberRequest::KeepAlive { session }).await
    }

    async fn op(&mut self, op: v1::ClientOp) -> Result<(), v1::Error> {
        let id = op.id;
        let refusal = match fits(&op, self.door.limits().request_bytes)
            .and_then(|()| stream_request(op, self.caller))
        {
            Ok(StreamRequest::Node(kind, request)) => return self.ask(kind, id, *request).await,
            Ok(StreamRequest::Watch(watch, spec)) => match self.watches.begin(watch) {
                Ok(()) => return self.ask(ReplyKind::Watch, watch, MemberRequest::Watch(spec)).await,
                Err(refusal) => refusal,
            },
            Ok(StreamRequest::CancelWatch(watch)) => match self.watches.cancel(watch) {
                Ok(()) => return self.ask(ReplyKind::Watch, watch, MemberRequest::CancelWatch).await,
                Err(refusal) => refusal,
            },
            Ok(StreamRequest::Ping) => {
                let body = Body::Done(self.door.header_now());
                return self.say(SessionMessage::Item(v1::ServerItem { id, item: Some(body) })).await;
            }
            Err(refusal) => refusal,
        };
        // The response has the operation's id, not a watch's: a running watch may have that id.
        self.say(refused(id, self.door.error(&refusal))).await
    }

    async fn ask(&mut self, kind: ReplyKind, id: u64, request: MemberRequest) -> Result<(), v1::Error> {
        self.admit(kind.open()).await?;
        self.pending.push(TaggedRequest::new(tag(kind, id), request));
        Ok(())
    }

    /// Queues a message that does not come from the node.
    async fn say(&mut self, own: SessionMessage) -> Result<(), v1::Error> {
        self.admit(OpenRequestKind::Uncounted).await?;
        self.outbox.push(own);
        Ok(())
    }

    async fn admit(&mut self, open: OpenRequestKind) -> Result<(), v1::Error> {
        if !self.outbox.try_admit(open) {
            // Pending requests must reach the node first: their replies make the room that is waited for.
            self.hand_over().await?;
            self.outbox.admit(open).await;
        }
        Ok(())
    }

    /// Sends the pending requests to the node.
    async fn hand_over(&mut self) -> Result<(), v1::Error> {
        let offered = offer(&self.conn, &mut self.pending).await;
        offered.map_err(|refusal| self.turn_away(&refusal))
    }

    /// Answers all pending requests with a refusal. The stream ends afterwards.
    fn turn_away(&mut self, refusal: &Refusal) -> v1::Error {
        let error = self.door.error(refusal);
        for TaggedRequest { tag, .. } in self.pending.drain(..) {
            if let Some((_, id)) = tags::parts(tag).filter(|(kind, _)| is_answered(*kind)) {
                self.outbox.push(refused(id, error.clone()));
            }
        }
        error
    }
}

/// Returns the next message of a client, or `None` if the client has closed the stream or disconnected.
pub async fn next<M>(incoming: &mut Streaming<M>, door: &NativeDoor) -> Result<Option<M>, v1::Error> {
    match incoming.message().await {
        Ok(message) => Ok(message),
        Err(status) => unreadable(&status, door).map_or(Ok(None), Err),
    }
}

/// Returns the error for a message that could not be read, or `None` if the client has disconnected.
fn unreadable(status: &Status, door: &NativeDoor) -> Option<v1::Error> {
    match status.code() {
        Code::OutOfRange => {
            let limit = door.limits().frame_bytes;
            Some(v1::Error {
                code: v1::ErrorCode::TooLarge.into(),
                ..malformed(format!(
                    "a frame is larger than {limit} bytes, the most that is taken; send several ({})",
                    status.message()
                ))
            })
        }
        Code::ResourceExhausted => {
            Some(v1::Error { code: v1::ErrorCode::Busy.into(), ..malformed(status.message()) })
        }
        Code::Internal => Some(malformed(format!("a frame could not be decoded: {}", status.message()))),
        _ => None,
    }
}

fn malformed(what: impl Into<String>) -> v1::Error {
    errors::plain(&invalid(what))
}
