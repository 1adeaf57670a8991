//! Measures what clients of the client library see while one of three members is slow or lost, and on two sites.
//!
//! Every measurement has newly started members, because they are more patient with their leader after a take-over.
//! No history is recorded: that would cost more processor time than the members need.
//!
//! | module | holds |
//! | --- | --- |
//! | `slow_member`, `failover`, `leader_changes`, `sites` | one command each |
//! | `testbed` | a new cluster with its network and disks |
//! | `load` | calls in an open loop |
//! | `figures` | percentiles and gaps |
//! | `page` | tables and pages in Markdown |

mod failover;
mod figures;
mod leader_changes;
mod load;
mod page;
mod sites;
mod slow_member;
mod testbed;

pub use failover::LeaderFailover;
pub use leader_changes::LeaderChanges;
pub use sites::SiteMeasurements;
pub use slow_member::SlowMember;

use crate::run::RunError;
use oarlock_faults::net::{self, PrivateNamespaces};
use std::fmt::Display;

/// Number of starts after which a measurement gives up if leader or client never were where it needs them.
const ATTEMPTS_MAX: usize = 20;

/// Runs a measurement in private namespaces. The process must not have another thread yet.
fn in_private<T>(measure: impl AsyncFnOnce(PrivateNamespaces) -> Result<T, RunError>) -> Result<T, RunError> {
    let private = net::enter_private().map_err(cannot("enter namespaces"))?;
    // The clients have the worker to themselves. The measurement runs on this thread, where it may block.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.map_err(cannot("start a runtime"))?.block_on(measure(private))
}

/// Returns a function that adds to an error what could not be done.
fn cannot<E: Display>(what: &str) -> impl Fn(E) -> RunError {
    move |error| RunError(format!("cannot {what}: {error}"))
}

fn unsettled() -> RunError {
    RunError(format!(
        "after each of {ATTEMPTS_MAX} starts, the leader or a client moved before the fault could begin"
    ))
}
