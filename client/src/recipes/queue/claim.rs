//! Claimed item of a queue, and the ways to finish it.

use super::{ATTEMPTS, CLAIMS, DEAD, HOLDS, ITEMS, Queue, REASONS, id};
use crate::error::{Error, Result};
use crate::milliseconds::now_ms;
use crate::recipes::common::spawn_cleanup;
use crate::session::Session;
use crate::txn::{Txn, compare, op};
use crate::types::{KeyValue, Token, key};
use bytes::Bytes;
use oarlock_proto::v1;
use std::time::Duration;

/// Maximum length of a stored reason, in bytes.
const REASON_BYTES_MAX: usize = 4096;

/// Claimed item. Dropping it releases the item, and the attempt does not count.
pub struct Claim {
    queue: Queue,
    session: Session,
    id: String,
    /// Value of the claim's key, which is unique for each claim.
    mark: String,
    payload: Bytes,
    /// Revision at which the item was put; 0 before it is known.
    put_at: u64,
    attempt: u64,
    /// Revision of the claim; 0 before it is known.
    granted: u64,
    is_open: bool,
}

/// Result of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The item will be tried again.
    Again,
    /// The item has no attempts left and was set aside.
    Dead,
}

impl Claim {
    pub(super) fn new(queue: Queue, session: Session, id: String, worker: &str) -> Self {
        let mark = format!("{worker} {:016x}", rand::random::<u64>());
        Self {
            queue,
            session,
            id,
            mark,
            payload: Bytes::new(),
            put_at: 0,
            attempt: 0,
            granted: 0,
            is_open: true,
        }
    }

    pub(super) fn mark(&self) -> &str {
        &self.mark
    }

    pub(super) fn granted(&mut self, revision: u64, attempt: u64) {
        (self.granted, self.attempt) = (revision, attempt);
    }

    pub(super) fn loaded(&mut self, item: KeyValue) {
        (self.payload, self.put_at) = (item.value, item.create_revision);
    }

    pub(super) fn disarm(&mut self) {
        self.is_open = false;
    }

    /// Returns the id of the item.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the content of the item.
    pub fn payload(&self) -> &Bytes {
        &self.payload
    }

    /// Returns the revision at which the item was put. Together with the [id](Self::id), it identifies the item for
    /// ever: after the cluster was restored from a backup, ids are used again, but revisions are not.
    pub fn put_at(&self) -> u64 {
        self.put_at
    }

    /// Returns the number of this attempt, from 1.
    pub fn attempt(&self) -> u64 {
        self.attempt
    }

    /// Returns the key of the claim. Its create revision is the claim's fencing token.
    pub fn key(&self) -> String {
        self.part(CLAIMS)
    }

    /// Returns the fencing token. When the claim has ended, writes that the token guards are refused, and so are
    /// requests to resources that check the token.
    pub fn token(&self) -> Token {
        let record = KeyValue { key: self.key().into(), create_revision: self.granted, ..Default::default() };
        record.token()
    }

    /// Returns how long the claim is valid without another confirmation by the cluster.
    pub fn valid_for(&self) -> Duration {
        self.session.valid_for()
    }

