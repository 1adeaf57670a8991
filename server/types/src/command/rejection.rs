//! Rejections of commands and queries.

use super::{FreezeCause, MembershipObstacle, TokenScope, shown};
use crate::auth::{AuthRejection, Denial};
use crate::ids::{MemberId, Revision, SessionId};
use crate::site::Timeline;
use bytes::Bytes;
use thiserror::Error;

/// A rejection by the replicated state. It is the same on every member. Repeating the request does not help unless the
/// state changes.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Rejection {
    /// The key is empty.
    #[error("the key is empty")]
    KeyEmpty,
    /// The size of a key, a value, a transaction or another part of the request exceeds its limit.
    #[error("{what} is {size}{}, and at most {limit} is allowed{}", lower_bound_hint(.what), size_hint(.what))]
    TooLarge {
        /// Description of the size, with its unit.
        what: &'static str,
        /// Actual size.
        size: u64,
        /// Maximum size.
        limit: u64,
    },
    /// A transaction changes the same key twice.
    #[error("key {} is changed twice in one transaction", shown(key))]
    DuplicateKey {
        /// The key.
        key: Bytes,
    },
    /// The operation needs an existing key.
    #[error("key {} does not exist", shown(key))]
    KeyNotFound {
        /// The key.
        key: Bytes,
    },
    /// The operation needs an absent key.
    #[error("key {} exists already", shown(key))]
    KeyExists {
        /// The key.
        key: Bytes,
    },
    /// The current value is not a number, or the result would overflow.
    #[error("value of key {}: {reason}", shown(key))]
    BadValue {
        /// The key.
        key: Bytes,
        /// Description of the problem.
        reason: &'static str,
    },
    /// The revision to read or to compact is compacted already.
    #[error("revision {asked} was compacted; the oldest that can be read is {oldest}{}", timeline_hint(*.asked, *.oldest))]
    Compacted {
        /// Requested revision.
        asked: Revision,
        /// Oldest revision that can be read.
        oldest: Revision,
    },
    /// The revision does not exist yet.
    #[error("revision {asked} is in the future; the current one is {current}")]
    FutureRevision {
        /// Requested revision.
        asked: Revision,
        /// Current revision.
        current: Revision,
    },
    /// The session does not exist, or has ended.
    #[error("session {session} does not exist; it expired or was closed")]
    SessionNotFound {
        /// The session.
        session: SessionId,
    },
    /// The requested session id is in use.
    #[error("session {session} exists already")]
    SessionExists {
        /// The session.
        session: SessionId,
    },
    /// The client has acknowledged the outcome of this write, so it is forgotten.
    #[error("sequence {sequence} was acknowledged up to {acked_up_to}; its outcome is forgotten")]
    StaleSequence {
        /// Sequence number of the write.
        sequence: u64,
        /// Highest acknowledged sequence number of the session.
        acked_up_to: u64,
    },
    /// The session has more unacknowledged writes than its window holds.
    #[error(
        "sequence {sequence} is beyond the window that ends at {window_end}; acknowledge earlier outcomes first"
    )]
    WindowFull {
        /// Sequence number of the write.
        sequence: u64,
        /// Highest sequence number that the window admits.
        window_end: u64,
    },
    /// The fencing token of a guard is not current.
    #[error("token {token} of {scope} is no longer current")]
    Fenced {
        /// Resource that the token was granted for.
        scope: TokenScope,
        /// The token.
        token: Revision,
    },
    /// An operation on znodes was rejected.
    #[error("tree: {0}")]
    Tree(#[from] crate::tree::TreeRejection),
    /// Authentication or authorization rejected the request.
    #[error(transparent)]
    Auth(#[from] AuthRejection),
    /// The user lacks a permission. It is remembered as [`AuthRejection::PermissionDenied`], without the explanation.
    #[error("{0}")]
    Denied(Box<Denial>),
    /// An operation on locks or elections was rejected.
    #[error("{0}")]
    Lock(#[from] crate::lock::LockRejection),
    /// An operation on shard pools was rejected.
    #[error("{0}")]
    Pool(#[from] crate::pool::PoolRejection),
    /// A quota is exceeded, or a change of quotas was rejected.
    #[error(transparent)]
    Quota(#[from] crate::quota::QuotaRejection),
    /// The member does not exist.
    #[error("member {node} does not exist")]
    MemberNotFound {
        /// The member.
        node: MemberId,
    },
    /// A membership change was rejected.
    #[error("membership change refused: {reason}")]
    MembershipRefused {
        /// Reason, for programs.
        obstacle: MembershipObstacle,
        /// Reason and remedy, for people.
        reason: String,
    },
    /// The pause after a failover or a recovery forbids the command. A later retry succeeds.
    #[error(
        "locks, elections, pools and the ends of sessions are paused after a failover or a recovery; nothing was \
         done. Retry after a pause"
    )]
    Paused,
    /// Another site has taken over, so this one accepts no more writes.
    #[error("another site has taken over with timeline {by}; nothing was done. Ask a member of that site")]
    Succeeded {
        /// Timeline of the other site.
        by: Timeline,
    },
    /// The data is frozen.
    #[error("{0}; nothing was done")]
    Frozen(FreezeCause),
    /// A step of the move from etcd was rejected, for this reason.
    #[error("{0}")]
    EtcdMove(String),
    /// The deadline of a write has passed, or is more than a day ahead.
    #[error("the write's deadline has passed, or is too far ahead; this attempt did nothing")]
    DeadlinePassed {
        /// Log time of the rejection, in milliseconds.
        log_ms: u64,
    },
}

/// Returns the end of the message about a compacted revision. Nobody has asked for the compaction of a new timeline.
fn timeline_hint(asked: Revision, oldest: Revision) -> &'static str {
    if Timeline::of(asked) < Timeline::of(oldest) {
        ". A failover or a recovery has begun a new timeline since"
    } else {
        ""
    }
}

/// Marks the size of a reply as a lower bound, because the state stops reading at the limit.
fn lower_bound_hint(what: &str) -> &'static str {
    if what.ends_with("records to return") { " or more" } else { "" }
}

