//! Tests the answers of members to health probes while something is wrong.

use oarlock_proto::etcd::etcdserverpb as pb;
use oarlock_proto::etcd::etcdserverpb::alarm_request::AlarmAction;
use oarlock_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use oarlock_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use oarlock_test_cluster::{Cluster, MemberProcess, eventually, wait_for_value};
use serde_json::{Value, json};
use tonic::Code;

/// Returns the status and the body of an HTTP response.
async fn get(member: &MemberProcess, path: &str) -> (u16, String) {
    let answer = member.http_get(path).await.expect("an answer");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    (status, body.to_owned())
}

async fn alarm(member: &MemberProcess, action: AlarmAction, alarm: pb::AlarmType) {
    let request = pb::AlarmRequest { action: action.into(), member_id: 0, alarm: alarm.into() };
    let channel = member.channel().await.expect("it serves");
    MaintenanceClient::new(channel).alarm(request).await.expect("served");
}

async fn grant(member: &MemberProcess) -> Result<(), tonic::Status> {
    let request = pb::LeaseGrantRequest { ttl: 60, id: 0 };
    LeaseClient::new(member.channel().await?).lease_grant(request).await.map(drop)
}

/// Waits until a member has applied a change of the alarms, and returns the body of the response.
async fn wait_for_status(member: &MemberProcess, path: &str, status: u16) -> String {
    wait_for_value(async || get(member, path).await, |(found, _)| *found == status).await.1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_learn_what_stops_writes() {
    let cluster = Cluster::start(3, &[]).await;
    let [first, second, _] = &cluster.members[..] else { panic!("three members") };
    let all = "[+]data_corruption ok\n[+]leader ok\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n";
    assert_eq!(get(second, "/readyz?verbose").await, (200, all.into()));
    assert_eq!(get(second, "/readyz").await, (200, "ok\n".into()));
    let healthy: Value = serde_json::from_str(&get(second, "/health").await.1).expect("JSON");
    assert_eq!(healthy, json!({ "health": "true", "reason": "" }));

    alarm(first, AlarmAction::Activate, pb::AlarmType::Nospace).await;
    let reason: Value = serde_json::from_str(&wait_for_status(second, "/health", 503).await).expect("JSON");
    assert_eq!(reason, json!({ "health": "false", "reason": "ALARM NOSPACE" }));
    assert_eq!(get(second, "/health?exclude=NOSPACE&serializable=true").await.0, 200);
    assert_eq!(get(second, "/health?exclude=CORRUPT").await.0, 503);
    // The member must remain reachable. Otherwise, no client could free space.
    assert_eq!((get(second, "/readyz").await.0, get(second, "/livez").await.0), (200, 200));
    let refused =
        wait_for_value(async || grant(second).await, Result::is_err).await.expect_err("it was awaited");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");

    alarm(first, AlarmAction::Activate, pb::AlarmType::Corrupt).await;
    let why = wait_for_status(second, "/readyz", 503).await;
    assert!(why.contains("[-]data_corruption failed: ALARM CORRUPT\n[+]leader ok\n"), "{why}");
    assert_eq!(get(second, "/health?exclude=NOSPACE").await.0, 503);
    assert_eq!(get(second, "/health?exclude=NOSPACE&exclude=CORRUPT").await.0, 200);
    assert_eq!(get(second, "/readyz?exclude=data_corruption").await, (200, "ok\n".into()));
    assert_eq!(get(second, "/readyz/data_corruption").await.0, 503);
    assert_eq!(get(second, "/readyz/linearizable_read").await, (200, "ok\n".into()));
    assert_eq!(get(second, "/livez/serializable_read?verbose").await.0, 200);
    assert_eq!(get(second, "/livez/nonsense").await.0, 404);
    for kind in [pb::AlarmType::Nospace, pb::AlarmType::Corrupt] {
        alarm(first, AlarmAction::Deactivate, kind).await;
    }
    wait_for_status(second, "/health", 200).await;
    grant(second).await.expect("there is room again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_over_its_quota_says_so() {
    let cluster = Cluster::start(1, &["--quota-backend-bytes", "500000"]).await;
    let member = &cluster.members[0];
    let mut number = 0;
    eventually("the quota refuses a write", async || {
        number += 1;
        crate::space::put_noise(member, number).await.is_err()
    })
    .await;
    let (status, body) = get(member, "/health").await;
    assert!(status == 503 && body.contains("ALARM NOSPACE"), "{status} {body}");
    // etcd's alert compares these two metrics, and fires above 95 %. They are up to a second old.
    let used_part = async || {
        let (_, metrics) = get(member, "/metrics").await;
        let figure = |name: &str| {
            let value = metrics.lines().find_map(|line| line.strip_prefix(name)).expect("it is served");
            value.trim().parse::<f64>().expect("a number")
        };
        figure("etcd_mvcc_db_total_size_in_bytes ") / figure("etcd_server_quota_backend_bytes ")
    };
    wait_for_value(used_part, |part| *part > 0.95).await;
}
