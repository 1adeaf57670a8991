//! Requests for a lock that are repeated with their `Idempotency-Key`, as `curl --retry` does.

use super::{KEY, OTHER_KEY, ask, begin, describe, fencing_token, send, wait_for_queue};
use oarlock_test_cluster::{Cluster, MemberProcess, wait_for_value};
use serde_json::json;

const TRY: &str = "POST /v1/locks/a?ttl=1h";
const WAIT: &str = "POST /v1/locks/a?ttl=1h&wait=1h";

async fn release(member: &MemberProcess, token: &str) {
    send_until_served(member, &format!("DELETE /v1/locks/a?token={token}"), "").await;
}

/// Repeats a request while its error is temporary, and returns the body of its success.
async fn send_until_served(member: &MemberProcess, request: &str, headers: &str) -> String {
    let attempt = async || send(member, request, headers, "").await;
    wait_for_value(attempt, |response| ![503, 504].contains(&response.status)).await.ok()
}

/// Returns the memory of a member's connections and acquisitions, which includes the connection that asks.
async fn standing_bytes(member: &MemberProcess) -> u64 {
    let metrics = ask(member, "GET /metrics").await.ok();
    let bytes =
        metrics.lines().find_map(|line| line.strip_prefix("oarlock_client_memory_bytes{use=\"standing\"} "));
    bytes.and_then(|bytes| bytes.parse().ok()).expect("the metric")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repetition_never_gets_a_grant_that_has_ended() {
    let cluster = Cluster::start(1, &[]).await;
    cluster.wait_risen().await;
    let member = &cluster.members[0];

    let first = send(member, TRY, KEY, "").await.ok();
    assert_eq!(send(member, WAIT, KEY, "").await.ok(), first);
    send(member, "POST /v1/locks/a?ttl=2h", KEY, "").await.refused(422, "key_reused");
    send(member, TRY, OTHER_KEY, "").await.refused(409, "taken");
    release(member, &first).await;
    send(member, TRY, KEY, "").await.refused(410, "lost");

    // A key that was refused may try again.
    let revoked = send(member, TRY, OTHER_KEY, "").await.ok();
    let revoke = json!({ "name": "YQ==", "claim": describe(member, "a").await["holders"][0]["claim"] });
    send(member, "POST /v1/api/Locks/Revoke", "", &revoke.to_string()).await.ok();
    ask(member, &format!("PUT /v1/locks/a?token={revoked}")).await.refused(410, "lost");

    for request in [TRY, WAIT] {
        send(member, request, OTHER_KEY, "").await.refused(410, "lost");
    }
    ask(member, &format!("DELETE /v1/locks/a?token={revoked}")).await.refused(410, "lost");
    ask(member, TRY).await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repetition_keeps_its_place_when_its_member_stops() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let held = send_until_served(&cluster.members[leader], TRY, "").await;
    let waiting = begin(&cluster.members[follower], WAIT, KEY, "").await;
    let place = wait_for_queue(&cluster.members[leader], "a", 1).await;

    assert!(cluster.members[follower].stop().await);
    waiting.response().await.refused(503, "unavailable");
    let member = &cluster.members[leader];
    assert_eq!(describe(member, "a").await["queue"], json!(place));
    tokio::join!(send_until_served(member, WAIT, KEY), release(member, &held));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_grant_is_returned_between_a_release_and_the_end_of_its_session() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let token = send(member, TRY, KEY, "").await.ok();

    // This is the first step of a `DELETE`, whose member may close the session at any later time.
    let claim = describe(member, "a").await["holders"][0]["claim"].take();
    let number = fencing_token(&token);
    let request = json!({ "session": claim["session"], "sequence": number, "acked_up_to": number - 1 });
    let held = json!({ "name": "YQ==", "claim": claim, "token": number });
    let first_step = json!({ "holds": [held], "options": { "request": request } });
    send(member, "POST /v1/api/Locks/Release", "", &first_step.to_string()).await.ok();

    send(member, TRY, KEY, "").await.refused(410, "lost");
    ask(member, TRY).await.ok();
    release(member, &token).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repetition_keeps_its_grant_and_its_place_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let held = send_until_served(&cluster.members[leader], TRY, KEY).await;
    let _lost = begin(&cluster.members[leader], WAIT, OTHER_KEY, "").await;
    let other = (leader + 1) % 3;
    let place = wait_for_queue(&cluster.members[other], "a", 1).await;

    cluster.members[leader].kill();
    let member = &cluster.members[other];
    assert_eq!(send_until_served(member, TRY, KEY).await, held);
    assert_eq!(wait_for_queue(member, "a", 1).await, place);

    // A second claim would wait behind the first one for an hour.
    let (next, ()) = tokio::join!(send_until_served(member, WAIT, OTHER_KEY), release(member, &held));
    assert_eq!(next.split('-').nth(1), place[0]["claim"]["session"].as_str());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repetition_queues_again_after_the_clean_up_of_the_first_request() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let held = ask(member, TRY).await.ok();

    let repetition = begin(member, WAIT, KEY, "").await;
    let before = wait_for_queue(member, "a", 1).await;
    send(member, "POST /v1/locks/a?ttl=1h&wait=50ms", KEY, "").await.refused(409, "taken");
    let after = wait_for_queue(member, "a", 1).await;
    assert_ne!(before[0]["ticket"], after[0]["ticket"]);

    release(member, &held).await;
    repetition.response().await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_clean_up_does_not_release_the_grant_of_the_repetition() {
    let cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let (healthy, slow) = (&cluster.members[leader], &cluster.members[(leader + 1) % 3]);
    let held = send_until_served(healthy, TRY, "").await;
    let idle_bytes = standing_bytes(slow).await;

    let abandoned = begin(slow, WAIT, KEY, "").await;
    wait_for_queue(healthy, "a", 1).await;
    slow.pause();
    drop(abandoned);
    let (token, ()) = tokio::join!(send_until_served(healthy, WAIT, KEY), release(healthy, &held));

    // An acquisition is charged to its client until it has cleaned up.
    slow.resume();
    wait_for_value(async || standing_bytes(slow).await, |bytes| *bytes <= idle_bytes).await;
    assert_eq!(send_until_served(healthy, &format!("PUT /v1/locks/a?token={token}"), "").await, token);
}
