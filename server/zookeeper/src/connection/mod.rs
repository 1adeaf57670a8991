//! State of a ZooKeeper client's connection, without its socket. It turns bytes into requests, and results into bytes.
//!
//! ```text
//! bytes ──receive──► waiting ──next_requests──► submitted ──reply──► output ──take_output──► bytes
//!                       ▲                           │                   ▲
//!                       └──── refused, try again ───┘                 frame
//! ```
//!
//! **Order.** The submitted requests are all writes, all short reads, or a single other request. The member answers
//! each of these groups in order. So requests take effect in the order in which the client sent them, and the output
//! has replies and events in the order in which the member produced them. Only late `pings` overtake.
//!
//! This file submits requests, and `results` handles their results.

mod logins;
mod pings;
mod results;
mod sizes;
#[cfg(test)]
mod tests;

use crate::handshake::{ConnectRequest, HANDSHAKE_BYTES_MAX};
use crate::liveness::SessionLiveness;
use crate::login::{ConnectionLogins, LoginFailed, SaslMechanism};
use crate::request::{RequestWork, ZooKeeperRequest, opcode};
use crate::response::{self, LENGTH_BYTES, code};
use bytes::{Buf, Bytes, BytesMut};
use oarlock_base::config::ZooKeeperSettings;
use oarlock_base::observe::zookeeper::ZooKeeperTraffic;
use oarlock_node::core::request::{
    Consistency, MemberRequest, Refusal, RequestResult, TaggedRequest, WriteRequest,
};
use oarlock_state::planted;
use oarlock_types::limits::SESSION_WINDOW;
use oarlock_types::tree::jute::put_nullable;
use oarlock_types::tree::{SessionOrigin, ZooKeeperOp};
use oarlock_types::{Command, Query, RequestId, Revision, SessionId};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

/// Number of requests without a reply from which on no more frames are decoded.
const OPEN_REQUESTS_MAX: usize = 1_000;
/// Bytes of such requests from which on no more frames are decoded.
const OPEN_BYTES_MAX: usize = 4 << 20;
/// Limit on the reads that are submitted at the same time. Each reply may be as large as a znode.
const SUBMITTED_READS_MAX: usize = 32;
/// Bytes of unsent output from which on no more requests are submitted.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// Time that a client has for its first frame, in milliseconds.
const HANDSHAKE_MS: u64 = 10_000;
/// Tag of keep-alives. Other tags count from 1.
const KEEP_ALIVE_TAG: u64 = u64::MAX;

// A reconnect skips this many numbers, which must include all that the old connection may have used.
const _: () = assert!((OPEN_REQUESTS_MAX as u64) < SESSION_WINDOW);

/// Error of which the client gets only the code, because the protocol has no room for a message.
#[derive(Debug)]
pub struct BareError {
    /// ZooKeeper's name of the code.
    pub name: &'static str,
    /// The member's refusal, whose message names the cause and the remedy.
    pub cause: Refusal,
}

/// Facts about a new connection.
#[derive(Clone, Debug)]
pub struct ConnectionStart {
    /// Address of the client.
    pub address: SocketAddr,
    /// Name of this member.
    pub member: String,
    /// Subject of the client's certificate.
    pub subject: Option<String>,
    /// Random bytes for the secret of a new session.
    pub secret: [u8; 16],
    /// Random bytes for a login by SASL.
    pub nonce: [u8; 16],
    /// A revision that the member has.
    pub revision: Revision,
}

/// Reason why a connection ends.
#[derive(Clone, Debug, PartialEq)]
pub enum ConnectionEnd {
    /// The client has closed its session, or was told that it has expired.
    SessionEnded,
    /// The client has closed the socket, or the member is stopping. The submitted requests were answered.
    Finished,
    /// The client has sent no frame for its whole timeout.
    Silent,
    /// No keep-alive was confirmed in time, so the session may soon expire.
    Unconfirmed,
    /// A frame cannot be decoded, or names an unknown operation.
    BadFrame,
    /// A frame has this length, which is negative or above the limit.
    BadLength(i32),
    /// A login with this scheme has failed.
    LoginFailed(&'static str),
    /// The client has sent a request without a required login.
    LoginMissing,
    /// The client has seen this zxid, which the cluster has not reached.
    ClientAhead(Revision),
    /// The client does not read its output, whose memory is needed.
    SlowReader,
    /// The member has refused a request or a keep-alive, or has cancelled the connection.
    Refused(Refusal),
}

/// A request that has no reply yet.
#[derive(Debug)]
struct OpenRequest {
    request: ZooKeeperRequest,
    bytes: usize,
    arrived_us: u64,
}

/// Group of requests that may be submitted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestGroup {
    Writes,
    ShortReads,
    Alone,
}

