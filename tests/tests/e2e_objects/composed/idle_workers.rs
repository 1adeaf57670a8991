//! The cost of an item does not grow with the number of idle workers.

use super::queues::{complete, item, wait};
use super::{RawClient, single_key, start};
use oarlock_proto::v1;
use oarlock_test_cluster::{Cluster, finished};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const MEMBERS: usize = 3;
const ITEMS: usize = 20;

/// Calls of all workers.
#[derive(Default)]
struct CallCounts {
    claims: AtomicUsize,
    /// Waits that have ended because of an item.
    wake_ups: AtomicUsize,
    /// Workers whose first wait has ended by its time.
    idle: AtomicUsize,
}

/// Works as the schema tells a library to.
async fn work(client: RawClient, counts: Arc<CallCounts>, done: mpsc::Sender<()>) {
    assert!(!client.call(wait(1)).await.ready);
    counts.idle.fetch_add(1, Relaxed);
    loop {
        while !client.call(wait(0)).await.ready {}
        counts.wake_ups.fetch_add(1, Relaxed);
        loop {
            counts.claims.fetch_add(1, Relaxed);
            let response = client.call(client.claim_request()).await;
            match response.item {
                Some(claimed) => {
                    client.call(complete(&claimed)).await;
                    let _ = done.send(()).await;
                }
                None if response.contended => {}
                None => break,
            }
        }
    }
}

/// Returns the claims and wake-ups that the items have cost.
async fn cost_with(cluster: &Cluster, producer: &RawClient, workers: usize) -> (usize, usize) {
    let clients = futures::future::join_all(cluster.members.iter().map(RawClient::to)).await;
    let counts = Arc::<CallCounts>::default();
    let (done, mut completions) = mpsc::channel(ITEMS);
    let read = v1::RangeRequest { range: single_key("/any"), ..Default::default() };
    let revision = async || producer.call(read.clone()).await.header.expect("a header").revision;
    let before = revision().await;

    let mut tasks = JoinSet::new();
    for number in 0..workers {
        tasks.spawn(work(clients[number % MEMBERS].clone(), counts.clone(), done.clone()));
    }
    oarlock_test_cluster::eventually("all workers are idle", async || counts.idle.load(Relaxed) == workers)
        .await;
    assert_eq!((counts.claims.load(Relaxed), revision().await), (0, before), "idle workers write nothing");

    for _ in 0..ITEMS {
        producer.call(item("")).await;
        finished("a worker completes the item", completions.recv()).await;
        // Gives the other woken workers the time for their calls.
        producer.call(v1::WaitForItemRequest { path: "/other".into(), wait_ms: 50 }).await;
    }
    assert!(tasks.try_join_next().is_none(), "no worker has failed");
    tasks.shutdown().await;
    (counts.claims.load(Relaxed), counts.wake_ups.load(Relaxed))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_500_idle_workers_an_item_costs_one_more_claim_and_wait_for_each_member() {
    let (cluster, producer) = start(MEMBERS).await;
    let (claims_of_one, wake_ups_of_one) = cost_with(&cluster, &producer, 1).await;
    let (claims, wake_ups) = cost_with(&cluster, &producer, 500).await;
    println!("{ITEMS} items: {claims_of_one} and {claims} claims, {wake_ups_of_one} and {wake_ups} wake-ups");
    assert!(claims <= claims_of_one + MEMBERS * ITEMS, "{claims} claims instead of {claims_of_one}");
    assert!(
        wake_ups <= wake_ups_of_one + MEMBERS * ITEMS,
        "{wake_ups} wake-ups instead of {wake_ups_of_one}"
    );
}
