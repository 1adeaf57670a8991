//! The task of a connection: moves bytes between the socket and its [`ZooKeeperClientConnection`], and requests and results
//! between that and the member.

use crate::connection::{ConnectionEnd, ConnectionStart, ZooKeeperClientConnection};
use crate::four_letter;
use crate::port::{ListedConnection, ZooKeeperPort, lock};
use crate::response::LENGTH_BYTES;
use bytes::{Bytes, BytesMut};
use oarlock_base::net::{NetStream, WriteHalf, remote};
use oarlock_node::handle::{Conn, ReplySink, StreamPurpose};
use oarlock_node::request::{Refusal, RequestResult, WatchFrame};
use oarlock_types::auth::AuthRejection;
use oarlock_types::{Caller, Rejection};
use slog::{debug, warn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{sleep_until, timeout};

/// Time limit for the first bytes of a connection.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for sending the last bytes, and for the client's end of the connection.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for sending the answer to a four-letter word, which may be long.
const WORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Free bytes in the input buffer of a quiet connection, and of a busy one. Frames above the second need a permit.
const SMALL_READ_BYTES: usize = 512;
const LARGE_READ_BYTES: usize = 64 << 10;
/// Bytes of unread output that all connections may have together. Above it, those that are behind are closed.
/// Growing buffers take up to twice as much memory.
const UNREAD_BYTES_MAX: usize = 128 << 20;
/// Time after which a connection with unread output counts as stalled, in microseconds.
const STALL_US: u64 = 1_000_000;

/// Serves a connection until it ends.
pub(crate) async fn serve(port: &ZooKeeperPort, mut stream: NetStream, from: SocketAddr) {
    let mut first = [0; LENGTH_BYTES];
    let Ok(Ok(_)) = timeout(FIRST_BYTES_TIMEOUT, stream.read_exact(&mut first)).await else { return };
    if let Some(answer) = Box::pin(four_letter::answer(port, &first)).await {
        let _ = timeout(WORD_TIMEOUT, farewell(&mut stream, answer.into())).await;
        return;
    }
    let mut task = ConnectionTask::new(port, &stream, from);
    let guard = port.setup.closing.guard();
    let ended = task.run(&mut stream, BytesMut::from(&first[..])).await;
    task.log_end();
    // The member frees the watches now, however long the client takes.
    drop(task);
    if let Ok(last_output) = ended {
        let _ = timeout(FAREWELL_TIMEOUT, send(&mut stream.split().1, &mut last_output.clone())).await;
        drop(guard);
        let _ = timeout(FAREWELL_TIMEOUT, farewell(&mut stream, Bytes::new())).await;
    }
}

/// Sends the last bytes, and reads until the client closes. With unread bytes, the system would reset the connection, and
/// the client could lose the last ones.
async fn farewell(stream: &mut NetStream, last: Bytes) -> io::Result<()> {
    stream.write_all(&last).await?;
    stream.shutdown().await?;
    let mut rest = vec![0; SMALL_READ_BYTES];
    while stream.read(&mut rest).await? > 0 {}
    Ok(())
}

/// Sends all bytes. If the future is dropped, `output` has those that are left.
async fn send(writer: &mut WriteHalf<'_>, output: &mut Bytes) -> io::Result<()> {
    writer.write_all_buf(output).await?;
    writer.flush().await
}

/// A message of the member.
enum MemberMessage {
    Reply(u64, RequestResult),
    Frame(WatchFrame),
}

/// Messages of the member that the task has not taken yet. It takes them even while the socket is full.
#[derive(Default)]
struct ConnectionInbox {
    messages: Mutex<Vec<MemberMessage>>,
    arrived: Notify,
}

impl ReplySink for ConnectionInbox {
    fn reply(&self, tag: u64, result: RequestResult) {
        lock(&self.messages).push(MemberMessage::Reply(tag, result));
    }

    fn watch(&self, _tag: u64, frame: WatchFrame) {
        lock(&self.messages).push(MemberMessage::Frame(frame));
    }

    fn flush(&self) {
        self.arrived.notify_one();
    }
}

struct ConnectionTask<'p> {
    port: &'p ZooKeeperPort,
    from: SocketAddr,
    caller: Caller,
    connection: ZooKeeperClientConnection,
    member: Conn,
    inbox: Arc<ConnectionInbox>,
    listed: Arc<Mutex<ListedConnection>>,
    /// Unread bytes that this connection has added to the port's total.
    unread_bytes: usize,
}

