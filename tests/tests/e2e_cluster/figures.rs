//! Checks that members have the metrics which dashboards and alerts for etcd use.
//!
//! The names, labels and thresholds come from etcd's own alerts and dashboards: `contrib/mixin` of
//! <https://github.com/etcd-io/etcd> at commit c34dc7ee0048, under the Apache License 2.0.

use oarlock_proto::etcd::etcdserverpb as pb;
use oarlock_proto::etcd::etcdserverpb::cluster_client::ClusterClient;
use oarlock_proto::etcd::etcdserverpb::kv_client::KvClient;
use oarlock_test_cluster::{Cluster, MemberProcess, wait_for_value};
use oarlock_tests::EtcdWatch;
use std::collections::BTreeMap;

/// A sample of a metric in `/metrics`.
#[derive(Debug)]
struct Sample {
    name: String,
    labels: BTreeMap<String, String>,
    value: f64,
}

impl Sample {
    fn read(line: &str) -> Self {
        let (what, value) = line.rsplit_once(' ').expect("a name and a value");
        let (name, labels) = what.split_once('{').unwrap_or((what, "}"));
        let labels = labels.trim_end_matches('}').split(',').filter_map(|label| label.split_once('='));
        let labels = labels.map(|(name, value)| (name.to_owned(), value.trim_matches('"').to_owned()));
        let value = value.parse().expect("a number");
        Self { name: name.to_owned(), labels: labels.collect(), value }
    }

    fn has(&self, labels: &[(&str, &str)]) -> bool {
        labels.iter().all(|(name, value)| self.labels.get(*name).is_some_and(|has| has == value))
    }
}

async fn samples(member: &MemberProcess) -> Vec<Sample> {
    let answer = member.http_get("/metrics").await.expect("an answer");
    let (_, text) = answer.split_once("\r\n\r\n").expect("a body");
    text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()).map(Sample::read).collect()
}

/// Returns the sum of all samples with this name and these labels. Fails if there is none.
async fn sum(member: &MemberProcess, name: &str, labels: &[(&str, &str)]) -> f64 {
    let samples = samples(member).await;
    let mut found = samples.iter().filter(|one| one.name == name && one.has(labels)).peekable();
    assert!(found.peek().is_some(), "no {name} {labels:?} in {samples:?}");
    found.map(|one| one.value).sum()
}

/// Waits until the sum of a metric fulfils the condition of an alert.
async fn wait_for_metric(
    member: &MemberProcess,
    name: &str,
    labels: &[(&str, &str)],
    holds: impl Fn(f64) -> bool,
) {
    let read = async || (name, sum(member, name, labels).await);
    wait_for_value(read, |(_, value)| holds(*value)).await;
}

async fn put(member: &MemberProcess) -> Result<(), tonic::Status> {
    let request = pb::PutRequest { key: "a".into(), value: "1".into(), ..Default::default() };
    KvClient::new(member.channel().await?).put(request).await.map(drop)
}

const UNARY: (&str, &str) = ("grpc_type", "unary");
const STREAM: (&str, &str) = ("grpc_type", "bidi_stream");
const WATCH: (&str, &str) = ("grpc_service", "etcdserverpb.Watch");
const LEASE: (&str, &str) = ("grpc_service", "etcdserverpb.Lease");

/// A metric, the labels that select its samples, and the labels by which its samples are grouped.
type Read = (&'static str, &'static [(&'static str, &'static str)], &'static [&'static str]);

