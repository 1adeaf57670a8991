//! Tests old and empty data directories at the leader and at a learner.

use super::{
    acknowledge_before, assert_answers, assert_is_refused, assert_stops, copy_directory, replace_directory,
};
use oarlock_test_cluster::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_leader_is_refused() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    cluster.members.swap(0, leader);
    acknowledge_before(&cluster.members[1..], &cluster.members[..1]).await;
    cluster.lead(0).await;
    replace_directory(&mut cluster.members[0], None);
    cluster.members[0].start();
    assert_is_refused(&mut cluster.members[0]).await;
    for member in &cluster.members[1..] {
        assert_answers(member, "acknowledged").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_learner_stops_with_an_old_copy_and_is_refused_with_an_empty_directory() {
    let mut cluster = Cluster::start(3, &[]).await;
    let learner = cluster.join_learner("n4").await;
    let copy = copy_directory(&mut cluster.members[learner]);
    cluster.members[learner].start();
    cluster.wait_ready().await;
    acknowledge_before(&cluster.members[..learner], &cluster.members[learner..]).await;
    replace_directory(&mut cluster.members[learner], Some(&copy));
    // A new leader does not know how far the learner had come.
    cluster.lead(cluster.follower().await).await;
    cluster.members[learner].start();
    assert_stops(&mut cluster.members[learner], "data was lost").await;

    replace_directory(&mut cluster.members[learner], None);
    cluster.members[learner].start();
    assert_is_refused(&mut cluster.members[learner]).await;
    for member in &cluster.members[..learner] {
        assert_answers(member, "acknowledged").await;
    }
    assert!(cluster.list_members(0).await.iter().any(|member| member.name == "n4" && member.learner));
}
