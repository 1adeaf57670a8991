//! Faults of processes: servers are killed, paused or restarted.

use super::{ANY, Effect, Fault, FaultEnvironment, FaultKind, Requirement};
use futures::future::LocalBoxFuture;
use rand::Rng;
use serde_json::Value;
use std::time::Duration;

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let kind = |name, about, make| FaultKind { name, about, need: Requirement::Nothing, kinds: ANY, make };
    vec![
        kind("kill-leader", "SIGKILL of the leader", || strike(ProcessTarget::Leader, ProcessAction::Kill)),
        kind("kill-random", "SIGKILL of any node", || strike(ProcessTarget::Any, ProcessAction::Kill)),
        kind("kill-majority", "SIGKILL of a majority", || {
            strike(ProcessTarget::Majority, ProcessAction::Kill)
        }),
        kind("kill-all", "SIGKILL of all nodes at once", || strike(ProcessTarget::All, ProcessAction::Kill)),
        kind("restart-storm", "nodes are killed and started again and again, after short lives", || {
            Box::new(RestartStorm::default())
        }),
        kind("pause-leader", "SIGSTOP of the leader", || strike(ProcessTarget::Leader, ProcessAction::Pause)),
        kind("pause-random", "SIGSTOP of any node", || strike(ProcessTarget::Any, ProcessAction::Pause)),
        kind("pause-majority", "SIGSTOP of a majority", || {
            strike(ProcessTarget::Majority, ProcessAction::Pause)
        }),
        kind(
            "pause-blink",
            "SIGSTOP of the leader for a part of an election timeout, again and again",
            || Box::new(ShortPauses::default()),
        ),
        kind("pause-long", "SIGSTOP of the leader for longer than sessions live", || {
            Box::new(LongPause::default())
        }),
    ]
}

#[derive(Clone, Copy)]
pub(super) enum ProcessTarget {
    Leader,
    Follower,
    Any,
    Majority,
    All,
}

#[derive(Clone, Copy)]
pub(super) enum ProcessAction {
    Kill,
    Pause,
}

struct ProcessFault {
    whom: ProcessTarget,
    how: ProcessAction,
    struck: Vec<usize>,
}

pub(super) fn strike(whom: ProcessTarget, how: ProcessAction) -> Box<dyn Fault> {
    Box::new(ProcessFault { whom, how, struck: Vec::new() })
}

async fn choose(environment: &mut FaultEnvironment, whom: ProcessTarget) -> Vec<usize> {
    match whom {
        ProcessTarget::Leader => environment.leader().await.into_iter().collect(),
        ProcessTarget::Follower => environment.follower().await.into_iter().collect(),
        ProcessTarget::Any => environment.any().into_iter().collect(),
        ProcessTarget::Majority => {
            let count = environment.majority();
            environment.some(count)
        }
        ProcessTarget::All => environment.cluster.running(),
    }
}

/// Resumes a node. Returns an effect only if the operating system had paused its process.
fn resume(environment: &mut FaultEnvironment, number: usize) -> Effect {
    let node = &mut environment.cluster.nodes[number];
    let effect = Effect::of("paused", node.is_paused());
    node.resume();
    effect
}

impl Fault for ProcessFault {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            self.struck = choose(environment, self.whom).await;
            if self.struck.is_empty() {
                return Err("no node runs".into());
            }
            for &number in &self.struck {
                match self.how {
                    ProcessAction::Kill => environment.cluster.nodes[number].kill(),
                    ProcessAction::Pause => environment.cluster.nodes[number].pause(),
                }
            }
            Ok(environment.names(&self.struck))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let mut effect = Effect::default();
            for number in std::mem::take(&mut self.struck) {
                match self.how {
                    ProcessAction::Kill => {
                        effect.add("killed", environment.cluster.nodes[number].pid().is_none());
                        environment.start(number);
                    }
                    ProcessAction::Pause => effect.merge(resume(environment, number)),
                }
            }
            effect
        })
    }
}

/// Fault of servers that are killed and started repeatedly, as by a supervisor that restarts a failing server.
#[derive(Default)]
struct RestartStorm {
    effect: Effect,
}

impl Fault for RestartStorm {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            for _ in 0..12 {
                let Some(number) = environment.any() else { break };
                environment.cluster.nodes[number].kill();
                self.effect.add("killed", environment.cluster.nodes[number].pid().is_none());
                environment.start(number);
                let life = environment.chance.random_range(20..700);
                tokio::time::sleep(Duration::from_millis(life)).await;
            }
            Ok(Value::Null)
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async { std::mem::take(&mut self.effect) })
    }
}

#[derive(Default)]
struct ShortPauses {
    effect: Effect,
}

impl Fault for ShortPauses {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            for _ in 0..8 {
                let Some(number) = environment.leader().await else { break };
                environment.cluster.nodes[number].pause();
                tokio::time::sleep(Duration::from_millis(environment.chance.random_range(50..950))).await;
                self.effect.merge(resume(environment, number));
                tokio::time::sleep(Duration::from_millis(environment.chance.random_range(0..300))).await;
            }
            Ok(Value::Null)
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async { std::mem::take(&mut self.effect) })
    }
}

/// Fault of a leader that is paused for longer than the session timeouts.
#[derive(Default)]
struct LongPause {
    paused: Option<usize>,
}

impl Fault for LongPause {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let leader = environment.leader().await.ok_or("no node runs")?;
            environment.cluster.nodes[leader].pause();
            self.paused = Some(leader);
            Ok(environment.names(&[leader]))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_secs(8)).await;
            self.paused.take().map(|paused| resume(environment, paused)).unwrap_or_default()
        })
    }
}
