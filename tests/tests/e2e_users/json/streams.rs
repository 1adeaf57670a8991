//! Streams in JSON: their lines, their heartbeats, and their end.

use super::connection::JsonConnection;
use super::{base64, code_and_certainty, join_new_pool, open_session};
use oarlock_test_cluster::{Cluster, MemberProcess, eventually};
use serde_json::json;

/// Waits until the member's metrics say that `count` calls of a method were cancelled.
async fn wait_for_cancelled(member: &MemberProcess, method: &str, count: usize) {
    let end = format!("grpc_method=\"{method}\",grpc_code=\"Canceled\"}} {count}\n");
    eventually(&format!("{method} ends with its client"), async || {
        member.http_get("/metrics").await.is_some_and(|metrics| metrics.contains(&end))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_outlives_its_request_and_ends_with_its_client() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let create = json!({ "create": { "watch_id": 1, "range": { "key": base64("k") }, "heartbeat": true } });
    let mut watch = JsonConnection::to(member).await.stream("Watch/Watch", create).await;
    assert!(watch.head.contains("x-accel-buffering: no"), "{}", watch.head);
    watch.next_with("/result/frame/created").await;
    watch.next_with("/result/frame/progress").await;
    let put = json!({ "key": base64("k"), "value": base64("v") });
    JsonConnection::to(member).await.call("Kv/Put", put).await;
    assert_eq!(watch.next_with("/result/frame/events/events/0/record/value").await, base64("v"));

    // Without heartbeats, the member must notice the end of a connection to which it writes nothing.
    let create = json!({ "create": { "watch_id": 1, "range": { "key": base64("silent") } } });
    let mut silent = JsonConnection::to(member).await.stream("Watch/Watch", create).await;
    silent.next_with("/result/frame/created").await;
    drop((watch, silent));
    wait_for_cancelled(member, "Watch", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_and_shards_are_followed_until_their_session_ends() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let mut connection = JsonConnection::to(member).await;
    let session = open_session(&mut connection).await;
    let mut claims = JsonConnection::to(member).await.stream("Locks/FollowSession", session.clone()).await;
    assert!(claims.head.contains("x-accel-buffering: no"), "{}", claims.head);
    assert_eq!(claims.next().await.expect("a line")["result"]["whole"], true);
    let claim = json!({ "session": session["session"], "request": 1 });
    let acquire = json!({ "parts": [{ "name": base64("lock"), "kind": {} }], "claim": claim });
    let acquired = connection.call("Locks/Acquire", acquire).await;
    assert_eq!(claims.next_with("/result/claims/0/token").await, acquired["result"]["granted"]["token"]);

    let instance = join_new_pool(&mut connection, "pool", &session).await;
    let mut shards = JsonConnection::to(member).await.stream("Pools/FollowMember", instance).await;
    shards.next_with("/result/shards/0/owned_epoch").await;

    connection.call("Sessions/Close", session.clone()).await;
    for mut stream in [claims, shards] {
        let error = stream.next_with("/error").await;
        assert_eq!(code_and_certainty(&error), ("SESSION_NOT_FOUND", "REJECTED"));
        assert_eq!(stream.next().await, None);
    }
    let error = connection.refused("Locks/FollowSession", session).await;
    assert_eq!(code_and_certainty(&error), ("SESSION_NOT_FOUND", "REJECTED"));

    let session = open_session(&mut connection).await;
    let instance = join_new_pool(&mut connection, "other", &session).await;
    let shards = JsonConnection::to(member).await.stream("Pools/FollowMember", instance).await;
    let claims = connection.stream("Locks/FollowSession", session).await;
    drop((claims, shards));
    wait_for_cancelled(member, "FollowSession", 1).await;
    wait_for_cancelled(member, "FollowMember", 1).await;
}
