//! Locks, semaphores and elections as replicated state.
//!
//! A lock has a name, a [kind](oarlock_types::lock::LockKind), *holders* and a *queue*. A
//! [`LockClaim`](oarlock_types::lock::LockClaim) identifies a request for locks: by a session, and by a number that the
//! client chose within the session. All kinds share one mechanism: a lock has a capacity, every hold takes a weight of
//! it, and the queue is served strictly in order.
//!
//! | kind | capacity | a hold takes | order of the queue |
//! | --- | --- | --- | --- |
//! | mutex | 1 | 1 | arrival |
//! | read/write lock | [`HOLDERS_MAX`](oarlock_types::limits::HOLDERS_MAX) | shared 1, exclusive all | arrival |
//! | semaphore | chosen by its creator | its weight | arrival |
//! | election | 1 | 1 | priority, then arrival |
//!
//! * A *token* is the revision of the transaction that granted the hold. No two exclusive holds of a lock have the same
//!   token, and each token is higher than the one before, even if the lock was removed in between.
//! * A *ticket* is the revision in which a claim arrived, and so its position in the order.
//! * *Claims never overtake each other*: the head of the queue is granted as soon as it fits, and no later claim before
//!   it. So a reader does not pass a waiting writer.
//! * *Several locks at once* wait in all their queues under one ticket, hold none meanwhile, and are granted together.
//!   All queues have them in the same order, so such claims cannot deadlock. Locks taken one by one can, and
//!   [`LockQuery::WaitForGraph`](oarlock_types::lock::LockQuery::WaitForGraph) shows it.
//! * When a holder's session *expires* and the hold asked for a delay, the hold stays *withheld* until an entry's stamp
//!   has passed the delay; then the leader proposes [`LockOp::Elapse`](oarlock_types::lock::LockOp::Elapse).
//! * A lock without holders, waiters and withheld holds is removed.
//!
//! Requests, replies and events are in `oarlock_types::lock`. Modules in reading order: `layout` and `records` (what is
//! stored), `store`, `grants` (who gets a lock next), `acquire`, `execute`, `session_end`, `failover`, `read`,
//! `wait_for`, `outcome`, `history`, `check`.

mod acquire;
mod check;
mod execute;
mod failover;
mod grants;
mod history;
mod layout;
mod outcome;
mod planted_bugs;
mod read;
mod records;
mod session_end;
mod store;
mod wait_for;

pub(crate) use check::check;
pub(crate) use execute::execute;
pub(crate) use failover::{delays_of_claims, grant_again, sessions_with_claims};
pub(crate) use layout::{HOLDER_SPAN, LOCK_SPAN, POSITION_SPAN, parse_position, position, positions};
pub(crate) use read::{LockTokenScope, is_current, kind, next_due, read};
pub(crate) use session_end::end_session;
