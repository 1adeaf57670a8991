//! Tests old and empty data directories while `oarlock upgrade hold` keeps an earlier release level.

use super::{
    acknowledge_before, assert_answers, assert_is_refused, assert_stops, at, copy_directory,
    replace_directory,
};
use oarlock_test_cluster::{Cluster, previous};
use oarlock_tests::{PREVIOUS_LEVEL, start_held_at_level};
use std::path::Path;

/// Starts three members of the previous release, and holds their level.
async fn start_held(previous: &Path) -> Cluster {
    let cluster = Cluster::start_with(previous, 3, &[]).await;
    at(&cluster.members[0]).text(&["--timeout", "60s", "upgrade", "hold"]);
    cluster
}

/// Restarts all members with this release, whether they run or not.
async fn upgrade_all(cluster: &mut Cluster) {
    for member in &mut cluster.members {
        member.kill();
        member.options.program = None;
        member.start();
    }
    cluster.wait_ready().await;
}

/// Puts a copy in the place of the first member's directory, after a write that the copy lacks.
async fn go_back(cluster: &mut Cluster, copy: Option<&Path>) {
    acknowledge_before(&cluster.members[1..], &cluster.members[..1]).await;
    cluster.lead(1).await;
    replace_directory(&mut cluster.members[0], copy);
    // A new leader does not know how far the member had come.
    cluster.lead(2).await;
    cluster.members[0].start();
}

/// Checks that the other members have the write, and still this level.
async fn assert_others_go_on(cluster: &Cluster, level: u64) {
    for member in &cluster.members[1..] {
        assert_answers(member, "acknowledged").await;
    }
    assert_eq!(at(&cluster.members[1]).json(&["--timeout", "60s", "upgrade"])["level"], level);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_old_copy_stops() {
    let mut cluster = start_held_at_level(3, Cluster::prepare(3, &[])).await;
    let copy = copy_directory(&mut cluster.members[0]);
    cluster.members[0].start();
    go_back(&mut cluster, Some(&copy)).await;
    assert_stops(&mut cluster.members[0], "data was lost").await;
    assert_others_go_on(&cluster, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn a_copy_from_before_the_upgrade_stops() {
    let mut cluster = start_held(&previous()).await;
    let copy = copy_directory(&mut cluster.members[0]);
    upgrade_all(&mut cluster).await;
    go_back(&mut cluster, Some(&copy)).await;
    assert_stops(&mut cluster.members[0], "knows that this member had entry").await;
    assert_others_go_on(&cluster, PREVIOUS_LEVEL).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn an_empty_directory_is_refused() {
    let mut cluster = start_held(&previous()).await;
    upgrade_all(&mut cluster).await;
    go_back(&mut cluster, None).await;
    assert_is_refused(&mut cluster.members[0]).await;
    assert_others_go_on(&cluster, PREVIOUS_LEVEL).await;
}
