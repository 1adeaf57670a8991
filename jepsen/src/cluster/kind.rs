//! Programs and command lines of each kind of servers.

use super::node::Node;
use super::{CLIENT_PORT, ELECTION_PORT, Plan, ZOOKEEPER_PORT};
use crate::door::ClientApi;
use oarlock_faults::host;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A kind of servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, clap::ValueEnum)]
pub enum Kind {
    /// `oarlockd`.
    Oarlock,
    /// `etcd`, as a control.
    Etcd,
    /// ZooKeeper, as a control.
    Zookeeper,
}

/// Paths of the servers' programs.
#[derive(Clone, Debug)]
pub struct Programs {
    /// `oarlockd`.
    pub oarlockd: PathBuf,
    /// `oarlock`.
    pub oarlock: PathBuf,
    /// An earlier `oarlockd`, from which a rolling upgrade begins.
    pub old_oarlockd: Option<PathBuf>,
    /// `etcd`.
    pub etcd: Option<PathBuf>,
    /// Directory with all of ZooKeeper's jars.
    pub zookeeper_jars: Option<PathBuf>,
}

impl Kind {
    /// Returns the name in histories.
    pub fn name(self) -> &'static str {
        match self {
            Self::Oarlock => "oarlock",
            Self::Etcd => "etcd",
            Self::Zookeeper => "zookeeper",
        }
    }

    /// Returns whether the servers understand this protocol.
    pub fn speaks(self, api: ClientApi) -> bool {
        match self {
            Self::Oarlock => true,
            Self::Etcd => api == ClientApi::Etcd,
            Self::Zookeeper => api == ClientApi::Zookeeper,
        }
    }

    /// Returns the command that starts a node.
    ///
    /// # Errors
    /// If the program is not known, or its configuration cannot be written.
    pub(super) fn command(self, node: &Node, plan: &Plan) -> io::Result<Command> {
        let missing = |what: &str| {
            let why = format!("no {what} was found; name its place with --{what}");
            io::Error::new(io::ErrorKind::NotFound, why)
        };
        match self {
            Self::Oarlock => {
                let program = node.program.as_ref().unwrap_or(&plan.programs.oarlockd);
                let mut command = host::command(program);
                command.args(founders_flags(node, plan));
                if plan.uses_zookeeper_port() {
                    command.args(zookeeper_port_flags(node));
                }
                command.args(&plan.flags).args(&node.flags);
                Ok(command)
            }
            Self::Etcd => {
                let program = node.program.as_ref().or(plan.programs.etcd.as_ref());
                let mut command = host::command(program.ok_or_else(|| missing("etcd"))?);
                command.args(founders_flags(node, plan)).args(["--logger", "zap", "--log-level", "warn"]);
                command.args(&plan.flags).args(&node.flags);
                Ok(command)
            }
            Self::Zookeeper => {
                let jars = plan.programs.zookeeper_jars.as_ref().ok_or_else(|| missing("zookeeper-jars"))?;
                zookeeper(node, jars, &plan.flags)
            }
        }
    }
}

/// Returns the flags that etcd and Oarlock have in common.
fn founders_flags(node: &Node, plan: &Plan) -> Vec<String> {
    let members: Vec<String> = node.peers.iter().map(|(name, url)| format!("{name}={url}")).collect();
    let pairs = [
        ("--name", node.name.clone()),
        ("--data-dir", node.data.display().to_string()),
        ("--listen-client-urls", node.listens_at()),
        ("--advertise-client-urls", node.endpoint()),
        ("--initial-cluster", members.join(",")),
        ("--initial-cluster-state", if node.joins { "existing" } else { "new" }.to_owned()),
        ("--initial-cluster-token", "jepsen".to_owned()),
    ];
    let pairs = pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
    pairs.chain(node.peer_flags(&plan.directory)).collect()
}

/// Returns the flags that open Oarlock's port for ZooKeeper's clients, with the same session timeouts as [`zookeeper`].
fn zookeeper_port_flags(node: &Node) -> [String; 3] {
    [
        format!("--zookeeper-listen={}:{ZOOKEEPER_PORT}", node.address),
        "--zookeeper-min-session-timeout=1s".to_owned(),
        "--zookeeper-max-session-timeout=60s".to_owned(),
    ]
}

/// Returns the command for ZooKeeper. Further flags are Java's.
fn zookeeper(node: &Node, jars: &Path, flags: &[String]) -> io::Result<Command> {
    std::fs::write(node.data.join("myid"), format!("{}\n", node.number + 1))?;
    let mut text = format!(
        "tickTime=500\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\nmaxClientCnxns=0\n\
         4lw.commands.whitelist=*\ndataDir={}\nclientPort={CLIENT_PORT}\nclientPortAddress={}\n\
         minSessionTimeout=1000\nmaxSessionTimeout=60000\n",
        node.data.display(),
        node.address
    );
    for (at, (_, peer)) in node.peers.iter().enumerate() {
        let peer = peer.trim_start_matches("http://");
        writeln!(text, "server.{}={peer}:{ELECTION_PORT}", at + 1).map_err(io::Error::other)?;
    }
    let configuration = node.data.join("zoo.cfg");
    std::fs::write(&configuration, text)?;
    let mut command = host::command("java");
    command.arg("-Xmx256m").args(flags).args(&node.flags).arg("-cp").arg(format!("{}/*", jars.display()));
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(configuration);
    Ok(command)
}
