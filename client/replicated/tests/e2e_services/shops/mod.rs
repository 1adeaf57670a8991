//! Test of two web shops that make payments through a bank, while all processes between their clients and the bank are
//! killed at random. One shop is in Rust and has three replicas, the other is in Python and has two sidecars. The bank
//! is in Python, and does not use Oarlock.
//!
//! `make services` runs this for longer. The environment variable `SHOPS_SECONDS` sets how long processes are killed.
//! In `deployments`, the shops' handlers change, too.

#[cfg(feature = "postgres")]
mod deployments;
#[cfg_attr(not(feature = "postgres"), expect(dead_code, reason = "only `deployments` uses all of it"))]
mod launcher;
mod processes;

use crate::harness::ServerCluster;
use futures::future::join_all;
use http::Method;
use launcher::{OrderReply, Programs};
use oarlock_test_cluster::{Polling, eventually};
use processes::{SHOPS, ShopProcesses};
use rand::Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Default time for which processes are killed. It lasts longer if one of them has not been killed yet, or if
/// there were too few orders.
const DISORDER: Duration = Duration::from_secs(30);
/// Number of orders below which a run proves too little.
const ORDERS_MIN: usize = 50;
/// Number of clients of each shop.
const CLIENTS: usize = 6;
/// Number of customers of each shop. Each has its own key.
const CUSTOMERS: usize = 4;
/// Pause between two kills, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 200..3_000;

/// Order with the reply that its client got.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Order {
    shop: &'static str,
    customer: usize,
    id: String,
    receipt: OrderReply,
}

/// Sends an order until there is a reply.
async fn insist(shop: &'static str, replicas: &[SocketAddr], customer: usize, id: &str) -> Order {
    let path = format!("/checkout/customer-{customer}");
    let body = format!("{id:?}");
    let headers = [("idempotency-key", id)];
    let mut polling = Polling::start();
    loop {
        let to = replicas[rand::rng().random_range(0..replicas.len())];
        let request = crate::harness::request(to, Method::POST, &path, &headers, &body);
        // A replica that is suspended or has just started may not respond.
        // Not a timeout: the order is sent again.
        if let Ok(Ok(told)) =
            tokio::time::timeout(Duration::from_secs(10), crate::harness::send(request)).await
            && !matches!(told.status.as_u16(), 202 | 421 | 503)
        {
            assert_eq!(told.status, 200, "{shop} {id}: {told:?}");
            let receipt = serde_json::from_str(&told.body).expect("what the shops return");
            return Order { shop, customer, id: id.to_owned(), receipt };
        }
        tokio::time::sleep(polling.next_pause(|| format!("{shop} {id} has no reply"))).await;
    }
}

/// Sends orders one after another while processes are being killed.
async fn client(
    shop: &'static str,
    replicas: Vec<SocketAddr>,
    number: usize,
    is_killing: watch::Receiver<bool>,
    replies: Arc<AtomicUsize>,
) -> Vec<Order> {
    let mut orders = Vec::new();
    while *is_killing.borrow() {
        let id = format!("{number}-{}", orders.len());
        let customer = rand::rng().random_range(0..CUSTOMERS);
        orders.push(insist(shop, &replicas, customer, &id).await);
        replies.fetch_add(1, Relaxed);
    }
    orders
}

