//! Worker below release level 6: it searches the queue's keys for free items, and claims them with transactions.

mod finish;
mod item_watches;
mod search;

pub(super) use finish::finish;

use super::claim::{Claim, HeldItem};
use super::{ATTEMPTS, CLAIMS, DELAYED, HOLDS, ITEMS, Queue, id};
use crate::error::Result;
use crate::milliseconds::now_ms;
use crate::recipes::common::spawn_cleanup;
use crate::release_level::RecipeProtocol;
use crate::session::Session;
use crate::shutdown::WorkPermit;
use crate::txn::{compare, op};
use crate::types::{KeyValue, key};
use item_watches::ItemWatches;
use oarlock_proto::v1::finish_item_request::{Complete, How, Reject};
use oarlock_proto::v1::{ClaimedItem, OpResult, op_result};
use search::SearchResult;
use std::time::Duration;

/// Number of free items from which a worker chooses at random after another worker has claimed the first one, so that
/// the workers do not conflict again.
const CHOICES: usize = 8;
/// Maximum number of delayed items that are made claimable with one request.
const DUE: u64 = 64;

pub(super) struct KeyWorker {
    queue: Queue,
    session: Session,
    name: String,
    watches: Option<ItemWatches>,
    /// The last item of the head in which all items were claimed at the last search; see [`search`].
    claimed: String,
}

/// Result of a search without a free item: its revision, and the time `next_due` before which no item becomes free by
/// itself, in milliseconds since 1970.
struct NothingFree {
    revision: u64,
    next_due: Option<u64>,
}

impl KeyWorker {
    pub(super) fn new(queue: Queue, session: Session, name: String) -> Self {
        Self { queue, session, name, watches: None, claimed: String::new() }
    }

    pub(super) async fn try_claim(&mut self) -> Result<Option<Claim>> {
        Ok(self.claim_now().await?.ok())
    }

    /// Claims an item. If none is free, waits until one may be, and returns `None`.
    pub(super) async fn claim_or_wait(&mut self) -> Result<Option<Claim>> {
        match self.claim_now().await? {
            Ok(claim) => Ok(Some(claim)),
            Err(nothing) => self.wait(nothing).await.map(|()| None),
        }
    }

    /// Searches until an item is claimed, or the whole queue was searched.
    async fn claim_now(&mut self) -> Result<std::result::Result<Claim, NothingFree>> {
        loop {
            let found = self.search().await?;
            let nothing = NothingFree { revision: found.revision, next_due: found.next_due };
            let is_whole = found.is_whole;
            match self.claim_one(found).await? {
                Some(claim) => return Ok(Ok(claim)),
                None if is_whole => return Ok(Err(nothing)),
                None => {} // Other workers were faster, and there are more items.
            }
        }
    }