impl<'p> ConnectionTask<'p> {
    fn new(port: &'p ZooKeeperPort, stream: &NetStream, from: SocketAddr) -> Self {
        let handle = &port.setup.handle;
        // The user stays the same for the whole connection, whenever its password changes: hence the highest revision.
        let caller = match (remote::user(str::to_owned), &port.settings.user) {
            (Some(name), _) => Caller::user(name, u64::MAX),
            (None, Some(name)) => Caller::user(name.clone(), Caller::PROVEN_BY_SETTING),
            (None, None) => Caller::Anonymous,
        };
        let start = ConnectionStart {
            address: from.ip(),
            subject: stream.certificate().map(|certificate| certificate.subject().to_owned()),
            secret: rand::random(),
            nonce: rand::random(),
            revision: handle.revision_now(),
        };
        let connection = ZooKeeperClientConnection::new(port.settings.clone(), &start, port.now_us());
        let inbox = Arc::new(ConnectionInbox::default());
        let member = handle.open_conn_as(caller.clone(), inbox.clone());
        let listed = port.list(member.id(), from);
        Self { port, from, caller, connection, member, inbox, listed, unread_bytes: 0 }
    }

    /// Serves the client until the connection ends, and returns the last bytes to send.
    async fn run(&mut self, stream: &mut NetStream, mut input: BytesMut) -> io::Result<Bytes> {
        let port = self.port;
        let inbox = self.inbox.clone();
        let certificate = stream.certificate().cloned();
        let mut must_stop = pin!(async {
            tokio::select! {
                () = port.setup.closing.wait_for_begin() => {}
                _ = port.setup.handle.wait_until_out_of_service(StreamPurpose::Session) => {}
                _ = async { Box::pin(certificate.as_ref()?.ended()).await; Some(()) }, if certificate.is_some() => {}
            }
        });
        let mut is_stopping = false;
        let mut alarm = pin!(sleep_until(port.started));
        let (mut reader, mut writer) = stream.split();
        let mut output = Bytes::new();
        // Time at which the output was taken that is not sent yet.
        let mut sending_us = None;
        let mut permit = None;
        let mut read_bytes = SMALL_READ_BYTES;
        loop {
            let now_us = port.now_us();
            let incomplete = self.exchange(&mut input, now_us).filter(|length| *length > LARGE_READ_BYTES);
            match self.connection.end() {
                None => {}
                Some(ConnectionEnd::SlowReader) => return Ok(Bytes::new()),
                Some(_) => return Ok([output, self.connection.take_output(now_us)].concat().into()),
            }
            if sending_us.is_none() {
                output = self.connection.take_output(now_us);
                sending_us = (!output.is_empty()).then_some(now_us);
            }
            self.limit_unread(output.len(), sending_us.is_some_and(|since_us| since_us + STALL_US < now_us));
            permit.take_if(|(length, _)| Some(*length) != incomplete);
            let needs_permit = incomplete.is_some() && permit.is_none();
            if input.capacity() - input.len() < read_bytes / 2 {
                input.reserve(read_bytes);
            }
            // An alarm that comes too early costs less than setting it after each request.
            let wake = port.started + Duration::from_micros(self.connection.wake_us());
            if alarm.is_elapsed() || wake < alarm.deadline() {
                alarm.as_mut().reset(wake);
            }
            tokio::select! {
                sent = send(&mut writer, &mut output), if sending_us.is_some() => sending_us = sent.map(|()| None)?,
                read = reader.read_buf(&mut input), if self.connection.wants_input() && !needs_permit => match read {
                    Ok(0) | Err(_) => self.connection.finish(),
                    Ok(bytes) => read_bytes = (4 * bytes).clamp(SMALL_READ_BYTES, LARGE_READ_BYTES),
                },
                bytes = port.incomplete_bytes.acquire_many(incomplete.unwrap_or(0) as u32), if needs_permit => {
                    permit = incomplete.zip(bytes.ok());
                }
                () = inbox.arrived.notified() => {}
                () = &mut alarm => release_if_empty(&mut input),
                () = &mut must_stop, if !is_stopping => {
                    is_stopping = true;
                    self.connection.stop();
                }
            }
        }
    }

    /// Passes results and frames to the connection, and its requests to the member. Returns the length of the frame that
    /// has arrived in part.
    fn exchange(&mut self, input: &mut BytesMut, now_us: u64) -> Option<usize> {
        let messages = std::mem::take(&mut *lock(&self.inbox.messages));
        for message in messages {
            match message {
                MemberMessage::Reply(tag, result) => self.connection.reply(tag, result, now_us),
                MemberMessage::Frame(frame) => self.connection.frame(frame),
            }
        }
        let incomplete = loop {
            let incomplete = self.connection.receive(input, now_us);
            let wanted_input = self.connection.wants_input();
            self.submit(now_us);
            // Replies of the connection itself may have made room for more frames.
            if wanted_input || !self.connection.wants_input() {
                break incomplete;
            }
        };
        let (report, traffic) = self.connection.take_report();
        if traffic.received + traffic.sent > 0 {
            self.port.setup.counts.traffic().add(&traffic);
            let mut listed = lock(&self.listed);
            listed.report = report;
            listed.traffic.add(&traffic);
        }
        if let Some((path, bytes)) = self.connection.take_large_reply() {
            self.port
                .setup
                .counts
                .note_large_reply(String::from_utf8_lossy(&path).into_owned(), bytes as u64);
        }
        if let Some(denial) = self.connection.take_denial()
            && self.port.warnings.is_time_for(self.caller.name().unwrap_or_default(), self.from.ip())
        {
            warn!(self.port.setup.logger, "answered a ZooKeeper client with NoAuth"; "address" => %self.from, "because" => %denial);
        }
        incomplete
    }

