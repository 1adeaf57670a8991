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
    if facts.is_auth_enabled {
        return anonymous_zookeeper_clients(facts);
    }
    let follows = if facts.reporting().any(|(_, facts)| facts.has_zookeeper_port) {
        "Whoever can connect may read and change everything. A snapshot shows all znodes, whatever their ACLs."
    } else {
        "Whoever can connect may read and change everything."
    };
    let remedy = "Add users, and run `oarlock auth enable`.";
    Some(finding(Code::OpenAccess, CLUSTER, "Authentication is off.", follows, remedy))
}

fn anonymous_zookeeper_clients(facts: &ClusterFacts) -> Option<Finding> {
    let open = facts.reporting().filter_map(|(member, facts)| {
        Some((facts.anonymous_zookeeper_user.as_deref()?, member.name.as_str()))
    });
    let users: Vec<String> =
        grouped(open).iter().map(|(user, names)| format!("user {user:?} at {}", listed(names))).collect();
    (!users.is_empty()).then(|| {
        finding(
            Code::OpenAccess,
            CLUSTER,
            format!("ZooKeeper clients need no certificate, and act as {}.", users.join("; ")),
            "Whoever can connect may use that user's znodes, as far as their ACLs allow.",
            "Use --zookeeper-secure-listen with --client-cert-auth, and remove --zookeeper-user.",
        )
    })
}

fn clear_text(facts: &ClusterFacts) -> Option<Finding> {
    let open = listed(facts.reporting().filter_map(|(member, facts)| {
        let addresses = [facts.clear_text_urls.as_slice(), facts.clear_text_zookeeper.as_slice()].concat();
        (!addresses.is_empty()).then(|| format!("{} ({})", member.name, addresses.join(", ")))
    }));
    let remedy = if facts.reporting().any(|(_, facts)| !facts.clear_text_zookeeper.is_empty()) {
        "Create certificates with `oarlock certs make`, and use https URLs and --zookeeper-secure-listen."
    } else {
        "Create certificates with `oarlock certs make`, and use https URLs."
    };
    (!open.is_empty()).then(|| {
        finding(
            Code::ClearText,
            CLUSTER,
            format!("Other machines can connect without TLS to {open}."),
            "Whoever is on the network path can read and change the traffic.",
            remedy,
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
