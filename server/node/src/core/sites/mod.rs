//! Sites: groups of members at one place, of which one leads and the others follow without a vote.
//!
//! This module has the facts and decisions, as plain data and functions. The driver keeps the status up to date
//! (`driver/sites`), the runtime carries reports and orders between members (`runtime/sites`), and the simulator does
//! the same without sockets.
//!
//! | file | holds |
//! | --- | --- |
//! | `status` | how far each site is, and which writes are covered |
//! | `report` | what a member tells members of other timelines, and how they react |
//! | `failover` | whether a site may take over, and with which order |
//! | `switchover` | the change of the members that lets another site lead |
//! | `returning` | the members that come back to a newer timeline |
//! | [`wire`] | reports and orders as messages |

mod failover;
mod report;
mod returning;
mod status;
mod switchover;
#[cfg(test)]
mod tests;
pub mod wire;

pub use crate::core::consensus::FailoverOrder;
pub use failover::{FailoverPlan, FailoverRequest, plan_failover};
pub use report::{Reaction, SiteReport, reaction};
pub use returning::{ReturnPremise, parting_break, returning_members};
pub use status::{SitePosition, SiteProgress, SiteStatus, WriteCoverage};
pub use switchover::{check_promotion, switchover_request};

use oarlock_types::MemberId;
use oarlock_types::command::ClusterMember;
use oarlock_types::site::{SiteId, SiteRecord};

/// Looks up a site by its name.
///
/// # Errors
/// A message for the operator, with the names that exist.
pub fn find_site(record: &SiteRecord, name: &str) -> Result<SiteId, String> {
    record
        .find(name)
        .ok_or_else(|| format!("there is no site {name:?}; the cluster has {}", record.names.join(", ")))
}

/// Lists the names of members for a message. A member without a name appears with its id.
fn names(members: &[ClusterMember], nodes: impl IntoIterator<Item = MemberId>) -> String {
    let name = |node| match members.iter().find(|member| member.node == node && !member.name.is_empty()) {
        Some(member) => member.name.clone(),
        None => format!("{node}"),
    };
    nodes.into_iter().map(name).collect::<Vec<_>>().join(", ")
}
