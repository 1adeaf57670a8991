//! Reading a queue strictly in order.
//!
//! A [worker](super::Worker) passes over items that are claimed or paused. A reader of the head takes no claim, and gets
//! the first item until that is completed or set aside. So several readers get the same item, and the work on it must
//! be idempotent. Do not use both on one queue.

use super::claim::cut;
use super::{ATTEMPTS, DEAD, HOLDS, ITEMS, Queue, REASONS, id};
use crate::error::Result;
use crate::milliseconds::now_ms;
use crate::txn::{Txn, compare, op};
use crate::types::{KeyValue, key};
use crate::watch::WatchItem;
use bytes::Bytes;
use futures::StreamExt;
use std::time::Duration;

/// Longest wait before the queue is read again: the member of a watch may be cut off, and an operator may remove a
/// paused item.
const RECHECK: Duration = Duration::from_secs(2);

/// First item of a queue. If you drop it, it stays the first.
pub struct HeadItem {
    queue: Queue,
    id: String,
    item: KeyValue,
    attempt: u64,
}

impl Queue {
    /// Waits until the queue has a first item that is not paused, and returns it without a claim. Items with a delay are
    /// not seen. Cancel safe.
    pub async fn head(&self) -> Result<HeadItem> {
        let client = self.via.client();
        loop {
            let page = client.range(self.keys.range(ITEMS)).limit(1).await?;
            let Some(item) = page.records.into_iter().next() else {
                let watch = client.watch(self.keys.range(ITEMS)).from(page.revision + 1).puts_only().start();
                let is_news = |item: &Result<WatchItem>| !matches!(item, Ok(WatchItem::Created { .. }));
                let mut news = watch.filter(|item| std::future::ready(is_news(item)));
                match tokio::time::timeout(RECHECK, news.next()).await {
                    Ok(Some(Err(error))) if !error.allows_new_watch() => return Err(error),
                    _ => continue,
                }
            };
            let id = self.id_of(ITEMS, &item.key)?;
            let reads = [ATTEMPTS, HOLDS].map(|part| client.range(key(self.key(part, &id))));
            let pages = client.ranges(reads).await?;
            let number = |index: usize| pages.get(index)?.records.first()?.text().parse::<u64>().ok();
            let (failures, due) = (number(0).unwrap_or(0), number(1).unwrap_or(0));
            match due.saturating_sub(now_ms()) {
                0 => return Ok(HeadItem { queue: self.clone(), id, item, attempt: failures + 1 }),
                left => tokio::time::sleep(Duration::from_millis(left).min(RECHECK)).await,
            }
        }
    }
}

impl HeadItem {
    /// Returns the id of the item.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the content of the item.
    pub fn payload(&self) -> &Bytes {
        &self.item.value
    }

    /// Returns the revision at which the item was put; see [`Claim::put_at`](super::Claim::put_at).
    pub fn put_at(&self) -> u64 {
        self.item.create_revision
    }

    /// Returns the number of this attempt, from 1. Only [failures](Self::fail_for) count.
    pub fn attempt(&self) -> u64 {
        self.attempt
    }

    /// Removes the item, unless it is gone already.
    pub async fn complete(self) -> Result<()> {
        self.remove(&[ITEMS, ATTEMPTS, HOLDS, REASONS]).await.map(drop)
    }

    /// Counts a failed attempt, and pauses the item. All later items wait, too.
    pub async fn fail_for(self, reason: &str, pause: Duration) -> Result<()> {
        let due = id::due(now_ms(), pause).to_string();
        let txn = self.txn().then(op::put(self.part(ATTEMPTS), self.attempt.to_string()));
        txn.then(op::put(self.part(REASONS), cut(reason)))
            .then(op::put(self.part(HOLDS), due))
            .await
            .map(drop)
    }

    /// Sets the item aside as dead, so that the next one becomes the first.
    pub async fn reject(self, reason: &str) -> Result<()> {
        let txn = self.remove(&[ITEMS, HOLDS]).then(op::put(self.part(DEAD), self.item.value.clone()));
        txn.then(op::put(self.part(REASONS), cut(reason))).await.map(drop)
    }

    fn part(&self, part: &str) -> String {
        self.queue.key(part, &self.id)
    }

    /// Creates a transaction that does nothing if the item is gone. After a failover, another item may have its id.
    fn txn(&self) -> Txn {
        self.queue.via.txn().when(compare::create_revision(self.item.key.clone()).eq(self.put_at()))
    }

    fn remove(&self, parts: &[&str]) -> Txn {
        parts.iter().map(|part| op::delete(key(self.part(part)))).fold(self.txn(), Txn::then)
    }
}
