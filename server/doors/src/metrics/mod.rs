//! The page `/metrics`, with the names of all metrics in one list. The counters of the hot path are in
//! `oarlock_base::observe`; all other values are read at each scrape.

mod clients;
mod etcd_names;
mod findings;
mod sites;
mod zookeeper;

use crate::diagnosis::ClusterDoctor;
use oarlock_base::config::Emulation;
use oarlock_base::observe::calls::Calls;
use oarlock_base::observe::log::lost_lines;
use oarlock_base::observe::process::ProcessUsage;
use oarlock_base::observe::zookeeper::ZooKeeperCounts;
use oarlock_base::observe::{Metrics, counter, gauge, metric_type};
use oarlock_node::core::request::{RaftRole, UpgradeBlocker};
use oarlock_node::shell::handle::Handle;
use oarlock_node::shell::peer::traffic::{PeerTraffic, Traffic};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The metrics that `/metrics` serves.
pub struct Exposition {
    registry: Registry,
    /// Metrics under etcd's names.
    etcd: Registry,
}

impl Exposition {
    /// Registers all metrics of this member.
    pub fn new(
        metrics: &Metrics,
        calls: &Calls,
        handle: Handle,
        traffic: Arc<Traffic>,
        emulation: Emulation,
    ) -> Self {
        let mut registry = Registry::with_prefix("oarlock");
        let mut counters = |name: &str, help: &str, counter: &Counter| {
            registry.register(name, help, counter.clone());
        };
        counters("requests", "Requests received", &metrics.requests);
        counters("proposals", "Writes received", &metrics.writes);
        counters("reads", "Reads received", &metrics.reads);
        counters("replies", "Replies sent", &metrics.replies);
        counters("refusals", "Errors, including clients' mistakes", &metrics.refusals);
        counters("failures", "Errors caused by the cluster, such as no leader", &metrics.failures);
        counters("watch_frames", "Messages sent to watchers", &metrics.watch_frames);
        counters("leader_changes", "Leader changes", &metrics.leader_changes);
        counters("late_heartbeats", "Heartbeats sent late", &metrics.late_heartbeats);
        counters("rounds", "Rounds of the main loop", &metrics.rounds);
        counters("slow_rounds", "Rounds over 0.1 s", &metrics.slow_rounds);
        counters("scrubs", "Checks for damaged data", &metrics.scrubs);
        counters("client_received_bytes", "Bytes read from clients", &metrics.client_bytes.received);
        counters("client_sent_bytes", "Bytes written to clients", &metrics.client_bytes.sent);
        let inputs = metrics.round_inputs.clone();
        registry.register("round_batch_size", "Requests and messages per round", inputs);
        let seconds = metrics.round_seconds.clone();
        registry.register("round_duration_seconds", "Duration of rounds", seconds);
        let seconds = metrics.sync_seconds.clone();
        registry.register("fsync_duration_seconds", "Duration of log syncs", seconds);
        let seconds = metrics.flush_seconds.clone();
        registry.register("flush_duration_seconds", "Duration of data flushes", seconds);
        metrics.discovery.register(&mut registry);
        let observed = MemberMetrics {
            handle,
            traffic,
            disk_left: metrics.disk_left.clone(),
            zookeeper: metrics.zookeeper.clone(),
        };
        registry.register_collector(Box::new(observed.clone()));
        registry.register_collector(Box::new(metrics.certificates.clone()));
        Self { registry, etcd: etcd_names::registry(metrics, calls, observed, emulation) }
    }

    /// Adds the findings about the cluster, and the facts that only `doctor` has.
    pub fn with_findings(mut self, doctor: Arc<ClusterDoctor>) -> Self {
        self.registry.register_collector(Box::new(findings::FindingMetrics(doctor)));
        self
    }

    /// Returns the metrics in the text format of OpenMetrics.
    ///
    /// # Errors
    /// Never in practice: writing to a string does not fail.
    pub fn text(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        encode_registry(&mut text, &self.registry)?;
        encode_registry(&mut text, &self.etcd)?;
        encode_eof(&mut text)?;
        Ok(text)
    }
}

/// Collector of values that are read at each scrape.
#[derive(Clone)]
pub(super) struct MemberMetrics {
    pub(super) handle: Handle,
    pub(super) traffic: Arc<Traffic>,
    pub(super) disk_left: Arc<AtomicU64>,
    zookeeper: Arc<ZooKeeperCounts>,
}