    /// Waits until an item may have become claimable.
    async fn wait(&mut self, nothing: NothingFree) -> Result<()> {
        let NothingFree { revision, next_due } = nothing;
        let watches = self.watches.get_or_insert_with(|| ItemWatches::new(&self.queue, revision));
        let due = async {
            match next_due {
                Some(due) => {
                    tokio::time::sleep(Duration::from_millis(due.saturating_sub(now_ms()))).await;
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            noticed = watches.wait(revision) => {
                if noticed.is_err() {
                    self.watches = None;
                }
                noticed
            }
            () = due => Ok(()),
        }
    }

    /// Makes due items claimable, and searches for free items. The watches report items that become free in the
    /// meantime.
    async fn search(&mut self) -> Result<SearchResult> {
        let (first_revision, next_delayed) = self.promote().await?;
        let mut found =
            search::search(self.session.client(), &self.queue.keys, &mut self.claimed, CHOICES).await?;
        found.next_due = found.next_due.into_iter().chain(next_delayed).min();
        // A delayed item that was put after the first read is in neither result, so its event must end the wait.
        found.revision = first_revision;
        Ok(found)
    }

    /// Turns delayed items that are due into claimable ones. Returns the revision of its first read, and the time at which
    /// the next item is due.
    async fn promote(&self) -> Result<(u64, Option<u64>)> {
        let delayed = self.queue.keys.range(DELAYED);
        let mut first_revision = None;
        loop {
            let page = self.session.client().range(delayed.clone()).keys_only().limit(DUE).await?;
            let revision = *first_revision.get_or_insert(page.revision);
            let now = now_ms();
            for record in &page.records {
                let parsed = self.queue.keys.rest(DELAYED, &record.key).and_then(id::parse_delayed);
                let Some((due, priority)) = parsed else { continue };
                if due > now {
                    return Ok((revision, Some(due)));
                }
                self.promote_one(record, priority).await?;
            }
            if !page.more {
                return Ok((revision, None));
            }
        }
    }

    /// Makes one delayed item claimable. If several workers try, exactly one succeeds.
    async fn promote_one(&self, record: &KeyValue, priority: u8) -> Result<()> {
        let Some(whole) = self.session.client().get(record.key.clone()).await? else { return Ok(()) };
        let prefix = self.queue.key(ITEMS, &id::prefix(priority));
        self.session
            .txn()
            .when(compare::mod_revision(record.key.clone()).eq(whole.mod_revision))
            .then(op::delete(key(record.key.clone())))
            .then(op::put_sequential(prefix, whole.value))
            .await?;
        Ok(())
    }

    /// Claims the first free item. If another worker was faster, tries one of the next items. Returns `None` if other
    /// workers have claimed all of them.
    async fn claim_one(&self, found: SearchResult) -> Result<Option<Claim>> {
        let mut free = found.free;
        let mut choice = 1;
        while !free.is_empty() {
            let chosen = free.remove(rand::random_range(0..free.len().min(choice)));
            choice = CHOICES;
            let Some(id) = self.queue.keys.rest(ITEMS, &chosen.key).map(str::to_owned) else { continue };
            if let Some(claim) = self.take(&chosen, id, found.revision).await? {
                return Ok(Some(claim));
            }
        }
        Ok(None)
    }

    /// Claims this item, unless another worker was faster or the item has no attempts left. It was free at `searched`.
    async fn take(&self, item: &KeyValue, id: String, searched: u64) -> Result<Option<Claim>> {
        let queue = &self.queue;
        let claim_key = queue.key(CLAIMS, &id);
        let mark = id::mark(&self.name);
        let permit = self.session.client().inner.lifecycle.begin_work()?;
        // The claim may exist from here on.
        let mut pending = PendingKeyClaim { worker: self, id: &id, mark: &mark, permit: Some(permit) };
        let outcome = self
            .session
            .txn()
            .when(compare::create_revision(item.key.clone()).eq(item.create_revision))
            .when(compare::version(claim_key.clone()).eq(0_u64))
            // Another worker may have failed the item since the search, and its pause must hold.
            .when(compare::mod_revision(queue.key(HOLDS, &id)).lt(searched + 1))
            .then(op::add(queue.key(ATTEMPTS, &id), 1))
            .then(op::put_owned(claim_key.clone(), mark.clone(), self.session.id()))
            .then(op::delete(key(queue.key(HOLDS, &id))))
            .await?;
        if !outcome.succeeded {
            pending.permit = None;
            return Ok(None);
        }

        let stored = self.session.client().get(item.key.clone()).await?;
        let attempt = attempt_of(outcome.results.first());
        let item = ClaimedItem {
            id: id.clone(),
            payload: stored.as_ref().map(|stored| stored.value.clone()).unwrap_or_default(),
            attempt,
            token: outcome.revision,
            claim_key: claim_key.into(),
            put_revision: item.create_revision,
        };
        let held = HeldItem {
            queue: queue.clone(),
            session: self.session.clone(),
            item,
            protocol: RecipeProtocol::Fallback,
        };
        let end = match stored {
            // Another client has deleted the item.
            None => How::Complete(Complete::default()),
            // The last worker died instead of reporting a failure.
            Some(_) if attempt > queue.attempts => {
                How::Reject(Reject { reason: format!("its worker died in attempt {}", attempt - 1) })
            }
            Some(_) => return Ok(pending.permit.take().map(|permit| Claim::new(held, permit))),
        };
        finish(&held, end).await?;
        pending.permit = None;
        Ok(None)
    }
}

/// Claim that may exist, but has not reached the program. Dropping it with its permit releases the item.
struct PendingKeyClaim<'w> {
    worker: &'w KeyWorker,
    id: &'w str,
    mark: &'w str,
    permit: Option<WorkPermit>,
}

impl Drop for PendingKeyClaim<'_> {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else { return };
        let KeyWorker { queue, session, .. } = self.worker;
        let claim = queue.key(CLAIMS, self.id);
        // Compares the value instead of the token, because the response with the token may have been lost.
        let release = session.txn().when(compare::value(claim.clone()).eq(self.mark.to_owned()));
        let release = release.then(op::add(queue.key(ATTEMPTS, self.id), -1)).then(op::delete(key(claim)));
        spawn_cleanup(async move {
            // If this fails, the session's end releases the item.
            let _ = release.await;
            drop(permit);
        });
    }
}

fn attempt_of(result: Option<&OpResult>) -> u32 {
    match result.and_then(|result| result.result.as_ref()) {
        Some(op_result::Result::UpdatedValue(value)) => {
            std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).unwrap_or(1)
        }
        _ => 1,
    }
}