/// Description of the size in [`Rejection::of_memory`].
const WRITE_MEMORY: &str = "bytes of memory that this write needs";
/// Description of the size in [`Rejection::of_full_session`].
const SESSION_MEMORY: &str = "bytes of memory that the end of this session or lease needs";

/// Returns the end of the message about a size: the remedies, if the limit follows from a setting.
fn size_hint(what: &str) -> &'static str {
    match what {
        WRITE_MEMORY => {
            "; nothing was done. Do it in steps with fewer keys, as `oarlock delete` does, or raise the members' \
             --memory-limit-bytes"
        }
        SESSION_MEMORY => {
            "; nothing was done. Spread the keys and locks over more sessions or leases, or raise the members' \
             --memory-limit-bytes"
        }
        _ => "",
    }
}

impl Rejection {
    /// Creates the rejection of a write that needs more memory than allowed. Members give it before the log, so it is
    /// never stored, and the write has not used up its sequence number.
    pub const fn of_memory(bytes: usize, allowance: usize) -> Self {
        Self::TooLarge { what: WRITE_MEMORY, size: bytes as u64, limit: allowance as u64 }
    }

    /// Like [`of_memory`](Self::of_memory), for a write that attaches more to a session whose end needs too much.
    pub const fn of_full_session(bytes: usize, allowance: usize) -> Self {
        Self::TooLarge { what: SESSION_MEMORY, size: bytes as u64, limit: allowance as u64 }
    }

    /// Returns true for a rejection from [`of_memory`](Self::of_memory) or [`of_full_session`](Self::of_full_session).
    pub fn exceeds_memory(&self) -> bool {
        matches!(self, Self::TooLarge { what: WRITE_MEMORY | SESSION_MEMORY, .. })
    }

    /// Returns the reason if authentication or authorization has rejected the request.
    pub const fn auth(&self) -> Option<AuthRejection> {
        match self {
            Self::Auth(reason) => Some(*reason),
            Self::Denied(_) => Some(AuthRejection::PermissionDenied),
            _ => None,
        }
    }

    /// Returns whether the caller has no valid login, or lacks a permission.
    pub const fn lacks_access(&self) -> bool {
        matches!(
            self.auth(),
            Some(AuthRejection::NoToken | AuthRejection::Stale | AuthRejection::PermissionDenied)
        )
    }

    /// Returns whether the state may give this rejection to the repetition of a write that it has executed.
    pub const fn may_hide_outcome(&self) -> bool {
        self.lacks_access()
            || matches!(
                self,
                Self::Paused | Self::Frozen(_) | Self::Succeeded { .. } | Self::DeadlinePassed { .. }
            )
    }
}

/// Matches a [`Rejection`](crate::Rejection). A rejection by a subject is bound to a name and handled by one
/// expression. Each other rejection has its own arm, as in [`match_command`](crate::match_command).
#[macro_export]
macro_rules! match_rejection {
    ($rejection:expr, $error:pat => $answer:expr, { $($others:tt)* }) => {
        match $rejection {
            $crate::Rejection::Tree($error) => $answer,
            $crate::Rejection::Lock($error) => $answer,
            $crate::Rejection::Pool($error) => $answer,
            $crate::Rejection::Quota($error) => $answer,
            $($others)*
        }
    };
}