impl fmt::Debug for MemberMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observed").finish_non_exhaustive()
    }
}

impl Collector for MemberMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.encode_status(&mut encoder)?;
        self.encode_upgrade(&mut encoder)?;
        sites::encode(&self.handle.aged_site_status(), &mut encoder)?;
        zookeeper::encode(&self.handle.status_now().znodes, &self.zookeeper, &mut encoder)?;
        clients::encode(self.handle.ledger(), &mut encoder)?;
        self.encode_traffic(&mut encoder)?;
        self.encode_process(&mut encoder)
    }
}

impl MemberMetrics {
    fn encode_status(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let status = self.handle.status_now();
        let leads = u64::from(status.role == RaftRole::Leader);
        let led = u64::from(status.leader.get() != 0);
        for (name, help, value) in [
            ("is_leader", "1 if this member leads", leads),
            ("has_leader", "1 if a leader is known", led),
            ("term", "Raft term", status.term),
            ("committed_index", "Newest committed log entry", status.committed),
            ("applied_index", "Newest applied log entry", status.applied),
            ("durable_index", "Entry after which a restart replays", status.durable),
            ("first_index", "Oldest log entry", status.first),
            ("last_index", "Newest log entry", status.last),
            ("revision", "Current revision", status.revision.get()),
            ("compacted_revision", "Compacted revision", status.compacted.get()),
            ("sessions", "Sessions and leases", status.sessions),
            ("watches", "Open watches", status.watches),
            ("state_bytes", "Data on disk, with history", status.state_bytes),
            ("log_bytes", "Log on disk", status.log_bytes),
            ("overlay_bytes", "Changes not yet flushed", status.overlay_bytes),
            ("members", "Members, including learners", status.members.len() as u64),
            ("release_level", "Cluster version", status.upgrade.level.get().into()),
            ("quotas", "Configured quotas", status.quotas.count),
            ("quotas_full", "Quotas at a limit", status.quotas.full),
            ("quota_used_percent", "Usage of the fullest quota", status.quotas.most_percent),
            ("disk_left_bytes", "Free disk space", self.disk_left.load(Relaxed)),
        ] {
            gauge(encoder, name, help, value)?;
        }
        Ok(())
    }

    /// Writes one sample for each reason that blocks an upgrade, so that an alert can name the reason.
    fn encode_upgrade(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let status = self.handle.status_now();
        let metric = ConstGauge::new(1_i64);
        let help = "1 for each `member` and `reason` (`old`, `silent`, `hold`) that delays an upgrade";
        let mut family = encoder.encode_descriptor("upgrade_waits_for", help, None, metric_type(&metric))?;
        for blocker in &status.upgrade.blockers {
            let (reason, member) = match blocker {
                UpgradeBlocker::Hold { .. } => ("hold", ""),
                UpgradeBlocker::Old { name, .. } => ("old", name.as_str()),
                UpgradeBlocker::Silent { name, .. } => ("silent", name.as_str()),
            };
            metric.encode(family.encode_family(&[("reason", reason), ("member", member)])?)?;
        }
        Ok(())
    }

    fn encode_traffic(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let turned = self.handle.mailbox().refused_counts();
        for (name, help, value) in [
            ("mailbox_rejections", "Requests refused for a full queue", &turned.requests),
            ("share_rejections", "Requests refused for exceeding a tenant's share", &turned.shares),
            ("rate_rejections", "Requests refused by the rate limit", &turned.rates),
            ("mailbox_peer_drops", "Received messages dropped for a full queue", &turned.peers),
        ] {
            counter(encoder, name, help, value.load(Relaxed))?;
        }
        type Count = fn(&PeerTraffic) -> &AtomicU64;
        let totals: [(&str, &str, Count); 8] = [
            ("peer_sent_messages", "Messages sent to members", |with| &with.sent),
            ("peer_sent_bytes", "Bytes sent to members", |with| &with.sent_bytes),
            ("peer_received_bytes", "Bytes received from members", |with| &with.received_bytes),
            ("peer_dropped_messages", "Messages dropped before sending", |with| &with.dropped),
            ("snapshots_sent", "Snapshots delivered", |with| &with.snapshots_sent),
            ("snapshots_failed", "Snapshots not delivered", |with| &with.snapshots_failed),
            ("snapshots_received", "Snapshots received", |with| &with.snapshots_received),
            ("snapshot_sent_bytes", "Bytes of snapshots sent", |with| &with.snapshot_bytes),
        ];
        for (name, help, of) in totals {
            counter(encoder, name, help, self.traffic.total(of))?;
        }
        Ok(())
    }

