//! Early election after the end of the leader's process.
//!
//! A follower that learns of the end forgets the leader at once, which frees its vote. Only one follower campaigns
//! immediately: the voter that comes after the leader in the order of ids. If all campaigned, they would split the
//! votes. The others campaign only if there is still no result when the end is reported to them again.
//!

use crate::core::consensus::Replica;
use oarlock_types::MemberId;
use raft::INVALID_ID;
use raft::eraftpb::{Message, MessageType};

/// Data about the last leader whose process has ended.
#[derive(Debug, Default)]
pub(in crate::core::consensus) struct DeadLeader {
    /// The forgotten leader, and the term at the last report of its end.
    forgotten: Option<(MemberId, u64)>,
    /// The last pre-vote request that arrived while a leader was known. The raft crate ignores such requests.
    early_pre_vote: Option<Message>,
}

impl Replica {
    /// Reports that the process of a peer has ended. Callers repeat the report at growing intervals until the peer is
    /// back.
    pub fn report_process_ended(&mut self, peer: MemberId) {
        self.assert_not_installing();
        let (term, leader) = (self.raw.raft.term, self.raw.raft.leader_id);
        if leader == peer.get() {
            slog::info!(self.logger, "the leader's process is gone"; "leader" => %peer, "term" => term);
            self.raw.raft.become_follower(term, INVALID_ID);
            self.pin_timeout();
            self.dead_leader.forgotten = Some((peer, term));
            self.campaign_or_answer(peer);
        } else if leader == INVALID_ID && self.dead_leader.forgotten.is_some_and(|(leader, _)| leader == peer)
        {
            let before = self.dead_leader.forgotten.replace((peer, term));
            // A different term than at the last report means that an election is under way.
            if before == Some((peer, term)) && self.has_vote() {
                self.campaign();
            }
        }
    }

    /// Campaigns if this member is the next in order. Otherwise it answers the pre-vote request of a member that
    /// learned of the leader's end earlier.
    fn campaign_or_answer(&mut self, old_leader: MemberId) {
        let early = self.dead_leader.early_pre_vote.take();
        if self.has_vote() && self.is_next_after(old_leader) {
            self.campaign();
        } else if let Some(request) = early {
            self.step_admitted(request);
        }
    }

    /// Stores a pre-vote request that the raft crate is about to ignore.
    pub(in crate::core::consensus) fn keep_early_pre_vote(&mut self, message: &Message) {
        let is_early = message.msg_type() == MessageType::MsgRequestPreVote && self.leader().is_some();
        if is_early && self.raw.raft.prs().conf().voters().contains(message.from) {
            self.dead_leader.early_pre_vote = Some(message.clone());
        }
    }

    pub(in crate::core::consensus) fn has_vote(&self) -> bool {
        !self.removed && self.raw.raft.prs().conf().voters().contains(self.raw.raft.id)
    }

    fn is_next_after(&self, old_leader: MemberId) -> bool {
        self.successors_of(old_leader).first() == Some(&self.options.node)
    }
}
