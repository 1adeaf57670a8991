//! Collects the facts about the local member: log, disk, certificates and connections.

use super::archives::ArchiveReports;
use super::clients::{ClientReports, trust_facts};
use super::crashes::CrashHistory;
use super::recurring::RecentFaults;
use super::{lock, millis};
use bytes::Bytes;
use futures::future::BoxFuture;
use oarlock_base::config::{AutoCompaction, Config, Url};
use oarlock_base::ledger::MemoryUse;
use oarlock_base::net::connection_limit::ConnectionLimit;
use oarlock_base::net::shutdown::ConnectionShutdown;
use oarlock_base::observe::Metrics;
use oarlock_base::observe::log::lost_lines;
use oarlock_base::observe::sync_times::SyncTotals;
use oarlock_base::tls::CertificateStore;
use oarlock_base::wall_clock::{now_ms, to_unix_ms};
use oarlock_findings::{CertificateFacts, MemberFacts};
use oarlock_node::core::agreement::StateTrust;
use oarlock_node::core::request::{MemberReply, MemberRequest, MemberStatus};
use oarlock_node::shell::handle::{Handle, MemberFreshness};
use oarlock_node::shell::lifecycle::disk_bytes;
use oarlock_node::shell::peer::PeerTransport;
use oarlock_node::shell::peer::facts::FactsSource;
use oarlock_node::shell::runtime::MemberRuntime;
use oarlock_types::{Caller, MemberId};
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

/// Time for the core's status. A core that takes longer is described by the status that it has published last.
const STATUS_TIMEOUT: Duration = Duration::from_millis(150);
/// Time without a status after which the core counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(3);
/// Number of samples, one a second, over which syncs and late heartbeats are counted. It is less than the time that a
/// finding must last, so that a single stall is no finding.
const RECENT_SAMPLES: usize = 5;
/// Number of samples over which lost lines are counted. A single loss must last long enough for an alert.
const KEPT_SAMPLES: usize = 60;
/// Length to which the path of a znode is cut, so that the facts stay small.
const PATH_CHARS_MAX: usize = 200;
/// File with an id that the kernel draws at its start. Containers on one machine share it.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Collects the facts of this member.
pub(super) struct OwnFacts {
    handle: Handle,
    metrics: Metrics,
    transport: PeerTransport,
    /// The facts that never change.
    fixed: MemberFacts,
    started: Instant,
    shutdown: ConnectionShutdown,
    crashes: CrashHistory,
    pub(super) faults: Mutex<RecentFaults>,
    /// The system's limit on memory, if it has changed since the start.
    pub(super) changed_memory_limit_bytes: Mutex<Option<u64>>,
    /// Status that the core has published last, and the time at which it was first seen.
    published: Mutex<(Arc<MemberStatus>, Instant)>,
    /// The latest samples, the oldest first.
    samples: Mutex<VecDeque<CounterSample>>,
    /// Limit on the connections of clients.
    connections: OnceLock<Arc<ConnectionLimit>>,
    /// Members that have answered the last survey.
    answering: Mutex<BTreeSet<MemberId>>,
    pub(super) archives: ArchiveReports,
    clients: ClientReports,
}

/// Values of the counters at one moment.
#[derive(Clone, Copy, Default)]
struct CounterSample {
    syncs: SyncTotals,
    late_heartbeats: u64,
    memory_shortages: u64,
    lost_log_lines: u64,
    lost_audit_lines: u64,
}

impl OwnFacts {
    pub(super) fn new(
        node: &MemberRuntime,
        config: &Config,
        shutdown: ConnectionShutdown,
        crashes: CrashHistory,
    ) -> Self {
        let addresses = &config.addresses;
        let is_peer_port_secure = config.tls.are_peers_secure && !config.tls.may_peers_be_clear;
        let peer_urls = addresses.listen_peer.iter().filter(|_| !is_peer_port_secure);
        let is_open = |url: &&Url| !url.is_secure() && !url.is_loopback();
        let fixed = MemberFacts {
            machine: std::fs::read_to_string(BOOT_ID).unwrap_or_default().trim().to_owned(),
            disk_low_bytes: config.bounds.warn_below_on(disk_bytes(&config.data_dir)),
            quota_bytes: config.emulation.quota_bytes,
            clear_text_urls: addresses
                .listen_client
                .iter()
                .chain(peer_urls)
                .filter(is_open)
                .map(Url::to_string)
                .collect(),
            has_zookeeper_port: config.zookeeper.is_on(),
            clear_text_zookeeper: config.zookeeper.clear_text_addresses(),
            anonymous_zookeeper_user: anonymous_zookeeper_user(config),
            data_dir: config.shown_data_dir(),
            memory_limit_bytes: config.memory.limit_bytes as u64,
            has_force_flag: config.force_new_cluster,
            lacks_retention: config.compaction == AutoCompaction::Off,
            file_settings: config.file_settings().collect(),
            ..MemberFacts::default()
        };
        Self {
            handle: node.handle().clone(),
            metrics: node.metrics().clone(),
            transport: node.transport().clone(),
            fixed,
            started: Instant::now(),
            shutdown,
            crashes,
            faults: Mutex::default(),
            changed_memory_limit_bytes: Mutex::default(),
            published: Mutex::new((node.handle().status_now(), Instant::now())),
            samples: Mutex::default(),
            connections: OnceLock::new(),
            answering: Mutex::default(),
            archives: ArchiveReports::default(),
            clients: ClientReports::default(),
        }
    }

