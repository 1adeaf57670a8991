//! Faults that last longer than the servers remember the names of writes.
//!
//! A member that is cut off or paused holds copies of writes that their clients have repeated elsewhere, or given up.
//! These copies reach the leader after their names have expired, and must not run then. Clients reach all members.

use super::process::{ProcessAction, ProcessTarget, strike};
use super::{Effect, Fault, FaultEnvironment, FaultKind, Requirement, SimultaneousFaults, any_is, links};
use crate::cluster::Kind;
use futures::future::LocalBoxFuture;
use oarlock_faults::net::{Shape, ShapeTarget};
use serde_json::Value;
use std::time::Duration;

/// Retention of names in runs with these faults. It is the shortest one with which the library hedges writes.
const RETENTION: Duration = Duration::from_secs(10);
/// Minimum duration of each fault. It also exceeds a call's time limit of 10 s, and the 5 s that its deadline adds.
const DURATION: Duration = Duration::from_secs(20);

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let kind = |name, about, need, make| FaultKind { name, about, need, kinds: &[Kind::Oarlock], make };
    vec![
        kind(
            "isolate-follower-20s",
            "a follower is cut off from the others for 20 s",
            Requirement::Links,
            || Box::new(LongFault(Box::new(links::IsolatedFollower::default()))),
        ),
        kind(
            "isolate-leader-20s",
            "the leader is cut off from the others for 20 s",
            Requirement::Links,
            || Box::new(LongFault(links::partition(Shape::Isolated(ShapeTarget::Leader)))),
        ),
        kind("pause-follower-20s", "SIGSTOP of a follower for 20 s", Requirement::Nothing, || {
            Box::new(LongFault(strike(ProcessTarget::Follower, ProcessAction::Pause)))
        }),
        kind(
            "kill-and-pause-20s",
            "SIGKILL of one node, SIGSTOP of another, for 20 s",
            Requirement::Nothing,
            || {
                let both =
                    [ProcessAction::Kill, ProcessAction::Pause].map(|how| strike(ProcessTarget::Any, how));
                Box::new(LongFault(Box::new(SimultaneousFaults(both.into()))))
            },
        ),
    ]
}

/// Returns the time for which the library lets the servers remember its writes in a run with these faults. `None` means
/// the library's default.
pub fn write_retention(faults: &[String]) -> Option<Duration> {
    fault_kinds().iter().any(|kind| any_is(faults, kind.name)).then_some(RETENTION)
}

/// Another fault, which lasts for at least [`DURATION`].
struct LongFault(Box<dyn Fault>);

impl Fault for LongFault {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        self.0.begin(environment)
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        self.0.end(environment)
    }

    fn minimum_duration(&self) -> Duration {
        DURATION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_faults_shorten_the_retention() {
        assert_eq!(write_retention(&["pause-long".into()]), None);
        assert_eq!(write_retention(&["upgrade".into(), "pause-follower-20s".into()]), Some(RETENTION));
        assert_eq!(write_retention(&["slow-links+pause-follower-20s".into()]), Some(RETENTION));
    }
}
