//! Environment of the faults: the cluster, its network and disks, and the history.

use crate::check::healthy_members::{DISK_DAMAGED, REBUILT, STOPPED_FOR_GOOD};
use crate::cluster::{ClusterUnderTest, Kind, LOGGED_AT_FINAL_STOP, LOGGED_AT_REBUILD, Life};
use crate::workload::Address;
use oarlock_faults::disk::MountedDisk;
use oarlock_faults::history::Journal;
use oarlock_faults::net::FaultyNetwork;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Time to wait for a leader before a fault selects any node instead.
const LOOK_FOR_LEADER: Duration = Duration::from_millis(1_500);

/// Cluster and machines on which faults act.
pub struct FaultEnvironment {
    /// The servers.
    pub cluster: ClusterUnderTest,
    /// Network of the servers.
    pub network: Arc<FaultyNetwork>,
    /// Disks that can fail, if the run has any. A new member gets that of the one that it replaces.
    pub disks: Vec<MountedDisk>,
    /// Random generator for all choices of faults.
    pub chance: StdRng,
    /// History in which faults are recorded.
    pub journal: Journal,
    /// Channel through which clients learn the current members.
    pub addresses: watch::Sender<Arc<Vec<Address>>>,
    /// Directory for backups and copies.
    pub directory: PathBuf,
}

impl FaultEnvironment {
    /// Sends the current members to the clients.
    pub fn announce(&self) {
        let address = |number: usize| {
            let node = &self.cluster.nodes[number];
            let api_endpoint = self.cluster.plan.api_endpoint(node);
            Address { node: node.name.clone(), endpoint: node.endpoint(), api_endpoint }
        };
        let all: Vec<Address> = self.cluster.members().into_iter().map(address).collect();
        self.addresses.send_replace(Arc::new(all));
    }

    /// Returns the leader, or a random running node if there is none.
    pub async fn leader(&mut self) -> Option<usize> {
        match self.cluster.leader(LOOK_FOR_LEADER).await {
            Some(leader) => Some(leader),
            None => self.any(),
        }
    }

    /// Returns a random running node.
    pub fn any(&mut self) -> Option<usize> {
        let running = self.cluster.running();
        (!running.is_empty()).then(|| running[self.chance.random_range(0..running.len())])
    }

    /// Returns a running node that does not lead.
    pub async fn follower(&mut self) -> Option<usize> {
        let leader = self.leader().await?;
        let mut others = self.cluster.running();
        others.retain(|number| *number != leader);
        (!others.is_empty()).then(|| others[self.chance.random_range(0..others.len())])
    }

    /// Returns `count` random running nodes.
    pub fn some(&mut self, count: usize) -> Vec<usize> {
        let mut running = self.cluster.running();
        running.shuffle(&mut self.chance);
        running.truncate(count);
        running
    }

    /// Returns the number of members in a majority.
    pub fn majority(&self) -> usize {
        self.cluster.members().len() / 2 + 1
    }

    /// Returns the names of nodes for the history.
    pub fn names(&self, nodes: &[usize]) -> Value {
        nodes.iter().map(|number| self.cluster.nodes[*number].name.clone()).collect()
    }

    /// Starts a node. An error is recorded as an exit.
    pub fn start(&mut self, number: usize) {
        if let Err(error) = self.cluster.start(number) {
            let node = &self.cluster.nodes[number].name;
            let what = json!({ "node": node, "code": null, "expected": false, "why": error.to_string() });
            self.journal.note("exit", what);
        }
    }

    /// Records every server that has exited by itself since the last call. Returns the positions.
    pub fn note_exits(&mut self, expected: bool) -> Vec<usize> {
        let mut gone = Vec::new();
        for number in 0..self.cluster.nodes.len() {
            let node = &mut self.cluster.nodes[number];
            // A removed member exits by itself, as it should.
            let expected = expected || node.life == Life::Removed;
            if let Some(exit) = node.take_exit() {
                let last_words = exit.last_words;
                let what = json!({ "node": exit.node, "code": exit.code, "expected": expected, "last_words": last_words });
                self.journal.note("exit", what);
                gone.push(number);
            }
        }
        gone
    }

    /// Records whether a node has rebuilt its state or stopped for good so far. Only its log shows that for certain,
    /// because a fault may kill and restart a node that has exited.
    pub fn note_distrust(&self, number: usize) {
        let node = &self.cluster.nodes[number];
        for (message, note) in [(LOGGED_AT_REBUILD, REBUILT), (LOGGED_AT_FINAL_STOP, STOPPED_FOR_GOOD)] {
            if node.has_logged(message) {
                self.journal.note(note, json!({ "node": node.name }));
            }
        }
    }

    /// Records that a node has a reason to distrust its data from now on.
    pub fn note_damaged_disk(&self, number: usize, damage: &str) {
        self.note_distrust(number);
        self.journal.note(DISK_DAMAGED, json!({ "node": self.cluster.nodes[number].name, "damage": damage }));
    }

    /// Ends all faults of links and processes, and starts all stopped members.
    pub fn heal(&mut self) {
        self.network.links().reset();
        self.disks.iter().for_each(MountedDisk::heal);
        for number in self.cluster.members() {
            let node = &mut self.cluster.nodes[number];
            node.end_cpu_limit();
            if node.life == Life::Paused {
                node.resume();
            }
        }
        self.note_exits(false);
        for number in self.cluster.members() {
            if self.cluster.nodes[number].life == Life::Stopped {
                self.start(number);
            }
        }
    }

    /// Returns the kind of the servers.
    pub fn kind(&self) -> Kind {
        self.cluster.plan.kind
    }
}
