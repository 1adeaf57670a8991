//! Tests how znodes fit into the rest of Oarlock: quotas, the audit log, users and sessions.

mod audit;
mod quotas;
mod users;

use oarlock_test_cluster::{Cluster, MemberProcess, free_ports};
use std::time::Duration;
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions};

/// Options of a znode that everybody may use.
pub const OPEN: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::anyone_all());
/// Options of a znode that only the logins of its creator may use.
pub const PRIVATE: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::creator_all());
/// Options of a znode that ends with its session.
pub const EPHEMERAL: CreateOptions<'static> = CreateMode::Ephemeral.with_acls(Acls::anyone_all());

const LISTEN: &str = "--zookeeper-listen=";

/// Starts members that serve ZooKeeper's protocol, and waits until their release level allows it.
pub async fn start(count: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(count, flags);
    for (member, port) in cluster.members.iter_mut().zip(free_ports(count)) {
        member.options.flags.extend(["--bcrypt-cost=4".to_owned(), format!("{LISTEN}127.0.0.1:{port}")]);
        member.start();
    }
    cluster.wait_ready().await;
    cluster.wait_risen().await;
    cluster
}

/// Opens a ZooKeeper session at a member.
pub async fn connect(member: &MemberProcess) -> Client {
    let address = member.options.flags.iter().find_map(|flag| flag.strip_prefix(LISTEN));
    connect_to(address.expect("the member serves ZooKeeper's protocol")).await
}

async fn connect_to(address: &str) -> Client {
    let connector = Client::connector().with_session_timeout(Duration::from_secs(30));
    connector.connect(address).await.expect("a session is opened")
}
