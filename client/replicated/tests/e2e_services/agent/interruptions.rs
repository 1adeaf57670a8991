//! Every kind of interruption, with every method, on every path from a replica to a service.

use super::ShopAgent;
use crate::harness::{ServerCluster, own_address, program, read_request};
use crate::replicas::called::serve;
use axum::routing::post;
use axum::{Json, Router};
use futures::future::join_all;
use oarlock_test_cluster::binary;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

const SAFE_METHODS: [&str; 3] = ["GET", "HEAD", "OPTIONS"];
const OTHER_METHODS: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];
const INTERRUPTIONS: [&str; 3] = ["502", "504", "broken"];
const ANSWERED: &str = "200";
const UNKNOWN: &str = r#""unknown""#;
/// Backend and route of each path, and the outcomes that a safe method and another one must have there.
const PATHS: [(&str, &str, &str, &str); 7] = [
    ("idempotent", "default", ANSWERED, ANSWERED),
    ("plain", "default", UNKNOWN, UNKNOWN),
    ("shim", "default", ANSWERED, UNKNOWN),
    ("shim", "once", UNKNOWN, UNKNOWN),
    ("shim", "repeat", ANSWERED, ANSWERED),
    ("shim", "ask", ANSWERED, ANSWERED),
    // The shim sees an ordinary client with an `Idempotency-Key`.
    ("key", "repeat", ANSWERED, ANSWERED),
];

/// Starts a service that interrupts the first copy of each call in the way that the end of its query names.
async fn start_service() -> SocketAddr {
    let listener = TcpListener::bind(own_address()).await.expect("the address is free");
    let address = listener.local_addr().expect("it listens");
    tokio::spawn(async move {
        let mut seen = BTreeSet::new();
        while let Ok((mut connection, _)) = listener.accept().await {
            let request = read_request(&mut connection).await;
            let target = request.split(' ').nth(1).unwrap_or_default();
            let is_first = target.contains('?') && seen.insert(target.to_owned());
            let status = if is_first { target.rsplit('-').next().expect("a word") } else { "200" };
            if status != "broken" {
                let response =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
                connection.write_all(response.as_bytes()).await.ok();
            }
        }
    });
    address
}

/// Answers as a program that makes the call that its key names, and replies with the outcome. It sends no `made`.
async fn call(Json(question): Json<Value>) -> Json<Value> {
    let key = question["key"].as_str().expect("text");
    let words: Vec<&str> = key.split('-').collect();
    let path = format!("/{}?{key}", words[1]);
    Json(match question["responses"].get(0) {
        None => json!({ "calls": [{ "backend": words[0], "method": words[2], "path": path }] }),
        Some(response) if response.get("unknown").is_some() => json!({ "reply": "unknown" }),
        Some(response) => json!({ "reply": response["status"] }),
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn an_interrupted_call_is_sent_again_or_unknown_on_every_path() {
    let cluster = ServerCluster::start().await;
    let service = format!("http://{}", start_service().await);
    let shim = own_address();
    let mut command = program(binary("oarlock"));
    command.args(["shim", "--name", "bank", "--listen", &shim.to_string(), "--backend", &service]);
    command.args(["--caller", "shop", "--route", "/once=once", "--route", "/repeat=repeat"]);
    command.args(["--route", "/ask=ask /results/{key}"]);
    command.env("OARLOCK_ENDPOINTS", cluster.urls.join(",")).stdout(Stdio::null()).stderr(Stdio::null());
    let _shim = command.spawn().expect("util-linux has setpriv");
    let backends = format!(
        "backends.idempotent.idempotent = \"{service}\"\nbackends.plain.plain = \"{service}\"\n\
         backends.shim.shim = \"http://{shim}\"\nbackends.key.idempotent = \"http://{shim}\""
    );
    let program = serve(Router::new().route("/", post(call))).await;
    let agent = ShopAgent::start(&cluster, own_address(), &program, &backends);

    let mut wrong = Vec::new();
    for (backend, route, if_safe, otherwise) in PATHS {
        let mut cases = Vec::new();
        for method in SAFE_METHODS.into_iter().chain(OTHER_METHODS) {
            let expected = if SAFE_METHODS.contains(&method) { if_safe } else { otherwise };
            cases.extend(INTERRUPTIONS.map(|kind| (format!("{backend}-{route}-{method}-{kind}"), expected)));
        }
        let replies = join_all(cases.iter().map(|(key, _)| agent.reply(key, "1"))).await;
        for ((key, expected), (_, outcome)) in cases.iter().zip(replies) {
            if outcome != *expected {
                wrong.push(format!("{key}: {outcome}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(agent.log().matches("answers without `made`").count(), 1, "{}", agent.log());
}
