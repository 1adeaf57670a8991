//! Clusters of real servers: Oarlock's members, and those of etcd and ZooKeeper for comparison.
//!
//! Every node has an address and a directory of its own, and one log file for all starts. Its process is stopped by its
//! id.

mod cpu_limit;
mod files;
mod kind;
mod log_messages;
mod node;
mod operator;
mod restore;
mod status;
mod tls;

pub use files::FileContents;
pub use kind::{Kind, Programs};
pub use log_messages::{
    LOGGED_AT_ABORT, LOGGED_AT_FINAL_STOP, LOGGED_AT_PANIC, LOGGED_AT_REBUILD, LOGGED_AT_REFUSED_START,
};
pub use node::{Exit, Life, Node};
pub use operator::ListedMember;
pub use status::{Role, Status, counter_at, term_at};
pub use tls::TlsStage;

use crate::door::ClientApi;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Port for clients, on every node's own address.
pub const CLIENT_PORT: u16 = 2379;
/// Port for other members.
pub const PEER_PORT: u16 = 2380;
/// Port for ZooKeeper's elections.
pub const ELECTION_PORT: u16 = 2381;
/// Port at which Oarlock serves ZooKeeper's clients.
pub const ZOOKEEPER_PORT: u16 = 2181;

/// The network in which nodes run.
pub trait Site: Send + Sync {
    /// Returns the address at which a node listens.
    fn address(&self, node: usize) -> IpAddr;

    /// Returns the address at which clients and other members reach a node.
    fn reached_at(&self, node: usize) -> IpAddr;

    /// Starts a program on a node.
    ///
    /// # Errors
    /// If the program cannot be started.
    fn spawn(&self, node: usize, command: Command) -> io::Result<Child>;
}

/// Settings of a cluster.
pub struct Plan {
    /// Kind of the servers.
    pub kind: Kind,
    /// Protocol of the workload's clients.
    pub api: ClientApi,
    /// Paths of the servers' programs.
    pub programs: Programs,
    /// Number of members at the start.
    pub founders: usize,
    /// Further flags of every server.
    pub flags: Vec<String>,
    /// Directory of the logs, and of data directories that are not in [`data`](Self::data).
    pub directory: PathBuf,
    /// Data directory of each node. Missing directories are made.
    pub data: Vec<PathBuf>,
}

impl Plan {
    /// Returns whether the workload's clients connect to [`ZOOKEEPER_PORT`].
    fn uses_zookeeper_port(&self) -> bool {
        self.kind == Kind::Oarlock && self.api == ClientApi::Zookeeper
    }

    /// Returns the URL at which a node speaks the workload's protocol.
    pub fn api_endpoint(&self, node: &Node) -> String {
        if self.uses_zookeeper_port() {
            format!("http://{}:{ZOOKEEPER_PORT}", node.reached_at)
        } else {
            node.endpoint()
        }
    }
}

/// The nodes of a cluster, running or not.
pub struct ClusterUnderTest {
    /// Settings of the cluster.
    pub plan: Plan,
    /// Nodes in the order in which they joined, including removed ones.
    pub nodes: Vec<Node>,
    site: Arc<dyn Site>,
}

impl ClusterUnderTest {
    /// Creates a cluster whose nodes do not run yet.
    pub fn new(plan: Plan, site: Arc<dyn Site>) -> Self {
        let mut cluster = Self { nodes: Vec::new(), site, plan };
        for number in 0..cluster.plan.founders {
            cluster.nodes.push(cluster.node(number));
        }
        let founders = cluster.peers();
        for node in &mut cluster.nodes {
            node.peers.clone_from(&founders);
        }
        cluster
    }

    fn node(&self, number: usize) -> Node {
        let plan = &self.plan;
        let name = format!("n{}", number + 1);
        let data = plan.data.get(number).cloned().unwrap_or_else(|| plan.directory.join(&name));
        let log = plan.directory.join(format!("{name}.log"));
        Node::new(number, self.site.address(number), self.site.reached_at(number), data, log)
    }

