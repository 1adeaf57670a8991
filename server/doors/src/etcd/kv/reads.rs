//! Completes, sorts and cuts the reads in a transaction.

use super::answer::KvTxnOutcome;
use super::gather::{self, GatherShare, Gathered};
use super::plan::ReadPlan;
use super::txn::{OpShape, TxnShape};
use crate::etcd::door::{EtcdCaller, EtcdDoor};
use oarlock_node::core::request::Consistency;
use oarlock_types::command::{KvOpReply, RangeReply, TxnReply};
use tonic::Status;

/// Returns true if the state has cut none of the reads for their size. For transactions that changed nothing.
pub fn are_whole(done: &mut KvTxnOutcome, shape: &TxnShape) -> bool {
    let revision = done.revision;
    let mut reads = Vec::new();
    collect(&mut done.txn, shape, &mut reads);
    reads.iter().all(|(reply, plan)| gather::is_whole(&plan.query, reply, revision))
}

/// Completes the reads of a transaction that changed nothing: what the state cut for its size is read at the same
/// revision.
///
/// # Errors
/// See [`gather::gather`].
pub async fn complete(
    door: &EtcdDoor,
    client: &EtcdCaller,
    done: &mut KvTxnOutcome,
    shape: &TxnShape,
    share: &mut GatherShare<'_>,
) -> Result<(), Status> {
    let revision = done.revision;
    let mut reads = Vec::new();
    collect(&mut done.txn, shape, &mut reads);
    for (reply, plan) in reads {
        let first = Gathered { reply: std::mem::take(reply), revision };
        // All reads of the transaction are of this revision, so a single one must not start again at a later one.
        let pages = plan.pages(Consistency::Serializable).after_first_page(&first.reply, revision);
        *reply = gather::gather(door, client, plan, pages, first, share).await?.reply;
    }
    Ok(())
}

/// Sorts and cuts the reads of a transaction. All of them are complete: the state rejects a transaction with changes if
/// a read in it is too large.
pub fn arrange(txn: &mut TxnReply, shape: &TxnShape) {
    let mut reads = Vec::new();
    collect(txn, shape, &mut reads);
    for (reply, plan) in reads {
        reply.more |= plan.rest.apply(&mut reply.records);
        plan.rest.strip(&mut reply.records);
    }
}

fn collect<'r>(
    txn: &'r mut TxnReply,
    shape: &'r TxnShape,
    reads: &mut Vec<(&'r mut RangeReply, &'r ReadPlan)>,
) {
    let shapes = shape.branch(txn.succeeded);
    for (result, shape) in txn.results.iter_mut().zip(shapes) {
        match (result, shape) {
            (KvOpReply::Range(reply), OpShape::Range(plan)) => reads.push((reply, plan)),
            (KvOpReply::Txn(inner), OpShape::Txn(shape)) => collect(inner, shape, reads),
            (_, OpShape::Range(_) | OpShape::Write | OpShape::Txn(_)) => {}
        }
    }
}
