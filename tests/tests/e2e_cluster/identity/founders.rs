//! Tests emptied members whose founding flags no longer compute the id of their cluster.

use super::{advised, rejoin, start_with_key, wait_for_finding};
use crate::accidents::{assert_answers, at, replace_directory};
use oarlock_test_cluster::{Cluster, MemberProcess, eventually};
use oarlock_tests::put;

/// Empties a member, and makes it the only one in its `--initial-cluster`.
fn make_lone_founder(member: &mut MemberProcess) {
    replace_directory(member, None);
    member.options.initial_cluster =
        format!("{}=http://127.0.0.1:{}", member.name(), member.options.peer_port);
}

async fn assert_refused_and_repair(mut cluster: Cluster) {
    let member = &mut cluster.members[2];
    member.start();
    assert_eq!(member.wait_exit().await, Some(1), "{}", member.last_words());
    assert!(!member.options.data_dir.join("member").exists(), "a refusal stores nothing");
    let message = member.last_words();
    assert!(message.contains("has a member at this one's address"), "{message}");
    rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_with_another_token_is_refused() {
    let mut cluster = start_with_key(3).await;
    replace_directory(&mut cluster.members[2], None);
    cluster.members[2].options.initial_token = "restored".to_owned();
    assert_refused_and_repair(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_lone_founder_that_waits_for_all_members_is_refused() {
    let mut cluster = start_with_key(3).await;
    make_lone_founder(&mut cluster.members[2]);
    cluster.members[2].options.flags.push("--wait-for-all-members=true".to_owned());
    assert_refused_and_repair(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn another_lone_founder_refuses_clients_while_the_cluster_calls_it() {
    let mut cluster = start_with_key(3).await;
    make_lone_founder(&mut cluster.members[2]);
    for _ in ["the founding", "a restart"] {
        cluster.members[2].kill();
        cluster.members[2].start();
        wait_for_finding(&cluster.members[2], "split-brain").await;
        let refusal = put(&cluster.members[2], "/k", b"empty", 0).await.expect_err("it must not serve");
        assert!(refusal.message().contains("another cluster has a member"), "{refusal}");
        assert!(!cluster.members[2].is_ready().await);
    }

    cluster.members[..2].iter_mut().for_each(MemberProcess::kill);
    eventually("the address is free", async || cluster.members[2].is_ready().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistyped_address_in_another_cluster_stops_no_single_member() {
    let mut cluster = start_with_key(1).await;
    let member = &mut cluster.members[0];
    member.replace(None).await;
    let other = Cluster::start(1, &[]).await;
    let address = format!("http://127.0.0.1:{}", member.options.peer_port);
    at(&other.members[0]).retry(&["member", "add", "n2", "--peer-urls", &address]).await;
    wait_for_finding(member, "split-brain").await;
    assert_answers(member, "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_founder_that_refuses_clients_is_replaced_as_doctor_says() {
    let mut cluster = start_with_key(3).await;
    make_lone_founder(&mut cluster.members[2]);
    cluster.members[2].start();
    let message = wait_for_finding(&cluster.members[2], "split-brain").await;
    rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
}
