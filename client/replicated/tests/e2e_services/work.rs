//! Test of `oarlock work`, which lists requests and calls that wait for an operator. They continue after they are
//! settled.

use crate::harness::{CannedServer, ServerCluster, own_address, pay, program};
use crate::replicas::client::HttpClient;
use oarlock_replicated::{Backend, Ctx, Failed, Request, Result, Service};
use oarlock_test_cluster::{PATIENCE, binary, eventually};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

/// Runs the command. Returns the lines that it has printed, and its exit code.
pub(crate) async fn oarlock(path: &Path, cluster: &ServerCluster, arguments: &[&str]) -> (i32, Vec<Value>) {
    let mut command = program(path);
    command.arg(format!("--timeout={}s", PATIENCE.as_secs()));
    command.args(["-o", "json", "work"]).args(arguments);
    let ran = command.env("OARLOCK_ENDPOINTS", cluster.urls.join(",")).output().await.expect("it is built");
    let lines = String::from_utf8_lossy(&ran.stdout).lines().map(serde_json::from_str).collect();
    let lines = lines_or_panic(lines, &ran.stderr);
    (ran.status.code().unwrap_or(-1), lines)
}

fn lines_or_panic(lines: serde_json::Result<Vec<Value>>, errors: &[u8]) -> Vec<Value> {
    lines.unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(errors)))
}

