//! Rules about the room for clients' connections and watches: now, and after the loss of a member.

use super::finding;
use crate::code::FindingCode;
use crate::diagnosis::Finding;
use crate::facts::{ClusterFacts, MemberFacts, ObservedMember};
use crate::wording::size;

/// Part of a limit from which little is left, in percent.
const NEAR_PERCENT: u64 = 80;

/// Resource that clients hold while they are connected, and need at another member after a failure.
#[derive(Clone, Copy)]
enum StandingResource {
    Connections,
    Memory,
}

impl StandingResource {
    /// Returns a member's use and limit; `None` if it reports no limit.
    fn usage(self, facts: &MemberFacts) -> Option<(u64, u64)> {
        let (used, limit) = match self {
            Self::Connections => (facts.connections, facts.connections_max),
            Self::Memory => (facts.standing_bytes, facts.standing_bytes_max),
        };
        (limit > 0).then_some((used, limit))
    }

    /// Returns the room that the other members of the site have left; `None` if it is unknown, or they are too few to
    /// continue alone.
    fn room_elsewhere(self, cluster: &ClusterFacts, member: &ObservedMember) -> Option<u64> {
        let others =
            || cluster.members.iter().filter(|other| other.id != member.id && other.site == member.site);
        if others().count() < 2 {
            return None;
        }
        others().map(|other| self.usage(other.facts()?).map(|(used, limit)| limit.saturating_sub(used))).sum()
    }

    fn finding(
        self,
        cluster: &ClusterFacts,
        member: &ObservedMember,
        facts: &MemberFacts,
    ) -> Option<Finding> {
        let (used, limit) = self.usage(facts)?;
        let (whose, room, follows) = if used.saturating_mul(100) / limit >= NEAR_PERCENT {
            ("", limit, "At the limit, the largest clients are refused.")
        } else {
            let room = self.room_elsewhere(cluster, member).filter(|room| *room < used)?;
            ("the other members have ", room, "If it fails, some of its clients are refused elsewhere.")
        };

        let name = &member.name;
        let (says, remedy) = match self {
            Self::Connections => {
                let largest = facts.most_connections.as_ref();
                let largest =
                    largest.map_or_else(String::new, |(address, count)| format!(" ({count} from {address})"));
                (
                    format!("{name} has {used} connections of clients{largest}, and {whose}room for {room}."),
                    "Raise --max-connections and the limits of open files and memory, or find the client that leaks connections.",
                )
            }
            Self::Memory => (
                format!(
                    "{name} has {} of connections and watches, and {whose}room for {}.",
                    size(used),
                    size(room)
                ),
                "Give the members more memory (--memory-limit-bytes), or find the client that leaks watches.",
            ),
        };
        Some(finding(FindingCode::FilesLow, name, says, follows, remedy))
    }
}

pub(super) fn findings(cluster: &ClusterFacts) -> Vec<Finding> {
    let resources = [StandingResource::Connections, StandingResource::Memory];
    let of_member =
        |(member, facts)| resources.iter().find_map(|resource| resource.finding(cluster, member, facts));
    cluster.reporting().filter_map(of_member).collect()
}
