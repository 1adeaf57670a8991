//! Finds the outcome of transactions without a stored decision. It follows from their receipts, their age, and whether
//! their coordinators are alive.

use super::rules::CommitRule;
use super::snapshot::{age, no_access};
use super::{BATCH, DomainSnapshot, TransactionProtocol};
use crate::error::Error;
use crate::id::TxId;
use crate::records::{self, DecisionRecord};
use crate::resource::{Decision, Failure, Wanted};
use futures::future;
use oarlock_steps::{KeyChange, KeyCondition, KeySpan, KeyWrite, KeyWriteReply};
use std::collections::{BTreeMap, HashSet};
use std::time::SystemTime;

/// Evidence of a commit in the receipts of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CommitProof {
    /// A resource has a receipt: the transaction was committed.
    Receipt,
    /// The named resource did not answer, and the others have no receipt.
    Away(String),
    /// None of the resources has a receipt, and all of them answered.
    None,
}

/// Conclusion about a transaction without a stored decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Conclusion {
    /// The transaction was committed, and its decision was forgotten, or lost when Oarlock was restored from a backup.
    Committed,
    /// The outcome cannot be known now, for the given reason.
    Wait(String),
    /// The receipts may have been purged.
    TooOld,
    /// The transaction is aborted: no process can commit it any more.
    Aborted,
    /// The coordinator is alive, and may still commit the transaction.
    Current,
}

impl TransactionProtocol {
    /// Asks all resources that may have taken part for receipts of these transactions.
    pub(super) async fn search_receipts(
        &self,
        snapshot: &DomainSnapshot,
        txs: &[TxId],
    ) -> BTreeMap<TxId, CommitProof> {
        if txs.is_empty() {
            return BTreeMap::new();
        }
        let of = |name: &str| -> Vec<TxId> {
            txs.iter().filter(|tx| snapshot.may_have_branch(name, **tx)).copied().collect()
        };
        let asked: Vec<(&String, Vec<TxId>)> = snapshot.voters.iter().map(|name| (name, of(name))).collect();
        let answers = future::join_all(asked.iter().map(|(name, txs)| self.receipts_at(name, txs))).await;
        let search_receipts = |tx: &TxId| {
            let mut proof = CommitProof::None;
            for (name, answer) in
                snapshot.voters.iter().zip(&answers).filter(|(name, _)| snapshot.may_have_branch(name, *tx))
            {
                match answer {
                    Ok(committed) if committed.contains(tx) => return (*tx, CommitProof::Receipt),
                    Ok(_) => {}
                    Err(_) => proof = CommitProof::Away(name.clone()),
                }
            }
            (*tx, proof)
        };
        txs.iter().map(search_receipts).collect()
    }

    /// Returns which of these transactions have a receipt in a resource.
    async fn receipts_at(&self, name: &str, txs: &[TxId]) -> Result<HashSet<TxId>, Failure> {
        let Some(resource) = self.resources.get(name) else { return Err(no_access(name)) };
        let mut committed = HashSet::new();
        for batch in txs.chunks(BATCH) {
            let ids = batch.iter().map(|tx| tx.branch(name).to_string()).collect();
            let found: HashSet<String> =
                resource.receipts(Wanted::Ids(ids)).await?.into_iter().map(|receipt| receipt.id).collect();
            committed.extend(batch.iter().filter(|tx| found.contains(&tx.branch(name).to_string())));
        }
        Ok(committed)
    }

    /// Writes the abort of a transaction whose coordinator is alive, unless the transaction is decided. Returns the
    /// decision that is stored now, or `None` if the coordinator's key has changed since `before`: then all has to be
    /// read again.
    pub(super) async fn write_abort(
        &self,
        before: &DomainSnapshot,
        tx: TxId,
        by: &str,
    ) -> Result<Option<Decision>, Error> {
        let key = self.keys.decision(tx);
        let mut when = vec![KeyCondition::Absent(key.clone())];
        if CommitRule::Touch.holds() {
            let Some((coordinator, changed)) = before.epochs.get(&tx.epoch) else { return Ok(None) };
            when.push(KeyCondition::Unchanged(coordinator.clone(), *changed));
        }
        let record = DecisionRecord {
            decision: Decision::Abort,
            branches: Vec::new(),
            followers: Vec::new(),
            by: by.to_owned(),
        };
        let then = vec![KeyChange::Put(key.clone(), records::write(&record).into())];
        let write =
            KeyWrite { when, then, otherwise: vec![KeySpan::one(key.clone())], ..KeyWrite::default() };
        match self.environment.write(write).await? {
            KeyWriteReply::Done { .. } => Ok(Some(Decision::Abort)),
            KeyWriteReply::ConditionFailed { read } => match read.get(&key) {
                None => Ok(None),
                Some(record) => Ok(Some(records::read::<DecisionRecord>(&key, &record.value)?.decision)),
            },
        }
    }
}

impl DomainSnapshot {
    /// Concludes the outcome of a transaction without a decision. `now` must be read after the search for receipts,
    /// because receipts may have been purged during the search.
    pub(super) fn conclude(&self, tx: TxId, proof: &CommitProof, now: SystemTime) -> Conclusion {
        match proof {
            CommitProof::Receipt => return Conclusion::Committed,
            CommitProof::Away(name) if !self.is_young(tx, now) || !self.is_home => {
                return Conclusion::Wait(format!("{name} is out of reach, and may have committed it"));
            }
            CommitProof::Away(_) | CommitProof::None => {}
        }
        if CommitRule::AgeInId.holds() && self.is_too_old(tx, now) {
            return Conclusion::TooOld;
        }
        if !self.is_home {
            let why =
                "after a failover or a restore, this cluster may lack the decision. Confirm the cluster";
            return Conclusion::Wait(why.to_owned());
        }
        if self.is_current(tx) { Conclusion::Current } else { Conclusion::Aborted }
    }
}

impl TransactionProtocol {
    /// Explains why these prepared transactions are not finished yet. Changes nothing.
    pub(crate) async fn reasons(&self, snapshot: &DomainSnapshot, txs: &[TxId]) -> BTreeMap<TxId, String> {
        let settings = &snapshot.domain.settings;
        let open: Vec<TxId> = txs.iter().filter(|tx| !snapshot.decisions.contains_key(tx)).copied().collect();
        let proofs = self.search_receipts(snapshot, &open).await;
        let now = self.environment.now();
        let reason = |tx: &TxId| match snapshot.decisions.get(tx).map(|record| record.decision) {
            Some(Decision::Commit) => {
                "commit is decided; a resolver has still to tell the database".to_owned()
            }
            Some(Decision::Abort) => "abort is decided; a resolver has still to tell the database".to_owned(),
            None => match snapshot.conclude(*tx, &proofs[tx], now) {
                Conclusion::Committed => {
                    "another database has committed it; a resolver commits it here".to_owned()
                }
                Conclusion::Wait(why) => why,
                Conclusion::TooOld => {
                    "it is older than receipts are kept; end it by `oarlock atomic force`".to_owned()
                }
                Conclusion::Aborted => "its coordinator is gone; a resolver rolls it back".to_owned(),
                Conclusion::Current if age(*tx, now) < settings.max_prepared => {
                    "its program is at work".to_owned()
                }
                Conclusion::Current => "nobody has decided it in time; a resolver aborts it".to_owned(),
            },
        };
        txs.iter().map(|tx| (*tx, reason(tx))).collect()
    }
}