impl RequestGroup {
    fn of(work: &RequestWork) -> Self {
        match work {
            RequestWork::Write(_) => Self::Writes,
            RequestWork::Znodes(request) if !request.may_be_long() => Self::ShortReads,
            _ => Self::Alone,
        }
    }
}

/// Progress of the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HandshakePhase {
    FirstFrame,
    Connecting,
    Attached,
}

/// Figures of a connection, for monitoring.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionReport {
    /// The session; zero before the handshake is complete.
    pub session: SessionId,
    /// Timeout of the session, in milliseconds.
    pub timeout_ms: u64,
    /// Number of requests without a reply.
    pub open_requests: usize,
    /// Operation, xid and zxid of the last reply.
    pub last_reply: (i32, i32, Revision),
    /// Time of that reply, in microseconds.
    pub last_reply_us: u64,
    /// Latency of that reply, in microseconds.
    pub last_latency_us: u64,
}

/// A connection of a ZooKeeper client. All times are microseconds on a monotonic clock.
///
/// After each call that passes something in, call [`receive`](Self::receive), then [`next_requests`](Self::next_requests)
/// until it returns none, then [`take_output`](Self::take_output). Do the same at [`wake_us`](Self::wake_us).
#[derive(Debug)]
pub struct ZooKeeperClientConnection {
    settings: Arc<ZooKeeperSettings>,
    phase: HandshakePhase,
    /// The client's first frame, with the values that the response has, and the highest zxid that it has got.
    connect: ConnectRequest,
    new_secret: [u8; 16],
    logins: ConnectionLogins,
    failed_login: Option<LoginFailed>,
    origin: SessionOrigin,
    liveness: SessionLiveness,
    /// Highest revision in a reply; before the first one, a revision that the member has.
    zxid: Revision,
    waiting: VecDeque<OpenRequest>,
    /// Requests that the member has got, each with its result once that is known.
    submitted: VecDeque<(OpenRequest, Option<RequestResult>)>,
    /// Tag of the first submitted request. The others follow without gaps.
    first_tag: u64,
    /// Number of the last write that the state has executed.
    last_sequence: u64,
    open_bytes: usize,
    open_pings: usize,
    /// Number of reads that may be submitted together. It grows while their replies are small.
    read_window: usize,
    /// Time before which no request is submitted, after a refusal.
    paused_until_us: Option<u64>,
    output: BytesMut,
    /// The output has a reply, and not only events.
    has_unsent_reply: bool,
    /// The last attempt to take such output has failed, because no recent keep-alive is confirmed.
    is_reply_held: bool,
    /// No more frames follow. The connection ends when all requests are answered.
    is_finishing: bool,
    end: Option<ConnectionEnd>,
    report: ConnectionReport,
    traffic: ZooKeeperTraffic,
    large_reply: Option<(Bytes, usize)>,
    bare_error: Option<BareError>,
}

