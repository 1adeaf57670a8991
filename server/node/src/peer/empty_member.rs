//! Answers probes for a member that has no data yet, and waits for the other founding members.

use super::frame::{FrameError, FrameReader, HANDSHAKE_BYTES_MAX, put_message};
use super::handshake::{HANDSHAKE_TIMEOUT, send};
use oarlock_base::net::NetStream;
use oarlock_base::net::listen::{Protocol, TransportSecurity, accept};
use oarlock_base::observe::log_rate_limit::LogRateLimit;
use oarlock_base::tasks::Tasks;
use oarlock_proto::internal::peer::{Handshake, HandshakeReply, ProbeReply, handshake::Purpose};
use slog::{Logger, warn};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Limit on simultaneous connections.
const CONNECTIONS_MAX: usize = 64;

/// Tells everybody who probes that this member belongs to no cluster, until `tasks` are stopped.
pub fn answer_probes(listener: TcpListener, opening: TransportSecurity, tasks: &Tasks, logger: &Logger) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let member = Arc::new(EmptyMember { logger: logger.clone(), refusals: LogRateLimit::default() });
    tasks.spawn(accept(listener, opening, places, tasks.clone(), member));
}

struct EmptyMember {
    logger: Logger,
    refusals: LogRateLimit,
}

impl Protocol for EmptyMember {
    async fn serve(&self, stream: io::Result<NetStream>, from: SocketAddr) {
        match stream {
            // The other member tries again after a failure.
            Ok(stream) => drop(tokio::time::timeout(HANDSHAKE_TIMEOUT, answer(stream)).await),
            Err(error) if self.refusals.is_time_for_refusal(&error, from) => {
                warn!(self.logger, "a member cannot be let in"; "address" => %from, "because" => %error);
            }
            Err(_) => {}
        }
    }
}

/// Answers a probe. Other connections are closed: their members have started, and connect again.
async fn answer(mut stream: NetStream) -> Result<(), FrameError> {
    let (read, mut write) = stream.split();
    let handshake: Option<Handshake> = FrameReader::new(read, HANDSHAKE_BYTES_MAX).message().await?;
    if handshake.is_some_and(|handshake| handshake.purpose() == Purpose::Probe) {
        let mut out = Vec::new();
        put_message(&mut out, &HandshakeReply { accepted: true, ..HandshakeReply::default() });
        put_message(&mut out, &ProbeReply::default());
        send(&mut write, &out).await?;
    }
    Ok(())
}
