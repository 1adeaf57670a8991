//! Conditions in the wrong place: the request is refused, and the key stays as it is.

use super::connection::JsonConnection;
use super::{base64, code_and_certainty, open_session};
use oarlock_test_cluster::Cluster;
use serde_json::{Value, json};

/// Takes and releases a lock, and returns the guard with its outdated token.
async fn outdated_guard(connection: &mut JsonConnection) -> Value {
    let name = base64("report");
    let claim = json!({ "session": open_session(connection).await["session"], "request": 1 });
    let acquire = json!({ "parts": [{ "name": name, "kind": {} }], "claim": claim });
    let token = connection.call("Locks/Acquire", acquire).await["result"]["granted"]["token"].clone();
    connection
        .call("Locks/Release", json!({ "holds": [{ "name": name, "claim": claim, "token": token }] }))
        .await;
    json!({ "lock": name, "token": token })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misplaced_condition_is_refused_with_its_right_place() {
    let cluster = Cluster::start(1, &[]).await;
    let mut connection = JsonConnection::to(&cluster.members[0]).await;
    let guard = outdated_guard(&mut connection).await;
    let key = base64("state");
    let range = json!({ "key": key });
    connection.call("Kv/Put", json!({ "key": key, "value": base64("current"), "comment": "harmless" })).await;

    let options = json!({ "guards": [guard] });
    let fenced = connection.refused("Kv/Put", json!({ "key": key, "options": options })).await;
    assert_eq!(code_and_certainty(&fenced), ("FENCED", "REJECTED"));

    let then = json!([{ "put": { "key": key } }]);
    let guarded_put = json!([{ "put": { "key": key, "options": options } }]);
    let guarded_delete =
        json!([{ "txn": { "then": [{ "delete": { "range": range, "options": options } }] } }]);
    let is_absent = json!([{ "range": range, "version": 0 }]);
    for (method, request, place) in [
        ("Kv/Put", json!({ "key": key, "guards": [guard] }), "`options.guards`"),
        ("Kv/Put", json!({ "key": key, "guard": guard }), "`options.guards`"),
        ("Kv/Put", json!({ "key": key, "options": { "guard": guard } }), "`options.guards`"),
        ("Kv/Delete", json!({ "range": range, "guards": [guard] }), "`options.guards`"),
        ("Kv/Txn", json!({ "txn": { "then": then, "guards": [guard] } }), "`options.guards`"),
        ("Kv/Txn", json!({ "txn": { "then": guarded_put } }), "`options.guards`"),
        ("Kv/Txn", json!({ "txn": { "then": guarded_delete } }), "`options.guards`"),
        ("Kv/Put", json!({ "key": key, "options": { "if_absent": true } }), "`if_absent`"),
        ("Kv/Put", json!({ "key": key, "if_not_exists": true }), "`if_absent`"),
        ("Kv/Txn", json!({ "txn": { "then": then }, "compare": is_absent }), "`txn.compare`"),
        ("Kv/Txn", json!({ "txn": { "then": then, "when": is_absent } }), "`txn.compare`"),
        ("Kv/Txn", json!({ "txn": { "success": then } }), "`txn.then`"),
        ("Kv/Put", json!({ "key": key, "lease": 77 }), "`owner`"),
    ] {
        let error = connection.refused(method, request.clone()).await;
        assert_eq!(code_and_certainty(&error), ("INVALID_ARGUMENT", "NOT_PROPOSED"), "{request}");
        assert!(error["message"].to_string().contains(place), "{request}: {error}");
    }

    for (path, body, advice) in [
        ("/v3/kv/put", json!({ "key": key, "options": options }).to_string(), "`compare`"),
        ("/v1/api/Kv/Put", format!(r#"{{"key": "{key}"}}, "options": {options}}}"#), "braces"),
    ] {
        let (status, error) = connection.post(path, &body).await;
        assert!(status == 400 && error["message"].to_string().contains(advice), "{body}: {error}");
    }

    let read = connection.call("Kv/Range", json!({ "range": range })).await;
    assert_eq!(read["records"][0]["value"], base64("current"));
}
