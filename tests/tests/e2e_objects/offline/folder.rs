//! Tests what happens to an offline store when its folder is damaged, full, shared or restored from a backup.

use super::{SALES, all_covered, entries, lazy_client, open};
use oarlock_client::offline::{Offline, OfflineError};
use oarlock_test_cluster::{Cluster, eventually, finished};
use std::fs;
use std::path::Path;

/// Accepts entries, and closes the folder.
pub(super) async fn sell(cluster: &Cluster, folder: &Path, bodies: &[&'static str]) {
    let offline = open(cluster, folder).await;
    for body in bodies {
        offline.enqueue(SALES, *body).await.expect("accepted");
    }
    close(offline, folder);
}

/// Drops a store, and waits until its background work has released the folder. Only then may a test touch the files.
pub(super) fn close(offline: Offline, folder: &Path) {
    drop(offline);
    fs::File::open(folder.join("lock")).and_then(|file| file.lock()).expect("it can be locked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_file_refuses_writes_and_keeps_the_other_entries() {
    let mut cluster = Cluster::prepare(1, &[]);
    let folder = cluster.directory().join("till");
    sell(&cluster, &folder, &["first", "second", "third"]).await;
    let mut damaged = fs::read(folder.join("outbox")).expect("it exists");
    let at = damaged.windows(6).position(|bytes| bytes == b"second").expect("it is on disk");
    damaged[at] ^= 1;
    fs::write(folder.join("outbox"), &damaged).expect("written");
    cluster.members[0].start();

    let offline = open(&cluster, &folder).await;
    let refused = offline.enqueue(SALES, "refused").await;
    assert!(matches!(&refused, Err(OfflineError::Damaged(why)) if why.contains("write 2 is")), "{refused:?}");
    finished("the entry before the damage is sent", offline.wait_until_covered(1)).await;
    assert_eq!(entries(&cluster, SALES).await, ["first"], "nothing overtakes the unreadable entry");
    assert_eq!(offline.repair().await.expect("the disk works").skipped, [2]);
    offline.enqueue(SALES, "fourth").await.expect("accepted");
    all_covered(&offline).await;
    assert_eq!(entries(&cluster, SALES).await, ["first", "third", "fourth"]);
    let mut files = fs::read_dir(&folder).expect("listed").flatten();
    assert!(files.any(|file| fs::read(file.path()).is_ok_and(|copy| copy == damaged)), "a copy is kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_write_and_a_damaged_cache_stop_nothing() {
    let mut cluster = Cluster::start(1, &[]).await;
    let (folder, file) = (cluster.directory().join("till"), cluster.directory().join("till/outbox"));
    lazy_client(&cluster).put("/menu/tea", "2").await.expect("it serves");
    let offline = open(&cluster, &folder).await;
    finished("the menu is fetched", offline.fetched()).await;
    close(offline, &folder);
    cluster.members[0].kill();
    sell(&cluster, &folder, &["first"]).await;
    let before = fs::read(&file).expect("it exists");
    sell(&cluster, &folder, &["torn by a crash, and longer than the next one"]).await;
    let after = fs::read(&file).expect("it exists");
    fs::write(&file, [&before[..], &after[before.len()..after.len() - 1]].concat()).expect("written");
    for entry in fs::read_dir(&folder).expect("listed").flatten() {
        if entry.file_name().to_string_lossy().starts_with("cache-") {
            fs::write(entry.path(), "no cache at all").expect("written");
        }
    }

    let offline = open(&cluster, &folder).await;
    assert_eq!(offline.get("/menu/tea").age, None);
    assert!(offline.status().cache_failure.is_some_and(|why| why.contains("damaged")));
    assert_eq!(offline.enqueue(SALES, "second").await.expect("a torn write is no damage"), 2);
    drop(offline);
    cluster.members[0].start();
    let offline = open(&cluster, &folder).await;
    all_covered(&offline).await;
    assert_eq!(entries(&cluster, SALES).await, ["first", "second"]);
    finished("the menu is fetched again", offline.fetched()).await;
    assert_eq!(offline.get("/menu/tea").value, Some("2".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_from_a_backup_loses_none_of_its_new_writes() {
    let mut cluster = Cluster::prepare(1, &[]);
    let (folder, backup) = (cluster.directory().join("till"), cluster.directory().join("backup"));
    sell(&cluster, &folder, &[]).await;
    fs::create_dir(&backup)
        .and_then(|()| fs::copy(folder.join("outbox"), backup.join("outbox")))
        .expect("copied");
    sell(&cluster, &folder, &["original"]).await;
    sell(&cluster, &backup, &["same number", "next"]).await;
    cluster.members[0].start();
    all_covered(&open(&cluster, &folder).await).await;

    let offline = open(&cluster, &backup).await;
    eventually("the mismatch is named", async || offline.status().mismatch.is_some()).await;
    assert_eq!(entries(&cluster, SALES).await, ["original"]);
    assert!(offline.repair().await.expect("the disk works").skipped.is_empty());
    offline.cas("/absent", Some("x".into()), "y").await.expect("accepted");
    all_covered(&offline).await;
    assert_eq!(entries(&cluster, SALES).await, ["original", "same number", "next"]);
    assert_eq!(finished("conflicts have the new id", offline.next_conflict()).await.number, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_outbox_accepts_writes_again_when_the_old_ones_are_covered() {
    let mut cluster = Cluster::prepare(1, &[]);
    let builder = lazy_client(&cluster).offline(cluster.directory().join("till"));
    let offline = builder.max_bytes(1_500).open().await.expect("the folder is free");
    offline.enqueue(SALES, "x".repeat(1_000)).await.expect("accepted");
    let refused = offline.enqueue(SALES, "y".repeat(1_000)).await;
    assert!(matches!(refused, Err(OfflineError::OutboxFull(1_500))), "{refused:?}");
    cluster.members[0].start();
    all_covered(&offline).await;
    assert_eq!(offline.enqueue(SALES, "z".repeat(1_000)).await.expect("there is room again"), 2);
}
