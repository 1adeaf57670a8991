//! Worker of a queue: claims free items, and waits for them.

use super::claim::{Claim, HeldItem};
use super::fallback::KeyWorker;
use super::{OUTCOMES_KEPT, Queue, id};
use crate::client::random_idempotency_key;
use crate::error::Result;
use crate::recipes::common::{retry_temporary_errors, spawn_cleanup, while_alive};
use crate::release_level::RecipeProtocol;
use crate::rpc;
use crate::session::Session;
use crate::shutdown::WorkPermit;
use oarlock_proto::v1;
use std::time::Duration;

/// Pause after a temporary error.
const PAUSE: Duration = Duration::from_millis(200);

/// Worker of a queue. Each task needs its own worker.
pub struct Worker {
    queue: Queue,
    session: Session,
    name: String,
    /// State of the fallback, while that is in use.
    fallback: Option<KeyWorker>,
}

impl Worker {
    pub(super) fn new(queue: Queue, session: Session, name: String) -> Self {
        Self { queue, session, name, fallback: None }
    }

    /// Waits for an item and claims it. Continues to wait while the cluster has no leader. The future can be
    /// dropped at any time: if it has already claimed an item, it releases it.
    ///
    /// # Errors
    /// [`Error::SessionLost`](crate::Error::SessionLost), [`Error::is_shutdown`](crate::Error::is_shutdown), and
    /// rejections by the cluster.
    pub async fn claim(&mut self) -> Result<Claim> {
        let session = self.session.clone();
        let claim = async {
            loop {
                match self.claim_or_wait().await {
                    // After an outage, the claim can succeed before the session is confirmed. The work would have no time.
                    Ok(Some(claim)) => return session.confirmed().await.map(|()| claim),
                    Ok(None) => {}
                    Err(error) if error.is_passing() => tokio::time::sleep(PAUSE).await,
                    Err(error) => return Err(error),
                }
            }
        };
        session.client().inner.lifecycle.unless_stopping(while_alive(&session, claim)).await
    }

    /// Claims an item, if one is free.
    ///
    /// # Errors
    /// Same as for [`claim`](Self::claim).
    pub async fn try_claim(&mut self) -> Result<Option<Claim>> {
        let session = self.session.clone();
        let claim = async {
            match self.fallback_if_needed().await? {
                Some(fallback) => fallback.try_claim().await,
                None => self.claim_now().await,
            }
        };
        session.client().inner.lifecycle.unless_stopping(while_alive(&session, claim)).await
    }

    /// Claims an item. If none is free, waits until one may be, and returns `None`.
    async fn claim_or_wait(&mut self) -> Result<Option<Claim>> {
        if let Some(fallback) = self.fallback_if_needed().await? {
            return fallback.claim_or_wait().await;
        }
        if let Some(claim) = self.claim_now().await? {
            return Ok(Some(claim));
        }

        let client = self.session.client().for_long_polls();
        let wait = |connection: rpc::CallConnection| {
            let path = self.queue.keys.path().to_owned();
            let request = v1::WaitForItemRequest { path, wait_ms: connection.wait_ms() };
            rpc::wait_for_item(connection, request)
        };
        while !client.call(true, wait).await?.ready {}
        Ok(None)
    }

    async fn claim_now(&self) -> Result<Option<Claim>> {
        loop {
            let permit = self.session.client().inner.lifecycle.begin_work()?;
            let idempotency = Some(random_idempotency_key(OUTCOMES_KEPT));
            let request = v1::ClaimItemRequest {
                path: self.queue.keys.path().to_owned(),
                session: self.session.id(),
                mark: id::mark(&self.name),
                attempts: self.queue.attempts,
                options: Some(v1::WriteOptions { idempotency, ..Default::default() }),
                abandon: false,
            };

            // The claim may exist from here on, until the outcome is known.
            let mut pending =
                PendingItemClaim { session: &self.session, request: &request, permit: Some(permit) };
            let outcome = send_claim(&self.session, &request).await;
            let is_known = outcome.as_ref().err().is_none_or(|error| error.had_no_effect());
            let permit = pending.permit.take_if(|_| is_known);
            let response = outcome.map_err(|error| self.session.lost_if_not_found(error))?;

            if let Some((item, permit)) = response.item.zip(permit) {
                let protocol = RecipeProtocol::Calls;
                let held =
                    HeldItem { queue: self.queue.clone(), session: self.session.clone(), item, protocol };
                return Ok(Some(Claim::new(held, permit)));
            }
            if !response.contended {
                return Ok(None);
            }
        }
    }

    async fn fallback_if_needed(&mut self) -> Result<Option<&mut KeyWorker>> {
        match self.session.client().recipe_protocol().await? {
            RecipeProtocol::Calls => self.fallback = None,
            RecipeProtocol::Fallback if self.fallback.is_some() => {}
            RecipeProtocol::Fallback => {
                self.fallback =
                    Some(KeyWorker::new(self.queue.clone(), self.session.clone(), self.name.clone()));
            }
        }
        Ok(self.fallback.as_mut())
    }
}

async fn send_claim(session: &Session, request: &v1::ClaimItemRequest) -> Result<v1::ClaimItemResponse> {
    let send = |connection, not_after_ms| {
        let mut request = request.clone();
        request.options.get_or_insert_default().not_after_ms = not_after_ms;
        rpc::claim_item(connection, request)
    };
    session.client().named_write(true, send, |response| response.header.as_ref()).await
}

/// Call of `Claim` whose outcome is not known. Dropping it with its permit gives the call up, and releases its item.
struct PendingItemClaim<'w> {
    session: &'w Session,
    request: &'w v1::ClaimItemRequest,
    permit: Option<WorkPermit>,
}

impl Drop for PendingItemClaim<'_> {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else { return };
        let session = self.session.clone();
        let request = v1::ClaimItemRequest { abandon: true, ..self.request.clone() };
        spawn_cleanup(async move {
            // If this fails, the session's end releases the item.
            let _ = while_alive(&session, retry_temporary_errors(|| send_claim(&session, &request))).await;
            drop(permit);
        });
    }
}
