//! Claimed item of a queue, and the ways to finish it.

use super::{OUTCOMES_KEPT, Queue, fallback};
use crate::client::random_idempotency_key;
use crate::error::{Error, Result};
use crate::milliseconds::whole_ms;
use crate::recipes::common::{retry_temporary_errors, spawn_cleanup, while_alive};
use crate::release_level::RecipeProtocol;
use crate::rpc;
use crate::session::Session;
use crate::shutdown::WorkPermit;
use crate::types::Token;
use bytes::Bytes;
use oarlock_proto::v1;
use oarlock_proto::v1::finish_item_request::{Complete, Fail, How, Reject};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Maximum length of a stored reason, in bytes.
const REASON_BYTES_MAX: usize = 4096;

/// Claimed item. Dropping it releases the item, and the attempt does not count.
pub struct Claim {
    held: HeldItem,
    /// `None` from the moment at which the claim is being finished.
    permit: Mutex<Option<WorkPermit>>,
}

/// Item that a session has claimed.
#[derive(Clone)]
pub(super) struct HeldItem {
    pub(super) queue: Queue,
    pub(super) session: Session,
    pub(super) item: v1::ClaimedItem,
    pub(super) protocol: RecipeProtocol,
}

/// Result of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The item will be tried again.
    Again,
    /// The item has no attempts left and was set aside.
    Dead,
}

impl Claim {
    pub(super) fn new(held: HeldItem, permit: WorkPermit) -> Self {
        Self { held, permit: Mutex::new(Some(permit)) }
    }

    /// Returns the id of the item.
    pub fn id(&self) -> &str {
        &self.held.item.id
    }

    /// Returns the content of the item.
    pub fn payload(&self) -> &Bytes {
        &self.held.item.payload
    }

    /// Returns the revision at which the item was put. Together with the [id](Self::id), it identifies the item for
    /// ever: after the cluster was restored from a backup, ids are used again, but revisions are not.
    pub fn put_at(&self) -> u64 {
        self.held.item.put_revision
    }

    /// Returns the number of this attempt, from 1.
    pub fn attempt(&self) -> u64 {
        self.held.item.attempt.into()
    }

    /// Returns the key of the claim. Its create revision is the claim's fencing token.
    pub fn key(&self) -> String {
        String::from_utf8_lossy(&self.held.item.claim_key).into_owned()
    }

    /// Returns the fencing token. When the claim has ended, writes that the token guards are refused, and so are
    /// requests to resources that check the token.
    pub fn token(&self) -> Token {
        self.held.token()
    }

    /// Returns how long the claim is valid without another confirmation by the cluster.
    pub fn valid_for(&self) -> Duration {
        self.held.session.valid_for()
    }

    /// Completes with the cause when the claim is lost with its session.
    pub fn lost(&self) -> impl Future<Output = Option<String>> + Send + 'static {
        self.held.session.lost()
    }

    /// Completes when the client [shuts down](crate::Client::shutdown_within). It waits until the item is finished.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.held.session.client().stopping()
    }

    /// Completes the item, which removes it.
    ///
    /// # Errors
    /// [`Error::is_fenced`] if the claim has ended: another worker has the item, or has completed it.
    pub async fn complete(self) -> Result<()> {
        self.complete_with([]).await
    }

    /// Completes the item, and executes these operations in the same transaction.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete). Also returns the errors of the operations. After an error other than a
    /// rejection, the transaction may have happened; in that case, the item is completed.
    pub async fn complete_with(self, ops: impl IntoIterator<Item = v1::Op>) -> Result<()> {
        self.finish(How::Complete(Complete { ops: ops.into_iter().collect() })).await.map(drop)
    }

    /// Ends a failed attempt. The item is tried again, or set aside if it has no attempts left.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete).
    pub async fn fail(self, reason: &str) -> Result<Fate> {
        self.fail_for(reason, Duration::ZERO).await
    }

    /// Ends a failed attempt like [`fail`](Self::fail), but the item is not tried again before `pause` has passed. It
    /// keeps its position in the queue.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete).
    pub async fn fail_for(self, reason: &str, pause: Duration) -> Result<Fate> {
        self.finish(self.failure(reason, pause)).await
    }

    /// Returns the item as if it had not been claimed, for example before a shutdown.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete).
    pub async fn release(self) -> Result<()> {
        self.finish(How::Release(true)).await.map(drop)
    }

    /// Sets the item aside at once, even if it has attempts left.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete).
    pub async fn reject(self, reason: &str) -> Result<()> {
        self.finish(How::Reject(Reject { reason: cut(reason) })).await.map(drop)
    }

    pub(super) fn failure(&self, reason: &str, pause: Duration) -> How {
        How::Fail(Fail { reason: cut(reason), pause_ms: whole_ms(pause), attempts: self.held.queue.attempts })
    }

    /// Ends the claim. That goes on after the client's deadline, or work that is done would be repeated after an outage.
    pub(super) async fn finish(&self, how: How) -> Result<Fate> {
        let held = self.held.clone();
        let permit = self.take_permit();
        let finishing = tokio::spawn(async move {
            let outcome = held.finish(how).await;
            // A fenced claim has ended. After any other rejection it still exists.
            if outcome.as_ref().is_err_and(|error| error.had_no_effect() && !error.is_fenced()) {
                let _ = held.finish(How::Release(true)).await;
            }
            drop(permit);
            outcome
        });

        let deadline = self.held.session.deadline();
        let finished = tokio::time::timeout(deadline, finishing).await.ok().and_then(|joined| joined.ok());
        finished.unwrap_or_else(|| {
            Err(Error::Unknown {
                message: format!("no answer within {deadline:?}; the client goes on trying"),
            })
        })
    }

    fn take_permit(&self) -> Option<WorkPermit> {
        self.permit.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let Some(permit) = self.take_permit() else { return };
        let held = self.held.clone();
        spawn_cleanup(async move {
            // If this fails, the session's end releases the item.
            let _ = held.finish(How::Release(true)).await;
            drop(permit);
        });
    }
}

impl HeldItem {
    pub(super) fn token(&self) -> Token {
        Token::of_key(self.item.claim_key.clone(), self.item.token)
    }

    /// Sends the end of the claim, until there is an answer or the session is lost.
    async fn finish(&self, how: How) -> Result<Fate> {
        if self.protocol == RecipeProtocol::Fallback {
            return fallback::finish(self, how).await;
        }

        let idempotency = Some(random_idempotency_key(OUTCOMES_KEPT));
        let send = |connection, not_after_ms| {
            let options =
                v1::WriteOptions { idempotency: idempotency.clone(), not_after_ms, ..Default::default() };
            let request = v1::FinishItemRequest {
                path: self.queue.keys.path().to_owned(),
                id: self.item.id.clone(),
                token: self.item.token,
                how: Some(how.clone()),
                options: Some(options),
            };
            rpc::finish_item(connection, request)
        };
        let write = || self.session.client().named_write(true, &send, |response| response.header.as_ref());
        let response = while_alive(&self.session, retry_temporary_errors(write)).await?;
        Ok(if response.dead { Fate::Dead } else { Fate::Again })
    }
}

pub(super) fn cut(reason: &str) -> String {
    let mut end = reason.len().min(REASON_BYTES_MAX);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    reason[..end].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_reasons_are_cut_between_characters() {
        assert_eq!(cut("short"), "short");
        let long = "ü".repeat(REASON_BYTES_MAX);
        assert_eq!(cut(&format!("x{long}")).len(), REASON_BYTES_MAX - 1);
    }
}
