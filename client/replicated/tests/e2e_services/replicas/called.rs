//! Tests with called services that behave like real ones: they refuse temporarily, require a `Content-Length`, or
//! respond with an empty body or a PDF.

use super::client::HttpClient;
use super::program::{ProgramQuestion, Reports, program, start};
use crate::harness::{CannedServer, ServerCluster, own_address};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, post};
use http::Method;
use oarlock_replicated::{Backend, Ctx, Failed, Request as Call, Result, Service};
use oarlock_test_cluster::{NEVER, eventually};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Payment service that supports `Idempotency-Key` as the draft of that header describes: it refuses copies of a call
/// that it is still executing.
#[derive(Clone, Default)]
struct Payments {
    /// Number of each payment, by the call's key. `None` while the payment is being made.
    made: Arc<Mutex<HashMap<String, Option<usize>>>>,
    /// Number of refused copies.
    refused: watch::Sender<usize>,
    /// Number of refused copies with which a payment ends.
    refusals: usize,
}

impl Payments {
    async fn open(refusals: usize) -> (Self, String) {
        let payments = Self { refusals, ..Self::default() };
        let routes = Router::new().route("/pay", post(pay)).with_state(payments.clone());
        (payments, serve(routes).await)
    }

    fn count(&self) -> usize {
        self.made.lock().expect("whole").len()
    }
}

async fn pay(State(payments): State<Payments>, headers: HeaderMap) -> Response {
    let key = headers["idempotency-key"].to_str().expect("ASCII").to_owned();
    {
        let mut made = payments.made.lock().expect("whole");
        match made.get(&key) {
            Some(Some(number)) => return format!("payment {number}").into_response(),
            Some(None) => {
                let status = [409, 425, 429, 503][*payments.refused.borrow() % 4];
                payments.refused.send_modify(|refused| *refused += 1);
                return StatusCode::from_u16(status).expect("a status").into_response();
            }
            None => drop(made.insert(key.clone(), None)),
        }
    }
    // The payment continues even if its caller has disconnected.
    let paid = tokio::spawn(async move {
        payments
            .refused
            .subscribe()
            .wait_for(|refused| *refused >= payments.refusals)
            .await
            .expect("it lives");
        let mut made = payments.made.lock().expect("whole");
        let number = made.len();
        made.insert(key, Some(number));
        format!("payment {number}")
    });
    paid.await.expect("it is paid").into_response()
}

pub async fn serve(routes: Router) -> String {
    let listener = TcpListener::bind(own_address()).await.expect("the address is free");
    let address = listener.local_addr().expect("it listens");
    tokio::spawn(async move { axum::serve(listener, routes).await });
    format!("http://{address}")
}

async fn order(ctx: Ctx, (): ()) -> Result<(u16, String)> {
    let paid = ctx.call("bank", Call::post("/pay", &1)).await?;
    Ok((paid.status, paid.text().into_owned()))
}

