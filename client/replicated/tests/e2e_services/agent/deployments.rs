//! A program is replaced at its address while the bank works on a payment, and is then rolled back.

use super::ShopAgent;
use super::bank::SlowBank;
use crate::harness::{ServerCluster, own_address};
use crate::replicas::called::serve;
use crate::replicas::client::HttpClient;
use crate::work::oarlock;
use axum::http::HeaderMap;
use axum::routing::post;
use axum::{Json, Router};
use oarlock_test_cluster::{binary, wait_for_value};
use serde_json::{Value, json};
use tokio::sync::watch;

const PAYS: &[&str] = &["/pay/anna"];
const CHECKS_AND_PAYS: &[&str] = &["/check", "/pay/anna"];
const FIRST_ORDER: &str = "request/shop/anna/1";

/// Way in which a program confirms its earlier calls.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Confirmation {
    IsAskedAgain,
    SendsMade,
}

/// Starts a program that calls the deployed paths, and replies with the number of the order. Returns its URL.
async fn start_program(deployed: watch::Receiver<&'static [&str]>, confirmation: Confirmation) -> String {
    let answer = async move |headers: HeaderMap, Json(question): Json<Value>| {
        let paths = *deployed.borrow();
        let mut calls = paths.iter().map(|path| json!({ "backend": "bank", "method": "POST", "path": path }));
        let answered = question["responses"].as_array().expect("a list").len();
        let made: Vec<Value> = calls.by_ref().take(answered).collect();

        let number = question["state"]["orders"].as_u64().unwrap_or(0) + 1;
        let mut answer = match calls.next() {
            Some(call) => json!({ "calls": [call] }),
            None => json!({ "reply": number, "state": { "orders": number } }),
        };
        if confirmation == Confirmation::SendsMade {
            assert_eq!(headers["oarlock-protocol"], "2");
            answer["made"] = made.into();
        }
        Json(answer)
    };
    serve(Router::new().route("/", post(answer))).await
}

/// Deploys a program that does not fit an order, rolls it back, and has `oarlock work retry` take this argument.
async fn deploy_and_roll_back(confirmation: Confirmation, retried: &str) {
    let cluster = ServerCluster::start().await;
    let path = binary("oarlock");
    let work = async |arguments: &[&str]| oarlock(&path, &cluster, arguments).await;
    let (bank, bank_url) = SlowBank::open().await;
    let (deployment, deployed) = watch::channel(PAYS);
    let program = start_program(deployed, confirmation).await;
    let backend = format!("backends.bank.idempotent = \"{bank_url}\"");
    let agent = ShopAgent::start(&cluster, own_address(), &program, &backend);

    agent.order("anna", "1").await;
    bank.wait_for_payment("anna").await;
    deployment.send_replace(CHECKS_AND_PAYS);
    bank.answer();
    let (status, said) = agent.reply("anna", "1").await;
    assert_eq!((status, bank.payments("anna")), (409, 1), "{said}");

    let (_, listed) = work(&["--state", "set-aside"]).await;
    assert_eq!(listed[0]["work"], FIRST_ORDER);
    let reason = listed[0]["reason"].as_str().expect("text");
    for words in ["step 0", "POST /pay/anna", "POST /check", "oarlock work retry"] {
        assert!(reason.contains(words), "{reason}");
    }
    HttpClient::new().accepted(agent.address, "/buy/anna", "2", "", "set aside").await;
    assert_eq!(work(&["retry", "request/shop/anna/2"]).await.0, 3, "it only waits for its turn");

    deployment.send_replace(PAYS);
    assert_eq!(
        work(&["retry", retried]).await,
        (0, vec![json!({ "work": FIRST_ORDER, "became": "retried" })])
    );
    let first = wait_for_value(async || agent.reply("anna", "1").await, |(status, _)| *status != 409).await;
    assert_eq!(first, (200, "1".to_owned()), "the second order has not overtaken it");
    assert_eq!(agent.reply("anna", "2").await, (200, "2".to_owned()));
    assert_eq!(bank.payments("anna"), 2, "one for each order");
    assert_eq!(agent.log().contains("without `made`"), confirmation == Confirmation::IsAskedAgain);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_replaced_program_is_asked_again_and_pays_once() {
    deploy_and_roll_back(Confirmation::IsAskedAgain, FIRST_ORDER).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_replaced_program_that_names_its_calls_pays_once() {
    deploy_and_roll_back(Confirmation::SendsMade, "--all").await;
}
