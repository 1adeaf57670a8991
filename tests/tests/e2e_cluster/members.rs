//! Tests how real members join, are removed, restart, move and shut down, and what removed members do.

use crate::accidents::{assert_answers, at};
use oarlock_client::Client;
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use oarlock_proto::v1::{self, cluster_client::ClusterClient};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, MemberOptions, MemberProcess, NEVER, Oarlock, PATIENCE, call, eventually,
    free_ports, wait_for_value,
};
use oarlock_tests::{put, read};
use std::time::Duration;

/// Removes the member with this id. The leader refuses that until it has heard from enough of the others.
async fn remove(through: &MemberProcess, id: u64) {
    let request = || async {
        let channel = through.channel().await?;
        ClusterClient::new(channel).remove_member(v1::RemoveMemberRequest { id }).await
    };
    let is_early = |status: &tonic::Status| status.message().contains("can be reached");
    let removed =
        wait_for_value(async || call(request).await, |result| !result.as_ref().is_err_and(is_early));
    removed.await.expect("a member can be removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_joins_becomes_a_voter_and_is_removed() {
    let mut cluster = Cluster::start(3, &[]).await;
    put(&cluster.members[0], "/before", b"1", 0).await.expect("a put succeeds");
    let fourth = cluster.join("n4").await;
    cluster.wait_ready().await;
    let record = read(&cluster.members[fourth], "/before").await.expect("the new member serves reads");
    assert_eq!(record.expect("it has what was written before it joined").value, "1");
    let all_vote = |members: &Vec<v1::Member>| members.iter().all(|member| !member.learner);
    let members = wait_for_value(async || cluster.list_members(0).await, all_vote).await;
    let id = members.iter().find(|member| member.name == "n4").expect("it is a member").id;
    remove(&cluster.members[0], id).await;
    assert_eq!(cluster.list_members(0).await.len(), 3);
    let exit = cluster.members[fourth].wait_exit().await;
    assert!(exit.is_some(), "a removed member stops; see {}", cluster.members[fourth].log_path().display());
    cluster.members[fourth].kill();
    put(&cluster.members[1], "/after", b"2", 0).await.expect("the rest goes on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_client_that_prefers_the_leader_follows_it() {
    let cluster = Cluster::start(3, &[]).await;
    let follower = cluster.follower().await;
    let given = cluster.members[follower].client_url();
    let other = Client::connect([given.clone()]).await.expect("it serves");
    let client = Client::builder()
        .prefer_leader(true)
        .deadline(PATIENCE)
        .connect([given.clone()])
        .await
        .expect("it serves");
    for leader in [(follower + 1) % 3, follower] {
        cluster.lead(leader).await;
        let endpoint_after_put = async || {
            client.put("/k", "v").await.expect("any member serves");
            client.endpoint()
        };
        wait_for_value(endpoint_after_put, |used| *used == cluster.members[leader].client_url()).await;
        client.put("/k", "v").await.expect("the leader serves");
    }
    assert_eq!(other.endpoint(), given, "others stay where they are");
    // The other members regard the silent member as the leader until they have replaced it.
    cluster.members[follower].pause();
    eventually("the client uses the new leader", async || {
        client.put("/k", "v").await.expect("the others serve");
        let used = cluster.members.iter().find(|member| member.client_url() == client.endpoint());
        let status = used.expect("it knows no other").status().await;
        status.is_some_and(|status| status.role() == v1::status_response::Role::Leader)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_can_be_removed() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let id =
        cluster.members[leader].status().await.expect("it answers").header.expect("always there").member_id;
    let other = (leader + 1) % 3;
    remove(&cluster.members[other], id).await;
    assert!(cluster.members[leader].wait_exit().await.is_some(), "a removed leader stops");
    cluster.members[leader].kill();
    call(|| async { put(&cluster.members[other], "/k", b"v", 0).await.map(tonic::Response::new) })
        .await
        .expect("two members are a quorum of two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_and_the_leader_are_removed_through_themselves() {
    let mut cluster = Cluster::start(3, &[]).await;
    for removed in [2, 1] {
        cluster.lead(1).await;
        let member = &cluster.members[removed];
        let oarlock = Oarlock::new(&[member.client_url()]);
        eventually("the member is removed", async || {
            let output = oarlock.run(&["--timeout", "60s", "member", "remove", member.name()]);
            // A busy cluster may refuse the change. The exit code must tell whether it has happened.
            let is_removed = cluster.list_members(0).await.iter().all(|listed| listed.name != member.name());
            assert_eq!(output.code == 0, is_removed, "{}: {output:?}", member.name());
            is_removed
        })
        .await;
        assert!(cluster.members[removed].wait_exit().await.is_some(), "a removed member stops");
        cluster.members[removed].kill();
    }
    assert_eq!(cluster.list_members(0).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_client_outlives_all_members_that_it_knew_at_its_start() {
    let mut cluster = Cluster::start(1, &[]).await;
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    client.put("/k", "1").await.expect("it serves");
    let successor = cluster.join("n2").await;
    // The client reads the members every 30 seconds, while it makes calls.
    let url = cluster.members[successor].client_url();
    eventually("the client knows the new member", async || {
        client.put("/k", "1").await.expect("it serves");
        tokio::time::sleep(Duration::from_millis(500)).await;
        client.endpoints().contains(&url)
    })
    .await;
    Oarlock::new(&[url]).retry(&["member", "remove", "n1"]).await;
    cluster.members[0].kill();
    client.put("/k", "2").await.expect("it knows the new member");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_keeps_serving() {
    let mut cluster = Cluster::start(3, &[]).await;
    for round in 0..3_usize {
        let value = round.to_string();
        put(&cluster.members[(round + 1) % 3], "/round", value.as_bytes(), 0).await.expect("a put succeeds");
        assert!(cluster.members[round].stop().await, "SIGTERM ends with exit code 0");
        let other = (round + 1) % 3;
        let key = format!("/while-{round}-is-down");
        call(|| async { put(&cluster.members[other], &key, b"v", 0).await.map(tonic::Response::new) })
            .await
            .expect("the rest goes on");
        cluster.members[round].start();
        cluster.wait_ready().await;
        let record = read(&cluster.members[round], &key).await.expect("it serves again");
        assert!(record.is_some(), "it has what was written while it was down");
    }
    cluster.wait_equal_digests().await;
}

/// Creates a second member with the options of another one, changed by `change`, in a directory of its own.
fn double(cluster: &Cluster, of: usize, change: impl FnOnce(&mut MemberOptions)) -> MemberProcess {
    let mut options = cluster.members[of].options.clone();
    options.data_dir = cluster.directory().join("double");
    change(&mut options);
    let mut member = MemberProcess::new(options);
    member.start();
    member
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_with_one_name_cannot_both_run() {
    let cluster = Cluster::start(3, &[]).await;
    let other_address = |options: &mut MemberOptions| (options.client_port, options.peer_port) = (1, 2);
    for (change, words) in [(None, "already in use"), (Some(other_address), "must be the same")] {
        let mut double = double(&cluster, 0, |options| change.into_iter().for_each(|change| change(options)));
        let code = double.wait_exit().await.expect("it ends by itself");
        assert_ne!(code, 0);
        let log = double.log();
        assert!(log.to_lowercase().contains(words), "the log does not say why: {log}");
    }
    put(&cluster.members[0], "/k", b"v", 0).await.expect("the first goes on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_another_token_is_refused_by_name() {
    let mut cluster = Cluster::start(3, &[]).await;
    cluster.lead(1).await;
    cluster.members[0].kill();
    let token = |options: &mut MemberOptions| {
        options.initial_token = "other".into();
    };
    let stranger = double(&cluster, 0, token);
    stranger.wait_for_log("see --initial-cluster and --initial-cluster-token of both").await;
    assert!(!stranger.is_ready().await, "it must not serve");
    put(&cluster.members[1], "/k", b"v", 0).await.expect("the others go on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_its_directory_does_not_come_back_as_if_nothing_had_happened() {
    let mut cluster = Cluster::start(3, &[]).await;
    put(&cluster.members[0], "/k", b"v", 0).await.expect("a put succeeds");
    cluster.members[2].kill();
    std::fs::remove_dir_all(&cluster.members[2].options.data_dir).expect("the disk is lost");
    cluster.members[2].start();
    let code = cluster.members[2].wait_exit().await.expect("it ends by itself");
    assert_ne!(code, 0);
    let log = cluster.members[2].log();
    assert!(log.contains("add it anew"), "the log does not say what to do: {log}");
}

/// Waits until every member's current address is in the cluster's list.
async fn wait_found(cluster: &Cluster) {
    let is_listed = |node: &MemberProcess, list: &[v1::Member]| {
        let url = format!("http://127.0.0.1:{}", node.options.peer_port);
        list.iter().any(|known| known.name == node.name() && known.peer_urls == [url.as_str()])
    };
    let list = async || cluster.list_members(0).await;
    wait_for_value(list, |list| cluster.members.iter().all(|node| is_listed(node, list))).await;
}

/// Enables authentication.
async fn enable_auth(member: &MemberProcess) {
    let mut auth = AuthClient::new(member.channel().await.expect("it listens"));
    let (name, password) = ("root".to_owned(), "secret".to_owned());
    let root = pb::AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
    auth.user_add(root).await.expect("a user is added");
    let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name };
    auth.user_grant_role(grant).await.expect("a role is granted");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
}

/// The flags of a recreated pod still contain the old addresses of the founding members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_comes_back_at_another_address_takes_part() {
    let mut cluster = Cluster::start(3, &[]).await;
    let moved = cluster.follower().await;
    enable_auth(&cluster.members[0]).await;
    assert!(cluster.members[moved].stop().await);
    let root = |member: &MemberProcess, arguments: &[&str]| {
        Oarlock::new(&[member.client_url()]).text(&[&["--user", "root:secret"], arguments].concat())
    };
    let other = (moved + 1) % 3;
    root(&cluster.members[other], &["put", "/k", "meanwhile"]);
    let port = free_ports(1)[0];
    cluster.members[moved].options.peer_port = port;
    cluster.members[moved].start();
    cluster.wait_ready().await;
    assert_eq!(root(&cluster.members[moved], &["get", "/k"]), "meanwhile");
    eventually("its address is entered", async || {
        root(&cluster.members[other], &["member", "ls"]).contains(&port.to_string())
    })
    .await;
    cluster.members[moved].wait_for_log("It is passed over").await;
    cluster.members[moved].wait_for_log("was at another address before").await;
    let other_logs = async || cluster.members[other].log() + &cluster.members[(moved + 2) % 3].log();
    wait_for_value(other_logs, |logs| logs.contains("a member has moved")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_move_and_one_of_them_to_where_the_other_was() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    at(&cluster.members[0]).retry(&["put", "/k", "before"]).await;
    let [first, second, _] = &mut cluster.members[..] else { unreachable!("there are three") };
    assert!(first.stop().await && second.stop().await);
    second.options.peer_port = std::mem::replace(&mut first.options.peer_port, free_ports(1)[0]);
    second.start();
    cluster.wait_ready().await;
    at(&cluster.members[1]).retry(&["put", "/k", "meanwhile"]).await;
    cluster.members[0].start();
    cluster.wait_ready().await;
    assert_answers(&cluster.members[0], "meanwhile").await;
    wait_found(&cluster).await;
    cluster.wait_equal_digests().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn members_that_have_all_moved_find_each_other_by_the_list() {
    let mut cluster = Cluster::start(3, &["--heartbeat-interval=50", "--election-timeout=500"]).await;
    at(&cluster.members[0]).retry(&["put", "/k", "before"]).await;
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    let ports = free_ports(3);
    let place = |(member, port): (&MemberProcess, &u16)| format!("{}=http://127.0.0.1:{port}", member.name());
    let list: Vec<String> = cluster.members.iter().zip(&ports).map(place).collect();
    for (member, port) in cluster.members.iter_mut().zip(ports) {
        member.options.peer_port = port;
        member.options.initial_cluster = list.join(",");
        member.start();
    }
    cluster.wait_ready().await;
    assert_answers(&cluster.members[1], "before").await;
    wait_found(&cluster).await;
}

const ALONE: &str = "--force-new-cluster";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn one_member_that_is_left_goes_on_with_everything() {
    let mut cluster = Cluster::start(3, &[]).await;
    let left = cluster.follower().await;
    let others = [(left + 1) % 3, (left + 2) % 3];
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    let session = client.session().timeout(NEVER).open().await.expect("opened");
    let hold = session.mutex("held").acquire().await.expect("free");
    let token = hold.token().expect("held");

    // Without the other follower, no write is acknowledged before the member that will be left has it in its log.
    let leader = cluster.leader().await;
    let other_follower = others.into_iter().find(|&other| other != leader).expect("only one member leads");
    cluster.members[other_follower].kill();
    for number in 0..50 {
        client.put(format!("/k/{number}"), "v").await.expect("written");
    }

    // The leader may die before it has told the follower that the last write is committed.
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    cluster.members[left].options.flags = vec![ALONE.into(), "--recover-pause=0".into()];
    for start in 0..2 {
        cluster.members[left].start();
        cluster.wait_ready().await;
        for number in 0..50 {
            let record = read(&cluster.members[left], &format!("/k/{number}")).await.expect("it serves");
            assert!(record.is_some(), "start {start}, record {number}");
        }
        assert_eq!(cluster.list_members(left).await.len(), 1);
        assert!(client.check_token(&hold.guard()).await.expect("answered"), "the lock is held still");
        let next = session.mutex(format!("next {start}")).acquire().await.expect("free");
        assert!(next.token().expect("held").revision > token.revision + 1_000_000, "no token is given again");
        assert!(cluster.members[left].stop().await);
    }
    let said = |words: &str| cluster.members[left].log().matches(words).count();
    assert_eq!((said("goes on alone"), said("was spent by an earlier start")), (1, 1));
    grow_and_restart(&mut cluster, left).await;
    old_members_stay_outside(&mut cluster, others).await;
}

/// Adds members, so that the flag `--initial-cluster` of the founding members is out of date, and restarts the cluster.
async fn grow_and_restart(cluster: &mut Cluster, left: usize) {
    cluster.members[left].start();
    cluster.wait_ready().await;
    for name in ["n4", "n5"] {
        cluster.join(name).await;
        cluster.wait_ready().await;
    }
    eventually("all learners are promoted", async || {
        !cluster.list_members(left).await.iter().any(|member| member.learner)
    })
    .await;
    assert!(cluster.members[left].stop().await);
    cluster.members[left].start();
    cluster.wait_ready().await;
    assert_eq!(cluster.list_members(left).await.len(), 3);
    cluster.wait_equal_digests().await;
}

/// Restarts one removed member with its data, and another one with an empty directory and its old flags.
async fn old_members_stay_outside(cluster: &mut Cluster, [with_data, without]: [usize; 2]) {
    cluster.members[with_data].start();
    crate::identity::assert_waits(&cluster.members[with_data]).await;
    cluster.members[with_data].kill();
    std::fs::remove_dir_all(&cluster.members[without].options.data_dir).expect("the disk is lost");
    cluster.members[without].start();
    assert_eq!(cluster.members[without].wait_exit().await, Some(1));
    assert!(cluster.members[without].log().contains("add it anew"), "{}", cluster.members[without].log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_is_well_is_not_torn_apart() {
    let mut cluster = Cluster::start(3, &[]).await;
    assert!(cluster.members[2].stop().await);
    cluster.members[2].options.flags = vec![ALONE.into()];
    cluster.members[2].start();
    cluster.members[2].wait_for_log("of 3 members are there").await;
    cluster.wait_ready().await;
    assert_eq!(cluster.list_members(2).await.len(), 3);
}
