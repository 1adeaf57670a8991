//! Faults of disks: slow, stalled, failing or full disks, and power cuts.

use super::{ANY, Effect, Fault, FaultEnvironment, FaultKind, Requirement};
use futures::future::LocalBoxFuture;
use oarlock_faults::disk::{Counts, Faults, MountedDisk, Stall, Survival, SyncError};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::{Value, json};
use std::time::Duration;

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let kind = |name, about, make| FaultKind { name, about, need: Requirement::Disks, kinds: ANY, make };
    vec![
        kind("slow-disk", "every sync of one node takes longer", || {
            disk_fault("held", false, |faults, chance| {
                faults.sync_delay = Duration::from_millis(chance.random_range(10..400))
            })
        }),
        kind("stalled-disk", "the leader's syncs hang", || {
            disk_fault("held", false, |faults, _| faults.stall = Stall::Syncs)
        }),
        kind("hung-disk", "everything that reaches the leader's disk hangs", || {
            disk_fault("held", false, |faults, _| faults.stall = Stall::Everything)
        }),
        kind("sync-fails", "a sync of one node fails once, and its pages are lost", || {
            disk_fault("failed_syncs", true, |faults, _| faults.sync_error = SyncError::Once)
        }),
        kind("disk-errors", "some writes of one node fail", || {
            disk_fault("write_errors", true, |faults, chance| {
                faults.write_errors = chance.random_range(0.001..0.05)
            })
        }),
        kind("disk-full", "one node's disk is full", || {
            disk_fault("no_room", true, |faults, _| faults.full = true)
        }),
        kind("power-cut", "a node loses power, and what it had not synced", || cut(false)),
        kind("power-cut-all", "all nodes lose power at once, and what they had not synced", || cut(true)),
        kind("slow-disk-power-cut", "one node's disk falls behind, and then all nodes lose power", || {
            let slow = disk_fault("held", false, |faults, _| faults.sync_delay = Duration::from_millis(400));
            Box::new(PowerCutAfter { slow })
        }),
    ]
}

type Spoil = fn(&mut Faults, &mut StdRng);

struct DiskFault {
    /// Field of [`Counts`] that shows the effect.
    counter: &'static str,
    how: Spoil,
    ends_servers: bool,
    node: Option<(usize, Counts)>,
}

fn disk_fault(counter: &'static str, ends_servers: bool, how: Spoil) -> Box<dyn Fault> {
    Box::new(DiskFault { counter, how, ends_servers, node: None })
}

/// Selects the leader half of the time, and otherwise any node. Considers only nodes with a disk that can fail.
async fn choose(environment: &mut FaultEnvironment) -> Result<usize, String> {
    let wanted = if environment.chance.random_bool(0.5) { environment.leader().await } else { None };
    let able = running_with_disks(environment);
    match wanted.filter(|number| able.contains(number)) {
        Some(number) => Ok(number),
        None => able
            .choose(&mut environment.chance)
            .copied()
            .ok_or_else(|| "no node runs whose disk can fail".into()),
    }
}

/// Returns the positions of the nodes that run, and whose disks can fail.
fn running_with_disks(environment: &FaultEnvironment) -> Vec<usize> {
    let mut running = environment.cluster.running();
    running.retain(|number| environment.cluster.nodes[*number].disk.is_some());
    running
}

fn disk(environment: &FaultEnvironment, number: usize) -> Result<&MountedDisk, String> {
    let position = environment.cluster.nodes[number].disk.ok_or("that node's disk cannot fail")?;
    Ok(&environment.disks[position])
}

impl Fault for DiskFault {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let number = choose(environment).await?;
            let mut faults = Faults::default();
            (self.how)(&mut faults, &mut environment.chance);
            if faults.sync_error != SyncError::Never {
                environment.note_damaged_disk(number, "pages that a failed sync has dropped");
            }
            let disk = disk(environment, number)?;
            self.node = Some((number, disk.counts()));
            disk.update(|now| *now = faults);
            Ok(json!({ "node": environment.names(&[number]), "faults": faults }))
        })
    }

    /// Restarts the servers that ended because of the fault.
    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let Some((number, before)) = self.node.take() else { return Effect::default() };
            let Ok(disk) = disk(environment, number) else { return Effect::default() };
            disk.heal();
            Effect::increase(self.counter, &before, &disk.counts())
        })
    }

    fn ends_servers(&self) -> bool {
        self.ends_servers
    }
}

struct PowerCut {
    all: bool,
    dark: Vec<usize>,
    effect: Effect,
}

fn cut(all: bool) -> Box<dyn Fault> {
    Box::new(PowerCut { all, dark: Vec::new(), effect: Effect::default() })
}

/// Draws which unsynced writes survive a power cut.
fn survival(chance: &mut StdRng) -> Survival {
    let piece = if chance.random_bool(0.5) { 512 } else { 4096 };
    match chance.random_range(0..3) {
        0 => Survival::Nothing,
        1 => Survival::Prefix { piece },
        _ => Survival::Pieces { piece, probability: chance.random_range(0.1..0.9) },
    }
}

impl Fault for PowerCut {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let mut chosen = running_with_disks(environment);
            if !self.all {
                chosen.shuffle(&mut environment.chance);
                chosen.truncate(1);
            }
            if chosen.is_empty() {
                return Err("no node runs whose disk can lose power".into());
            }
            self.dark.clone_from(&chosen);
            for &number in &chosen {
                environment.cluster.nodes[number].kill();
            }
            let mut losses = Vec::new();
            for &number in &chosen {
                let survival = survival(&mut environment.chance);
                let position = environment.cluster.nodes[number].disk.expect("it was chosen for its disk");
                let loss = environment.disks[position].cut_power(survival, &mut environment.chance);
                if let Ok(loss) = &loss {
                    // A disk on which everything was synced loses nothing, but its server has lost power all the same.
                    self.effect.add("power_cuts", 1u64);
                    self.effect.add("files", loss.files);
                    self.effect.add("bytes", loss.bytes);
                    self.effect.add("names", loss.names);
                    self.effect.add("kept_pieces", loss.kept_pieces);
                }
                losses.push(json!({ "survives": survival, "loss": loss.map_err(|error| error.to_string()) }));
            }
            Ok(json!({ "nodes": environment.names(&chosen), "lost": losses }))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            for number in std::mem::take(&mut self.dark) {
                environment.start(number);
            }
            std::mem::take(&mut self.effect)
        })
    }
}

/// Power cut of all nodes at the end of a slow disk's fault. That node has then applied, and answered, writes that only
/// the other nodes have on their disks.
struct PowerCutAfter {
    slow: Box<dyn Fault>,
}

impl Fault for PowerCutAfter {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        self.slow.begin(environment)
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let mut power = cut(true);
            // If another fault has stopped all nodes, none loses power, and the effect shows no loss.
            let _ = power.begin(environment).await;
            let mut effect = self.slow.end(environment).await;
            effect.merge(power.end(environment).await);
            effect
        })
    }
}
