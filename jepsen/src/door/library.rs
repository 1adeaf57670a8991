//! Client that reads and writes keys through Oarlock's client library, which retries and hedges its calls.

use super::native::{guarded_txn, reads, swap_txn};
use super::{ClientResult, Freshness, Record, Step};
use oarlock_client::{Client, Error, KeyValue, TxnOutcome, key};
use oarlock_faults::history::{Failure, FailureKind};
use oarlock_proto::v1;

/// Name in the history for the member that the library chooses.
pub const ANY_MEMBER: &str = "any";

pub(super) struct LibraryDoor {
    pub(super) client: Client,
}

impl LibraryDoor {
    pub(super) async fn get(&self, name: &str, freshness: Freshness) -> ClientResult<(Option<Record>, u64)> {
        // A read of a range also returns the revision.
        let read = self.client.range(key(name.to_owned()));
        let read = match freshness {
            Freshness::Linearizable => read,
            Freshness::Serializable => read.serializable(),
        };
        let page = read.await.map_err(|error| library_failure(&error))?;
        Ok((page.records.first().map(record), page.revision))
    }

    pub(super) async fn put(&self, name: &str, value: &str, owner: u64) -> ClientResult<u64> {
        let written = self.client.put(name.to_owned(), value.to_owned()).owner_id(owner).await;
        Ok(written.map_err(|error| library_failure(&error))?.revision)
    }

    pub(super) async fn delete(&self, name: &str) -> ClientResult<(bool, u64)> {
        let deleted = self.client.delete(key(name.to_owned())).await;
        let deleted = deleted.map_err(|error| library_failure(&error))?;
        Ok((deleted.deleted > 0, deleted.revision))
    }

    pub(super) async fn cas(
        &self,
        name: &str,
        expected: Option<&str>,
        new: &str,
    ) -> ClientResult<(bool, u64)> {
        let outcome = self.txn(swap_txn(name, expected, new)).await?;
        Ok((outcome.succeeded, outcome.revision))
    }

    pub(super) async fn transact(
        &self,
        unchanged: &[(String, u64)],
        steps: &[Step],
    ) -> ClientResult<(bool, Vec<Option<Record>>, u64)> {
        let outcome = self.txn(guarded_txn(unchanged, steps)).await?;
        Ok((outcome.succeeded, reads(outcome.results), outcome.revision))
    }

    async fn txn(&self, wire: v1::Txn) -> ClientResult<TxnOutcome> {
        let txn = wire.compare.into_iter().fold(self.client.txn(), |txn, condition| txn.when(condition));
        let txn = wire.then.into_iter().fold(txn, |txn, operation| txn.then(operation));
        txn.await.map_err(|error| library_failure(&error))
    }
}

fn record(found: &KeyValue) -> Record {
    Record {
        key: String::from_utf8_lossy(&found.key).into_owned(),
        value: found.text().into_owned(),
        created: found.create_revision,
        modified: found.mod_revision,
        owner: found.owner,
    }
}

/// Converts an error of the library. The history records `fail` exactly if the library says that nothing was done.
pub fn library_failure(error: &Error) -> Failure {
    let kind = match error {
        _ if !error.had_no_effect() => FailureKind::Unknown,
        Error::NotProposed { .. } => FailureKind::NotProposed,
        _ => FailureKind::Rejected,
    };
    Failure::new(kind, error.to_string())
}