impl ZooKeeperClientConnection {
    /// Begins a connection whose client has sent nothing yet.
    pub fn new(settings: Arc<ZooKeeperSettings>, start: &ConnectionStart, now_us: u64) -> Self {
        let identities = settings.identities(Some(start.address.ip()), start.subject.as_deref());
        let address = SocketAddr::new(start.address.ip().to_canonical(), start.address.port());
        Self {
            settings,
            phase: HandshakePhase::FirstFrame,
            connect: ConnectRequest::default(),
            new_secret: start.secret,
            logins: ConnectionLogins::new(identities, start.nonce),
            failed_login: None,
            origin: SessionOrigin { address: address.to_string(), member: start.member.clone() },
            liveness: SessionLiveness::new(HANDSHAKE_MS, now_us),
            zxid: start.revision,
            waiting: VecDeque::new(),
            submitted: VecDeque::new(),
            first_tag: 1,
            last_sequence: 0,
            open_bytes: 0,
            open_pings: 0,
            read_window: 2,
            paused_until_us: None,
            output: BytesMut::new(),
            has_unsent_reply: false,
            is_reply_held: false,
            is_finishing: false,
            end: None,
            report: ConnectionReport::default(),
            traffic: ZooKeeperTraffic::default(),
            large_reply: None,
            bare_error: None,
        }
    }

    /// Returns true if another frame would be decoded now.
    pub fn wants_input(&self) -> bool {
        let has_room = self.open_requests() < OPEN_REQUESTS_MAX && self.open_bytes < OPEN_BYTES_MAX;
        has_room && self.phase != HandshakePhase::Connecting && !self.is_finishing && self.end.is_none()
    }

    /// Removes and decodes the complete frames of `input`, as far as there is room. Returns the length of an incomplete
    /// frame that is wanted next, if that is known.
    pub fn receive(&mut self, input: &mut BytesMut, now_us: u64) -> Option<usize> {
        while self.wants_input() {
            let announced = i32::from_be_bytes(*input.first_chunk()?);
            let is_first = self.phase == HandshakePhase::FirstFrame;
            let limit = if is_first { HANDSHAKE_BYTES_MAX } else { self.settings.max_request_bytes };
            let Some(length) = usize::try_from(announced).ok().filter(|length| *length <= limit) else {
                self.close(ConnectionEnd::BadLength(announced));
                break;
            };
            if input.len() < LENGTH_BYTES + length {
                return Some(length);
            }
            input.advance(LENGTH_BYTES);
            let frame = input.split_to(length).freeze();
            self.traffic.received += 1;
            self.liveness.hear(now_us);
            let request = if is_first {
                ConnectRequest::decode(frame).map(|connect| self.begin_handshake(connect, now_us))
            } else {
                ZooKeeperRequest::decode(frame, self.connect.session)
            };
            let Ok(request) = request else {
                self.close(ConnectionEnd::BadFrame);
                break;
            };
            let bytes = length + sizes::list_bytes(&request.work);
            self.open_bytes += bytes;
            self.open_pings += usize::from(request.opcode == opcode::PING);
            self.waiting.push_back(OpenRequest { request, bytes, arrived_us: now_us });
        }
        None
    }

    fn begin_handshake(&mut self, mut connect: ConnectRequest, now_us: u64) -> ZooKeeperRequest {
        let ZooKeeperSettings { min_session_timeout, max_session_timeout, .. } = *self.settings;
        connect.timeout_ms = connect
            .timeout_ms
            .clamp(min_session_timeout.as_millis() as u64, max_session_timeout.as_millis() as u64);
        if connect.session == SessionId(0) {
            connect.secret = Some(self.new_secret);
        }
        self.connect = connect;
        self.phase = HandshakePhase::Connecting;
        self.liveness = SessionLiveness::new(connect.timeout_ms, now_us);
        let work = if connect.seen > self.zxid { RequestWork::CatchUp } else { RequestWork::Connect };
        ZooKeeperRequest { xid: 0, opcode: opcode::CONNECT, work }
    }

    /// Ends the connection once all decoded requests are answered, because no more frames follow.
    pub fn finish(&mut self) {
        self.is_finishing = true;
    }

    /// Ends the connection once the submitted requests are answered, because the member is stopping.
    pub fn stop(&mut self) {
        self.waiting.clear();
        self.finish();
    }

