//! The change of the members that lets another site lead.

use super::{SiteStatus, find_site, names};
use crate::core::request::AdminRequest;
use oarlock_types::command::ClusterMember;
use oarlock_types::site::SiteRecord;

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

/// Refuses a vote for a member of a following site, unless the cluster then survives the loss of that site, and has a
/// third one. `put` are the members that a change writes.
///
/// # Errors
/// A message for the operator.
pub fn check_promotion(
    put: &[ClusterMember],
    members: &[ClusterMember],
    record: &SiteRecord,
) -> Result<(), String> {
    // A switchover also names the members that lose their votes.
    let [promoted] = put else { return Ok(()) };
    let is_learner = members.iter().any(|member| member.node == promoted.node && member.learner);
    if promoted.learner || !is_learner || promoted.site == record.leading {
        return Ok(());
    }
    let votes = |member: &&ClusterMember| !member.learner || member.node == promoted.node;
    let voters = members.iter().filter(votes).count();
    let at_site = members.iter().filter(votes).filter(|member| member.site == promoted.site).count();
    let has_third_site = members.iter().any(|member| ![promoted.site, record.leading].contains(&member.site));
    if has_third_site && 2 * at_site < voters {
        return Ok(());
    }
    let site = record.name(promoted.site);
    Err(format!(
        "{} is at site {site}, which follows. With a vote there, a broken link could stop the cluster. To move the \
        votes, run `oarlock site switchover {site}`",
        names(members, [promoted.node])
    ))
}
