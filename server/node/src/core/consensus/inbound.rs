//! Checks on Raft messages from peers.

use super::{Replica, StepError};
use crate::storage::COUNTER_MAX;
use bytes::Bytes;
use oarlock_types::MemberId;
use prost_raft::Message as _;
use raft::eraftpb::{EntryType, Message, MessageType};

impl Replica {
    /// Processes a Raft message from a peer. Snapshot messages go to [`step_staged`](Self::step_staged).
    ///
    /// # Errors
    /// The message is invalid or not for this replica. It is dropped, which Raft tolerates. After
    /// [`StepError::LogLost`] and [`StepError::Contradiction`], however, the caller must stop the member.
    pub fn step(&mut self, message: Bytes) -> Result<(), StepError> {
        let mut message = self.admit(message)?;
        if message.msg_type() == MessageType::MsgSnapshot {
            return Err(StepError::NotStaged);
        }
        self.cut_to_log_room(&mut message);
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
        // The installation resets the log, which takes a new segment. On a full disk, the leader must try again.
        if self.raw.mut_store().log.reserve_segment() {
            self.step_admitted(message);
        }
        Ok(())
    }

    /// Returns the sender of a Raft message; zero if the message is invalid.
    pub fn sender_of(message: &Bytes) -> MemberId {
        MemberId(Message::decode(message.clone()).map_or(0, |message| message.from))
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
        let is_beyond_log = message.index > self.raw.raft.raft_log.last_index();
        if message.msg_type() == MessageType::MsgAppendResponse
            && is_beyond_log
            && !message.reject
            && message.term <= self.raw.raft.term
        {
            // The follower has acknowledged committed entries of another history, or answers an earlier leadership.
            return;
        }
        self.delay_campaign(&message);
        // The raft crate only refuses late replies from members that were removed.
        if let Err(error) = self.step_without_needless_reply(message) {
            slog::debug!(self.logger, "message dropped"; "reason" => %error);
        }
        if self.raw.snap().is_some() {
            // The raft crate has taken the snapshot's configuration. An older change must not be applied on top of it.
            self.held_back.clear();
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
        self.check_numbers(&message)?;
        check_entries(&message)?;
        self.check_acknowledged(&message)?;
        self.check_committed(&message)?;
        Ok(message)
    }

    /// Refuses terms, indexes and types of entries that no member sends. The raft crate trusts them, and would panic.
    fn check_numbers(&self, message: &Message) -> Result<(), StepError> {
        let named = || named_entries(message);
        let mut counters = [message.term, message.index, message.reject_hint]
            .into_iter()
            .chain(named().map(|(index, _)| index));
        let last_index = self.raw.raft.raft_log.last_index();
        let what = if message.term == 0 {
            // The raft crate would take the message for one of its own, and skip the comparison of terms.
            "it has no term"
        } else if counters.any(|counter| counter > COUNTER_MAX) {
            "its term or an index is too large"
        } else if named().any(|(index, term)| term == 0 && index > last_index) {
            // The raft crate gives missing entries the term zero, so it would believe that the log has this one.
            "it names an entry without a term"
        } else if !named().map(|(_, term)| term).chain([message.term]).is_sorted() {
            // The terms of a log never fall, and none is later than that of its leader.
            "the terms of its entries are out of order"
        } else if !message.entries.iter().all(|entry| EntryType::is_valid(entry.entry_type)) {
            "an entry has an unknown type"
        } else {
            return Ok(());
        };
        Err(StepError::Malformed(what.to_owned()))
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

    /// Compares the committed entries with those that a leader names. They differ only if a member has voted after it
    /// lost data. The raft crate would acknowledge them without a comparison.
    fn check_committed(&self, message: &Message) -> Result<(), StepError> {
        let log = &self.raw.raft.raft_log;
        // After a failover, such a member is stranded, and waits to be returned.
        let is_stranded = || {
            self.timeline_start
                .as_ref()
                .is_some_and(|start| start.is_old(log.term(log.committed).unwrap_or(0)))
        };
        if message.term < self.raw.raft.term || oarlock_state::planted("committed_not_compared") {
            return Ok(());
        }
        for (index, leader_term) in named_entries(message).take_while(|(index, _)| *index <= log.committed) {
            // Entries before the log's base have the term zero.
            let own_term = log.term(index).unwrap_or(0);
            if own_term != 0 && own_term != leader_term && !is_stranded() {
                return Err(StepError::Contradiction { index, own_term, leader_term });
            }
        }
        Ok(())
    }
}

/// Returns index and term of the entries that a leader's append or snapshot names, in order.
pub(super) fn named_entries(message: &Message) -> impl Iterator<Item = (u64, u64)> {
    let first = match (message.msg_type(), &message.snapshot) {
        (MessageType::MsgAppend, _) => Some((message.index, message.log_term)),
        (MessageType::MsgSnapshot, Some(snapshot)) => {
            Some((snapshot.get_metadata().index, snapshot.get_metadata().term))
        }
        _ => None,
    };
    first.into_iter().chain(message.entries.iter().map(|entry| (entry.index, entry.term)))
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