    /// Returns the next requests for the member, which must be submitted together. If they are refused, pass the
    /// refusal to [`reply`](Self::reply) for each of them.
    pub fn next_requests(&mut self, now_us: u64) -> Vec<TaggedRequest> {
        let mut requests = Vec::new();
        if now_us >= self.liveness.silent_us() {
            self.close(ConnectionEnd::Silent);
        }
        if self.liveness.unconfirmed_us().is_some_and(|end_us| end_us <= now_us) {
            self.close(ConnectionEnd::Unconfirmed);
        }
        if self.keep_alive_due_us().is_some_and(|due_us| due_us <= now_us) {
            self.liveness.send(now_us);
            return vec![TaggedRequest::new(
                KEEP_ALIVE_TAG,
                MemberRequest::KeepAlive { session: self.connect.session },
            )];
        }
        self.paused_until_us.take_if(|until_us| *until_us <= now_us);
        while self.may_begin_next(now_us) {
            let Some(mut open) = self.waiting.pop_front() else { break };
            if let Some(request) = self.begin(&mut open, now_us) {
                requests.push(TaggedRequest::new(self.first_tag + self.submitted.len() as u64, request));
                self.submitted.push_back((open, None));
            }
        }
        self.answer_late_pings(now_us);
        if self.is_finishing && self.open_requests() == 0 {
            self.close(ConnectionEnd::Finished);
        }
        requests
    }

    fn may_begin_next(&self, now_us: u64) -> bool {
        let Some(next) = self.waiting.front() else { return false };
        if self.end.is_some() || self.paused_until_us.is_some() || self.output.len() >= OUTPUT_BYTES_MAX {
            return false;
        }
        let group = RequestGroup::of(&next.request.work);
        let Some((first, result)) = self.submitted.front() else {
            // A failed or missing login ends the connection, which would drop a reply that is held.
            let may_end =
                matches!(next.request.opcode, opcode::AUTH | opcode::SASL) || self.lacks_login(next);
            return !(may_end && self.liveness.holds_output(now_us)) && self.kerberos_token().is_none();
        };
        match (RequestGroup::of(&first.request.work), group) {
            // The first request was refused. Nothing follows until the results of all others are known.
            _ if result.is_some() => false,
            (RequestGroup::Writes, RequestGroup::Writes) => true,
            (RequestGroup::ShortReads, RequestGroup::ShortReads) => self.submitted.len() < self.read_window,
            (RequestGroup::Writes, RequestGroup::ShortReads) => planted("read_overtakes_write"),
            _ => false,
        }
    }

    /// Returns the request for the member; `None` if the connection has replied by itself.
    fn begin(&mut self, open: &mut OpenRequest, now_us: u64) -> Option<MemberRequest> {
        if self.lacks_login(open) {
            self.put_reply(open, code::LOGIN_REQUIRED, now_us, |_| {});
            self.close(ConnectionEnd::LoginMissing);
            return None;
        }

        let session = self.connect.session;
        let linearizable =
            |query| MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        let login = match &open.request.work {
            RequestWork::CatchUp => return Some(linearizable(Query::Conditions)),
            RequestWork::Connect => return self.connect_request(),
            RequestWork::Write(op) => {
                let identities = self.logins.identities.clone();
                return Some(self.numbered(ZooKeeperOp::Write { identities, op: op.clone() }));
            }
            RequestWork::Close => return Some(self.numbered(ZooKeeperOp::Close { session })),
            RequestWork::Znodes(request) => return Some(MemberRequest::Znodes(request.clone())),
            RequestWork::Sync(_) => {
                return Some(linearizable(Query::Session { session, want_attached: false }));
            }
            RequestWork::WhoAmI => return self.answer_locally(open, code::OK, now_us),
            RequestWork::Answer(code) => return self.answer_locally(open, *code, now_us),
            RequestWork::Auth { scheme, credentials } => {
                self.logins.auth(scheme, credentials, &self.settings).map(|()| None)
            }
            RequestWork::Sasl(token) => self.logins.sasl(token, &self.settings),
            RequestWork::KerberosStep(step) => {
                self.logins.take_step(SaslMechanism::Kerberos, step.clone(), &self.settings)
            }
            RequestWork::LoggedIn(token) => Ok(token.clone()),
        };
        self.conclude_login(open, login, now_us)
    }

