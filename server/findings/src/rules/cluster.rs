//! Rules that compare members: majority, leader, replication, connections and clocks.

use super::{CLUSTER, finding};
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::{ClusterFacts, MemberAnswer, ObservedMember};
use crate::identity::IdentityConflict;
use crate::wording::{counted, duration, listed};

/// Difference from the other members' clocks above which a clock is off.
const CLOCK_OFF_MS: u64 = 1_000;

pub(super) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let mut all: Vec<Finding> = availability(facts).into_iter().collect();
    for member in &facts.members {
        all.extend([silent, behind, apart].into_iter().filter_map(|rule| rule(facts, member)));
    }
    all.extend(clocks(facts));
    all
}

fn availability(facts: &ClusterFacts) -> Option<Finding> {
    const STOPPED: &str = "Writes and linearizable reads fail.";
    let (voters, majority) = (facts.voters().count(), facts.majority());
    if facts.is_superseded {
        let says = format!("Another site has taken over, and {} was left behind.", facts.observer);
        let remedy = "Send clients to the leading site, and run `oarlock site return` there.";
        return Some(finding(Code::NoLeader, CLUSTER, says, STOPPED, remedy));
    }
    if facts.running_voters() < majority {
        let (observer, running) = (&facts.observer, facts.running_voters());
        let says =
            format!("{observer} reaches {running} of {voters} voting members; a majority is {majority}.");
        let mut remedy = "Start the silent members, or repair the network between them.".to_owned();
        remedy.extend(failover_advice(facts));
        return Some(finding(Code::NoMajority, CLUSTER, says, STOPPED, remedy));
    }
    if facts.leader().is_none() {
        let says = "A majority of the members runs, but has elected no leader.";
        let waits = |conflict: &IdentityConflict| matches!(conflict, IdentityConflict::Waits { .. });
        let remedy = if facts.reporting().any(|(_, own)| own.conflicts.iter().any(waits)) {
            "Follow the findings about the members that wait."
        } else {
            "Look in the members' logs for refused connections and slow disks."
        };
        return Some(finding(Code::NoLeader, CLUSTER, says, STOPPED, remedy));
    }
    if facts.reporting().any(|(member, own)| own.leader == member.id && own.are_commits_stalled) {
        let says = "The cluster takes no writes: no majority of the members gets them onto its disks.";
        let remedy = "Repair the disks that `slow-disk` names, or the storage that the members share.";
        return Some(finding(Code::NoMajority, CLUSTER, says, "Writes fail.", remedy));
    }
    if let Some(halt) = facts.leader().and_then(|leader| leader.facts()?.halt.as_ref()) {
        let says = format!("The leader has halted before entry {}, and no member takes over.", halt.index);
        return Some(finding(Code::NoLeader, CLUSTER, says, STOPPED, halt.remedy()));
    }
    let missing: Vec<&str> =
        facts.voters().filter(|member| !facts.agrees(member)).map(|member| member.name.as_str()).collect();
    // With the names as subject, the restarts of a rolling upgrade do not add up to one long finding.
    (!missing.is_empty() && voters - missing.len() <= majority).then(|| {
        let names = listed(&missing);
        let says = format!("Without {names}, the cluster has no member to spare.");
        let remedy = format!("Bring {names} back before you restart any other member.");
        finding(Code::MajorityAtRisk, &names, says, "The next failure stops the cluster.", remedy)
    })
}

/// Names the failover, if the observer is at a following site.
fn failover_advice(facts: &ClusterFacts) -> Option<String> {
    let leading = &facts.sites.iter().find(|site| site.leads)?.name;
    let own = &facts.members.iter().find(|member| member.name == facts.observer)?.site;
    (own != leading).then(|| {
        format!(" If site {leading} is gone, run your failover's runbook, or `oarlock site failover {own}`.")
    })
}

fn silent(facts: &ClusterFacts, member: &ObservedMember) -> Option<Finding> {
    let MemberAnswer::Silent(reason) = &member.answer else { return None };
    let name = &member.name;
    let address = member.peer_urls.first().map(|url| format!(" at {url}")).unwrap_or_default();
    (!facts.is_running(member)).then(|| {
        finding(
            Code::MemberSilent,
            name,
            format!("{name} does not answer{address}: {reason}."),
            "It gets no writes, and serves no clients.",
            format!(
                "Start it, or check its machine and network. If its data is lost, {}.",
                super::replace_member(name)
            ),
        )
    })
}

fn behind(facts: &ClusterFacts, member: &ObservedMember) -> Option<Finding> {
    if let Some(halt) = &member.facts()?.halt {
        let name = &member.name;
        let says = format!("{name} keeps dying at entry {} ({}), and has halted.", halt.index, halt.commands);
        return Some(finding(
            Code::MemberBehind,
            name,
            says,
            "It votes, but refuses clients.",
            halt.remedy(),
        ));
    }
    const REMEDY: &str =
        "Check its disk, processor and network. A member that copies a snapshot catches up by itself.";
    if member.facts()?.is_behind {
        let says = format!("{} does not keep up with the other members.", member.name);
        let follows = "It confirms no keep-alives, and sends its clients to other members.";
        return Some(finding(Code::MemberBehind, &member.name, says, follows, REMEDY));
    }
    let entries = facts.entries_behind(member).filter(|_| facts.is_behind(member))?;
    Some(finding(
        Code::MemberBehind,
        &member.name,
        format!("{} is {} behind.", member.name, counted(entries, "entry", "entries")),
        "Its clients wait, or read old data.",
        REMEDY,
    ))
}

fn apart(facts: &ClusterFacts, member: &ObservedMember) -> Option<Finding> {
    let reaches = &member.facts()?.reaches;
    let is_apart = |other: &&ObservedMember| {
        other.id != member.id && facts.is_running(other) && !reaches.contains(&other.id)
    };
    let others = listed(facts.members.iter().filter(is_apart).map(|other| &other.name));
    (!others.is_empty()).then(|| {
        finding(
            Code::PeersApart,
            &member.name,
            format!("{} cannot connect to {others}, which other members can reach.", member.name),
            "An election may fail. A member that reaches no majority does not serve after a restart, even beside a leader.",
            "Check firewalls, routes and certificates for the members' peer URLs.",
        )
    })
}

/// Compares each clock with the median, so that the observer's own clock may be the wrong one.
fn clocks(facts: &ClusterFacts) -> Vec<Finding> {
    let mut clocks: Vec<(i64, &str)> = (facts.members.iter())
        .filter_map(|member| match member.answer {
            MemberAnswer::Facts { clock_ahead_ms, .. } => Some((clock_ahead_ms, member.name.as_str())),
            MemberAnswer::OlderRelease | MemberAnswer::Silent(_) => None,
        })
        .collect();
    clocks.sort_unstable();
    let Some(&(median, reference)) = clocks.get(clocks.len().saturating_sub(1) / 2) else {
        return Vec::new();
    };
    let off = clocks.iter().filter(|(ahead, _)| ahead.abs_diff(median) > CLOCK_OFF_MS);
    off.map(|&(ahead, name)| {
        let direction = if ahead > median { "ahead of" } else { "behind" };
        finding(
            Code::ClockOff,
            name,
            format!("{name}'s clock is {} {direction} {reference}'s.", duration(ahead.abs_diff(median))),
            "Times in the history and in archives are wrong while it leads, and it may refuse tokens.",
            "Synchronize the clocks with NTP.",
        )
    })
    .collect()
}
