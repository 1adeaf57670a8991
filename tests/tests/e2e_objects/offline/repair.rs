//! Tests that an outbox reports exactly the writes that are lost, so that nobody misses one or enters one twice.

use super::folder::{close, sell};
use super::{SALES, all_covered, entries, lazy_client, open};
use oarlock_client::offline::{Offline, OfflineError};
use oarlock_client::prefix;
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, PATIENCE, TwoSites, eventually, finished};
use std::fs;
use std::ops::Range;
use std::path::Path;

/// Overwrites bytes of the outbox's file. `range` gets the offset of a text.
fn destroy(folder: &Path, text: &str, range: impl Fn(usize) -> Range<usize>) {
    let mut file = fs::read(folder.join("outbox")).expect("it exists");
    let at = file.windows(text.len()).position(|bytes| bytes == text.as_bytes()).expect("it is on disk");
    file[range(at)].fill(0);
    fs::write(folder.join("outbox"), file).expect("written");
}

/// Returns the losses that the cluster lists for an outbox.
async fn losses(cluster: &Cluster, offline: &Offline) -> Vec<String> {
    let range = prefix(format!("/oarlock/offline/{}/lost/", offline.status().outbox));
    let page = lazy_client(cluster).with_deadline(PATIENCE).range(range).await.expect("it serves");
    page.records.iter().map(|record| record.text().to_string()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_are_destroyed_with_the_header_are_reported() {
    let mut cluster = Cluster::prepare(1, &[]);
    let folder = cluster.directory().join("till");
    sell(&cluster, &folder, &["first", "second", "third"]).await;
    destroy(&folder, "second", |at| 0..at);

    let offline = open(&cluster, &folder).await;
    let report = offline.repair().await.expect("the disk works");
    assert_eq!((report.skipped, report.unknown, report.is_header_lost), (vec![], vec![1, 2], true));
    cluster.members[0].start();
    all_covered(&offline).await;
    assert_eq!(entries(&cluster, SALES).await, ["third"]);
    assert_eq!(losses(&cluster, &offline).await, ["1 to 1", "2 to 2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_write_that_has_arrived_is_not_reported_as_lost() {
    let mut cluster = Cluster::prepare(1, &[]);
    let folder = cluster.directory().join("till");
    sell(&cluster, &folder, &["first", "second"]).await;
    let before = fs::read(folder.join("outbox")).expect("it exists");
    cluster.members[0].start();
    let offline = open(&cluster, &folder).await;
    all_covered(&offline).await;
    close(offline, &folder);
    cluster.members[0].kill();
    // The file is as after a crash between sending and forgetting.
    fs::write(folder.join("outbox"), before).expect("written");
    destroy(&folder, "first", |at| at..at + 1);

    let offline = open(&cluster, &folder).await;
    let report = offline.repair().await.expect("the disk works");
    assert_eq!((report.skipped, report.unknown), (vec![], vec![1]));
    cluster.members[0].start();
    all_covered(&offline).await;
    assert_eq!((offline.status().lost, losses(&cluster, &offline).await), (None, vec![]));
    assert_eq!(entries(&cluster, SALES).await, ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_failover_reports_an_unreadable_write_and_an_earlier_timeline_needs_consent() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let folder = sites.cluster.directory().join("till");
    sites.oarlock("a").retry(&["put", "/whole", "yes", "--covered"]).await;
    sites.kill("b");
    let offline = open(&sites.cluster, &folder).await;
    offline.enqueue(SALES, "only at a").await.expect("accepted");
    finished("site a takes it", offline.wait_until_sent(1)).await;
    close(offline, &folder);
    destroy(&folder, "only at a", |at| at..at + 1);
    let offline = open(&sites.cluster, &folder).await;
    finished("site a has it", offline.wait_until_sent(1)).await;
    assert_eq!(offline.repair().await.expect("the disk works").unknown, [1]);
    sites.kill("a");
    sites.restart("b");
    sites.oarlock("b").retry(&["site", "failover", "b", "--pause", "0"]).await;
    all_covered(&offline).await;
    assert_eq!(offline.status().lost, Some(1..=1));
    assert_eq!(losses(&sites.cluster, &offline).await, ["1 to 1"]);
    drop(offline);

    // To the outbox, a new cluster looks like the site that was left behind.
    let cluster = Cluster::start(1, &[]).await;
    let offline = open(&cluster, &folder).await;
    offline.enqueue(SALES, "later").await.expect("accepted");
    eventually("the mismatch is named", async || offline.status().mismatch.is_some()).await;
    let refused = offline.repair().await;
    assert!(
        matches!(&refused, Err(OfflineError::Invalid(why)) if why.contains("left behind")),
        "{refused:?}"
    );
    offline.repair_for_new_cluster().await.expect("the disk works");
    all_covered(&offline).await;
    assert_eq!(entries(&cluster, SALES).await, ["later"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_the_root_loses_and_repeats_nothing() {
    let mut cluster = Cluster::prepare(1, &[]);
    let (client, folder) = (lazy_client(&cluster), cluster.directory().join("till"));
    sell(&cluster, &folder, &["first"]).await;
    let refused = client.offline(&folder).root("/other").open().await;
    assert!(matches!(refused, Err(OfflineError::Invalid(why)) if why.contains("root has changed")));
    cluster.members[0].start();
    all_covered(&open(&cluster, &folder).await).await;
    for root in ["/other", "/oarlock/offline"] {
        let offline = client.offline(&folder).root(root).open().await.expect("all is covered");
        offline.enqueue(SALES, root).await.expect("accepted");
        all_covered(&offline).await;
        assert_eq!((offline.status().lost, losses(&cluster, &offline).await), (None, vec![]), "{root}");
    }
    assert_eq!(entries(&cluster, SALES).await, ["first", "/other", "/oarlock/offline"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn covered_writes_that_the_cluster_lacks_stay_listed_after_a_restart() {
    let cluster = Cluster::start(1, &[]).await;
    let folder = cluster.directory().join("till");
    sell(&cluster, &folder, &["first", "second"]).await;
    all_covered(&open(&cluster, &folder).await).await;

    let empty = Cluster::start(1, &[]).await;
    let offline = open(&empty, &folder).await;
    offline.enqueue(SALES, "third").await.expect("accepted");
    all_covered(&offline).await;
    assert_eq!(offline.status().lost, Some(1..=2));
    drop(offline);
    assert_eq!(losses(&empty, &open(&empty, &folder).await).await, ["1 to 2"]);
}