/// Metrics that the mixin reads, except for `up`, which Prometheus creates itself. Each has the labels by which the
/// mixin selects, and those that it shows or by which it sums.
const READ: &[Read] = &[
    ("etcd_disk_backend_commit_duration_seconds_bucket", &[], &["le"]),
    ("etcd_disk_wal_fsync_duration_seconds_bucket", &[], &["le"]),
    ("etcd_mvcc_db_total_size_in_bytes", &[], &[]),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", &[], &[]),
    ("etcd_network_client_grpc_received_bytes_total", &[], &[]),
    ("etcd_network_client_grpc_sent_bytes_total", &[], &[]),
    ("etcd_network_peer_received_bytes_total", &[], &["From"]),
    ("etcd_network_peer_round_trip_time_seconds_bucket", &[], &["To", "le"]),
    ("etcd_network_peer_sent_bytes_total", &[], &["To"]),
    ("etcd_network_peer_sent_failures_total", &[], &["To"]),
    ("etcd_server_has_leader", &[], &[]),
    ("etcd_server_leader_changes_seen_total", &[], &[]),
    ("etcd_server_proposals_applied_total", &[], &[]),
    ("etcd_server_proposals_committed_total", &[], &[]),
    ("etcd_server_proposals_failed_total", &[], &[]),
    ("etcd_server_proposals_pending", &[], &[]),
    ("etcd_server_quota_backend_bytes", &[], &[]),
    ("grpc_server_handled_total", &[UNARY], &["grpc_service", "grpc_method", "grpc_code"]),
    ("grpc_server_handled_total", &[WATCH, STREAM], &[]),
    ("grpc_server_handled_total", &[LEASE, STREAM], &[]),
    ("grpc_server_handling_seconds_bucket", &[UNARY], &["grpc_service", "grpc_method", "le"]),
    ("grpc_server_started_total", &[UNARY], &[]),
    ("grpc_server_started_total", &[WATCH, STREAM], &[]),
    ("grpc_server_started_total", &[LEASE, STREAM], &[]),
    ("process_resident_memory_bytes", &[], &[]),
];

