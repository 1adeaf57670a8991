//! Task of one HTTP/2 connection: takes requests, keeps the calls that wait for the node, and sends responses.

use super::fast_path::{FastPath, H2Socket, ShortCall};
use super::frame::RequestBody;
use super::keep_alive::PingTask;
use super::replies::{ReplyQueue, TaggedReply};
use super::request_reader::{RequestReadResult, RequestReader};
use super::response::send;
use super::table::{BoxedCall, CallTable, RegisteredCall};
use super::{UnaryBody, bridge};
use crate::port::memory_budget::{ConnectionBudget, MemoryBudget, STREAM_WINDOW, SendWindow, WINDOW_MOST};
use crate::port::meter::MESSAGE_PREFIX_BYTES;
use crate::port::unary::{CallResult, CallStep, UnaryRequest};
use axum::Router;
use bytes::Bytes;
use futures::future::{Aborted, BoxFuture, FutureExt, abortable};
use futures::stream::{FuturesUnordered, StreamExt};
use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use http::Request;
use oarlock_base::ledger::{MemoryUse, SMALL_RESPONSE_BYTES};
use oarlock_base::net::remote;
use oarlock_base::net::shutdown::{ConnectionShutdown, ShutdownGuard};
use oarlock_base::turns::Turns;
use oarlock_node::core::request::{MemberRequest, Refusal, RequestClass, class_of};
use oarlock_node::shell::handle::{Conn, Handle, MemberFreshness, ReplySink, needs_current_member};
use slab::Slab;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Silence after which the server pings a client, so that watches of vanished clients end. Also the time limit of the
/// HTTP/2 handshake.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Time limit for the answer to a ping, and for the last responses of a connection that ends.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of an HTTP/2 frame from the client. A batch of operations fits into one.
const FRAME_BYTES: u32 = 256 << 10;
/// Maximum size of a request's headers. The longest headers are tokens.
pub(super) const HEADERS_BYTES: u32 = 16 << 10;
/// Bytes of one stream's response that may wait for the socket. A task that has more waits with it.
const SEND_BYTES: usize = 400 << 10;
/// Memory that a small message takes until it is read. The `h2` crate closes connections whose unread messages exceed
/// its budget for this overhead. The budget covers a window full of empty messages, so a client that keeps to its
/// window is never disconnected, even if it sends keep-alives for any number of leases.
const SMALL_MESSAGE_BYTES: usize = 256;
/// Time between two searches for calls that the client has cancelled, or that the member can no longer answer.
const SEARCH_EVERY: Duration = Duration::from_millis(200);
/// Unsent responses above which a client's writes need room for theirs, in bytes.
const UNSENT_BYTES_MAX: usize = 256 << 10;

/// Services that the requests of a connection go to.
pub struct Services {
    /// Calls that are served within the connection's task.
    pub calls: CallTable,
    /// Router for all other requests.
    pub router: Router,
    /// Node that executes the calls.
    pub node: Handle,
}

