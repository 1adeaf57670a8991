//! The choice of the branches of a read-only transaction. It is made in steps, because a comparison may cover any
//! number of keys.
//!
//! All comparisons read at one revision, in the same order as in a transaction that writes.

use crate::kv::range::{RangeRead, ReadableRevisions};
use crate::kv::txn;
use crate::read_cost::charge_seek;
use crate::view::View;
use oarlock_types::command::{Compare, CompareTarget, KeyValue, KvOp, KvTxn, RangeQuery};
use oarlock_types::ids::Revision;
use oarlock_types::limits::RANGE_BYTES_MAX;

/// Number of keys that are compared at once.
const PAGE_KEYS: u64 = 1_000;
/// Bytes of the records that are compared at once.
const PAGE_BYTES: u64 = 256 << 10;

/// Progress in evaluating the comparisons of a transaction.
#[derive(Debug, Default)]
pub(crate) struct BranchChoice {
    /// The result of each evaluated comparison.
    results: Vec<bool>,
    next: Option<PendingComparison>,
}

/// A comparison that is not fully evaluated yet.
#[derive(Debug)]
struct PendingComparison {
    /// Query for the next keys of the comparison's range.
    page: RangeQuery,
    gathered: RangeRead,
    /// Number of keys compared so far.
    keys: u64,
}

impl BranchChoice {
    /// Evaluates comparisons until about `left` records were read, and subtracts these from `left`. Returns the result
    /// of the comparisons of each transaction that runs, outer before inner; `None` if there is more to do.
    pub(crate) fn step(
        &mut self,
        view: &dyn View,
        readable: ReadableRevisions,
        txn: &KvTxn,
        at: Revision,
        left: &mut usize,
    ) -> Option<Vec<bool>> {
        loop {
            let mut path = Vec::new();
            let Err(compare) = choose_branches(txn, &mut self.results.iter().copied(), &mut path) else {
                return Some(path);
            };
            let next = self.next.get_or_insert_with(|| PendingComparison::of(compare, at));
            self.results.push(next.step(view, compare, readable.past(at), left)?);
            self.next = None;
            charge_seek(&compare.range, left);
        }
    }
}

/// Descends into the branches that run. Returns the first comparison that is not evaluated yet as an error.
fn choose_branches<'t>(
    txn: &'t KvTxn,
    results: &mut impl Iterator<Item = bool>,
    path: &mut Vec<bool>,
) -> Result<(), &'t Compare> {
    let mut succeeded = true;
    for compare in &txn.compare {
        succeeded = results.next().ok_or(compare)?;
        if !succeeded {
            break;
        }
    }
    path.push(succeeded);
    for op in if succeeded { &txn.then } else { &txn.otherwise } {
        if let KvOp::Txn(inner) = op {
            choose_branches(inner, results, path)?;
        }
    }
    Ok(())
}

impl PendingComparison {
    fn of(compare: &Compare, at: Revision) -> Self {
        let keys_only = !matches!(compare.target, CompareTarget::Value(_));
        let page = RangeQuery {
            revision: at,
            limit: PAGE_KEYS,
            byte_budget: PAGE_BYTES,
            keys_only,
            ..RangeQuery::of(compare.range.clone())
        };
        Self { gathered: RangeRead::new(&page, RANGE_BYTES_MAX), page, keys: 0 }
    }

    /// Continues the comparison. Returns its result; `None` if there are more records to read.
    fn step(
        &mut self,
        view: &dyn View,
        compare: &Compare,
        past: Option<Revision>,
        left: &mut usize,
    ) -> Option<bool> {
        while *left > 0 && self.gathered.step(view, &self.page, past, left) {
            let next = RangeRead::new(&self.page, RANGE_BYTES_MAX);
            let reply = std::mem::replace(&mut self.gathered, next).reply(&self.page).unwrap_or_default();
            self.keys += reply.records.len() as u64;
            if let Some(holds) = decided(compare, &reply.records, self.keys) {
                return Some(holds);
            }
            let last = reply.records.last().filter(|_| reply.more);
            match last.and_then(|last| self.page.range.after(last.key.clone(), false)) {
                Some(rest) => self.page.range = rest,
                None => return Some(txn::holds_after(compare, self.keys)),
            }
        }
        None
    }
}

/// Returns the result of a comparison, if it is certain already. `records` are the last ones that were read, and `keys`
/// counts all that were read so far.
fn decided(compare: &Compare, records: &[KeyValue], keys: u64) -> Option<bool> {
    if let CompareTarget::Count(count) = compare.target {
        // One key more than the compared number decides every comparison.
        return (keys > count).then(|| txn::holds_after(compare, keys));
    }
    records.iter().any(|record| !txn::key_holds(compare, record)).then_some(false)
}
