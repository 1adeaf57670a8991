//! Tests members whose list of members is out of date.
//!
//! A member listens to one that it does not know only after two election timeouts without a leader.

use super::{start_with_key, write_key};
use crate::accidents::{assert_answers, at};
use oarlock_test_cluster::{Certificates, Cluster, DEFAULT_ELECTIONS, MemberProcess, eventually};

async fn wait_for_promotion(cluster: &Cluster) {
    let all_vote = async || cluster.list_members(0).await.iter().all(|member| !member.learner);
    eventually("the new member votes", all_vote).await;
}

/// Leaves n3, which has missed the addition of n4, and n4 as the only two of three voters that run.
async fn leave_n3_and_n4(cluster: &mut Cluster) {
    at(&cluster.members[0]).retry(&["member", "remove", "n2"]).await;
    at(&cluster.members[3]).retry(&["put", "/k", "missed"]).await;
    assert_answers(&cluster.members[3], "missed").await;
    cluster.members[..2].iter_mut().for_each(MemberProcess::kill);
    cluster.members[2].start();
}

/// Starts three members with TLS between them, and adds n4 while n3 is down. Each has a host of its own. None is at
/// 127.0.0.1, because every certificate of `oarlock certs make` is valid for that.
async fn miss_a_new_host(certificates: &Certificates) -> Cluster {
    let mut cluster = Cluster::prepare(4, &[DEFAULT_ELECTIONS]);
    let mut listed = Vec::new();
    for (number, member) in (1..).zip(&mut cluster.members) {
        certificates.add(&["--member", &format!("n{number}=127.0.1.{number}")]);
        let url = format!("https://127.0.1.{number}:{}", member.options.peer_port);
        let own = |flag: &String| flag.replace("member-all", &format!("member-n{number}"));
        member.options.flags.extend(certificates.of_peers().iter().map(own));
        member
            .options
            .flags
            .extend(["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url].map(str::to_owned));
        listed.push(format!("n{number}={url}"));
    }
    for member in &mut cluster.members[..3] {
        member.options.initial_cluster = listed[..3].join(",");
        member.start();
    }
    cluster.wait_ready().await;
    cluster.members[2].kill();

    at(&cluster.members[0])
        .retry(&["member", "add", "n4", "--peer-urls", listed[3].trim_start_matches("n4=")])
        .await;
    cluster.members[3].options.initial_cluster = listed.join(",");
    cluster.members[3].options.initial_state = "existing".to_owned();
    cluster.members[3].start();
    cluster.wait_ready().await;
    wait_for_promotion(&cluster).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_elects_one_whose_addition_it_has_missed() {
    let mut cluster = write_key(Cluster::start(3, &[DEFAULT_ELECTIONS]).await).await;
    cluster.members[2].kill();
    cluster.join("n4").await;
    wait_for_promotion(&cluster).await;
    leave_n3_and_n4(&mut cluster).await;
    assert_answers(&cluster.members[2], "missed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn with_tls_a_known_member_vouches_for_the_host_of_a_new_leader() {
    let certificates = Certificates::make(&[]);
    let mut cluster = miss_a_new_host(&certificates).await;
    at(&cluster.members[3]).retry(&["put", "/k", "missed"]).await;
    cluster.lead(3).await;
    cluster.members[2].start();
    assert_answers(&cluster.members[2], "missed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn with_tls_and_no_known_member_the_operator_admits_the_host() {
    let certificates = Certificates::make(&[]);
    let mut cluster = miss_a_new_host(&certificates).await;
    leave_n3_and_n4(&mut cluster).await;
    let member = &mut cluster.members[2];
    member.wait_for_log("`--admit-peer 127.0.1.4`").await;
    assert!(!member.is_ready().await);

    member.options.flags.push("--admit-peer=127.0.1.4".to_owned());
    member.replace(None).await;
    assert_answers(member, "missed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_an_older_snapshot_lacks_was_not_removed() {
    let mut cluster = start_with_key(3).await;
    let n4 = cluster.admit("n4").await;
    let backup = cluster.directory().join("backup.oar").display().to_string();
    at(&cluster.members[cluster.leader().await]).retry(&["snapshot", "save", &backup]).await;
    let n5 = cluster.admit("n5").await;
    for position in [n4, n5] {
        cluster.members[position].start();
        assert_answers(&cluster.members[position], "kept").await;
    }
    wait_for_promotion(&cluster).await;
    cluster.lead(n4).await;
    assert_answers(&cluster.members[n5], "kept").await;
}
