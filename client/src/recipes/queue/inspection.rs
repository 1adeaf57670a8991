//! Inspection of a queue, and removal or revival of its items, without a worker.

use super::{ATTEMPTS, CLAIMS, DEAD, DELAYED, HOLDS, ITEMS, Queue, REASONS, id};
use crate::error::{Error, Result};
use crate::kv::Page;
use crate::recipes::counter::number;
use crate::txn::{compare, op};
use crate::types::key;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// Numbers of items in a queue, at one revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The revision.
    pub revision: u64,
    /// Items that wait for a worker, or for the end of a pause.
    pub waiting: u64,
    /// Items that a worker has claimed.
    pub claimed: u64,
    /// Items that are not due yet.
    pub delayed: u64,
    /// Items that were set aside.
    pub dead: u64,
}

/// Item that is not completed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingItem {
    /// Id of the item.
    pub id: String,
    /// The content.
    pub payload: Bytes,
    /// Number of times that the item was claimed.
    pub attempts: u64,
    /// Session and name of the worker that has claimed the item.
    pub claimed: Option<(u64, String)>,
    /// The reason why the last attempt failed.
    pub reason: Option<String>,
}

/// Item that was put with a delay, and that no worker has made claimable yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayedItem {
    /// Id of the item. It gets another id when a worker finds that it is due.
    pub id: String,
    /// The content.
    pub payload: Bytes,
    /// The priority that the item has once it is due.
    pub priority: u8,
    /// Time from which the item can be claimed.
    pub due: SystemTime,
}

/// Item that was set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadItem {
    /// Id of the item.
    pub id: String,
    /// The content.
    pub payload: Bytes,
    /// Number of times that the item was claimed.
    pub attempts: u64,
    /// Reason why the item was set aside.
    pub reason: String,
}

impl Queue {
    /// Returns the numbers of items in this queue.
    pub async fn stats(&self) -> Result<Stats> {
        let client = self.via.client();
        let revision = client.range(self.keys.range(ITEMS)).keys_only().limit(1).await?.revision;
        let count = |part| client.range(self.keys.range(part)).at(revision).count();
        let (items, claimed) = (count(ITEMS).await?, count(CLAIMS).await?);
        let (delayed, dead) = (count(DELAYED).await?, count(DEAD).await?);
        Ok(Stats { revision, waiting: items.saturating_sub(claimed), claimed, delayed, dead })
    }

    /// Returns the first items in the order of the queue, including claimed items, but without delayed ones.
    pub async fn peek(&self, most: u64) -> Result<Vec<PendingItem>> {
        let client = self.via.client();
        let items = client.range(self.keys.range(ITEMS)).limit(most).all().await?;
        let at = |part| client.range(self.keys.range(part)).at(items.revision).all();
        let (claims, attempts, reasons) = (at(CLAIMS).await?, at(ATTEMPTS).await?, at(REASONS).await?);
        let claims: BTreeMap<&str, _> =
            (claims.records.iter()).filter_map(|r| Some((self.keys.rest(CLAIMS, &r.key)?, r))).collect();
        let (attempts, reasons) = (self.texts(ATTEMPTS, &attempts), self.texts(REASONS, &reasons));
        let pending = |record: &crate::types::KeyValue| {
            let id = self.keys.rest(ITEMS, &record.key)?;
            Some(PendingItem {
                id: id.to_owned(),
                payload: record.value.clone(),
                attempts: attempts.get(id).and_then(|text| text.parse().ok()).unwrap_or(0),
                claimed: claims.get(id).map(|claim| (claim.owner, worker(&claim.text()))),
                reason: reasons.get(id).cloned(),
            })
        };
        Ok(items.records.iter().filter_map(pending).collect())
    }

