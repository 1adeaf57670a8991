//! Tests the offline cache and outbox with real members: through the library, and through the agent.

mod agent;
mod folder;
mod keys;
mod members;
mod repair;
mod tills;

use oarlock_client::offline::{Offline, OfflineEntry};
use oarlock_client::recipes::Queue;
use oarlock_client::{Client, prefix};
use oarlock_test_cluster::{Cluster, PATIENCE};
use std::path::Path;

const SALES: &str = "/queues/sales";

/// Creates a client that needs no running member.
fn lazy_client(cluster: &Cluster) -> Client {
    Client::builder().connect_lazy(cluster.endpoints()).expect("the URLs are valid")
}

async fn open(cluster: &Cluster, folder: &Path) -> Offline {
    lazy_client(cluster).offline(folder).prefetch(prefix("/menu/")).open().await.expect("the folder is free")
}

async fn all_covered(offline: &Offline) {
    let covered = tokio::time::timeout(PATIENCE, offline.wait_until_covered(offline.status().accepted)).await;
    assert!(covered.is_ok(), "not covered in time: {:?}", offline.status());
}

/// Returns the bodies of the entries in a queue, in order.
async fn entries(cluster: &Cluster, queue: &str) -> Vec<String> {
    let client = lazy_client(cluster).with_deadline(PATIENCE);
    let items = Queue::new(&client, queue).peek(u64::from(u32::MAX)).await.expect("the cluster serves");
    let entries = items.iter().map(|item| OfflineEntry::parse(&item.payload).expect("an outbox put it"));
    entries.map(|entry| String::from_utf8_lossy(&entry.body).into_owned()).collect()
}