/// Kills each process once, in random order, and then random ones until `is_over`. Returns the number of kills by kind.
async fn kill_until(
    processes: &mut ShopProcesses,
    replies: &AtomicUsize,
    is_over: impl Fn() -> bool,
) -> BTreeMap<&'static str, u32> {
    let victims = processes.victims();
    let mut spared = victims.clone();
    spared.shuffle(&mut rand::rng());

    let mut kills = BTreeMap::new();
    while !spared.is_empty() || !is_over() {
        // On a busy machine, processes could be killed faster than they start.
        let before = replies.load(Relaxed);
        eventually("an order has a reply", async || replies.load(Relaxed) > before).await;

        let pause = rand::rng().random_range(PAUSE_MS);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let victim = spared.pop().or_else(|| victims.choose(&mut rand::rng()).copied());
        *kills.entry(processes.restart(victim.expect("there are processes")).await).or_default() += 1;
    }
    kills
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn no_order_is_paid_twice_whoever_dies() {
    let programs = Programs::find();
    let cluster = ServerCluster::of_three().await;
    let seconds = std::env::var("SHOPS_SECONDS").ok().map(|text| text.parse().expect("seconds"));
    let disorder = seconds.map_or(DISORDER, Duration::from_secs);
    let begun = Instant::now();
    let mut processes = ShopProcesses::start(cluster, programs).await;

    let (killing, is_killing) = watch::channel(true);
    let replies = Arc::new(AtomicUsize::new(0));
    let mut clients = Vec::new();
    for shop in SHOPS {
        for number in 0..CLIENTS {
            let orders = client(shop, processes.replicas(shop), number, is_killing.clone(), replies.clone());
            clients.push(tokio::spawn(orders));
        }
    }
    let is_over = || {
        let has_failed = clients.iter().any(JoinHandle::is_finished);
        has_failed || (begun.elapsed() > disorder && replies.load(Relaxed) > ORDERS_MIN)
    };
    let kills = kill_until(&mut processes, &replies, is_over).await;
    killing.send_replace(false);

    let orders = join_all(clients).await.into_iter().flat_map(|orders| orders.expect("each has a reply"));
    let orders: Vec<Order> = orders.collect();
    let unknown = orders.iter().filter(|order| order.receipt.1[0].1.is_none()).count();
    println!("{} orders, of {unknown} nobody knows whether they were paid; killed: {kills:?}", orders.len());
    for order in &orders {
        let again = insist(order.shop, &processes.replicas(order.shop), order.customer, &order.id).await;
        assert_eq!(again, *order, "the same when asked again");
    }
    check_the_bank(&processes, &orders).await;
    check_the_counts(&orders);
    assert!(orders.len() > ORDERS_MIN && kills.len() == 5, "too little happened to say");
}

/// Checks that each order was paid at most once, and is listed if its outcome is unknown. Also checks that each order
/// was booked exactly once, because the bank recognises repeated bookings.
async fn check_the_bank(processes: &ShopProcesses, orders: &[Order]) {
    let executed = processes.executed().await;
    let twice: Vec<_> = executed.iter().filter(|(_, count)| **count > 1).collect();
    assert!(twice.is_empty(), "done twice: {twice:?}");
    let mut unknown = BTreeSet::new();
    for Order { shop, customer, id, receipt } in orders {
        let [(_, paid), (_, booked)] = receipt.1.as_slice() else { panic!("{id}: {receipt:?}") };
        assert!(
            booked.as_ref().is_some_and(|(_, said)| said.starts_with("payment"))
                && executed.contains_key(&format!("/book {shop} {id}")),
            "{id}: {receipt:?}"
        );
        match paid {
            Some(_) => {
                assert!(executed.contains_key(&format!("/pay {shop} {id}")), "{shop} {id} was not paid")
            }
            None => drop(unknown.insert(format!("calls/{shop}/customer-{customer}/{id}/0"))),
        }
    }
    // A shim that has just started first handles the calls that others have not finished.
    eventually("the list has what nobody knows, and nothing else", async || {
        processes.unknown().await == unknown
    })
    .await;
}

/// Checks that each order was counted exactly once for its customer.
fn check_the_counts(orders: &[Order]) {
    let mut counts = BTreeMap::<_, Vec<u64>>::new();
    for order in orders {
        counts.entry((order.shop, order.customer)).or_default().push(order.receipt.0);
    }
    for (customer, mut counts) in counts {
        counts.sort_unstable();
        assert_eq!(counts, (1..=counts.len() as u64).collect::<Vec<_>>(), "{customer:?}");
    }
}