    /// Returns at most `most` delayed items, in the order in which they are due.
    pub async fn delayed(&self, most: u64) -> Result<Vec<DelayedItem>> {
        let delayed = self.via.client().range(self.keys.range(DELAYED)).limit(most).all().await?;
        let item = |record: &crate::types::KeyValue| {
            let id = self.keys.rest(DELAYED, &record.key)?;
            let (due_ms, priority) = id::parse_delayed(id)?;
            let due = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(due_ms))?;
            Some(DelayedItem { id: id.to_owned(), payload: record.value.clone(), priority, due })
        };
        Ok(delayed.records.iter().filter_map(item).collect())
    }

    /// Deletes an item that is delayed, or that waits for a worker. Returns false if there is no such item, or if a
    /// worker has claimed it.
    pub async fn cancel(&self, id: &str) -> Result<bool> {
        let delayed = self.key(DELAYED, id);
        let txn = self.via.txn().when(compare::version(delayed.clone()).gt(0_u64));
        if txn.then(op::delete(key(delayed))).await?.succeeded {
            return Ok(true);
        }
        let txn = self.via.txn().when(compare::version(self.key(ITEMS, id)).gt(0_u64));
        let txn = txn.when(compare::version(self.key(CLAIMS, id)).eq(0_u64));
        let gone = [ITEMS, ATTEMPTS, HOLDS, REASONS].map(|part| op::delete(key(self.key(part, id))));
        Ok(gone.into_iter().fold(txn, crate::txn::Txn::then).await?.succeeded)
    }

    /// Returns the items that were set aside, at most `most`.
    pub async fn dead(&self, most: u64) -> Result<Vec<DeadItem>> {
        let client = self.via.client();
        let dead = client.range(self.keys.range(DEAD)).limit(most).all().await?;
        let at = |part| client.range(self.keys.range(part)).at(dead.revision).all();
        let (attempts, reasons) = (at(ATTEMPTS).await?, at(REASONS).await?);
        let (attempts, reasons) = (self.texts(ATTEMPTS, &attempts), self.texts(REASONS, &reasons));
        let item = |record: &crate::types::KeyValue| {
            let id = self.keys.rest(DEAD, &record.key)?;
            Some(DeadItem {
                id: id.to_owned(),
                payload: record.value.clone(),
                attempts: attempts.get(id).and_then(|text| text.parse().ok()).unwrap_or(0),
                reason: reasons.get(id).cloned().unwrap_or_default(),
            })
        };
        Ok(dead.records.iter().filter_map(item).collect())
    }

    /// Returns an item that was set aside to its position in the queue, with the full number of attempts. Returns
    /// whether the item existed.
    pub async fn revive(&self, id: &str) -> Result<bool> {
        let dead = self.key(DEAD, id);
        let Some(record) = self.via.get(dead.clone()).await? else { return Ok(false) };
        let txn = self.via.txn().when(compare::mod_revision(dead.clone()).eq(record.mod_revision));
        let gone = [dead, self.key(ATTEMPTS, id), self.key(REASONS, id)].map(|gone| op::delete(key(gone)));
        let txn = gone.into_iter().fold(txn, crate::txn::Txn::then);
        Ok(txn.then(op::put(self.key(ITEMS, id), record.value)).await?.succeeded)
    }

    /// Deletes an item that was set aside. Returns whether the item existed.
    pub async fn discard(&self, id: &str) -> Result<bool> {
        let dead = self.key(DEAD, id);
        let txn = self.via.txn().when(compare::version(dead.clone()).gt(0_u64));
        let gone = [dead, self.key(ATTEMPTS, id), self.key(REASONS, id)].map(|gone| op::delete(key(gone)));
        Ok(gone.into_iter().fold(txn, crate::txn::Txn::then).await?.succeeded)
    }

    /// Returns how often an item was claimed.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the key contains something else.
    pub async fn attempts_of(&self, id: &str) -> Result<u64> {
        let counted = number(self.via.get(self.key(ATTEMPTS, id)).await?.as_ref())?;
        u64::try_from(counted)
            .map_err(|_| Error::Invalid { message: format!("{id} was claimed {counted} times") })
    }

    fn texts<'p>(&self, part: &str, page: &'p Page) -> BTreeMap<&'p str, String> {
        let pair = |record: &'p crate::types::KeyValue| {
            Some((self.keys.rest(part, &record.key)?, record.text().into_owned()))
        };
        page.records.iter().filter_map(pair).collect()
    }
}

/// Returns the worker's name in the value of a claim. The rest of the value makes the claim unique.
fn worker(value: &str) -> String {
    value.rsplit_once(' ').map_or(value, |(name, _)| name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_may_have_spaces_in_its_name() {
        assert_eq!(worker("a b 0011"), "a b");
        assert_eq!(worker("odd"), "odd");
    }
}
