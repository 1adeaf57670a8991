//! Operations on shard pools.

use crate::ids::{Revision, SessionId};
use crate::level::Gate;
use bytes::Bytes;

/// Shards of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardSet {
    /// A fixed number of slots, from 1 to [`POOL_SHARDS_MAX`](crate::limits::POOL_SHARDS_MAX). Their names are the
    /// decimal numbers from 0.
    Slots(u32),
    /// Named shards that [`PoolOp::AddShards`] adds and [`PoolOp::RemoveShards`] removes.
    Named,
}

/// Distribution of a shard's copies over zones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ZoneSpread {
    /// Ignore zones.
    #[default]
    Ignore,
    /// Use different zones if possible.
    Prefer,
    /// Use different zones, and keep fewer copies if there are too few zones.
    Require,
}

/// Rules for the placement of shards. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolPolicy {
    /// Number of secondaries of each shard, up to [`SECONDARIES_MAX`](crate::limits::SECONDARIES_MAX).
    pub secondaries: u32,
    /// Distribution of copies over zones.
    pub spread: ZoneSpread,
    /// Lock delay: time for which the shards of an *expired* session are not granted to another member. With zero, the
    /// pool relies on sessions alone, which expire only after their clients have stopped relying on them.
    pub lock_delay_ms: u64,
    /// Reassign delay: time for which the shards of a member wait for its return, so that a restart moves nothing. A
    /// member that joins again within this time gets its shards back. The reassign delay is at least the lock delay.
    pub reassign_delay_ms: u64,
    /// Time for each phase of a planned move: the target prepares, then the owner releases. A move to a late target is
    /// cancelled. A late owner is reported, and keeps its shard.
    pub handoff_ms: u64,
    /// Maximum number of planned moves at a time. Zero forbids planned moves.
    pub moves_max: u32,
    /// Maximum number of planned moves that may begin within one minute. Grants of shards without an owner do not
    /// count. The default value stands for the number of shards, if that is larger.
    pub moves_per_minute: u32,
    /// Tolerated deviation of a member's load from its fair share, in percent. Shards move for balance only beyond it.
    pub tolerance_percent: u32,
    /// Withhold the shards of an expired session until the member returns or an operator forces them.
    pub sticky: bool,
}

impl PoolPolicy {
    /// Default of [`moves_per_minute`](Self::moves_per_minute).
    pub const MOVES_PER_MINUTE: u32 = 600;
}

impl Default for PoolPolicy {
    fn default() -> Self {
        Self {
            secondaries: 0,
            spread: ZoneSpread::Ignore,
            lock_delay_ms: 0,
            reassign_delay_ms: 0,
            handoff_ms: 30_000,
            moves_max: 16,
            moves_per_minute: Self::MOVES_PER_MINUTE,
            tolerance_percent: 10,
            sticky: false,
        }
    }
}

/// State of a pool member, which decides whether the member gets new shards and keeps those that it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PoolMemberState {
    /// The member accepts shards.
    #[default]
    Active,
    /// The member accepts no new shards, and keeps those that it has.
    Cordoned,
    /// The member accepts no new shards, and those that it has are moved away.
    Draining,
}

/// A request of an instance to join a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolJoin {
    /// Name of the instance, the same after a restart: up to [`NAME_BYTES_MAX`](crate::limits::NAME_BYTES_MAX) bytes,
    /// without zero bytes.
    pub instance: Bytes,
    /// Session of the instance. The membership ends with the session.
    pub session: SessionId,
    /// Zone: the failure domain; may be empty.
    pub zone: String,
    /// Capacity in relation to other members; at least 1.
    pub capacity: u32,
    /// Address at which clients reach the instance. Routing tables contain it.
    pub address: String,
    /// Metadata that others can read.
    pub metadata: Bytes,
}

/// A shard, identified by the epoch of its owner's grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardToken {
    /// The shard.
    pub shard: Bytes,
    /// Epoch of the grant. The operation is rejected if it is not current.
    pub epoch: Revision,
}

