//! Faults of one member that works, but slowly: it gets little processor time, or its link is late.

use super::{ANY, Effect, Fault, FaultEnvironment, FaultKind, Requirement};
use futures::future::LocalBoxFuture;
use oarlock_faults::net::Counts;
use rand::Rng;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let cpu = |name, about, make| FaultKind { name, about, need: Requirement::Nothing, kinds: ANY, make };
    let link = |name, about, make| FaultKind { name, about, need: Requirement::Packets, kinds: ANY, make };
    vec![
        cpu("slow-cpu-leader", "the leader is stopped for 90 of each 100 ms", || {
            Box::new(SlowCpu { target: Target::Leader, node: None })
        }),
        cpu("slow-cpu-follower", "a follower is stopped for 90 of each 100 ms", || {
            Box::new(SlowCpu { target: Target::Follower, node: None })
        }),
        link("late-leader", "all that the leader sends arrives late, also at clients", || {
            Box::new(LateLink { target: Target::Leader, begun: None })
        }),
        link("late-follower", "all that a follower sends arrives late, also at clients", || {
            Box::new(LateLink { target: Target::Follower, begun: None })
        }),
    ]
}

#[derive(Clone, Copy)]
enum Target {
    Leader,
    Follower,
}

impl Target {
    async fn choose(self, environment: &mut FaultEnvironment) -> Result<usize, &'static str> {
        match self {
            Self::Leader => environment.leader().await.ok_or("no node runs"),
            Self::Follower => environment.follower().await.ok_or("there is no follower"),
        }
    }
}

/// Maximum number of checks whether a process with little processor time is paused.
const LOOKS_MAX: usize = 20;

struct SlowCpu {
    target: Target,
    node: Option<usize>,
}

impl Fault for SlowCpu {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let node = self.target.choose(environment).await?;
            environment.cluster.nodes[node].limit_cpu().map_err(|error| error.to_string())?;
            self.node = Some(node);
            Ok(environment.names(&[node]))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let Some(number) = self.node.take() else { return Effect::default() };
            let node = &mut environment.cluster.nodes[number];

            // The process runs for a tenth of the time, so one look is not enough.
            let mut effect = Effect::default();
            for _ in 0..LOOKS_MAX {
                effect.add("paused", node.is_paused());
                if effect.has_struck() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            node.end_cpu_limit();
            effect
        })
    }
}

struct LateLink {
    target: Target,
    /// The late node, and the counts of all links at the beginning.
    begun: Option<(usize, Counts)>,
}

impl Fault for LateLink {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let node = self.target.choose(environment).await?;
            let delay_ms = environment.chance.random_range(10..400);
            let links = environment.network.links();
            self.begun = Some((node, links.total()));
            links.update_from_node(node, |link| link.delay = Duration::from_millis(delay_ms));
            Ok(json!({ "node": environment.names(&[node]), "delay_ms": delay_ms }))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let Some((node, before)) = self.begun.take() else { return Effect::default() };
            let links = environment.network.links();
            links.update_from_node(node, |link| link.delay = Duration::ZERO);
            Effect::increase("delayed", &before, &links.total())
        })
    }
}