    fn encode_process(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let usage = ProcessUsage::now();
        gauge(encoder, "process_resident_memory_bytes", "Resident memory", usage.resident_bytes)?;
        gauge(encoder, "process_open_fds", "Open file descriptors", usage.open_files)?;
        gauge(encoder, "process_max_fds", "Limit of file descriptors", usage.open_files_max)?;
        gauge(encoder, "process_threads", "Threads", usage.threads)?;
        counter(encoder, "process_cpu_seconds", "CPU time", usage.cpu_seconds)?;
        counter(encoder, "log_lost_lines", "Log lines that could not be written", lost_lines())?;
        let lost = self.handle.audit_log().map_or(0, |audit| audit.lost_lines());
        counter(encoder, "audit_lost_lines", "Lines missing from the audit log", lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_node::shell::handle::LocalMember;
    use oarlock_node::shell::mailbox::MailboxLimits;
    use oarlock_types::MemberId;

    #[test]
    fn what_dashboards_for_etcd_look_for_is_there() {
        let metrics = Metrics::default();
        metrics.leader_changes.inc();
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let emulation = Emulation { quota_bytes: Some(77), ..Emulation::default() };
        let traffic = Arc::<Traffic>::default();
        let peer = traffic.with(MemberId(0xa1));
        peer.sent_bytes.store(5, Relaxed);
        peer.snapshot_bytes.store(3, Relaxed);
        traffic.with(MemberId(0xa2)).dropped.store(6, Relaxed);
        peer.round_trips.observe(0.2);
        let text =
            Exposition::new(&metrics, &Calls::default(), handle, traffic, emulation).text().expect("text");
        for line in [
            "etcd_server_has_leader 0",
            "etcd_server_leader_changes_seen_total 1",
            "etcd_server_proposals_committed_total 0",
            "etcd_server_proposals_applied_total 0",
            "etcd_disk_wal_fsync_duration_seconds_count 0",
            "etcd_disk_backend_commit_duration_seconds_count 0",
            "etcd_mvcc_db_total_size_in_bytes 0",
            "etcd_server_quota_backend_bytes 77",
            "etcd_server_proposals_failed_total 0",
            "etcd_server_proposals_pending 0",
            "etcd_server_heartbeat_send_failures_total 0",
            "etcd_server_slow_apply_total 0",
            "etcd_network_peer_sent_bytes_total{To=\"a1\"} 8",
            "etcd_network_peer_received_bytes_total{From=\"a1\"} 0",
            "etcd_network_peer_sent_failures_total{To=\"a1\"} 0",
            "etcd_network_peer_sent_failures_total{To=\"a2\"} 6",
            "etcd_network_peer_round_trip_time_seconds_count{To=\"a1\"} 1",
            "etcd_network_peer_round_trip_time_seconds_count{To=\"a2\"} 0",
            "oarlock_peer_dropped_messages_total 6",
            "process_max_fds ",
            "etcd_server_version{server_version=\"3.6.14\"} 1",
            "process_resident_memory_bytes ",
        ] {
            assert!(text.contains(&format!("\n{line}")), "{line} is not in {text}");
        }
    }

    #[test]
    fn every_metric_is_named_after_the_program() {
        let metrics = Metrics::default();
        metrics.writes.inc_by(3);
        metrics.sync_seconds.observe(0.001);
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let text = Exposition::new(&metrics, &Calls::default(), handle, Arc::default(), Emulation::default())
            .text()
            .expect("text");
        assert!(text.contains("oarlock_proposals_total 3"), "{text}");
        assert!(text.contains("oarlock_fsync_duration_seconds_count 1"));
        assert!(text.contains("oarlock_applied_index 0"));
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        let is_known =
            |line: &str| ["oarlock_", "etcd_", "process_"].iter().any(|name| line.starts_with(name));
        assert!(samples.clone().count() > 60 && samples.clone().all(is_known));
        let mut names: Vec<&str> = samples.filter(|line| !line.contains("_bucket")).collect();
        names.iter_mut().for_each(|line| *line = line.split(' ').next().unwrap_or_default());
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "a name is given twice: {names:?}");
        assert_eq!(text.matches("# EOF").count(), 1);
    }
}
