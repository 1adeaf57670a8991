//! Queries a member, of which only the address is known, for its identity and the other members.

use super::frame::{FRAME_BYTES_MAX, FrameError, FrameReader, HANDSHAKE_BYTES_MAX};
use super::handshake::{HANDSHAKE_TIMEOUT, HandshakeError, HandshakeIdentity};
use oarlock_base::config::Url;
use oarlock_base::net::NetStream;
use oarlock_proto::unstable::peer::{ProbeReply, handshake::Purpose};
use oarlock_types::MemberId;
use std::time::{Duration, Instant};

/// Queries the member at `url`.
///
/// # Errors
/// No reply arrives in time, or the process at this address is not a member.
pub async fn probe(local: &HandshakeIdentity, url: &Url) -> Result<ProbeReply, HandshakeError> {
    let mut stream = local.dialer.dial(std::slice::from_ref(url)).await?;
    ask(local, &mut stream).await.map(|(reply, _)| reply)
}

/// Queries a member on a new connection. Also returns the duration of the handshake.
pub(super) async fn ask(
    local: &HandshakeIdentity,
    stream: &mut NetStream,
) -> Result<(ProbeReply, Duration), HandshakeError> {
    let (read, mut write) = stream.split();
    let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
    let begun = Instant::now();
    local.send_handshake(MemberId(0), Purpose::Probe, &mut reader, &mut write).await?;
    let took = begun.elapsed();
    reader.set_limit(FRAME_BYTES_MAX);
    let silent = |_| FrameError::Silent(HANDSHAKE_TIMEOUT.as_millis());
    let reply = tokio::time::timeout(HANDSHAKE_TIMEOUT, reader.message()).await.map_err(silent)??;
    Ok((reply.ok_or(HandshakeError::Closed)?, took))
}
