//! Tests of a replicated service with a real cluster and a real backend, over HTTP.

mod bank;
pub(crate) mod called;
pub(crate) mod client;
#[cfg(feature = "postgres")]
mod database;
#[cfg(all(feature = "postgres", feature = "mysql"))]
mod logins;
mod operators;
mod program;
mod sidecar;
#[cfg(feature = "sqlite")]
mod sqlite;
mod tls;
mod unchanged;
mod votes;

use crate::harness::{ServerCluster, own_address, request, send};
use axum::body::Body;
use bank::Bank;
use client::HttpClient;
use http::Method;
use oarlock_client::Session;
use oarlock_replicated::operator::{RequestState, ServiceOperator};
use oarlock_replicated::service::Running;
use oarlock_replicated::{Backend, Ctx, NoAnswer, Request, Result, Service};
use oarlock_test_cluster::{NEVER, eventually};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Handler that takes a number from the state, makes a payment, and counts the payments.
async fn checkout(ctx: Ctx, order: String) -> Result<(u64, String)> {
    let paid = ctx.call("bank", Request::post("/transfer", &order)).await?;
    let count = ctx.state().get("count")?.unwrap_or(0) + 1;
    ctx.state().set("count", &count);
    Ok((count, paid.text().into_owned()))
}

async fn replica(cluster: &ServerCluster, name: &str, backend: Backend, at: SocketAddr) -> Running {
    replica_with(&cluster.session().await, name, backend, at).await
}