/// Error that ended a connection.
#[derive(Debug, Error)]
pub enum Http2Error {
    /// Violation of the HTTP/2 protocol.
    #[error(transparent)]
    Protocol(#[from] h2::Error),
    /// Failure of the socket.
    #[error(transparent)]
    Socket(#[from] io::Error),
    /// Client that does not answer.
    #[error("the client did not answer a ping for {KEEP_ALIVE_TIMEOUT:?}")]
    Silent,
}

/// Serves a connection with at most `streams` concurrent streams until it ends. `room` has the memory for requests that
/// arrive in pieces. When `closing` begins, the client is told to make new calls elsewhere, and earlier ones are
/// finished.
///
/// # Errors
/// See [`Http2Error`].
pub async fn serve<S>(
    socket: S,
    services: &Services,
    streams: u32,
    room: &Arc<MemoryBudget>,
    closing: &ConnectionShutdown,
) -> Result<(), Http2Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (window, (express, others)) =
        (room.window(), FastPath::new(socket, &services.calls, streams as usize));
    let greeted = builder(streams, window.bytes()).handshake(others);
    let mut wire = tokio::select! {
        greeted = timeout(KEEP_ALIVE, greeted) => greeted.map_err(|_| Http2Error::Silent)??,
        () = closing.wait_for_begin() => return Ok(()),
    };
    express.greeted();
    let pings = wire.ping_pong().expect("nobody has taken it");
    let replies = Arc::new(ReplyQueue::new(remote::account()));
    let woken = replies.clone();
    let mut connection = Http2Connection {
        services,
        wire,
        express,
        arrived: Vec::new(),
        end: None,
        keep_alive: PingTask::new(pings, KEEP_ALIVE, KEEP_ALIVE_TIMEOUT),
        node: services.node.open_conn(replies.clone()),
        replies,
        share: room.connection_budget(move || woken.flush()),
        window,
        widened: 0,
        taken: Vec::new(),
        waiting: Slab::new(),
        waiting_max: streams as usize,
        next_search: Box::pin(sleep(SEARCH_EVERY)),
        freshness: MemberFreshness::Current,
        slow: FuturesUnordered::new(),
        turns: Turns::default(),
        closing,
        closed: Some(Box::pin(oarlock_base::rare_event::wait(closing.wait_for_begin()))),
        busy: Some(closing.guard()),
    };
    poll_fn(|context| connection.poll(context)).await
}

fn builder(streams: u32, window: u32) -> Builder {
    let mut builder = Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(window)
        .max_frame_size(FRAME_BYTES)
        .max_header_list_size(HEADERS_BYTES)
        .max_send_buffer_size(SEND_BYTES)
        .data_frame_budget(WINDOW_MOST / MESSAGE_PREFIX_BYTES * SMALL_MESSAGE_BYTES)
        .max_concurrent_streams(streams);
    builder
}

/// Recipient of a response.
enum Respond {
    /// Short call that came through [`FastPath`], by its stream.
    Short(u32),
    /// Request that came through `h2`.
    Other(SendResponse<Bytes>),
}

/// State of a connection's task.
struct Http2Connection<'s, S> {
    services: &'s Services,
    wire: h2::server::Connection<H2Socket<'s, S>, Bytes>,
    express: FastPath<'s, S>,
    /// Buffer for calls that arrive together. Empty between polls, and reused.
    arrived: Vec<ShortCall<'s>>,
    /// Result of the `h2` connection, once it has ended. After that, only responses of short calls are sent.
    end: Option<LibraryEnd>,
    keep_alive: PingTask,
    node: Conn,
    replies: Arc<ReplyQueue>,
    /// Memory budget for incomplete messages.
    share: Arc<ConnectionBudget>,
    window: SendWindow,
    /// Number of waiting streams that the connection's window is widened for.
    widened: usize,
    /// Buffer for the replies of a round. Empty between polls, and reused.
    taken: Vec<TaggedReply>,
    /// Calls that wait for the node's reply. Their keys are the tags of their requests. A call that has ended early
    /// leaves `None`, so that its tag is not used again before the reply.
    waiting: Slab<Option<WaitingCall>>,
    /// Maximum number of waiting calls. The limit of streams does not bound them, because a stream ends at once when
    /// the client resets it.
    waiting_max: usize,
    next_search: Pin<Box<Sleep>>,
    /// The member's freshness at the last search.
    freshness: MemberFreshness,
    /// Requests that have not arrived completely, and calls that ask the node more than once.
    slow: FuturesUnordered<BoxFuture<'s, PendingResult<'s>>>,
    /// Turns of the calls that have a task of their own. Each has a clone.
    turns: Turns,
    closing: &'s ConnectionShutdown,
    /// Signal to send the client elsewhere. `None` after it has come.
    closed: Option<BoxFuture<'static, ()>>,
    /// Guard that delays the shutdown until no more calls can arrive and all earlier ones are answered.
    busy: Option<ShutdownGuard>,
}

