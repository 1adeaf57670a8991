//! Checks that at most one member leads in a term, and that a member votes at most once in a term.
//!
//! Source: Ongaro, "Consensus: bridging theory and practice" (2014), figure 3.2 (election safety)
//! and section 3.8 (votes survive restarts).

use super::{Checked, Violation};
use crate::timeline_tree::TreePosition;
use std::collections::BTreeMap;

/// Leaders and votes by term.
#[derive(Debug, Default)]
pub struct ElectionSafety {
    leaders: BTreeMap<u64, u64>,
    votes: BTreeMap<(u64, u64), u64>,
}

impl ElectionSafety {
    /// Records that a member leads in a term.
    pub fn leads(&mut self, node: u64, term: u64) -> Checked {
        let first = *self.leaders.entry(term).or_insert(node);
        if first == node {
            return Ok(());
        }
        Err(Violation::new("election_safety", format!("members {first} and {node} both lead in term {term}")))
    }

    /// Forgets that an emptied member has led in timelines above `begun`, the last one that it has begun. It has served
    /// nobody there, and a later failover cannot know of them.
    pub fn forget_leaderships(&mut self, node: u64, begun: u64) {
        self.leaders.retain(|term, leader| *leader != node || TreePosition::of(*term, 0).timeline <= begun);
    }

    /// Checks that a leader's votes are durable: its own and, with at least three voters, that of another member.
    /// Otherwise a crash could give the same votes to another candidate.
    ///
    /// # Errors
    /// If they are not durable.
    pub fn elected(&self, node: u64, term: u64, voters: usize) -> Checked {
        let votes = self.votes.iter().filter(|((_, of), vote)| *of == term && **vote == node).count();
        let own = self.votes.get(&(node, term)) == Some(&node);
        if own && (voters < 3 || votes >= 2) {
            return Ok(());
        }
        let what =
            format!("member {node} leads in term {term} by {votes} durable votes, its own among them: {own}");
        Err(Violation::new("election_safety", what))
    }

    /// Records that a member has stored its vote in a term; zero for none.
    pub fn votes(&mut self, node: u64, term: u64, vote: u64) -> Checked {
        if vote == 0 {
            return Ok(());
        }
        let first = *self.votes.entry((node, term)).or_insert(vote);
        if first == vote {
            return Ok(());
        }
        let what = format!("member {node} voted for {first} and for {vote} in term {term}");
        Err(Violation::new("election_safety", what))
    }

    /// Returns the number of terms with a leader.
    pub fn elections(&self) -> usize {
        self.leaders.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_leaders_of_a_term_are_found() {
        let mut check = ElectionSafety::default();
        assert!(check.leads(1, 5).is_ok());
        assert!(check.leads(1, 5).is_ok());
        assert!(check.leads(2, 6).is_ok());
        assert!(check.leads(3, 5).is_err());
        assert_eq!(check.elections(), 2);
    }

    #[test]
    fn only_the_later_terms_of_an_emptied_member_may_be_used_again() {
        let mut check = ElectionSafety::default();
        let terms = [5, (1 << 32) + 1, (1 << 32) + 2];
        for (node, term) in [1, 1, 2].into_iter().zip(terms) {
            assert!(check.leads(node, term).is_ok());
        }
        check.forget_leaderships(1, 0);
        assert_eq!(terms.map(|term| check.leads(3, term).is_ok()), [false, true, false]);
    }

    #[test]
    fn a_leader_without_durable_votes_is_found() {
        let mut check = ElectionSafety::default();
        assert!(check.elected(1, 5, 3).is_err());
        assert!(check.votes(1, 5, 1).is_ok());
        assert!(check.elected(1, 5, 1).is_ok());
        assert!(check.elected(1, 5, 3).is_err());
        assert!(check.votes(2, 5, 1).is_ok());
        assert!(check.elected(1, 5, 3).is_ok());
    }

    #[test]
    fn a_forgotten_vote_is_found() {
        let mut check = ElectionSafety::default();
        assert!(check.votes(1, 5, 0).is_ok());
        assert!(check.votes(1, 5, 2).is_ok());
        assert!(check.votes(2, 5, 3).is_ok());
        assert!(check.votes(1, 5, 3).is_err());
    }
}
