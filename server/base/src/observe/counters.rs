//! Counters that the server's code updates, and functions that show numbers to Prometheus.
//!
//! `server/node` counts refused requests: the mailbox those that it does not accept, and `CoreLoop::dispatch` all others.

use super::certificates::CertificateMetrics;
use super::counted::ClientBytes;
use super::discovery::DiscoveryCounts;
use super::sync_times::SyncTimes;
use super::zookeeper::ZooKeeperCounts;
use prometheus_client::encoding::{DescriptorEncoder, EncodeCounterValue, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// Counters of a member.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Requests received, of every kind.
    pub requests: Counter,
    /// Writes among the requests.
    pub writes: Counter,
    /// Reads among the requests.
    pub reads: Counter,
    /// Replies sent.
    pub replies: Counter,
    /// Replies that are refusals.
    pub refusals: Counter,
    /// Requests without a leader, requests that were not proposed, and writes with an unknown outcome.
    pub failures: Counter,
    /// Watch frames passed to connections.
    pub watch_frames: Counter,
    /// Changes of leader seen by this member.
    pub leader_changes: Counter,
    /// Ticks that were late by more than a tick while this member was leader, so that its heartbeats were late, too.
    pub late_heartbeats: Counter,
    /// Turns of the node's loop.
    pub rounds: Counter,
    /// Turns that took more than a tenth of a second.
    pub slow_rounds: Counter,
    /// Complete reads of the state, in search of damage.
    pub scrubs: Counter,
    /// Requests and peer messages handled in one turn.
    pub round_inputs: Histogram,
    /// Duration of a turn in seconds, including the sync of the log. Other work on the node's thread waits for that
    /// long.
    pub round_seconds: Histogram,
    /// Duration of a sync of the log in seconds.
    pub sync_seconds: Histogram,
    /// Measures the syncs of the log, for `sync_seconds` and for the finding about a slow disk.
    pub sync_times: SyncTimes,
    /// Duration of a flush of the state in seconds.
    pub flush_seconds: Histogram,
    /// Bytes in client connections.
    pub client_bytes: ClientBytes,
    /// Free disk space in bytes, updated from time to time.
    pub disk_left: Arc<AtomicU64>,
    /// True while a file of the log is known to be damaged.
    pub has_damaged_log: Arc<AtomicBool>,
    /// True while a table of the state is known to be damaged.
    pub has_damaged_table: Arc<AtomicBool>,
    /// Counters of service discovery.
    pub discovery: DiscoveryCounts,
    /// Counters of ZooKeeper's connections.
    pub zookeeper: Arc<ZooKeeperCounts>,
    /// Expiry of the certificates that are in use.
    pub certificates: CertificateMetrics,
}

impl Default for Metrics {
    fn default() -> Self {
        let sync_seconds = Histogram::new(exponential_buckets(0.000_05, 2.0, 16));
        Self {
            requests: Counter::default(),
            writes: Counter::default(),
            reads: Counter::default(),
            replies: Counter::default(),
            refusals: Counter::default(),
            failures: Counter::default(),
            watch_frames: Counter::default(),
            leader_changes: Counter::default(),
            late_heartbeats: Counter::default(),
            rounds: Counter::default(),
            slow_rounds: Counter::default(),
            scrubs: Counter::default(),
            round_inputs: Histogram::new(exponential_buckets(1.0, 4.0, 9)),
            round_seconds: Histogram::new(exponential_buckets(0.000_05, 2.0, 16)),
            sync_times: SyncTimes::new(sync_seconds.clone()),
            sync_seconds,
            flush_seconds: Histogram::new(exponential_buckets(0.001, 2.0, 14)),
            client_bytes: ClientBytes::default(),
            disk_left: Arc::default(),
            has_damaged_log: Arc::default(),
            has_damaged_table: Arc::default(),
            discovery: DiscoveryCounts::default(),
            zookeeper: Arc::default(),
            certificates: CertificateMetrics::default(),
        }
    }
}

/// Encodes a number that can rise and fall.
///
/// # Errors
/// Never fails in practice, because writing to a string does not.
pub fn gauge(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> fmt::Result {
    // Only "unlimited" is above 2^63; a gauge shows it as its largest number.
    let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
    metric.encode(encoder.encode_descriptor(name, help, None, metric_type(&metric))?)
}

/// Encodes a number that only rises. The encoder appends `_total` to its name.
///
/// # Errors
/// Never fails in practice, because writing to a string does not.
pub fn counter<N: EncodeCounterValue + Copy + fmt::Debug>(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    value: N,
) -> fmt::Result {
    let metric = ConstCounter::new(value);
    metric.encode(encoder.encode_descriptor(name, help, None, metric_type(&metric))?)
}

/// Returns the type of a metric, for its descriptor.
pub fn metric_type(metric: &impl EncodeMetric) -> prometheus_client::metrics::MetricType {
    metric.metric_type()
}
