//! Tests that one mistake of an operator stops no healthy member, and that the command in each message repairs it.

pub(crate) mod addresses;
mod copies;
mod forcing;
mod founders;
mod refused_starts;
mod unknown_members;

use crate::accidents::{assert_answers, at};
use oarlock_test_cluster::{Cluster, MemberProcess, stays_pending, wait_for_value};
use oarlock_tests::read;
use serde_json::Value;
use std::time::Duration;

/// Starts a cluster in which every member has `/k` with the value `kept`.
async fn start_with_key(members: usize) -> Cluster {
    write_key(Cluster::start(members, &[]).await).await
}

/// Gives `/k` the value `kept`, and waits until every member has it.
async fn write_key(cluster: Cluster) -> Cluster {
    at(&cluster.members[0]).retry(&["put", "/k", "kept"]).await;
    for member in &cluster.members {
        assert_answers(member, "kept").await;
    }
    cluster
}

/// Returns the finding with this code that doctor gets from a member, as text.
fn finding(member: &MemberProcess, code: &str) -> Option<String> {
    let diagnosis: Value = serde_json::from_str(&at(member).run(&["doctor", "--output", "json"]).out).ok()?;
    let mut all = ["findings", "pending"].into_iter().filter_map(|list| diagnosis[list].as_array()).flatten();
    all.find(|finding| finding["code"] == code).map(Value::to_string)
}

async fn wait_for_finding(member: &MemberProcess, code: &str) -> String {
    wait_for_value(async || finding(member, code), Option::is_some).await.expect("it was awaited")
}

/// Returns the arguments of the last command `oarlock member VERB …` that a message names.
fn advised<'a>(message: &'a str, verb: &str) -> Vec<&'a str> {
    let command = message.rsplit('`').find(|part| part.starts_with(&format!("oarlock member {verb} ")));
    command.unwrap_or_else(|| panic!("no `member {verb}` in {message}")).split(' ').skip(1).collect()
}

/// Moves a member's directory aside, and starts it with the invitation that the command prints at `inviter`.
async fn rejoin(cluster: &mut Cluster, position: usize, inviter: usize, command: &[&str]) {
    cluster.members[position].kill();
    let invitation = at(&cluster.members[inviter]).retry(command).await;

    let member = &mut cluster.members[position];
    let directory = &member.options.data_dir;
    if directory.exists() {
        std::fs::rename(directory, directory.with_extension("aside")).expect("it can be moved");
    }
    let file = directory.with_extension("invitation");
    std::fs::write(&file, invitation).expect("it can be written");
    member.options.flags.push(format!("--join-token-file={}", file.display()));
    member.start();
    assert_answers(member, "kept").await;
}

/// Checks that a member runs, but refuses clients and says why. Returns its log.
pub async fn assert_waits(member: &MemberProcess) -> String {
    let is_refused = |result: &Result<_, tonic::Status>| {
        result.as_ref().is_err_and(|status| status.message().contains("this member waits"))
    };
    drop(wait_for_value(async || read(member, "/k").await, is_refused).await);
    assert!(!member.is_ready().await);
    member.wait_for_log("`oarlock member overrule").await;
    member.log()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_does_not_end_a_member_without_tls() {
    let mut cluster = start_with_key(1).await;
    cluster.members[0].hang_up();
    assert!(stays_pending(Duration::from_millis(500), cluster.members[0].wait_exit()).await);
    assert_answers(&cluster.members[0], "kept").await;
}
