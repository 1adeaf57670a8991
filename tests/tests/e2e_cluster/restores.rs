//! Tests that the clients and members of an earlier cluster do not take a restored cluster for their own.

use crate::accidents::{assert_answers, at};
use crate::logs::final_log;
use crate::sites::make_site_lead;
use futures::StreamExt;
use oarlock_client::{Client, Watch, WatchItem, prefix};
use oarlock_proto::v1::ErrorCode;
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, MemberProcess, PATIENCE, TwoSites};

/// Saves a backup, and returns its path.
fn save(cluster: &Cluster) -> String {
    let path = cluster.directory().join("saved").to_string_lossy().into_owned();
    at(&cluster.members[0]).text(&["--timeout", "60s", "snapshot", "save", &path]);
    path
}

/// Kills a member, and starts it at the same addresses with a new directory from the backup.
fn restore(member: &mut MemberProcess, backup: &str, token: &str) {
    member.kill();
    member.options.data_dir.set_extension(token);
    member.options.initial_token = token.to_owned();
    let options = &member.options;
    at(member).text(&[
        "snapshot",
        "restore",
        backup,
        &format!("--data-dir={}", options.data_dir.display()),
        &format!("--name={}", options.name),
        &format!("--initial-cluster={}", options.initial_cluster),
        &format!("--initial-cluster-token={token}"),
    ]);
    member.start();
}

/// Returns the value in the next event of a watch, or the code of the error that ends the watch.
async fn next_value(watch: &mut Watch) -> Result<String, Option<ErrorCode>> {
    loop {
        let item = tokio::time::timeout(PATIENCE, watch.next()).await.expect("the watch is not silent");
        let item = item.expect("a watch ends with an error").map_err(|error| error.code())?;
        if let WatchItem::Events(events) = item {
            return Ok(events[0].record.text().into_owned());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_watch_ends_as_compacted_at_each_restore_of_one_backup() {
    let mut cluster = Cluster::start(1, &[]).await;
    let oarlock = at(&cluster.members[0]);
    let backup = save(&cluster);
    for token in ["first", "second"] {
        let client = Client::connect(cluster.endpoints()).await.expect("it serves").with_deadline(PATIENCE);
        let written = client.put("/k", "before").await.expect("it serves");
        let mut watch = client.watch(prefix("/")).from(written.revision).start();
        assert_eq!(next_value(&mut watch).await, Ok("before".to_owned()));
        restore(&mut cluster.members[0], &backup, token);
        // If the revisions were used again, the watch would skip the first writes, and report a later one.
        for number in 0..6 {
            oarlock.retry(&["put", "/k", &number.to_string()]).await;
        }
        assert_eq!(next_value(&mut watch).await, Err(Some(ErrorCode::Compacted)), "the {token} restore");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_cluster_at_the_old_addresses_stays_apart_from_an_old_member_and_the_old_second_site() {
    let mut sites = TwoSites::start(3, 1, &[DEFAULT_ELECTIONS]).await;
    sites.oarlock("a").retry(&["put", "/k", "saved"]).await;
    assert_answers(&sites.cluster.members[0], "saved").await;
    let backup = save(&sites.cluster);
    sites.oarlock("a").retry(&["put", "/k", "later", "--covered"]).await;

    let (restored, old) = sites.cluster.members.split_at_mut(2);
    restored.iter_mut().for_each(MemberProcess::kill);
    for member in restored.iter_mut() {
        restore(member, &backup, "restored");
    }
    for member in restored.iter() {
        member.wait_for_log("see --initial-cluster").await;
        assert_answers(member, "saved").await;
    }
    at(&restored[0]).retry(&["put", "/k", "restored"]).await;
    for member in old.iter() {
        assert!(!member.is_ready().await, "{} has no majority", member.name());
    }

    restore(&mut old[0], &backup, "restored");
    assert_answers(&old[0], "restored").await;
    // The old site still has its own history, and its later timeline does not stop the restored cluster.
    make_site_lead(&sites.oarlock("b"), &["site", "failover", "b", "--yes", "--pause", "0"]).await;
    assert_answers(&sites.members("b")[0], "later").await;
    sites.oarlock("a").retry(&["put", "/k", "newest"]).await;
    for member in sites.members("a") {
        assert_answers(member, "newest").await;
    }
    assert_answers(&sites.members("b")[0], "later").await;
    assert_eq!(sites.cluster.list_members(0).await.len(), 3);
    for member in &mut sites.cluster.members {
        assert!(!final_log(member).await.contains("stops for good"), "{}", member.last_words());
    }
}
