//! Upgrades members one by one, and some of them back, so that two successive releases run side by side.
//!
//! Between two such faults, the releases stay mixed, so that other faults hit a mixed cluster. The remaining old
//! programs are replaced before the last reads.

use super::{Effect, Fault, FaultEnvironment, FaultKind, Requirement};
use crate::cluster::Kind;
use futures::future::LocalBoxFuture;
use rand::Rng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Time within which a member must stop, and serve again.
const PATIENCE: Duration = Duration::from_secs(20);
/// Probability that a step returns a member to the old program while others still have it.
const BACK: f64 = 0.35;
/// Probability that the last old member is upgraded. After that, no member returns to the old program.
const LAST: f64 = 0.25;

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    vec![FaultKind {
        name: "upgrade",
        about: "a member's program is replaced, by the new one or by the old one again",
        need: Requirement::OldProgram,
        kinds: &[Kind::Oarlock],
        make: || Box::new(UpgradeStep::default()),
    }]
}

/// Fault that replaces the program of one member.
#[derive(Default)]
struct UpgradeStep {
    away: Option<usize>,
    effect: Effect,
}

/// Selects a member and its next program; `None` is the new one.
fn next(environment: &mut FaultEnvironment) -> Result<(usize, Option<PathBuf>), String> {
    let previous =
        environment.cluster.plan.programs.old_oarlockd.clone().ok_or("there is no earlier program")?;
    let is_old = |number: &usize| environment.cluster.nodes[*number].program.is_some();
    let old_in_all = environment.cluster.members().iter().filter(|number| is_old(number)).count();
    let (old, new): (Vec<usize>, Vec<usize>) = environment.cluster.running().into_iter().partition(is_old);
    if old_in_all == 0 {
        return Err("every member is new, and there is no way back".into());
    }
    let forwards = match old_in_all {
        1 => LAST,
        _ => 1.0 - BACK,
    };
    let is_forwards = environment.chance.random_bool(forwards);
    let from = if (is_forwards && !old.is_empty()) || new.is_empty() { &old } else { &new };
    let who = from.choose(&mut environment.chance).copied().ok_or("no node runs")?;
    Ok((who, (!old.contains(&who)).then_some(previous)))
}

impl Fault for UpgradeStep {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            // The others must have connected to the member that changed last. Otherwise, they assume that it still has
            // its earlier version.
            let silent = environment.cluster.wait_ready(PATIENCE).await;
            if !silent.is_empty() {
                return Err(format!("{} did not serve", silent.join(", ")));
            }
            let (number, program) = next(environment)?;
            let to = if program.is_some() { "old" } else { "new" };
            let is_killed = environment.chance.random_bool(0.5);
            let node = &mut environment.cluster.nodes[number];
            if is_killed {
                node.kill();
            } else {
                node.stop(PATIENCE).await;
            }
            node.program = program;
            self.effect = Effect::of("replaced_programs", node.pid().is_none());
            // A member that is stopped until the fault is over may need a snapshot from the other release.
            let stays_away = environment.chance.random_bool(0.5);
            if stays_away {
                self.away = Some(number);
            } else {
                environment.start(number);
            }
            Ok(
                json!({ "node": environment.names(&[number]), "to": to, "killed": is_killed, "away": stays_away }),
            )
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            if let Some(away) = self.away.take() {
                environment.start(away);
            }
            std::mem::take(&mut self.effect)
        })
    }
}

/// Replaces the remaining old programs one by one, and notes the time until the members agreed to use the new release
/// level.
pub async fn finish(environment: &mut FaultEnvironment) {
    let members = environment.cluster.members();
    let old: Vec<usize> =
        members.into_iter().filter(|number| environment.cluster.nodes[*number].program.is_some()).collect();
    for &number in &old {
        let node = &mut environment.cluster.nodes[number];
        node.stop(PATIENCE).await;
        node.program = None;
        environment.start(number);
        environment.cluster.wait_ready(PATIENCE).await;
    }
    let (begun, mut told) = (Instant::now(), None);
    while told.is_none_or(|(level, known)| level != known) && begun.elapsed() < PATIENCE {
        tokio::time::sleep(Duration::from_millis(100)).await;
        told = match environment.leader().await {
            Some(leader) => environment.cluster.status(leader).await.and_then(|status| status.level),
            None => None,
        };
    }
    let (level, known) = told.unzip();
    let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    let what = json!({ "last": environment.names(&old), "level": level, "known": known, "took_ms": took_ms });
    environment.journal.note("upgraded", what);
}
