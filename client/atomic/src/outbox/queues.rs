//! Broker that puts the messages of an outbox into queues in Oarlock.

use super::broker::Broker;
use crate::inbox::oarlock_failure;
use crate::message::Message;
use crate::resource::Failure;
use async_trait::async_trait;
use futures::future::join_all;
use oarlock_client::Client;
use oarlock_client::recipes::queue::Queue;
use sha2::{Digest, Sha256};
use std::num::NonZeroUsize;
use std::time::Duration;

/// Time for which a message that is sent again is not put again. Servers remember a name for at most a day.
const NAMES_KEPT: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum number of concurrent writes.
const WRITES_MAX: usize = 128;

/// Broker for queues in an Oarlock cluster. The topic of a message is the path of its queue. Items of a queue have no
/// headers, so a message with headers is refused.
#[derive(Clone)]
pub struct Queues(Client);

impl Queues {
    /// Creates a broker for the queues of this client's cluster.
    pub fn new(client: &Client) -> Self {
        Self(client.clone())
    }

    async fn put(&self, message: &Message) -> Result<(), Failure> {
        let refused = |reason| Failure::Refused { resource: "Oarlock".to_owned(), reason };
        message.check().map_err(refused)?;
        if !message.headers.is_empty() {
            return Err(refused("an item of a queue has no headers: put them into the body".to_owned()));
        }
        // All queues share one namespace for the ids of writes.
        let name = Sha256::digest([message.topic.as_bytes(), &b"\0"[..], message.id.as_bytes()].concat());
        let queue = Queue::new(&self.0, message.topic.as_str());
        let put = self.0.txn().then(queue.item(message.body.clone())).once(name.to_vec(), NAMES_KEPT);
        let revision = put.await.map_err(oarlock_failure)?.revision;
        // The relay deletes the message next, so a failover must not lose the item.
        self.0.cover_before_acting(revision).await.map_err(oarlock_failure)
    }
}

#[async_trait]
impl Broker for Queues {
    async fn publish(&self, messages: &[&Message]) -> Vec<Result<(), Failure>> {
        join_all(messages.iter().map(|message| self.put(message))).await
    }

    fn requests_max(&self) -> Option<NonZeroUsize> {
        NonZeroUsize::new(WRITES_MAX)
    }
}
