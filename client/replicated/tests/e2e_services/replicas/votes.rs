//! Tests of replicas that all run every request and vote, with one replica that differs from the others.

use super::bank::Bank;
use super::client::HttpClient;
use crate::harness::{ServerCluster, own_address};
use oarlock_replicated::service::Running;
use oarlock_replicated::{Backend, Ctx, Failed, Request, Result, Service};
use oarlock_test_cluster::{PATIENCE, Polling};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::watch;

const REPLICAS: usize = 3;
const HOUR: u64 = 3600;

/// Difference between one replica and the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplicaDifference {
    Nothing,
    /// The clock differs by this many hours.
    TimeZone(u64),
    /// The random numbers do not come from the handler's context.
    Luck,
}

async fn replica(
    cluster: &ServerCluster,
    shim: SocketAddr,
    at: SocketAddr,
    own: ReplicaDifference,
) -> Running {
    let handler = move |ctx: Ctx, order: String| async move {
        // Shared, so that every replica gets another number.
        static DRAWN: AtomicU64 = AtomicU64::new(0);
        let luck =
            if own == ReplicaDifference::Luck { DRAWN.fetch_add(1, Ordering::Relaxed) } else { ctx.random() };
        let paid = ctx.call("bank", Request::post("/transfer", &(order, luck))).await?;
        let count = ctx.state().get("count")?.unwrap_or(0) + 1;
        ctx.state().set("count", &count);
        let zone = if let ReplicaDifference::TimeZone(hours) = own { hours } else { 0 };
        let hour = (ctx.now().duration_since(UNIX_EPOCH)?.as_secs() / HOUR + zone) % 24;
        Ok((count, paid.text().into_owned(), format!("paid at {hour} o'clock")))
    };
    let session = cluster.session().await;
    let shop = Service::new(&session, "shop").handler("checkout", handler).vote(REPLICAS);
    let shop = shop.backend("bank", Backend::shim(format!("http://{shim}")));
    shop.listen(at.to_string()).start().await.expect("it can start")
}

