//! Rules about the members' memory.

use super::finding;
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::{ClusterFacts, ObservedMember};
use crate::wording::size;

pub(super) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let of_member = |member| [low(member), resized(member), unequal(facts, member)];
    facts.members.iter().flat_map(of_member).flatten().collect()
}

/// Even a reduction is only advice, because a worse finding would keep `doctor --before-restart` from allowing the remedy.
fn resized(member: &ObservedMember) -> Option<Finding> {
    let planned = member.facts()?.memory_limit_bytes;
    let current = member.facts()?.changed_memory_limit_bytes?;
    let says = format!(
        "{} plans with {} of memory, but its limit is now {}.",
        member.name,
        size(planned),
        size(current)
    );
    let (follows, remedy) = if current < planned {
        (
            "Its clients can make the kernel kill it.",
            "Restart the member. If it has --memory-limit-bytes, lower that first.",
        )
    } else {
        ("Its clients get none of the added memory.", "Restart the member.")
    };
    Some(finding(Code::ChangeUnfinished, &member.name, says, follows, remedy))
}

fn low(member: &ObservedMember) -> Option<Finding> {
    if let Some(session) = member.facts()?.oversized_session {
        return Some(finding(
            Code::MemoryLow,
            &member.name,
            format!(
                "Session or lease {session} has too many keys or locks for the memory of {}.",
                member.name
            ),
            "Its end may kill the member.",
            "Delete its keys with `oarlock delete`, release its locks, or give the members more memory.",
        ));
    }

    let (client, bytes) = member.facts()?.largest_client.as_ref()?;
    Some(finding(
        Code::MemoryLow,
        &member.name,
        format!("{} is short of memory for its clients. {client} uses most: {}.", member.name, size(*bytes)),
        "The largest clients wait, or are refused.",
        "Make that client ask for less at once, or give the members more memory.",
    ))
}

/// The majority's memory decides which writes are admitted. Machines of one type differ a little, which is harmless.
fn unequal(facts: &ClusterFacts, member: &ObservedMember) -> Option<Finding> {
    let own = member.facts()?.memory_limit_bytes;
    let mut limits: Vec<u64> =
        facts.voters().filter_map(|voter| Some(voter.facts()?.memory_limit_bytes)).collect();
    limits.sort_unstable();
    let of_majority = *limits.get(limits.len().saturating_sub(1) / 2)?;
    (1..of_majority / 3 * 2).contains(&own).then(|| {
        finding(
            Code::MemoryUnequal,
            &member.name,
            format!(
                "{} has {} of memory, and the majority has {}.",
                member.name,
                size(own),
                size(of_majority)
            ),
            "A write that the others can apply may kill it.",
            "Give all members the same memory, or the same --memory-limit-bytes.",
        )
    })
}
