//! Admission of entries on a full disk. The raft crate cannot take back an entry, so its space is reserved first.
//!
//! A leader without room proposes nothing, and a follower without room lags. Both still vote, and confirm reads.

use super::Replica;
use crate::storage::LogRoom;
use raft::eraftpb::{Entry, Message, MessageType};

/// Number of ticks between two attempts to get another segment from a full disk.
const RETRY_TICKS: u64 = 5;

impl Replica {
    /// The disk space that the log has for further entries.
    pub fn log_room(&self) -> LogRoom {
        self.log().room()
    }

    /// Reserves space for new entries of these sizes, which follow those that the next round writes anyway.
    pub(super) fn reserve_log(&mut self, entry_bytes: impl Iterator<Item = usize>) -> bool {
        let log = &mut self.raw.raft.raft_log;
        log.store.log.reserve(&mut log.unstable.entries.iter().map(content_bytes).chain(entry_bytes))
    }

    /// Removes the entries for which the log has no room from a leader's message. Raft tolerates that: the leader could
    /// have sent fewer.
    pub(super) fn cut_to_log_room(&mut self, message: &mut Message) {
        if message.msg_type() != MessageType::MsgAppend {
            return;
        }

        let log = &self.raw.raft.raft_log;
        let known =
            message.entries.iter().take_while(|entry| log.match_term(entry.index, entry.term)).count();
        let new_entries = &message.entries[known..];
        // A new leader confirms no read before its empty entry is committed, so that may use the log's margin.
        let empty = new_entries.iter().take_while(|entry| content_bytes(entry) == 0).count();
        if empty < new_entries.len() && !self.reserve_log(new_entries.iter().map(content_bytes)) {
            message.entries.truncate(known + empty);
        }
    }

    /// Asks the disk for another segment from time to time, if the log lacks one. Must be called at each tick.
    pub(super) fn regain_log_room(&mut self) {
        if self.ticks.is_multiple_of(RETRY_TICKS) && self.log_room() != LogRoom::Ample {
            self.raw.mut_store().log.reserve_segment();
        }
    }
}

fn content_bytes(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len()
}
