//! Faults that a run injects, with one family per file.
//!
//! A fault begins, lasts for a while, and ends with everything restored. The history records its description and its
//! effect, so that a reader can distinguish a fault that the servers survived from one that had no effect.

mod clocks;
mod damage;
mod damaged_start;
mod disks;
mod effect;
mod environment;
mod links;
mod long;
mod members;
mod operator;
mod process;
mod schedule;
mod secure;
mod slow_member;
mod upgrade;

pub use effect::Effect;
pub use environment::FaultEnvironment;
pub use long::write_retention;
pub use schedule::{FaultTiming, Nemesis};
pub use secure::finish as finish_move;
pub use upgrade::finish as finish_upgrade;

use crate::cluster::Kind;
use futures::future::LocalBoxFuture;
use serde_json::Value;
use std::time::Duration;

/// A fault that lasts for a while.
pub trait Fault {
    /// Begins the fault, and returns its description. On an error, the fault is not possible now.
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>>;

    /// Ends the fault, and returns what it has done since it began.
    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect>;

    /// Returns the time for which the fault lasts at least, whatever the run's timing is.
    fn minimum_duration(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns whether servers may exit by themselves during the fault, as they should when a disk fails.
    fn ends_servers(&self) -> bool {
        false
    }

    /// Returns whether the fault needs all members to run when it begins. Another fault at the same time may prevent
    /// that.
    fn wants_all(&self) -> bool {
        false
    }
}

/// Feature of the test environment that a fault needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// The fault only acts on processes.
    Nothing,
    /// Links that can be cut.
    Links,
    /// Links whose packets can be delayed, lost, repeated or reordered.
    Packets,
    /// Disks that can fail.
    Disks,
    /// Clocks that can be set.
    Clocks,
    /// The program of an earlier release.
    OldProgram,
}

/// A kind of fault.
pub struct FaultKind {
    /// Name on the command line and in histories.
    pub name: &'static str,
    /// Description in one sentence.
    pub about: &'static str,
    /// Feature that the fault needs.
    pub need: Requirement,
    /// Kinds of servers that can have the fault.
    pub kinds: &'static [Kind],
    /// Creates the fault.
    pub make: fn() -> Box<dyn Fault>,
}

/// Servers of every kind.
const ANY: &[Kind] = &[Kind::Oarlock, Kind::Etcd, Kind::Zookeeper];

/// Returns all kinds of faults.
pub fn all() -> Vec<FaultKind> {
    [
        process::fault_kinds(),
        links::fault_kinds(),
        long::fault_kinds(),
        disks::fault_kinds(),
        slow_member::fault_kinds(),
        clocks::fault_kinds(),
        damage::fault_kinds(),
        operator::fault_kinds(),
        members::fault_kinds(),
        upgrade::fault_kinds(),
        secure::fault_kinds(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Returns the fault with this name.
pub fn by_name(name: &str) -> Option<FaultKind> {
    all().into_iter().find(|kind| kind.name == name)
}

/// Returns whether any of these faults has this requirement.
pub fn any_needs(names: &[String], need: Requirement) -> bool {
    let singles = names.iter().flat_map(|name| name.split('+'));
    singles.filter_map(by_name).any(|kind| kind.need == need)
}

/// Returns whether any of these faults has this name.
pub fn any_is(names: &[String], name: &str) -> bool {
    names.iter().flat_map(|names| names.split('+')).any(|single| single == name)
}

/// Several faults that begin and end together. The effect of one is enough, because it can leave nothing to do for
/// another: killed members send no packets that a partition could drop.
struct SimultaneousFaults(Vec<Box<dyn Fault>>);

impl Fault for SimultaneousFaults {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let mut done = Vec::new();
            for at in 0..self.0.len() {
                match self.0[at].begin(environment).await {
                    Ok(what) => done.push(what),
                    Err(why) => {
                        for begun in self.0[..at].iter_mut().rev() {
                            begun.end(environment).await;
                        }
                        return Err(why);
                    }
                }
            }
            Ok(done.into())
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            let mut effect = Effect::default();
            for fault in self.0.iter_mut().rev() {
                effect.merge(fault.end(environment).await);
            }
            effect
        })
    }

    fn minimum_duration(&self) -> Duration {
        self.0.iter().map(|fault| fault.minimum_duration()).max().unwrap_or_default()
    }

    fn ends_servers(&self) -> bool {
        self.0.iter().any(|fault| fault.ends_servers())
    }

    fn wants_all(&self) -> bool {
        self.0.iter().any(|fault| fault.wants_all())
    }
}