    pub(super) fn count_connections(&self, limit: Arc<ConnectionLimit>) {
        self.connections.get_or_init(|| limit);
    }

    pub(super) fn set_answering(&self, members: BTreeSet<MemberId>) {
        *lock(&self.answering) = members;
    }

    /// Stores the values of the counters. Must be called once a second.
    pub(super) fn sample(&self) {
        let (sample, mut samples) = (self.counters(), lock(&self.samples));
        samples.push_back(sample);
        if samples.len() > KEPT_SAMPLES {
            samples.pop_front();
        }
    }

    fn counters(&self) -> CounterSample {
        CounterSample {
            syncs: self.metrics.sync_times.totals(),
            late_heartbeats: self.metrics.late_heartbeats.get(),
            memory_shortages: self.handle.ledger().refusals(),
            lost_log_lines: lost_lines(),
            lost_audit_lines: self.handle.audit_log().map_or(0, |audit| audit.lost_lines()),
        }
    }

    /// Returns the values of the counters a number of samples ago; zeros if the member has started since.
    fn counters_before(&self, count: usize) -> CounterSample {
        let samples = lock(&self.samples);
        samples.len().checked_sub(count).map(|index| samples[index]).unwrap_or_default()
    }

    fn largest_client(&self) -> Option<(String, u64)> {
        let client = self.handle.ledger().largest_client()?;
        let name = match client.user.as_str() {
            "" => format!("The client at {}", client.address),
            user => format!("User {user:?} at {}", client.address),
        };
        Some((name, client.bytes as u64))
    }

    pub(super) async fn status(&self) -> Arc<MemberStatus> {
        let asked = self.handle.call_as(&Caller::Server, MemberRequest::Status);
        match tokio::time::timeout(STATUS_TIMEOUT, asked).await {
            Ok(Ok(MemberReply::Status(status))) => status.into(),
            _ => self.handle.status_now(),
        }
    }

    pub(super) fn facts(&self, status: &MemberStatus) -> MemberFacts {
        let (recent, kept) = (self.counters_before(RECENT_SAMPLES), self.counters_before(KEPT_SAMPLES));
        let now = self.counters();
        let connections = self.connections.get().map(|limit| limit.usage()).unwrap_or_default();
        let answering = lock(&self.answering).clone();
        let reached = answering.into_iter().filter(|member| self.transport.is_connected(*member));
        let store = self.client_store();
        let faults = lock(&self.faults);
        MemberFacts {
            now_ms: now_ms(),
            uptime_ms: millis(self.started.elapsed()),
            is_stopping: self.shutdown.has_begun(),
            crashes: self.crashes.count(now_ms()),
            lost_leaderships: faults.lost_leaderships(),
            outages_seen: faults.outages(),
            term: status.term,
            // A member whose core is stuck neither leads nor follows.
            leader: if self.is_core_stuck() { 0 } else { status.leader.get() },
            committed: status.committed,
            applied: status.applied,
            revision: status.revision.get(),
            reaches: reached.map(MemberId::get).collect(),
            sync_us: sync_us(recent.syncs, now.syncs, self.metrics.sync_times.running_for()),
            data_bytes: status.state_bytes + status.overlay_bytes + status.log_bytes,
            state_bytes: status.space.counted_bytes,
            has_compacted_for_disk: status.space.compacted_early.is_some_and(|shortage| !shortage.is_quota),
            has_compacted_for_quota: status.space.compacted_early.is_some_and(|shortage| shortage.is_quota),
            log_bytes: status.log_bytes,
            disk_left_bytes: self.metrics.disk_left.load(Relaxed),
            largest_client: if now.memory_shortages > recent.memory_shortages {
                self.largest_client()
            } else {
                None
            },
            changed_memory_limit_bytes: *lock(&self.changed_memory_limit_bytes),
            oversized_session: status.oversized_session.map(|session| session.get()),
            is_full: status.is_full,
            are_commits_stalled: status.are_commits_stalled,
            is_behind: self.handle.freshness() == MemberFreshness::Behind,
            is_disputed: status.trust == StateTrust::Disputed,
            // Only the published status has the conflicts with callers that never reach the core.
            conflicts: self.handle.status_now().conflicts.clone(),
            halt: status.halt.clone(),
            has_wrong_records: status.has_wrong_records,
            has_damaged_log: self.metrics.has_damaged_log.load(Relaxed),
            has_damaged_table: self.metrics.has_damaged_table.load(Relaxed),
            connections: connections.open,
            connections_max: connections.limit,
            most_connections: connections.largest.map(|(address, count)| (address.to_string(), count)),
            standing_bytes: self.handle.ledger().used(MemoryUse::Standing) as u64,
            standing_bytes_max: self.handle.ledger().capacity(MemoryUse::Standing) as u64,
            late_heartbeats: now.late_heartbeats.saturating_sub(recent.late_heartbeats),
            lost_log_lines: now.lost_log_lines.saturating_sub(kept.lost_log_lines),
            lost_audit_lines: now.lost_audit_lines.saturating_sub(kept.lost_audit_lines),
            certificates: self.certificates(),
            client_certificates: store.as_ref().map(|store| self.clients.collect(store)).unwrap_or_default(),
            trust: store.as_deref().and_then(trust_facts),
            archives: self.archives.aged(),
            large_znode_replies: self.large_znode_replies(),
            ..self.fixed.clone()
        }
    }

