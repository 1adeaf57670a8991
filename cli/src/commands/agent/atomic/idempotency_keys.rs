//! Remembers which transaction an `Idempotency-Key` stands for.
//!
//! A program that has lost a response, or was started again, does its work in a new transaction. The key says
//! that it is the same work. A transaction gets the key when it begins, or at the latest before it is
//! decided. A later transaction with the same key first aborts the earlier one, and gets the key only if that
//! was possible. So of all transactions with one key, at most one is committed.
//!
//! ```text
//! {root}/requests/keys/{key}             the transaction that has the key
//! {root}/requests/times/{begun}/{key}    the same, in order of time, to find what is old
//! ```

use oarlock_atomic::{Answer, Decision, Error, Operator, Settings, TxId};

use oarlock_client::{Client, KeyValue, TxnOutcome, between, compare, key, op};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Longest key in bytes, the same as for writes to Oarlock itself.
pub const KEY_BYTES_MAX: usize = 256;
/// Time between two searches for keys that are too old.
const SWEEP_EVERY: Duration = Duration::from_secs(60 * 60);
/// Time before the first search, which an agent that restarts often must reach, too.
const FIRST_SWEEP_AFTER: Duration = Duration::from_secs(60);
/// Keys that one request reads.
const PAGE: u64 = 100;

/// Idempotency keys and their transactions, stored in Oarlock.
pub struct IdempotencyKeys {
    client: Client,
    prefix: String,
    operator: Arc<Operator>,
}

/// The transaction that has a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOwner {
    /// The transaction that asks. It may be committed.
    ThisTransaction,
    /// An earlier transaction, which is committed or may be.
    Earlier(TxId, Answer),
    /// A later transaction, which has aborted the one that asks.
    Later,
}

/// Availability of a key for a new transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyState {
    /// The new transaction may have the key, unless the key has changed since this revision.
    Free(u64),
    /// An earlier transaction has the key, and is committed or may be.
    Used(TxId, Answer),
}

impl IdempotencyKeys {
    /// Keys of the transactions below `root`. They are deleted at the age at which receipts are.
    pub fn new(client: Client, root: &str, operator: Arc<Operator>) -> Self {
        let prefix = format!("{root}/requests");
        tokio::spawn(sweep(client.clone(), prefix.clone()));
        Self { client, prefix, operator }
    }

    /// Aborts an earlier transaction with this key, so that its locks are free, unless it is committed.
    ///
    /// # Errors
    /// Those of Oarlock.
    pub async fn abort_earlier(&self, key: &str) -> Result<KeyState, Error> {
        let key = self.key(key);
        let read = self.client.txn().then(op::get(key.clone())).await?;
        let Some(record) = read.first_record() else { return Ok(KeyState::Free(0)) };
        let owner = owner(&key, &record)?;
        Ok(match self.operator.abort(owner).await? {
            Answer::Aborted => KeyState::Free(record.mod_revision),
            answer @ (Answer::Committed | Answer::Undecided | Answer::TooOld) => {
                KeyState::Used(owner, answer)
            }
        })
    }

    /// Gives a key to a transaction that begins. Returns false if the key has changed since revision `found`,
    /// at which it was free.
    ///
    /// # Errors
    /// Those of Oarlock.
    pub async fn assign(&self, key: &str, id: TxId, found: u64) -> Result<bool, Error> {
        Ok(self.put(key, id, found).await?.succeeded)
    }

    /// Gives a key to a transaction that is to be committed, unless an earlier one has the key and may be
    /// committed.
    ///
    /// # Errors
    /// Those of Oarlock.
    pub async fn claim(&self, key: &str, id: TxId) -> Result<KeyOwner, Error> {
        let mut known = 0; // revision of a claim whose transaction was aborted
        loop {
            let outcome = self.put(key, id, known).await?;
            if outcome.succeeded {
                return Ok(KeyOwner::ThisTransaction);
            }
            // The claim may have been deleted in between, because it was too old.
            let Some(record) = outcome.first_record() else {
                known = 0;
                continue;
            };
            let owner = owner(&self.key(key), &record)?;
            if owner == id {
                return Ok(KeyOwner::ThisTransaction);
            }
            if self.operator.decision(id).await? == Some(Decision::Abort) {
                return Ok(KeyOwner::Later);
            }
            match self.operator.abort(owner).await? {
                Answer::Aborted => known = record.mod_revision,
                answer @ (Answer::Committed | Answer::Undecided | Answer::TooOld) => {
                    return Ok(KeyOwner::Earlier(owner, answer));
                }
            }
        }
    }

    /// Writes the transaction of a key, if the key was last changed at revision `found`. Otherwise reads it.
    async fn put(&self, key: &str, id: TxId, found: u64) -> Result<TxnOutcome, Error> {
        let time = time_key(&self.prefix, id.number, key);
        let key = self.key(key);
        let put = self
            .client
            .txn()
            .when(compare::mod_revision(key.clone()).eq(found))
            .then(op::put(key.clone(), id.to_string()))
            .then(op::put(time, id.to_string()))
            .otherwise(op::get(key));
        Ok(put.await?)
    }

    fn key(&self, key: &str) -> String {
        format!("{}/keys/{key}", self.prefix)
    }
}

fn owner(key: &str, record: &KeyValue) -> Result<TxId, Error> {
    let id = std::str::from_utf8(&record.value).ok().and_then(|id| id.parse().ok());
    id.ok_or_else(|| Error::Invalid {
        message: format!("{key} holds no id of a transaction; somebody else writes there"),
    })
}

/// Name of the entry that lists a key in order of time.
fn time_key(prefix: &str, micros: u64, key: &str) -> String {
    format!("{prefix}/times/{micros:020}/{key}")
}

/// Deletes keys whose transactions are older than receipts are kept. Several agents may do so at a time.
async fn sweep(client: Client, prefix: String) {
    let mut pause = FIRST_SWEEP_AFTER;
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, SWEEP_EVERY)).await;
        // What an error leaves behind is deleted an hour later.
        while sweep_page(&client, &prefix, Settings::default().keep).await.is_ok_and(|count| count == PAGE) {}
    }
}

/// Deletes one page of the oldest keys, and returns their number.
async fn sweep_page(client: &Client, prefix: &str, keep: Duration) -> oarlock_client::Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let oldest = u64::try_from(now.saturating_sub(keep).as_micros()).unwrap_or(u64::MAX);
    let (first, last) = (time_key(prefix, 0, ""), time_key(prefix, oldest, ""));
    let page = client.range(between(first.as_bytes()..last.as_bytes())).limit(PAGE).await?;
    for record in &page.records {
        let name = record.key.slice(first.len()..);
        let claim = [prefix.as_bytes(), &b"/keys/"[..], &name[..]].concat();
        // A later transaction may have the key by now. Then only the entry in order of time goes.
        let same = compare::value(claim.clone()).eq(record.value.clone());
        let (claim, time) = (op::delete(key(claim)), op::delete(key(record.key.clone())));
        client.txn().when(same).then(claim).then(time.clone()).otherwise(time).await?;
    }
    Ok(page.records.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_order_of_time_and_found_behind_it() {
        let (early, late) = (time_key("/a", 9, "order/7"), time_key("/a", 1_797_750_000_000_000, "order/7"));
        assert!(early < late && early.len() == late.len());
        assert_eq!(&early[time_key("/a", 0, "").len()..], "order/7");
    }
}
