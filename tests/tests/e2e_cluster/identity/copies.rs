//! Tests copies of data directories that run at other addresses, as on a staging system.

use super::{advised, assert_waits, rejoin, start_with_key, wait_for_finding};
use crate::accidents::{acknowledge_before, assert_answers, at, copy_directory, replace_directory};
use oarlock_test_cluster::{MemberOptions, MemberProcess, free_ports};
use std::slice::from_ref;

/// Kills a member, and returns one with a copy of its directory and with other ports, which does not run yet.
fn copy_of(original: &mut MemberProcess) -> MemberProcess {
    let data_dir = original.options.data_dir.with_file_name(format!("copy-of-{}", original.name()));
    std::fs::rename(copy_directory(original), &data_dir).expect("it can be moved");
    let ports = free_ports(2);
    MemberProcess::new(MemberOptions {
        data_dir,
        client_port: ports[0],
        peer_port: ports[1],
        ..original.options.clone()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_twin_stays_refused_until_the_operator_moves_the_member() {
    let mut cluster = start_with_key(3).await;
    let mut twin = copy_of(&mut cluster.members[2]);
    cluster.members[2].start();
    cluster.wait_ready().await;
    twin.start();
    let message = wait_for_finding(&cluster.members[0], "split-brain").await;
    for member in &cluster.members[..2] {
        member.wait_for_log("runs on a copy of n3's data directory").await;
    }
    assert_answers(&cluster.members[2], "kept").await;

    // The operator now really moves the member. Nobody can tell that from a restart of the original.
    twin.kill();
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    replace_directory(&mut twin, Some(&cluster.members[2].options.data_dir));
    cluster.members[..2].iter_mut().for_each(MemberProcess::start);
    cluster.wait_ready().await;
    twin.start();
    wait_for_finding(&cluster.members[0], "split-brain").await;
    assert!(!twin.is_ready().await);

    at(&cluster.members[0]).retry(&advised(&message, "update")).await;
    assert_answers(&twin, "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_learner_that_has_followed_a_copy_stops_no_voter_for_good() {
    let mut cluster = start_with_key(1).await;
    cluster.join_learner("n2").await;
    assert!(cluster.members[0].stop().await);
    let mut copy = copy_of(&mut cluster.members[0]);
    copy.start();
    for _ in 0..20 {
        at(&copy).retry(&["put", "/k", "staging"]).await;
    }
    acknowledge_before(&cluster.members[1..], from_ref(&copy)).await;
    copy.kill();

    // A voter that starts cannot know which of the two directories is the copy.
    cluster.members[0].start();
    let message = assert_waits(&cluster.members[0]).await;
    at(&cluster.members[0]).text(&advised(&message, "overrule"));
    assert_answers(&cluster.members[0], "kept").await;
    cluster.members[0].replace(None).await;
    assert_answers(&cluster.members[0], "kept").await;

    let message = wait_for_finding(&cluster.members[0], "split-brain").await;
    rejoin(&mut cluster, 1, 0, &advised(&message, "replace")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_old_directory_at_a_new_address_waits_also_without_its_witnesses() {
    let mut cluster = start_with_key(3).await;
    let old = copy_of(&mut cluster.members[2]);
    cluster.members[2].start();
    acknowledge_before(&cluster.members[..2], &cluster.members[2..]).await;
    at(&cluster.members[0]).retry(&["put", "/k", "kept"]).await;
    cluster.members[2] = old;
    cluster.members[2].start();
    assert_waits(&cluster.members[2]).await;
    wait_for_finding(&cluster.members[0], "damaged-data").await;

    cluster.members.iter_mut().for_each(MemberProcess::kill);
    cluster.members[2].start();
    let message = assert_waits(&cluster.members[2]).await;

    cluster.members[..2].iter_mut().for_each(MemberProcess::start);
    rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_proof_is_overruled_only_by_accepting_the_loss() {
    let mut cluster = start_with_key(2).await;
    let old = copy_directory(&mut cluster.members[1]);
    cluster.members[1].start();
    acknowledge_before(&cluster.members[..1], &cluster.members[1..]).await;
    cluster.members[0].kill();
    replace_directory(&mut cluster.members[1], Some(&old));
    cluster.members.iter_mut().for_each(MemberProcess::start);

    let member = &mut cluster.members[1];
    assert_eq!(member.wait_exit().await, Some(4), "{}", member.last_words());
    let message = member.log();
    let command = advised(&message, "overrule");
    let without_flag = command.strip_suffix(&["--accept-data-loss"]).expect("a proof demands the flag");
    assert!(at(member).fails(2, without_flag).contains("--accept-data-loss"));
    at(member).text(&command);
    member.start();
    assert_answers(member, "acknowledged").await;
}
