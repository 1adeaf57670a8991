//! Tests `--force-new-cluster` on members whose state on disk does not have the last change of the members yet, and the
//! return of the old members. `members.rs` tests what the flag keeps.

use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, eventually, free_ports};
use oarlock_tests::{DIGEST_EVERY, put, read};

async fn applied(member: &MemberProcess) -> u64 {
    member.status().await.expect("it answers").applied_index
}

/// Writes one entry after the other, until the member has applied this index.
async fn write_until(client: &Client, member: &MemberProcess, index: u64) {
    loop {
        let left = index.saturating_sub(applied(member).await);
        if left == 0 {
            return;
        }
        for _ in 0..left {
            client.put("/filler", "v").await.expect("written");
        }
    }
}

/// Adds a member, and waits until the first member lists it as a voter.
async fn add_voter(cluster: &mut Cluster, name: &str) {
    cluster.join(name).await;
    eventually("the learner is promoted", async || {
        !cluster.list_members(0).await.iter().any(|member| member.learner)
    })
    .await;
}

/// Kills all members, and lets one continue alone. It must have the key `/last`, and accept writes.
async fn go_on_alone(cluster: &mut Cluster, left: usize) {
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    cluster.members[left].options.flags = vec!["--force-new-cluster".into()];
    cluster.members[left].start();
    cluster.wait_ready().await;
    let member = &cluster.members[left];
    member.wait_for_log("goes on alone").await;
    assert!(read(member, "/last").await.expect("it serves").is_some());
    put(member, "/after", b"1", 0).await.expect("it accepts writes");
    let members = cluster.list_members(left).await;
    assert!(members.len() == 1 && !members[0].learner, "{members:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_digest_after_a_change_of_the_members_is_no_sign_of_damage() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let client = Client::connect([cluster.members[leader].client_url()]).await.expect("it serves");
    write_until(&client, &cluster.members[leader], DIGEST_EVERY - 8).await;
    cluster.admit("n4").await;
    write_until(&client, &cluster.members[leader], DIGEST_EVERY + 4).await;
    // Only the log of the leader is certain to have everything.
    client.put("/last", "v").await.expect("written");
    client.put("/filler", "v").await.expect("written");
    go_on_alone(&mut cluster, leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_that_has_just_got_a_second_voter_is_not_taken_for_the_only_one() {
    let mut cluster = Cluster::start(1, &[]).await;
    add_voter(&mut cluster, "n2").await;
    put(&cluster.members[0], "/last", b"1", 0).await.expect("written");
    go_on_alone(&mut cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_learner_goes_on_when_all_voters_are_lost() {
    let mut cluster = Cluster::start(1, &[]).await;
    let mut options = cluster.members[0].options.clone();
    let ports = free_ports(2);
    let peer_url = format!("http://127.0.0.1:{}", ports[1]);
    let add = ["member", "add", "far", "--learner", "--peer-urls", &peer_url];
    let added = Oarlock::new(&cluster.endpoints()).run(&add);
    assert_eq!(added.code, 0, "{added:?}");
    (options.name, options.data_dir) = ("far".into(), cluster.directory().join("far"));
    (options.client_port, options.peer_port) = (ports[0], ports[1]);
    options.initial_cluster += &format!(",far={peer_url}");
    options.initial_state = "existing".into();
    cluster.members.push(MemberProcess::new(options));
    cluster.members[1].start();
    cluster.wait_ready().await;
    put(&cluster.members[0], "/last", b"1", 0).await.expect("written");
    assert!(read(&cluster.members[1], "/last").await.expect("the learner serves").is_some());
    assert!(cluster.list_members(1).await.iter().any(|member| member.learner));
    // No write waits for a learner's disk, so only an orderly stop makes sure that its log has the key.
    assert!(cluster.members[1].stop().await);
    go_on_alone(&mut cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_old_majority_that_returns_waits() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    cluster.members.swap(0, leader);
    put(&cluster.members[0], "/last", b"1", 0).await.expect("written");
    assert!(cluster.members[0].stop().await);
    go_on_alone(&mut cluster, 0).await;
    // The member must remember the first cluster after a second recovery, too.
    cluster.members[0].options.flags.clear();
    cluster.members[0].replace(None).await;
    cluster.wait_ready().await;
    add_voter(&mut cluster, "n4").await;
    put(&cluster.members[0], "/last", b"2", 0).await.expect("written");
    go_on_alone(&mut cluster, 0).await;
    assert_eq!(cluster.members[0].log().matches("goes on alone").count(), 2);

    for _ in ["beside the new cluster", "while it is down"] {
        cluster.members[1..3].iter_mut().for_each(MemberProcess::start);
        for old in &cluster.members[1..3] {
            let log = crate::identity::assert_waits(old).await;
            let port = old.options.peer_port;
            let invite =
                format!("`oarlock member invite {} --peer-urls http://127.0.0.1:{port}`", old.name());
            assert!(log.contains(&invite), "{log}");
        }
        cluster.members.iter_mut().for_each(MemberProcess::kill);
    }
}
