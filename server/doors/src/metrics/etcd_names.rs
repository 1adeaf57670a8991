//! Metrics under etcd's names, for dashboards and alerts that were written for etcd.
//!
//! Only metrics that this server really measures are here, with the same meaning and labels as in etcd.

use crate::metrics::MemberMetrics;
use oarlock_base::config::Emulation;
use oarlock_base::observe::calls::Calls;
use oarlock_base::observe::process::ProcessUsage;
use oarlock_base::observe::{Metrics, counter, gauge};
use oarlock_node::core::request::RaftRole;
use oarlock_node::shell::peer::traffic::PeerTraffic;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

/// Registers all metrics with etcd's names.
pub(super) fn registry(
    metrics: &Metrics,
    calls: &Calls,
    observed: MemberMetrics,
    emulation: Emulation,
) -> Registry {
    let mut registry = Registry::default();
    for (name, help, counter) in [
        ("leader_changes_seen", "Leader changes", &metrics.leader_changes),
        ("proposals_failed", "Requests without a leader or an outcome", &metrics.failures),
        ("heartbeat_send_failures", "Heartbeats sent late", &metrics.late_heartbeats),
        ("slow_apply", "Rounds over 0.1 s", &metrics.slow_rounds),
    ] {
        registry.register(format!("etcd_server_{name}"), help, counter.clone());
    }
    let bytes = metrics.client_bytes.clone();
    let received = "Bytes read from clients";
    registry.register("etcd_network_client_grpc_received_bytes", received, bytes.received);
    let sent = "Bytes written to clients";
    registry.register("etcd_network_client_grpc_sent_bytes", sent, bytes.sent);
    let syncs = metrics.sync_seconds.clone();
    registry.register("etcd_disk_wal_fsync_duration_seconds", "Duration of log syncs", syncs);
    let flushes = metrics.flush_seconds.clone();
    registry.register("etcd_disk_backend_commit_duration_seconds", "Duration of data flushes", flushes);
    registry.register_collector(Box::new(EtcdNames { observed, emulation }));
    registry.register_collector(Box::new(calls.clone()));
    registry
}

/// Collector of values that are read at each scrape.
#[derive(Debug)]
struct EtcdNames {
    observed: MemberMetrics,
    emulation: Emulation,
}

impl Collector for EtcdNames {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.encode_status(&mut encoder)?;
        self.encode_versions(&mut encoder)?;
        self.encode_traffic(&mut encoder)?;
        let usage = ProcessUsage::now();
        gauge(&mut encoder, "process_resident_memory_bytes", "Resident memory", usage.resident_bytes)?;
        gauge(&mut encoder, "process_open_fds", "Open file descriptors", usage.open_files)?;
        let max = usage.open_files_max;
        gauge(&mut encoder, "process_max_fds", "Limit of file descriptors", max)?;
        counter(&mut encoder, "process_cpu_seconds", "CPU time", usage.cpu_seconds)
    }
}

impl EtcdNames {
    fn encode_status(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let status = self.observed.handle.status_now();
        let bytes = status.space.counted_bytes;
        for (name, help, value) in [
            ("etcd_server_has_leader", "1 if a leader is known", u64::from(status.leader.get() != 0)),
            ("etcd_server_is_leader", "1 if this member leads", u64::from(status.role == RaftRole::Leader)),
            (
                "etcd_server_is_learner",
                "1 if this member has no vote",
                u64::from(status.role == RaftRole::Learner),
            ),
            ("etcd_mvcc_db_total_size_in_bytes", "Size of the data", bytes),
            ("etcd_mvcc_db_total_size_in_use_in_bytes", "Size of the data", bytes),
            ("etcd_server_quota_backend_bytes", "Quota, or else data plus free space", self.quota(bytes)),
            (
                "etcd_server_proposals_pending",
                "Log entries not yet committed",
                status.last.saturating_sub(status.committed),
            ),
            ("etcd_debugging_mvcc_current_revision", "Current revision", status.revision.get()),
            ("etcd_debugging_mvcc_compact_revision", "Compacted revision", status.compacted.get()),
            ("etcd_debugging_mvcc_watcher_total", "Open watches", status.watches),
        ] {
            gauge(encoder, name, help, value)?;
        }
        counter(encoder, "etcd_server_proposals_committed", "Log entries committed", status.committed)?;
        counter(encoder, "etcd_server_proposals_applied", "Log entries applied", status.applied)
    }

    /// Returns the quota of the state in bytes. Without a configured quota, the free disk space is the limit, so that
    /// an alert for a state that is nearly full works in both cases.
    fn quota(&self, bytes: u64) -> u64 {
        let room = || bytes.saturating_add(self.observed.disk_left.load(Relaxed));
        self.emulation.quota_bytes.unwrap_or_else(room)
    }

    fn encode_versions(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let version = self.emulation.version;
        let node = self.observed.handle.local_member().node.to_string();
        for (name, help, label, value) in [
            ("etcd_server_version", "Emulated etcd version", "server_version", version.to_string()),
            (
                "etcd_cluster_version",
                "Emulated etcd version, without its patch number",
                "cluster_version",
                format!("{}.{}", version.major, version.minor),
            ),
            ("etcd_server_id", "Id of this member", "server_id", node),
        ] {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            let one = ConstGauge::new(1_i64);
            one.encode(metric.encode_family(&[(label, value)])?)?;
        }
        Ok(())
    }

    fn encode_traffic(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let peers = self.observed.traffic.peers();
        type Count = fn(&PeerTraffic) -> u64;
        let counts: [(&str, &str, &str, Count); 3] = [
            ("sent_bytes", "Bytes sent to a member, snapshots included", "To", |with| {
                with.sent_bytes.load(Relaxed) + with.snapshot_bytes.load(Relaxed)
            }),
            ("received_bytes", "Bytes received from a member", "From", |with| {
                with.received_bytes.load(Relaxed)
            }),
            ("sent_failures", "Failed messages to a member", "To", |with| with.dropped.load(Relaxed)),
        ];
        for (name, help, label, of) in counts {
            let name = format!("etcd_network_peer_{name}");
            let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Counter)?;
            for (peer, with) in &peers {
                ConstCounter::new(of(with)).encode(family.encode_family(&[(label, peer.to_string())])?)?;
            }
        }
        let (name, help) = ("etcd_network_peer_round_trip_time_seconds", "Round-trip time to a member");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (peer, with) in &peers {
            with.round_trips.encode(family.encode_family(&[("To", peer.to_string())])?)?;
        }
        Ok(())
    }
}
