//! Queues of the writes that followers have forwarded, until the leader proposes them.
//!
//! Each follower has its own queue, and the queues take turns. If a tenant floods one member, only that member's queue
//! fills up, and writes that come through other members do not wait behind it.

use oarlock_types::{MemberId, Proposal};
use std::collections::{BTreeMap, VecDeque};

/// Proposals of one forward, and their size in bytes.
type ForwardedBatch = (Vec<Proposal>, usize);

/// Queues of the accepted forwards, by member and in order. A forward that is too large for an entry is split. The
/// caller limits the queues with [`has_room`](Self::has_room).
#[derive(Debug, Default)]
pub(super) struct ForwardedWrites {
    members: BTreeMap<MemberId, MemberForwards>,
    /// Forwards that were taken out but not proposed. The next entry begins with them.
    returned: Option<ForwardedBatch>,
    /// Member whose queue was served last.
    last: MemberId,
}

/// Queue with the forwards of one member. Never empty.
#[derive(Debug, Default)]
struct MemberForwards {
    /// Forwards, each with the memory for applying it.
    forwards: VecDeque<(ForwardedBatch, usize)>,
    bytes: usize,
}

impl ForwardedWrites {
    /// Returns true if the member's queue has room for this number of bytes. An empty queue has room for any forward.
    pub(super) fn has_room(&self, from: MemberId, bytes: usize, bytes_max: usize) -> bool {
        self.members.get(&from).is_none_or(|queue| queue.bytes + bytes <= bytes_max)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.returned.is_none()
    }

    /// Adds a forward. Its memory for applying fills an entry like its bytes, so no two heavy forwards share one.
    pub(super) fn add(&mut self, from: MemberId, forward: Vec<Proposal>, bytes: usize, memory_bytes: usize) {
        let queue = self.members.entry(from).or_default();
        queue.bytes += bytes;
        queue.forwards.push_back(((forward, bytes), memory_bytes));
    }

    /// Removes and returns the next forwards: at least one, and more up to about `bytes_max` bytes.
    pub(super) fn take(&mut self, bytes_max: usize) -> ForwardedBatch {
        let (mut taken, mut bytes) = self.returned.take().unwrap_or_default();
        while let Some(from) = self.next() {
            let Some(queue) = self.members.get_mut(&from) else { break };
            let weight = queue.forwards.front().map_or(0, |((_, size), memory_bytes)| size + memory_bytes);
            if !taken.is_empty() && bytes + weight > bytes_max {
                break;
            }
            if let Some(((forward, size), _)) = queue.forwards.pop_front() {
                taken.extend(forward);
                bytes += weight;
                queue.bytes -= size;
            }
            if queue.forwards.is_empty() {
                self.members.remove(&from);
            }
            self.last = from;
        }
        (taken, bytes)
    }

    /// Returns the member whose queue is served next.
    fn next(&self) -> Option<MemberId> {
        let after = self.members.range(MemberId(self.last.get().wrapping_add(1))..).next();
        after.or_else(|| self.members.first_key_value()).map(|(from, _)| *from)
    }

    /// Puts back forwards that were taken out but not proposed.
    pub(super) fn put_back(&mut self, proposals: Vec<Proposal>, bytes: usize) {
        if !proposals.is_empty() {
            self.returned = Some((proposals, bytes));
        }
    }

    /// Drops all forwards, because the term in which they could be proposed has ended.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::{Caller, Command, ProposalId};

    fn forward(from: u64, count: u64) -> Vec<Proposal> {
        let id = ProposalId { node: MemberId(from), boot: 1, count };
        let command = Command::TouchSessions { sessions: Vec::new() };
        let (request, idempotency, guards) = (None, None, Vec::new());
        vec![Proposal { id, request, idempotency, guards, caller: Caller::Server, command }]
    }

    fn take(relay: &mut ForwardedWrites, bytes_max: usize) -> Vec<(u64, u64)> {
        let (taken, _) = relay.take(bytes_max);
        taken.iter().map(|proposal| (proposal.id.node.get(), proposal.id.count)).collect()
    }

    #[test]
    fn members_take_turns_and_keep_their_order() {
        let mut relay = ForwardedWrites::default();
        (1..=5).for_each(|count| relay.add(MemberId(2), forward(2, count), 10, 0));
        assert!(!relay.has_room(MemberId(2), 10, 50) && relay.has_room(MemberId(3), 60, 50));
        relay.add(MemberId(3), forward(3, 1), 10, 0);
        assert_eq!(take(&mut relay, 30), [(2, 1), (3, 1), (2, 2)]);
        assert_eq!(take(&mut relay, 0), [(2, 3)], "at least one");
        relay.add(MemberId(3), forward(3, 2), 10, 0);
        assert_eq!(take(&mut relay, 100), [(3, 2), (2, 4), (2, 5)]);
        assert!(relay.is_empty());
    }

    #[test]
    fn heavy_forwards_get_an_entry_each_but_do_not_fill_the_queue() {
        let mut relay = ForwardedWrites::default();
        (1..=3).for_each(|count| relay.add(MemberId(2), forward(2, count), 10, 1_000));
        assert!(relay.has_room(MemberId(2), 10, 50));
        assert_eq!(take(&mut relay, 1_500), [(2, 1)]);
    }

    #[test]
    fn what_comes_back_goes_first() {
        let mut relay = ForwardedWrites::default();
        (1..=3).for_each(|count| relay.add(MemberId(2), forward(2, count), 10, 0));
        let (taken, bytes) = relay.take(20);
        relay.put_back(taken, bytes);
        assert!(!relay.is_empty());
        assert_eq!(take(&mut relay, 20), [(2, 1), (2, 2)]);
        assert_eq!(take(&mut relay, 20), [(2, 3)]);
    }
}