    /// Completes with the cause when the claim is lost with its session.
    pub fn lost(&self) -> impl Future<Output = Option<String>> + Send + 'static {
        self.session.lost()
    }

    /// Completes the item, which removes it.
    ///
    /// # Errors
    /// [`Error::is_fenced`] if the claim has ended: another worker has the item, or has completed it.
    pub async fn complete(self) -> Result<()> {
        self.complete_with([]).await
    }

    /// Completes the item, and executes these operations in the same transaction.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete). Also returns the errors of the operations. After an error other than a
    /// rejection, the transaction may have happened; in that case, the item is completed.
    pub async fn complete_with(mut self, ops: impl IntoIterator<Item = v1::Op>) -> Result<()> {
        let mut txn = self.end();
        for op in ops {
            txn = txn.then(op);
        }
        self.finish(txn.then(op::delete(key(self.part(ITEMS))))).await
    }

    /// Ends a failed attempt. The item is tried again, or set aside if it has no attempts left.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete).
    pub async fn fail(self, reason: &str) -> Result<Fate> {
        self.fail_for(reason, Duration::ZERO).await
    }

    /// Ends a failed attempt like [`fail`](Self::fail), but the item is not tried again before `pause` has passed. It
    /// keeps its position in the queue.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete).
    pub async fn fail_for(mut self, reason: &str, pause: Duration) -> Result<Fate> {
        let is_last = self.attempt >= u64::from(self.queue.attempts);
        let txn = if is_last { self.burial(reason) } else { self.postponement(reason, pause) };
        self.finish(txn).await?;
        Ok(if is_last { Fate::Dead } else { Fate::Again })
    }

    /// Returns the item as if it had not been claimed, for example before a shutdown.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete).
    pub async fn release(mut self) -> Result<()> {
        let txn = self.queue_txn();
        let txn = txn.then(op::add(self.part(ATTEMPTS), -1)).then(op::delete(key(self.part(CLAIMS))));
        self.finish(txn).await
    }

    /// Sets the item aside at once, even if it has attempts left.
    ///
    /// # Errors
    /// Same as for [`complete`](Self::complete).
    pub async fn reject(mut self, reason: &str) -> Result<()> {
        let txn = self.burial(reason);
        self.finish(txn).await
    }

    /// Sets aside an item whose last attempt ended with the worker's death.
    pub(super) async fn bury(mut self, attempts: u64) -> Result<()> {
        let payload = self.session.client().get(self.part(ITEMS)).await?;
        self.payload = payload.map(|record| record.value).unwrap_or_default();
        let reason = format!("its worker died in attempt {attempts}");
        let txn = self.burial(&reason);
        self.finish(txn).await
    }

    fn part(&self, part: &str) -> String {
        self.queue.key(part, &self.id)
    }

    fn queue_txn(&self) -> Txn {
        self.session.txn().guard(self.token())
    }

    /// Creates a transaction that deletes the claim, the attempts and the reason.
    fn end(&self) -> Txn {
        let gone = [CLAIMS, ATTEMPTS, REASONS].map(|part| op::delete(key(self.part(part))));
        gone.into_iter().fold(self.queue_txn(), Txn::then)
    }

    fn postponement(&self, reason: &str, pause: Duration) -> Txn {
        let txn = self.queue_txn().then(op::put(self.part(REASONS), cut(reason)));
        let txn = txn.then(op::delete(key(self.part(CLAIMS))));
        if pause.is_zero() {
            return txn;
        }
        txn.then(op::put(self.part(HOLDS), id::due(now_ms(), pause).to_string()))
    }

    fn burial(&self, reason: &str) -> Txn {
        self.queue_txn()
            .then(op::put(self.part(DEAD), self.payload.clone()))
            .then(op::put(self.part(REASONS), cut(reason)))
            .then(op::delete(key(self.part(CLAIMS))))
            .then(op::delete(key(self.part(ITEMS))))
    }

    async fn finish(&mut self, txn: Txn) -> Result<()> {
        let outcome = txn.await;
        // A fenced claim has ended. After any other rejection it still exists, and dropping it releases it.
        if outcome.is_ok() || outcome.as_ref().is_err_and(Error::is_fenced) {
            self.is_open = false;
        }
        outcome.map(|_| ())
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.is_open {
            return;
        }
        let (claim, attempts) = (self.part(CLAIMS), self.part(ATTEMPTS));
        let (session, mark) = (self.session.clone(), std::mem::take(&mut self.mark));
        spawn_cleanup(async move {
            // Compares the value instead of the token, because the response with the token may have been
            // lost.
            let mine = compare::value(claim.clone()).eq(mark);
            let release = session.txn().when(mine).then(op::add(attempts, -1)).then(op::delete(key(claim)));
            // If this fails, the session's end releases the item.
            let _ = release.await;
        });
    }
}

pub(super) fn cut(reason: &str) -> String {
    let mut end = reason.len().min(REASON_BYTES_MAX);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    reason[..end].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_reasons_are_cut_between_characters() {
        assert_eq!(cut("short"), "short");
        let long = "ü".repeat(REASON_BYTES_MAX);
        assert_eq!(cut(&format!("x{long}")).len(), REASON_BYTES_MAX - 1);
    }
}
