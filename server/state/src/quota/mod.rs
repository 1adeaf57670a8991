//! Quotas: limits for the keys below a prefix, for a subtree of znodes, and for the sessions of a user.
//!
//! | scope | counts |
//! | --- | --- |
//! | a prefix | the keys of the key-value store that begin with it, and the bytes of these keys and their values |
//! | a znode | itself and its descendants as keys, and the bytes of their paths, data and access lists |
//! | a user | the sessions that it opened |
//!
//! Quotas are checked while an entry is applied, equally on every replica: after a command was executed, its additions
//! are compared with the rest of the quota, and a command that added too much is undone. A command that adds nothing is
//! never rejected, so that users above a limit can always delete. A key counts in every quota whose prefix it begins
//! with, and a znode in the quotas of all its ancestors.
//!
//! A new quota has to count the existing records first. The leader proposes one
//! [`QuotaOp::Count`](oarlock_types::quota::QuotaOp::Count) after the other, each of which reads a bounded number of
//! records. Changes made in between count if they are in the part that was read already. Until everything is counted,
//! the quota rejects nothing.
//!
//! The machine keeps all quotas in memory, so that they cost almost nothing while there are none.

mod outcome;
mod quotas;
#[cfg(test)]
mod tests;

pub(crate) use quotas::{Quotas, check, restart_counting};