    /// Returns true if the core has stopped publishing its status, which it does once a second.
    fn is_core_stuck(&self) -> bool {
        let (now, mut published) = (self.handle.status_now(), lock(&self.published));
        if !Arc::ptr_eq(&now, &published.0) {
            *published = (now, Instant::now());
        }
        published.1.elapsed() > STUCK_AFTER
    }

    fn large_znode_replies(&self) -> Vec<(String, u64)> {
        let mut replies = self.metrics.zookeeper.large_replies();
        for (path, _) in &mut replies {
            if let Some((end, _)) = path.char_indices().nth(PATH_CHARS_MAX) {
                path.replace_range(end.., "…");
            }
        }
        replies
    }

    /// Takes what the other members report about clients' certificates.
    pub(super) fn merge_clients<'a>(&self, others: impl Iterator<Item = &'a MemberFacts>) {
        if let Some(store) = self.client_store() {
            self.clients.merge(&store, others);
        }
    }

    fn client_store(&self) -> Option<Arc<CertificateStore>> {
        let mut shown = self.metrics.certificates.shown().into_iter();
        shown.find(|(whom, _)| *whom == "clients").map(|(_, store)| store)
    }

    fn certificates(&self) -> Vec<CertificateFacts> {
        let shown = self.metrics.certificates.shown().into_iter();
        shown
            .map(|(whom, store)| CertificateFacts {
                shown_to: whom.to_owned(),
                begins_ms: to_unix_ms(store.since()),
                ends_ms: to_unix_ms(store.until()),
                missing_hosts: store.missing_hosts(),
            })
            .collect()
    }
}

impl FactsSource for OwnFacts {
    fn encoded_facts(&self) -> BoxFuture<'_, Bytes> {
        Box::pin(async {
            let status = self.status().await;
            serde_json::to_vec(&self.facts(&status)).expect("facts have only text for keys").into()
        })
    }
}

/// Returns `--zookeeper-user` if a port accepts ZooKeeper's clients without a certificate.
fn anonymous_zookeeper_user(config: &Config) -> Option<String> {
    let zookeeper = &config.zookeeper;
    let requires_certificate = zookeeper.listen.is_empty() && config.tls.client.authorities.is_some();
    if zookeeper.is_on() && !requires_certificate { zookeeper.user.clone() } else { None }
}

/// Returns the mean time of the syncs between two totals, or the time of a running sync if that is longer.
fn sync_us(before: SyncTotals, now: SyncTotals, running: Option<Duration>) -> Option<u64> {
    let mean = (now.time - before.time).as_micros().checked_div((now.count - before.count).into());
    mean.max(running.map(|running| running.as_micros())).map(|us| u64::try_from(us).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_that_hangs_counts_before_it_ends() {
        let totals = |count, ms| SyncTotals { count, time: Duration::from_millis(ms) };
        assert_eq!(sync_us(totals(1, 900), totals(1, 900), None), None);
        assert_eq!(sync_us(totals(1, 900), totals(5, 908), Some(Duration::from_micros(7))), Some(2_000));
        assert_eq!(sync_us(totals(1, 900), totals(1, 900), Some(Duration::from_secs(3))), Some(3_000_000));
    }
}
