//! Shard pools as replicated state: the owner of each shard, and the moves of shards between members.
//!
//! A pool has a name, *shards*, *members* and a [`PoolPolicy`](oarlock_types::pool::PoolPolicy). A member is an
//! instance of a program: a stable name, bound to a session. A shard's *primary* is owned by at most one member at a
//! time; its *secondaries* are further members that keep a copy.
//!
//! | a shard's primary is | it becomes | by |
//! | --- | --- | --- |
//! | unassigned | owned | a grant |
//! | owned | moving: preparing | a planned move: the target prepares while the owner continues |
//! | moving: preparing | moving: draining | the target's report that it is ready; the owner is asked to release |
//! | moving: draining | owned by the target | the owner's release, in one revision, without an unowned moment |
//! | owned or moving | withheld | the owner's session *expired*: nobody owns the shard until the delay has passed |
//! | withheld | unassigned | the end of the delay |
//! | owned or moving | unassigned (moving: owned by a ready target) | release, leave, close, or an operator's force |
//!
//! * *Applying an entry only keeps ownership safe*: epoch e+1 is granted only after the owner of e released the shard,
//!   or its session ended and the delay has passed, or an operator forced the shard away. The best distribution is
//!   computed outside of the log by [`placement`], a pure function of [`PoolState`](oarlock_types::pool::PoolState),
//!   and proposed as [`PoolOp::Assign`](oarlock_types::pool::PoolOp::Assign). A plan with an unsafe step is rejected,
//!   and so is one that was made for another state of the pool.
//! * An owner that does not release in time keeps its shard: only its session's end or an operator's
//!   [`PoolOp::Force`](oarlock_types::pool::PoolOp::Force) takes it away. The move is reported as overdue.
//!
//! Requests, replies and events are in `oarlock_types::pool`. Modules in reading order: `layout` and `records` (what is
//! stored), `editor` (all writes), `transfer` (changes of ownership), `plan`, `members`, `execute`, `session_end`,
//! `failover`, `read`, `outcome`, `history`, `check`; and [`placement`].

mod check;
mod editor;
mod execute;
mod failover;
mod history;
mod layout;
mod members;
mod outcome;
pub mod placement;
mod plan;
mod read;
mod records;
mod session_end;
mod transfer;

pub(crate) use check::check;
pub(crate) use execute::execute;
pub(crate) use failover::{delays_of_members, grant_again, sessions_of_members};
pub(crate) use layout::{POOL_SPAN, SHARD_SPAN, all_role_keys, shards as shard_span};
pub(crate) use read::{epoch, exists, next_due, read};
pub(crate) use session_end::{end_session, role_spans_of_session};
