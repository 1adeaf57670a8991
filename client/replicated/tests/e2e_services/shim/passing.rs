//! Tests of messages that a shim forwards unchanged, of its own responses, and of its shutdown.

use super::service::{body, reply, serve};
use crate::harness::{CannedServer, ServerCluster, caller, own_address, pay, program, request, send};
use axum::body::Body;
use futures::stream;
use http::{Method, Request, StatusCode};
use oarlock_client::Client;
use oarlock_replicated::shim::{Event, Shim};
use oarlock_test_cluster::{NEVER, PATIENCE, binary, eventually, finished, wait_for_value};
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// Sends a text, and returns everything that is received until the connection ends.
async fn exchange(to: SocketAddr, text: &str) -> String {
    let mut connection = TcpStream::connect(to).await.expect("it listens");
    connection.write_all(text.as_bytes()).await.expect("sent");
    let mut answer = Vec::new();
    connection.read_to_end(&mut answer).await.expect("read");
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn requests_without_a_key_arrive_as_they_were_sent() {
    let cluster = ServerCluster::start().await;
    let echo = |request: Request<Body>| async move { reply(StatusCode::OK, body(request).await) };
    let shim = cluster.shim("echo", serve(echo).await, |shim| shim).await;
    let parts = stream::iter([Ok::<_, std::io::Error>("{\"a\""), Ok(": 1}")]);
    let mut search = request(shim.address(), Method::GET, "/search", &[("transfer-encoding", "chunked")], "");
    *search.body_mut() = Body::from_stream(parts);
    assert_eq!(send(search).await.expect("the shim answers").body, "{\"a\": 1}");
    shim.stop().await;

    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
    let backend = CannedServer::serve(vec![chunked.to_owned()]).await;
    let shim = cluster.shim("head", backend.address, |shim| shim).await;
    let head = caller().request(request(shim.address(), Method::HEAD, "/", &[], "")).await.expect("a reply");
    assert!(!head.headers().contains_key("content-length"), "nobody knows how long it is: {head:?}");
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_case_of_header_names_can_be_kept() {
    let cluster = ServerCluster::start().await;
    let text = "HTTP/1.1 200 OK\r\nX-OWN: 1\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx";
    for keeps in [false, true] {
        let mut backend = CannedServer::serve(vec![text.to_owned(); 2]).await;
        let name = format!("case {keeps}");
        let shim = cluster.shim(&name, backend.address, |shim| shim.keep_header_case(keeps)).await;
        for (line, stored) in
            [("GET / HTTP/1.1", "X-OWN"), ("POST / HTTP/1.1\r\nIdempotency-Key: 1", "X-Own")]
        {
            let ask = format!("{line}\r\nHost: a\r\nX-MyId: 7\r\nConnection: close\r\n\r\n");
            let answer = exchange(shim.address(), &ask).await;
            let request = backend.requests().concat();
            assert_eq!(request.contains("X-MyId: 7"), keeps, "{request}");
            assert_eq!(answer.contains(&format!("{stored}: 1")), keeps, "{answer}");
        }
        shim.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_url_that_cannot_be_read_is_explained() {
    let cluster = ServerCluster::start().await;
    let shim = cluster.shim("urls", own_address(), |shim| shim).await;
    let told = exchange(shim.address(), "GET /pay?x={\"a\":1} HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert!(told.starts_with("HTTP/1.1 400 ") && told.contains("%22"), "{told}");
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_shim_tells_how_it_is_on_an_address_of_its_own() {
    let cluster = ServerCluster::start().await;
    let backend = CannedServer::serve(vec!["HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n".to_owned()]).await;
    let status = own_address();
    let shim = cluster.shim("status", backend.address, |shim| shim.status(&status.to_string())).await;
    let ask = async |path: &str| send(request(status, Method::GET, path, &[], "")).await.expect("it answers");
    for path in ["/livez", "/readyz", "/health"] {
        assert_eq!(ask(path).await.status, StatusCode::OK, "{path}");
    }
    pay(shim.address(), "1", "5").await;
    let figures = ask("/metrics").await.body;
    assert!(figures.contains("oarlock_shim_replies_total{from=\"service\"} 1\n"), "{figures}");
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn without_a_majority_a_shim_says_so() {
    let oarlockd = binary("oarlockd");
    let data = tempfile::tempdir().expect("temporary files can be written");
    let [url, peer, other] = [0; 3].map(|_| format!("http://{}", own_address()));
    let mut command = program(oarlockd);
    command.args(["--name", "a", "--data-dir"]).arg(data.path());
    command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    command.args(["--initial-cluster", &format!("a={peer},b={other}")]);
    let mut member =
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("util-linux has setpriv");
    let client = Client::builder().discover(false).connect_lazy([&url]).expect("a URL");
    eventually("the member answers", async || client.status_of(&url, PATIENCE).await.is_ok()).await;
    let shim = Shim::new(&client, "alone", &format!("http://{}", own_address())).expect("a URL");
    let shim = shim.start(own_address()).await.expect("the address is free");
    // If the member answers late, the shim says that it reaches nobody.
    let told = wait_for_value(
        async || pay(shim.address(), "1", "5").await,
        |told| told.body.contains("no majority"),
    )
    .await;
    assert_eq!(told.said.as_deref(), Some("again"));
    drop(shim);
    member.kill().await.expect("our own child can be killed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_shim_that_is_stopped_waits_for_slow_calls() {
    stop_during_a_call(Duration::from_secs(22)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_shim_that_is_stopped_waits_no_longer_than_it_must() {
    let took = stop_during_a_call(Duration::from_millis(200)).await;
    assert!(took < Duration::from_secs(5), "{took:?}");
}

/// Stops a shim during a call that goes on for this time, and checks the response. Returns how long the stop took.
async fn stop_during_a_call(rest: Duration) -> Duration {
    let cluster = ServerCluster::start().await;
    let (arrived, mut has_arrived) = watch::channel(false);
    let (stopping, is_stopping) = watch::channel(false);
    let slow = move |_| {
        arrived.send_replace(true);
        let mut is_stopping = is_stopping.clone();
        async move {
            is_stopping.wait_for(|is_stopping| *is_stopping).await.expect("the shim lives");
            tokio::time::sleep(rest).await;
            reply(StatusCode::OK, "a long report")
        }
    };
    let events = Arc::new(Mutex::new(Vec::new()));
    let told = events.clone();
    let tell = move |event: &Event| {
        told.lock().expect("no test panics here").push(event.clone());
        stopping.send_replace(true);
    };
    let shim = cluster.shim("slow", serve(slow).await, |shim| shim.timeout(NEVER).on_event(tell)).await;
    let call = tokio::spawn(pay_owned(shim.address()));
    finished("the call arrives", has_arrived.changed()).await.expect("the service lives");

    let begun = Instant::now();
    finished("the shim stops before its timeout", shim.stop()).await;
    let took = begun.elapsed();

    assert_eq!(call.await.expect("it does not panic"), "a long report");
    let events = events.lock().expect("no test panics here").clone();
    assert!(matches!(events[..], [Event::Stopping { calls: 1, .. }]), "{events:?}");
    took
}

async fn pay_owned(to: SocketAddr) -> String {
    pay(to, "1", "5").await.body
}
