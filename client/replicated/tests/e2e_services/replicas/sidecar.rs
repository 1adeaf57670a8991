//! Tests of a sidecar: a service whose handler is a program in any language.

use super::bank::Bank;
use super::client::HttpClient;
use super::program::{Reports, start};
use crate::harness::{ServerCluster, own_address};
use axum::routing::post;
use axum::{Json, Router};
use http::{Method, StatusCode};
use oarlock_replicated::service::Running;
use oarlock_replicated::{Backend, Service};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;

/// Makes two payments, and stores the last one in the state. Fails at first.
async fn answer(asked: Value, failures: Arc<AtomicU32>) -> (StatusCode, Json<Value>) {
    if failures.load(Ordering::Relaxed) > 0 {
        failures.fetch_sub(1, Ordering::Relaxed);
        return (StatusCode::INTERNAL_SERVER_ERROR, Json(json!("a bug")));
    }
    let responses = asked["responses"].as_array().expect("a list");
    let next = match (asked["request"].as_str(), responses.len()) {
        (Some("steal"), _) => json!({ "error": "no such thing", "status": 403 }),
        (_, step @ 0..2) => {
            let call = json!({ "backend": "bank", "path": format!("/{step}"), "json": asked["random"] });
            json!({ "calls": [call] })
        }
        _ => json!({
            "reply": [asked["state"], responses[0]["body"], responses[1]["body"], asked["now_unix_ms"]],
            "state": { "last": responses[1]["body"] },
        }),
    };
    (StatusCode::OK, Json(next))
}

async fn program(failures: Arc<AtomicU32>) -> SocketAddr {
    let listener = TcpListener::bind(own_address()).await.expect("the address is free");
    let address = listener.local_addr().expect("it listens");
    let routes = Router::new().route("/", post(move |Json(asked)| answer(asked, failures.clone())));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    address
}

async fn sidecar(
    cluster: &ServerCluster,
    bank: &Bank,
    program: SocketAddr,
    reports: &Arc<Mutex<Vec<String>>>,
) -> Running {
    let reports = reports.clone();
    let shop = Service::new(&cluster.session().await, "shop")
        .program("buy", 1, format!("http://{program}"))
        .backend("bank", Backend::idempotent(&bank.url))
        .on_report(move |what| reports.lock().expect("whole").push(what.to_owned()));
    shop.start().await.expect("it can start")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_program_says_what_to_do_and_keeps_nothing() {
    let cluster = ServerCluster::start().await;
    let (bank, failures, reports) = (Bank::open(true, Duration::ZERO).await, Arc::default(), Arc::default());
    let program = program(Arc::clone(&failures)).await;
    let shop = sidecar(&cluster, &bank, program, &reports).await;
    let client = HttpClient::new();
    let buy = async |id: &str, body: &str| {
        let (status, said) = client.reply(&[shop.address()], "/buy/anna", id, body).await;
        (status, serde_json::from_str::<Value>(&said).expect("JSON"))
    };
    let (status, first) = buy("1", "\"a\"").await;
    assert_eq!((status, &first[0], &first[1], &first[2]), (200, &json!({}), &json!("0"), &json!("1")));
    assert_eq!(buy("1", "\"a\"").await, (200, first), "the same when asked again");
    failures.store(2, Ordering::Relaxed);
    let (status, second) = buy("2", "\"b\"").await;
    assert_eq!((status, &second[0], &second[2]), (200, &json!({ "last": "1" }), &json!("3")));
    let told = reports.lock().expect("whole").clone();
    assert!(told[0].contains("without `made`"), "{told:?}");
    assert!(
        told.len() == 3 && told[1..].iter().all(|report| report.contains("a bug")),
        "whoever corrects the program is told why: {told:?}"
    );
    assert_eq!(buy("3", "\"steal\"").await, (403, json!({ "error": "no such thing" })));
    let (_, last) = buy("4", "null").await;
    assert_eq!(last[0], json!({ "last": "3" }), "what failed has left the state alone");
    assert!(bank.executions().len() == 6 && bank.executions().values().all(|count| *count == 1));
    let (status, _) =
        client.ask(Method::GET, shop.address(), "/buy/anna", "2", "").await.expect("it listens");
    assert_eq!(status, 200);
}

/// The program would give the same reply again, so it is asked only once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_reply_that_is_too_large_is_an_error() {
    let cluster = ServerCluster::start().await;
    let reply = format!(r#"{{"reply": "{}"}}"#, "x".repeat(2 << 20));
    let (url, asked) = super::program::program(move |_| reply.clone()).await;
    let shop = start(&cluster, &url, &Reports::default(), |shop| shop).await;
    let (status, said) = HttpClient::new().reply(&[shop.address()], "/buy/anna", "1", "1").await;
    assert!(status == 500 && said.contains("is the limit"), "{status} {said}");
    assert_eq!(*asked.lock().expect("whole"), 1);
}