async fn replica_with(session: &Session, name: &str, backend: Backend, at: SocketAddr) -> Running {
    let shop = Service::new(session, "shop").backend("bank", backend).handler("checkout", checkout);
    shop.listen(at.to_string()).instance(name).start().await.expect("it can start")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn every_request_has_one_reply_while_replicas_and_the_server_die() {
    const DIES: usize = 1;
    let mut cluster = ServerCluster::start().await;
    let bank = Bank::open(true, Duration::from_millis(5)).await;
    let addresses = [own_address(), own_address(), own_address()];
    let mut replicas = Vec::new();
    for (number, at) in addresses.iter().enumerate() {
        let session = if number == DIES { cluster.expiring_session().await } else { cluster.session().await };
        replicas.push(
            replica_with(&session, &format!("shop-{number}"), Backend::idempotent(&bank.url), *at).await,
        );
    }
    let client = HttpClient::new();
    let asks = (0..60).map(|number| {
        let client = client.clone();
        tokio::spawn(async move {
            let (path, id) = (format!("/checkout/cart%2F{}", number % 5), format!("order-{number}"));
            tokio::time::sleep(Duration::from_millis(number * 50)).await;
            let first = client.reply(&addresses, &path, &id, "\"x\"").await;
            let second = client.reply(&addresses, &path, &id, "\"x\"").await;
            assert_eq!(first, second);
            assert_eq!(first.0, 200, "{}", first.1);
            let (count, paid): (u64, String) =
                serde_json::from_str(&first.1).expect("what the handler returns");
            (number % 5, count, paid)
        })
    });
    let asks: Vec<_> = asks.collect();
    eventually("the first orders are paid", async || bank.executions().len() >= 12).await;
    drop(replicas.remove(DIES));
    eventually("further orders are paid", async || bank.executions().len() >= 20).await;
    cluster.restart(0);
    let mut replies = Vec::new();
    for ask in asks {
        replies.push(ask.await.expect("it has a reply"));
    }
    replies.sort();
    let counts: Vec<_> = replies.iter().map(|(cart, count, _)| (*cart, *count)).collect();
    let wanted: Vec<_> = (0..5).flat_map(|cart| (1..=12).map(move |count| (cart, count))).collect();
    assert_eq!(counts, wanted, "each order counts once");
    let executions = bank.executions();
    assert_eq!(executions.len(), 60, "{executions:?}");
    assert!(executions.values().all(|count| *count == 1), "{executions:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn replies_of_another_replica_say_where_it_listens() {
    let cluster = ServerCluster::start().await;
    let (bank, client) = (Bank::open(true, Duration::ZERO).await, HttpClient::new());
    let mut shops = Vec::new();
    for name in ["one", "two"] {
        shops.push(replica(&cluster, name, Backend::idempotent(&bank.url), own_address()).await);
    }
    let addresses = [shops[0].address(), shops[1].address()];
    // The second replica gets its share of the keys a moment after it has joined.
    eventually("each owns some keys, and both know whose they are", async || {
        let mut owners = Vec::new();
        for key in 0..10 {
            let path = format!("/checkout/{key}");
            let [one, two] = addresses.map(|at| client.owner(at, &path, "1"));
            owners.push((one.await, two.await));
        }
        owners.iter().all(|(one, two)| one == two) && addresses.iter().all(|at| owners.contains(&(*at, *at)))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn whoever_drops_a_replica_lets_go_of_its_session() {
    let cluster = ServerCluster::start().await;
    let bank = Bank::open(true, NEVER).await;
    let session = cluster.expiring_session().await;
    session.put_ephemeral("/mine", "").await.expect("it has a session");
    let shop = Service::new(&session, "shop").backend("bank", Backend::idempotent(&bank.url));
    let shop = shop.handler("checkout", checkout).patience(NEVER).start().await.expect("it can start");
    let at = shop.address();
    let _client =
        tokio::spawn(
            async move { HttpClient::new().ask(Method::POST, at, "/checkout/a", "1", "\"x\"").await },
        );
    eventually("the bank is asked", async || !bank.executions().is_empty()).await;
    drop((shop, session));
    // The client still waits for its reply.
    eventually("the session has ended", async || {
        cluster.client.get("/mine").await.is_ok_and(|found| found.is_none())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn clients_hear_what_is_wrong_and_what_is_not_decided() {
    let cluster = ServerCluster::start().await;
    let bank = Bank::open(true, Duration::ZERO).await;
    let shop = replica(&cluster, "shop", Backend::idempotent(&bank.url), own_address()).await;
    let (client, at) = (HttpClient::new(), shop.address());
    let ask =
        async |method, path, id, body| client.ask(method, at, path, id, body).await.expect("it listens");
    assert_eq!(client.reply(&[at], "/checkout/a", "1", "\"x\"").await, (200, "[1,\"0\"]".to_owned()));
    for (method, path, id, body, status, why) in [
        (Method::POST, "/checkout/a", "", "\"x\"", 400, "Idempotency-Key"),
        (Method::POST, "/checkout/a", "2", "{", 400, "no JSON"),
        (Method::POST, "/checkout/a", "2", r#""\ud83c""#, 400, "cut in half"),
        (Method::POST, "/checkout", "2", "\"x\"", 404, "/HANDLER/KEY"),
        (Method::POST, "/sell/a", "2", "\"x\"", 404, "there is checkout"),
        (Method::POST, "/checkout/a", "1", "\"y\"", 422, "another request"),
        (Method::POST, "/checkout/a", "2", "7", 400, "what the handler takes"),
        (Method::GET, "/checkout/a", "1", "", 200, "[1,"),
        (Method::GET, "/checkout/a", "3", "", 404, "\\\"3\\\""),
        (Method::DELETE, "/checkout/a", "3", "", 404, "no reply"),
        (Method::DELETE, "/checkout/a", "1", "", 204, ""),
        (Method::POST, "/checkout/a", "1", "\"x\"", 410, "acknowledged"),
    ] {
        let (found, said) = ask(method.clone(), path, id, body).await;
        assert!(found == status && said.contains(why), "{method} {path} {id} {body}: {found} {said}");
    }
    let mut latin_1 = request(at, Method::POST, "/checkout/a", &[("idempotency-key", "2")], "");
    *latin_1.body_mut() = Body::from(b"\"M\xfcller\"".as_slice());
    let refused = send(latin_1).await.expect("it listens");
    assert!(refused.status == 400 && refused.body.contains("not in UTF-8"), "{refused:?}");
    assert_eq!(bank.executions().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a quiet machine"]
async fn a_replica_stops_soon_while_oarlock_is_away() {
    let cluster = ServerCluster::start().await;
    let shop =
        replica(&cluster, "shop", Backend::plain(format!("http://{}", own_address())), own_address()).await;
    drop(cluster);
    let begun = Instant::now();
    assert!(shop.stop().await.is_err(), "nobody can take over its keys");
    assert!(begun.elapsed() < Duration::from_secs(10), "containers get 10 s");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_handler_that_does_not_fit_its_journal_sets_the_request_aside() {
    let cluster = ServerCluster::start().await;
    let bank = Bank::open(false, Duration::ZERO).await;
    let (client, at) = (HttpClient::new(), own_address());
    let reports = Arc::new(Mutex::new(Vec::new()));
    let start = async |path: &'static str, is_stuck: bool| {
        let handler = move |ctx: Ctx, (): ()| async move {
            let first = ctx.call("bank", Request::post(path, &1)).await;
            let second = match is_stuck {
                // The second call never succeeds, so the response to the first one stays in the journal, and the
                // request stays open.
                true => ctx.call("nobody", Request::get("/")).await,
                false => ctx.call("bank", Request::get("/second")).await,
            };
            assert!(!matches!(second, Err(NoAnswer::Unknown(_))), "{second:?}");
            Ok(first?.text().into_owned())
        };
        let (session, reports) = (cluster.session().await, reports.clone());
        let shop = Service::new(&session, "shop").backend("bank", Backend::plain(&bank.url));
        let shop = shop.handler("buy", handler).patience(Duration::from_millis(500));
        let shop = shop.on_report(move |what| reports.lock().expect("whole").push(what.to_owned()));
        shop.listen(at.to_string()).instance("shop").start().await.expect("it can start")
    };
    let old = start("/transfer", true).await;
    client.accepted(at, "/buy/a", "1", "", "nobody").await;
    cluster.crash(old).await;
    let new = start("/pay", false).await;
    let (status, said) = client.reply(&[at], "/buy/a", "1", "").await;
    assert_eq!(status, 409, "{said}");
    assert!(said.contains("bank: POST /transfer 1") && said.contains("bank: POST /pay 1"), "{said}");
    assert!(reports.lock().expect("whole").iter().any(|what| what.contains("set aside")));

    // The request holds its key, but no other.
    client.accepted(at, "/buy/a", "2", "", "it is set aside").await;
    assert_eq!(client.reply(&[at], "/buy/b", "1", "").await.0, 200);
    let operator = ServiceOperator::new(&cluster.client, "shop", None);
    let open = operator.requests().await.expect("Oarlock answers");
    assert!(open[0].state == RequestState::SetAside && open[1].reason.contains("before it"), "{open:?}");
    assert!(!operator.retry("a", "2").await.expect("Oarlock answers"), "it is not set aside");

    // After the rollback both requests end. The second call was never made, so it may change.
    cluster.crash(new).await;
    let _rolled_back = start("/transfer", false).await;
    for id in ["1", "2"] {
        assert_eq!(client.reply(&[at], "/buy/a", id, "").await.0, 200);
    }
    assert!(bank.executions().values().all(|count| *count == 1), "{:?}", bank.executions());
}
