//! Measures how long a peer takes to reply. Each measurement uses a separate connection, so that it includes the
//! network and the peer's process, but no waiting messages. The replies also name members whose addition this one
//! has missed.

use super::handshake::{HANDSHAKE_TIMEOUT, HandshakeError};
use super::probe::ask;
use super::transport::TransportContext;
use super::{frame::FrameError, traffic::PeerTraffic};
use oarlock_base::config::Url;
use oarlock_types::MemberId;
use std::sync::Arc;
use std::time::Duration;

/// Maximum pause between two measurements.
const PAUSE: Duration = Duration::from_secs(5);

/// Measures until its task ends.
pub(super) async fn measure(
    shared: Arc<TransportContext>,
    peer: MemberId,
    urls: Vec<Url>,
    exchange: Arc<PeerTraffic>,
) {
    loop {
        tokio::time::sleep(PAUSE.mul_f64(rand::random_range(0.5..1.0))).await;
        // A member that has missed an addition may have missed this peer's move, too. Another process may have the old
        // address by now, so a connection is not enough.
        for address in [vec![urls.clone()], shared.other_addresses(peer, &urls)].concat() {
            if let Some(took) = probe(&shared, peer, &address).await {
                exchange.round_trips.observe(took.as_secs_f64());
                break;
            }
        }
    }
}

/// Asks a peer for its members, and returns the time of the round trip; `None` if the peer is not at this address.
async fn probe(shared: &TransportContext, peer: MemberId, address: &[Url]) -> Option<Duration> {
    // Failed connections are not measured. The counter of dropped messages shows them.
    let mut stream = shared.local.dialer.dial(address).await.ok()?;
    match ask(&shared.local, &mut stream).await {
        Ok((reply, took)) if reply.cluster_id == shared.local.cluster_id && reply.member_id == peer.get() => {
            shared.note_reported_members(peer, reply);
            Some(took)
        }
        // The peer accepts the connection but does not reply, which this metric should show.
        Err(HandshakeError::Frame(FrameError::Silent(_))) => Some(HANDSHAKE_TIMEOUT),
        Ok(_) | Err(_) => None,
    }
}