struct WaitingCall {
    respond: Respond,
    call: BoxedCall,
    needs_current: bool,
}

/// Result of an `h2` connection that has ended, with the time limit for the remaining responses.
struct LibraryEnd {
    result: Result<(), Http2Error>,
    patience: Pin<Box<Sleep>>,
}

/// Result of an incomplete request, or of a call that asks the node more than once.
enum PendingResult<'s> {
    Taken(&'s dyn RegisteredCall, RequestReadResult, SendResponse<Bytes>),
    Answered(CallResult<UnaryBody>, Respond),
    Gone,
}

impl<'s, S: AsyncRead + AsyncWrite + Unpin> Http2Connection<'s, S> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Http2Error>> {
        if self.end.is_none() {
            if self.closed.as_mut().is_some_and(|closed| closed.as_mut().poll(context).is_ready()) {
                self.closed = None;
                self.express.stop();
                self.wire.graceful_shutdown();
                self.keep_alive.confirm();
            }
            if self.keep_alive.poll(context).is_ready() {
                return Poll::Ready(Err(Http2Error::Silent));
            }
        }
        self.answer(context);
        loop {
            self.poll_slow(context);
            self.widen();
            let slow = self.slow.len();
            if self.end.is_none() {
                self.end = self.poll_others(context);
                self.begin_short();
            }
            // Follows the new calls, so that the timer runs for them even if nothing else wakes this task.
            self.search_waiting_calls(context);
            // Sends the frames of a round in one piece.
            let can_go_on = self.express.poll_write(context)?;
            // New futures must be polled once, or they could not wake this task.
            if self.slow.len() == slow && !can_go_on {
                if self.keep_alive.is_confirmed() && self.waiting.is_empty() && slow == 0 {
                    self.busy = None;
                }
                return self.poll_end(context);
            }
        }
    }

    /// Takes requests from `h2`, and lets it write. Returns the result if the `h2` connection has ended.
    fn poll_others(&mut self, context: &mut Context<'_>) -> Option<LibraryEnd> {
        let result = loop {
            match self.wire.poll_accept(context) {
                Poll::Ready(Some(Ok((request, respond)))) => self.accept(request, respond, context),
                Poll::Ready(Some(Err(error))) => break Err(error.into()),
                Poll::Ready(None) => break Ok(()),
                Poll::Pending => return None,
            }
        };
        Some(LibraryEnd { result, patience: Box::pin(sleep(KEEP_ALIVE_TIMEOUT)) })
    }

    /// Completes when the `h2` connection has ended and all responses are sent, or the client cannot be reached any
    /// more.
    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Http2Error>> {
        let Some(LibraryEnd { result, patience }) = &mut self.end else { return Poll::Pending };
        let is_done = self.express.is_idle() || result.is_err() && self.express.is_written();
        let is_lost = self.express.poll_end(context).is_ready() || patience.as_mut().poll(context).is_ready();
        if !is_lost {
            if !is_done {
                return Poll::Pending;
            }
            let _ = ready!(self.express.poll_shutdown(context));
        }
        Poll::Ready(std::mem::replace(result, Ok(())))
    }

    /// Begins the short calls that have arrived.
    fn begin_short(&mut self) {
        let mut arrived = std::mem::take(&mut self.arrived);
        self.express.take(&mut arrived);
        if !arrived.is_empty() {
            self.keep_alive.heard();
        }
        for ShortCall { stream, head, body } in arrived.drain(..) {
            let (call, metadata) = head.call.as_ref().expect("nothing else arrives");
            let mut whole = RequestBody::new(call.limit());
            let message = whole.push(body).and_then(|()| whole.finish());
            self.ask_for(message.and_then(|message| call.begin(metadata, message)), Respond::Short(stream));
        }
        self.arrived = arrived;
    }

    /// Widens the connection's flow-control window for streams that wait for memory. They keep their part of the
    /// window, and without more of it the streams that have their memory could not go on.
    fn widen(&mut self) {
        let waiting = self.share.waiting();
        if waiting != self.widened {
            self.widened = waiting;
            self.wire.set_target_window_size(self.window.bytes() + waiting as u32 * STREAM_WINDOW);
        }
    }

    /// Continues the calls that the node has replied to.
    fn answer(&mut self, context: &mut Context<'_>) {
        let mut replies = std::mem::take(&mut self.taken);
        self.replies.take(context, &mut replies);
        for (tag, reply, _charge) in replies.drain(..) {
            match self.waiting.try_remove(tag as usize) {
                Some(Some(WaitingCall { respond, call, .. })) => self.end(call.end(reply), respond),
                Some(None) => drop(self.replies.cancelled().remove(&tag)),
                None => {}
            }
        }
        self.taken = replies;
    }

    /// Ends the calls that the client has given up or should take to another member, and tells the node of them.
    fn search_waiting_calls(&mut self, context: &mut Context<'_>) {
        while !self.waiting.is_empty() && self.next_search.as_mut().poll(context).is_ready() {
            self.next_search.as_mut().reset(Instant::now() + SEARCH_EVERY);

            // A member that is behind may have a blocked core, which refuses nothing. At one that has been cut off for
            // longer, new reads wait as usual, because there may be no better member.
            let freshness = self.services.node.freshness();
            let has_changed = std::mem::replace(&mut self.freshness, freshness) != freshness;
            let refusal =
                if has_changed || freshness == MemberFreshness::Behind { freshness.refusal() } else { None };

            let mut refused = Vec::new();
            for (tag, place) in &mut self.waiting {
                let Some(call) = place else { continue };
                let is_cancelled = match &mut call.respond {
                    Respond::Short(stream) => !self.express.is_awaited(*stream),
                    Respond::Other(respond) => respond.poll_reset(context).is_ready(),
                };
                if is_cancelled {
                    *place = None;
                } else if call.needs_current && refusal.is_some() {
                    refused.extend(place.take().zip(refusal.clone()));
                } else {
                    continue;
                }
                self.replies.cancelled().insert(tag as u64);
            }

            for (WaitingCall { respond, call, .. }, refusal) in refused {
                self.end(call.end(Err(refusal)), respond);
            }
        }
    }

    fn poll_slow(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(slow)) = self.slow.poll_next_unpin(context) {
            match slow {
                PendingResult::Taken(call, taken, respond) => self.begin(call, taken, respond),
                PendingResult::Answered(answer, respond) => self.send(respond, answer),
                PendingResult::Gone => {}
            }
        }
    }

    fn accept(
        &mut self,
        request: Request<RecvStream>,
        respond: SendResponse<Bytes>,
        context: &mut Context<'_>,
    ) {
        self.keep_alive.heard();
        let Some(call) = self.services.calls.find(&request) else {
            let is_stream = self.services.calls.is_stream(request.uri().path());
            let Some((charge, respond)) = bridge::admit(&self.replies.account, &request, respond) else {
                return;
            };
            let (router, share) = (self.services.router.clone(), self.share.clone());
            let served = bridge::serve(router, request, respond, is_stream, share, charge, &self.turns);
            tokio::spawn(remote::inherit_remote(ConnectionShutdown::finish(self.closing.guard(), served)));
            return;
        };
        let (head, stream) = request.into_parts();
        let mut intake = RequestReader::new(head.headers, stream, call.limit());
        match intake.poll(&self.share, context) {
            Poll::Ready(taken) => self.begin(call, taken, respond),
            Poll::Pending => self.slow.push(Box::pin(rest(call, intake, self.share.clone(), respond))),
        }
    }

    fn begin(&mut self, call: &dyn RegisteredCall, taken: RequestReadResult, respond: SendResponse<Bytes>) {
        let begun = match taken {
            RequestReadResult::Message(headers, message) => {
                call.begin(&MetadataMap::from_headers(headers), message)
            }
            RequestReadResult::Refused(status) => Err(status),
            RequestReadResult::Gone => return,
        };
        self.ask_for(begun, Respond::Other(respond));
    }

    fn ask_for(&mut self, begun: Result<UnaryRequest<BoxedCall>, Status>, respond: Respond) {
        match begun {
            Ok(begun) => self.ask(begun, respond),
            Err(status) => self.send(respond, Err(status)),
        }
    }

    fn ask(&mut self, begun: UnaryRequest<BoxedCall>, respond: Respond) {
        let UnaryRequest { who, ask, call } = begun;
        let account = &self.replies.account;
        let is_backed_up = account.held(MemoryUse::Responses) > UNSENT_BYTES_MAX
            && matches!(ask, MemberRequest::Write(_))
            && class_of(&ask) != RequestClass::Vital
            && !account.has_room(MemoryUse::Responses, SMALL_RESPONSE_BYTES);
        if is_backed_up || self.waiting.len() >= self.waiting_max {
            self.end(call.end(Err(Refusal::Busy { queue: "the connection's calls" })), respond);
            return;
        }
        let needs_current = needs_current_member(&ask);
        let place = self.waiting.vacant_entry();
        match self.node.submit_as(&who, place.key() as u64, ask) {
            Ok(()) => drop(place.insert(Some(WaitingCall { respond, call, needs_current }))),
            Err(refusal) => self.end(call.end(Err(refusal)), respond),
        }
    }

    fn end(&mut self, ended: CallStep<UnaryBody>, respond: Respond) {
        match (ended, respond) {
            (CallStep::Now(answer), respond) => self.send(respond, answer),
            (CallStep::Later(answer), Respond::Other(respond)) => {
                self.slow.push(Box::pin(later(answer, respond)))
            }
            (CallStep::Later(answer), Respond::Short(stream)) => {
                let (answer, work) = abortable(answer);
                self.express.works(stream, work);
                let answered = move |answer: Result<_, Aborted>| match answer {
                    Ok(answer) => PendingResult::Answered(answer, Respond::Short(stream)),
                    Err(Aborted) => PendingResult::Gone,
                };
                self.slow.push(Box::pin(answer.map(answered)));
            }
        }
    }

    /// Hands over a response, which is sent as the socket and the client's windows allow.
    fn send(&self, respond: Respond, mut answer: CallResult<UnaryBody>) {
        let account = &self.replies.account;
        match respond {
            Respond::Short(stream) => {
                // Nearly all responses are small and leave at once, so they need no charge.
                if let Ok(body) = answer.as_mut().map(tonic::Response::get_mut)
                    && (body.memory_bytes() > SMALL_RESPONSE_BYTES || self.express.is_backed_up())
                {
                    body.charge_to(account);
                }
                self.express.answer(stream, answer);
            }
            Respond::Other(respond) => {
                send(
                    respond,
                    answer.map(|response| response.map(|body| account.until_sent(body.into_bytes()))),
                );
            }
        }
    }
}

/// Reads the rest of a request.
async fn rest<'s>(
    call: &'s dyn RegisteredCall,
    mut intake: RequestReader,
    share: Arc<ConnectionBudget>,
    mut respond: SendResponse<Bytes>,
) -> PendingResult<'s> {
    let taken = poll_fn(|context| match intake.poll(&share, context) {
        Poll::Pending if intake.is_waiting() => respond.poll_reset(context).map(|_| RequestReadResult::Gone),
        taken => taken,
    });
    PendingResult::Taken(call, taken.await, respond)
}

/// Waits for the result of a call, unless the client cancels it.
async fn later<'s>(
    mut answer: BoxFuture<'static, CallResult<UnaryBody>>,
    mut respond: SendResponse<Bytes>,
) -> PendingResult<'s> {
    let answered = poll_fn(|context| match answer.as_mut().poll(context) {
        Poll::Ready(answer) => Poll::Ready(Some(answer)),
        Poll::Pending => respond.poll_reset(context).map(|_| None),
    });
    match answered.await {
        Some(answer) => PendingResult::Answered(answer, Respond::Other(respond)),
        None => PendingResult::Gone,
    }
}
