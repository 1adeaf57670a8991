//! A held lock.

use super::claim::{Claim, LossCause, Lost, RevocationRequest};
use super::claim_status::{ClaimPhase, ClaimStatus};
use super::claim_task::ClaimHandle;
use crate::error::{Error, Result};
use crate::milliseconds::whole_ms;
use crate::session::SessionValidity;
use crate::shutdown::WorkPermit;
use crate::types::Token;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use oarlock_proto::v1::{self, object_op::Op};
use std::future::Future;
use std::time::Duration;

/// Held lock, several locks held together, or a share of a semaphore. Dropping it releases the lock in the background;
/// [`release`](Self::release) waits for that and reports errors.
#[must_use = "dropping it releases it"]
#[derive(Debug)]
pub struct Hold {
    pub(super) handle: ClaimHandle,
    /// The number of this grant among the grants of the claim.
    pub(super) grant: u64,
    /// The tokens of this grant.
    pub(super) granted: Vec<Token>,
    /// The number of lapses of the session's validity before this grant.
    pub(super) lapses: u64,
    /// `None` if a shutdown waits for something else than for this value to be dropped.
    pub(crate) permit: Option<WorkPermit>,
}

impl Hold {
    /// Returns the claim that holds the lock.
    pub fn claim(&self) -> Claim {
        self.handle.claim
    }

    /// Returns the fencing token, for a resource outside of the cluster that remembers the highest token it has seen.
    /// For several locks, this is the token of the first one by name; all of them have the same revision.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the lock was lost, or its validity has ended. That is final even if the session is
    /// confirmed again: release the lock, and acquire it again. Only a failover gives the holder a new token.
    pub fn token(&self) -> Result<Token> {
        if let Some(lost) = self.loss() {
            return Err(self.not_held(&lost));
        }
        Ok(self.guard())
    }

    /// Returns the fencing token as a guard for a write: the write is rejected if the lock was lost before it. Unlike
    /// [`token`](Self::token), this also works after the validity has ended, because the log decides.
    pub fn guard(&self) -> Token {
        let first = self.guards().into_iter().next();
        first.unwrap_or_else(|| Token::of_lock(Bytes::new(), u64::MAX))
    }

    /// Returns the tokens of all held locks, ordered by name, each as a guard for a write.
    pub fn guards(&self) -> Vec<Token> {
        let status = self.handle.status.borrow();
        if status.grants == self.grant { status.tokens.clone() } else { self.granted.clone() }
    }

    /// Returns how long the holder may still act. The time counts from when the session's last confirmed keep-alive was
    /// sent. Zero if the lock was lost.
    pub fn valid_for(&self) -> Duration {
        match self.loss() {
            Some(_) => Duration::ZERO,
            None => self.handle.session.valid_for(),
        }
    }

