//! Consumer of a queue: runs a function for each item, with one session after another.

use super::{Claim, Queue};
use crate::error::{Error, Result};
use crate::session::{Session, SessionBuilder};
use crate::shutdown::as_running_work;
use oarlock_proto::v1::finish_item_request::{Complete, How};
use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// Pause after an error of the cluster.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// Builder of a consumer. Created by [`Queue::consumer`].
#[must_use = "nothing happens until `run` is awaited"]
pub struct QueueConsumer {
    queue: Queue,
    name: String,
    session: SessionBuilder,
    retry_pause: Duration,
}

impl Queue {
    /// Creates a consumer of this queue, which opens its own sessions. The name is only shown to operators.
    pub fn consumer(&self, name: impl Into<String>) -> QueueConsumer {
        let session = self.via.client().session();
        QueueConsumer { queue: self.clone(), name: name.into(), session, retry_pause: Duration::ZERO }
    }
}

impl QueueConsumer {
    /// Sets the timeout of the session, which is the time until another worker gets the item after a crash.
    /// Default: 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.session = self.session.timeout(timeout);
        self
    }

    /// Sets the time before a failed item is tried again. Default: none.
    pub fn retry_pause(mut self, pause: Duration) -> Self {
        self.retry_pause = pause;
        self
    }

    /// Runs `work` for one item at a time. After `Ok` it completes the item, and after an error it fails it. If the
    /// claim may be lost, the work is dropped at its next `await`.
    ///
    /// Logs errors of the cluster, and goes on. Returns when the client [shuts down](crate::Client::shutdown_within),
    /// after the current item. An error of `work` then returns the item, and the attempt does not count.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid path or name.
    pub async fn run<F, Fut, E>(self, mut work: F) -> Result<()>
    where
        F: FnMut(Arc<Claim>) -> Fut,
        Fut: Future<Output = std::result::Result<(), E>>,
        E: Display,
    {
        let client = self.queue.via.client();
        loop {
            let Err(error) = match self.session.clone().open_when_available().await {
                Ok(session) => self.consume(&session, &mut work).await,
                Err(error) => Err(error),
            };
            if client.is_stopping() {
                return Ok(());
            }
            if matches!(error, Error::Invalid { .. }) && !error.wants_login() {
                return Err(error);
            }

            log::warn!("the consumer of {:?} was interrupted: {error}", self.queue.keys.path());
            let _ = tokio::time::timeout(ERROR_PAUSE, client.stopping()).await;
        }
    }

    /// Works on items with one session, until no further one can be claimed.
    async fn consume<F, Fut, E>(&self, session: &Session, work: &mut F) -> Result<Infallible>
    where
        F: FnMut(Arc<Claim>) -> Fut,
        Fut: Future<Output = std::result::Result<(), E>>,
        E: Display,
    {
        let mut worker = self.queue.worker(session, self.name.clone());
        loop {
            let claim = Arc::new(worker.claim().await?);
            let how = tokio::select! {
                biased;
                // The session may turn out to be alive. If it has ended, the attempt counts.
                () = session.invalid() => How::Release(true),
                outcome = as_running_work(work(claim.clone())) => match outcome {
                    Ok(()) => How::Complete(Complete::default()),
                    // Deployments must not use up the attempts of an item that takes long.
                    Err(_) if session.client().is_stopping() => How::Release(true),
                    Err(error) => claim.failure(&error.to_string(), self.retry_pause),
                },
            };
            if let Err(error) = claim.finish(how).await {
                log::warn!("item {} of {:?} may be done again: {error}", claim.id(), self.queue.keys.path());
            }
        }
    }
}
