//! Answers probes for a member that does not run yet, because it first asks the others: a founding member, or one
//! with `--force-new-cluster`.

use super::frame::{FrameError, FrameReader, HANDSHAKE_BYTES_MAX, put_message};
use super::handshake::{HANDSHAKE_TIMEOUT, send};
use oarlock_base::net::NetStream;
use oarlock_base::net::listen::{Protocol, TransportSecurity, accept};
use oarlock_base::observe::log_rate_limit::LogRateLimit;
use oarlock_base::tasks::Tasks;
use oarlock_proto::unstable::peer::{Handshake, HandshakeReply, ProbeReply, handshake::Purpose};
use slog::{Logger, warn};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Limit on simultaneous connections.
const CONNECTIONS_MAX: usize = 64;

/// A member that does not run yet.
#[derive(Debug, Default)]
pub struct StartingMember {
    /// Its answer to probes. The default says that it belongs to no cluster.
    pub reply: ProbeReply,
    /// Its peer URLs.
    pub urls: Vec<String>,
    /// Peer URLs of the first caller whose cluster has a member at one of `urls`.
    pub caller: OnceLock<String>,
}

/// Answers everybody who probes, until `tasks` are stopped.
pub fn answer_probes(
    listener: TcpListener,
    opening: TransportSecurity,
    member: Arc<StartingMember>,
    tasks: &Tasks,
    logger: &Logger,
) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let member = Arc::new(EmptyMember { member, logger: logger.clone(), refusals: LogRateLimit::default() });
    tasks.spawn(accept(listener, opening, places, tasks.clone(), member));
}

struct EmptyMember {
    member: Arc<StartingMember>,
    logger: Logger,
    refusals: LogRateLimit,
}

impl Protocol for EmptyMember {
    async fn serve(&self, stream: io::Result<NetStream>, from: SocketAddr) {
        match stream {
            // The other member tries again after a failure.
            Ok(stream) => drop(tokio::time::timeout(HANDSHAKE_TIMEOUT, answer(&self.member, stream)).await),
            Err(error) if self.refusals.is_time_for_refusal(&error, from) => {
                warn!(self.logger, "a member cannot be let in"; "address" => %from, "because" => %error);
            }
            Err(_) => {}
        }
    }
}

/// Answers a probe. Other connections are closed: their members have started, and connect again.
async fn answer(member: &StartingMember, mut stream: NetStream) -> Result<(), FrameError> {
    let (read, mut write) = stream.split();
    let handshake: Option<Handshake> = FrameReader::new(read, HANDSHAKE_BYTES_MAX).message().await?;
    let Some(handshake) = handshake else { return Ok(()) };
    if handshake.dialled_urls.iter().any(|url| member.urls.contains(url)) {
        member.caller.get_or_init(|| handshake.peer_urls.join(","));
    }
    if handshake.purpose() == Purpose::Probe {
        let mut out = Vec::new();
        put_message(&mut out, &HandshakeReply { accepted: true, ..HandshakeReply::default() });
        put_message(&mut out, &member.reply);
        send(&mut write, &out).await?;
    }
    Ok(())
}
