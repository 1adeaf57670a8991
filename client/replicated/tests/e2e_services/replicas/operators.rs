//! Tests of requests that cannot be completed without an operator.

use super::bank::Bank;
use super::client::HttpClient;
use super::program::{ProgramQuestion, Reports, program, start};
use crate::harness::{ServerCluster, own_address};
use http::Method;
use oarlock_replicated::operator::{CallSettlement, OpenRequest, RequestState, ServiceOperator, services};
use oarlock_replicated::{Backend, Service};
use oarlock_test_cluster::{PATIENCE, eventually};
use std::time::{Duration, SystemTime};

/// Returns the open requests of `shop`.
async fn open(operator: &ServiceOperator) -> Vec<OpenRequest> {
    operator.requests().await.expect("Oarlock answers")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_request_that_cannot_end_is_listed_and_ended() {
    let cluster = ServerCluster::start().await;
    let (url, _) = program(|ProgramQuestion { request, .. }| match request.get() {
        "\"x\"" => "no such article".to_owned(),
        _ => r#"{"reply": "done"}"#.to_owned(),
    })
    .await;
    let short = |shop: Service| shop.patience(Duration::from_millis(500));
    let shop = start(&cluster, &url, &Reports::default(), short).await;
    let (client, at) = (HttpClient::new(), shop.address());
    client.accepted(at, "/buy/lea", "p-1", "\"x\"", "no such article").await;
    let said = client.accepted(at, "/buy/lea", "p-2", "{}", "no such article").await;
    assert!(said.contains("p-1"), "{said}");
    let operator = ServiceOperator::new(&cluster.client, "shop", None);
    assert_eq!(services(&cluster.client).await.expect("Oarlock answers"), ["shop"]);
    let [first, second] = <[OpenRequest; 2]>::try_from(open(&operator).await).expect("two");
    assert_eq!(
        (&*first.key, &*first.id, &*first.handler, first.state),
        ("lea", "p-1", "buy", RequestState::Failing)
    );
    assert!(first.reason.contains("no such article") && first.since < SystemTime::now(), "{}", first.reason);
    assert!(second.state == RequestState::Open && second.reason.contains("p-1"), "{}", second.reason);
    assert!(operator.end("lea", "p-1", 200, "").await.is_err(), "no error ends it with a success");
    assert!(operator.end("lea", "p-1", 410, "this article is gone").await.expect("Oarlock answers"));
    assert!(!operator.end("lea", "p-1", 500, "too late").await.expect("Oarlock answers"));
    let gone = (410, r#"{"error":"this article is gone"}"#.to_owned());
    assert_eq!(client.reply(&[at], "/buy/lea", "p-1", "\"x\"").await, gone);
    assert_eq!(client.reply(&[at], "/buy/lea", "p-2", "{}").await, (200, "\"done\"".to_owned()));
    assert_eq!(open(&operator).await, []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_request_waits_until_somebody_says_what_became_of_its_call() {
    let cluster = ServerCluster::start().await;
    let bank = Bank::open(false, Duration::from_secs(2)).await;
    let (url, _) = program(|ProgramQuestion { responses, .. }| match responses.first() {
        Some(response) => format!(r#"{{"reply": {response}}}"#),
        None => r#"{"calls": [{"backend": "bank", "path": "/pay", "json": 5}]}"#.to_owned(),
    })
    .await;
    let backend = Backend::plain(&bank.url).patience(Duration::from_millis(500)).wait_if_unknown();
    let reports = Reports::default();
    let shop = start(&cluster, &url, &reports, |shop| {
        shop.backend("bank", backend.clone()).patience(Duration::from_secs(1))
    });
    let shop = shop.await;
    let (client, operator) = (HttpClient::new(), ServiceOperator::new(&cluster.client, "shop", None));
    let (first, second) = ("/buy/anna", "/buy/berta");
    for path in [first, second] {
        client.accepted(shop.address(), path, "1", "", "no answer within").await;
    }
    eventually("both wait", async || {
        let open = open(&operator).await;
        open.len() == 2 && open.iter().all(OpenRequest::is_unknown)
    })
    .await;
    let unknown = open(&operator).await;
    let RequestState::Unknown(call) = &unknown[0].state else { panic!("{unknown:?}") };
    assert_eq!(
        (call.call.to_string(), &*call.backend, call.has_shim),
        ("shop/anna/1/0".into(), "bank", false)
    );
    assert_eq!(call.what, "bank: POST /pay 5");
    // Another replica continues the request.
    cluster.crash(shop).await;
    let shop = start(&cluster, &url, &reports, |shop| shop.backend("bank", backend.patience(PATIENCE))).await;
    let paid = CallSettlement::answered(200, "payment 7");
    // While it takes a request over, the replica removes the record that the request waits, and writes it again.
    let settle = async |key, outcome: &CallSettlement| {
        operator.settle(key, "1", outcome.clone()).await.expect("Oarlock answers")
    };
    eventually("the first is settled", async || settle("anna", &paid).await).await;
    assert!(!settle("anna", &paid).await, "it is settled");
    eventually("the second is settled", async || settle("berta", &CallSettlement::NotDone).await).await;
    let (status, said) = client.reply(&[shop.address()], first, "1", "").await;
    assert_eq!((status, &*said), (200, r#"{"body":"payment 7","headers":[],"status":200}"#));
    let (status, said) = client.reply(&[shop.address()], second, "1", "").await;
    assert!(status == 200 && said.contains(r#""status":200"#), "{said}");
    // Only the second operator has made the bank execute the call again.
    let mut counts: Vec<usize> = bank.executions().into_values().collect();
    counts.sort_unstable();
    assert_eq!(counts, [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn an_old_program_finishes_what_it_has_begun_beside_the_new_one() {
    let cluster = ServerCluster::start().await;
    let bank = Bank::open(true, Duration::ZERO).await;
    // Each handler calls another path, and then a service that is unreachable at first.
    let calls = |path: &'static str| {
        move |ProgramQuestion { responses, .. }: ProgramQuestion| match responses.len() {
            0 => format!(r#"{{"calls": [{{"backend": "bank", "path": "{path}", "json": 1}}]}}"#),
            1 => r#"{"calls": [{"backend": "post", "path": "/ship", "json": 1}]}"#.to_owned(),
            _ => format!(r#"{{"reply": "{path}"}}"#),
        }
    };
    let ((old, _), (new, _)) = (program(calls("/old")).await, program(calls("/new")).await);
    let bank_of = |shop: Service| shop.backend("bank", Backend::idempotent(&bank.url));
    let (client, reports) = (HttpClient::new(), Reports::default());
    let away = Backend::plain(format!("http://{}", own_address()));
    let shop = start(&cluster, &old, &reports, |shop| {
        bank_of(shop).backend("post", away.clone()).patience(Duration::from_secs(1))
    });
    let shop = shop.await;
    let operator = ServiceOperator::new(&cluster.client, "shop", None);
    eventually("it has begun, and waits for the post", async || {
        // The client need not wait.
        let _ = client.ask(Method::POST, shop.address(), "/buy/anna", "1", "").await;
        open(&operator).await.iter().any(|request| request.reason.contains("post"))
    })
    .await;
    cluster.crash(shop).await;
    let shop = start(&cluster, &old, &reports, |shop| {
        bank_of(shop).backend("post", Backend::idempotent(&bank.url)).program("buy", 2, new)
    });
    let shop = shop.await;
    assert_eq!(client.reply(&[shop.address()], "/buy/anna", "1", "").await, (200, "\"/old\"".to_owned()));
    assert_eq!(client.reply(&[shop.address()], "/buy/anna", "2", "").await, (200, "\"/new\"".to_owned()));
}