async fn shop(cluster: &ServerCluster, bank: Backend) -> oarlock_replicated::service::Running {
    let shop = Service::new(&cluster.session().await, "shop").backend("bank", bank).handler("buy", order);
    shop.listen(own_address().to_string()).start().await.expect("it can start")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn not_now_is_no_answer_to_a_repeated_call() {
    let cluster = ServerCluster::start().await;
    // Each of the four statuses is seen before the payment ends.
    let (payments, url) = Payments::open(4).await;
    let shop = shop(&cluster, Backend::idempotent(url).patience(Duration::from_millis(200))).await;
    let reply = HttpClient::new().reply(&[shop.address()], "/buy/anna", "1", "").await;
    assert_eq!(reply, (200, r#"[200,"payment 1"]"#.to_owned()));
    assert_eq!(payments.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn not_now_is_no_answer_to_a_first_attempt() {
    let cluster = ServerCluster::start().await;
    let text =
        |status| format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 3\r\n\r\n{status}");
    // The first order is refused twice before it starts, so its 409 is final. The second may be running after its 503.
    let mut bank = CannedServer::serve([429, 425, 409, 503, 409, 200].map(text).into()).await;
    let shop = shop(&cluster, Backend::idempotent(format!("http://{}", bank.address))).await;
    let order = async |id| HttpClient::new().reply(&[shop.address()], "/buy/anna", id, "").await;
    assert_eq!(order("1").await, (200, r#"[409,"409"]"#.to_owned()));
    assert_eq!(order("2").await, (200, r#"[200,"200"]"#.to_owned()));
    assert_eq!(bank.requests().len(), 6);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn whoever_takes_over_waits_for_the_payment_that_is_under_way() {
    let cluster = ServerCluster::start().await;
    let (payments, url) = Payments::open(1).await;
    let first = shop(&cluster, Backend::idempotent(&url)).await;
    let at = first.address();
    let client =
        tokio::spawn(async move { HttpClient::new().ask(Method::POST, at, "/buy/anna", "1", "").await });
    eventually("the bank is asked", async || payments.count() == 1).await;
    cluster.crash(first).await;
    client.abort();
    let second = shop(&cluster, Backend::idempotent(url)).await;
    let reply = HttpClient::new().reply(&[second.address()], "/buy/anna", "1", "").await;
    assert_eq!(reply, (200, r#"[200,"payment 1"]"#.to_owned()));
    assert_eq!(payments.count(), 1);
}

/// Responds as a different service for each path.
async fn answer(request: Request) -> Response {
    let has_length = request.headers().contains_key("content-length");
    match request.uri().path() {
        "/sold-out" => StatusCode::CONFLICT.into_response(),
        "/strict" if !has_length => StatusCode::LENGTH_REQUIRED.into_response(),
        "/strict" => request.method().to_string().into_response(),
        "/nothing" => StatusCode::NO_CONTENT.into_response(),
        "/pdf" => {
            let headers = [("content-type", "application/pdf".as_bytes()), ("x-from", "Zürich".as_bytes())];
            let mut response = b"%PDF-1.7\n\xe2\xe3\xcf\xd3".as_slice().into_response();
            for (name, value) in headers {
                response.headers_mut().insert(name, value.try_into().expect("a value"));
            }
            response
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn programs_are_given_whatever_services_answer() {
    let cluster = ServerCluster::start().await;
    let bank = serve(Router::new().fallback(any(answer))).await;
    // The program calls the path in its request, and replies with the response.
    let (url, _) = program(|ProgramQuestion { request, responses, .. }| match responses.first() {
        Some(response) => format!(r#"{{"reply": {response}}}"#),
        None => format!(r#"{{"calls": [{{"backend": "bank", "method": "post", "path": {request}}}]}}"#),
    })
    .await;
    for backend in [Backend::idempotent(&bank), Backend::plain(&bank)] {
        let shop = start(&cluster, &url, &Reports::default(), |shop| shop.backend("bank", backend)).await;
        for (path, wanted) in [
            (
                "/strict",
                r#""body":"POST","headers":[["content-type","text/plain; charset=utf-8"]],"status":200"#,
            ),
            ("/nothing", r#""body":"","headers":[],"status":204"#),
            (
                "/pdf",
                r#""body":{"base64":"JVBERi0xLjcK4uPP0w=="},"headers":[["content-type","application/pdf"],["x-from","Zürich"]],"status":200"#,
            ),
            ("/sold-out", r#""body":"","headers":[],"status":409"#),
        ] {
            let id = format!("{path} of {}", shop.address());
            let reply =
                HttpClient::new().reply(&[shop.address()], "/buy/anna", &id, &format!("{path:?}")).await;
            assert_eq!(reply, (200, format!("{{{wanted}}}")));
        }
        cluster.crash(shop).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn header_names_can_begin_with_capitals() {
    let cluster = ServerCluster::start().await;
    let paid = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\npaid";
    let mut bank = CannedServer::serve(vec![paid.to_owned()]).await;
    let backend = Backend::idempotent(format!("http://{}", bank.address)).title_case_headers();
    let shop = shop(&cluster, backend).await;
    let reply = HttpClient::new().reply(&[shop.address()], "/buy/anna", "1", "").await;
    assert_eq!(reply, (200, r#"[200,"paid"]"#.to_owned()));
    let sent = bank.requests().concat();
    assert!(sent.contains("\r\nIdempotency-Key: "), "{sent}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_wrong_word_in_the_settings_costs_no_order() {
    let cluster = ServerCluster::start().await;
    let (payments, bank) = Payments::open(0).await;
    let (url, _) = program(|ProgramQuestion { request, responses, .. }| match responses.first() {
        Some(response) => format!(r#"{{"reply": {response}}}"#),
        None => format!(r#"{{"calls": [{{"backend": "bank", "method": "POST", "path": {request}}}]}}"#),
    })
    .await;
    let (client, reports) = (HttpClient::new(), Reports::default());
    let short = |shop: Service| shop.patience(Duration::from_millis(500));
    let wrong =
        start(&cluster, &url, &reports, |shop| short(shop).backend("Bank", Backend::plain(&bank))).await;
    client.accepted(wrong.address(), "/buy/anna", "1", r#""/pay""#, "no backend of that name").await;
    assert!(reports.have("no backend of that name"), "{reports:?}");
    cluster.crash(wrong).await;
    let right =
        start(&cluster, &url, &reports, |shop| short(shop).backend("bank", Backend::plain(&bank))).await;
    let (status, said) = client.reply(&[right.address()], "/buy/anna", "1", r#""/pay""#).await;
    assert!(status == 200 && said.contains("payment 1") && payments.count() == 1, "{status} {said}");
    // An invalid path is a mistake in the program, which can be corrected.
    client.accepted(right.address(), "/buy/berta", "1", r#""pay""#, "slash").await;
    assert!(reports.have("slash"), "{reports:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_shim_that_is_not_there_is_noticed_before_anything_is_paid_twice() {
    let cluster = ServerCluster::start().await;
    // This service executes each copy of a call, and never responds.
    let bank = super::bank::Bank::open(false, NEVER).await;
    let (url, _) = program(|ProgramQuestion { responses, .. }| match responses.first() {
        Some(response) => format!(r#"{{"reply": {response}}}"#),
        None => r#"{"calls": [{"backend": "bank", "method": "POST", "path": "/pay"}]}"#.to_owned(),
    })
    .await;
    let reports = Reports::default();
    let shim = || Backend::shim(&bank.url);
    let first = start(&cluster, &url, &reports, |shop| shop.backend("bank", shim())).await;
    let at = first.address();
    let client =
        tokio::spawn(async move { HttpClient::new().ask(Method::POST, at, "/buy/anna", "1", "").await });
    eventually("the bank is asked", async || !bank.executions().is_empty()).await;
    assert!(reports.have("there is no shim"), "{reports:?}");
    cluster.crash(first).await;
    client.abort();
    let second = start(&cluster, &url, &reports, |shop| shop.backend("bank", shim())).await;
    let (status, said) = HttpClient::new().reply(&[second.address()], "/buy/anna", "1", "").await;
    assert!(status == 200 && said.contains("unknown"), "{status} {said}");
    assert!(bank.executions().values().all(|count| *count == 1), "{:?}", bank.executions());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn new_requests_that_arrive_together_are_not_taken_for_interrupted_ones() {
    let cluster = ServerCluster::start().await;
    // Without its shim, an interrupted call is not sent again.
    let bank = serve(Router::new().route("/pay", post(async || "paid"))).await;
    let shop = shop(&cluster, Backend::shim(bank)).await;
    let at = shop.address();
    let client = HttpClient::new();

    for key in 0..60 {
        let mut orders = tokio::task::JoinSet::new();
        for id in 0..6 {
            let client = client.clone();
            orders
                .spawn(async move { client.reply(&[at], &format!("/buy/{key}"), &id.to_string(), "").await });
        }
        for reply in orders.join_all().await {
            assert_eq!(reply, (200, r#"[200,"paid"]"#.to_owned()), "key {key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_replica_of_a_failing_request_repeats_no_call_that_has_a_response() {
    let cluster = ServerCluster::start().await;
    let client = HttpClient::new();
    let text = |status| format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    for (id, first) in [("1", 200), ("2", 402), ("3", 500)] {
        // The bank has forgotten the key when it is called again.
        let server = CannedServer::serve([first, 201].map(text).into()).await;
        let bank = || Backend::idempotent(format!("http://{}", server.address));
        let (count, mut runs) = watch::channel(0);
        let fails = move |ctx, ()| {
            count.send_modify(|count| *count += 1);
            async { order(ctx, ()).await.and(Err::<(), _>(Failed::again("not yet"))) }
        };
        let failing =
            Service::new(&cluster.session().await, "shop").backend("bank", bank()).handler("buy", fails);
        let failing = failing.listen(own_address().to_string()).start().await.expect("it can start");
        let replicas = [failing.address()];
        tokio::select! {
            reply = client.reply(&replicas, "/buy/anna", id, "") => panic!("it has ended: {reply:?}"),
            _ = runs.wait_for(|runs| *runs > 1) => {}
        }
        failing.stop().await.expect("the cluster serves");

        let next = shop(&cluster, bank()).await;
        let reply = client.reply(&[next.address()], "/buy/anna", id, "").await;
        assert_eq!(reply, (200, format!(r#"[{first},""]"#)));
        next.stop().await.expect("the cluster serves");
    }
}
