//! The leader's part: the members' applied indexes, and their requests for the mark.

use super::reached_by_majority;
use crate::core::availability::mark_lifetime_us;
use oarlock_proto::unstable::peer::MarkRequest;
use oarlock_types::MemberId;
use std::collections::{BTreeMap, VecDeque};

/// A request that waits for a confirmation of leadership.
#[derive(Debug)]
struct WaitingMarkRequest {
    from: MemberId,
    request: MarkRequest,
    arrived_us: u64,
    /// Number of the first confirmation that began after the arrival.
    round: u64,
}

/// Reports and requests from which a leader finds the mark. Times are microseconds on the monotonic clock.
#[derive(Debug)]
pub(super) struct LeaderMark {
    election_us: u64,
    /// The last applied index that each member has reported to this leadership.
    applied: BTreeMap<MemberId, u64>,
    /// Time and commit index of each tick within the last election timeout, oldest first.
    commits: VecDeque<(u64, u64)>,
    waiting: VecDeque<WaitingMarkRequest>,
}

impl LeaderMark {
    pub(super) fn new(election_us: u64) -> Self {
        Self { election_us, applied: BTreeMap::new(), commits: VecDeque::new(), waiting: VecDeque::new() }
    }

    /// Forgets the reports and requests to an earlier leadership.
    pub(super) fn clear(&mut self) {
        self.applied.clear();
        self.waiting.clear();
    }

    /// Records the commit index, and drops requests whose replies would be too old. Must be called at each tick.
    pub(super) fn note_commit(&mut self, now_us: u64, committed: u64) {
        self.commits.retain(|(at_us, _)| now_us <= at_us + self.election_us);
        self.commits.push_back((now_us, committed));

        let lifetime_us = mark_lifetime_us(self.election_us);
        self.waiting.retain(|waiting| now_us < waiting.arrived_us + lifetime_us);
    }

    pub(super) fn note_applied(&mut self, member: MemberId, applied: u64) {
        self.applied.insert(member, applied);
    }

    /// Keeps a request until the confirmation with the number `round` has succeeded. It does not replace the member's
    /// earlier request: if confirmations are slow, that member would never get a reply.
    pub(super) fn add_request(&mut self, now_us: u64, from: MemberId, request: MarkRequest, round: u64) {
        self.note_applied(from, request.applied);
        self.waiting.push_back(WaitingMarkRequest { from, request, arrived_us: now_us, round });
    }

    /// Removes and returns the requests that may be answered after the confirmation with the number `round`.
    pub(super) fn take_confirmed(&mut self, round: u64) -> Vec<(MemberId, MarkRequest)> {
        let confirmed = self.waiting.partition_point(|waiting| waiting.round <= round);
        self.waiting.drain(..confirmed).map(|waiting| (waiting.from, waiting.request)).collect()
    }

    /// Returns the highest index that a majority of these voters has applied; `None` while that majority is more than
    /// an election timeout behind the commit index. It could take no further clients then, because attaching to a
    /// session needs a current state.
    pub(super) fn applied_by_majority(&self, voters: impl Iterator<Item = MemberId>) -> Option<u64> {
        let applied = reached_by_majority(voters.map(|voter| self.applied.get(&voter).copied()))?;
        let (_, earlier_commit) = self.commits.front()?;
        (applied >= *earlier_commit).then_some(applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn majority_of(applied: &[Option<u64>], earlier_commit: u64) -> Option<u64> {
        let mut leader = LeaderMark::new(1_000);
        leader.note_commit(0, 0);
        leader.note_commit(500, earlier_commit);
        leader.note_commit(1_500, 100);
        let voters = (1..).map(MemberId).take(applied.len());
        for (voter, applied) in voters.clone().zip(applied) {
            if let Some(applied) = applied {
                leader.note_applied(voter, *applied);
            }
        }
        leader.applied_by_majority(voters)
    }

    #[test]
    fn the_mark_is_what_a_majority_has_applied() {
        assert_eq!(majority_of(&[Some(9), Some(3), Some(7)], 0), Some(7));
        assert_eq!(majority_of(&[Some(9), Some(3)], 0), Some(3));
        assert_eq!(majority_of(&[Some(9), None, Some(8), Some(5), None], 0), Some(5));
        assert_eq!(majority_of(&[Some(9), None, None], 0), None);
    }

    #[test]
    fn a_majority_that_lags_itself_raises_no_mark() {
        assert_eq!(majority_of(&[Some(9), Some(3), Some(7)], 7), Some(7));
        assert_eq!(majority_of(&[Some(9), Some(3), Some(7)], 8), None);
    }

    #[test]
    fn a_request_waits_for_a_confirmation_that_began_after_it() {
        let mut leader = LeaderMark::new(1_000);
        let request = |asked_us| MarkRequest { asked_us, ..MarkRequest::default() };
        leader.add_request(0, MemberId(2), request(1), 5);
        leader.add_request(0, MemberId(2), request(2), 6);
        assert_eq!(leader.take_confirmed(4), []);
        assert_eq!(leader.take_confirmed(5), [(MemberId(2), request(1))]);
    }
}