/// Sends orders until the replica that differs has stopped, and returns the reason.
async fn found(cluster: &ServerCluster, own: ReplicaDifference) -> String {
    let bank = Bank::open(false, Duration::ZERO).await;
    let address = bank.url.trim_start_matches("http://").parse().expect("an address");
    let quorum = "shop=2of3".parse().expect("a quorum");
    let shim = cluster.shim("bank", address, |shim| shim.caller(quorum)).await;
    let addresses = [own_address(), own_address(), own_address()];
    let _one = replica(cluster, shim.address(), addresses[0], ReplicaDifference::Nothing).await;
    let _two = replica(cluster, shim.address(), addresses[1], ReplicaDifference::Nothing).await;
    let mut odd = replica(cluster, shim.address(), addresses[2], own).await;
    let client = HttpClient::new();
    let mut numbers = 0..;
    let mut order = async || {
        let number: u64 = numbers.next().expect("numbers do not end");
        let id = format!("order-{number}");
        let (status, said) = client.reply(&addresses[..2], "/checkout/anna", &id, "\"x\"").await;
        let wanted = format!("[{},\"{number}\"", number + 1);
        assert!(status == 200 && said.starts_with(&wanted), "each is paid and counted once: {said}");
    };

    // A replica that comes too late for an order takes the result of the others, and shows no difference.
    let mut polling = Polling::start();
    let mut ended = pin!(odd.ended());
    let why = loop {
        order().await;
        tokio::select! {
            ended = &mut ended => break ended.expect_err("it stops for a reason").to_string(),
            () = tokio::time::sleep(polling.next_pause(|| "the replica still runs".to_owned())) => {}
        }
    };

    // The last orders are completed without that replica.
    for _ in 0..4 {
        order().await;
    }
    assert!(bank.executions().values().all(|count| *count == 1), "the bank is asked once for all replicas");
    shim.stop().await;
    why
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_replica_in_another_time_zone_stops_and_says_where_it_differed() {
    let cluster = ServerCluster::start().await;
    let why = found(&cluster, ReplicaDifference::TimeZone(9)).await;
    assert!(why.matches("o'clock").count() == 2 && why.contains("in request \"order-"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_replica_with_random_numbers_of_its_own_is_found_before_the_call_leaves() {
    let cluster = ServerCluster::start().await;
    let why = found(&cluster, ReplicaDifference::Luck).await;
    let (own, majority) = why.split_once("where the majority has").expect("it names both");
    assert!(own.contains("bank: POST /transfer") && majority.contains("bank: POST /transfer"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn replicas_that_vote_need_no_session() {
    let cluster = ServerCluster::start().await;
    let mut replicas = Vec::new();
    for _ in 0..REPLICAS {
        let session = cluster.session().await;
        let greet = |_: Ctx, (): ()| async { Result::Ok("hello") };
        let service = Service::new(&session, "greeter").handler("greet", greet).vote(REPLICAS);
        replicas.push(service.start().await.expect("it can start"));
        session.close().await.expect("it was open");
    }
    let addresses: Vec<SocketAddr> = replicas.iter().map(Running::address).collect();
    let reply = HttpClient::new().reply(&addresses, "/greet/anna", "1", "").await;
    assert_eq!(reply, (200, "\"hello\"".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_late_replica_gets_a_response_from_the_journal_that_no_shim_can_give_it() {
    let cluster = ServerCluster::start().await;
    let bank = Bank::open(false, Duration::ZERO).await;
    let address = bank.url.trim_start_matches("http://").parse().expect("an address");
    let quorum = "shop=2of3".parse().expect("a quorum");
    let shim = cluster.shim("bank", address, |shim| shim.caller(quorum)).await;

    let (paid, mut payers) = watch::channel([false; REPLICAS]);
    let (woke, has_woken) = watch::channel(false);
    let mut replicas = Vec::new();
    for (number, shim) in [shim.address(), shim.address(), own_address()].into_iter().enumerate() {
        let paid = paid.clone();
        let woke = woke.clone();
        let is_first = AtomicBool::new(true);
        let handler = move |ctx: Ctx, (): ()| {
            let paid = paid.clone();
            let woke = woke.clone();
            let is_slow = number == 2 && is_first.swap(false, Ordering::Relaxed);
            async move {
                if is_slow {
                    tokio::time::sleep(Duration::from_secs(6)).await;
                    woke.send_replace(true);
                }
                ctx.call("bank", Request::post("/transfer", &1)).await?;
                paid.send_modify(|payers| payers[number] = true);
                ctx.call("bank", Request::post("/transfer", &2)).await?;
                Err::<(), _>(Failed::again("not yet"))
            }
        };
        let shop = Service::new(&cluster.session().await, "shop").handler("checkout", handler).vote(REPLICAS);
        let shop = shop.backend("bank", Backend::shim(format!("http://{shim}")));
        replicas.push(shop.start().await.expect("it can start"));
    }

    let client = HttpClient::new();
    let first = [replicas[0].address()];
    let all_have_paid = tokio::time::timeout(PATIENCE, payers.wait_for(|payers| *payers == [true; REPLICAS]));
    tokio::select! {
        reply = client.reply(&first, "/checkout/anna", "1", "") => panic!("it has ended: {reply:?}"),
        waited = all_have_paid => assert!(waited.is_ok(), "the late replica still waits for its shim"),
    }
    assert!(*has_woken.borrow(), "a slow run was interrupted, so a difference of its own would not be found");
    shim.stop().await;
}

/// Voters of release 0.5.0 elect no step, and list a call as unknown only once.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_voter_without_a_majority_hides_no_unknown_call_of_the_others() {
    let cluster = ServerCluster::start().await;
    let shim = cluster.shim("bank", own_address(), |shim| shim).await;
    let unknown = r#"{"since": 1, "reason": "the shim has ended",
        "unknown": {"step": 0, "backend": "bank", "what": "POST /transfer", "has_shim": true}}"#;
    cluster.client.put("/replicated/shop/waits/anna/1", unknown).await.expect("the cluster serves");

    let handler = async |ctx: Ctx, order: String| {
        Ok(ctx.call("bank", Request::post("/transfer", &order)).await?.status)
    };
    let shop = Service::new(&cluster.session().await, "shop").handler("checkout", handler).vote(REPLICAS);
    let shop = shop.backend("bank", Backend::shim(format!("http://{}", shim.address())));
    let shop = shop.patience(Duration::from_secs(3)).start().await.expect("it can start");

    // Berta's request begins three seconds later, so Anna's has come to its own reason by then.
    let client = HttpClient::new();
    client.accepted(shop.address(), "/checkout/anna", "1", "\"x\"", "is stored").await;
    client.accepted(shop.address(), "/checkout/berta", "1", "\"x\"", "no majority").await;
    let said = client.accepted(shop.address(), "/checkout/anna", "1", "\"x\"", "It waits").await;
    assert!(said.contains("the shim has ended"), "{said}");
}
