//! Errors of a replica. After all of them except [`ReplicaStartError`], [`StepError::LogLost`] and
//! [`StepError::Contradiction`], the replica continues unchanged.

use super::options::{ENTRY_BYTES_MAX, PENDING_READS_MAX};
use crate::storage::StorageError;
use oarlock_types::MemberId;
use oarlock_types::command::MembershipObstacle;
use thiserror::Error;

/// The replica cannot start from the log and state on disk.
#[derive(Debug, Error)]
pub enum ReplicaStartError {
    /// The state is ahead of the log.
    #[error(
        "the state holds everything up to entry {applied}, but the log ends at {last}: entries that this \
         member acknowledged are lost. Move the data directory aside, and run `oarlock member replace NAME`"
    )]
    LogLost {
        /// Last entry whose effects are durable in the state.
        applied: u64,
        /// Last entry in the log.
        last: u64,
    },
    /// The log begins after the first entry that the state needs.
    #[error(
        "the state holds everything up to entry {applied}, but the log begins at {first}: entries between \
         them are missing. Move the data directory aside, and run `oarlock member replace NAME`"
    )]
    Gap {
        /// Last entry whose effects are durable in the state.
        applied: u64,
        /// First entry in the log.
        first: u64,
    },
    /// The log's indexes and terms contradict each other.
    #[error(
        "the log contradicts itself: {what}. Move the data directory aside, and run `oarlock member replace NAME`"
    )]
    Inconsistent {
        /// Description of the contradiction.
        what: String,
    },
    /// An option is out of its range.
    #[error("bad option: {0}")]
    Options(String),
    /// The log cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The replica refused a message from a peer.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum StepError {
    /// The bytes are not a valid Raft message.
    #[error("not a Raft message: {0}")]
    Malformed(String),
    /// The message is for another member, or has no valid sender.
    #[error("message from {from} to {to} reached member {node}; check the peers' addresses")]
    Misdirected {
        /// Sender.
        from: MemberId,
        /// Addressee.
        to: MemberId,
        /// Id of this member.
        node: MemberId,
    },
    /// The message has a type that members of Oarlock never send each other.
    #[error("messages of kind {kind} are not taken from peers")]
    Forbidden {
        /// Number of the message type in the Raft protocol.
        kind: i32,
    },
    /// The message is a snapshot without staged files; see [`Replica::step_staged`](super::Replica::step_staged).
    #[error("a snapshot message came without its files")]
    NotStaged,
    /// The leader has a record that this member acknowledged entries which it no longer has. The member must stop:
    /// its votes and acknowledgements cannot be trusted.
    #[error(
        "the leader knows that this member acknowledged entry {acknowledged}, but its log ends at {last}"
    )]
    LogLost {
        /// Last entry that this member acknowledged, according to the leader.
        acknowledged: u64,
        /// Last entry in the log.
        last: u64,
    },
    /// The leader has another entry in the place of one that this member knows to be committed. The member must stop:
    /// it would serve a history that the others have abandoned.
    #[error(
        "entry {index} is committed with term {own_term} here, and the leader has it with term {leader_term}"
    )]
    Contradiction {
        /// Index of the entry.
        index: u64,
        /// Term of this member's entry.
        own_term: u64,
        /// Term of the leader's entry.
        leader_term: u64,
    },
}

/// Refusal of a proposal. The entry is not in the log, and this call will not put it there.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum NotProposed {
    /// The replica is not the leader. It does not forward the proposal either, because that could duplicate it.
    #[error("this member does not lead; the leader is {}", leader.map_or("unknown".to_string(), |id| id.to_string()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// The leadership is being transferred.
    #[error("leadership is being handed over to member {to}; ask again in a moment")]
    Transferring {
        /// The next leader.
        to: MemberId,
    },
    /// The replica was removed from the cluster.
    #[error("this member was removed from the cluster; ask another one")]
    Removed,
    /// The limit on uncommitted bytes is reached, or the disk has no space for the entry.
    #[error("too many bytes wait to be committed; retry after a pause")]
    Full,
    /// The entry is larger than allowed.
    #[error("the entry has {bytes} bytes, and at most {ENTRY_BYTES_MAX} are allowed; split the request")]
    TooLarge {
        /// Size of the entry.
        bytes: usize,
    },
    /// The membership change is invalid, or would be unsafe now.
    #[error("{reason}")]
    Refused {
        /// Category of the reason, for API error codes.
        obstacle: MembershipObstacle,
        /// The reason, and advice for the operator.
        reason: String,
    },
}

impl NotProposed {
    pub(super) fn refused(reason: impl Into<String>) -> Self {
        Self::refused_because_of(MembershipObstacle::Other, reason)
    }

    pub(super) fn refused_because_of(obstacle: MembershipObstacle, reason: impl Into<String>) -> Self {
        Self::Refused { obstacle, reason: reason.into() }
    }
}

/// Refusal to confirm a read now. The caller can ask the leader, or retry later.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ReadRefused {
    /// The replica is not the leader, and only the leader confirms reads.
    #[error("this member does not lead; the leader is {}", leader.map_or("unknown".to_string(), |id| id.to_string()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// The new leader has not committed an entry of its own term, so it does not know yet which entries are committed
    /// (Raft dissertation, section 6.4).
    #[error("the leader has not committed in its own term yet; retry in a moment")]
    NotYet,
    /// The limit on unconfirmed reads is reached.
    #[error("{PENDING_READS_MAX} reads wait for a quorum already; retry after a pause")]
    TooMany,
}
