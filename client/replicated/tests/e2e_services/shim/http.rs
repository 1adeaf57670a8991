//! Tests of a shim with HTTP services and clients that behave like real ones.

use crate::harness::{CallResponse, CannedServer, ServerCluster, pay, pay_until_final, request, send};
use http::{Method, StatusCode};
use oarlock_test_cluster::stays_pending;
use std::time::Duration;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\npaid";

fn replies(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn whatever_the_backend_says_is_kept() {
    let cluster = ServerCluster::start().await;
    let large = format!("HTTP/1.1 200 OK\r\ncontent-length: 2000000\r\n\r\n{}", "x".repeat(2_000_000));
    for (name, reply, status, said, body) in [
        ("plain", OK, 200, None, "paid"),
        ("redirect", "HTTP/1.1 302 Found\r\nlocation: /next\r\ncontent-length: 0\r\n\r\n", 302, None, ""),
        (
            "hints",
            "HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n\r\npaid",
            200,
            None,
            "paid",
        ),
        (
            "chunked",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\npa\r\n2\r\nid\r\n0\r\n\r\n",
            200,
            None,
            "paid",
        ),
        ("old", "HTTP/1.0 500 Oh\r\n\r\nno", 500, None, "no"),
        ("empty", "HTTP/1.1 204 No Content\r\n\r\n", 204, None, ""),
        ("cut", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\npaid", 502, Some("unknown"), "broke off"),
        ("silent", "", 502, Some("unknown"), "broke"),
        ("odd", "hello\r\n\r\n", 502, Some("unknown"), "broke"),
        ("large", &large, 502, Some("unknown"), "1536 KiB"),
    ] {
        let mut backend = CannedServer::serve(replies(&[reply, OK])).await;
        let shim = cluster.shim(name, backend.address, |shim| shim).await;
        let told = pay(shim.address(), name, "5").await;
        assert_eq!((told.status.as_u16(), told.said.as_deref()), (status, said), "{name}: {told:?}");
        assert!(
            if said.is_some() { told.body.contains(body) } else { told.body == body },
            "{name}: {told:?}"
        );
        assert_eq!(pay(shim.address(), name, "5").await, told, "{name}: the same when asked again");
        assert_eq!(backend.requests().len(), 1, "{name}");
        shim.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_backend_that_is_late_is_not_asked_twice() {
    let cluster = ServerCluster::start().await;
    let listener = tokio::net::TcpListener::bind(crate::harness::own_address()).await.expect("free");
    let address = listener.local_addr().expect("it listens");
    let shim = cluster.shim("late", address, |shim| shim.timeout(Duration::from_secs(1))).await;
    let (one, other) =
        tokio::join!(pay_until_final(shim.address(), "a", ""), pay_until_final(shim.address(), "a", ""));
    assert_eq!((one.said.as_deref(), &one), (Some("unknown"), &other));
    assert!(one.body.contains("did not reply within 1s"), "{one:?}");
    let second = async { drop((listener.accept().await, listener.accept().await)) };
    assert!(stays_pending(Duration::from_millis(300), second).await, "one connection came");
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_route_decides_about_interrupted_calls() {
    let cluster = ServerCluster::start().await;
    let busy = "HTTP/1.1 503 Busy\r\ncontent-length: 4\r\n\r\nbusy";
    let missing = "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n";
    for (route, texts, said, body, asked) in [
        ("/pay=repeat", vec!["", OK], None, "paid", "POST /pay "),
        ("/pay=ask /pay/{key}", vec!["", missing, OK], None, "paid", "GET /pay/a%20b "),
        ("/other=repeat", vec!["", OK], Some("unknown"), "broke", ""),
        ("/other=repeat", vec![busy, OK], Some("again"), "busy", ""),
    ] {
        let mut backend = CannedServer::serve(replies(&texts)).await;
        let undone = StatusCode::SERVICE_UNAVAILABLE;
        let name = format!("routes {}", backend.address);
        let route = route.parse().expect(route);
        let shim = cluster.shim(&name, backend.address, |shim| shim.route(route).undone(undone)).await;
        let told = pay(shim.address(), "a b", "5").await;
        assert!(told.said.as_deref() == said && told.body.contains(body), "{told:?}");
        let requests = backend.requests();
        assert!(requests.last().is_some_and(|last| last.starts_with(asked)), "{requests:?}");
        if said == Some("again") {
            assert_eq!(pay(shim.address(), "a b", "5").await.body, "paid", "the backend had done nothing");
        }
        shim.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn callers_are_told_what_is_wrong() {
    let cluster = ServerCluster::start().await;
    let mut backend = CannedServer::serve(replies(&[OK, OK, OK])).await;
    let shim = cluster.shim("bank", backend.address, |shim| shim).await;
    let to = shim.address();
    let ask = async |method, path: &str, headers: &[(&str, &str)], body: &str| -> CallResponse {
        send(request(to, method, path, headers, body)).await.expect("the shim answers")
    };
    assert_eq!(ask(Method::POST, "/pay", &[], "5").await.status, StatusCode::BAD_REQUEST, "it has no name");
    let call = ("oarlock-call", "shop/k/r/0");
    assert_eq!(ask(Method::POST, "/pay", &[call], "5").await.status, StatusCode::FORBIDDEN);
    assert_eq!(ask(Method::POST, "/pay", &[("oarlock-call", "x")], "").await.status, StatusCode::BAD_REQUEST);
    let long = "x".repeat(1025);
    assert_eq!(pay(to, &long, "5").await.status, StatusCode::BAD_REQUEST);
    let huge = "x".repeat(17 << 20);
    let told = send(request(to, Method::POST, "/pay", &[("idempotency-key", "huge")], &huge)).await;
    // A client that is still sending may not receive the reason.
    assert!(told.is_err() || told.is_ok_and(|told| told.status == StatusCode::PAYLOAD_TOO_LARGE));
    assert_eq!(backend.requests(), Vec::<String>::new(), "none of them went on");

    let early = ask(Method::DELETE, "/oarlock/keys/order%207", &[], "").await;
    assert_eq!(early.status, StatusCode::NOT_FOUND);
    let headers = [("idempotency-key", "order 7"), ("connection", "x-own"), ("x-own", "1"), ("x-other", "1")];
    assert_eq!(ask(Method::POST, "/pay?x=1", &headers, "5").await.body, "paid");
    let sent = backend.requests().concat();
    assert!(sent.starts_with("POST /pay?x=1 HTTP/1.1") && sent.ends_with("\r\n\r\n5"), "{sent}");
    assert!(
        sent.contains("x-other") && !sent.contains("x-own") && sent.contains(&format!("host: {to}")),
        "{sent}"
    );
    let other = ask(Method::POST, "/pay?x=1", &headers, "6").await;
    assert_eq!((other.status, other.said.as_deref()), (StatusCode::UNPROCESSABLE_ENTITY, Some("refused")));
    let done = ask(Method::DELETE, "/oarlock/keys/order%207", &[], "").await;
    assert_eq!(done.status, StatusCode::NO_CONTENT);
    assert_eq!(ask(Method::POST, "/pay?x=1", &headers, "5").await.status, StatusCode::GONE);

    assert_eq!(
        ask(Method::GET, "/balance", &[], "").await.body,
        "paid",
        "what changes nothing needs no name"
    );
    let head = ask(Method::HEAD, "/balance", &[], "").await;
    assert_eq!((head.status, &*head.body), (StatusCode::OK, ""));
    let away = pay(to, "away", "5").await;
    assert_eq!(
        (away.status, away.said.as_deref()),
        (StatusCode::SERVICE_UNAVAILABLE, Some("again")),
        "{away:?}"
    );
    shim.stop().await;
}
