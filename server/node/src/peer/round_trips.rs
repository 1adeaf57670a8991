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
        // A member that has missed an addition may have missed this peer's move, too.
        let all_urls = [urls.clone(), shared.other_addresses(peer, &urls).concat()].concat();
        // Failed connections are not measured. The counter of dropped messages shows them.
        let Ok(mut stream) = shared.local.dialer.dial(&all_urls).await else { continue };
        let seconds = match ask(&shared.local, &mut stream).await {
            Ok((reply, took)) => {
                shared.note_reported_members(peer, reply);
                took
            }
            // The peer accepts the connection but does not reply, which this metric should show.
            Err(HandshakeError::Frame(FrameError::Silent(_))) => HANDSHAKE_TIMEOUT,
            Err(_) => continue,
        };
        exchange.round_trips.observe(seconds.as_secs_f64());
    }
}
