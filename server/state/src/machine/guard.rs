//! Fencing tokens: proofs that the caller still has a lock, a shard or a key.

use crate::kv;
use crate::lock::{self, LockTokenScope};
use crate::pool;
use crate::tree;
use crate::view::View;
use oarlock_types::command::{Guard, Rejection, TokenScope};
use oarlock_types::limits::{self, GUARDS_MAX};

/// Rejects a proposal if one of its tokens is no longer current.
pub(super) fn all(view: &dyn View, guards: &[Guard]) -> Result<(), Rejection> {
    limits::check_limit("number of guards", guards.len(), GUARDS_MAX)?;
    if crate::planted("ignore_guards") {
        return Ok(());
    }
    match guards.iter().find(|guard| !is_current(view, guard)) {
        None => Ok(()),
        Some(Guard { scope, token }) => Err(Rejection::Fenced { scope: scope.clone(), token: *token }),
    }
}

/// Returns true if the token is the revision that granted the lock or shard, or created the key or znode.
pub(super) fn is_current(view: &dyn View, guard: &Guard) -> bool {
    if crate::planted("ignore_lock_guards")
        && matches!(guard.scope, TokenScope::Lock(_) | TokenScope::Election(_))
    {
        return true;
    }
    let created = match &guard.scope {
        TokenScope::Key(key) => kv::head(view, key).map(|record| record.create_revision),
        TokenScope::Node(path) => tree::token(view, path),
        TokenScope::Lock(name) => return lock::is_current(view, LockTokenScope::Lock, name, guard.token),
        TokenScope::Election(name) => {
            return lock::is_current(view, LockTokenScope::Election, name, guard.token);
        }
        TokenScope::Shard { .. } if crate::planted("ignore_shard_guards") => return true,
        TokenScope::Shard { pool, shard } => pool::epoch(view, pool, shard),
    };
    created == Some(guard.token)
}
