//! Restore of a cluster from a backup.

use super::ClusterUnderTest;
use oarlock_faults::host;
use std::path::Path;

impl ClusterUnderTest {
    /// Kills all members and prepares a new cluster of the same size from a backup, as the documentation describes it:
    /// each member has a new directory, and the name and address of an old one. The new members do not run yet.
    ///
    /// # Errors
    /// The message of `oarlock snapshot restore`.
    pub fn restore(&mut self, backup: &Path) -> Result<(), String> {
        let members = self.members();
        let peers: Vec<_> = members
            .iter()
            .map(|number| (self.nodes[*number].name.clone(), self.nodes[*number].peer_url()))
            .collect();
        let all: Vec<String> = peers.iter().map(|(name, url)| format!("{name}={url}")).collect();
        for number in members {
            let node = &mut self.nodes[number];
            node.kill();
            node.data = self.plan.directory.join(format!("restored-{}", node.name));
            (node.peers, node.joins) = (peers.clone(), false);
            let mut command = host::command(&self.plan.programs.oarlock);
            command.args(["snapshot", "restore"]).arg(backup).arg("--data-dir").arg(&node.data);
            command.args(["--name", &node.name, "--initial-cluster", &all.join(",")]);
            command.args(["--initial-cluster-token", "restored", "--pause", "0"]);
            let output = command.output().map_err(|error| format!("oarlock cannot be run: {error}"))?;
            if !output.status.success() {
                return Err(format!("{}: {}", node.name, String::from_utf8_lossy(&output.stderr)));
            }
        }
        Ok(())
    }
}
