//! Tests `--force-new-cluster` where it was not meant.

use super::{advised, assert_waits, finding, rejoin, start_with_key, wait_for_finding, write_key};
use crate::accidents::{assert_answers, at};
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, MemberProcess, eventually, free_ports};

const FORCE: &str = "--force-new-cluster";

async fn force(member: &mut MemberProcess) {
    member.kill();
    member.options.flags.push(FORCE.to_owned());
    member.start();
    member.wait_for_log("goes on alone").await;
    eventually("the forced member serves", async || member.is_ready().await).await;
}

/// Stops the first two members, and forces the third.
async fn recover() -> Cluster {
    let mut cluster = start_with_key(3).await;
    assert!(cluster.members[2].stop().await);
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    force(&mut cluster.members[2]).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flag_is_refused_also_if_only_the_log_has_the_others_addresses() {
    let mut cluster = write_key(Cluster::start(3, &[DEFAULT_ELECTIONS]).await).await;
    for (position, port) in free_ports(2).into_iter().enumerate() {
        cluster.members[position].kill();
        cluster.members[position].options.peer_port = port;
        cluster.members[position].start();
        cluster.wait_ready().await;
        let url = format!("http://127.0.0.1:{port}");
        let is_recorded =
            async || cluster.list_members(2).await.iter().any(|one| one.peer_urls == [url.as_str()]);
        eventually("the new address is recorded", is_recorded).await;
    }

    cluster.members[2].kill();
    cluster.members[2].options.flags.push(FORCE.to_owned());
    cluster.members[2].start();
    cluster.members[2].wait_for_log("--force-new-cluster is refused").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flag_on_all_members_is_refused_and_then_spent() {
    let mut cluster = start_with_key(3).await;
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    for member in &mut cluster.members {
        member.options.flags.push(FORCE.to_owned());
        member.start();
    }
    cluster.wait_ready().await;
    assert_eq!(cluster.list_members(2).await.len(), 3);
    wait_for_finding(&cluster.members[0], "force-flag-set").await;

    // Now nobody would object.
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    cluster.members[2].start();
    cluster.members[2].wait_for_log("was spent by an earlier start").await;
    cluster.members[0].start();
    assert_answers(&cluster.members[0], "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_majority_outlives_a_forced_member_also_through_restarts() {
    let mut cluster = write_key(Cluster::start(3, &[DEFAULT_ELECTIONS]).await).await;
    cluster.members[..2].iter().for_each(MemberProcess::pause);
    force(&mut cluster.members[2]).await;
    cluster.members[..2].iter().for_each(MemberProcess::resume);

    let message = wait_for_finding(&cluster.members[0], "split-brain").await;
    wait_for_finding(&cluster.members[2], "split-brain").await;
    for member in &mut cluster.members[..2] {
        assert_answers(member, "kept").await;
        member.replace(None).await;
        assert_answers(member, "kept").await;
    }

    // The new member joins with the flag, which must not stay armed.
    rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
    eventually("the finding ends", async || finding(&cluster.members[0], "split-brain").is_none()).await;
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    cluster.members[2].start();
    cluster.members[2].wait_for_log("was spent by an earlier start").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_new_member_joins_a_majority_that_has_overruled_a_forced_one() {
    let mut cluster = write_key(Cluster::start(3, &[DEFAULT_ELECTIONS]).await).await;
    cluster.members[..2].iter().for_each(MemberProcess::pause);
    force(&mut cluster.members[2]).await;
    cluster.members[..2].iter().for_each(MemberProcess::resume);
    wait_for_finding(&cluster.members[0], "split-brain").await;

    let _forced = cluster.members.remove(2);
    let new = cluster.admit("n4").await;
    let listed = &mut cluster.members[new].options.initial_cluster;
    *listed = Vec::from_iter(listed.split(',').filter(|member| !member.starts_with("n3="))).join(",");
    cluster.members[new].start();
    assert_answers(&cluster.members[new], "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn one_command_on_one_member_undoes_a_recovery() {
    let mut cluster = recover().await;
    // An order that nobody needed must not count against an accuser that is heard later.
    let directory = cluster.members[0].options.data_dir.display().to_string();
    at(&cluster.members[0]).text(&["member", "overrule", "--data-dir", &directory]);
    cluster.members[..2].iter_mut().for_each(MemberProcess::start);
    let message = assert_waits(&cluster.members[0]).await;
    assert_waits(&cluster.members[1]).await;
    // Doctor may get its answer from the forced member, whichever one it asks first.
    wait_for_finding(&cluster.members[2], "split-brain").await;

    cluster.members[2].kill();
    at(&cluster.members[0]).text(&advised(&message, "overrule"));
    assert_answers(&cluster.members[1], "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_second_member_with_the_flag_waits_and_can_join_the_first() {
    let mut cluster = recover().await;
    cluster.members[0].options.flags.push(FORCE.to_owned());
    cluster.members[0].start();
    let message = assert_waits(&cluster.members[0]).await;
    assert!(message.contains("has gone on as a new cluster already"), "{message}");
    rejoin(&mut cluster, 0, 2, &advised(&message, "invite")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_of_release_0_4_can_be_undone() {
    // Beginning of the note that a member of release 0.4 left when it heard of a forced member.
    const NOTE: &str = "another member has gone on as a new cluster, with --force-new-cluster\n\
        This data directory may have writes that the new cluster lacks. Move it away\n";
    let mut cluster = recover().await;

    for member in &mut cluster.members[..2] {
        std::fs::write(member.options.data_dir.join("member/stopped"), NOTE).expect("it can be written");
        member.start();
        assert_eq!(member.wait_exit().await, Some(4), "{}", member.last_words());
        at(member).text(&advised(&member.log(), "overrule"));
        member.start();
    }
    assert_answers(&cluster.members[0], "kept").await;
}
