//! Advice about the setup of a cluster: upgrades, placement of members, and security.

use super::{CLUSTER, finding};
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::ClusterFacts;
use crate::wording::listed;
use std::collections::BTreeMap;

pub(super) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let rules = [upgrade, versions, one_machine, even_members, open_access, clear_text];
    rules.into_iter().filter_map(|rule| rule(facts)).collect()
}

fn upgrade(facts: &ClusterFacts) -> Option<Finding> {
    (!facts.upgrade_blockers.is_empty()).then(|| {
        finding(
            Code::UpgradeWaits,
            CLUSTER,
            format!(
                "The release level stays at {}: {}.",
                facts.release_level,
                facts.upgrade_blockers.join("; ")
            ),
            "The features of the new release are off.",
            "Finish the upgrade; `oarlock upgrade` shows its progress.",
        )
    })
}

fn versions(facts: &ClusterFacts) -> Option<Finding> {
    let started = facts.members.iter().filter(|member| !member.version.is_empty());
    let groups = grouped(started.map(|member| (member.version.as_str(), member.name.as_str())));
    (groups.len() > 1).then(|| {
        let groups: Vec<String> =
            groups.iter().map(|(version, names)| format!("{version} on {}", listed(names))).collect();
        finding(
            Code::VersionsDiffer,
            CLUSTER,
            format!("The members run different versions: {}.", groups.join("; ")),
            "Clients get different features and fixes at different members.",
            "Upgrade the older members, one at a time.",
        )
    })
}

fn one_machine(facts: &ClusterFacts) -> Option<Finding> {
    let voters = facts.voters().count();
    let known = facts.reporting().filter(|(member, facts)| member.is_voter && !facts.machine.is_empty());
    let machines = grouped(known.map(|(member, facts)| (facts.machine.as_str(), member.name.as_str())));
    let stops_cluster = |names: &Vec<&str>| names.len() > 1 && voters - names.len() < facts.majority();
    let says = match machines.into_values().find(stops_cluster) {
        Some(names) => format!("{} run on the same machine.", listed(names)),
        None if voters == 1 => "The cluster has only one voting member.".to_owned(),
        None => return None,
    };
    let follows = "The cluster stops when that machine fails.";
    Some(finding(Code::OneMachine, CLUSTER, says, follows, "Run three members on three machines."))
}

fn even_members(facts: &ClusterFacts) -> Option<Finding> {
    let voters = facts.voters().count();
    (voters > 0 && voters.is_multiple_of(2)).then(|| {
        finding(
            Code::EvenMembers,
            CLUSTER,
            format!("The cluster has {voters} voting members."),
            format!("It survives no more failures than with {}.", voters - 1),
            "Add a member with `oarlock member invite`, or remove one.",
        )
    })
}

fn open_access(facts: &ClusterFacts) -> Option<Finding> {
    (!facts.is_auth_enabled).then(|| {
        finding(
            Code::OpenAccess,
            CLUSTER,
            "Authentication is off.",
            "Whoever can connect may read and change everything.",
            "Add users, and run `oarlock auth enable`.",
        )
    })
}

fn clear_text(facts: &ClusterFacts) -> Option<Finding> {
    let open = facts.reporting().filter(|(_, facts)| !facts.clear_text_urls.is_empty());
    let open =
        listed(open.map(|(member, facts)| format!("{} ({})", member.name, facts.clear_text_urls.join(", "))));
    (!open.is_empty()).then(|| {
        finding(
            Code::ClearText,
            CLUSTER,
            format!("Other machines can connect without TLS to {open}."),
            "Whoever is on the network path can read and change the traffic.",
            "Create certificates with `oarlock certs make`, and use https URLs.",
        )
    })
}

/// Groups the names of members by a property.
fn grouped<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (property, name) in pairs {
        groups.entry(property).or_default().push(name);
    }
    groups
}
