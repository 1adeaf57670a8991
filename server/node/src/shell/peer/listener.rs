//! Connections that other members open to this one.

use super::admission::host_of;
use super::callers::{Twin, identify_new, verify_later};
use super::frame::{FRAME_BYTES_MAX, FrameError, FrameReader, HANDSHAKE_BYTES_MAX, envelopes, put_message};
use super::handshake::{HandshakeError, ReleaseTooOld, bounded, receive_handshake, send};
use super::outgoing::REMOVED;
use super::transport::{PeerTransport, TransportContext};
use crate::planted_bugs::planted;
use oarlock_base::net::dial::prepare;
use oarlock_base::net::listen::{Protocol, TransportSecurity, accept};
use oarlock_base::net::{NetStream, ReadHalf, WriteHalf};
use oarlock_base::observe::log_rate_limit::LogRateLimit;
use oarlock_base::tls::Certificate;
use oarlock_findings::IdentityConflict;
use oarlock_proto::unstable::peer::{CallerStanding, Handshake, ProbeReply, handshake::Purpose};
use oarlock_types::{MemberId, ReleaseLevel};
use slog::{Logger, debug, info, o, warn};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// Limit on simultaneous connections: three per member, and some for outsiders, which are told why they are refused.
const CONNECTIONS_MAX: usize = 256;
/// Reason that a second process with a member's data gets.
const TWIN: &str = "another process is this member, so it runs on a copy of that one's data directory; stop it. If the \
    member has moved instead, stop the other process, and run `oarlock member update`";

/// Accepts connections until its task ends.
pub(super) async fn run(
    transport: PeerTransport,
    listener: TcpListener,
    opening: TransportSecurity,
    logger: Logger,
) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let tasks = transport.shared.tasks.clone();
    let peers = PeerListener { transport, logger, refusals: LogRateLimit::default() };
    accept(listener, opening, places, tasks, Arc::new(peers)).await;
}

struct PeerListener {
    transport: PeerTransport,
    logger: Logger,
    /// Limits log messages about refused members, because these try again and again.
    refusals: LogRateLimit,
}

impl Protocol for PeerListener {
    fn prepare(&self, socket: &TcpStream) -> io::Result<()> {
        prepare(socket)
    }

    async fn serve(&self, stream: io::Result<NetStream>, from: SocketAddr) {
        let logger = self.logger.new(o!("address" => from.to_string()));
        let stream = match stream {
            Ok(stream) => stream,
            Err(error) if self.refusals.is_time_for_refusal(&error, from) => {
                return warn!(logger, "a member cannot be let in"; "because" => %error);
            }
            Err(error) => return debug!(logger, "connection did not come about"; "error" => %error),
        };
        let Some(certificate) = stream.certificate().cloned() else {
            return self.serve_caller(stream, from, None, logger).await;
        };
        tokio::select! {
            () = self.serve_caller(stream, from, Some(&*certificate), logger.clone()) => {}
            why = certificate.ended() => warn!(logger, "member disconnected"; "because" => why),
        }
    }

    fn refused(&self, error: &io::Error) {
        warn!(self.logger, "cannot accept a peer's connection"; "error" => %error);
    }
}

impl PeerListener {
    async fn serve_caller(
        &self,
        mut stream: NetStream,
        source: SocketAddr,
        certificate: Option<&Certificate>,
        logger: Logger,
    ) {
        let shared = &*self.transport.shared;
        let (read, mut write) = stream.split();
        let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
        let handshake = match receive_handshake(&mut reader).await {
            Ok(handshake) => handshake,
            Err(error) => return report(&logger, &error),
        };

        let admitted = admit(shared, &handshake, certificate).await;
        if let Err(error) = shared.local.reply(&mut write, admitted.as_ref().err()).await {
            return report(&logger, &error.into());
        }
        let standing = match admitted {
            Ok(standing) => standing,
            Err(reason) if self.refusals.is_time_for(&reason, source.ip()) => {
                return report(&logger, &HandshakeError::Refused(reason));
            }
            Err(_) => return,
        };

        let from = MemberId(handshake.from);
        reader.set_limit(FRAME_BYTES_MAX);
        let logger = logger.new(o!("peer" => from.to_string()));
        let result = match handshake.purpose() {
            Purpose::Messages => receive(&self.transport, &handshake, standing, &mut reader).await,
            Purpose::Snapshot => {
                super::snapshot_receive::run(shared, from, &mut reader, &mut write, &logger).await
            }
            Purpose::Probe => answer_probe(shared, &mut write).await,
            Purpose::Sites => super::site_request::answer(shared, &mut reader, &mut write).await,
            Purpose::Facts => super::facts::answer(shared, from, &mut reader, &mut write).await,
            Purpose::Fetch => {
                super::snapshot_send::serve(shared, from, &mut reader, &mut write, &logger).await
            }
        };
        match result {
            Ok(()) => debug!(logger, "peer closed its connection"),
            Err(FrameError::Io(error)) => info!(logger, "peer's connection broke"; "error" => %error),
            Err(error) => {
                warn!(logger, "peer's connection closed, its bytes make no sense"; "error" => %error)
            }
        }
    }
}

