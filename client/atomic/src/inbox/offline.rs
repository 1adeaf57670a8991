//! Messages from a queue that [offline outboxes](oarlock_client::offline) write into.

use super::items::failure;
use super::source::{Delivery, Source};
use crate::mark::Identity;
use crate::resource::Failure;
use oarlock_client::Client;
use oarlock_client::offline::OfflineEntry;
use oarlock_client::recipes::queue::{HeadItem, Queue};
use std::time::Duration;

/// Pause after a temporary error.
const PAUSE: Duration = Duration::from_millis(200);

/// Consumer of a queue with entries of offline outboxes. Unlike [`Items`](super::Items), it delivers an entry only when
/// all earlier ones are done or set aside, and recognises an entry that its outbox sent again after a failover. Further
/// consumers of the same queue and database are safe, but not faster.
pub struct OfflineEntries {
    client: Client,
    path: String,
}

/// Entry of an offline outbox, or another item of the same queue.
pub struct OfflineDelivery {
    item: HeadItem,
    entry: OfflineEntry,
}

impl OfflineEntries {
    /// Creates a consumer of the queue at a path.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self { client: client.clone(), path: path.into().trim_end_matches('/').to_owned() }
    }

    async fn head(&self) -> oarlock_client::Result<OfflineDelivery> {
        let item = Queue::new(&self.client, self.path.as_str()).head().await?;
        if let Some(entry) = OfflineEntry::parse(item.payload()) {
            // Queues may share an inbox's receipts, and a name is unique only within its queue.
            let id = format!("{}/{}", self.path, entry.id);
            return Ok(OfflineDelivery { item, entry: OfflineEntry { id, ..entry } });
        }
        // Other items have the same identity as with `Items`, which does not last over a failover.
        self.client.cover_before_acting(item.put_at()).await?;
        let id = format!("{}/{}@{}", self.path, item.id(), item.put_at());
        Ok(OfflineDelivery { entry: OfflineEntry { id, body: item.payload().clone() }, item })
    }
}

impl Source for OfflineEntries {
    type Delivery = OfflineDelivery;

    async fn next(&mut self) -> Result<OfflineDelivery, Failure> {
        loop {
            match self.head().await {
                Err(error) if error.is_passing() => tokio::time::sleep(PAUSE).await,
                outcome => return outcome.map_err(failure),
            }
        }
    }
}

impl Delivery for OfflineDelivery {
    fn identity(&self) -> Identity {
        Identity::Id(self.entry.id.clone())
    }

    fn body(&self) -> &[u8] {
        &self.entry.body
    }

    fn attempt(&self) -> u64 {
        self.item.attempt()
    }

    async fn acknowledge(self) -> Result<(), Failure> {
        self.item.complete().await.map_err(failure)
    }

    async fn again(self, reason: &str, pause: Duration) -> Result<(), Failure> {
        self.item.fail_for(reason, pause).await.map_err(failure)
    }

    async fn set_aside(self, reason: &str) -> Result<(), Failure> {
        self.item.reject(reason).await.map_err(failure)
    }
}
