//! Tests prefetched keys, offline writes of keys, and conflicts.

use super::{SALES, all_covered, entries, lazy_client, open};
use bytes::Bytes;
use oarlock_client::offline::{LocalValue, Offline, OfflineError, VALUE_BYTES_MAX};
use oarlock_test_cluster::{Cluster, PATIENCE, eventually, finished};
use std::time::Instant;

fn menu(offline: &Offline) -> Vec<String> {
    let line = |(key, local): (Bytes, LocalValue)| {
        let value = local.value.expect("only existing keys are listed");
        format!("{}={}", String::from_utf8_lossy(&key), String::from_utf8_lossy(&value))
    };
    offline.list("/menu/").into_iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_starts_without_any_member_and_reads_keys_with_their_age() {
    let mut cluster = Cluster::start(1, &[]).await;
    let (client, folder) = (lazy_client(&cluster).with_deadline(PATIENCE), cluster.directory().join("till"));
    for (key, value) in [("/menu/cake", "4"), ("/menu/tea", "2"), ("/other", "x")] {
        client.put(key, value).await.expect("it serves");
    }
    let offline = open(&cluster, &folder).await;
    finished("the menu is fetched", offline.fetched()).await;
    offline.put("/menu/soup", "5").await.expect("accepted");
    all_covered(&offline).await;
    cluster.members[0].kill();
    let killed = Instant::now();
    drop(offline);

    let offline = open(&cluster, &folder).await;
    let (away, tea) = (killed.elapsed(), offline.get("/menu/tea"));
    assert!(
        tea.value == Some("2".into()) && tea.age.is_some_and(|age| age >= away && age < away + PATIENCE),
        "{tea:?}"
    );
    assert!(offline.get("/menu/none").age.is_some(), "the cache knows that it does not exist");
    assert_eq!(offline.get("/other"), LocalValue::default());
    offline.put("/menu/tea", "3").await.expect("accepted");
    offline.delete("/menu/cake").await.expect("accepted");
    assert!(offline.get("/menu/tea").is_pending);
    assert_eq!(menu(&offline), ["/menu/soup=5", "/menu/tea=3"]);

    let restarted = Instant::now();
    cluster.members[0].start();
    all_covered(&offline).await;
    assert_eq!(client.get("/menu/cake").await.expect("it serves"), None);
    client.put("/menu/tea", "9").await.expect("it serves");
    eventually("the cache follows", async || menu(&offline) == ["/menu/soup=5", "/menu/tea=9"]).await;
    let is_fresh = async || offline.get("/menu/tea").age.is_some_and(|age| age < restarted.elapsed());
    eventually("the age is reset", is_fresh).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_reaches_the_program_with_both_values() {
    let mut cluster = Cluster::start(1, &[]).await;
    let (client, folder) = (lazy_client(&cluster).with_deadline(PATIENCE), cluster.directory().join("till"));
    client.put("/menu/tea", "theirs").await.expect("it serves");
    client.put("/large", vec![b'x'; 1_400_000]).await.expect("it serves");
    cluster.members[0].kill();
    let offline = open(&cluster, &folder).await;
    let refused = offline.cas("/menu/tea", Some("old".into()), "ours").await.expect("accepted");
    offline.cas("/menu/new", None, "1").await.expect("accepted");
    offline.cas("/menu/new", Some("1".into()), "2").await.expect("accepted");
    offline.cas("/menu/gone", Some(Bytes::new()), "back").await.expect("accepted");
    offline.cas("/large", None, vec![b'y'; VALUE_BYTES_MAX]).await.expect("accepted");
    offline.enqueue(SALES, "behind the conflicts").await.expect("accepted");
    drop(offline);
    cluster.members[0].start();

    let offline = open(&cluster, &folder).await;
    let conflict = finished("a conflict is reported", offline.next_conflict()).await;
    assert_eq!((conflict.number, &conflict.key[..]), (refused, &b"/menu/tea"[..]));
    assert_eq!((conflict.ours, conflict.theirs), ("ours".into(), Some("theirs".into())));
    all_covered(&offline).await;
    assert_eq!(entries(&cluster, SALES).await, ["behind the conflicts"]);
    eventually("the cache follows", async || menu(&offline) == ["/menu/new=2", "/menu/tea=theirs"]).await;
    offline.dismiss(refused).await.expect("accepted");
    assert!(offline.conflicts().iter().all(|conflict| conflict.number != refused));
    all_covered(&offline).await;
    cluster.members[0].kill();
    drop(offline);

    let left = open(&cluster, &folder).await.conflicts();
    let found: Vec<_> =
        left.iter().map(|one| (&one.key[..], one.theirs.is_some(), one.is_truncated)).collect();
    assert_eq!(found, [(&b"/menu/gone"[..], false, false), (&b"/large"[..], true, true)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_the_cluster_rejects_is_named_and_not_overtaken() {
    let mut cluster = Cluster::prepare(1, &["--max-request-bytes", "100000"]);
    let offline = open(&cluster, &cluster.directory().join("till")).await;
    for (key, bytes) in [("", 1), ("/oarlock/offline/x", 1), ("/k", VALUE_BYTES_MAX + 1)] {
        let refused = offline.put(key, vec![0; bytes]).await;
        assert!(matches!(refused, Err(OfflineError::Invalid(_))), "{key}: {refused:?}");
    }
    for body in ["before".to_owned(), "x".repeat(200_000), "behind".to_owned()] {
        offline.enqueue(SALES, body).await.expect("accepted");
    }
    cluster.members[0].start();
    finished("the first entry gets through", offline.wait_until_sent(1)).await;
    let is_named = async || offline.status().send_failure.is_some_and(|error| !error.is_passing());
    eventually("the rejection is named", is_named).await;
    assert_eq!(entries(&cluster, SALES).await, ["before"]);

    cluster.members[0].kill();
    cluster.members[0].options.flags.clear();
    cluster.members[0].start();
    all_covered(&offline).await;
    assert_eq!(entries(&cluster, SALES).await.iter().map(String::len).collect::<Vec<_>>(), [6, 200_000, 6]);
    assert!(offline.status().send_failure.is_none());
}
