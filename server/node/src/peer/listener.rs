//! Connections that other members open to this one.

use super::frame::{FRAME_BYTES_MAX, FrameError, FrameReader, HANDSHAKE_BYTES_MAX, envelopes, put_message};
use super::handshake::{HandshakeError, ReleaseTooOld, send};
use super::outgoing::REMOVED;
use super::transport::TransportContext;
use oarlock_base::net::dial::prepare;
use oarlock_base::net::listen::{Protocol, TransportSecurity, accept};
use oarlock_base::net::{NetStream, ReadHalf, WriteHalf};
use oarlock_base::observe::log_rate_limit::LogRateLimit;
use oarlock_base::tls::Certificate;
use oarlock_proto::internal::peer::{Handshake, ProbeReply, handshake::Purpose};
use oarlock_types::{MemberId, ReleaseLevel};
use slog::{Logger, debug, info, o, warn};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

/// Limit on simultaneous connections: three per member, and some for outsiders, which are told why they are refused.
const CONNECTIONS_MAX: usize = 256;

/// Accepts connections until its task ends.
pub(super) async fn run(
    shared: Arc<TransportContext>,
    listener: TcpListener,
    opening: TransportSecurity,
    logger: Logger,
) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let tasks = shared.tasks.clone();
    let peers = PeerListener { shared, logger, refusals: LogRateLimit::default() };
    accept(listener, opening, places, tasks, Arc::new(peers)).await;
}

struct PeerListener {
    shared: Arc<TransportContext>,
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
            return serve(&self.shared, stream, None, logger).await;
        };
        tokio::select! {
            () = serve(&self.shared, stream, Some(&certificate), logger.clone()) => {}
            why = certificate.ended() => warn!(logger, "member disconnected"; "because" => why),
        }
    }

    fn refused(&self, error: &io::Error) {
        warn!(self.logger, "cannot accept a peer's connection"; "error" => %error);
    }
}

async fn serve(
    shared: &TransportContext,
    mut stream: NetStream,
    certificate: Option<&Arc<Certificate>>,
    logger: Logger,
) {
    let (read, mut write) = stream.split();
    let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
    let heard = shared
        .local
        .receive_handshake(&mut reader, &mut write, |handshake| {
            refusal_reason(shared, handshake, certificate.map(|certificate| &**certificate))
        })
        .await;
    let (from, level, purpose) = match heard {
        Ok((handshake, purpose)) => {
            if !matches!(purpose, Purpose::Probe | Purpose::Sites | Purpose::Facts) {
                shared.add_address(MemberId(handshake.from), &handshake.peer_urls);
            }
            (MemberId(handshake.from), ReleaseLevel(handshake.level), purpose)
        }
        Err(error) => return report(&logger, &error),
    };
    reader.set_limit(FRAME_BYTES_MAX);
    let logger = logger.new(o!("peer" => from.to_string()));
    let result = match purpose {
        Purpose::Messages => receive(shared, from, level, &mut reader).await,
        Purpose::Snapshot => {
            super::snapshot_receive::run(shared, from, &mut reader, &mut write, &logger).await
        }
        Purpose::Probe => answer_probe(shared, &mut write).await,
        Purpose::Sites => super::site_request::answer(shared, &mut reader, &mut write).await,
        Purpose::Facts => super::facts::answer(shared, from, &mut reader, &mut write).await,
        Purpose::Fetch => super::snapshot_send::serve(shared, from, &mut reader, &mut write, &logger).await,
    };
    match result {
        Ok(()) => debug!(logger, "peer closed its connection"),
        Err(FrameError::Io(error)) => info!(logger, "peer's connection broke"; "error" => %error),
        Err(error) => warn!(logger, "peer's connection closed, its bytes make no sense"; "error" => %error),
    }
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
        let admit = |certificate| {
            shared.hosts.admit(certificate, None).or_else(|_| shared.former_hosts.admit(certificate, None))
        };
        return certificate.and_then(|certificate| admit(certificate).err());
    }
    let is_probe = handshake.purpose() == Purpose::Probe;
    if !is_probe && shared.is_removed(from) {
        return Some(REMOVED.to_owned());
    }
    if let Some(certificate) = certificate
        && let Err(why) = shared.hosts.admit(certificate, (!is_probe).then_some(from))
    {
        return Some(why);
    }
    if is_probe || handshake.purpose() == Purpose::Facts {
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

/// Receives messages until the connection ends, the same member opens a newer one, the member is removed, or the
/// cluster reaches a release level that the member's program does not support.
async fn receive(
    shared: &TransportContext,
    from: MemberId,
    level: ReleaseLevel,
    reader: &mut FrameReader<ReadHalf<'_>>,
) -> Result<(), FrameError> {
    let over = shared.begin_incoming(from);
    let _told_at_the_end = over.clone().drop_guard();
    let exchange = shared.traffic.with(from);
    let mut too_old = std::pin::pin!(shared.until_too_old(level));
    loop {
        let payload = tokio::select! {
            biased;
            () = over.cancelled() => return Ok(()),
            ReleaseTooOld { .. } = &mut too_old => return Ok(()),
            payload = reader.next() => payload?,
        };
        let Some(payload) = payload else { return Ok(()) };
        let bytes = payload.len();
        exchange.received_bytes.fetch_add(bytes as u64, Relaxed);
        shared.inbox.messages(from, envelopes(payload)?, bytes);
    }
}

async fn answer_probe(shared: &TransportContext, write: &mut WriteHalf<'_>) -> Result<(), FrameError> {
    let mut out = Vec::new();
    let mut reply = ProbeReply {
        former_cluster: shared.local.former_clusters.last().copied().unwrap_or(0),
        peer_urls: shared.local.urls.clone(),
        answers_facts: shared.facts.get().is_some(),
        ..shared.inbox.probe_reply()
    };
    reply.heard.extend(shared.known_senders());
    put_message(&mut out, &reply);
    Ok(send(write, &out).await?)
}