/// A step of a plan. Each step is checked on its own. If one is rejected, the whole plan is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanStep {
    /// Grant a primary that has no owner.
    Grant {
        /// The shard.
        shard: Bytes,
        /// Name of the member.
        to: Bytes,
    },
    /// Begin a planned move of a primary.
    Move {
        /// The shard.
        shard: Bytes,
        /// Name of the target.
        to: Bytes,
    },
    /// Cancel a planned move. The owner keeps the shard.
    CancelMove {
        /// The shard.
        shard: Bytes,
    },
    /// Add a secondary.
    AddSecondary {
        /// The shard.
        shard: Bytes,
        /// Name of the member that must keep the copy.
        to: Bytes,
    },
    /// Drop a secondary.
    DropSecondary {
        /// The shard.
        shard: Bytes,
        /// Name of the member that keeps the copy.
        from: Bytes,
    },
}

/// An operation on a shard pool. Each is one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PoolOp {
    /// Create a pool. Rejected if a pool of that name exists, unless its shards and policy are the same.
    Create {
        /// Name of the pool.
        pool: Bytes,
        /// Shards of the pool.
        shards: ShardSet,
        /// Policy of the pool.
        policy: PoolPolicy,
    },
    /// Replace the policy.
    SetPolicy {
        /// The pool.
        pool: Bytes,
        /// The new policy.
        policy: PoolPolicy,
    },
    /// Delete a pool. Without `force` it must not have members.
    Delete {
        /// The pool.
        pool: Bytes,
        /// Delete the pool even if it has members, and take the shards away from their owners.
        force: bool,
    },
    /// Add named shards. Existing shards are skipped, and a retired shard is restored.
    AddShards {
        /// The pool.
        pool: Bytes,
        /// Names and weights of the shards.
        shards: Vec<(Bytes, u32)>,
    },
    /// Remove named shards. Shards with an owner are removed when their owner releases them, and others at once.
    RemoveShards {
        /// The pool.
        pool: Bytes,
        /// Names of the shards. Unknown ones are skipped.
        shards: Vec<Bytes>,
    },
    /// Join a pool, or change the data of a member. A member that is away returns. Rejected if the instance is a member
    /// under another live session.
    Join {
        /// The pool.
        pool: Bytes,
        /// The instance and its data.
        join: PoolJoin,
    },
    /// Leave a pool. All shards of the instance are released.
    Leave {
        /// The pool.
        pool: Bytes,
        /// Name of the instance.
        instance: Bytes,
        /// Session of the instance.
        session: SessionId,
    },
    /// Drain an instance until its session ends. Then it has its former state again.
    Depart {
        /// The pool.
        pool: Bytes,
        /// Name of the instance.
        instance: Bytes,
        /// Session of the instance.
        session: SessionId,
    },
    /// Report that an instance is ready to own shards that are moving to it, or to serve as their secondary. Shards for
    /// which this is no longer expected are skipped.
    Ready {
        /// The pool.
        pool: Bytes,
        /// Name of the instance.
        instance: Bytes,
        /// Session of the instance.
        session: SessionId,
        /// The shards.
        shards: Vec<Bytes>,
    },
    /// Release primaries. A primary that is moving to a ready target is granted to that target in the same revision.
    Release {
        /// The pool.
        pool: Bytes,
        /// Name of the instance.
        instance: Bytes,
        /// Session of the instance.
        session: SessionId,
        /// The shards: all of them are released, or none.
        shards: Vec<ShardToken>,
    },
    /// Report the measured load of shards, which replaces their weights.
    Report {
        /// The pool.
        pool: Bytes,
        /// Name of the instance.
        instance: Bytes,
        /// Session of the instance.
        session: SessionId,
        /// Names and loads of shards that the instance owns; a load of zero restores the weight. Other shards are
        /// skipped, and so are loads that differ from the last one by less than a tenth.
        loads: Vec<(Bytes, u32)>,
    },
    /// Set the state of a member. A drain that is written in the member's own session is a [`Depart`](Self::Depart).
    SetMemberState {
        /// The pool.
        pool: Bytes,
        /// Name of the instance.
        instance: Bytes,
        /// New state.
        state: PoolMemberState,
    },
    /// Pin a shard to an instance, or unpin it.
    Pin {
        /// The pool.
        pool: Bytes,
        /// The shard.
        shard: Bytes,
        /// The instance, which need not be a member yet; `None` to unpin.
        to: Option<Bytes>,
    },
    /// Set the weights of shards.
    SetWeights {
        /// The pool.
        pool: Bytes,
        /// Names and weights of the shards. A weight is at least 1.
        weights: Vec<(Bytes, u32)>,
    },
    /// Pause a pool: planned moves do not begin, and withheld shards are not reassigned. Other shards without an owner
    /// are still granted.
    Pause {
        /// The pool.
        pool: Bytes,
        /// Length of the pause in milliseconds from now; zero ends it.
        for_ms: u64,
        /// Reason, for people to read.
        reason: String,
    },
    /// Order a planned move, regardless of balance. For operators. The limits of planned moves do not apply, and a
    /// pause does not prevent it. A shard that is moving to another target is redirected, and a shard without an owner
    /// is granted at once.
    Move {
        /// The pool.
        pool: Bytes,
        /// The shard.
        shard: Bytes,
        /// Name of the target.
        to: Bytes,
    },
    /// Take a primary away at once from its owner, or from the member that it is withheld for. For operators. The
    /// former owner may still work on the shard, but its token is no longer current.
    Force {
        /// The pool.
        pool: Bytes,
        /// The shard.
        shard: Bytes,
    },
    /// Execute a plan that was computed outside of the state machine.
    Assign {
        /// The pool.
        pool: Bytes,
        /// [`PoolState::changed`](super::PoolState::changed) of the state for which the plan was made.
        basis: Revision,
        /// Steps of the plan, in order.
        steps: Vec<PlanStep>,
    },
    /// End the delays that are over at the time of the entry, up to a limit: of withheld primaries, absent members,
    /// late targets and pauses. The leader proposes this at the time that
    /// [`PoolQuery::NextDue`](super::PoolQuery::NextDue) returns.
    Elapse,
}

