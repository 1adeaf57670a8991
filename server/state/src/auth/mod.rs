//! Users, roles and permissions, with the semantics of etcd.
//!
//! A user logs in with a password, which only the API server checks, and has *roles*. A role has *permissions*: each
//! grants reading, writing or both on a key or a range, optionally for one kind of resources only. The role `root`
//! permits everything. The *auth revision* counts changes of users, roles and permissions, and is independent of the
//! revision of the keys, except that it jumps after a loss of history: see `lost_logins`.
//!
//! Every request carries its [`Caller`] into the log, and [`access`] checks it at the position where the request takes
//! effect. So a revoked permission is void for all later entries of the log, no matter which member received the
//! request.
//!
//! Modules in reading order: `records` (stored data), `duty` (built-in roles), `manage` (changes), `coverage` (ranges
//! that permissions cover), `index_cache`, [`access`] (authorization), `explain`, `read`.

pub mod access;
mod coverage;
mod duty;
mod explain;
mod index_cache;
mod lost_logins;
mod manage;
mod portable;
mod read;
mod records;
#[cfg(test)]
mod tests;

pub use access::{AccessibleSessions, RequiredAccess};
pub(crate) use index_cache::PermissionIndexCache;
pub(crate) use lost_logins::{EndedLogins, skip_lost_revisions};
pub(crate) use manage::{execute, forget_key};
pub use portable::PortableUsers;
pub(crate) use read::read;
pub use records::AuthSettings;
pub(crate) use records::check;

use oarlock_types::Caller;

/// User whose idempotency keys and sessions a request uses; `None` while authentication is off.
pub(crate) fn owner<'c>(settings: &AuthSettings, caller: &'c Caller) -> Option<&'c str> {
    if settings.enabled { caller.name() } else { None }
}
