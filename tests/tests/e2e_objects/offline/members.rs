//! Tests that an offline folder remembers the members of its cluster.

use super::{SALES, all_covered};
use oarlock_client::Client;
use oarlock_client::recipes::Queue;
use oarlock_test_cluster::{DEFAULT_ELECTIONS, TwoSites, eventually, free_ports};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_till_that_restarts_in_the_outage_finds_the_second_site() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let folder = sites.cluster.directory().join("till");
    let at_a = sites.endpoints("a");
    let lazy = |endpoints: &[String]| Client::builder().connect_lazy(endpoints).expect("the URLs are valid");
    let till = lazy(&at_a).offline(&folder).open().await.expect("the folder is free");
    till.enqueue(SALES, "before").await.expect("the disk works");
    all_covered(&till).await;
    eventually("the members are saved", async || folder.join("members").exists()).await;
    drop(till);
    sites.kill("a");

    // A till that was pointed at another cluster must not find the old one.
    let other_cluster = [format!("http://127.0.0.1:{}", free_ports(1)[0])];
    let elsewhere = lazy(&other_cluster);
    let moved = elsewhere.offline(&folder).open().await.expect("the folder is free");
    assert_eq!(elsewhere.endpoints(), other_cluster);
    drop(moved);

    let client = lazy(&at_a);
    let till = client.offline(&folder).open().await.expect("the folder is free");
    till.enqueue(SALES, "during").await.expect("the disk works");
    sites.wait_for_status("b", |status| status["has_leader"] == false).await;
    sites.oarlock("b").text(&["site", "failover", "b", "--pause", "0", "--yes", "--timeout", "60s"]);
    all_covered(&till).await;
    assert_eq!(Queue::new(&client, SALES).peek(9).await.expect("site b serves").len(), 2);
}
