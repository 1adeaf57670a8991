//! Converts etcd's transactions to those of the state, and keeps what is needed to convert their results back.

use super::plan::ReadPlan;
use crate::etcd::convert::key_range;
use oarlock_proto::etcd::etcdserverpb::{
    self as pb, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, compare, request_op,
};
use oarlock_types::command::{Compare, CompareOp, CompareTarget, KvOp, KvPut, KvTxn};
use oarlock_types::{Revision, SessionId};

/// Kinds of the operations in a transaction, needed to convert their results.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TxnShape {
    /// Operations of the success branch.
    pub then: Vec<OpShape>,
    /// Operations of the failure branch.
    pub otherwise: Vec<OpShape>,
}

impl TxnShape {
    /// Returns the operations of the branch that ran.
    pub fn branch(&self, succeeded: bool) -> &[OpShape] {
        if succeeded { &self.then } else { &self.otherwise }
    }
}

/// Kind of one operation.
#[derive(Clone, Debug, PartialEq)]
pub enum OpShape {
    /// A read, with its plan.
    Range(Box<ReadPlan>),
    /// A put or a delete.
    Write,
    /// A nested transaction.
    Txn(TxnShape),
}

/// Ways in which a transaction may be executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnHandling {
    /// True if no branch changes anything, so that the log is not needed.
    pub reads_only: bool,
    /// True if all reads accept the state of this member, without a quorum.
    pub serializable: bool,
}

/// Returns how a transaction may be executed. One that only compares is linearizable.
pub fn kind(request: &TxnRequest) -> TxnHandling {
    let (mut reads, mut serializable_reads) = (0_usize, 0_usize);
    let reads_only = look(request, &mut reads, &mut serializable_reads);
    TxnHandling { reads_only, serializable: reads > 0 && reads == serializable_reads }
}

fn look(request: &TxnRequest, reads: &mut usize, serializable_reads: &mut usize) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(request_op::Request::RequestRange(range)) => {
            *reads += 1;
            *serializable_reads += usize::from(range.serializable);
            true
        }
        Some(request_op::Request::RequestTxn(inner)) => look(inner, reads, serializable_reads),
        Some(request_op::Request::RequestPut(_) | request_op::Request::RequestDeleteRange(_)) | None => false,
    })
}

/// Converts a transaction that was checked.
///
/// Set `whole` for a transaction that changes something: then the state rejects it unless it can return the reads
/// completely. The rest of a read could not be read afterwards as the transaction saw it.
pub fn txn(request: TxnRequest, whole: bool) -> (KvTxn, TxnShape) {
    let (then, then_shape) = branch(request.success, whole);
    let (otherwise, otherwise_shape) = branch(request.failure, whole);
    let compare = request.compare.into_iter().map(comparison).collect();
    (KvTxn { compare, then, otherwise }, TxnShape { then: then_shape, otherwise: otherwise_shape })
}

fn branch(ops: Vec<RequestOp>, whole: bool) -> (Vec<KvOp>, Vec<OpShape>) {
    ops.into_iter().filter_map(|op| op.request).map(|request| operation(request, whole)).unzip()
}

fn operation(request: request_op::Request, whole: bool) -> (KvOp, OpShape) {
    match request {
        request_op::Request::RequestRange(request) => {
            let asked = request.revision;
            let mut plan = ReadPlan::of(request);
            plan.query.whole = whole;
            if whole {
                plan.query.top = plan.top();
            }
            // Within a transaction, etcd takes a negative revision for a compacted one. The state rejects it as a
            // future one, and `errors` converts that.
            plan.query.revision = Revision(asked.cast_unsigned());
            (KvOp::Range(plan.query.clone()), OpShape::Range(Box::new(plan)))
        }
        request_op::Request::RequestPut(request) => (KvOp::Put(put(request)), OpShape::Write),
        request_op::Request::RequestDeleteRange(request) => (delete(request), OpShape::Write),
        request_op::Request::RequestTxn(request) => {
            let (txn, shape) = txn(request, whole);
            (KvOp::Txn(txn), OpShape::Txn(shape))
        }
    }
}

