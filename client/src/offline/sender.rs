//! Sends the writes of an outbox to the cluster, and forgets them when they are covered.

use super::cache::CachedRange;
use super::format::{OutboxRecord, RecordKind};
use super::outbox::DiskOutbox;
use super::state::{OutboxKeys, SentPosition};
use super::{WriteConflict, blocking};
use crate::client::Client;
use crate::error::Result;
use crate::recipes::Queue;
use crate::site::Coverage;
use crate::txn::{Txn, compare, op};
use crate::types::key;
use prost::Message;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum number of queue entries in one transaction.
const BATCH_ENTRIES_MAX: usize = 100;
/// Pause after a failure, and between two checks whether a failover has rewound the position.
const PAUSE: Duration = Duration::from_millis(500);
/// Time for which one question waits for coverage, and for which a covered write waits for the cache.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) struct OutboxSender {
    pub(super) client: Client,
    pub(super) keys: OutboxKeys,
    pub(super) outbox: Arc<DiskOutbox>,
    pub(super) prefetched: Arc<[CachedRange]>,
    pub(super) conflicts: Arc<Mutex<Arc<CachedRange>>>,
}

impl OutboxSender {
    /// Runs until it is aborted. Sending does not wait for coverage, so it goes on while the second site is away.
    pub(super) async fn run(self) {
        tokio::join!(self.keep_sending(), self.keep_forgetting());
    }

    async fn keep_sending(&self) {
        let mut batch_max = BATCH_ENTRIES_MAX;
        loop {
            let failure = self.send_all(&mut batch_max).await.err();
            if failure.as_ref().is_some_and(|error| !error.is_passing()) {
                // The entries before the rejected one get through in smaller batches.
                batch_max = 1;
            }
            self.outbox.state.send_modify(|state| state.failure = failure);
            sleep(PAUSE.mul_f64(rand::random_range(0.5..1.5))).await;
        }
    }

    /// Reads the position, and sends writes as they come, until a failure or a mismatch.
    async fn send_all(&self, batch_max: &mut usize) -> Result<()> {
        while let Some(mut position) = self.read_position().await? {
            loop {
                let batch = self.next_batch(*batch_max).await;
                let sent = self.send(&position, &batch).await;
                if let (Err(error), [only]) = (&sent, &batch[..]) {
                    let rejected = (!error.is_passing()).then_some(only.number);
                    self.outbox.state.send_modify(|state| state.last_rejected = rejected);
                }
                let Some(next) = sent? else { break };
                (position, *batch_max) = (next, BATCH_ENTRIES_MAX.min(*batch_max * 2));
                self.outbox.state.send_modify(|state| {
                    if state.header.id == position.outbox {
                        state.note_position(position);
                        state.failure = None;
                        if batch[0].kind() == RecordKind::Unreadable {
                            state.lost = Some(position.number..=position.number);
                        }
                    }
                });
            }
        }
        Ok(())
    }

    /// Reads and records the position. Returns `None` if it does not fit this outbox.
    async fn read_position(&self) -> Result<Option<SentPosition>> {
        let header = self.outbox.state.borrow().header;
        let last = self.keys.last(header.id);
        let page = self.client.range(key(last.clone())).await?;
        let position = SentPosition::of(&header, page.records.first());
        let mismatch = match &position {
            Some(position) => self.outbox.state.borrow().find_mismatch(position, page.revision),
            None => {
                Some(format!("somebody has overwritten {last}. Nothing is sent until you repair the outbox"))
            }
        };
        let is_left_behind =
            mismatch.is_some() && position.is_some_and(|position| position.number < header.covered);
        if is_left_behind {
            // Another member may be in the right timeline.
            let generation = self.client.connection_for_stream().await?.generation;
            self.client.inner.endpoints.give_up(generation);
        }
        let position = position.filter(|_| mismatch.is_none());
        self.outbox.state.send_modify(|state| match position {
            // A repair has changed the id meanwhile.
            _ if state.header.id != header.id => {}
            Some(position) => state.note_position(position),
            None => (state.mismatch, state.is_left_behind) = (mismatch, is_left_behind),
        });
        Ok(position)
    }

