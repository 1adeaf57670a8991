//! Counters of messages and bytes for each peer.

use oarlock_types::MemberId;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

/// Counters of the messages between this member and all others.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Includes members that have left, so that a total never decreases.
    peers: Mutex<BTreeMap<MemberId, Arc<PeerTraffic>>>,
}

/// Counters of the messages between this member and one peer.
#[derive(Debug)]
pub struct PeerTraffic {
    /// Messages sent.
    pub sent: AtomicU64,
    /// Bytes of messages sent.
    pub sent_bytes: AtomicU64,
    /// Bytes received, including snapshots.
    pub received_bytes: AtomicU64,
    /// Frames with messages that were received.
    pub(super) received_frames: AtomicU64,
    /// Messages dropped before they were sent.
    pub dropped: AtomicU64,
    /// Snapshots delivered.
    pub snapshots_sent: AtomicU64,
    /// Snapshots whose delivery failed.
    pub snapshots_failed: AtomicU64,
    /// Snapshots received completely.
    pub snapshots_received: AtomicU64,
    /// Bytes sent from snapshot files.
    pub snapshot_bytes: AtomicU64,
    /// Time until the peer replied to a probe, in seconds.
    pub round_trips: Histogram,
}

impl Default for PeerTraffic {
    fn default() -> Self {
        Self {
            sent: AtomicU64::default(),
            sent_bytes: AtomicU64::default(),
            received_bytes: AtomicU64::default(),
            received_frames: AtomicU64::default(),
            dropped: AtomicU64::default(),
            snapshots_sent: AtomicU64::default(),
            snapshots_failed: AtomicU64::default(),
            snapshots_received: AtomicU64::default(),
            snapshot_bytes: AtomicU64::default(),
            // From 0.1 milliseconds to three seconds, like in etcd.
            round_trips: Histogram::new(exponential_buckets(0.000_1, 2.0, 16)),
        }
    }
}

impl Traffic {
    /// The counters for this peer.
    pub fn with(&self, peer: MemberId) -> Arc<PeerTraffic> {
        self.lock().entry(peer).or_default().clone()
    }

    /// Returns the counters of all peers so far, by peer.
    pub fn peers(&self) -> Vec<(MemberId, Arc<PeerTraffic>)> {
        self.lock().iter().map(|(peer, exchange)| (*peer, exchange.clone())).collect()
    }

    /// Sum of a counter over all peers.
    pub fn total(&self, of: impl Fn(&PeerTraffic) -> &AtomicU64) -> u64 {
        self.lock().values().map(|exchange| of(exchange).load(Relaxed)).sum()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Arc<PeerTraffic>>> {
        self.peers.lock().expect("no code panics while it holds the peers")
    }
}