/// Handler that makes a payment, or always fails.
async fn buy(ctx: Ctx, order: String) -> Result<String> {
    if order == "nothing" {
        return Err(Failed::again("this article is not in the catalogue"));
    }
    let paid = ctx.call("bank", Request::post("/pay", &order)).await?;
    Ok(paid.text().into_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn what_waits_for_somebody_is_listed_and_settled() {
    let path = binary("oarlock");
    let cluster = ServerCluster::start().await;
    // Accepts each call, and then breaks the connection.
    let bank = CannedServer::serve(vec![String::new(); 3]).await;
    let shim = cluster.shim("bank", bank.address, |shim| shim.caller("shop".parse().expect("a name"))).await;
    let backend = Backend::shim(format!("http://{}", shim.address())).wait_if_unknown();
    let shop = Service::new(&cluster.session().await, "shop").backend("bank", backend).handler("buy", buy);
    let shop = shop.patience(Duration::from_secs(1)).listen(own_address().to_string());
    let shop = shop.start().await.expect("it can start");

    let client = HttpClient::new();
    client.accepted(shop.address(), "/buy/anna", "1", "\"a book\"", "is stored").await;
    client.accepted(shop.address(), "/buy/berta", "1", "\"nothing\"", "is stored").await;
    assert_eq!(pay(shim.address(), "order 7", "5.00").await.said.as_deref(), Some("unknown"));

    let listed = async || oarlock(&path, &cluster, &[]).await;
    let states = |items: &[Value]| -> Vec<(String, String)> {
        let text = |item: &Value, field: &str| item[field].as_str().unwrap_or_default().to_owned();
        items.iter().map(|item| (text(item, "work"), text(item, "state"))).collect()
    };
    let pair = |work: &str, state: &str| (work.to_owned(), state.to_owned());
    let wanted = [
        pair("request/shop/anna/1", "unknown"),
        pair("call/bank/keys/order%207", "unknown"),
        pair("request/shop/berta/1", "failing"),
    ];
    eventually("all three are listed", async || {
        let (code, items) = listed().await;
        code == 0 && wanted.iter().all(|one| states(&items).contains(one))
    })
    .await;
    let (_, items) = listed().await;
    let berta = items.iter().find(|item| item["work"] == "request/shop/berta/1").expect("it is listed");
    assert!(berta["reason"].as_str().is_some_and(|why| why.contains("catalogue")), "{berta}");
    let (_, failing) = oarlock(&path, &cluster, &["--state", "failing"]).await;
    assert_eq!(states(&failing), [pair("request/shop/berta/1", "failing")]);

    let paid = ["--executed", "200", "--body", "payment 7"];
    for work in ["request/shop/anna/1", "call/bank/keys/order%207"] {
        let (code, _) = oarlock(&path, &cluster, &[&["settle", work][..], &paid].concat()).await;
        assert_eq!(code, 0, "{work}");
    }
    let ended = ["end", "request/shop/berta/1", "--status", "404", "--error", "no such article"];
    assert_eq!(oarlock(&path, &cluster, &ended).await.0, 0);
    assert_eq!(oarlock(&path, &cluster, &ended).await.0, 3, "it has its reply");
    assert_eq!(oarlock(&path, &cluster, &["end", "call/bank/keys/1", "--error", "x"]).await.0, 2);

    assert_eq!(pay(shim.address(), "order 7", "5.00").await.body, "payment 7");
    let replicas = [shop.address()];
    let anna = client.reply(&replicas, "/buy/anna", "1", "\"a book\"").await;
    assert_eq!(anna, (200, "\"payment 7\"".to_owned()), "the order goes on with what was found out");
    let berta = client.reply(&replicas, "/buy/berta", "1", "\"nothing\"").await;
    assert_eq!(berta, (404, r#"{"error":"no such article"}"#.to_owned()));
    assert_eq!(listed().await, (0, Vec::new()), "nothing is left");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn services_and_shims_with_a_root_of_their_own_are_listed_and_settled() {
    let path = binary("oarlock");
    let cluster = ServerCluster::start().await;
    let bank = CannedServer::serve(vec![String::new()]).await;
    let shim = cluster.shim("bank", bank.address, |shim| shim.root("/team/bank")).await;
    let shop = Service::new(&cluster.session().await, "shop").root("/team/shop").handler("buy", buy);
    let shop = shop.patience(Duration::from_secs(1)).listen(own_address().to_string());
    let shop = shop.start().await.expect("it can start");
    HttpClient::new().accepted(shop.address(), "/buy/anna", "1", "\"nothing\"", "is stored").await;
    assert_eq!(pay(shim.address(), "7", "5.00").await.said.as_deref(), Some("unknown"));

    let roots = ["--service-root", "shop=/team/shop", "--shim-root", "bank=/team/bank"];
    let work = async |arguments: &[&str]| oarlock(&path, &cluster, &[arguments, &roots].concat()).await;
    eventually("both are listed", async || work(&[]).await.1.len() == 2).await;
    assert_eq!(oarlock(&path, &cluster, &[]).await, (0, Vec::new()), "the default roots have nothing");
    assert_eq!(work(&["settle", "call/bank/keys/7", "--executed", "200", "--body", "paid"]).await.0, 0);
    assert_eq!(pay(shim.address(), "7", "5.00").await.body, "paid");
    assert_eq!(work(&["end", "request/shop/anna/1", "--error", "no such article"]).await.0, 0);
    eventually("nothing is left", async || work(&[]).await == (0, Vec::new())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_stored_request_is_not_denied_after_its_handler_was_removed() {
    let cluster = ServerCluster::start().await;
    let start = async |handler: &str| {
        let service = Service::new(&cluster.session().await, "shop").patience(Duration::from_millis(200));
        service.handler(handler, buy).listen(own_address().to_string()).start().await.expect("it starts")
    };
    let client = HttpClient::new();
    let order = r#""nothing""#;
    let old = start("buy").await;
    client.accepted(old.address(), "/buy/anna", "1", order, "catalogue").await;
    cluster.crash(old).await;

    let new = start("sell").await;
    let post = async |path: &str, id: &str| client.reply(&[new.address()], path, id, order).await;
    let (status, said) = post("/buy/anna", "1").await;
    assert!(status == 409 && said.contains("Deploy that handler again"), "{status}: {said}");
    assert_eq!(post("/buy/anna", "2").await.0, 404, "a new request");
    assert_eq!(post("/rent/anna", "1").await.0, 404, "another request with the same id");
}