    fn submit(&mut self, now_us: u64) {
        loop {
            let mut requests = self.connection.next_requests(now_us);
            if requests.is_empty() {
                return;
            }
            if let Err(refusal) = self.member.submit_all(&mut requests) {
                for request in requests {
                    self.connection.reply(request.tag, Err(refusal.clone()), now_us);
                }
            }
        }
    }

    /// Counts the output that the client has not read. If all connections have too much together, ends this one if it
    /// has stalled, or if its output grows faster than it is sent.
    fn limit_unread(&mut self, sending_bytes: usize, is_stalled: bool) {
        let all_output = sending_bytes + self.connection.output_bytes();
        let own = if all_output > LARGE_READ_BYTES { all_output } else { 0 };
        if own != self.unread_bytes {
            self.port.unread_bytes.fetch_add(own, Relaxed);
            self.port.unread_bytes.fetch_sub(self.unread_bytes, Relaxed);
            self.unread_bytes = own;
        }
        let is_behind = is_stalled || self.connection.output_bytes() > LARGE_READ_BYTES;
        if is_behind && own > 0 && self.port.unread_bytes.load(Relaxed) > UNREAD_BYTES_MAX {
            self.connection.close(ConnectionEnd::SlowReader);
            self.inbox.arrived.notify_one();
        }
    }

    /// Logs an end that the client cannot explain to its user, because the protocol has no message for it.
    fn log_end(&self) {
        let ZooKeeperPort { setup, settings, warnings, .. } = self.port;
        let Some(end) = self.connection.end() else { return };
        let reason = match end {
            ConnectionEnd::BadLength(length) => format!(
                "it announced a frame of {length} bytes, and --zookeeper-max-request-bytes is {}. Or it speaks TLS or \
                 another protocol",
                settings.max_request_bytes
            ),
            ConnectionEnd::BadFrame => "it sent a frame that is malformed, or an unknown operation".to_owned(),
            ConnectionEnd::LoginFailed(scheme) => {
                if let Some(audit) = setup.handle.audit_log() {
                    audit.failed_zookeeper_login(&self.caller, Some(self.from.ip()), scheme);
                }
                format!("its login with the scheme {scheme} failed")
            }
            ConnectionEnd::ClientAhead(seen) => format!(
                "it has seen zxid {:#x}, which this cluster has not reached. Import the data that it knows, or restart it",
                seen.get()
            ),
            ConnectionEnd::Unconfirmed => "no majority has confirmed its session in time".to_owned(),
            ConnectionEnd::SlowReader => "it does not read its replies and events".to_owned(),
            ConnectionEnd::Refused(Refusal::Rejected(Rejection::Auth(AuthRejection::NoToken))) => {
                "authentication is on, and it has no user. Give it a client certificate, or set --zookeeper-user".to_owned()
            }
            ConnectionEnd::Refused(Refusal::Rejected(Rejection::Auth(AuthRejection::Stale))) => {
                format!("its user {:?} does not exist", self.caller.name().unwrap_or_default())
            }
            ConnectionEnd::Refused(
                refusal @ (Refusal::Rejected(Rejection::Denied(_) | Rejection::Quota(_))
                | Refusal::TooEarly { .. }
                | Refusal::Alarmed { .. }
                | Refusal::Invalid { .. }),
            ) => refusal.to_string(),
            ConnectionEnd::SessionEnded | ConnectionEnd::Finished | ConnectionEnd::Silent | ConnectionEnd::Refused(_) => {
                return debug!(setup.logger, "ZooKeeper connection ended"; "address" => %self.from, "because" => ?end);
            }
        };
        if warnings.is_time_for(&reason, self.from.ip()) {
            warn!(setup.logger, "disconnected a ZooKeeper client"; "address" => %self.from, "because" => reason);
        }
    }
}

impl Drop for ConnectionTask<'_> {
    fn drop(&mut self) {
        self.port.unread_bytes.fetch_sub(self.unread_bytes, Relaxed);
        self.port.unlist(self.member.id());
    }
}

/// Frees a buffer that a large frame may have left behind.
fn release_if_empty(input: &mut BytesMut) {
    if input.is_empty() {
        *input = BytesMut::new();
    }
}
