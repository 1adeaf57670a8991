//! Commit notices: messages that tell followers the commit index and need no reply.
//!
//! The raft crate announces the commit index in an append message without entries. Each follower replies that it has
//! the entries up to that index, which the leader already knows. For a single write in a cluster of three, two of
//! nine messages were such replies. So the leader marks these messages. A follower replies to a marked message only
//! if its log does not fit, or if it knows a later leader. Programs that do not know the mark reply as usual.
//!
//! If an earlier acknowledgement was lost, this delays it only briefly: after the next heartbeat the leader asks
//! again, without the mark.

use super::Replica;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

/// Context that marks an append message as a commit notice.
const COMMIT_NOTICE: &[u8] = b"note";

impl Replica {
    /// Sends a commit notice to every follower that is in normal replication. The leader is still determining the log
    /// position of the others, so these get an unmarked message and must reply.
    pub(super) fn send_commit_notices(&mut self) {
        let raft = &mut self.raw.raft;
        let before = raft.msgs.len();
        raft.bcast_append();
        let mut sent = raft.msgs.split_off(before);
        for message in sent.iter_mut().filter(|message| is_empty_append(message)) {
            let progress = raft.prs().get(message.to);
            if progress.is_some_and(|progress| progress.state == ProgressState::Replicate) {
                message.context = COMMIT_NOTICE.into();
            }
        }
        raft.msgs.append(&mut sent);
    }

    /// Processes a message. After a commit notice, drops the reply unless it contains news for the leader.
    pub(super) fn step_without_needless_reply(&mut self, message: Message) -> raft::Result<()> {
        let notice_term =
            (is_empty_append(&message) && message.context == COMMIT_NOTICE).then_some(message.term);
        let before = self.raw.raft.msgs.len();
        let stepped = self.raw.step(message);
        if let Some(term) = notice_term {
            let is_needless = |reply: &mut Message| {
                reply.msg_type() == MessageType::MsgAppendResponse && !reply.reject && reply.term == term
            };
            self.raw.raft.msgs.extract_if(before.., is_needless).for_each(drop);
        }
        stepped
    }
}

fn is_empty_append(message: &Message) -> bool {
    message.msg_type() == MessageType::MsgAppend && message.entries.is_empty()
}
