//! Elections against a leader that is alive, but slow. The caller decides when a leader is too slow.

use super::Replica;
use oarlock_types::MemberId;
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};

impl Replica {
    /// Starts an election at once, as after a transfer of leadership. Unlike after [`campaign`](Self::campaign), the
    /// other members vote although they hear from a leader. Does nothing unless this member is a follower with a vote
    /// that has applied all committed configuration changes.
    pub fn take_over(&mut self) {
        self.assert_not_installing();
        if self.raw.raft.state != StateRole::Follower || !self.has_vote() || self.would_win_too_early() {
            return;
        }
        let id = self.raw.raft.id;
        let mut order = Message { from: id, to: id, ..Message::default() };
        order.set_msg_type(MessageType::MsgTimeoutNow);
        if let Err(error) = self.raw.raft.step(order) {
            slog::info!(self.logger, "cannot take over"; "error" => %error);
        }
        self.pin_timeout();
    }

    /// Returns whether this member knows no leader of the current term, and has voted for nobody in it. That is so
    /// after it has refused a candidate with a shorter log.
    pub fn has_refused_candidate(&self) -> bool {
        let raft = &self.raw.raft;
        raft.state == StateRole::Follower && raft.leader_id == INVALID_ID && raft.vote == INVALID_ID
    }

    /// The voters other than `leader`, in the order in which they succeed it: by id, beginning after the leader's.
    pub fn successors_of(&self, leader: MemberId) -> Vec<MemberId> {
        let voters = self.raw.raft.prs().conf().voters().ids();
        let mut others: Vec<MemberId> = voters.iter().map(MemberId).filter(|id| *id != leader).collect();
        others.sort_unstable_by_key(|id| (*id < leader, *id));
        others
    }

    /// Returns whether these members are a majority of the voters.
    pub fn is_majority(&self, members: impl Iterator<Item = MemberId>) -> bool {
        self.raw.raft.prs().has_quorum(&members.map(MemberId::get).collect())
    }
}
