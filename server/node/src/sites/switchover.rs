//! The change of the members that lets another site lead.

use super::{SiteStatus, find_site, names};
use crate::request::AdminRequest;
use oarlock_types::command::ClusterMember;

/// Highest lag at which a switchover begins, in milliseconds. Writes wait until the site has caught up.
const LAG_MS_MAX: u64 = 1_000;

/// Returns the request that gives the votes to the members of a site, and takes them from all others.
///
/// # Errors
/// A message for the operator: the site is unknown, out of reach or behind, or leads already.
pub fn switchover_request(
    status: &SiteStatus,
    members: &[ClusterMember],
    name: &str,
) -> Result<AdminRequest, String> {
    let site = find_site(&status.record, name)?;
    let Some(progress) = status.sites.iter().find(|progress| progress.site == site) else {
        return Err(format!(
            "site {name} has no members; after a failover, run `oarlock site return {name}`"
        ));
    };
    let select = |wanted: &dyn Fn(&ClusterMember) -> bool| {
        members.iter().filter(|member| wanted(member)).map(|member| member.node).collect::<Vec<_>>()
    };
    let promote = select(&|member| member.site == site && member.learner && !member.stay_learner);
    let demote = select(&|member| member.site != site && !member.learner);
    if demote.is_empty() {
        return Err(format!("site {name} leads already"));
    }
    if !progress.silent.is_empty() {
        return Err(format!(
            "site {name} is out of reach; silent: {}",
            names(members, progress.silent.clone())
        ));
    }
    if !progress.is_reachable && progress.uncounted.is_empty() {
        let leading = status.record.name(status.record.leading);
        return Err(format!(
            "no leader answers; if site {leading} is gone, run `oarlock site failover {name}`"
        ));
    }
    let behind = status.revision.get().saturating_sub(progress.revision.get());
    match progress.lag_ms {
        _ if !progress.uncounted.is_empty() => Err(format!(
            "site {name} is behind; still catching up: {}",
            names(members, progress.uncounted.clone())
        )),
        Some(lag_ms) if lag_ms <= LAG_MS_MAX => Ok(AdminRequest::Switchover { promote, demote }),
        Some(lag_ms) => {
            Err(format!("site {name} is {behind} revisions and {:.1} s behind", lag_ms as f64 / 1e3))
        }
        None => Err(format!("site {name} is {behind} revisions behind")),
    }
}
