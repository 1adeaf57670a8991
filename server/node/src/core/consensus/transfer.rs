//! Transfer of leadership.

use super::options::CAUGHT_UP_ENTRIES;
use super::{NotProposed, Replica};
use oarlock_types::MemberId;
use raft::eraftpb::{Message, MessageType};

impl Replica {
    /// Transfers leadership to a voter. Nothing can be proposed until the transfer is done or an election timeout has
    /// passed. So the call is refused for a member that looks dead or lacks many entries.
    ///
    /// # Errors
    /// This replica keeps the leadership.
    pub fn transfer_leader(&mut self, to: MemberId) -> Result<(), NotProposed> {
        self.assert_not_installing();
        self.may_propose()?;
        self.check_successor(to)?;
        self.raw.transfer_leader(to.get());
        self.pin_timeout();
        Ok(())
    }

    /// Transfers leadership to the voter with the most recent log, and returns its id. Used by a leader whose disk
    /// stalls or that is shutting down.
    ///
    /// # Errors
    /// This replica keeps the leadership, for example because no other voter can take it.
    pub fn abdicate(&mut self) -> Result<MemberId, NotProposed> {
        self.may_propose()?;
        let successor = self
            .best_successor()
            .ok_or_else(|| NotProposed::refused("no other voter is reachable and up to date"))?;
        self.transfer_leader(successor).map(|()| successor)
    }

    /// Ends the leadership of a replica that has lost its vote by a committed change, and asks the best voter to
    /// start an election. The raft crate would let it continue, and then panics at the next response to a leader that
    /// is not a member.
    pub(super) fn step_down_without_vote(&mut self) {
        let raft = &self.raw.raft;
        if !self.leads() || raft.prs().conf().voters().contains(raft.id) {
            return;
        }
        let (term, successor) = (raft.term, self.best_successor());
        if let Some(successor) = successor {
            self.raw.raft.send_timeout_now(successor.get());
        }
        self.raw.raft.become_follower(term, raft::INVALID_ID);
        slog::info!(self.logger, "leader without a vote steps down"; "term" => term,
            "successor" => successor.map(|to| to.to_string()));
    }

    /// Keeps a leader's request to campaign while this member has not applied all committed entries. The raft crate
    /// ignores the request if a configuration change is among them, as it is when a leader has just lost its vote.
    pub(super) fn delay_campaign(&mut self, message: &Message) {
        let log = &self.raw.raft.raft_log;
        if message.msg_type() == MessageType::MsgTimeoutNow && log.applied < log.committed {
            self.delayed_campaign = Some(message.clone());
        }
    }

    /// Repeats a request to campaign that was ignored, once everything is applied.
    pub(super) fn campaign_if_delayed(&mut self) {
        let (term, log) = (self.raw.raft.term, &self.raw.raft.raft_log);
        let is_ready = log.applied >= log.committed;
        let request = self.delayed_campaign.take_if(|request| is_ready || request.term != term);
        if let Some(request) = request.filter(|request| request.term == term) {
            self.step_admitted(request);
        }
    }

    /// The voter that lacks the fewest entries, among those that could take over.
    pub(super) fn best_successor(&self) -> Option<MemberId> {
        let fit = self.progress().into_iter().filter(|peer| self.check_successor(peer.node).is_ok());
        // Among equals, the lowest id wins.
        fit.rev().max_by_key(|peer| peer.matched).map(|peer| peer.node)
    }

    fn check_successor(&self, to: MemberId) -> Result<(), NotProposed> {
        let id = to.get();
        if to == self.options.node {
            return Err(NotProposed::refused(format!("member {to} leads already")));
        }
        let raft = &self.raw.raft;
        if !raft.prs().conf().voters().contains(id) {
            return Err(NotProposed::refused(format!("member {to} has no vote, so it cannot lead")));
        }
        if !self.is_active(id) {
            return Err(NotProposed::refused(format!(
                "member {to} was not heard of lately; nothing could be written while it is waited for"
            )));
        }
        let lacks = raft.raft_log.last_index() - raft.prs().get(id).map_or(0, |progress| progress.matched);
        if lacks > CAUGHT_UP_ENTRIES {
            return Err(NotProposed::refused(format!(
                "member {to} lacks {lacks} entries; wait until it has caught up"
            )));
        }
        Ok(())
    }
}
