//! Transactions of the key-value store: comparisons choose one of two branches, which then runs.
//!
//! As in etcd, all comparisons, nested ones included, see the state before the transaction, so the branches are chosen
//! before anything is changed. Reads in a branch see the transaction's own earlier writes.

use crate::entry::overlay::EntryOverlay;
use crate::keys::{self, StoredSpan};
use crate::kv::range::{self, ReadableRevisions};
use crate::kv::removal_scan::RemovalScan;
use crate::kv::{self, KeyRecord};
use crate::kv::{top_records, update, validate};
use crate::read_ahead::READ_AHEAD_NAMES_MIN;
use crate::record_head::ValuelessView;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, KeyRange, KeyValue, KvOp, KvOpReply, KvTxn, RangeQuery, RangeReply,
    Rejection, TxnReply, successor,
};
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::level::{Gate, ReleaseLevel};
use oarlock_types::limits::RANGE_BYTES_MAX;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::ControlFlow;

/// Executes a transaction in the open revision. A rejected transaction may leave changes behind, which the caller
/// undoes. The first operation that removes the range of `scan` uses it up.
pub(crate) fn execute(
    overlay: &mut EntryOverlay<'_>,
    txn: &KvTxn,
    scan: &mut Option<Box<RemovalScan>>,
) -> Result<TxnReply, Rejection> {
    validate::check(txn, overlay.counters.level)?;
    let mut run = TxnExecution::prepare(overlay, ReadableRevisions::of_overlay(overlay), txn)?;
    if let Some(span) = bulk_span(if run.path[0] { &txn.then } else { &txn.otherwise }) {
        return overlay.with_read_ahead_in(span, |overlay| {
            run.branch(txn, &mut |op, bytes_left| execute_op(overlay, op, bytes_left))
        });
    }
    run.branch(txn, &mut |op, bytes_left| {
        match scan.take_if(|scan| RemovalScan::range_of_operation(op) == Some(scan.range())) {
            // The validation has made sure that no other operation writes in the range.
            Some(scan) => Ok(KvOpReply::Delete { deleted: scan.execute(overlay)?, previous: Vec::new() }),
            None => execute_op(overlay, op, bytes_left),
        }
    })
}

/// Returns the span of a branch that consists of many puts in the order of their keys.
fn bulk_span(branch: &[KvOp]) -> Option<StoredSpan> {
    if branch.len() < READ_AHEAD_NAMES_MIN {
        return None;
    }
    let put_keys = branch.iter().map(|op| if let KvOp::Put(put) = op { Some(&put.key) } else { None });
    let put_keys: Vec<&Bytes> = put_keys.collect::<Option<_>>()?;
    let span = (keys::kv(put_keys.first()?), successor(&keys::kv(put_keys.last()?)));
    put_keys.is_sorted().then_some(span)
}

/// A reply in which the records of the reads are missing, and the queries that read these records, in order.
pub(crate) type TxnReadPlan = (TxnReply, VecDeque<RangeQuery>);

/// Prepares a read-only transaction: does everything except for its reads.
pub(crate) fn plan_reads(
    view: &dyn View,
    readable: ReadableRevisions,
    txn: &KvTxn,
) -> Result<TxnReadPlan, Rejection> {
    // Reads are not part of the log, so this member's own release level counts.
    validate::check(txn, ReleaseLevel::KNOWN)?;
    plan_reads_of_branches(txn, TxnExecution::prepare(view, readable, txn)?.path)
}

/// Prepares a read-only transaction whose comparisons are already evaluated. `path` has the result for each transaction
/// that runs, outer before inner. The code that builds the query rejects writes, so a write here is a bug of the
/// caller.
pub(crate) fn plan_reads_of_branches(txn: &KvTxn, path: Vec<bool>) -> Result<TxnReadPlan, Rejection> {
    let mut asked = VecDeque::new();
    let mut run = TxnExecution { path, at: 0, bytes_left: RANGE_BYTES_MAX };
    let reply = run.branch(txn, &mut |op, _| match op {
        KvOp::Range(query) => {
            asked.push_back(query.clone());
            Ok(KvOpReply::Range(RangeReply::default()))
        }
        KvOp::Put(_)
        | KvOp::Delete { .. }
        | KvOp::Txn(_)
        | KvOp::Update { .. }
        | KvOp::PutSequential { .. } => Err(Rejection::TooLarge {
            what: "number of writes in a read-only transaction",
            size: 1,
            limit: 0,
        }),
    })?;
    Ok((reply, asked))
}

