//! Locks and elections: their holders, their tokens and their queues.

use super::{KEY, ask, begin, describe, fencing_token, send, wait_for_queue};
use base64::prelude::{BASE64_STANDARD, Engine};
use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, NEVER, Oarlock, eventually, finished, stays_pending};
use serde_json::{Value, json};
use std::pin::pin;
use std::time::Duration;

/// Exit code of `oarlock lock --try` for a lock that is taken.
const TAKEN: i32 = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_that_of_the_command_line() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let oarlock = Oarlock::new(&cluster.endpoints());

    let granted = ask(member, "POST /v1/locks/jobs/a?ttl=1h&value=host+7&lock_delay=2s").await;
    let token = granted.ok();
    assert_eq!(granted.header("oarlock-ttl-ms"), "3600000");
    assert_eq!(granted.header("oarlock-fencing-token"), fencing_token(&token).to_string());
    assert_eq!(describe(member, "jobs/a").await["holders"][0]["lock_delay_ms"], "2000");
    oarlock.fails(TAKEN, &["lock", "--try", "jobs/a", "--", "true"]);
    assert!(oarlock.text(&["lock", "why", "jobs/a"]).contains("host 7"));
    oarlock.text(&["put", "/k", "v", "--guard", &format!("lock:jobs/a={}", fencing_token(&token))]);

    // Nobody else gets 200, whatever they send.
    assert!(ask(member, "POST /v1/locks/jobs/a").await.refused(409, "taken").contains("?wait="));
    ask(member, "POST /v1/locks/jobs/a?wait=50ms").await.refused(409, "taken");
    ask(member, "POST /v1/elections/jobs/a").await.refused(409, "refused");
    assert!(ask(member, "GET /v1/locks/jobs/a").await.refused(405, "wrong_method").contains("POST"));
    for query in ["", "token=", "ttl=5s", &format!("token={}", fencing_token(&token))] {
        for method in ["PUT", "DELETE"] {
            ask(member, &format!("{method} /v1/locks/jobs/a?{query}")).await.refused(400, "bad_request");
        }
    }
    for query in ["ttl=0", "ttl=25h", "wait=true", "priority=1", &format!("token={token}")] {
        ask(member, &format!("POST /v1/locks/b?{query}")).await.refused(400, "bad_request");
    }
    send(member, "POST /v1/locks/b", "", "ttl=1h").await.refused(400, "bad_request");

    // The lock goes from HTTP to the library, and back.
    let client = Client::connect(cluster.endpoints()).await.expect("a member answers");
    let session = client.session().timeout(NEVER).open().await.expect("it opens");
    let native = session.mutex("jobs/a").enqueue().await.expect("it waits");
    let waiting = begin(member, "POST /v1/locks/jobs/a?wait=1h&ttl=1h", "", "").await;
    wait_for_queue(member, "jobs/a", 2).await;
    assert_eq!(ask(member, &format!("PUT /v1/locks/jobs/a?token={token}")).await.ok(), token);
    ask(member, &format!("DELETE /v1/locks/jobs/a?token={token}")).await.ok();
    finished("the grant", native.granted()).await.expect("its turn").release().await.expect("held");
    let next = waiting.response().await.ok();
    assert!(fencing_token(&next) > fencing_token(&token));

    // The old token has no effect on the new holder, and a repeated release succeeds.
    ask(member, &format!("PUT /v1/locks/jobs/a?token={token}")).await.refused(410, "lost");
    ask(member, &format!("DELETE /v1/locks/jobs/a?token={token}")).await.ok();
    ask(member, &format!("PUT /v1/locks/jobs/a?token={next}")).await.ok();
    ask(member, &format!("DELETE /v1/locks/jobs/a?token={next}")).await.ok();
    eventually("only the library's session is left", async || {
        let listed = send(member, "POST /v1/api/Sessions/List", "", "{}").await.ok();
        serde_json::from_str::<Value>(&listed).expect("JSON")["sessions"].as_array().map(Vec::len) == Some(1)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_expires_without_renewals() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];

    let token = ask(member, "POST /v1/locks/a?ttl=2s").await.ok();
    ask(member, "POST /v1/locks/a?wait=1h").await.ok();
    ask(member, &format!("PUT /v1/locks/a?token={token}")).await.refused(410, "lost");
    ask(member, &format!("DELETE /v1/locks/a?token={token}")).await.refused(410, "lost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn waiting_and_renewing_outlast_the_time_to_live() {
    const TTL: Duration = Duration::from_secs(5);
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let request = format!("POST /v1/locks/a?wait=1h&ttl={}", TTL.as_secs());

    let token = ask(member, &request).await.ok();
    let mut waiting = pin!(ask(member, &request));
    for _ in 0..20 {
        assert!(stays_pending(TTL / 10, &mut waiting).await);
        ask(member, &format!("PUT /v1/locks/a?token={token}")).await.ok();
    }
    ask(member, &format!("DELETE /v1/locks/a?token={token}")).await.ok();
    waiting.await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_ends_leaves_the_queue() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    ask(member, "POST /v1/locks/a?ttl=1h").await.ok();

    for headers in ["", KEY] {
        let abandoned = begin(member, "POST /v1/locks/a?wait=1h&ttl=1h", headers, "").await;
        wait_for_queue(member, "a", 1).await;
        drop(abandoned);
        wait_for_queue(member, "a", 0).await;

        send(member, "POST /v1/locks/a?wait=50ms&ttl=1h", headers, "").await.refused(409, "taken");
        assert!(describe(member, "a").await["queue"].as_array().is_none_or(Vec::is_empty));

        // A request that an operator has removed does not come back.
        let revoked = begin(member, "POST /v1/locks/a?wait=1h&ttl=1h", headers, "").await;
        let claim = &wait_for_queue(member, "a", 1).await[0]["claim"];
        let revoke = json!({ "name": BASE64_STANDARD.encode("a"), "claim": claim }).to_string();
        send(member, "POST /v1/api/Locks/Revoke", "", &revoke).await.ok();
        assert!(revoked.response().await.refused(410, "lost").contains("no longer wait"));
    }
    send(member, "POST /v1/locks/a?wait=1h&ttl=1h", KEY, "").await.refused(410, "lost");
}

/// `curl --retry` repeats a request after this status, but not after a closed connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_stops_answers_its_waiting_requests() {
    let mut cluster = Cluster::start(1, &[]).await;
    let member = &mut cluster.members[0];
    ask(member, "POST /v1/locks/a?ttl=1h").await.ok();
    let waiting = begin(member, "POST /v1/locks/a?wait=1h", KEY, "").await;
    wait_for_queue(member, "a", 1).await;

    assert!(member.stop().await);
    waiting.response().await.refused(503, "unavailable");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_works_only_for_its_own_lock() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];

    // A native session whose secret is known holds the lock, under the request number that HTTP uses.
    let open = json!({ "id": 7, "timeout_ms": 3_600_000, "secret": BASE64_STANDARD.encode([1; 16]) });
    send(member, "POST /v1/api/Sessions/Open", "", &open.to_string()).await.ok();
    let acquire = r#"{"parts":[{"name":"YQ==","kind":{"kind":"MUTEX"}}],"claim":{"session":7,"request":1}}"#;
    send(member, "POST /v1/api/Locks/Acquire", "", acquire).await.ok();
    let native = describe(member, "a").await;
    let revision = native["summary"]["created"].as_str().expect("a number in a string");
    send(member, "POST /v3/lease/grant", "", r#"{"ID":8,"TTL":3600}"#).await.ok();
    let of_b = ask(member, "POST /v1/locks/b?ttl=1h").await.ok();

    let of_native = format!("{revision}-7-{}", "01".repeat(16));
    let of_lease = format!("{revision}-8-{}", "00".repeat(16));
    for token in [&of_native, &of_lease, &of_b] {
        for method in ["PUT", "DELETE"] {
            ask(member, &format!("{method} /v1/locks/a?token={token}")).await.refused(403, "denied");
        }
    }
    assert_eq!(describe(member, "a").await, native);

    // Locks and elections share their names, but not their tokens.
    let of_e = ask(member, "POST /v1/elections/e?ttl=1h").await.ok();
    for method in ["PUT", "DELETE"] {
        ask(member, &format!("{method} /v1/elections/b?token={of_b}")).await.refused(403, "denied");
        ask(member, &format!("{method} /v1/locks/e?token={of_e}")).await.refused(403, "denied");
    }

    // The other way round, a lock's token is no proof for its session.
    let [_, session, secret] = of_b.split('-').collect::<Vec<_>>()[..] else { panic!("{of_b}") };
    let proof = format!("oarlock-session: {session}\r\noarlock-secret: {secret}\r\n");
    send(member, "DELETE /v1/services/web/1", &proof, "").await.refused(403, "denied");
    ask(member, &format!("PUT /v1/locks/b?token={of_b}")).await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_needs_the_holders_login_and_permission() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let member = &cluster.members[0];
    let oarlock = Oarlock::new(&cluster.endpoints());
    let file = cluster.directory().join("password").display().to_string();
    std::fs::write(&file, "correct horse").expect("the test's directory is writable");
    oarlock.text(&["auth", "add-role", "jobs"]);
    oarlock.text(&["auth", "grant", "jobs", "readwrite", "a", "--kind", "lock"]);
    for (user, role) in [("root", "root"), ("anna", "jobs"), ("bob", "jobs")] {
        oarlock.text(&["auth", "add", user, "--role", role, "--new-password-file", &file]);
    }
    oarlock.text(&["auth", "enable"]);
    let log_in = async |user: &str| {
        let login = json!({ "name": user, "password": "correct horse" }).to_string();
        let reply = send(member, "POST /v1/api/Auth/Login", "", &login).await.ok();
        let reply: Value = serde_json::from_str(&reply).expect("JSON");
        format!("authorization: Bearer {}\r\n", reply["token"].as_str().expect("a token"))
    };
    let (root, anna, bob) = (log_in("root").await, log_in("anna").await, log_in("bob").await);

    let basic = send(member, "POST /v1/locks/a", "authorization: Basic YTpi\r\n", "").await;
    assert!(basic.refused(401, "unauthenticated").contains("/v1/api/Auth/Login"));

    let token = send(member, "POST /v1/locks/a?ttl=1h", &anna, "").await.ok();
    for method in ["PUT", "DELETE"] {
        let foreign = send(member, &format!("{method} /v1/locks/a?token={token}"), &bob, "").await;
        assert!(foreign.refused(403, "denied").contains("oarlock lock revoke"), "{foreign:?}");
    }

    let renewal = format!("PUT /v1/locks/a?token={token}");
    send(member, &renewal, &anna, "").await.ok();
    send(member, "POST /v3/auth/user/revoke", &root, r#"{"name":"anna","role":"jobs"}"#).await.ok();
    assert!(send(member, &renewal, &anna, "").await.refused(403, "denied").contains("may not write"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_is_that_of_the_library() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let campaign = async |query: &str| {
        begin(member, &format!("POST /v1/elections/e?ttl=1h&wait=1h&{query}"), "", "").await
    };
    let leader = async || ask(member, "GET /v1/leaders/e?consistency=linearizable").await.ok();

    let first = campaign("value=first").await.response().await.ok();
    let _low = campaign("value=low").await;
    wait_for_queue(member, "e", 1).await;
    let high = campaign("value=high&priority=5").await;
    wait_for_queue(member, "e", 2).await;
    assert!(leader().await.contains("first"));
    ask(member, &format!("DELETE /v1/elections/e?token={first}")).await.ok();
    let high = high.response().await.ok();
    assert!(leader().await.contains("high"));
    ask(member, &format!("PUT /v1/kv/k?guard=election:e={high}")).await.ok();

    // A preempted leader hears of it with its next renewal, and is no candidate afterwards.
    let client = Client::connect(cluster.endpoints()).await.expect("a member answers");
    let session = client.session().timeout(NEVER).open().await.expect("it opens");
    let preempting = session.election("e").campaign("native").priority(9).preempt();
    let _leadership = finished("the election", preempting).await.expect("it has the highest priority");
    wait_for_queue(member, "e", 2).await;
    ask(member, &format!("PUT /v1/elections/e?token={high}")).await.refused(410, "lost");
    wait_for_queue(member, "e", 1).await;
}
