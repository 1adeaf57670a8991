//! Shards that a member currently owns, and their fencing tokens.

use crate::error::{Error, Result};
use crate::session::SessionValidity;
use crate::types::Token;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::time::Duration;
use tokio::sync::watch;

/// Shards that a member currently owns. Cheap to clone; all clones show the same shards.
#[derive(Clone, Debug)]
pub struct Owned {
    pool: Bytes,
    inner: Arc<RwLock<OwnedInner>>,
}

#[derive(Debug)]
struct OwnedInner {
    epochs: BTreeMap<Bytes, u64>,
    validity: watch::Receiver<SessionValidity>,
}

impl Owned {
    pub(super) fn new(pool: Bytes, validity: watch::Receiver<SessionValidity>) -> Self {
        Self { pool, inner: Arc::new(RwLock::new(OwnedInner { epochs: BTreeMap::new(), validity })) }
    }

    /// Returns the fencing token of a shard, if the member may act on the shard.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the member does not own the shard, or if its session was not confirmed for so
    /// long that another member may own the shard by now.
    pub fn token(&self, shard: impl AsRef<[u8]>) -> Result<Token> {
        let shard = shard.as_ref();
        let inner = self.read();
        let what = || {
            let (shard, pool) = (String::from_utf8_lossy(shard), String::from_utf8_lossy(&self.pool));
            format!("shard {shard:?} of pool {pool:?}")
        };
        let Some((shard, epoch)) = inner.epochs.get_key_value(shard) else {
            return Err(Error::NotHeld { what: what(), cause: "this member does not own it".into() });
        };
        if inner.valid_for().is_zero() {
            let cause = "the session was not confirmed in time".into();
            return Err(Error::NotHeld { what: what(), cause });
        }
        Ok(Token::of_shard(self.pool.clone(), shard.clone(), *epoch))
    }

    /// Returns whether the member may act on a shard.
    pub fn contains(&self, shard: impl AsRef<[u8]>) -> bool {
        let inner = self.read();
        inner.epochs.contains_key(shard.as_ref()) && !inner.valid_for().is_zero()
    }

    /// Returns the shards that the member may act on, ordered by name. Empty if its session is not valid any more.
    pub fn shards(&self) -> Vec<Bytes> {
        let inner = self.read();
        if inner.valid_for().is_zero() {
            return Vec::new();
        }
        inner.epochs.keys().cloned().collect()
    }

    /// Returns the number of shards that the member may act on.
    pub fn len(&self) -> usize {
        let inner = self.read();
        if inner.valid_for().is_zero() { 0 } else { inner.epochs.len() }
    }

    /// Returns whether there is no shard that the member may act on.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns how long the member may act without another confirmation by the cluster.
    pub fn valid_for(&self) -> Duration {
        self.read().valid_for()
    }

    /// Replaces the set of owned shards.
    pub(super) fn set(&self, epochs: BTreeMap<Bytes, u64>) {
        self.write().epochs = epochs;
    }

    /// Switches to the validity of another session.
    pub(super) fn use_session(&self, validity: watch::Receiver<SessionValidity>) {
        self.write().validity = validity;
    }

    fn read(&self) -> RwLockReadGuard<'_, OwnedInner> {
        // No code panics while holding the lock, so a poisoned lock still protects complete data.
        self.inner.read().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn write(&self) -> std::sync::RwLockWriteGuard<'_, OwnedInner> {
        self.inner.write().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl OwnedInner {
    fn valid_for(&self) -> Duration {
        self.validity.borrow().time_left()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::{BootInstant, SessionState};

    #[tokio::test(start_paused = true)]
    async fn tokens_end_with_the_validity_and_come_back_with_it() {
        let (sender, validity) =
            watch::channel(SessionValidity::new(BootInstant::now() + Duration::from_secs(300), 0));
        let owned = Owned::new("p".into(), validity);
        owned.set(BTreeMap::from([("a".into(), 5)]));
        assert_eq!(owned.token("a").expect("owned"), Token::of_shard("p", "a", 5));
        assert!(matches!(owned.token("b"), Err(Error::NotHeld { .. })));
        tokio::time::advance(Duration::from_secs(300)).await;
        let error = owned.token("a").expect_err("not valid any more");
        assert!(error.to_string().contains("shard \"a\" of pool \"p\""), "{error}");
        assert!(owned.is_empty() && owned.shards().is_empty() && !owned.contains("a"));
        sender.send_replace(SessionValidity::new(BootInstant::now() + Duration::from_secs(300), 0));
        assert!(owned.contains("a"));
        sender.send_modify(|validity| validity.state = SessionState::Lost { cause: "x".into() });
        assert!(owned.token("a").is_err());
    }
}
