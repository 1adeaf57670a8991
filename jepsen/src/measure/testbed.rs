//! A new cluster of three members for one measurement, with only the simulated parts that its fault needs.

use super::cannot;
use crate::cluster::{ClusterUnderTest, Kind, Node, Plan, Programs, Site};
use crate::door::ClientApi;
use crate::run::RunError;
use clap::Args;
use oarlock_bench::UsageSnapshot;
use oarlock_client::Client;
use oarlock_faults::disk::{Durable, MountedDisk};
use oarlock_faults::net::{FaultyNetwork, Layout, LinkEndpoint, Links, PrivateNamespaces};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Number of members.
pub(super) const MEMBERS: usize = 3;
/// Time within which a new cluster must serve requests.
pub(super) const READY: Duration = Duration::from_secs(60);

/// Arguments that all measurements have.
#[derive(Args)]
pub(super) struct Servers {
    /// The program `oarlockd`. Default: beside this one.
    #[arg(long)]
    oarlockd: Option<PathBuf>,
    /// Further flags of the servers.
    #[arg(long = "flag", allow_hyphen_values = true)]
    pub(super) flags: Vec<String>,
    /// Keep the members' logs in this directory. Their data is always in TMPDIR, and is removed.
    #[arg(long)]
    pub(super) logs: Option<PathBuf>,
}

impl Servers {
    pub(super) fn program(&self) -> PathBuf {
        let beside = || std::env::current_exe().unwrap_or_default().with_file_name("oarlockd");
        self.oarlockd.clone().unwrap_or_else(beside)
    }
}

/// The simulated part of a testbed. Each costs processor time, so a testbed has one at most.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Simulated {
    Nothing,
    /// A software switch carries all packets.
    Network,
    /// The member with this number has a FUSE disk.
    Disk(usize),
}

/// Addresses on the loopback interface of the private network.
struct Loopback;

impl Site for Loopback {
    fn address(&self, node: usize) -> IpAddr {
        Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + node as u32).into()
    }

    fn reached_at(&self, node: usize) -> IpAddr {
        self.address(node)
    }

    fn spawn(&self, _node: usize, mut command: Command) -> io::Result<Child> {
        command.spawn()
    }
}

/// A running cluster. Dropping it ends the members and removes their data.
pub(super) struct Testbed {
    // Fields are dropped in this order: the members end before their disk and their directory.
    pub(super) cluster: ClusterUnderTest,
    network: Option<Arc<FaultyNetwork>>,
    disk: Option<MountedDisk>,
    _directory: TempDir,
}

impl Testbed {
    /// Starts a cluster and waits until it serves. `name` is the directory of its logs, if they are kept.
    pub(super) async fn start(
        private: PrivateNamespaces,
        servers: &Servers,
        simulated: Simulated,
        name: &str,
    ) -> Result<Self, RunError> {
        let made = Self::prepare(private, servers, simulated, name);
        let mut testbed = made.map_err(cannot("prepare a cluster"))?;
        // Founding members that start at the same moment wait seconds for each other's answers.
        for member in 0..MEMBERS {
            testbed.start_member(member).await?;
        }
        testbed.cluster.wait_started(READY).await.map_err(RunError)?;
        Ok(testbed)
    }

    /// Kills all members, ends the faults of links, and starts the members again. They then know nothing of earlier
    /// take-overs. The member `first` starts before the others. If it was the leader, it most likely leads again.
    pub(super) async fn restart(&mut self, first: usize) -> Result<(), RunError> {
        self.cluster.nodes.iter_mut().for_each(Node::kill);
        self.network.iter().for_each(|network| network.links().reset());
        self.start_member(first).await?;
        self.cluster.start_all().map_err(cannot("start the members"))?;
        self.cluster.wait_started(READY).await.map_err(RunError)
    }

