//! Checks on Raft messages from peers.

use super::{Replica, StepError};
use bytes::Bytes;
use oarlock_types::MemberId;
use prost_raft::Message as _;
use raft::eraftpb::{Message, MessageType};

impl Replica {
    /// Processes a Raft message from a peer. Snapshot messages go to [`step_staged`](Self::step_staged).
    ///
    /// # Errors
    /// The message is invalid or not for this replica. It is dropped, which Raft tolerates. After
    /// [`StepError::LogLost`], however, the caller must stop the member.
    pub fn step(&mut self, message: Bytes) -> Result<(), StepError> {
        let message = self.admit(message)?;
        if message.msg_type() == MessageType::MsgSnapshot {
            return Err(StepError::NotStaged);
        }
        self.step_admitted(message);
        Ok(())
    }

    /// Processes a snapshot message whose files are on this member's disk: complete, verified and durable. If the
    /// next [`Ready::install`](super::Ready::install) does not name the snapshot, it was not needed and its files can
    /// be deleted.
    ///
    /// # Errors
    /// As for [`Self::step`]; also refuses messages that are no snapshots.
    pub fn step_staged(&mut self, message: Bytes) -> Result<(), StepError> {
        let message = self.admit(message)?;
        if message.msg_type() != MessageType::MsgSnapshot {
            return Err(StepError::Forbidden { kind: message.msg_type });
        }
        self.step_admitted(message);
        Ok(())
    }

    pub(super) fn step_admitted(&mut self, message: Message) {
        self.assert_not_installing();
        self.forget_restarted_leader(&message);
        self.keep_early_pre_vote(&message);
        if self.raw.raft.prs().get(message.from).is_some() {
            self.last_heard.insert(message.from, self.ticks);
        }
        if message.msg_type() == MessageType::MsgTimeoutNow && self.would_win_too_early() {
            self.delayed_campaign = Some(message);
            return;
        }
        if self.step_before_cut(&message) {
            return;
        }
        self.delay_campaign(&message);
        // The raft crate only refuses late replies from members that were removed.
        if let Err(error) = self.step_without_needless_reply(message) {
            slog::debug!(self.logger, "message dropped"; "reason" => %error);
        }
        self.pin_timeout();
    }

    fn admit(&self, bytes: Bytes) -> Result<Message, StepError> {
        let message = Message::decode(bytes).map_err(|error| StepError::Malformed(error.to_string()))?;
        let node = self.options.node;
        if message.to != node.get() || message.from == 0 || message.from == node.get() {
            let (from, to) = (MemberId(message.from), MemberId(message.to));
            return Err(StepError::Misdirected { from, to, node });
        }
        if !travels_between_members(&message) {
            return Err(StepError::Forbidden { kind: message.msg_type });
        }
        check_entries(&message)?;
        self.check_acknowledged(&message)?;
        Ok(message)
    }

    /// Detects lost log entries. The commit index in a heartbeat never exceeds what the leader knows this member to
    /// have. If the log is shorter, its end was lost: the disk was replaced, or did not store what it confirmed.
    fn check_acknowledged(&self, message: &Message) -> Result<(), StepError> {
        let (acknowledged, last) = (message.commit, self.raw.raft.raft_log.last_index());
        let is_current =
            message.msg_type() == MessageType::MsgHeartbeat && message.term >= self.raw.raft.term;
        let is_current = is_current && !oarlock_state::planted("believe_empty_disk");
        if is_current && acknowledged > last {
            return Err(StepError::LogLost { acknowledged, last });
        }
        Ok(())
    }
}

/// Returns whether members send each other messages of this type. They do not forward proposals and reads, which
/// could then be executed twice. The raft crate's internal messages are not sent either.
fn travels_between_members(message: &Message) -> bool {
    use MessageType::*;
    match MessageType::from_i32(message.msg_type) {
        Some(
            MsgAppend
            | MsgAppendResponse
            | MsgRequestVote
            | MsgRequestVoteResponse
            | MsgSnapshot
            | MsgHeartbeat
            | MsgHeartbeatResponse
            | MsgTimeoutNow
            | MsgRequestPreVote
            | MsgRequestPreVoteResponse,
        ) => true,
        Some(
            MsgHup | MsgBeat | MsgPropose | MsgUnreachable | MsgSnapStatus | MsgCheckQuorum
            | MsgTransferLeader | MsgReadIndex | MsgReadIndexResp,
        )
        | None => false,
    }
}

/// Checks that the message's entries follow each other without a gap.
fn check_entries(message: &Message) -> Result<(), StepError> {
    let expected = message.index + 1..;
    if message.entries.iter().zip(expected).all(|(entry, index)| entry.index == index) {
        return Ok(());
    }
    Err(StepError::Malformed(format!("entries after {} are not contiguous", message.index)))
}
