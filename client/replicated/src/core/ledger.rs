//! Ledger of a key: changes that its requests make, on their way into the log.
//!
//! Requests add *entries*: new state, attempts of steps, replies. One transaction at a time writes all waiting entries
//! in order, so the next request can already use a result that is not in the log yet. A call or a reply is sent only
//! after the log contains everything that it depends on.

use super::engine::ReplicaEngine;
use super::job::JobResult;
use super::rules::ReplicaRule;
use super::vote::{ReplicaBallot, VoteVerdict};
use crate::call::CallId;
use crate::json_text::JsonText;
use crate::records::{BODY_BYTES_MAX, StateValues, write};
use oarlock_client::{Error, wire};
use oarlock_steps::{KeyChange, KeyCondition, KeyWrite, KeyWriteReply};
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, oneshot, watch};

/// Maximum number of changes in one transaction, well below the server's limit.
const CHANGES_MAX: usize = 400;
/// Maximum size of one transaction in bytes.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// Changes that take effect atomically.
#[derive(Debug, Default)]
pub(crate) struct LedgerEntry {
    pub(crate) when: Vec<KeyCondition>,
    pub(crate) then: Vec<KeyChange>,
    /// Values that are set or removed in the state.
    pub(crate) writes: BTreeMap<String, Option<JsonText>>,
    /// Result that a majority of replicas must agree on first, if they vote.
    pub(crate) ballot: Option<ReplicaBallot>,
    /// Request that ends with this entry.
    pub(crate) ends: Option<FinishedRequest>,
    /// Sender for the revision that has written the entry.
    pub(crate) written: Option<oneshot::Sender<u64>>,
}

/// Request that was completed in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FinishedRequest {
    pub(crate) id: String,
    pub(crate) result: JobResult,
    /// Backends that store responses for the request, each with one of its calls.
    pub(crate) calls: BTreeMap<String, CallId>,
}

/// Reason why the log has rejected an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LedgerRefusal {
    /// The key belongs to another replica.
    Epoch,
    /// The log differs from what this process knows, or may differ. Running handlers must start again with the state in
    /// the log.
    Basis,
}

pub(crate) struct KeyLedger {
    inner: Mutex<LedgerState>,
    added: Notify,
    committed: watch::Sender<u64>,
}

struct LedgerState {
    /// State after all entries.
    values: StateValues,
    /// Revision of the state in the log; 0 if there is none.
    revision: u64,
    /// Waiting entries. For each entry that changes the state, also the state's record after it.
    waiting: Vec<(LedgerEntry, Option<bytes::Bytes>)>,
    /// Number of the last entry.
    last: u64,
    ended: Vec<FinishedRequest>,
}

impl KeyLedger {
    /// Creates a ledger for a state that was read at this revision.
    pub(crate) fn new(values: StateValues, revision: u64) -> Self {
        let inner = LedgerState { values, revision, waiting: Vec::new(), last: 0, ended: Vec::new() };
        Self { inner: Mutex::new(inner), added: Notify::new(), committed: watch::Sender::new(0) }
    }

    fn lock(&self) -> MutexGuard<'_, LedgerState> {
        // Nothing panics while this lock is held.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a value of the state after the last entry.
    pub(crate) fn value(&self, name: &str) -> Option<JsonText> {
        self.lock().values.get(name).cloned()
    }

    /// Returns the revision of the state in the log, as far as it is known here.
    pub(crate) fn revision(&self) -> u64 {
        self.lock().revision
    }

    /// Returns the state after the last entry.
    pub(crate) fn values(&self) -> StateValues {
        self.lock().values.clone()
    }

    /// Adds an entry.
    ///
    /// # Errors
    /// The size of the new state in bytes, if it is too large for a key. Nothing was added then.
    pub(crate) fn add(&self, mut entry: LedgerEntry) -> Result<(), usize> {
        let mut inner = self.lock();
        let mut record = None;
        if !entry.writes.is_empty() {
            let mut values = inner.values.clone();
            for (name, value) in take(&mut entry.writes) {
                match value {
                    Some(value) => drop(values.insert(name, value)),
                    None => drop(values.remove(&name)),
                }
            }
            let written = write(&values);
            if written.len() > BODY_BYTES_MAX {
                return Err(written.len());
            }
            inner.values = values;
            record = Some(written);
        }
        inner.waiting.push((entry, record));
        inner.last += 1;
        self.added.notify_one();
        Ok(())
    }

    /// Adds an entry. The future returns its revision when the log contains it and all earlier entries. It never returns if
    /// the log rejects one of them, because the lane then drops the run.
    ///
    /// # Errors
    /// Same as for [`add`](Self::add).
    pub(crate) fn write(&self, entry: LedgerEntry) -> Result<impl Future<Output = u64> + use<>, usize> {
        let (sender, written) = oneshot::channel();
        self.add(LedgerEntry { written: Some(sender), ..entry })?;
        Ok(async {
            let Ok(revision) = written.await else { return std::future::pending().await };
            revision
        })
    }

    /// Waits until the log contains all entries that were added before.
    pub(crate) async fn stored(&self) {
        let last = self.lock().last;
        let mut committed = self.committed.subscribe();
        // The sender exists as long as the ledger.
        let _ = committed.wait_for(|committed| *committed >= last).await;
    }