    fn connect_request(&mut self) -> Option<MemberRequest> {
        let ConnectRequest { session, secret, timeout_ms, .. } = self.connect;
        let Some(secret) = secret else {
            self.expire();
            return None;
        };
        let origin = Some(self.origin.clone());
        let command = Command::ZooKeeper(ZooKeeperOp::Connect { session, secret, timeout_ms, origin });
        // A member without a quorum must leave the client time to try the others.
        let timeout_ms = (timeout_ms / 4).clamp(1_000, 5_000) as u32;
        Some(MemberRequest::Write(WriteRequest { timeout_ms, ..WriteRequest::of(command) }))
    }

    /// Gives a write the number after those of the submitted ones.
    fn numbered(&self, op: ZooKeeperOp) -> MemberRequest {
        let sequence = self.last_sequence + self.submitted.len() as u64 + 1;
        let request = Some(RequestId { session: self.connect.session, sequence, acked_up_to: 0 });
        MemberRequest::Write(WriteRequest { request, ..WriteRequest::of(Command::ZooKeeper(op)) })
    }

    /// Replies without asking the member. Returns `None`, as there is no request for the member.
    fn answer_locally(&mut self, open: &OpenRequest, code: i32, now_us: u64) -> Option<MemberRequest> {
        assert!(self.submitted.is_empty(), "a reply must not overtake those to earlier requests");
        let mut body = BytesMut::new();
        match open.request.opcode {
            opcode::WHO_AM_I => self.logins.put_names(&mut body),
            opcode::SASL => put_nullable(&mut body, None),
            opcode::MULTI | opcode::MULTI_READ if code == code::OK => response::put_multi_end(&mut body),
            _ => {}
        }
        self.put_reply(open, code, now_us, |out| out.extend_from_slice(&body));
        if code == code::UNIMPLEMENTED {
            self.close(ConnectionEnd::BadFrame);
        }
        None
    }

    /// Returns the bytes that may be sent to the client now. Call it only when earlier bytes are sent.
    pub fn take_output(&mut self, now_us: u64) -> Bytes {
        let is_over = self.end == Some(ConnectionEnd::SessionEnded);
        if self.liveness.holds_output(now_us) && !is_over {
            self.is_reply_held = self.has_unsent_reply;
            return Bytes::new();
        }
        self.has_unsent_reply = false;
        self.is_reply_held = false;
        std::mem::take(&mut self.output).freeze()
    }

    /// Time at which there is something to do even if nothing arrives.
    pub fn wake_us(&self) -> u64 {
        let ping_us = self.next_ping().map(|(_, due_us)| due_us);
        let sooner =
            [ping_us, self.keep_alive_due_us(), self.liveness.unconfirmed_us(), self.paused_until_us];
        sooner.into_iter().flatten().fold(self.liveness.silent_us(), u64::min)
    }

    /// Returns the reason once the connection has ended. Take and send the output a last time, and close the socket.
    pub fn end(&self) -> Option<&ConnectionEnd> {
        self.end.as_ref()
    }

    /// Ends the connection, unless it has ended. Requests without a reply get none.
    pub fn close(&mut self, end: ConnectionEnd) {
        self.end.get_or_insert(end);
    }

    /// Returns the figures of the connection, and the traffic since the last call.
    pub fn take_report(&mut self) -> (ConnectionReport, ZooKeeperTraffic) {
        let report = ConnectionReport { open_requests: self.open_requests(), ..self.report };
        (report, std::mem::take(&mut self.traffic))
    }

    /// Returns the path and the bytes of a reply that is larger than clients accept by default, if there was one.
    pub fn take_large_reply(&mut self) -> Option<(Bytes, usize)> {
        self.large_reply.take()
    }

    /// Returns the last error since the last call whose code does not tell the client the cause.
    pub fn take_bare_error(&mut self) -> Option<BareError> {
        self.bare_error.take()
    }

    fn keep_alive_due_us(&self) -> Option<u64> {
        if self.phase != HandshakePhase::Attached || self.end.is_some() {
            return None;
        }
        // Requests that wait because the client does not read are no sign of life.
        let waits_for_member = self.open_requests() > 0 && self.output.len() < OUTPUT_BYTES_MAX;
        self.liveness.keep_alive_due_us(waits_for_member || self.is_reply_held)
    }
}