    /// Completes with the cause when the lock is lost, or when its validity ends because the session was not confirmed.
    /// A session in jeopardy alone does not complete this future.
    ///
    /// A failover to another [site](crate::site) completes it with [`LossCause::Unconfirmed`], because work that uses
    /// the old token must stop. After the failover's pause, [`token`](Self::token) returns the new one.
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + 'static {
        let mut status = self.handle.status.subscribe();
        let mut validity = self.handle.session.validity();
        let grant = self.grant;
        let lapses = self.lapses;
        let renewals = status.borrow().renewals;
        async move {
            loop {
                let current = validity.borrow_and_update().clone();
                if let Some(lost) = loss(&status.borrow_and_update(), &current, grant, lapses) {
                    return lost;
                }
                if status.borrow().renewals != renewals {
                    return Lost::of(LossCause::Unconfirmed);
                }
                let until = current.end.instant();
                tokio::select! {
                    changed = status.changed() => if changed.is_err() {
                        return Lost::of(LossCause::Released); // the handle was dropped
                    },
                    changed = validity.changed() => if changed.is_err() {
                        // The session is over. The claim's task reports the cause a moment later.
                        let _ = tokio::time::timeout_at(until, status.changed()).await;
                    },
                    () = tokio::time::sleep_until(until) => {}
                }
            }
        }
    }

    /// Completes when the holder should finish and release the lock, because the client
    /// [shuts down](crate::Client::shutdown_within). The lock stays valid meanwhile.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.handle.session.client().stopping()
    }

    /// Returns the servers' refusal to let this client watch the lock, if the lock was lost because of it. A holder needs
    /// the permissions to read and to write.
    pub fn refusal(&self) -> Option<Error> {
        let ClaimPhase::Rejected(refusal) = &self.handle.status.borrow().phase else { return None };
        Some(refusal.clone())
    }

    /// Returns a stream of requests to release the lock, beginning with the latest one since the grant.
    pub fn revocation_requested(&self) -> impl Stream<Item = RevocationRequest> + Send + Unpin + 'static {
        let status = tokio_stream::wrappers::WatchStream::new(self.handle.status.subscribe());
        let mut delivered = 0;
        status.filter_map(move |status| {
            let (count, request) = status.revocation;
            let is_news = count > delivered;
            delivered = count;
            futures::future::ready(request.filter(|_| is_news))
        })
    }

    /// Releases the lock. This is safe after a loss: if another session holds the lock by now, nothing happens.
    ///
    /// # Errors
    /// [`Error::Rejected`] with [`NOT_HELD`](v1::object_refusal::Reason::NotHeld) if the lock was lost before. After
    /// any other error, the client continues to release the lock in the background.
    pub async fn release(self) -> Result<()> {
        let request = v1::ReleaseRequest { holds: self.holds(), options: None };
        self.write(Op::Release(request)).await?;
        self.handle.status.send_modify(|status| {
            if status.loss_of(self.grant).is_none() {
                status.lost = Some((self.grant, Lost::of(LossCause::Released)));
            }
        });
        self.handle.forget();
        Ok(())
    }

    /// Turns a write lock into a read lock, without letting another writer in between.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the lock is lost, or is not a read/write lock.
    pub async fn downgrade(&self) -> Result<()> {
        let request = v1::DowngradeRequest { held: Some(self.single()?), options: None };
        self.write(Op::Downgrade(request)).await.map(drop)
    }

    /// Turns a read lock into a write lock, if there are no other readers. The new token is higher than the
    /// old one.
    ///
    /// # Errors
    /// [`Error::Rejected`] with [`NOT_ALONE`](v1::object_refusal::Reason::NotAlone) if there are other
    /// readers; also if the lock is lost, or is not a read/write lock.
    pub async fn upgrade(&self) -> Result<()> {
        use v1::object_result::Result as Kind;
        let request = v1::UpgradeRequest { held: Some(self.single()?), options: None };
        let response = self.write(Op::Upgrade(request)).await?;
        let Some(Kind::Granted(granted)) = response.result.and_then(|result| result.result) else {
            return Ok(());
        };
        // The event with the new token may still be on its way.
        let has = |status: &ClaimStatus| status.tokens.iter().any(|token| token.revision >= granted.token);
        let mut status = self.handle.status.subscribe();
        let updated = status.wait_for(|status| has(status) || status.loss_of(self.grant).is_some());
        let _ = tokio::time::timeout(self.handle.session.deadline(), updated).await;
        Ok(())
    }

    /// Changes the lock delay: the time for which the lock is not granted to others after this session has expired.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the lock is lost, or the delay is longer than an hour.
    pub async fn set_lock_delay(&self, delay: Duration) -> Result<()> {
        let lock_delay_ms = whole_ms(delay);
        for held in self.holds() {
            let request = v1::SetLockDelayRequest { held: Some(held), lock_delay_ms, options: None };
            self.write(Op::SetLockDelay(request)).await?;
        }
        Ok(())
    }

    /// Changes the holder's metadata, which other clients can read.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the lock is lost.
    pub async fn set_metadata(&self, metadata: impl Into<Bytes>) -> Result<()> {
        let metadata = metadata.into();
        for held in self.holds() {
            let request = v1::ProclaimRequest { held: Some(held), metadata: metadata.clone(), options: None };
            self.write(Op::Proclaim(request)).await?;
        }
        Ok(())
    }

    /// Returns the reason why the lock was lost, if it was.
    fn loss(&self) -> Option<Lost> {
        let validity = self.handle.session.validity();
        let validity = validity.borrow();
        let lost = loss(&self.handle.status.borrow(), &validity, self.grant, self.lapses);
        // The claim's task learns of the session's loss a moment later.
        lost.or_else(|| validity.is_over().then(|| Lost::of(LossCause::Expired)))
    }

    fn not_held(&self, lost: &Lost) -> Error {
        let cause = self.refusal().map_or_else(|| lost.to_string(), |refusal| refusal.to_string());
        Error::NotHeld { what: format!("claim {}", self.claim()), cause }
    }

    pub(crate) fn holds(&self) -> Vec<v1::Held> {
        let held = |token: Token| v1::Held {
            name: token.scope.name().clone(),
            claim: Some(self.claim().into()),
            token: token.revision,
        };
        self.guards().into_iter().map(held).collect()
    }

    /// Returns the lock if this hold has exactly one.
    pub(crate) fn single(&self) -> Result<v1::Held> {
        let mut holds = self.holds();
        match (holds.pop(), holds.is_empty()) {
            (Some(only), true) => Ok(only),
            (Some(_), false) => Err(Error::Invalid {
                message: "several locks are held together; this is for a single one".into(),
            }),
            (None, _) => {
                let lost = self.loss().unwrap_or_else(|| Lost::of(LossCause::Unobserved));
                Err(self.not_held(&lost))
            }
        }
    }

    pub(crate) async fn write(&self, op: Op) -> Result<v1::ObjectResponse> {
        self.handle.session.send_lock_op(op, Vec::new(), false).await
    }
}

/// Returns the reason why a grant is lost, if it is. `lapses` is the number of the session's lapses before the grant.
fn loss(status: &ClaimStatus, validity: &SessionValidity, grant: u64, lapses: u64) -> Option<Lost> {
    if let Some(lost) = status.loss_of(grant) {
        return Some(lost.clone());
    }
    if validity.is_closed {
        return Some(Lost::of(LossCause::Closed));
    }
    let token = status.tokens.first().map_or(0, |token| token.revision);
    validity.has_lapsed_since(lapses, token).then(|| Lost::of(LossCause::Unconfirmed))
}
