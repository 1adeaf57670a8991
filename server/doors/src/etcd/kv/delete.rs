//! Deletes a range and returns the removed records, however large they are.
//!
//! A reply of the log has a few MiB at most. If the records are larger, they are read first, in pages. Then a
//! transaction deletes the range if nothing in it has changed since, so that the client gets exactly what was removed.

use super::answer::KvTxnOutcome;
use super::consistency;
use super::gather::{GatherShare, Gathered, gather};
use super::plan::{ReadPlan, ReadRemainder};
use crate::etcd::door::{EtcdCaller, EtcdDoor};
use oarlock_node::core::request::{MemberRequest, WriteRequest};
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, KeyRange, KvOp, KvOpReply, KvTxn, RangeQuery, TxnReply,
};
use oarlock_types::{Command, Revision};
use tonic::Status;

/// Number of attempts, if the range changes during each of them.
const ATTEMPTS: usize = 5;

/// Deletes a range and returns the removed records; `None` if the range changed during every attempt.
///
/// # Errors
/// The member refuses a request, or the response is too large.
pub async fn large(
    door: &EtcdDoor,
    client: &EtcdCaller,
    range: &KeyRange,
    share: &mut GatherShare<'_>,
) -> Result<Option<KvTxnOutcome>, Status> {
    for _ in 0..ATTEMPTS {
        share.clear();
        let plan = ReadPlan { query: RangeQuery::of(range.clone()), rest: ReadRemainder::default() };
        let pages = plan.pages(consistency(false)).restartable();
        let read = gather(door, client, &plan, pages, Gathered::default(), share).await;
        let read = read.map_err(with_advice_for_deletes)?;
        let delete = KvOp::Delete { range: range.clone(), want_previous: false, limit: 0 };
        let compare = unchanged(range, read.revision, read.reply.count);
        let txn = KvTxn { compare, then: vec![delete], ..KvTxn::default() };
        let done = KvTxnOutcome::of(
            door.ask(client, MemberRequest::Write(WriteRequest::of(Command::Txn(txn)))).await?,
        )?;
        if done.txn.succeeded {
            let previous = read.reply.records;
            let result = KvOpReply::Delete { deleted: previous.len() as u64, previous };
            let txn = TxnReply { succeeded: true, results: vec![result] };
            return Ok(Some(KvTxnOutcome { txn, ..done }));
        }
    }
    Ok(None)
}

/// Replaces the advice of a read that found no memory, because a delete has neither a limit nor a stream.
fn with_advice_for_deletes(status: Status) -> Status {
    match status.message().split_once("; ") {
        Some((cause, advice)) if advice.contains("RangeStream") => Status::resource_exhausted(format!(
            "{cause}; nothing was deleted. Delete without prev_kv, or in smaller ranges"
        )),
        Some(_) | None => status,
    }
}

/// Returns comparisons that hold if the range still has `count` keys, none of them changed after `revision`.
fn unchanged(range: &KeyRange, revision: Revision, count: u64) -> Vec<Compare> {
    let compare = |target, op| Compare { range: range.clone(), target, op };
    vec![
        compare(CompareTarget::Count(count), CompareOp::Equal),
        compare(CompareTarget::ModRevision(revision.next()), CompareOp::Less),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_advice_for_reads_is_replaced() {
        let too_large =
            Status::resource_exhausted("etcdserver: too large; ask for parts, or use RangeStream");
        let advice =
            "etcdserver: too large; nothing was deleted. Delete without prev_kv, or in smaller ranges";
        assert_eq!(with_advice_for_deletes(too_large).message(), advice);
        assert_eq!(with_advice_for_deletes(Status::unavailable("busy; retry")).message(), "busy; retry");
    }
}
