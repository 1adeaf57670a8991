//! Faults that replace members while clients write.

use super::{Effect, Fault, FaultEnvironment, FaultKind, Requirement, damaged_start};
use crate::check::damaged_members::EMPTIED;
use crate::cluster::{Kind, Node};
use futures::future::LocalBoxFuture;
use rand::Rng;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Time for a new member to get a vote.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let kind = |name, about, make| FaultKind {
        name,
        about,
        need: Requirement::Nothing,
        kinds: &[Kind::Oarlock],
        make,
    };
    vec![
        kind("replace-member", "a member is removed and another one takes its place", || {
            Box::new(Replace { lost: false, effect: Effect::default() })
        }),
        kind(
            "lose-disk",
            "a node dies and loses its disk; it is removed, and another one takes its place",
            || Box::new(Replace { lost: true, effect: Effect::default() }),
        ),
    ]
}

struct Replace {
    /// True if the removed member is dead and its data is lost.
    lost: bool,
    effect: Effect,
}

impl Fault for Replace {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            require_replaceable(environment)?;
            let members = environment.cluster.members();
            let goes = members[environment.chance.random_range(0..members.len())];
            let refused = if self.lost { self.lose(environment, goes).await? } else { Value::Null };
            let replaced = replace(environment, goes).await;
            self.effect.add("lost_disks", self.lost);
            self.effect.add("replaced", replaced.get("added").is_some());
            Ok(json!({ "replaced": replaced, "restart_without_disk": refused }))
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async { std::mem::take(&mut self.effect) })
    }

    fn ends_servers(&self) -> bool {
        self.lost
    }

    fn wants_all(&self) -> bool {
        true
    }
}

impl Replace {
    /// Kills a node and deletes its data. The node must not return as the same member, because it has lost votes and
    /// acknowledged entries.
    async fn lose(&self, environment: &mut FaultEnvironment, goes: usize) -> Result<Value, String> {
        let node = &mut environment.cluster.nodes[goes];
        node.kill();
        std::fs::remove_dir_all(&node.data).map_err(|error| error.to_string())?;
        Ok(damaged_start::observe(environment, goes, EMPTIED).await)
    }
}

/// Checks that the cluster can lose a member now, and that the network has an address for its successor.
pub(super) fn require_replaceable(environment: &FaultEnvironment) -> Result<(), String> {
    let cluster = &environment.cluster;
    let members = cluster.members().len();
    let has_address = cluster.nodes.len() < environment.network.links().nodes();
    if members < 3 || cluster.running().len() < members || !has_address {
        return Err("there is no member to spare, or no address left".into());
    }
    Ok(())
}

/// Removes a member, running or not, and adds another one instead.
pub(super) async fn replace(environment: &mut FaultEnvironment, goes: usize) -> Value {
    let begun = Instant::now();
    let comes = match exchange(environment, goes).await {
        Ok(comes) => comes,
        Err(why) => return json!({ "failed": why }),
    };
    let votes = votes_in_time(environment, comes).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let gone = &mut environment.cluster.nodes[goes];
    let stopped_by_itself = gone.take_exit().is_some();
    gone.kill();
    json!({
        "removed": environment.names(&[goes]), "added": environment.names(&[comes]), "votes": votes,
        "took_ms": u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
        "removed_stopped_by_itself": stopped_by_itself,
    })
}

async fn exchange(environment: &mut FaultEnvironment, goes: usize) -> Result<usize, String> {
    environment.cluster.remove_member(goes).await?;
    environment.announce();
    let comes = environment.cluster.add_member().await?;
    let (earlier, new) = environment.cluster.nodes.split_at_mut(comes);
    pass_on_hardware(&earlier[goes], &mut new[0]);
    environment.start(comes);
    environment.announce();
    Ok(comes)
}

/// Gives a new member the disk and the clock of the one that it replaces, so that their faults can strike it, too.
fn pass_on_hardware(old: &Node, new: &mut Node) {
    new.clock.clone_from(&old.clock);
    new.disk = old.disk;
    if new.disk.is_some() {
        new.data = old.data.with_file_name(&new.name);
    }
}

/// Waits until a member has a vote.
async fn votes_in_time(environment: &FaultEnvironment, number: usize) -> bool {
    let deadline = Instant::now() + PATIENCE;
    let name = &environment.cluster.nodes[number].name;
    while Instant::now() < deadline {
        let members = environment.cluster.list_members().await.unwrap_or_default();
        if members.iter().any(|member| &member.name == name && !member.is_learner) {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    false
}
