//! Results of commands.

use super::{ClusterMember, KeyValue, Rejection};
use crate::ids::{Index, Revision, SessionId};
use crate::lock::LockReply;
use crate::pool::PoolReply;
use crate::size::records_bytes;
use crate::tree::TreeReply;
use bytes::Bytes;

/// Result of an executed command: a reply or a rejection.
pub type CommandResult = Result<CommandReply, Rejection>;

/// Reply to a command.
#[derive(Clone, Debug, PartialEq)]
pub struct CommandReply {
    /// Revision of the state after the command. A repeated request gets the revision of its first execution.
    pub revision: Revision,
    /// Index of the log entry.
    pub index: Index,
    /// True if the request was executed before. This reply is the remembered one.
    pub repeated: bool,
    /// True if the remembered reply is that of a different request with the same idempotency key.
    pub key_reused: bool,
    /// Result of the command.
    pub body: ReplyBody,
}

/// Result of a command, by kind of command.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplyBody {
    /// The command has no result of its own.
    Done,
    /// Result of a transaction.
    Txn(TxnReply),
    /// Result of an operation on znodes.
    Tree(TreeReply),
    /// Result of an operation on locks or elections.
    Lock(LockReply),
    /// Result of an operation on shard pools.
    Pool(PoolReply),
    /// A session was opened.
    SessionOpened {
        /// Id of the session.
        session: SessionId,
        /// Timeout in milliseconds, after the limits were applied.
        timeout_ms: u64,
    },
    /// A ZooKeeper client has opened a session, or reattached to one.
    SessionConnected {
        /// Id of the session.
        session: SessionId,
        /// Timeout in milliseconds.
        timeout_ms: u64,
        /// The number that precedes the connection's first write.
        last_sequence: u64,
    },
    /// Sessions expired.
    Expired {
        /// Sessions that ended. Sessions that were touched after the leader's decision did not end.
        ended: Vec<SessionId>,
    },
    /// Members of the cluster after a change.
    Members(Vec<ClusterMember>),
}

impl ReplyBody {
    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::Txn(reply) => reply.content_bytes(),
            Self::Tree(reply) => reply.content_bytes(),
            Self::Lock(reply) => reply.content_bytes(),
            Self::Pool(reply) => reply.content_bytes(),
            Self::Expired { ended } => size_of_val(ended.as_slice()),
            Self::Members(members) => records_bytes(members, ClusterMember::content_bytes),
            Self::Done
            | Self::SessionOpened { session: _, timeout_ms: _ }
            | Self::SessionConnected { session: _, timeout_ms: _, last_sequence: _ } => 0,
        }
    }
}

/// Result of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnReply {
    /// True if all comparisons held.
    pub succeeded: bool,
    /// Results of the executed branch, one per operation. Empty in a remembered reply if they were too large to store.
    pub results: Vec<KvOpReply>,
}

/// Result of an operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum KvOpReply {
    /// Records that were read.
    Range(RangeReply),
    /// A key was set.
    Put {
        /// The previous record, on request.
        previous: Option<KeyValue>,
    },
    /// Keys were deleted.
    Delete {
        /// Number of deleted keys.
        deleted: u64,
        /// The deleted records, on request.
        previous: Vec<KeyValue>,
    },
    /// Result of a nested transaction.
    Txn(TxnReply),
    /// A value was computed.
    Update {
        /// The new value.
        value: Bytes,
    },
    /// A key with the next number was put.
    PutSequential {
        /// The whole key.
        key: Bytes,
    },
}

/// Result of a read of keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeReply {
    /// The records, in the requested order.
    pub records: Vec<KeyValue>,
    /// True if more records follow beyond the limit or the byte budget.
    pub more: bool,
    /// Number of keys in the whole range, if it was requested or is known anyway; otherwise the number of returned
    /// records.
    pub count: u64,
}
