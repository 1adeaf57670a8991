//! Operations on locks and elections.

use crate::ids::{Revision, SessionId};
use crate::level::Gate;
use crate::limits::HOLDERS_MAX;
use bytes::Bytes;
use std::fmt;

/// Identity of a claim on a lock. A repeated request with the same claim finds the existing hold or position in the
/// queue, and changes nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockClaim {
    /// Session of the claim. When the session ends, its holds are released, and its waiting claims leave their queues.
    pub session: SessionId,
    /// Number that the client chose within the session. Activities of a client that must exclude each other use
    /// different numbers.
    pub request: u64,
}

impl fmt::Display for LockClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "request {} of session {}", self.request, self.session)
    }
}

/// Kind of a lock. The claim that creates a lock decides its kind, which stays until the lock is empty again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// Lock with a single holder.
    Mutex,
    /// Lock with many readers or one writer.
    ReadWrite,
    /// Lock with several holders, whose weights add up to at most the capacity.
    Semaphore {
        /// Capacity, from 1 to [`CAPACITY_MAX`](crate::limits::CAPACITY_MAX).
        capacity: u64,
    },
    /// Election of one leader among candidates with priorities.
    Election,
}

impl LockKind {
    /// Maximum sum of the weights of all holds.
    pub const fn capacity(self) -> u64 {
        match self {
            Self::Mutex | Self::Election => 1,
            Self::ReadWrite => HOLDERS_MAX,
            Self::Semaphore { capacity } => capacity,
        }
    }

    /// Weight of a hold; `None` if this kind does not have the mode.
    pub const fn weight(self, mode: LockMode) -> Option<u64> {
        match (self, mode) {
            (Self::Mutex | Self::Election | Self::ReadWrite, LockMode::Exclusive) => Some(self.capacity()),
            (Self::ReadWrite, LockMode::Shared) => Some(1),
            (Self::Semaphore { .. }, LockMode::Weight(weight)) => Some(weight),
            (Self::Mutex | Self::Election | Self::ReadWrite, _) | (Self::Semaphore { .. }, _) => None,
        }
    }
}

impl fmt::Display for LockKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mutex => f.write_str("mutex"),
            Self::ReadWrite => f.write_str("read/write lock"),
            Self::Semaphore { capacity } => write!(f, "semaphore of capacity {capacity}"),
            Self::Election => f.write_str("election"),
        }
    }
}

/// Mode of a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// Hold that excludes all others. The only mode of a mutex and an election.
    Exclusive,
    /// Hold that is shared with other readers. Only for read/write locks.
    Shared,
    /// Hold that takes this weight of a semaphore, at least 1.
    Weight(u64),
}

/// A lock to acquire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockSpec {
    /// Name: up to [`NAME_BYTES_MAX`](crate::limits::NAME_BYTES_MAX) bytes, without zero bytes.
    pub name: Bytes,
    /// Kind of the lock. An existing lock must have this kind.
    pub kind: LockKind,
    /// Mode of the hold.
    pub mode: LockMode,
}

/// A request for one lock, for several locks at once, or for the leadership of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquire {
    /// The locks. All of them are granted together. Their order does not matter, and each name may occur only once. An
    /// election must be alone.
    pub locks: Vec<LockSpec>,
    /// Identity of the claim.
    pub claim: LockClaim,
    /// Wait in the queue if the locks cannot be granted at once. Otherwise the request is rejected with
    /// [`Busy`](super::LockRejection::Busy).
    pub wait: bool,
    /// Metadata that others can read; in an election, the value of the candidate.
    pub metadata: Bytes,
    /// Priority in an election: the highest leads. Zero for locks.
    pub priority: u32,
    /// Take over from a leader of lower priority instead of waiting for a vacancy. Only for elections.
    pub preempt: bool,
    /// Lock delay: milliseconds for which no other claim is granted the locks if the session of this claim expires.
    pub lock_delay_ms: u64,
}

/// A hold on a lock, identified by its holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockHold {
    /// Name of the lock.
    pub name: Bytes,
    /// Claim that holds the lock.
    pub claim: LockClaim,
    /// Fencing token of the hold. The operation is rejected if it is not current.
    pub token: Revision,
}

/// An operation on locks or elections. Each is one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockOp {
    /// Request locks or the leadership of an election.
    Acquire(Acquire),
    /// Release locks, or resign from elections: all of them in one revision, or none.
    Release {
        /// The holds; at least one.
        holds: Vec<LockHold>,
    },
    /// Remove a waiting claim from the queue, and from all other queues of the same request. If the claim was granted
    /// already, the operation is rejected, and the rejection contains the token.
    Cancel {
        /// Name of the lock, or of one of the locks of the request.
        name: Bytes,
        /// The waiting claim.
        claim: LockClaim,
    },
    /// Change an exclusive hold into a shared one. The token stays the same.
    Downgrade(LockHold),
    /// Change a shared hold into an exclusive one, if there is no other reader. Creates a new, higher token.
    Upgrade(LockHold),
    /// Ask the holders to release the lock. Changes nothing else.
    RequestRevocation {
        /// Name of the lock.
        name: Bytes,
        /// Name of the requester, for people to read.
        by: String,
        /// Reason, for people to read.
        reason: String,
    },
    /// Revoke a hold whatever its token, end its lock delay, or remove a claim from the queue. For operators.
    Revoke {
        /// Name of the lock.
        name: Bytes,
        /// The claim.
        claim: LockClaim,
    },
    /// Change the [lock delay](Acquire::lock_delay_ms) of a hold.
    SetLockDelay {
        /// The hold.
        held: LockHold,
        /// New lock delay in milliseconds.
        lock_delay_ms: u64,
    },
    /// Change the metadata of a hold; in an election, the value of the leader.
    Proclaim {
        /// The hold.
        held: LockHold,
        /// The new metadata.
        metadata: Bytes,
    },
    /// Hand the leadership over to a chosen candidate. The old leader joins the queue again, behind all candidates of
    /// its own priority.
    Handoff {
        /// The leader's hold.
        held: LockHold,
        /// A waiting candidate.
        to: LockClaim,
    },
    /// End the lock delays that are over at the time of the entry, up to a limit. The leader proposes this at the time
    /// that [`LockQuery::NextDue`](super::LockQuery::NextDue) returns. Without a delay that is over, it changes
    /// nothing.
    Elapse,
}

impl LockOp {
    /// Gate that must be open before this operation may be proposed. There is none so far.
    pub fn gate(&self) -> Option<Gate> {
        None
    }

    /// Returns whether the operation does nothing but release what its caller holds.
    pub fn only_releases(&self) -> bool {
        matches!(self, Self::Release { .. } | Self::Cancel { .. })
    }

    /// Returns whether the operation is accepted although the disk is nearly full.
    pub fn is_allowed_when_full(&self) -> bool {
        match self {
            Self::Acquire(_) | Self::Proclaim { .. } => false,
            // Holders must always be able to release their locks.
            Self::Release { .. }
            | Self::Cancel { .. }
            | Self::Downgrade(_)
            | Self::Upgrade(_)
            | Self::RequestRevocation { .. }
            | Self::Revoke { .. }
            | Self::SetLockDelay { .. }
            | Self::Handoff { .. }
            | Self::Elapse => true,
        }
    }
}
