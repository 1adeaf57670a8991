//! Tests the commands that a member names when it exits because the cluster has no place for it.

use super::{advised, rejoin, start_with_key};
use crate::accidents::{assert_answers, at, replace_directory};
use oarlock_test_cluster::{Cluster, MemberProcess};

/// Starts a member with an empty directory and this `--initial-cluster-state`. Returns the log of its refusal.
async fn refusal_when_empty(member: &mut MemberProcess, state: &str) -> String {
    replace_directory(member, None);
    member.options.initial_state = state.to_owned();
    member.start();
    assert_eq!(member.wait_exit().await, Some(1), "{}", member.last_words());
    member.log_since_start()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_emptied_founder_or_joiner_is_replaced() {
    for state in ["new", "existing"] {
        let mut cluster = start_with_key(3).await;
        let message = refusal_when_empty(&mut cluster.members[2], state).await;
        rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
    }
}

async fn remove_n3() -> Cluster {
    let mut cluster = start_with_key(3).await;
    at(&cluster.members[0]).retry(&["member", "remove", "n3"]).await;
    assert_eq!(cluster.members[2].wait_exit().await, Some(3), "{}", cluster.members[2].last_words());
    for member in &cluster.members[..2] {
        assert_answers(member, "kept").await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_is_invited_again() {
    let mut cluster = remove_n3().await;
    let url = format!("http://127.0.0.1:{}", cluster.members[2].options.peer_port);
    let message = cluster.members[2].log().replace("URLS", &url);
    rejoin(&mut cluster, 2, 0, &advised(&message, "invite")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_and_emptied_founder_is_invited_again() {
    let mut cluster = remove_n3().await;
    let message = refusal_when_empty(&mut cluster.members[2], "new").await;
    rejoin(&mut cluster, 2, 0, &advised(&message, "invite")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_joiner_that_is_not_listed_is_added() {
    let mut cluster = remove_n3().await;
    let message = refusal_when_empty(&mut cluster.members[2], "existing").await;
    at(&cluster.members[0]).retry(&advised(&message, "add")).await;
    cluster.members[2].start();
    assert_answers(&cluster.members[2], "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lacks_a_file_is_replaced() {
    let mut cluster = start_with_key(3).await;
    let member = &mut cluster.members[2];
    member.kill();
    std::fs::remove_file(member.options.data_dir.join("member/state/CURRENT")).expect("it exists");
    member.start();
    assert_eq!(member.wait_exit().await, Some(1), "{}", member.last_words());

    let message = member.log_since_start().replace("NAME", "n3");
    rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
}
