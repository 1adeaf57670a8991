//! Reads the status of a server, in the protocol of each kind.

use super::CLIENT_PORT;
use super::kind::Kind;
use super::node::Node;
use oarlock_proto::etcd::etcdserverpb as etcd;
use oarlock_proto::v1::{self, maintenance_client::MaintenanceClient};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::{Channel, Endpoint};

/// Time for a server to answer.
const PATIENCE: Duration = Duration::from_millis(1_000);

/// Role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node leads.
    Leader,
    /// The node follows, is a candidate, or has no vote.
    Other,
}

/// Status of a node, as the node reports it.
#[derive(Clone, Debug)]
pub struct Status {
    /// Role of the node in its cluster.
    pub role: Role,
    /// Term; 0 if the server does not report it.
    pub term: u64,
    /// Index of the last applied change.
    pub applied: u64,
    /// Digest of the state at that index; empty if the server reports none.
    pub digest: String,
    /// Version of the server.
    pub version: String,
    /// Release level of the cluster, and the highest level that the node's program knows.
    pub level: Option<(u32, u32)>,
}

impl Kind {
    /// Returns the status that a node reports, or `None` without an answer.
    pub(super) async fn status(self, node: &Node) -> Option<Status> {
        let ask = async {
            match self {
                Self::Oarlock => oarlock(node.listens_at()).await,
                Self::Etcd => etcd(node).await,
                Self::Zookeeper => zookeeper(node).await,
            }
        };
        tokio::time::timeout(PATIENCE, ask).await.ok()?
    }

    /// Returns whether a node serves requests.
    pub(super) async fn is_ready(self, node: &Node) -> bool {
        match self {
            Self::Oarlock | Self::Etcd => {
                let answer =
                    tokio::time::timeout(PATIENCE, http_get((node.address, CLIENT_PORT).into(), "/readyz"))
                        .await;
                answer.is_ok_and(|answer| answer.is_some_and(|text| text.starts_with("HTTP/1.1 200")))
            }
            Self::Zookeeper => self.status(node).await.is_some(),
        }
    }
}

pub(super) async fn channel(node: &Node) -> Option<Channel> {
    connect(node.listens_at()).await
}

async fn connect(url: String) -> Option<Channel> {
    let endpoint = Endpoint::from_shared(url).ok()?;
    endpoint.connect_timeout(PATIENCE).timeout(PATIENCE * 5).connect().await.ok()
}

/// Returns the term of the Oarlock member at a client URL, or `None` without an answer.
pub async fn term_at(url: String) -> Option<u64> {
    Some(tokio::time::timeout(PATIENCE, oarlock(url)).await.ok()??.term)
}

impl Node {
    /// Returns the value of a counter without labels from the node's metrics, or `None` without an answer.
    pub async fn counter(&self, name: &str) -> Option<u64> {
        counter_at((self.address, CLIENT_PORT).into(), name).await
    }
}

/// Returns the value of a counter without labels from the metrics at a client address, or `None` without an answer.
pub async fn counter_at(address: SocketAddr, name: &str) -> Option<u64> {
    let metrics = tokio::time::timeout(PATIENCE * 5, http_get(address, "/metrics")).await.ok()??;
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

async fn oarlock(url: String) -> Option<Status> {
    let answer = MaintenanceClient::new(connect(url).await?).status(v1::StatusRequest {}).await;
    let status = answer.ok()?.into_inner();
    let role = match status.role() {
        v1::status_response::Role::Leader => Role::Leader,
        _ => Role::Other,
    };
    let term = status.header.map_or(0, |header| header.term);
    Some(Status {
        role,
        term,
        applied: status.applied_index,
        digest: status.digest,
        version: status.version,
        level: status.upgrade.map(|upgrade| (upgrade.level, upgrade.program_level)),
    })
}

async fn etcd(node: &Node) -> Option<Status> {
    use etcd::maintenance_client::MaintenanceClient;
    let mut client = MaintenanceClient::new(channel(node).await?);
    let status = client.status(etcd::StatusRequest {}).await.ok()?.into_inner();
    let own = status.header.map_or(0, |header| header.member_id);
    let hash = client.hash_kv(etcd::HashKvRequest::default()).await.ok()?.into_inner();
    Some(Status {
        role: if status.leader == own { Role::Leader } else { Role::Other },
        term: status.raft_term,
        applied: hash.header.map_or(0, |header| u64::try_from(header.revision).unwrap_or(0)),
        digest: format!("{:08x}", hash.hash),
        version: status.version,
        level: None,
    })
}

/// Reads the status by the four-letter commands `srvr` and `hash` ("Administrator's Guide"). `hash` returns digests
/// only for states whose zxid is a multiple of 128, so members are compared at the last of these states.
async fn zookeeper(node: &Node) -> Option<Status> {
    let text = four_letters(node, "srvr").await?;
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let mode = field("Mode:")?;
    let zxid = field("Zxid:").and_then(hexadecimal).unwrap_or(0);
    let (applied, digest) = last_digest(&four_letters(node, "hash").await?).unwrap_or((zxid, String::new()));
    Some(Status {
        role: if mode == "leader" { Role::Leader } else { Role::Other },
        term: zxid >> 32,
        applied,
        digest,
        version: field("Zookeeper version:").unwrap_or("").split(',').next().unwrap_or("").to_owned(),
        level: None,
    })
}

async fn four_letters(node: &Node, command: &str) -> Option<String> {
    let mut socket = tokio::net::TcpStream::connect((node.address, CLIENT_PORT)).await.ok()?;
    socket.write_all(command.as_bytes()).await.ok()?;
    let mut text = String::new();
    socket.read_to_string(&mut text).await.ok()?;
    Some(text)
}

fn hexadecimal(text: &str) -> Option<u64> {
    u64::from_str_radix(text.trim_start_matches("0x"), 16).ok()
}

/// Returns the zxid and digest of the last line. Lines have the form `zxid: digest`.
fn last_digest(told: &str) -> Option<(u64, String)> {
    let (zxid, digest) = told.lines().last()?.split_once(": ")?;
    Some((hexadecimal(zxid)?, digest.trim().to_owned()))
}

async fn http_get(address: SocketAddr, path: &str) -> Option<String> {
    let mut socket = tokio::net::TcpStream::connect(address).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\r\n", address.ip());
    socket.write_all(request.as_bytes()).await.ok()?;
    let mut answer = Vec::new();
    socket.read_to_end(&mut answer).await.ok()?;
    Some(String::from_utf8_lossy(&answer).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_digest_is_taken() {
        let told = "100000080: 2911376107\n200000100: 2911376108\n";
        assert_eq!(last_digest(told), Some((0x2_0000_0100, "2911376108".to_owned())));
        assert_eq!(last_digest(""), None);
        assert_eq!(last_digest("This ZooKeeper instance is not currently serving requests"), None);
    }
}
