//! Counters of the ports that speak ZooKeeper's protocol.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Time for which a large reply is remembered.
const LARGE_REPLY_KEPT: Duration = Duration::from_secs(600);
/// Limit on the paths whose large replies are remembered.
const LARGE_REPLIES_MAX: usize = 16;

/// Packets and latencies of one connection or of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ZooKeeperTraffic {
    /// Packets received.
    pub received: u64,
    /// Packets sent.
    pub sent: u64,
    /// Requests answered.
    pub answered: u64,
    /// Sum of the latencies of these requests, in microseconds.
    pub latency_us: u64,
    /// Lowest latency, in microseconds.
    pub min_latency_us: u64,
    /// Highest latency, in microseconds.
    pub max_latency_us: u64,
}

impl ZooKeeperTraffic {
    /// Adds other traffic.
    pub fn add(&mut self, other: &Self) {
        if other.answered > 0 {
            let earlier_us = if self.answered == 0 { u64::MAX } else { self.min_latency_us };
            self.min_latency_us = earlier_us.min(other.min_latency_us);
        }
        self.received += other.received;
        self.sent += other.sent;
        self.answered += other.answered;
        self.latency_us += other.latency_us;
        self.max_latency_us = self.max_latency_us.max(other.max_latency_us);
    }

    /// Average latency in milliseconds; zero before the first reply.
    pub fn average_latency_ms(&self) -> f64 {
        self.latency_us as f64 / 1_000.0 / self.answered.max(1) as f64
    }
}

/// Counters of all ZooKeeper connections of a member.
#[derive(Debug, Default)]
pub struct ZooKeeperCounts {
    connections: AtomicU64,
    traffic: Mutex<ZooKeeperTraffic>,
    /// Size and time of the last large reply for each path.
    large_replies: Mutex<BTreeMap<String, (u64, Instant)>>,
}

impl ZooKeeperCounts {
    /// Number of open connections.
    pub fn connections(&self) -> u64 {
        self.connections.load(Relaxed)
    }

    /// Sets the number of open connections.
    pub fn set_connections(&self, connections: usize) {
        self.connections.store(connections as u64, Relaxed);
    }

    /// Traffic of all connections since the member started.
    pub fn traffic(&self) -> MutexGuard<'_, ZooKeeperTraffic> {
        self.traffic.lock().expect("no code panics while it holds the traffic")
    }

    /// Average latency in milliseconds since the member started.
    pub fn average_latency_ms(&self) -> f64 {
        self.traffic().average_latency_ms()
    }

    /// Remembers a reply that is larger than clients accept by default.
    pub fn note_large_reply(&self, path: String, bytes: u64) {
        let mut replies = self.recent_large_replies();
        if replies.len() < LARGE_REPLIES_MAX || replies.contains_key(&path) {
            replies.insert(path, (bytes, Instant::now()));
        }
    }

    /// Paths with a large reply in the last ten minutes, each with the size of the last one in bytes.
    pub fn large_replies(&self) -> Vec<(String, u64)> {
        self.recent_large_replies().iter().map(|(path, (bytes, _))| (path.clone(), *bytes)).collect()
    }

    fn recent_large_replies(&self) -> MutexGuard<'_, BTreeMap<String, (u64, Instant)>> {
        let mut replies = self.large_replies.lock().expect("no code panics while it holds the replies");
        replies.retain(|_, (_, time)| time.elapsed() < LARGE_REPLY_KEPT);
        replies
    }
}