/// Number of single keys that are read without regard to their size.
pub(crate) const FEW_KEYS: usize = 8;

/// Returns true if the transaction compares ranges or many single keys, which may be of any size.
pub(crate) fn compares_much(txn: &KvTxn) -> bool {
    let is_span = |compare: &Compare| matches!(compare.range, KeyRange::Span { .. });
    let within = |op: &KvOp| matches!(op, KvOp::Txn(txn) if compares_much(txn));
    txn.compare.len() > FEW_KEYS
        || txn.compare.iter().any(is_span)
        || txn.then.iter().chain(&txn.otherwise).any(within)
}

fn execute_op(overlay: &mut EntryOverlay<'_>, op: &KvOp, bytes_left: u64) -> Result<KvOpReply, Rejection> {
    match op {
        KvOp::Range(query) => {
            let readable = ReadableRevisions::of_overlay(overlay);
            Ok(KvOpReply::Range(match query.top {
                Some(top) if overlay.counters.level.allows(Gate::SortedReads) => {
                    top_records::read(overlay, readable, query, top, bytes_left)?
                }
                Some(_) | None => range::read(overlay, readable, query, bytes_left)?,
            }))
        }
        KvOp::Put(put) => Ok(KvOpReply::Put { previous: kv::put(overlay, put)? }),
        KvOp::Delete { range, want_previous, limit } => {
            let (deleted, previous) = kv::delete(overlay, range, *want_previous, *limit)?;
            Ok(KvOpReply::Delete { deleted, previous })
        }
        KvOp::Update { key, update } => update::update(overlay, key, update),
        KvOp::PutSequential { prefix, value, owner } => {
            update::put_sequential(overlay, prefix, value, *owner)
        }
        KvOp::Txn(_) => unreachable!("Run::branch descends into nested transactions itself"),
    }
}

/// A transaction whose branches are chosen.
struct TxnExecution {
    /// The result of the comparisons of each transaction that runs, outer before inner.
    path: Vec<bool>,
    /// Number of results of `path` that were used so far.
    at: usize,
    /// Bytes that all further reads together may return.
    bytes_left: u64,
}

impl TxnExecution {
    /// Chooses the branches and rejects reads of unreadable revisions, before anything is changed.
    fn prepare(view: &dyn View, readable: ReadableRevisions, txn: &KvTxn) -> Result<Self, Rejection> {
        let mut path = Vec::new();
        choose(view, readable, txn, &mut path)?;
        Ok(Self { path, at: 0, bytes_left: RANGE_BYTES_MAX })
    }

    fn branch(
        &mut self,
        txn: &KvTxn,
        operate: &mut dyn FnMut(&KvOp, u64) -> Result<KvOpReply, Rejection>,
    ) -> Result<TxnReply, Rejection> {
        let succeeded = self.path[self.at];
        self.at += 1;
        let branch = if succeeded { &txn.then } else { &txn.otherwise };
        let mut results = Vec::with_capacity(branch.len());
        for op in branch {
            let result = match op {
                KvOp::Txn(inner) => KvOpReply::Txn(self.branch(inner, operate)?),
                KvOp::Range(_)
                | KvOp::Put(_)
                | KvOp::Delete { .. }
                | KvOp::Update { .. }
                | KvOp::PutSequential { .. } => operate(op, self.bytes_left)?,
            };
            if let KvOpReply::Range(reply) = &result {
                let bytes = |record: &KeyValue| (record.key.len() + record.value.len()) as u64;
                let used = reply.records.iter().map(bytes).sum();
                self.bytes_left = self.bytes_left.saturating_sub(used);
            }
            results.push(result);
        }
        Ok(TxnReply { succeeded, results })
    }
}