    /// Starts a member, and waits until it answers, with or without a leader.
    async fn start_member(&mut self, member: usize) -> Result<(), RunError> {
        self.cluster.start(member).map_err(cannot("start a member"))?;
        let deadline = Instant::now() + READY;
        while self.cluster.status(member).await.is_none() {
            let node = &mut self.cluster.nodes[member];
            if node.take_exit().is_some() || Instant::now() >= deadline {
                return Err(RunError(format!("{} does not serve:\n{}", node.name, node.last_lines(5))));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    fn prepare(
        private: PrivateNamespaces,
        servers: &Servers,
        simulated: Simulated,
        name: &str,
    ) -> io::Result<Self> {
        let directory = tempfile::Builder::new().prefix("oarlock-measure-").tempdir()?;
        let below = |name: &str| directory.path().join(name);
        let logs = servers.logs.as_ref().map_or_else(|| below("logs"), |logs| logs.join(name));
        std::fs::create_dir_all(&logs)?;
        let mut data: Vec<PathBuf> = (1..=MEMBERS).map(|number| below(&format!("n{number}"))).collect();
        let (mut network, mut disk) = (None, None);
        match simulated {
            Simulated::Nothing => {}
            Simulated::Network => {
                let layout = Layout { nodes: MEMBERS, clients: 1, seed: 0 };
                network = Some(Arc::new(FaultyNetwork::namespaces(private, &layout)?));
            }
            Simulated::Disk(member) => {
                disk =
                    Some(MountedDisk::mount(private, &below("disk"), &data[member], Durable::default(), 0)?);
                data[member].push("data");
            }
        }
        let oarlockd = servers.program();
        let oarlock = oarlockd.with_file_name("oarlock");
        let programs = Programs { oarlockd, oarlock, old_oarlockd: None, etcd: None, zookeeper_jars: None };
        let flags = servers.flags.clone();
        let plan = Plan {
            kind: Kind::Oarlock,
            api: ClientApi::Native,
            programs,
            founders: MEMBERS,
            flags,
            directory: logs,
            data,
        };
        let site: Arc<dyn Site> = match &network {
            Some(network) => network.clone(),
            None => Arc::new(Loopback),
        };
        Ok(Self { cluster: ClusterUnderTest::new(plan, site), network, disk, _directory: directory })
    }

    pub(super) fn links(&self) -> &Links {
        self.network.as_ref().expect("the testbed was started with a simulated network").links()
    }

    pub(super) fn disk(&self) -> &MountedDisk {
        self.disk.as_ref().expect("the testbed was started with a simulated disk")
    }

    pub(super) async fn leader(&self) -> Result<usize, RunError> {
        self.cluster.leader(READY).await.ok_or_else(|| RunError(format!("no member led for {READY:?}")))
    }

    /// Returns a client with default options that knows all members, and begins with this one.
    pub(super) async fn client_of(&self, member: usize) -> Result<Client, RunError> {
        let mut builder = Client::builder();
        if let Some(network) = &self.network {
            builder = builder.local_address(network.address(LinkEndpoint::Client(0)).into());
        }
        // The library draws its first endpoint at random, and connects only with the first call.
        loop {
            let client = builder.clone().connect_lazy(self.cluster.endpoints());
            let client = client.map_err(cannot("create a client"))?;
            if self.is_used_by(member, &client) {
                client.discover().await.map_err(cannot("connect a client"))?;
                return Ok(client);
            }
        }
    }

    pub(super) fn is_used_by(&self, member: usize, client: &Client) -> bool {
        client.endpoint() == self.cluster.nodes[member].endpoint()
    }

    /// Returns the number of leader changes that each member has seen since its start.
    pub(super) async fn leader_changes(&self) -> Result<LeaderChangeCounts, RunError> {
        let mut counts = Vec::new();
        for node in &self.cluster.nodes {
            let silent = || RunError(format!("{} returns no metrics:\n{}", node.name, node.last_lines(5)));
            counts.push(node.counter("oarlock_leader_changes_total").await.ok_or_else(silent)?);
        }
        Ok(LeaderChangeCounts(counts))
    }

    /// Returns the processor time that all members have used so far, and that of this process.
    pub(super) fn cpu_times(&self) -> Result<[Duration; 2], RunError> {
        let pids: Vec<u32> = self.cluster.nodes.iter().filter_map(Node::pid).collect();
        let usage = UsageSnapshot::now(&pids).map_err(cannot("read the processor time"))?;
        Ok([usage.servers.unwrap_or_default().cpu, usage.own.cpu])
    }
}

/// Number of leader changes that each member has seen.
pub(super) struct LeaderChangeCounts(Vec<u64>);

impl LeaderChangeCounts {
    /// Returns the largest increase at any member. A slow member may miss a change.
    pub(super) fn since(&self, earlier: &Self) -> u64 {
        self.0.iter().zip(&earlier.0).map(|(now, then)| now.saturating_sub(*then)).max().unwrap_or(0)
    }
}