/// Thresholds in seconds of the alerts on quantiles. The buckets must reach beyond them, because a quantile is never
/// above the last bucket.
const THRESHOLDS: [(&str, f64); 4] = [
    ("etcd_disk_backend_commit_duration_seconds_bucket", 0.25),
    ("etcd_disk_wal_fsync_duration_seconds_bucket", 1.0),
    ("etcd_network_peer_round_trip_time_seconds_bucket", 0.15),
    ("grpc_server_handling_seconds_bucket", 0.15),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn every_figure_of_etcds_alerts_and_dashboards_is_served() {
    let cluster = Cluster::start(3, &[]).await;
    for node in &cluster.members {
        put(node).await.expect("stored");
        let samples = samples(node).await;
        for (name, selected, shown) in READ {
            let mut found = samples.iter().filter(|one| one.name == *name && one.has(selected)).peekable();
            assert!(found.peek().is_some(), "no {name} {selected:?} in {samples:?}");
            for one in found {
                assert!(shown.iter().all(|label| one.labels.contains_key(*label)), "{one:?} lacks {shown:?}");
            }
        }
        for (name, threshold) in THRESHOLDS {
            let bounds = samples.iter().filter(|one| one.name == name).map(|one| &one.labels["le"]);
            let bounds: Vec<f64> = bounds.filter_map(|bound| bound.parse().ok()).collect();
            let is_finite = |bound: &&f64| bound.is_finite();
            assert!(bounds.iter().filter(is_finite).any(|bound| *bound > threshold), "{name}: {bounds:?}");
            assert!(bounds.iter().any(|bound| *bound < threshold), "{name}: {bounds:?}");
        }
    }
    let node = &cluster.members[cluster.leader().await];
    let others = cluster.list_members(0).await.into_iter().filter(|member| member.name != node.name());
    for other in others {
        let to = format!("{:x}", other.id);
        assert!(sum(node, "etcd_network_peer_sent_bytes_total", &[("To", &to)]).await > 0.0);
        assert!(sum(node, "etcd_network_peer_received_bytes_total", &[("From", &to)]).await > 0.0);
        // Members measure this metric every few seconds.
        let name = "etcd_network_peer_round_trip_time_seconds_count";
        wait_for_metric(node, name, &[("To", &to)], |count| count > 0.0).await;
    }
}

/// `probes.rs` tests the alerts about disk space, and the tests of round trips the alert about slow members.
/// `etcdDatabaseHighFragmentationRatio` is never true, because space is reclaimed without defragmentation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn what_goes_wrong_moves_what_alerts_read() {
    let mut cluster = Cluster::start(3, &[]).await;
    let (leader, gone) = (cluster.leader().await, cluster.follower().await);
    let last = 3 - leader - gone;
    let id =
        cluster.members[gone].status().await.and_then(|status| status.header).expect("it serves").member_id;
    let gone_id = format!("{id:x}");

    // Alert etcdMembersDown
    cluster.members[gone].kill();
    let (failures, to_it) = ("etcd_network_peer_sent_failures_total", [("To", gone_id.as_str())]);
    let before = sum(&cluster.members[leader], failures, &to_it).await;
    wait_for_metric(&cluster.members[leader], failures, &to_it, |count| count > before + 5.0).await;

    // Alert etcdHighNumberOfLeaderChanges
    let changes = "etcd_server_leader_changes_seen_total";
    let before = sum(&cluster.members[last], changes, &[]).await;
    cluster.lead(last).await;
    wait_for_metric(&cluster.members[last], changes, &[], |count| count > before).await;

    // Alerts etcdNoLeader, etcdHighNumberOfFailedProposals, etcdHighNumberOfFailedGRPCRequests, etcdGRPCRequestsSlow
    cluster.members[last].kill();
    let member = &cluster.members[leader];
    wait_for_metric(member, "etcd_server_has_leader", &[], |has| has == 0.0).await;
    let failed = sum(member, "etcd_server_proposals_failed_total", &[]).await;
    let refused = put(member).await.expect_err("nobody leads");
    assert!(sum(member, "etcd_server_proposals_failed_total", &[]).await > failed);
    let method = [UNARY, ("grpc_service", "etcdserverpb.KV"), ("grpc_method", "Put")];
    let failures = ["Unavailable", "DeadlineExceeded"].map(|code| ("grpc_code", code));
    let code = failures.into_iter().find(|(_, code)| *code == format!("{:?}", refused.code()));
    let code = code.unwrap_or_else(|| panic!("the alert does not count {refused}"));
    assert!(sum(member, "grpc_server_handled_total", &[&method[..], &[code]].concat()).await > 0.0);
    let all = sum(member, "grpc_server_handling_seconds_count", &method).await;
    let quick = [&method[..], &[("le", "0.1")]].concat();
    assert!(sum(member, "grpc_server_handling_seconds_bucket", &quick).await < all, "it waited for a leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn figures_without_an_alert_are_there_too() {
    let cluster = Cluster::start(3, &[]).await;
    let member = &cluster.members[cluster.leader().await];
    put(member).await.expect("stored");
    for name in ["etcd_server_quota_backend_bytes", "process_max_fds"] {
        assert!(sum(member, name, &[]).await > 0.0, "{name}");
    }
    for name in ["etcd_server_heartbeat_send_failures_total", "etcd_server_slow_apply_total"] {
        assert!(sum(member, name, &[]).await >= 0.0, "{name}");
    }
    let quota = sum(member, "etcd_server_quota_backend_bytes", &[]).await;
    assert!(quota > sum(member, "etcd_mvcc_db_total_size_in_bytes", &[]).await);

    // One call that goes through the router, and one stream that stays open.
    let members = ClusterClient::new(member.channel().await.expect("it serves"));
    members.clone().member_list(pb::MemberListRequest::default()).await.expect("served");
    let mut stream = EtcdWatch::open(member).await.expect("it opens");
    stream.created(pb::WatchCreateRequest { key: "a".into(), ..Default::default() }).await;
    let list = [UNARY, ("grpc_service", "etcdserverpb.Cluster"), ("grpc_method", "MemberList")];
    assert_eq!(
        sum(member, "grpc_server_handled_total", &[&list[..], &[("grpc_code", "OK")]].concat()).await,
        1.0
    );
    assert_eq!(sum(member, "grpc_server_started_total", &[WATCH, STREAM]).await, 1.0);
    assert_eq!(sum(member, "grpc_server_handled_total", &[WATCH, STREAM]).await, 0.0);
}
