//! Worker of a queue: finds free items and claims them.

use super::claim::Claim;
use super::item_watches::ItemWatches;
use super::search::{self, SearchResult};
use super::{ATTEMPTS, CLAIMS, DELAYED, HOLDS, ITEMS, Queue, id};
use crate::error::Result;
use crate::milliseconds::now_ms;
use crate::recipes::common::while_alive;
use crate::session::Session;
use crate::txn::{compare, op};
use crate::types::{KeyValue, key};
use oarlock_proto::v1::{OpResult, op_result};
use std::time::Duration;

/// Number of free items from which a worker chooses at random after another worker has claimed the first one, so that
/// the workers do not conflict again.
const CHOICES: usize = 8;
/// Pause after a temporary error.
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum number of delayed items that are made claimable with one request.
const DUE: u64 = 64;

/// Worker of a queue. Each task needs its own worker.
pub struct Worker {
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

impl Worker {
    pub(super) fn new(queue: Queue, session: Session, name: String) -> Self {
        Self { queue, session, name, watches: None, claimed: String::new() }
    }

    /// Waits for an item and claims it. Continues to wait while the cluster has no leader. The future can be
    /// dropped at any time: if it has already claimed an item, it releases it.
    ///
    /// # Errors
    /// [`Error::SessionLost`](crate::Error::SessionLost), and rejections by the cluster.
    pub async fn claim(&mut self) -> Result<Claim> {
        let session = self.session.clone();
        while_alive(&session, async {
            loop {
                match self.claim_or_wait().await {
                    Ok(Some(claim)) => return Ok(claim),
                    Ok(None) => {}
                    Err(error) if error.is_passing() => tokio::time::sleep(PAUSE).await,
                    Err(error) => return Err(error),
                }
            }
        })
        .await
    }

    /// Claims an item, if one is free.
    ///
    /// # Errors
    /// Same as for [`claim`](Self::claim).
    pub async fn try_claim(&mut self) -> Result<Option<Claim>> {
        let session = self.session.clone();
        while_alive(&session, async { Ok(self.claim_now().await?.ok()) }).await
    }

    async fn claim_or_wait(&mut self) -> Result<Option<Claim>> {
        match self.claim_now().await? {
            Ok(claim) => Ok(Some(claim)),
            Err(nothing) => self.wait(nothing).await.map(|()| None),
        }
    }

    /// Searches until an item is claimed, or the whole queue was searched.
    async fn claim_now(&mut self) -> Result<std::result::Result<Claim, NothingFree>> {
        loop {
            let found = self.search().await?;
            let (revision, next_due, is_whole) = (found.revision, found.next_due, found.is_whole);
            match self.claim_one(found).await? {
                Some(claim) => return Ok(Ok(claim)),
                None if is_whole => return Ok(Err(NothingFree { revision, next_due })),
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
            if let Some(claim) = self.take(&chosen, id).await? {
                return Ok(Some(claim));
            }
        }
        Ok(None)
    }

    /// Claims this item, unless another worker was faster or the item has no attempts left.
    async fn take(&self, item: &KeyValue, id: String) -> Result<Option<Claim>> {
        let queue = &self.queue;
        let claim_key = queue.key(CLAIMS, &id);
        // The claim may exist from here on. Dropping this value releases it.
        let mut claim = Claim::new(queue.clone(), self.session.clone(), id, &self.name);
        let outcome = self
            .session
            .txn()
            .when(compare::create_revision(item.key.clone()).eq(item.create_revision))
            .when(compare::version(claim_key.clone()).eq(0_u64))
            .then(op::add(queue.key(ATTEMPTS, claim.id()), 1))
            .then(op::put_owned(claim_key, claim.mark().to_owned(), self.session.id()))
            .then(op::delete(key(queue.key(HOLDS, claim.id()))))
            .await?;
        if !outcome.succeeded {
            claim.disarm();
            return Ok(None);
        }
        let attempt = attempt_of(outcome.results.first());
        claim.granted(outcome.revision, attempt);
        if attempt > u64::from(queue.attempts) {
            // The last worker died instead of reporting a failure.
            claim.bury(attempt - 1).await?;
            return Ok(None);
        }
        let payload = self.session.client().get(item.key.clone()).await?;
        match payload {
            Some(record) => {
                claim.loaded(record);
                Ok(Some(claim))
            }
            // Another client has deleted the item.
            None => {
                claim.complete().await?;
                Ok(None)
            }
        }
    }
}

fn attempt_of(result: Option<&OpResult>) -> u64 {
    match result.and_then(|result| result.result.as_ref()) {
        Some(op_result::Result::UpdatedValue(value)) => {
            std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).unwrap_or(1)
        }
        _ => 1,
    }
}