    /// Waits for writes to send. Returns none after a pause if there are writes that a failover could rewind.
    async fn next_batch(&self, most: usize) -> Vec<OutboxRecord> {
        self.outbox
            .state
            .send_if_modified(|state| state.next_batch(1).is_empty() && state.failure.take().is_some());
        self.outbox.wait_for(|state| state.header.accepted > state.header.covered).await;
        let _ = timeout(PAUSE, self.outbox.wait_for(|state| !state.next_batch(1).is_empty())).await;
        self.outbox.state.borrow().next_batch(most)
    }

    /// Sends writes, if the cluster is still at this position. Returns the new position, or `None` if nothing was done.
    async fn send(&self, position: &SentPosition, batch: &[OutboxRecord]) -> Result<Option<SentPosition>> {
        let Some(newest) = batch.last().filter(|newest| newest.outbox == position.outbox) else {
            return Ok(None);
        };
        let next = SentPosition { number: newest.number, tag: newest.tag, ..*position };
        let last = self.keys.last(position.outbox);
        // The revision stands for number and tag, because no two timelines share a revision.
        let is_unchanged = compare::mod_revision(last.clone()).eq(position.revision);
        let mut txn = self.client.txn().when(is_unchanged).then(op::put(last, next.value()));
        // Once `last` has moved on, nothing else shows that the cluster lacks these writes.
        let oldest = &batch[0];
        let last_lost = oldest.number - u64::from(oldest.kind() != RecordKind::Unreadable);
        if position.number < last_lost {
            let first = position.number + 1;
            txn =
                txn.then(op::put(self.keys.lost(position.outbox, first), format!("{first} to {last_lost}")));
        }
        for record in batch {
            txn = self.add_write(txn, record).await?;
        }
        let outcome = txn.await?;
        Ok(outcome.succeeded.then_some(SentPosition { revision: outcome.revision, ..next }))
    }

    async fn add_write(&self, txn: Txn, record: &OutboxRecord) -> Result<Txn> {
        let (name, value) = (record.key.clone(), record.value.clone());
        Ok(match record.kind() {
            RecordKind::Unreadable | RecordKind::Discarded => txn,
            RecordKind::Enqueue => {
                txn.then(Queue::new(&self.client, String::from_utf8_lossy(&name)).item(value))
            }
            RecordKind::Put => txn.then(op::put(name, value)),
            RecordKind::Delete => txn.then(op::delete(key(name))),
            RecordKind::Cas => {
                let found = self.client.get(name.clone()).await?;
                let revision = found.as_ref().map_or(0, |found| found.mod_revision);
                let txn = txn.when(compare::mod_revision(name.clone()).eq(revision));
                match found.map(|found| found.value) {
                    theirs if theirs == record.expected => txn.then(op::put(name, value)),
                    theirs => {
                        let conflict = WriteConflict::new(record, theirs).encode_to_vec();
                        txn.then(op::put(self.keys.conflict(record.outbox, record.number), conflict))
                    }
                }
            }
        })
    }

    async fn keep_forgetting(&self) {
        loop {
            self.outbox.wait_for(|state| state.position.number > state.header.covered).await;
            let position = self.outbox.state.borrow().position;
            if matches!(self.client.coverage(position.revision, PATIENCE).await, Ok(Coverage::Covered)) {
                // If the cache does not follow, reads show an older value, with its true age.
                let _ = timeout(PATIENCE, self.update_caches(&position)).await;
                let outbox = self.outbox.clone();
                blocking(move || outbox.forget(&position)).await;
            } else {
                sleep(PAUSE).await;
            }
        }
    }

    /// Waits until the caches have saved the outcomes of the writes up to a position. Until then, reads get the
    /// program's own writes from the outbox.
    async fn update_caches(&self, position: &SentPosition) {
        let conflicts = self.conflicts.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for cache in self.prefetched.iter().chain([&*conflicts]) {
            let is_written = {
                let state = self.outbox.state.borrow();
                let records = state.records_after(state.header.covered);
                let mut covered = records.take_while(|record| record.number <= position.number);
                covered.any(|record| record.changes_key() && cache.contains(&record.key))
            };
            if is_written {
                cache.save_revision(position.revision).await;
            }
        }
    }
}
