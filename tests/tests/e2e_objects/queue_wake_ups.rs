//! Tests that an idle worker of a queue misses no item.

use oarlock_client::Client;
use oarlock_client::recipes::Queue;
use oarlock_client::recipes::queue::PutOptions;
use oarlock_test_cluster::{Cluster, NEVER, PATIENCE, TestProxy, eventually, finished};
use std::time::Duration;

/// The item is put after the worker has found none, and before it waits.
#[tokio::test]
async fn a_delayed_item_that_is_put_during_a_search_wakes_the_worker() {
    let cluster = Cluster::start(1, &[]).await;
    let proxy = TestProxy::recording(cluster.members[0].options.client_port).await;
    let connect = |url: String| Client::builder().discover(false).deadline(PATIENCE).connect([url]);
    let producer = connect(cluster.members[0].client_url()).await.expect("it serves");
    let consumer = connect(proxy.url.clone()).await.expect("it serves");
    let session = consumer.session().timeout(NEVER).open().await.expect("it opens");
    let mut worker = Queue::new(&consumer, "/jobs").worker(&session, "worker");

    // The client asks for the release level before its first claim.
    let mut other = Queue::new(&consumer, "/other").worker(&session, "worker");
    assert!(other.try_claim().await.expect("it serves").is_none());

    // The response to the first request stays in the proxy until the item is put.
    proxy.delay(Duration::ZERO, NEVER);
    let claimed = tokio::spawn(async move { worker.claim().await });
    let has_asked = async || String::from_utf8_lossy(&proxy.recorded()).contains("/jobs");
    eventually("the worker looks for items", has_asked).await;
    let options = PutOptions { delay: Duration::from_millis(1), ..PutOptions::default() };
    Queue::new(&producer, "/jobs").put_with("late", options).await.expect("it is put");
    proxy.delay(Duration::ZERO, Duration::ZERO);

    let claim = finished("the worker gets the item", claimed).await.expect("no panic").expect("claimed");
    assert_eq!(claim.attempt(), 1);
}