    /// Returns whether the log contains all entries.
    pub(crate) fn is_stored(&self) -> bool {
        *self.committed.borrow() == self.lock().last
    }

    /// Returns a receiver that changes with every transaction.
    pub(crate) fn progress(&self) -> watch::Receiver<u64> {
        self.committed.subscribe()
    }

    /// Returns the requests that have ended since the last call.
    pub(crate) fn ended(&self) -> Vec<FinishedRequest> {
        take(&mut self.lock().ended)
    }

    /// Writes entries to the log until it rejects one.
    pub(crate) async fn write_entries(&self, engine: &ReplicaEngine, key: &str, epoch: u64) -> LedgerRefusal {
        let state = engine.keys.state(key);
        loop {
            let batch = self.batch();
            if batch.is_empty() {
                self.added.notified().await;
                continue;
            }

            // Every transaction needs the state that its entries were computed from, even if it does not change it.
            let count = batch.len() as u64;
            let mut write = KeyWrite { guards: engine.guards(key, epoch), ..KeyWrite::default() };
            write.when.push(KeyCondition::Unchanged(state.clone(), self.revision()));

            let mut ended = Vec::new();
            let mut waiting = Vec::new();
            let mut record = None;
            for (entry, values) in batch {
                if let Some((voter, ballot)) = engine.voter.as_ref().zip(entry.ballot) {
                    match engine.vote(voter, key, &ballot).await {
                        VoteVerdict::Agreed => {}
                        VoteVerdict::Over => return LedgerRefusal::Basis,
                        VoteVerdict::Alone => return LedgerRefusal::Epoch,
                    }
                }
                write.when.extend(entry.when);
                write.then.extend(entry.then);
                ended.extend(entry.ends);
                waiting.extend(entry.written);
                record = values.or(record);
            }
            if !ReplicaRule::Basis.holds() {
                write.when.clear();
            }

            let is_changed = record.is_some();
            write.then.extend(record.map(|record| KeyChange::Put(state.clone(), record)));
            let revision = match commit(engine, write).await {
                Ok(revision) => revision,
                Err(refusal) => return refusal,
            };

            // The runs that continue now read the state's revision, so it changes first.
            if is_changed {
                assert!(revision > self.revision(), "a write of the state has a new revision");
                self.lock().revision = revision;
            }
            self.lock().ended.extend(ended);
            self.committed.send_modify(|committed| *committed += count);
            for sender in waiting {
                // The run may have ended.
                let _ = sender.send(revision);
            }
        }
    }

    /// Returns the next entries that fit one transaction.
    fn batch(&self) -> Vec<(LedgerEntry, Option<bytes::Bytes>)> {
        let mut inner = self.lock();
        let (mut changes, mut bytes) = (0, 0);
        let fits = |(entry, record): &(LedgerEntry, Option<bytes::Bytes>)| {
            changes += entry.then.len() + entry.when.len();
            // Only the last of several versions of the state is written.
            let own: usize = entry.then.iter().map(bytes_of).sum();
            bytes += own;
            changes <= CHANGES_MAX && bytes + record.as_ref().map_or(0, |record| record.len()) <= BYTES_MAX
        };
        let count = inner.waiting.iter().map(fits).take_while(|fits| *fits).count();
        // A single entry may exceed the limit.
        let count = count.max(1).min(inner.waiting.len());
        inner.waiting.drain(..count).collect()
    }
}

/// Returns the number of bytes that a change adds to its transaction.
fn bytes_of(change: &KeyChange) -> usize {
    match change {
        KeyChange::Put(key, value) | KeyChange::PutOwned(key, value) => key.len() + value.len(),
        KeyChange::Delete(key) | KeyChange::DeletePrefix(key) => key.len(),
        KeyChange::Other(_) => unreachable!("handlers have no operations of their own in Oarlock"),
    }
}

/// Repeats a write until there is a response. Returns the revision.
async fn commit(engine: &ReplicaEngine, write: KeyWrite) -> Result<u64, LedgerRefusal> {
    for attempt in 1.. {
        match engine.environment.write(write.clone()).await {
            Ok(KeyWriteReply::Done { revision, .. }) => return Ok(revision),
            Ok(KeyWriteReply::ConditionFailed { .. }) => return Err(LedgerRefusal::Basis),
            Err(error) if is_over(&error) => return Err(LedgerRefusal::Epoch),
            // The write may have happened, or may still happen. Only reading the log can show that.
            Err(error) if !error.had_no_effect() => return Err(LedgerRefusal::Basis),
            Err(error) => {
                if !error.is_passing() {
                    engine.runtime.report(format!("Oarlock does not take what requests have done: {error}"));
                }
                engine.runtime.pause(attempt).await;
            }
        }
    }
    unreachable!("attempts never run out")
}

/// Returns whether an error means that the writer does not own the key any more.
pub(crate) fn is_over(error: &Error) -> bool {
    error.is_fenced()
        || matches!(error, Error::SessionLost { .. } | Error::NotHeld { .. })
        || error.code() == Some(wire::ErrorCode::SessionNotFound)
}
