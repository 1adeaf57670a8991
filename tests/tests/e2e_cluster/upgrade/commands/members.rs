//! Commands that change the members and the sites.

use super::HeldLevelOperator;
use oarlock_proto::etcd::etcdserverpb::{self as pb, cluster_client::ClusterClient};
use oarlock_test_cluster::{MemberOptions, MemberProcess, free_ports};
use serde_json::Value;
use std::process::Command;

/// Returns a member with the certificates of the others, which is neither added nor started yet.
fn new_member(operator: &HeldLevelOperator, name: &str) -> MemberProcess {
    let ports = free_ports(2);
    let founder = operator.cluster.members[1].options.clone();
    MemberProcess::new(MemberOptions {
        name: name.to_owned(),
        data_dir: operator.cluster.directory().join(name),
        client_port: ports[0],
        peer_port: ports[1],
        initial_cluster: format!("{},{name}={}", founder.initial_cluster, url(ports[1])),
        initial_state: "existing".to_owned(),
        ..founder
    })
}

fn url(port: u16) -> String {
    format!("https://127.0.0.1:{port}")
}

fn unused_url() -> String {
    url(free_ports(1)[0])
}

/// Starts a member with these flags in place of `--initial-cluster`, and waits until it votes.
async fn join(operator: &mut HeldLevelOperator, member: &mut MemberProcess, flags: &[&str]) {
    let options = member.options.clone();
    let log = std::fs::File::create(member.log_path()).expect("the directory is writable");
    member.start_with(|usual| {
        let mut command = Command::new(usual.get_program());
        command.current_dir(operator.cluster.directory()).stderr(log);
        command.args(["--name", &options.name, "--data-dir", &options.name]);
        command.args(["--listen-client-urls", &url(options.client_port)]);
        command.args(["--listen-peer-urls", &url(options.peer_port)]);
        command.args(&options.flags).args(flags);
        command
    });

    let votes = |listed: &Value| listed["name"] == member.name() && listed["kind"] == "voter";
    operator.wait_for_json("member ls", |members| members.as_array().into_iter().flatten().any(votes)).await;
}

/// Adds a learner at a wrong address, corrects the address, and promotes and removes the member.
pub async fn add_by_hand(operator: &mut HeldLevelOperator) {
    operator.run("member overrule --data-dir n2");

    let mut member = new_member(operator, "n4");
    operator.run(&format!("member add n4 --learner --peer-urls {}", unused_url()));
    operator.run(&format!("member update n4 --peer-urls {}", url(member.options.peer_port)));
    member.start();
    operator.retry("member promote n4").await;
    operator.retry("move-leader n1").await;
    operator.run("member remove n4");
}

/// Adds, updates and removes a member as `etcdctl` does.
pub async fn add_with_etcd_api(operator: &mut HeldLevelOperator) {
    let tls = operator.certificates.tls("root");
    let channel = operator.cluster.members[0].channel_with(Some(&tls)).await.expect("the member serves");
    let mut etcd = ClusterClient::new(channel);

    let add = pb::MemberAddRequest { peer_ur_ls: vec![unused_url()], is_learner: true };
    let added = etcd.member_add(add).await.expect("MemberAdd succeeds").into_inner();
    let id = added.member.expect("the response has the new member").id;

    let moved = unused_url();
    let update = pb::MemberUpdateRequest { id, peer_ur_ls: vec![moved.clone()] };
    etcd.member_update(update).await.expect("MemberUpdate succeeds");
    assert!(operator.run("member ls").contains(&moved));
    etcd.member_remove(pb::MemberRemoveRequest { id }).await.expect("MemberRemove succeeds");
}

/// Lets a member join with a password, and replaces it by one with an invitation.
pub async fn join_and_invite(operator: &mut HeldLevelOperator) {
    let mut joined = new_member(operator, "n5");
    let endpoint = operator.cluster.members[0].client_url();
    join(operator, &mut joined, &["--join", &endpoint, "--user=root", "--password-file=password"]).await;
    joined.kill();

    let mut invited = new_member(operator, "n6");
    let token =
        operator.run(&format!("member replace n5 --name n6 --peer-urls {}", url(invited.options.peer_port)));
    operator.write_file("n6.join", &token);
    join(operator, &mut invited, &["--join-token-file=n6.join"]).await;
    operator.run("member remove n6");

    operator.run(&format!("member invite n7 --peer-urls {}", unused_url()));
    assert!(operator.run("member invitations").contains("n7"));
    operator.run("member uninvite n7");
}

/// Adds the site `b` and lets it lead. It is then lost twice: it returns the first time, and is forgotten the second.
pub async fn change_sites(operator: &mut HeldLevelOperator) {
    let mut remote = new_member(operator, "b1");
    operator.run("site rename main a");
    operator.run(&format!("member add b1 --site b --peer-urls {}", url(remote.options.peer_port)));
    remote.start();
    lead_and_fail(operator, &mut remote).await;

    remote.start();
    operator.retry("site return b").await;
    lead_and_fail(operator, &mut remote).await;

    let files = std::fs::read_dir(&remote.options.data_dir).expect("the member has data").flatten();
    let mut names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    let old_data =
        names.find(|name| name.starts_with("member-of-")).expect("the return has kept the old data");
    operator.run(&format!("site lost b1/{old_data}"));
    operator.run("site forget b");
}

/// Lets the site `b` lead, kills its only member, and lets the site `a` take over.
async fn lead_and_fail(operator: &mut HeldLevelOperator, remote: &mut MemberProcess) {
    operator.retry("site switchover b").await;
    // With this write, the site `a` knows that the switchover is complete.
    operator.run("put /leading b --covered");
    remote.kill();

    operator.wait_for_json("site status", |status| status["has_leader"] == false).await;
    operator.retry("site failover a --pause 10m").await;
    operator.cluster.wait_ready().await;
    operator.run("site resume");
}
