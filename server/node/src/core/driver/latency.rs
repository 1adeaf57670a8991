//! Network latency between the members, which does not depend on their load.

use oarlock_types::MemberId;
use std::collections::BTreeMap;

/// Round-trip time to each member, in microseconds.
#[derive(Debug, Default)]
pub(super) struct MemberLatencies(BTreeMap<MemberId, u64>);

impl MemberLatencies {
    pub(super) fn measured(&mut self, node: MemberId, us: u64) {
        self.0.insert(node, us);
    }

    /// Returns the minimum time that a write of this member spends in the network, in microseconds: to the leader and
    /// back, and from the leader to the nearest voters that complete a majority.
    pub(super) fn write_latency_us(&self, leader: MemberId, voters: impl Iterator<Item = MemberId>) -> u64 {
        let mut others: Vec<u64> =
            voters.map(|voter| self.0.get(&voter).copied().unwrap_or_default()).collect();
        others.sort_unstable();
        // This member is among the voters, with a latency of zero.
        let quorum = others.get(others.len() / 2).copied().unwrap_or_default();
        self.0.get(&leader).copied().unwrap_or_default() + quorum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_goes_to_the_leader_and_to_a_majority() {
        let mut distances = MemberLatencies::default();
        let voters = || (1..=5).map(MemberId);
        assert_eq!(distances.write_latency_us(MemberId(1), voters()), 0);
        (2..=5).for_each(|node| distances.measured(MemberId(node), node * 10));
        assert_eq!(distances.write_latency_us(MemberId(1), voters()), 30, "the third of five is as far as 3");
        assert_eq!(distances.write_latency_us(MemberId(5), voters()), 80);
        assert_eq!(distances.write_latency_us(MemberId(2), (1..=2).map(MemberId)), 40, "both of two");
        assert_eq!(distances.write_latency_us(MemberId(0), std::iter::empty()), 0, "nobody is known yet");
    }
}
