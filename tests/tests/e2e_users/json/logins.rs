//! `Auth.Login`, and the errors that ask for a new login.

use super::connection::JsonConnection;
use super::{base64, code_and_certainty, join_new_pool, open_session};
use crate::scene::Operator;
use oarlock_test_cluster::{Cluster, Oarlock};
use serde_json::{Value, json};

async fn start_member() -> Cluster {
    Cluster::start(1, &["--bcrypt-cost=4"]).await
}

/// Checks that an `oarlock.v1.Error` denies the permission, and returns whether it asks for a login.
fn needs_login(error: &Value) -> bool {
    assert_eq!(error["code"], "PERMISSION_DENIED", "{error}");
    error["needs_login"] == true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_is_exchanged_for_a_token() {
    let cluster = start_member().await;
    let member = &cluster.members[0];
    let mut connection = JsonConnection::to(member).await;
    let open = connection.call("Auth/Login", json!({ "name": "app", "password": "any" })).await;
    assert!(open["token"].is_null() && open["header"]["cluster_id"].is_string(), "{open}");

    Operator::of(member).await;
    for name in ["app", "stranger"] {
        let wrong = connection.refused("Auth/Login", json!({ "name": name, "password": "wrong" })).await;
        assert_eq!(code_and_certainty(&wrong), ("PERMISSION_DENIED", "REJECTED"));
        assert!(!needs_login(&wrong["details"]));
    }
    let put = |key: &str| json!({ "key": base64(key) });
    assert!(needs_login(&connection.refused("Kv/Put", put("/app/k")).await["details"]));
    connection.token = Some("not a token".to_owned());
    assert!(needs_login(&connection.refused("Kv/Put", put("/app/k")).await["details"]));
    // The login itself carries the token that is not valid.
    connection.log_in("app").await;
    connection.call("Kv/Put", put("/app/k")).await;
    assert!(!needs_login(&connection.refused("Kv/Put", put("/secret")).await["details"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_and_keep_alives_ask_for_a_login_when_all_tokens_end() {
    let cluster = start_member().await;
    let member = &cluster.members[0];
    Operator::of(member).await;
    let connect = async || JsonConnection::logged_in(member, "app").await;
    let mut connection = connect().await;
    let session = open_session(&mut connection).await;
    let instance = join_new_pool(&mut connection, "/app/pool", &session).await;
    let create = json!({ "create": { "watch_id": 1, "range": { "key": base64("/app/k") } } });
    let mut watch = connect().await.stream("Watch/Watch", create).await;
    let streams = [
        connect().await.stream("Locks/FollowSession", session.clone()).await,
        connect().await.stream("Pools/FollowMember", instance).await,
        connect().await.stream("Pools/Route", json!({ "pool": base64("/app/pool") })).await,
    ];

    Oarlock::new(&cluster.endpoints()).text(&["--user=root:root", "auth", "rotate"]);
    assert!(needs_login(&watch.next_with("/result/frame/cancelled/error").await));
    for mut stream in streams {
        assert!(needs_login(&stream.next_with("/error/details").await));
    }
    // The connection may have been closed as idle meanwhile.
    let token = connection.token;
    let mut connection = JsonConnection::to(member).await;
    connection.token = token;
    assert!(needs_login(&connection.refused("Sessions/KeepAlive", session.clone()).await["details"]));
    connection.log_in("app").await;
    connection.call("Sessions/KeepAlive", session).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_other_users_does_not_end_the_stream_of_claims() {
    let cluster = start_member().await;
    let member = &cluster.members[0];
    Operator::of(member).await;
    let mut app = JsonConnection::logged_in(member, "app").await;
    let session = open_session(&mut app).await;
    let mut claims = app.stream("Locks/FollowSession", session.clone()).await;
    claims.next_with("/result/whole").await;

    Oarlock::new(&cluster.endpoints()).text(&[
        "--user=root:root",
        "auth",
        "add",
        "colleague",
        "--no-password",
    ]);
    let claim = json!({ "session": session["session"], "request": 1 });
    let acquire = json!({ "parts": [{ "name": base64("/app/lock"), "kind": {} }], "claim": claim });
    let acquired = JsonConnection::logged_in(member, "app").await.call("Locks/Acquire", acquire).await;
    assert_eq!(claims.next_with("/result/claims/0/token").await, acquired["result"]["granted"]["token"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn following_a_session_needs_its_secret_and_its_user() {
    let cluster = start_member().await;
    let member = &cluster.members[0];
    Operator::of(member).await;
    let mut app = JsonConnection::logged_in(member, "app").await;
    let session = open_session(&mut app).await;
    let mut root = JsonConnection::logged_in(member, "root").await;
    for secret in [String::new(), base64([7; 16])] {
        for connection in [&mut app, &mut root] {
            let guessed = json!({ "session": session["session"], "secret": secret });
            assert!(!needs_login(&connection.refused("Locks/FollowSession", guessed).await["details"]));
        }
    }
    let mut other = JsonConnection::logged_in(member, "gone").await;
    assert!(!needs_login(&other.refused("Locks/FollowSession", session.clone()).await["details"]));
    for connection in [app, root] {
        connection.stream("Locks/FollowSession", session.clone()).await.next_with("/result/whole").await;
    }
}
