//! Commands of an operator as faults: changes of the leader, compaction, rolling restarts, and a member that is stopped
//! until it needs a snapshot.

use super::{ANY, Effect, Fault, FaultEnvironment, FaultKind, Requirement};
use crate::cluster::Kind;
use futures::future::LocalBoxFuture;
use rand::Rng;
use serde_json::{Value, json};
use std::time::Duration;

const WITH_HISTORY: &[Kind] = &[Kind::Oarlock, Kind::Etcd];

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let kind = |name, about, kinds, make| FaultKind { name, about, need: Requirement::Nothing, kinds, make };
    vec![
        kind("transfer", "leadership is moved again and again", WITH_HISTORY, || {
            Box::new(Transfer::default())
        }),
        kind("compaction", "history is compacted again and again", WITH_HISTORY, || {
            Box::new(Compaction::default())
        }),
        kind(
            "snapshots",
            "a follower stays away until it needs a snapshot, then dies while it gets it",
            ANY,
            || Box::new(Snapshots::default()),
        ),
        kind("rolling-restart", "one node after the other is stopped well and started again", ANY, || {
            Box::new(Rolling { to_new_program: false, effect: Effect::default() })
        }),
        FaultKind {
            name: "rolling-upgrade",
            about: "one node after the other is started with the new program",
            need: Requirement::OldProgram,
            kinds: &[Kind::Oarlock],
            make: || Box::new(Rolling { to_new_program: true, effect: Effect::default() }),
        },
    ]
}

#[derive(Default)]
struct Transfer {
    effect: Effect,
}

impl Fault for Transfer {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let mut refused = 0;
            for _ in 0..6 {
                let Some(to) = environment.follower().await else { break };
                match environment.cluster.move_leader(to).await {
                    Ok(()) => self.effect.add("moved", 1u64),
                    Err(_) => refused += 1,
                }
                tokio::time::sleep(Duration::from_millis(environment.chance.random_range(50..900))).await;
            }
            Ok(json!({ "refused": refused }))
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async { std::mem::take(&mut self.effect) })
    }
}

#[derive(Default)]
struct Compaction {
    effect: Effect,
}

impl Fault for Compaction {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let mut last = String::new();
            for _ in 0..25 {
                match environment.cluster.compact().await {
                    Ok(_) => self.effect.add("compacted", 1u64),
                    Err(why) => last = why,
                }
                tokio::time::sleep(Duration::from_millis(environment.chance.random_range(20..200))).await;
            }
            if self.effect.has_struck() { Ok(Value::Null) } else { Err(last) }
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async { std::mem::take(&mut self.effect) })
    }
}

/// Fault of a member that is stopped for some seconds while few log entries are kept, so that it needs a snapshot.
#[derive(Default)]
struct Snapshots {
    away: Option<usize>,
}

impl Fault for Snapshots {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let away = environment.follower().await.ok_or("there is no follower")?;
            environment.cluster.nodes[away].kill();
            self.away = Some(away);
            Ok(environment.names(&[away]))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let Some(away) = self.away.take() else { return Effect::default() };
            let mut effect = Effect::default();
            for _ in 0..environment.chance.random_range(1..4) {
                environment.start(away);
                tokio::time::sleep(Duration::from_millis(environment.chance.random_range(50..900))).await;
                // Sometimes the member that sends the snapshot is killed.
                let sender =
                    if environment.chance.random_bool(0.3) { environment.leader().await } else { None };
                for number in [Some(away), sender].into_iter().flatten() {
                    environment.cluster.nodes[number].kill();
                    effect.add("killed", environment.cluster.nodes[number].pid().is_none());
                }
                if let Some(sender) = sender.filter(|sender| *sender != away) {
                    environment.start(sender);
                }
            }
            if environment.cluster.nodes[away].pid().is_none() {
                environment.start(away);
            }
            effect
        })
    }
}

struct Rolling {
    to_new_program: bool,
    effect: Effect,
}

impl Fault for Rolling {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let mut forced = 0;
            let mut upgraded = 0;
            for number in environment.cluster.running() {
                let node = &mut environment.cluster.nodes[number];
                if !node.stop(Duration::from_secs(10)).await {
                    forced += 1;
                }
                self.effect.add("stopped", node.pid().is_none());
                if self.to_new_program && node.program.take().is_some() {
                    upgraded += 1;
                }
                environment.start(number);
                let silent = environment.cluster.wait_ready(Duration::from_secs(20)).await;
                if !silent.is_empty() {
                    return Ok(json!({ "not_ready_in_time": silent }));
                }
            }
            Ok(json!({ "killed_after_10_s": forced, "upgraded": upgraded }))
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async { std::mem::take(&mut self.effect) })
    }
}
