//! The task of a connection: moves bytes between the socket and its [`ZooKeeperClientConnection`], and requests and results
//! between that and the member.

use crate::connection::{BareError, ConnectionEnd, ConnectionStart, ZooKeeperClientConnection};
use crate::four_letter;
use crate::handshake::{ConnectRequest, HANDSHAKE_BYTES_MAX};
use crate::kerberos::KerberosLogin;
use crate::login::LoginFailed;
use crate::memory::{BULK_BYTES, ZooKeeperCharges};
use crate::output::{WriteUnits, farewell, send};
use crate::port::{ListedConnection, ZooKeeperPort, lock};
use crate::response::LENGTH_BYTES;
use bytes::{BufMut, Bytes, BytesMut};
use oarlock_base::ledger::{Charge, ClientAccount, MemoryUse};
use oarlock_base::net::connection_limit::{ConnectionPlace, ConnectionPurpose};
use oarlock_base::net::{NetStream, remote};
use oarlock_base::tls::Certificate;
use oarlock_node::core::request::{Refusal, RequestResult, WatchFrame, reply_bytes};
use oarlock_node::shell::handle::{Conn, OutOfService, ReplySink, StreamPurpose};
use oarlock_types::auth::AuthRejection;
use oarlock_types::{Caller, Rejection, SessionId};
use slog::{debug, warn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::sync::Notify;
use tokio::time::{sleep_until, timeout};

/// Time limit for the first bytes of a connection.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for sending the last bytes, and for the client's end of the connection.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for sending the answer to a four-letter word, which may be long.
const WORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for checking a Kerberos token, which a hanging disk may block.
const KERBEROS_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a connection until it ends.
pub(crate) async fn serve(port: &ZooKeeperPort, mut stream: NetStream, from: SocketAddr) {
    let mut first = [0; LENGTH_BYTES];
    let Ok(Ok(_)) = timeout(FIRST_BYTES_TIMEOUT, stream.read_exact(&mut first)).await else { return };
    if let Some(answer) = Box::pin(four_letter::answer(port, &first)).await {
        let _ = timeout(WORD_TIMEOUT, farewell(port, &mut stream, answer)).await;
        return;
    }
    // ZooKeeper's clients try the next server when the connection closes.
    if StreamPurpose::Session.ends_at(port.setup.handle.freshness()) {
        return;
    }
    let Some(input) = admit(&mut stream, first).await else { return };

    let mut task = ConnectionTask::new(port, &stream, from);
    let guard = port.setup.closing.guard();
    let ended = task.run(&mut stream, input).await;
    task.log_end();
    // The member frees the watches now, however long the client takes.
    drop(task);
    if let Ok(last_output) = ended {
        let account = remote::account();
        let mut last_output = account.until_sent(last_output);
        let _ = timeout(
            FAREWELL_TIMEOUT,
            send(&mut stream.split().1, &mut last_output, &mut WriteUnits::Any, &account),
        )
        .await;
        drop(guard);
        let _ = timeout(FAREWELL_TIMEOUT, farewell(port, &mut stream, Bytes::new())).await;
    }
}

/// Returns the bytes that were read, if the limit on connections admits the client. Beyond the limit, its first frame
/// decides. The time on a spare place limits the wait for that.
async fn admit(stream: &mut NetStream, first: [u8; LENGTH_BYTES]) -> Option<BytesMut> {
    let place = ConnectionPlace::current();
    let mut input = BytesMut::from(&first[..]);
    if place.admit(ConnectionPurpose::NewWork) {
        return Some(input);
    }

    let mut frame = vec![0; HANDSHAKE_BYTES_MAX.min(u32::from_be_bytes(first) as usize)];
    stream.read_exact(&mut frame).await.ok()?;
    input.put_slice(&frame);
    let has_session = ConnectRequest::decode(frame.into()).ok()?.session != SessionId(0);
    (has_session && place.admit(ConnectionPurpose::Reconnect)).then_some(input)
}

/// A message of the member.
enum MemberMessage {
    Reply(u64, RequestResult),
    Frame(WatchFrame),
}

/// Messages of the member that the task has not taken yet. It takes them even while the socket is full.
struct ConnectionInbox {
    messages: Mutex<Vec<(MemberMessage, Charge)>>,
    arrived: Notify,
    account: ClientAccount,
}

impl ConnectionInbox {
    fn bytes(&self) -> usize {
        lock(&self.messages).iter().map(|(_, charge)| charge.bytes()).sum()
    }

    fn push(&self, content_bytes: usize, message: MemberMessage) {
        let charge = self.account.charge(MemoryUse::Responses, size_of::<MemberMessage>() + content_bytes);
        lock(&self.messages).push((message, charge));
    }
}

impl ReplySink for ConnectionInbox {
    fn reply(&self, tag: u64, result: RequestResult) {
        self.push(reply_bytes(&result), MemberMessage::Reply(tag, result));
    }

    fn watch(&self, _tag: u64, frame: WatchFrame) {
        // The watchers of an event share its path.
        self.push(0, MemberMessage::Frame(frame));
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
    charges: ZooKeeperCharges,
    kerberos_login: Option<KerberosLogin>,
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
            address: from,
            member: handle.local_member().name.clone(),
            subject: stream.certificate().map(|certificate| certificate.subject().to_owned()),
            secret: rand::random(),
            nonce: rand::random(),
            revision: handle.revision_now(),
        };
        let connection = ZooKeeperClientConnection::new(port.settings.clone(), &start, port.now_us());
        let account = remote::account();
        if let Some(name) = caller.name() {
            account.note_user(name);
        }
        let charges = ZooKeeperCharges::new(account.clone());
        let inbox = Arc::new(ConnectionInbox { messages: Mutex::default(), arrived: Notify::new(), account });
        let member = handle.open_conn_as(caller.clone(), inbox.clone());
        let listed = port.list(member.id(), from);
        Self { port, from, caller, connection, member, inbox, listed, charges, kerberos_login: None }
    }

    /// Serves the client until the connection ends, and returns the last bytes to send.
    async fn run(&mut self, stream: &mut NetStream, mut input: BytesMut) -> io::Result<Bytes> {
        let port = self.port;
        let inbox = self.inbox.clone();
        let mut must_stop = pin!(wait_for_reason_to_stop(port, stream.certificate().cloned()));
        let mut is_stopping = false;
        let mut alarm = pin!(sleep_until(port.started));
        let mut units =
            if stream.is_secure() { WriteUnits::Frames { unsent_of_frame: 0 } } else { WriteUnits::Any };
        let (mut reader, mut writer) = stream.split();
        let mut output = Bytes::new();
        let mut stalled = pin!(inbox.account.stalled());
        loop {
            let bulk_bytes = self.charges.take_bulk_bytes(input.len()).unwrap_or(0) + inbox.bytes();
            if bulk_bytes >= BULK_BYTES {
                port.wait_for_bulk_turn(bulk_bytes).await;
            }

            let now_us = port.now_us();
            let incomplete = self.exchange(&mut input, now_us);
            if let Some(token) = self.connection.kerberos_token().cloned() {
                Box::pin(self.check_kerberos(token)).await;
                continue;
            }
            match self.connection.end() {
                None => {}
                Some(ConnectionEnd::SlowReader) => return Ok(Bytes::new()),
                Some(_) => return Ok([output, self.connection.take_output(now_us)].concat().into()),
            }
            if self.charges.sending_bytes == 0 {
                output = self.connection.take_output(now_us);
                self.charges.sending_bytes = output.len();
                // Requests that have waited for room in the output may begin.
                if !output.is_empty() && self.connection.has_waiting_requests() {
                    continue;
                }
            }

            self.charges.settle(&self.connection);
            let missing = self.charges.missing_for_frame(incomplete);
            let read_limit = if missing.is_none() { self.prepare_read(&mut input) } else { 0 };
            let mut free_input = (&mut input).limit(read_limit);

            // An alarm that comes too early costs less than setting it after each request.
            let wake = port.started + Duration::from_micros(self.connection.wake_us());
            if alarm.is_elapsed() || wake < alarm.deadline() {
                alarm.as_mut().reset(wake);
            }
            tokio::select! {
                sent = send(&mut writer, &mut output, &mut units, &inbox.account), if self.charges.sending_bytes > 0 => {
                    sent?;
                    self.charges.sending_bytes = 0;
                    if read_limit == 0 {
                        self.connection.note_reading(now_us);
                    }
                }
                read = reader.read_buf(&mut free_input), if read_limit > 0 => match read {
                    // Unlike after a half-close, no reply can reach the client, so its requests are given up.
                    Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Err(error),
                    Ok(0) | Err(_) => self.connection.finish(),
                    Ok(bytes) => self.charges.note_read(bytes, read_limit, input.len()),
                },
                charge = inbox.account.wait_for_room(MemoryUse::Requests, missing.unwrap_or(0)), if missing.is_some() => {
                    self.charges.frame = Some(charge);
                }
                () = inbox.arrived.notified() => {}
                () = &mut stalled => self.connection.close(ConnectionEnd::SlowReader),
                () = &mut alarm => self.release_buffers(&mut input),
                () = &mut must_stop, if !is_stopping => {
                    is_stopping = true;
                    self.stop();
                }
            }
        }
    }

    /// Ends the connection once the submitted requests are answered; at once if the member is not current, because they
    /// would hold the client here until they time out.
    fn stop(&mut self) {
        if self.port.setup.handle.freshness().keeps_sessions() {
            self.connection.stop();
        } else {
            let reason = OutOfService::Behind.to_string();
            self.connection.close(ConnectionEnd::Refused(Refusal::NotProposed { reason }));
        }
    }

    /// Passes results and frames to the connection, and its requests to the member. Returns the length of the frame that
    /// has arrived in part.
    fn exchange(&mut self, input: &mut BytesMut, now_us: u64) -> Option<usize> {
        let messages = std::mem::take(&mut *lock(&self.inbox.messages));
        for (message, _charge) in messages {
            match message {
                MemberMessage::Reply(tag, result) => self.connection.reply(tag, result, now_us),
                MemberMessage::Frame(frame) => self.take_frame(frame),
            }
            // The output is charged before the message's charge ends.
            self.charges.settle(&self.connection);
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
        if let Some(error) = self.connection.take_bare_error() {
            self.log_bare_error(&error);
        }
        if let Some(failed) = self.connection.take_failed_login() {
            self.log_failed_login(&failed);
        }
        incomplete
    }

    async fn check_kerberos(&mut self, token: Bytes) {
        let acceptor = self.port.setup.kerberos.clone().expect("a port with a keytab has an acceptor");
        let step = acceptor.step(&self.port.setup.handle, self.kerberos_login.take(), token);
        let too_late =
            |_| Err(Refusal::Invalid { what: "its Kerberos token was not checked in time".to_owned() });
        match timeout(KERBEROS_TIMEOUT, step).await.unwrap_or_else(too_late) {
            Ok(Ok((step, login))) => {
                self.kerberos_login = login;
                self.connection.take_kerberos_step(Ok(step));
            }
            Ok(Err(cause)) => self.connection.take_kerberos_step(Err(format!("Kerberos: {cause}"))),
            // After a failed login, the client would give up. After a disconnect, it tries another member.
            Err(refusal) => self.connection.close(ConnectionEnd::Refused(refusal)),
        }
    }

    fn log_bare_error(&self, BareError { name, cause }: &BareError) {
        let ZooKeeperPort { setup, warnings, .. } = self.port;
        // The cause has paths and sizes, so it may differ for each request.
        let kind = format!("{name} {}", self.caller.name().unwrap_or_default());
        if warnings.is_time_for(&kind, self.from.ip()) {
            warn!(setup.logger, "answered a ZooKeeper client with {}", name; "address" => %self.from, "because" => %cause);
        }
    }

    fn log_failed_login(&self, failed: &LoginFailed) {
        let ZooKeeperPort { setup, warnings, failed_logins, .. } = self.port;
        failed_logins.fetch_add(1, Relaxed);
        if let Some(audit) = setup.handle.audit_log() {
            audit.failed_zookeeper_login(&self.caller, Some(self.from.ip()), failed.scheme);
        }

        // The library's messages quote names from the ticket, which anybody can write.
        let cause: String =
            failed.cause.chars().filter(|character| !character.is_control()).take(500).collect();
        if warnings.is_time_for(&cause, self.from.ip()) {
            warn!(setup.logger, "the login of a ZooKeeper client failed"; "address" => %self.from, "scheme" => failed.scheme, "because" => cause);
        }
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

    fn take_frame(&mut self, frame: WatchFrame) {
        let before = self.connection.output_bytes();
        self.connection.frame(frame);
        if !self.charges.keeps_event(&self.connection, self.connection.output_bytes() - before) {
            self.connection.close(ConnectionEnd::SlowReader);
        }
    }

    /// Makes room in `input` for the next read, and returns its limit in bytes.
    fn prepare_read(&self, input: &mut BytesMut) -> usize {
        // Without this, an idle connection would keep the buffer of its last large frame.
        if input.capacity() == 0 {
            *input = BytesMut::new();
        }
        if !self.connection.wants_input() {
            return 0;
        }
        let limit = self.charges.read_limit(&self.connection, input.len());
        if self.charges.frame.is_some() || input.capacity() - input.len() < limit / 2 {
            input.reserve(limit);
        }
        limit
    }

    /// Frees the buffers that a burst has left behind.
    fn release_buffers(&mut self, input: &mut BytesMut) {
        self.connection.shrink();
        if input.is_empty() {
            *input = BytesMut::new();
            self.charges.note_idle();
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
            // The login has a line of its own.
            ConnectionEnd::LoginFailed(_) => return,
            ConnectionEnd::LoginMissing => {
                format!("it has not logged in, and --zookeeper-require-login is {}", settings.access.required_schemes.join(","))
            }
            ConnectionEnd::ClientAhead(seen) => format!(
                "it has seen zxid {:#x}, which this cluster has not reached. Import the data that it knows, or restart it",
                seen.get()
            ),
            ConnectionEnd::Unconfirmed => "no majority has confirmed its session in time".to_owned(),
            ConnectionEnd::SlowReader => "it does not read its replies and events, and their memory is needed".to_owned(),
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
        self.port.unlist(self.member.id());
    }
}

/// Completes when the member closes or is out of service, or when the client's certificate has ended.
async fn wait_for_reason_to_stop(port: &ZooKeeperPort, certificate: Option<Arc<Certificate>>) {
    tokio::select! {
        () = port.setup.closing.wait_for_begin() => {}
        _ = port.setup.handle.wait_until_out_of_service(StreamPurpose::Session) => {}
        _ = async { Box::pin(certificate.as_ref()?.ended()).await; Some(()) }, if certificate.is_some() => {}
    }
}