    /// Returns the name and peer URL of each node.
    fn peers(&self) -> Vec<(String, String)> {
        self.nodes.iter().map(|node| (node.name.clone(), node.peer_url())).collect()
    }

    /// Adds a node that is to join and does not run yet. Returns its position.
    pub fn add_node(&mut self) -> usize {
        let number = self.nodes.len();
        let node = self.node(number);
        self.nodes.push(node);
        number
    }

    /// Starts a node that does not run.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn start(&mut self, number: usize) -> io::Result<()> {
        let Self { plan, nodes, site } = self;
        nodes[number].start(plan, site.as_ref())
    }

    /// Starts every node that does not run.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn start_all(&mut self) -> io::Result<()> {
        for number in 0..self.nodes.len() {
            if self.nodes[number].life == Life::Stopped {
                self.start(number)?;
            }
        }
        Ok(())
    }

    /// Returns the status that a node reports, or `None` without an answer.
    pub async fn status(&self, number: usize) -> Option<Status> {
        let node = &self.nodes[number];
        if node.life != Life::Running {
            return None;
        }
        self.plan.kind.status(node).await
    }

    /// Returns the position of the leader as soon as there is one, or `None` if there is none within `patience`.
    pub async fn leader(&self, patience: Duration) -> Option<usize> {
        let deadline = Instant::now() + patience;
        loop {
            let mut leaders = Vec::new();
            for number in 0..self.nodes.len() {
                if let Some(status) = self.status(number).await.filter(|status| status.role == Role::Leader) {
                    leaders.push((status.term, number));
                }
            }
            if let Some((_, leader)) = leaders.into_iter().max() {
                return Some(leader);
            }
            if Instant::now() >= deadline {
                return None;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until all servers serve requests.
    ///
    /// # Errors
    /// At once if a server exits, or else after `patience`. The message quotes the logs.
    pub async fn wait_started(&mut self, patience: Duration) -> Result<(), String> {
        let deadline = Instant::now() + patience;
        loop {
            let silent = self.wait_ready(Duration::from_secs(1)).await;
            let ended: Vec<_> = self.nodes.iter_mut().filter_map(Node::take_exit).collect();
            if let Some(exit) = ended.first() {
                return Err(format!("{} ended instead of serving:\n{}", exit.node, exit.last_words));
            }
            if silent.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let words: Vec<String> =
                    self.nodes.iter().map(|node| format!("{}: {}", node.name, node.last_lines(3))).collect();
                let (silent, words) = (silent.join(", "), words.join("\n"));
                return Err(format!("{silent} did not serve within {patience:?}:\n{words}"));
            }
        }
    }

    /// Returns whether a node serves requests.
    pub async fn is_ready(&self, number: usize) -> bool {
        self.plan.kind.is_ready(&self.nodes[number]).await
    }

    /// Waits until every running node serves requests. Returns the names of those that do not within `patience`.
    pub async fn wait_ready(&self, patience: Duration) -> Vec<String> {
        let deadline = Instant::now() + patience;
        let mut waiting: Vec<usize> =
            (0..self.nodes.len()).filter(|&number| self.nodes[number].life == Life::Running).collect();
        loop {
            let mut silent = Vec::new();
            for number in waiting {
                if !self.is_ready(number).await {
                    silent.push(number);
                }
            }
            if silent.is_empty() || Instant::now() >= deadline {
                return silent.into_iter().map(|number| self.nodes[number].name.clone()).collect();
            }
            waiting = silent;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns the positions of members that run.
    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&number| self.nodes[number].life == Life::Running).collect()
    }

    /// Returns the positions of all members, running or not.
    pub fn members(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&number| self.nodes[number].life != Life::Removed).collect()
    }

    /// Returns the client URLs of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members().into_iter().map(|number| self.nodes[number].endpoint()).collect()
    }
}
