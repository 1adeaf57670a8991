//! Tests members whose addresses change, lead through proxies, or lead to the wrong place for a while.

use super::{advised, rejoin, start_with_key};
use crate::accidents::{acknowledge_before, assert_answers, at, copy_directory, replace_directory};
use crate::logs::final_log;
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, MemberProcess, TestProxy, eventually, free_ports};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Proxy that stands for a DNS name: a change of its target affects only new connections.
struct ProxiedName {
    url: String,
    target: watch::Sender<u16>,
}

impl ProxiedName {
    async fn start(port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let (target, current) = watch::channel(port);
        tokio::spawn(async move {
            while let Ok((mut caller, _)) = listener.accept().await {
                let port = *current.borrow();
                tokio::spawn(async move {
                    let mut callee = TcpStream::connect(("127.0.0.1", port)).await?;
                    tokio::io::copy_bidirectional(&mut caller, &mut callee).await
                });
            }
        });
        Self { url, target }
    }

    fn point_to(&self, port: u16) {
        self.target.send_replace(port);
    }
}

/// Starts three members that reach each other only through proxies. A proxy accepts connections for a killed member, too,
/// so a killed leader only seems silent.
async fn start_behind_proxies(flags: &[&str]) -> (Cluster, Vec<ProxiedName>) {
    let mut cluster = Cluster::prepare(3, flags);
    let mut names = Vec::new();
    let mut listed = Vec::new();
    for member in &mut cluster.members {
        let name = ProxiedName::start(member.options.peer_port).await;
        member.options.flags.extend(["--initial-advertise-peer-urls".to_owned(), name.url.clone()]);
        listed.push(format!("{}={}", member.name(), name.url));
        names.push(name);
    }

    for member in &mut cluster.members {
        member.options.initial_cluster = listed.join(",");
        member.start();
    }
    cluster.wait_risen().await;
    at(&cluster.members[0]).retry(&["put", "/k", "kept"]).await;
    (cluster, names)
}

/// Starts three members, of which only clients reach one. Returns its endpoint, and that of the leader.
pub(crate) async fn start_with_cut_off_member() -> (Cluster, [String; 2]) {
    let (mut cluster, names) = start_behind_proxies(&[]).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % cluster.members.len();
    assert_answers(&cluster.members[follower], "kept").await;
    cluster.members[follower].stop().await;

    // The other two keep the connections that they have.
    let nowhere = free_ports(1)[0];
    names.iter().for_each(|name| name.point_to(nowhere));
    cluster.members[follower].start();
    cluster.members[follower].wait_for_log("serving clients").await;
    let endpoints = [follower, leader].map(|member| cluster.members[member].client_url());
    (cluster, endpoints)
}

/// Restarts n3, and then n1, while all calls for n3 go to `port`. The calls of n3 arrive.
async fn assert_survives_calls_to(port: impl FnOnce(&Cluster) -> u16) {
    let (mut cluster, names) = start_behind_proxies(&[DEFAULT_ELECTIONS]).await;
    names[2].point_to(port(&cluster));
    cluster.members[2].kill();
    cluster.members[2].options.peer_port = free_ports(1)[0];
    cluster.members[2].start();
    cluster.members[2].wait_for_log("connected to peer").await;

    cluster.members[0].kill();
    cluster.members[0].start();
    at(&cluster.members[0]).retry(&["put", "/k", "meanwhile"]).await;

    names[2].point_to(cluster.members[2].options.peer_port);
    for member in &cluster.members {
        assert_answers(member, "meanwhile").await;
    }
    for member in &mut cluster.members {
        let log = final_log(member).await;
        assert!(!log.contains("waits, because"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_one_way_partition_stops_nobody() {
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    assert_survives_calls_to(|_| silent.local_addr().expect("it is bound").port()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_dns_that_leads_to_another_member_stops_nobody() {
    assert_survives_calls_to(|cluster| cluster.members[1].options.peer_port).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_dns_that_leads_to_an_empty_cluster_stops_nobody() {
    let mut other = Cluster::start(1, &[]).await;
    let stranger = &mut other.members[0];
    assert_survives_calls_to(|_| stranger.options.peer_port).await;
    at(stranger).retry(&["put", "/k", "other"]).await;
    let log = final_log(stranger).await;
    assert!(!log.contains("conflict with another process"), "{log}");
}

/// Starts n3 on an old directory, while it cannot reach the addresses that it has stored for the others.
async fn start_old_directory_without_witnesses() -> (Cluster, Vec<ProxiedName>) {
    let (mut cluster, names) = start_behind_proxies(&[DEFAULT_ELECTIONS]).await;
    assert_answers(&cluster.members[2], "kept").await;
    let old = copy_directory(&mut cluster.members[2]);
    cluster.members[2].start();
    acknowledge_before(&cluster.members[..2], &cluster.members[2..]).await;
    at(&cluster.members[0]).retry(&["put", "/k", "kept"]).await;

    let closed = free_ports(1)[0];
    names[..2].iter().for_each(|name| name.point_to(closed));
    replace_directory(&mut cluster.members[2], Some(&old));
    cluster.members[2].start();
    cluster.members[2].wait_for_log("let n3 reach the address").await;
    assert!(!cluster.members[2].is_ready().await);
    (cluster, names)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_directory_from_before_the_others_moved_is_replaced() {
    let (mut cluster, _names) = start_old_directory_without_witnesses().await;
    for member in &cluster.members[..2] {
        let url = format!("http://127.0.0.1:{}", member.options.peer_port);
        at(member).retry(&["member", "update", member.name(), "--peer-urls", &url]).await;
    }
    // A member writes its commit index with the next entry. Without it, n1 would restart with the old address of n2.
    at(&cluster.members[0]).retry(&["put", "/k", "kept"]).await;
    for member in &mut cluster.members[..2] {
        member.options.flags = vec![DEFAULT_ELECTIONS.to_owned()];
        restart_and_serve(member).await;
    }

    let message = cluster.members[2].log();
    assert!(!cluster.members[2].is_ready().await);
    rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_old_directory_waits_until_it_reaches_a_witness_and_is_then_replaced() {
    let (mut cluster, names) = start_old_directory_without_witnesses().await;
    for (name, member) in names.iter().zip(&cluster.members) {
        name.point_to(member.options.peer_port);
    }
    assert_eq!(cluster.members[2].wait_exit().await, Some(4), "{}", cluster.members[2].last_words());
    let message = cluster.members[2].log();
    rejoin(&mut cluster, 2, 0, &advised(&message, "replace")).await;
}

async fn restart_and_serve(member: &mut MemberProcess) {
    member.replace(None).await;
    assert_answers(member, "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_member_records_its_address_unless_the_recorded_one_works() {
    let mut cluster = start_with_key(1).await;
    let port = free_ports(1)[0];
    let url = format!("http://127.0.0.1:{port}");
    cluster.members[0].options.peer_port = port;
    restart_and_serve(&mut cluster.members[0]).await;
    let is_recorded = async || cluster.list_members(0).await[0].peer_urls == [url.as_str()];
    eventually("the new address is recorded", is_recorded).await;

    let proxy = TestProxy::start(port).await;
    at(&cluster.members[0]).retry(&["member", "update", "n1", "--peer-urls", &proxy.url]).await;
    restart_and_serve(&mut cluster.members[0]).await;
    // No event shows that the member has decided to keep the address.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.list_members(0).await[0].peer_urls, [proxy.url.as_str()]);
}
