//! Unary calls in JSON: paths, the encoding of values, and the `details` of errors.

use super::connection::JsonConnection;
use super::{base64, code_and_certainty, open_session};
use crate::scene::{application_path, methods};
use oarlock_test_cluster::{Cluster, wait_for_value};
use serde_json::json;

/// Default of `--max-request-bytes`.
const REQUEST_BYTES: usize = 1536 * 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_calls_of_applications_have_paths_and_no_others() {
    let cluster = Cluster::start(1, &[]).await;
    for method in methods().iter().filter(|method| method.full_name().starts_with("oarlock.v1.")) {
        let path = format!("/v1/api/{}/{}", method.parent_service().name(), method.name());
        let (status, error) = JsonConnection::to(&cluster.members[0]).await.post(&path, "no JSON").await;
        let expected = match application_path(method) {
            Some(_) => (400, ("INVALID_ARGUMENT", "NOT_PROPOSED")),
            None => (404, ("UNIMPLEMENTED", "NOT_PROPOSED")),
        };
        assert_eq!((status, code_and_certainty(&error)), expected, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_values_binary_keys_and_large_numbers_survive() {
    let cluster = Cluster::start(1, &[]).await;
    let mut connection = JsonConnection::to(&cluster.members[0]).await;
    let key = base64((0..=255).collect::<Vec<u8>>());
    let value = base64((0..=250).cycle().take(REQUEST_BYTES - 256).collect::<Vec<u8>>());
    connection.call("Kv/Put", json!({ "key": key, "value": value })).await;
    let read = connection.call("Kv/Range", json!({ "range": { "key": key } })).await;
    assert!(read["records"][0]["key"] == key && read["records"][0]["value"] == value);

    // A float cannot hold this number. Requests may have it as a number or as a string.
    let odd = (1_u64 << 53) + 1;
    for (add, sum) in [(json!(odd), odd), (json!(odd.to_string()), 2 * odd)] {
        let txn = json!({ "txn": { "then": [{ "update": { "key": base64("n"), "add": add } }] } });
        let done = connection.call("Kv/Txn", txn).await;
        assert_eq!(done["result"]["results"][0]["updated_value"], base64(sum.to_string()));
    }
    let opened = connection.call("Sessions/Open", json!({ "timeout_ms": 600_000, "id": odd })).await;
    assert_eq!(opened["session"], odd.to_string());

    let metrics = cluster.members[0].http_get("/metrics").await.expect("an answer");
    let counts_both = |line: &str| {
        line.starts_with("grpc_server_handled_total")
            && ["\"oarlock.v1.Kv\"", "\"Txn\"", "\"OK\"} 2"].iter().all(|part| line.contains(part))
    };
    assert!(metrics.lines().any(counts_both), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_is_too_large_is_certainly_refused() {
    let cluster = Cluster::start(1, &[]).await;
    let mut connection = JsonConnection::to(&cluster.members[0]).await;
    // The limits are those of a write, of a gRPC message, and of a body. The last body fits in no socket's buffer.
    for (bytes, code) in
        [(REQUEST_BYTES + 1, "INVALID_ARGUMENT"), (2100 << 10, "TOO_LARGE"), (24 << 20, "TOO_LARGE")]
    {
        let put = format!(r#"{{"key":"aw==","value":"{}"}}"#, "AAAA".repeat(bytes.div_ceil(3)));
        let (status, error) = connection.post("/v1/api/Kv/Put", &put).await;
        assert_eq!((status, code_and_certainty(&error)), (400, (code, "NOT_PROPOSED")), "{bytes}");
    }
    let read = connection.call("Kv/Range", json!({ "range": { "key": "aw==" } })).await;
    assert!(read["records"].is_null(), "{read}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn native_errors_have_details_and_those_of_etcd_have_none() {
    let cluster = Cluster::start(1, &[]).await;
    let mut connection = JsonConnection::to(&cluster.members[0]).await;
    let session = open_session(&mut connection).await;
    let acquire = |request: u64| {
        let claim = json!({ "session": session["session"], "request": request });
        json!({ "parts": [{ "name": base64("lock"), "kind": {} }], "claim": claim })
    };
    connection.call("Locks/Acquire", acquire(1)).await;
    let taken = connection.refused("Locks/Acquire", acquire(2)).await;
    assert_eq!(code_and_certainty(&taken), ("OBJECT", "REJECTED"));
    assert_eq!(taken["details"]["object"]["reason"], "TAKEN");
    assert_eq!(taken["details"]["message"], taken["message"]);
    assert_eq!(taken["code"], tonic::Code::FailedPrecondition as i32);

    let (_, error) = connection.post("/v1/sites/status", "{").await;
    assert_eq!(code_and_certainty(&error), ("INVALID_ARGUMENT", "NOT_PROPOSED"));
    let (_, error) = connection.post("/v3/kv/range", "{}").await;
    let message = "etcdserver: key is not provided";
    assert_eq!(error, json!({ "error": message, "code": 3, "message": message }));
    let (_, error) = connection.post("/v3/kv/nothing", "").await;
    assert_eq!(error, json!({ "error": "Not Found", "code": 5, "message": "Not Found" }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rate_limit_applies() {
    let cluster = Cluster::start(1, &["--request-rate-limit=1"]).await;
    let mut connection = JsonConnection::to(&cluster.members[0]).await;
    let read = async || connection.post("/v1/api/Kv/Range", r#"{"range":{"key":"aw=="}}"#).await;
    let (status, error) = wait_for_value(read, |(status, _)| *status != 200).await;
    assert_eq!((status, code_and_certainty(&error)), (429, ("BUSY", "NOT_PROPOSED")));
}
