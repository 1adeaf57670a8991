//! Faults of clocks: a node's clock jumps once, jumps back and forth, or runs fast or slow.

use super::{Effect, Fault, FaultEnvironment, FaultKind, Requirement};
use crate::cluster::Kind;
use futures::future::LocalBoxFuture;
use oarlock_faults::clock::{Clock, DRIFT_MAX, Strobe};
use rand::Rng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::time::Duration;

/// Kinds of servers whose clock can be changed. Programs in Go read the time without the library that is replaced.
const KINDS: &[Kind] = &[Kind::Oarlock, Kind::Zookeeper];

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let kind = |name, about, make| FaultKind { name, about, need: Requirement::Clocks, kinds: KINDS, make };
    vec![
        kind("clock-jump", "one node's wall clock jumps by up to a day", || Box::new(Jump::default())),
        kind("clock-strobe", "one node's wall clock jumps to and fro", || Box::new(Strobing::default())),
        kind(
            "clock-drift",
            "one node's clocks run fast or slow, by as much as is promised to be borne",
            || Box::new(Drift::default()),
        ),
    ]
}

/// Selects a node whose clock can be set.
fn choose(environment: &mut FaultEnvironment) -> Result<(usize, Clock), String> {
    let nodes = &environment.cluster.nodes;
    let clocks =
        environment.cluster.running().into_iter().map(|number| (number, nodes[number].clock.as_ref()));
    able(clocks)
        .choose(&mut environment.chance)
        .cloned()
        .ok_or_else(|| "no node runs whose clock can be set".into())
}

/// Returns the clocks that can be set. The clock of a node that drifts because of another fault cannot.
fn able<'c>(clocks: impl Iterator<Item = (usize, Option<&'c Clock>)>) -> Vec<(usize, Clock)> {
    clocks
        .filter_map(|(number, clock)| Some((number, clock.filter(|clock| clock.can_jump())?.clone())))
        .collect()
}

/// Draws a number of milliseconds, up to a day forward or back. Small and large values are equally frequent.
fn offset(environment: &mut FaultEnvironment) -> i64 {
    let most = 10i64.pow(environment.chance.random_range(2..8)).min(86_400_000);
    let offset = environment.chance.random_range(1..=most);
    if environment.chance.random_bool(0.5) { offset } else { -offset }
}

#[derive(Default)]
struct Jump {
    clock: Option<Clock>,
    effect: Effect,
}

impl Fault for Jump {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let (number, clock) = choose(environment)?;
            let by = offset(environment);
            clock.set_offset(by).map_err(|error| error.to_string())?;
            self.clock = Some(clock);
            self.effect = Effect::of("jumps", environment.cluster.nodes[number].reads_its_clock());
            Ok(json!({ "node": environment.names(&[number]), "by_ms": by }))
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            if let Some(Err(error)) = self.clock.take().map(|clock| clock.clear()) {
                eprintln!("a clock stays wrong: {error}");
            }
            std::mem::take(&mut self.effect)
        })
    }
}

#[derive(Default)]
struct Strobing {
    strobe: Option<Strobe>,
    /// True if the server reads the clock that jumps.
    is_read: bool,
}

impl Fault for Strobing {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let (number, clock) = choose(environment)?;
            let by = offset(environment);
            let period = Duration::from_millis(environment.chance.random_range(20..800));
            self.strobe = Some(clock.strobe(by, period).map_err(|error| error.to_string())?);
            self.is_read = environment.cluster.nodes[number].reads_its_clock();
            let period_ms = u64::try_from(period.as_millis()).unwrap_or(0);
            Ok(json!({ "node": environment.names(&[number]), "by_ms": by, "period_ms": period_ms }))
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let jumps = self.strobe.take().and_then(|strobe| strobe.stop().ok()).unwrap_or(0);
            if self.is_read { Effect::of("jumps", jumps) } else { Effect::default() }
        })
    }
}

/// Fault of a clock that runs at another rate. The rate is fixed at the start of a process, so the node is restarted
/// before and after.
#[derive(Default)]
struct Drift {
    node: Option<(usize, Option<Clock>)>,
}

impl Fault for Drift {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let (number, right) = choose(environment)?;
            let rate = 1.0 + environment.chance.random_range(-DRIFT_MAX..=DRIFT_MAX);
            let file =
                environment.directory.join(format!("{}.drift", environment.cluster.nodes[number].name));
            let drifting = Clock::skewed(&file, rate).map_err(|error| error.to_string())?;
            let node = &mut environment.cluster.nodes[number];
            node.kill();
            node.clock = Some(drifting);
            self.node = Some((number, Some(right)));
            environment.start(number);
            Ok(json!({ "node": environment.names(&[number]), "rate": rate }))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let Some((number, right)) = self.node.take() else { return Effect::default() };
            let node = &mut environment.cluster.nodes[number];
            let effect = Effect::of("drifted", node.reads_its_clock());
            node.kill();
            node.clock = right;
            environment.start(number);
            effect
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime"]
    fn a_clock_that_drifts_is_not_set() {
        if let Err(lacking) = oarlock_faults::clock::probe() {
            oarlock_skip::skip("libfaketime", lacking);
            return;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let right = Clock::wall(&dir.path().join("right")).expect("written");
        let drifting = Clock::skewed(&dir.path().join("drifting"), 1.001).expect("written");
        let clocks = [(0, None), (1, Some(&drifting)), (2, Some(&right))];
        assert_eq!(able(clocks.into_iter()), [(2, right.clone())]);
    }
}
