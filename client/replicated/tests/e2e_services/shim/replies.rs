//! Tests of the responses of a service through a shim, and of which callers get them.

use super::service::{bank, body, reply, serve};
use crate::harness::{
    CallResponse, CannedServer, ServerCluster, caller, pay, pay_until_final, request, send,
};
use axum::body::{Body, to_bytes};
use http::{Method, Request, StatusCode};
use oarlock_test_cluster::{NEVER, eventually};
use std::net::SocketAddr;
use std::time::Duration;

async fn post(to: SocketAddr, path: &str, headers: &[(&str, &str)], body: &str) -> CallResponse {
    send(request(to, Method::POST, path, headers, body)).await.expect("the shim answers")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn not_now_is_no_answer_to_a_copy_after_an_interruption() {
    let cluster = ServerCluster::start().await;
    for status in [409, 425, 429, 503] {
        let busy = StatusCode::from_u16(status).expect("a status");
        let (bank, _) = bank(Duration::from_millis(2500), busy).await;
        let route = "POST /pay=repeat".parse().expect("a route");
        let shim = cluster
            .shim(&format!("busy {status}"), bank, |shim| shim.route(route).timeout(Duration::from_secs(1)))
            .await;
        let told = pay_until_final(shim.address(), "7", "5").await;
        assert_eq!((told.status.as_u16(), &*told.body, told.said), (201, "paid 7", None), "{status}");
        shim.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn not_now_is_not_stored_for_a_call_that_may_be_repeated() {
    let cluster = ServerCluster::start().await;
    // After 503 the service may be executing the call, so the 409 that follows is no answer either.
    for statuses in [&[425, 201][..], &[429, 201], &[503, 409, 201]] {
        let text = |status| format!("HTTP/1.1 {status} X\r\nretry-after: 3\r\ncontent-length: 0\r\n\r\n");
        let mut backend = CannedServer::serve(statuses.iter().map(text).collect()).await;
        let route = "/pay=repeat".parse().expect("a route");
        let name = format!("later {}", statuses[0]);
        let shim = cluster.shim(&name, backend.address, |shim| shim.route(route)).await;
        let first = pay(shim.address(), "7", "5").await;
        assert_eq!((first.status.as_u16(), first.said.as_deref()), (statuses[0], Some("again")));
        assert_eq!(pay_until_final(shim.address(), "7", "5").await.status, StatusCode::CREATED);
        assert_eq!(pay(shim.address(), "7", "5").await.status, StatusCode::CREATED);
        assert_eq!(backend.requests().len(), statuses.len());
        shim.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_first_conflict_is_final_and_so_is_any_reply_to_a_call_that_must_not_be_repeated() {
    let cluster = ServerCluster::start().await;
    for (status, route) in [(409, "/pay=repeat"), (425, "/pay=once"), (429, "/pay=once"), (503, "/pay=once")]
    {
        let text = format!("HTTP/1.1 {status} No\r\ncontent-length: 8\r\n\r\nsold out");
        let mut backend = CannedServer::serve(vec![text; 2]).await;
        let route = route.parse().expect("a route");
        let shim = cluster.shim(&format!("no {status}"), backend.address, |shim| shim.route(route)).await;
        let told = pay(shim.address(), "7", "5").await;
        assert_eq!((told.status.as_u16(), &*told.body, &told.said), (status, "sold out", &None));
        assert_eq!(pay(shim.address(), "7", "5").await, told);
        assert_eq!(backend.requests().len(), 1);
        shim.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_service_that_can_tell_is_asked_again_for_a_call_of_which_nobody_knew() {
    let cluster = ServerCluster::start().await;
    let (bank, payments) = bank(NEVER, StatusCode::CONFLICT).await;
    let books = payments.clone();
    // The same bank, with an additional page for each payment.
    let asked = move |request: Request<Body>| {
        let payments = payments.clone();
        async move {
            if request.method() == Method::POST {
                let told = pay(bank, request.headers()["idempotency-key"].to_str().expect("a key"), "").await;
                return reply(told.status, told.body);
            }
            let key = request.uri().path().trim_start_matches("/payments/").to_owned();
            let is_paid = payments.lock().expect("no test panics here").get(&key) == Some(&true);
            reply(if is_paid { StatusCode::OK } else { StatusCode::NOT_FOUND }, format!("found {key}"))
        }
    };
    let backend = serve(asked).await;
    let route = "post /pay=ask /payments/{key}".parse().expect("a route");
    let shim = cluster.shim("slow", backend, |shim| shim.route(route).timeout(Duration::from_secs(1))).await;
    let first = pay_until_final(shim.address(), "a7", "5").await;
    assert_eq!(first.said.as_deref(), Some("unknown"), "{first:?}");
    eventually("the bank is asked", async || books.lock().expect("no test panics here").contains_key("a7"))
        .await;
    books.lock().expect("no test panics here").insert("a7".to_owned(), true);
    let told = pay_until_final(shim.address(), "a7", "5").await;
    assert_eq!((told.said, &*told.body), (None, "found a7"));
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_same_key_of_another_caller_is_refused() {
    let cluster = ServerCluster::start().await;
    let who = |request: Request<Body>| async move {
        let who = request.headers().get("authorization").map(|who| who.to_str().expect("text").to_owned());
        let Some(who) = who.filter(|who| who != "expired") else {
            return reply(StatusCode::UNAUTHORIZED, "who are you?");
        };
        reply(StatusCode::OK, format!("paid by {who}"))
    };
    let backend = serve(who).await;
    let shim = cluster.shim("callers", backend, |shim| shim).await;
    let to = shim.address();
    let pay = async |key: &str, who: &str, user: &str| {
        let headers = [("idempotency-key", key), ("authorization", who), ("x-user", user)];
        post(to, "/pay", &headers, "5").await
    };
    for _ in 0..2 {
        assert_eq!(pay("order-1", "alice", "a").await.body, "paid by alice");
    }
    let bob = pay("order-1", "bob", "b").await;
    assert_eq!((bob.status, bob.said.as_deref()), (StatusCode::UNPROCESSABLE_ENTITY, Some("refused")));
    assert!(bob.body.contains("--caller-header") && !bob.body.contains("alice"), "{bob:?}");
    let nobody = post(to, "/pay", &[("idempotency-key", "order-1")], "5").await;
    assert_eq!(nobody.status, StatusCode::UNPROCESSABLE_ENTITY, "whoever shows nothing is another one");
    // When a token has expired, its caller gets a new one. The call was not executed before.
    assert_eq!(pay("order-2", "expired", "a").await.status, StatusCode::UNAUTHORIZED);
    assert_eq!(pay("order-2", "alice", "a").await.body, "paid by alice");
    shim.stop().await;

    let by_user =
        |shim: oarlock_replicated::shim::Shim| shim.caller_header("x-user".parse().expect("a name"));
    let shim = cluster.shim("callers", backend, by_user).await;
    let to = shim.address();
    let pay = async |key: &str, who: &str, user: &str| {
        let headers = [("idempotency-key", key), ("authorization", who), ("x-user", user)];
        post(to, "/pay", &headers, "5").await
    };
    assert_eq!(
        pay("order-1", "renewed", "a").await.body,
        "paid by alice",
        "by another header nobody can tell"
    );
    assert_eq!(pay("order-3", "alice", "a").await.body, "paid by alice");
    assert_eq!(pay("order-3", "renewed", "a").await.body, "paid by alice");
    assert_eq!(pay("order-3", "alice", "b").await.status, StatusCode::UNPROCESSABLE_ENTITY);
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn services_get_a_length_and_callers_get_what_is_no_text() {
    let cluster = ServerCluster::start().await;
    const PDF: &[u8] = b"%PDF-1.7\n%\xe2\xe3\xcf\xd3\n\0\xff";
    let strict = |request: Request<Body>| async move {
        let length = request.headers().get("content-length").cloned();
        let path = request.uri().path().to_owned();
        match (length, &*path) {
            (None, _) => reply(StatusCode::LENGTH_REQUIRED, "no length"),
            (Some(_), "/report") => reply(StatusCode::OK, PDF),
            (Some(_), _) => reply(StatusCode::OK, body(request).await),
        }
    };
    let shim = cluster.shim("strict", serve(strict).await, |shim| shim).await;
    for _ in 0..2 {
        let empty = post(shim.address(), "/echo", &[("idempotency-key", "1")], "").await;
        assert_eq!((empty.status, &*empty.body), (StatusCode::OK, ""), "it insists on a length");
        let report = request(shim.address(), Method::POST, "/report", &[("idempotency-key", "2")], "");
        let report = caller().request(report).await.expect("the shim answers");
        let report = to_bytes(Body::new(report.into_body()), usize::MAX).await.expect("it is whole");
        assert_eq!(report, PDF);
    }
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_call_is_the_same_however_clients_write_it() {
    let cluster = ServerCluster::start().await;
    let mut backend = CannedServer::serve(
        (1..9).map(|number| format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}")).collect(),
    )
    .await;
    let shim = cluster.shim("spellings", backend.address, |shim| shim).await;
    let to = shim.address();
    let upload = async |boundary: &str| {
        let kind = format!("multipart/form-data; boundary={boundary}");
        let body =
            format!("--{boundary}\r\ncontent-disposition: form-data; name=f\r\n\r\nx\r\n--{boundary}--\r\n");
        post(to, "/upload", &[("idempotency-key", "m1"), ("content-type", &kind)], &body).await.body
    };
    assert_eq!((upload("aaaa").await, upload("bbb").await), ("1".into(), "1".into()));
    let named = async |name: &str, key: &str| post(to, "/pay", &[(name, key)], "5").await.body;
    assert_eq!(named("Idempotency-Key", "\"order-7\"").await, "2");
    assert_eq!(named("X-Idempotency-Key", "order-7").await, "2", "quotes are not part of a key");
    assert_eq!(named("PayPal-Request-Id", "order-8").await, "3");
    assert_eq!(named("Idempotency-Key", "\"order-8\"").await, "3");
    let done = request(to, Method::DELETE, "/oarlock/keys/order-7", &[], "");
    assert_eq!(send(done).await.expect("an answer").status, StatusCode::NO_CONTENT);
    assert_eq!(backend.requests().len(), 3);
    // A client that polls with the same key gets the current state.
    let balance = async || {
        let get = request(to, Method::GET, "/balance", &[("idempotency-key", "q1")], "");
        send(get).await.expect("the shim answers").body
    };
    assert_eq!((balance().await, balance().await), ("4".into(), "5".into()));
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn records_of_release_0_2_0_are_answered() {
    let cluster = ServerCluster::start().await;
    let mut backend = CannedServer::serve(Vec::new()).await;
    let shim = cluster.shim("old", backend.address, |shim| shim).await;
    // Records as release 0.2.0 has written them: without a caller, and with the quotes in the key.
    let content = r#"{"method":"POST","path":"/pay","body":"ef2d127de37b942baad06145e54b0c619a1f22327b2ebbcfbec78f5564afe39d"}"#;
    let replied = format!(
        "{{\"state\":\"replied\",\"status\":200,\"headers\":[[\"x-a\",\"1\"]],\"content\":{content}}}\npaid"
    );
    let interrupted = format!("{{\"state\":\"interrupted\",\"content\":{content}}}\n");
    cluster.client.put("/shims/old/keys/%22order-7%22", replied).await.expect("written");
    cluster.client.put("/shims/old/keys/order-8", interrupted).await.expect("written");
    for key in ["\"order-7\"", "order-7"] {
        let headers = [("idempotency-key", key), ("authorization", "alice")];
        assert_eq!(post(shim.address(), "/pay", &headers, "5").await.body, "paid", "{key}");
    }
    assert_eq!(pay(shim.address(), "order-8", "5").await.said.as_deref(), Some("unknown"));
    assert_eq!(backend.requests().len(), 0);
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn cookies_of_http_2_are_one_line() {
    let cluster = ServerCluster::start().await;
    let count = |request: Request<Body>| async move {
        let headers = request.headers();
        let cookies: Vec<_> = headers.get_all("cookie").iter().map(|value| format!("{value:?}")).collect();
        reply(StatusCode::OK, format!("{} {:?}", cookies.join(" "), headers["via"]))
    };
    let shim = cluster.shim("cookies", serve(count).await, |shim| shim).await;
    let client = hyper_util::client::legacy::Client::builder(hyper_util::rt::TokioExecutor::new())
        .http2_only(true)
        .build_http::<Body>();
    for (method, key) in [(Method::GET, "0"), (Method::POST, "1")] {
        let headers = [("cookie", "a=1"), ("cookie", "b=2"), ("idempotency-key", key)];
        let reply = client.request(request(shim.address(), method, "/", &headers, "")).await;
        let body = Body::new(reply.expect("the shim answers").into_body());
        let body = to_bytes(body, usize::MAX).await.expect("it is whole");
        assert_eq!(String::from_utf8_lossy(&body), "\"a=1; b=2\" \"2 oarlock\"");
    }
    shim.stop().await;
}