/// Converts a put that was checked.
pub fn put(request: PutRequest) -> KvPut {
    KvPut {
        key: request.key,
        value: request.value,
        owner: SessionId(request.lease.cast_unsigned()),
        want_previous: request.prev_kv,
        keep_value: request.ignore_value,
        keep_owner: request.ignore_lease,
        if_absent: false,
    }
}

/// Converts a delete that was checked.
pub fn delete(request: DeleteRangeRequest) -> KvOp {
    let range = key_range(request.key, request.range_end);
    KvOp::Delete { range, want_previous: request.prev_kv, limit: 0 }
}

/// Converts a comparison. One that the state's numbers cannot express holds always or never.
fn comparison(request: pb::Compare) -> Compare {
    let range = key_range(request.key, request.range_end);
    let target = compare::CompareTarget::try_from(request.target);
    let (target, op) = match (compare::CompareResult::try_from(request.result), &target) {
        (Ok(result), _) => sides(target, request.target_union, result),
        // As in etcd, a comparison with an unknown operator holds. One of values does so only if there are keys.
        (Err(_), Ok(compare::CompareTarget::Value)) => (CompareTarget::Count(0), CompareOp::Greater),
        (Err(_), _) => always(true),
    };
    Compare { range, target, op }
}

fn sides<E>(
    target: Result<compare::CompareTarget, E>,
    right: Option<compare::TargetUnion>,
    result: compare::CompareResult,
) -> (CompareTarget, CompareOp) {
    use compare::{CompareTarget as Left, TargetUnion as Right};
    let op = op(result);
    // An operand of another kind than the compared field counts as zero, or as empty.
    match (target, right) {
        (Ok(Left::Version), Some(Right::Version(right))) => number(right, op, CompareTarget::Version),
        (Ok(Left::Version), _) => (CompareTarget::Version(0), op),
        (Ok(Left::Create), Some(Right::CreateRevision(right))) => {
            number(right, op, |right| CompareTarget::CreateRevision(Revision(right)))
        }
        (Ok(Left::Create), _) => (CompareTarget::CreateRevision(Revision(0)), op),
        (Ok(Left::Mod), Some(Right::ModRevision(right))) => {
            number(right, op, |right| CompareTarget::ModRevision(Revision(right)))
        }
        (Ok(Left::Mod), _) => (CompareTarget::ModRevision(Revision(0)), op),
        (Ok(Left::Value), Some(Right::Value(right))) => (CompareTarget::Value(right), op),
        (Ok(Left::Value), _) => (CompareTarget::Value(bytes::Bytes::new()), op),
        (Ok(Left::Lease), Some(Right::Lease(right))) => lease(right, op),
        (Ok(Left::Lease), _) => (CompareTarget::Owner(SessionId(0)), op),
        // An unknown field is equal to anything.
        (Err(_), _) => always(op == CompareOp::Equal),
    }
}

fn op(result: compare::CompareResult) -> CompareOp {
    match result {
        compare::CompareResult::Equal => CompareOp::Equal,
        compare::CompareResult::Greater => CompareOp::Greater,
        compare::CompareResult::Less => CompareOp::Less,
        compare::CompareResult::NotEqual => CompareOp::NotEqual,
    }
}

/// Compares a field with a signed number. The fields are never negative, so they are greater than any negative number.
fn number(right: i64, op: CompareOp, target: impl Fn(u64) -> CompareTarget) -> (CompareTarget, CompareOp) {
    match u64::try_from(right) {
        Ok(right) => (target(right), op),
        Err(_) => always(matches!(op, CompareOp::Greater | CompareOp::NotEqual)),
    }
}

/// Compares the ids of leases. Equality compares their 64 bits. For the order, a negative id is below all others, as in
/// etcd.
fn lease(right: i64, op: CompareOp) -> (CompareTarget, CompareOp) {
    match op {
        CompareOp::Equal | CompareOp::NotEqual => {
            (CompareTarget::Owner(SessionId(right.cast_unsigned())), op)
        }
        CompareOp::Greater | CompareOp::Less => {
            number(right, op, |right| CompareTarget::Owner(SessionId(right)))
        }
    }
}

/// Returns a comparison that holds for every key, present or absent, or for none.
fn always(holds: bool) -> (CompareTarget, CompareOp) {
    let op = if holds { CompareOp::Less } else { CompareOp::Greater };
    (CompareTarget::Version(u64::MAX), op)
}
