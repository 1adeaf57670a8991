//! The decision whether a member's state is right, from the digests of all voters after the same entry.
//!
//! No single member is believed, not even the leader. A member whose state came from a snapshot is a *copy*, and is no
//! witness until others have confirmed it. Otherwise a wrong leader and its copy could outvote the healthy member.

use oarlock_state::planted;
use oarlock_types::MemberId;
use std::collections::BTreeMap;

/// A member's state after some entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateReport {
    /// Term of the entry.
    pub term: u64,
    /// Digest of the state.
    pub digest: u128,
    /// The state is no witness: it came from another member and was not confirmed since, or has wrong records.
    pub is_copy: bool,
}

/// Result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateVerdict {
    /// A majority without copies has another state, which replaces the own one. Contains that majority.
    Outvoted(Vec<MemberId>),
    /// The state is right, and this member is no copy any more.
    Proven,
    /// Some voter has another state, and no majority decides. Only an operator can, or a voter that has not answered.
    Disputed,
    /// A majority has this state, but only with copies.
    Agreed,
    /// Too few voters have answered.
    Open,
}

/// Trust in a member's state, which decides whether the member serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateTrust {
    /// The state was confirmed, or the cluster's release level has no comparisons.
    #[default]
    Trusted,
    /// The state waits for a confirmation. So do writes, linearizable reads, and the ends of sessions and delays.
    Unconfirmed,
    /// The state has been disputed for a while. Clients are refused, so that they go to another member.
    Disputed,
}

/// Judges the digest `own`. `reports` are those of the voters that have answered, which may include this member.
pub fn judge(own: u128, reports: &BTreeMap<MemberId, StateReport>, voters: usize) -> StateVerdict {
    assert!(reports.len() <= voters, "only voters count");
    let is_majority = |count: usize| 2 * count > voters;
    let witnesses_of = |digest: u128| -> Vec<MemberId> {
        let is_witness =
            |report: &StateReport| report.digest == digest && (!report.is_copy || planted("copy_votes"));
        reports.iter().filter(|(_, report)| is_witness(report)).map(|(node, _)| *node).collect()
    };
    let others = reports.values().filter(|report| report.digest != own);
    if let Some(majority) = others
        .map(|other| witnesses_of(other.digest))
        .find(|found| is_majority(found.len()) || planted("believe_one_member"))
    {
        return StateVerdict::Outvoted(majority);
    }
    let agreeing = reports.values().filter(|report| report.digest == own).count();
    if is_majority(witnesses_of(own).len()) || agreeing == voters && voters > 0 {
        // If all voters agree, no other state is left that could be the right one.
        StateVerdict::Proven
    } else if agreeing < reports.len() {
        StateVerdict::Disputed
    } else if is_majority(agreeing) {
        StateVerdict::Agreed
    } else {
        StateVerdict::Open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges the state `a` in a cluster with one character for each voter: its state, in upper case for a copy, or `-`
    /// if it has not answered.
    fn verdict(cluster: &str) -> StateVerdict {
        let report = |state: char| StateReport {
            term: 1,
            digest: state.to_ascii_lowercase() as u128,
            is_copy: state.is_uppercase(),
        };
        let answered = (1..).zip(cluster.chars()).filter(|(_, state)| *state != '-');
        judge(
            'a' as u128,
            &answered.map(|(node, state)| (MemberId(node), report(state))).collect(),
            cluster.len(),
        )
    }

    #[test]
    fn only_a_majority_without_copies_overrules_a_member() {
        assert_eq!(verdict("abb"), StateVerdict::Outvoted(vec![MemberId(2), MemberId(3)]));
        assert_eq!(verdict("b"), StateVerdict::Outvoted(vec![MemberId(1)]), "a learner");
        for cluster in ["abB", "abc", "ab-", "ab", "aAb", "aabb-"] {
            assert_eq!(verdict(cluster), StateVerdict::Disputed, "{cluster}");
        }
    }

    #[test]
    fn a_copy_is_proven_by_witnesses_or_by_all_voters() {
        for cluster in ["a", "A", "aa-", "aab", "Aaa", "aAA", "aaabb"] {
            assert_eq!(verdict(cluster), StateVerdict::Proven, "{cluster}");
        }
        assert_eq!(
            [verdict("Aa-"), verdict("a--"), verdict("")],
            [StateVerdict::Agreed, StateVerdict::Open, StateVerdict::Open]
        );
    }
}
