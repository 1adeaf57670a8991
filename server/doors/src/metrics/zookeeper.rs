//! Metrics of znodes and of ZooKeeper's clients. After the prefix, they have the names that ZooKeeper gives them.

use oarlock_base::observe::zookeeper::ZooKeeperCounts;
use oarlock_base::observe::{gauge, metric_type};
use oarlock_node::core::request::ZnodeStatus;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;

/// Writes the size of the tree, and this member's watches, connections and latency.
pub(super) fn encode(
    status: &ZnodeStatus,
    counts: &ZooKeeperCounts,
    encoder: &mut DescriptorEncoder,
) -> fmt::Result {
    for (name, help, value) in [
        ("zookeeper_znode_count", "Znodes", status.totals.znodes),
        ("zookeeper_ephemerals_count", "Ephemeral znodes", status.totals.ephemerals),
        ("zookeeper_approximate_data_size", "Bytes of all paths and data", status.totals.bytes),
        ("zookeeper_watch_count", "Watches of znodes on this member", status.watches),
        ("zookeeper_num_alive_connections", "Open connections", counts.connections()),
    ] {
        gauge(encoder, name, help, value)?;
    }
    let latency = ConstGauge::new(counts.average_latency_ms());
    let help = "Average milliseconds per request since the start";
    latency.encode(encoder.encode_descriptor("zookeeper_avg_latency", help, None, metric_type(&latency))?)
}
