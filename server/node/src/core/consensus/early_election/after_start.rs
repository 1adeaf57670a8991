//! Early election after a start.
//!
//! A process that has just started knows no leader. A live leader sends a heartbeat as soon as it is connected. So a
//! member that is connected to a quorum and hears of no leader need not wait for the election timeout. The voters
//! campaign one after the other, because simultaneous campaigns would split the votes. The first is the member that
//! this one last voted for: it was most likely the leader and has all entries. The others follow in the order of
//! their ids, starting again at the lowest id after the highest.
//!

use crate::core::consensus::Replica;
use oarlock_types::MemberId;
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};
use std::collections::BTreeSet;
use std::iter::once;

/// Ticks between reaching a quorum and the first voter's campaign. A live leader has sent a heartbeat by then.
const FIRST_TICKS: usize = 2;
/// Ticks between the campaigns of two voters. An election takes less than that.
const TURN_TICKS: usize = 2;

/// State of a process that has not heard from a leader since its start.
#[derive(Debug)]
pub(in crate::core::consensus) struct FirstElection {
    /// Term at the start.
    term: u64,
    /// Ids of the connected peers.
    connected: BTreeSet<u64>,
    /// Number of ticks for which the connected peers have formed a quorum with this member.
    ticks: usize,
}

impl FirstElection {
    pub(in crate::core::consensus) fn new(term: u64) -> Self {
        Self { term, connected: BTreeSet::new(), ticks: 0 }
    }
}

impl Replica {
    /// Reports that a connection with this peer was established or has ended.
    pub fn report_connection(&mut self, peer: MemberId, is_connected: bool) {
        let Some(first_election) = &mut self.first_election else { return };
        if is_connected {
            first_election.connected.insert(peer.get());
        } else {
            first_election.connected.remove(&peer.get());
        }
    }

    /// Campaigns in the first election after the start when it is this member's turn. Must be called at each tick.
    pub(in crate::core::consensus) fn campaign_after_start(&mut self) {
        let (raft, wait_ticks) = (&self.raw.raft, self.ticks_before_campaign());
        let Some(first_election) = &mut self.first_election else { return };
        // A leader exists, or an election is under way, or this member's own election timeout has passed.
        if raft.leader_id != INVALID_ID
            || raft.term != first_election.term
            || raft.state != StateRole::Follower
        {
            self.first_election = None;
            return;
        }
        if !raft.prs().has_quorum(&first_election.connected.iter().copied().chain(once(raft.id)).collect()) {
            first_election.ticks = 0;
            return;
        }
        first_election.ticks += 1;
        if wait_ticks.is_some_and(|wait_ticks| first_election.ticks >= wait_ticks) {
            self.first_election = None;
            self.campaign();
        }
    }

    /// Number of ticks after which this member campaigns; `None` if it has no vote.
    fn ticks_before_campaign(&self) -> Option<usize> {
        let raft = &self.raw.raft;
        let position = |id: u64| (id < raft.vote, id);
        let voters = raft.prs().conf().voters();
        let before = voters.ids().iter().filter(|id| position(*id) < position(raft.id)).count();
        let wait_ticks = if self.is_only_voter() { 1 } else { FIRST_TICKS + before * TURN_TICKS };
        self.has_vote().then_some(wait_ticks)
    }

    /// Forgets the leader if it asks for votes. A leader that asks for votes has restarted before the others noticed,
    /// and cannot lead again in its old term. Must be called before the message is processed, so that this member can
    /// grant its vote.
    pub(in crate::core::consensus) fn forget_restarted_leader(&mut self, message: &Message) {
        let asks = matches!(message.msg_type(), MessageType::MsgRequestPreVote | MessageType::MsgRequestVote);
        let term = self.raw.raft.term;
        if asks && message.from == self.raw.raft.leader_id && message.term > term {
            slog::info!(self.logger, "the leader asks for votes, so it leads no more";
                "leader" => %MemberId(message.from), "term" => term);
            self.raw.raft.become_follower(term, INVALID_ID);
        }
    }
}
