//! Rules about faults that recur, each of which is too short to be a finding.

use super::{CLUSTER, finding};
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::{ClusterFacts, HISTORY_MS, ObservedMember};
use crate::wording::duration;

/// Number of crashes from which a member is unstable.
const CRASHES: u64 = 3;
/// Number of outages from which a member is unstable. It is higher, because an operator's restarts are outages, too.
const OUTAGES: usize = 4;
/// Number of lost leaderships from which the leader changes too often.
const LEADER_CHANGES: u64 = 5;

pub(super) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    facts.members.iter().filter_map(|member| unstable(facts, member)).chain(leader_changes(facts)).collect()
}

/// A member knows its crashes even if it is alone. The others know its outages even while it is down.
fn unstable(facts: &ClusterFacts, member: &ObservedMember) -> Option<Finding> {
    let crashes = member.facts().map_or(0, |own| own.crashes);
    let seen =
        facts.reporting().map(|(_, other)| other.outages_seen.iter().filter(|id| **id == member.id).count());
    let outages = seen.max().unwrap_or(0);
    let (event, remedy) = if crashes >= CRASHES {
        (
            format!("crashed or was killed {crashes} times"),
            "Read its log before each start, and the kernel's log for a lack of memory.",
        )
    } else if outages >= OUTAGES {
        (
            format!("stopped answering {outages} times"),
            "Find out what restarts it, or check its machine and network.",
        )
    } else {
        return None;
    };
    let says = format!("{} {event} in the last {}.", member.name, duration(HISTORY_MS));
    let follows = "Its clients are interrupted each time, and the cluster cannot count on it.";
    Some(finding(Code::MemberUnstable, &member.name, says, follows, remedy))
}

/// Members count only since their start, so the handovers of rolling restarts do not add up.
fn leader_changes(facts: &ClusterFacts) -> Option<Finding> {
    let changes = facts.reporting().map(|(_, own)| own.lost_leaderships).fold(0, u64::saturating_add);
    (changes >= LEADER_CHANGES).then(|| {
        finding(
            Code::LeaderChanges,
            CLUSTER,
            format!("The leader has changed {changes} times in the last {}.", duration(HISTORY_MS)),
            "Writes wait during each change.",
            "Look in the members' logs for the reason: a slow disk, too little processor time, or lost packets.",
        )
    })
}
