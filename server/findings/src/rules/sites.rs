//! Rules about a second site.

use super::finding;
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::{ClusterFacts, FormerMemberFacts};
use crate::wording::{duration, listed};
use std::collections::BTreeSet;

/// Lag above which a site is behind. Transactions and replicated services wait no longer for it.
const SITE_LAG_MS: u64 = 1_000;

pub(super) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let removed_sites: BTreeSet<&str> =
        facts.former_members.iter().map(|member| member.site.as_str()).collect();
    let removed = removed_sites.into_iter().map(|site| removed(facts, site));
    lagging(facts).into_iter().chain(removed).chain(voting(facts)).collect()
}

/// Without a leader no site gets writes, which another finding says.
fn lagging(facts: &ClusterFacts) -> Vec<Finding> {
    let following = facts.sites.iter().filter(|site| !site.leads && facts.is_available());
    // A site that is gone has no lag until the next write.
    let behind =
        following.filter(|site| !site.is_reachable || site.lag_ms.is_none_or(|lag_ms| lag_ms > SITE_LAG_MS));
    behind
        .map(|site| {
            let says = match site.lag_ms.filter(|lag_ms| *lag_ms > SITE_LAG_MS) {
                Some(lag_ms) => format!("Site {} is up to {} behind.", site.name, duration(lag_ms)),
                None => format!("Site {} does not confirm writes.", site.name),
            };
            let follows = "A failover to it would lose the writes that it lacks.";
            let remedy = "Check its members and the link between the sites: `oarlock site status`.";
            finding(Code::SiteBehind, &site.name, says, follows, remedy)
        })
        .collect()
}

fn removed(facts: &ClusterFacts, site: &str) -> Finding {
    let names = |is_meant: fn(&FormerMemberFacts) -> bool| {
        let at_site = facts.former_members.iter().filter(|member| member.site == site);
        listed(at_site.filter(|member| is_meant(member)).map(|member| &member.name).collect::<BTreeSet<_>>())
    };
    let writing = names(|member| member.takes_writes);
    if !writing.is_empty() {
        return split_brain_finding(site, &writing);
    }
    let (state, remedy) = match names(|member| member.answers).as_str() {
        "" => (
            "None of them answers; behind a broken link they may still take writes.".to_owned(),
            format!(
                "Start them, and run `oarlock site return {site}`. If they are lost for good, run `oarlock site \
                forget {site}`."
            ),
        ),
        stranded => (format!("Stranded: {stranded}."), format!("Run `oarlock site return {site}`.")),
    };
    let says = format!("A failover has removed {} of site {site}. {state}", names(|_| true));
    finding(Code::SiteRemoved, site, says, "They hold no copy of new writes.", remedy)
}

/// Creates the finding for the members `names` of a site, which a failover has removed and which still take writes.
pub fn split_brain_finding(site: &str, names: &str) -> Finding {
    finding(
        Code::SplitBrain,
        site,
        format!("Site {site} has not heard of the failover, and still takes writes at {names}."),
        "Its clients read old data, hold locks twice, and lose their writes.",
        format!("Run `oarlock site return {site}`. If the link is broken, stop these members."),
    )
}

/// Votes at two sites gain nothing, because one of them has the majority, or neither has. With three, they can.
fn voting(facts: &ClusterFacts) -> Option<Finding> {
    let [first, second] = &facts.sites[..] else { return None };
    let (leading, following) = if first.leads { (first, second) } else { (second, first) };
    let names =
        listed(facts.voters().filter(|member| member.site == following.name).map(|member| &member.name));
    (!names.is_empty()).then(|| {
        finding(
            Code::SiteVotes,
            &following.name,
            format!("Site {} follows, but has votes: {names}.", following.name),
            "The loss of that site, or of the link, can stop the cluster.",
            format!("Run `oarlock site switchover {}`, which takes their votes.", leading.name),
        )
    })
}