impl PoolOp {
    /// Gate that must be open before this operation may be proposed.
    pub fn gate(&self) -> Option<Gate> {
        matches!(self, Self::Depart { .. }).then_some(Gate::Departures)
    }

    /// Returns whether the operation does nothing but release what its caller holds.
    pub fn only_releases(&self) -> bool {
        matches!(self, Self::Release { .. } | Self::Leave { .. })
    }

    /// Returns the pool and the number of shards, for an operation with a list of shards.
    pub fn listed_shards(&self) -> Option<(&Bytes, usize)> {
        match self {
            Self::AddShards { pool, shards: list }
            | Self::Report { pool, loads: list, .. }
            | Self::SetWeights { pool, weights: list } => Some((pool, list.len())),
            Self::RemoveShards { pool, shards } | Self::Ready { pool, shards, .. } => {
                Some((pool, shards.len()))
            }
            Self::Release { pool, shards, .. } => Some((pool, shards.len())),
            Self::Assign { pool, steps, .. } => Some((pool, steps.len())),
            _ => None,
        }
    }

    /// Returns whether the operation is accepted although the disk is nearly full.
    pub fn is_allowed_when_full(&self) -> bool {
        match self {
            Self::Create { .. } | Self::AddShards { .. } | Self::Join { .. } | Self::Report { .. } => false,
            // Members must always be able to release shards, and other members to take them over.
            Self::SetPolicy { .. }
            | Self::Delete { .. }
            | Self::RemoveShards { .. }
            | Self::Leave { .. }
            | Self::Depart { .. }
            | Self::Ready { .. }
            | Self::Release { .. }
            | Self::SetMemberState { .. }
            | Self::Pin { .. }
            | Self::SetWeights { .. }
            | Self::Pause { .. }
            | Self::Move { .. }
            | Self::Force { .. }
            | Self::Assign { .. }
            | Self::Elapse => true,
        }
    }
}
