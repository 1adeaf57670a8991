//! Tests the commands that a member names when it exits because the cluster has no place for it.

use super::{TIMEOUT, advised, rejoin, start_with_key};
use crate::accidents::replace_directory;
use oarlock_test_cluster::MemberProcess;

/// Starts a member with an empty directory and this `--initial-cluster-state`. Returns the log of its refusal.
async fn refusal_when_empty(member: &mut MemberProcess, state: &str) -> String {
    replace_directory(member, None);
    member.options.initial_state = state.to_owned();
    member.start();
    assert_eq!(member.wait_exit(2 * TIMEOUT).await, Some(1), "{}", member.last_words());
    member.log_since_start()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_founder_or_joiner_is_replaced() {
    for state in ["new", "existing"] {
        let mut cluster = start_with_key(3).await;
        let message = refusal_when_empty(&mut cluster.members[2], state).await;
        rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
    }
}