/// Decides whether a caller is let in. Only callers that can change this member's data are identified.
///
/// # Errors
/// The reason for a refusal, for the logs of both sides.
async fn admit(
    shared: &TransportContext,
    handshake: &Handshake,
    certificate: Option<&Certificate>,
) -> Result<CallerStanding, String> {
    let purpose = shared.local.check(handshake).inspect_err(|_| note_other_cluster(shared, handshake))?;
    if let Some(reason) = refusal_reason(shared, handshake, certificate) {
        return Err(reason);
    }

    let from = MemberId(handshake.from);
    match purpose {
        Purpose::Fetch if shared.recorded_urls(from).is_none() => {
            Err("this member does not know it yet".to_owned())
        }
        Purpose::Probe | Purpose::Sites | Purpose::Facts | Purpose::Fetch => Ok(CallerStanding::Unverified),
        Purpose::Messages | Purpose::Snapshot => {
            // A twin must leave no trace: neither its address, nor its release level.
            let standing = identify_new(shared, handshake).await.map_err(|Twin| TWIN.to_owned())?;
            shared.check_level(from, ReleaseLevel(handshake.level)).map_err(|error| error.to_string())?;
            shared.add_address(from, &handshake.peer_urls);
            Ok(standing)
        }
    }
}

/// Reports a call from another cluster, if it shows that two clusters serve where one should.
fn note_other_cluster(shared: &TransportContext, handshake: &Handshake) {
    if shared.local.former_clusters.contains(&handshake.cluster_id) {
        let caller = handshake.peer_urls.join(",");
        if handshake.has_leader {
            shared.inbox.conflict(IdentityConflict::FormerClusterServes { caller });
        } else if handshake.purpose() == Purpose::Messages {
            shared.inbox.conflict(IdentityConflict::FormerMemberRuns { caller });
        }
    } else {
        note_use_of_address(shared, handshake);
    }
}

fn note_use_of_address(shared: &TransportContext, handshake: &Handshake) {
    // A call for another URL has only met a reused IP address.
    if handshake.dialled_urls.iter().any(|url| shared.local.urls.contains(url)) {
        shared.inbox.conflict(IdentityConflict::AddressInUse { caller: handshake.peer_urls.join(",") });
    }
}

/// Checks that a certificate is for a host at which the caller's member may be. The authority's signature is not
/// enough, because it may sign those of clients, too.
fn check_certificate(
    shared: &TransportContext,
    handshake: &Handshake,
    certificate: &Certificate,
) -> Result<(), String> {
    let from = MemberId(handshake.from);
    let is_probe = handshake.purpose() == Purpose::Probe;
    if !is_probe && shared.recorded_urls(from).is_some() {
        return shared.hosts.admit(certificate, Some(from));
    }

    // The caller asks who is here, or this member has missed its addition.
    let is_reported = shared.recorded_urls(from).is_none()
        && !shared.is_removed(from)
        && shared.reported_hosts.admit(certificate, Some(from)).is_ok();
    let is_reported = is_reported || planted("any_certificate_admitted");
    if is_reported || is_admitted_by_operator(shared, certificate) {
        return Ok(());
    }
    let admitted = shared.hosts.admit(certificate, None);

    if admitted.is_err() && handshake.purpose() == Purpose::Messages {
        let mut hosts = handshake.peer_urls.iter().filter_map(|url| host_of(url));
        if let Some(host) = hosts.find(|host| certificate.is_for(host)) {
            shared.inbox.conflict(IdentityConflict::UnknownHost { host });
            note_use_of_address(shared, handshake);
        }
    }
    admitted
}

fn is_admitted_by_operator(shared: &TransportContext, certificate: &Certificate) -> bool {
    shared.options.admitted_hosts.iter().any(|host| certificate.is_for(host))
}

