//! Single requests about sites, on connections of their own. Members of different timelines accept them, too.

use super::frame::{FRAME_BYTES_MAX, FrameError, FrameReader, HANDSHAKE_BYTES_MAX, put_message};
use super::handshake::{HANDSHAKE_TIMEOUT, HandshakeError, HandshakeIdentity, send};
use super::transport::TransportContext;
use oarlock_base::config::Url;
use oarlock_base::net::{ReadHalf, WriteHalf};
use oarlock_proto::unstable::peer::{SiteReply, SiteRequest, handshake::Purpose};
use oarlock_types::MemberId;

/// Sends a request to the member at these addresses, and waits for its reply. The caller sets a timeout.
///
/// # Errors
/// The member cannot be reached, or refuses the connection.
pub async fn ask_about_sites(
    local: &HandshakeIdentity,
    urls: &[Url],
    request: &SiteRequest,
) -> Result<SiteReply, HandshakeError> {
    let mut stream = local.dialer.dial(urls).await?;
    let (read, mut write) = stream.split();
    let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
    local.send_handshake(MemberId(0), Purpose::Sites, &mut reader, &mut write).await?;
    let mut out = Vec::new();
    put_message(&mut out, request);
    send(&mut write, &out).await?;
    reader.set_limit(FRAME_BYTES_MAX);
    reader.message().await?.ok_or(HandshakeError::Closed)
}

/// Reads one request, and sends the node's reply.
pub(super) async fn answer(
    shared: &TransportContext,
    reader: &mut FrameReader<ReadHalf<'_>>,
    write: &mut WriteHalf<'_>,
) -> Result<(), FrameError> {
    let silent = |_| FrameError::Silent(HANDSHAKE_TIMEOUT.as_millis());
    let request = tokio::time::timeout(HANDSHAKE_TIMEOUT, reader.message()).await.map_err(silent)??;
    let Some(request) = request else { return Ok(()) };
    let mut out = Vec::new();
    put_message(&mut out, &shared.inbox.site_request(request).await);
    Ok(send(write, &out).await?)
}
