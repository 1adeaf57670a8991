//! Messages from a queue in Oarlock.

use super::source::{Delivery, Source};
use crate::mark::Identity;
use crate::resource::Failure;
use oarlock_client::recipes::queue::{Claim, Queue, Worker};
use oarlock_client::{Client, Error};
use std::time::Duration;

/// Pause before a new session is opened after a failure.
const PAUSE: Duration = Duration::from_millis(200);

/// Consumer of a queue in Oarlock, for one worker. It has its own session, and opens a new one if the session was lost.
pub struct Items {
    client: Client,
    path: String,
    name: String,
    timeout: Duration,
    worker: Option<Worker>,
}

/// Claimed item of a queue.
pub struct Item {
    claim: Claim,
    path: String,
}

impl Items {
    /// Creates a consumer of the queue at a path. The worker's name is only shown to operators.
    pub fn new(client: &Client, path: impl Into<String>, name: impl Into<String>) -> Self {
        // Trimmed as the queue does it, because the path is part of the messages' identity.
        let path = path.into().trim_end_matches('/').to_owned();
        let timeout = Duration::from_secs(10);
        Self { client: client.clone(), path, name: name.into(), timeout, worker: None }
    }

    /// Sets the session's timeout, after which another worker gets the item of a worker that has died. Default: 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    async fn claim(&mut self) -> Result<Claim, Error> {
        let worker = match self.worker.take() {
            Some(worker) => worker,
            None => {
                let session = self.client.session().timeout(self.timeout).open().await?;
                // The inbox counts attempts instead of the queue: only the receipt shows whether an item whose worker
                // died was done.
                let queue = Queue::new(&session, self.path.as_str()).attempts(u32::MAX);
                queue.worker(&session, self.name.as_str())
            }
        };
        let claim = self.worker.insert(worker).claim().await?;
        // An item that a failover has lost is put again with another identity, and would be booked twice.
        self.client.cover_before_acting(claim.put_at()).await?;
        Ok(claim)
    }
}

impl Source for Items {
    type Delivery = Item;

    async fn next(&mut self) -> Result<Item, Failure> {
        loop {
            match self.claim().await {
                Ok(claim) => return Ok(Item { claim, path: self.path.clone() }),
                Err(error) if error.is_passing() => tokio::time::sleep(PAUSE).await,
                Err(Error::SessionLost { .. }) => self.worker = None,
                Err(error) => return Err(failure(error)),
            }
        }
    }
}

impl Delivery for Item {
    fn identity(&self) -> Identity {
        Identity::Id(format!("{}/{}@{}", self.path, self.claim.id(), self.claim.put_at()))
    }

    fn body(&self) -> &[u8] {
        self.claim.payload()
    }

    fn attempt(&self) -> u64 {
        self.claim.attempt()
    }

    async fn acknowledge(self) -> Result<(), Failure> {
        self.claim.complete().await.map_err(failure)
    }

    async fn again(self, reason: &str, pause: Duration) -> Result<(), Failure> {
        self.claim.fail_for(reason, pause).await.map(|_| ()).map_err(failure)
    }

    async fn set_aside(self, reason: &str) -> Result<(), Failure> {
        self.claim.reject(reason).await.map_err(failure)
    }
}

/// Classifies an error: either Oarlock refused, or it could not answer.
pub(crate) fn failure(error: Error) -> Failure {
    let (resource, reason) = ("Oarlock".to_owned(), error.to_string());
    let is_no = error.had_no_effect() && !error.is_passing() && !error.is_fenced();
    // A refusal because there is no space, or because a claim or a leadership was lost, is not about the message.
    let is_elsewhere = matches!(error, Error::NotProposed { .. } | Error::NotHeld { .. });
    if is_no && !is_elsewhere {
        return Failure::Refused { resource, reason };
    }
    Failure::Unreachable { resource, reason }
}