/// Returns the reason to refuse a handshake, if any. A request for the list of members is accepted from any program
/// version: a founding member that lost its data needs it to find out.
fn refusal_reason(
    shared: &TransportContext,
    handshake: &Handshake,
    certificate: Option<&Certificate>,
) -> Option<String> {
    let (from, level) = (MemberId(handshake.from), ReleaseLevel(handshake.level));
    if handshake.purpose() == Purpose::Sites {
        let certificate = certificate.filter(|certificate| !is_admitted_by_operator(shared, certificate))?;
        return shared
            .hosts
            .admit(certificate, None)
            .or_else(|_| shared.former_hosts.admit(certificate, None))
            .err();
    }
    let is_probe = handshake.purpose() == Purpose::Probe;
    if !is_probe && shared.is_removed(from) {
        return Some(REMOVED.to_owned());
    }
    if let Some(certificate) = certificate
        && let Err(why) = check_certificate(shared, handshake, certificate)
    {
        return Some(why);
    }
    if handshake.purpose() != Purpose::Fetch {
        return None;
    }
    shared.check_level(from, level).err().map(|error| error.to_string())
}

fn report(logger: &Logger, error: &HandshakeError) {
    match error {
        HandshakeError::Closed | HandshakeError::Frame(FrameError::Io(_)) => {
            debug!(logger, "connection without a handshake"; "error" => %error);
        }
        HandshakeError::Refused(_) | HandshakeError::ReleaseTooOld(_) => {
            warn!(logger, "connection refused"; "reason" => %error);
        }
        HandshakeError::Frame(error) => warn!(logger, "connection closed, no member"; "error" => %error),
    }
}

/// Receives messages until the connection ends, the same member opens a newer one, the member is removed, the caller
/// turns out to be a twin, or the cluster reaches a release level that the member's program does not support.
async fn receive(
    transport: &PeerTransport,
    caller: &Handshake,
    standing: CallerStanding,
    reader: &mut FrameReader<ReadHalf<'_>>,
) -> Result<(), FrameError> {
    let shared = &*transport.shared;
    let from = MemberId(caller.from);
    let admitted = AdmittedCaller::new(transport, caller, standing);

    let exchange = shared.traffic.with(from);
    let mut too_old = std::pin::pin!(shared.until_too_old(ReleaseLevel(caller.level)));
    let mut twin = std::pin::pin!(verify_later(shared, caller, standing));
    loop {
        let payload = tokio::select! {
            biased;
            () = admitted.over.cancelled() => return Ok(()),
            ReleaseTooOld { .. } = &mut too_old => return Ok(()),
            Twin = &mut twin => return Ok(()),
            payload = reader.next() => payload?,
        };
        let Some(payload) = payload else { return Ok(()) };
        let bytes = payload.len();
        exchange.received_bytes.fetch_add(bytes as u64, Relaxed);
        exchange.received_frames.fetch_add(1, Relaxed);
        shared.inbox.messages(from, envelopes(payload)?, bytes);
    }
}

/// Reports the beginning of a caller's connection, and its end when it is dropped.
struct AdmittedCaller<'a> {
    transport: &'a PeerTransport,
    from: MemberId,
    over: CancellationToken,
}

impl<'a> AdmittedCaller<'a> {
    fn new(transport: &'a PeerTransport, caller: &Handshake, standing: CallerStanding) -> Self {
        let shared = &*transport.shared;
        let from = MemberId(caller.from);
        let _in_order = shared.changing_callers.lock();
        let over = shared.begin_incoming(from);

        // The connection that this one replaces reports nothing any more.
        shared.inbox.caller(from, CallerStanding::Gone);
        shared.inbox.caller(from, standing);
        transport.connect_unknown(from, &caller.peer_urls);
        Self { transport, from, over }
    }
}

impl Drop for AdmittedCaller<'_> {
    fn drop(&mut self) {
        let _in_order = self.transport.shared.changing_callers.lock();
        self.over.cancel();
        if !self.transport.shared.has_incoming(self.from) {
            self.transport.shared.inbox.caller(self.from, CallerStanding::Gone);
            self.transport.disconnect_unknown(self.from);
        }
    }
}

async fn answer_probe(shared: &TransportContext, write: &mut WriteHalf<'_>) -> Result<(), FrameError> {
    let mut out = Vec::new();
    let mut reply = ProbeReply {
        former_cluster: shared.local.former_clusters.last().copied().unwrap_or(0),
        peer_urls: bounded(&shared.local.urls),
        process: shared.local.process,
        answers_facts: shared.facts.get().is_some(),
        ..shared.inbox.probe_reply()
    };
    reply.heard.extend(shared.known_senders());
    put_message(&mut out, &reply);
    Ok(send(write, &out).await?)
}