fn choose(
    view: &dyn View,
    readable: ReadableRevisions,
    txn: &KvTxn,
    path: &mut Vec<bool>,
) -> Result<(), Rejection> {
    let succeeded = txn.compare.iter().all(|compare| holds(view, compare));
    path.push(succeeded);
    for op in if succeeded { &txn.then } else { &txn.otherwise } {
        match op {
            KvOp::Range(RangeQuery { revision, .. }) => readable.admit(*revision)?,
            KvOp::Txn(inner) => choose(view, readable, inner, path)?,
            KvOp::Put(_) | KvOp::Delete { .. } | KvOp::Update { .. } | KvOp::PutSequential { .. } => {}
        }
    }
    Ok(())
}

/// Returns true if every key of the range satisfies the comparison. A range without keys compares like one absent key
/// (etcd's rule).
fn holds(view: &dyn View, compare: &Compare) -> bool {
    let view = if matches!(compare.target, CompareTarget::Value(_)) { view } else { &ValuelessView(view) };
    if let CompareTarget::Count(count) = compare.target {
        return count_holds(view, compare, count);
    }
    if let KeyRange::Key(key) = &compare.range {
        return record_holds(compare, kv::get(view, key).as_ref());
    }
    let (from, to) = keys::kv_span(&compare.range);
    let (mut any, mut all) = (false, true);
    view.scan(&from, &to, false, &mut |_, stored| {
        any = true;
        all = record_holds(compare, Some(&KeyRecord::decode(stored)));
        if all { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    if any { all } else { record_holds(compare, None) }
}

/// Returns true if a key satisfies the comparison.
pub(crate) fn key_holds(compare: &Compare, key: &KeyValue) -> bool {
    let changed = (key.mod_revision, 0);
    let (create_revision, version, owner, value) = (key.create_revision, key.version, key.owner, &key.value);
    record_holds(compare, Some(&KeyRecord { create_revision, changed, version, owner, value: value.clone() }))
}

/// Returns the result of a comparison for a range that has this number of keys, if each key satisfies the comparison.
pub(crate) fn holds_after(compare: &Compare, keys: u64) -> bool {
    match compare.target {
        CompareTarget::Count(count) => ordering_holds(compare.op, keys.cmp(&count)),
        _ => keys > 0 || record_holds(compare, None),
    }
}

fn count_holds(view: &dyn View, compare: &Compare, against: u64) -> bool {
    let (from, to) = keys::kv_span(&compare.range);
    let mut count = 0_u64;
    view.scan(&from, &to, false, &mut |_, _| {
        count += 1;
        // One key more than the compared number decides every comparison.
        if count > against { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    ordering_holds(compare.op, count.cmp(&against))
}

fn record_holds(compare: &Compare, record: Option<&KeyRecord>) -> bool {
    let zero = Revision(0);
    let ordering = match &compare.target {
        CompareTarget::Version(version) => record.map_or(0, |r| r.version).cmp(version),
        CompareTarget::CreateRevision(at) => record.map_or(zero, |r| r.create_revision).cmp(at),
        CompareTarget::ModRevision(at) => record.map_or(zero, |r| r.changed.0).cmp(at),
        CompareTarget::Owner(owner) => record.map_or(SessionId(0), |r| r.owner).cmp(owner),
        CompareTarget::Value(value) => match record {
            Some(record) => Bytes::cmp(&record.value, value),
            None => return false,
        },
        CompareTarget::Count(count) => u64::from(record.is_some()).cmp(count),
    };
    ordering_holds(compare.op, ordering)
}

fn ordering_holds(op: CompareOp, ordering: Ordering) -> bool {
    match op {
        CompareOp::Equal => ordering.is_eq(),
        CompareOp::NotEqual => ordering.is_ne(),
        CompareOp::Greater => ordering.is_gt(),
        CompareOp::Less => ordering.is_lt(),
    }
}
