//! Reads of the first records of a range in another order than that of the keys. The range may have any size.

use crate::kv::range::{self, ReadableRevisions};
use crate::view::View;
use oarlock_types::command::{KeyValue, RangeQuery, RangeReply, Rejection, TopRecords};
use oarlock_types::limits::{RANGE_BYTES_MAX, check_limit};

/// Number of records that are read between two sorts.
const PAGE_KEYS: u64 = 4_096;
/// Bytes of the records that are read between two sorts.
const PAGE_BYTES: u64 = 1 << 20;

/// Reads the `top` records of a query's range. Rejected if they have more than the `bytes_left` of their transaction.
pub(super) fn read(
    view: &dyn View,
    readable: ReadableRevisions,
    query: &RangeQuery,
    top: TopRecords,
    bytes_left: u64,
) -> Result<RangeReply, Rejection> {
    let mut query = RangeQuery { limit: PAGE_KEYS, whole: false, want_count: true, ..query.clone() };
    let mut reply = RangeReply::default();
    let bytes = loop {
        let page = range::read(view, readable, &query, PAGE_BYTES)?;
        if std::mem::take(&mut query.want_count) {
            reply.count = page.count;
        }
        let rest = match page.records.last() {
            Some(last) if page.more => query.range.after(last.key.clone(), query.reverse),
            Some(_) | None => None,
        };

        reply.records.extend(page.records);
        top.order.sort(&mut reply.records);
        let found = reply.records.len();
        reply.records.truncate(top.count as usize);
        let bytes = cut_after_excess(&mut reply.records, bytes_left as usize);
        reply.more |= reply.records.len() < found;

        match rest {
            Some(rest) => query.range = rest,
            None => break bytes,
        }
    };

    let earlier_bytes = (RANGE_BYTES_MAX - bytes_left) as usize;
    check_limit("bytes of the records to return", earlier_bytes + bytes, RANGE_BYTES_MAX as usize)?;
    Ok(reply)
}

/// Drops the records after the first one that exceeds the budget, and returns the bytes of the others. That one stays:
/// either better records displace it, together with all that follow it, or the read is rejected.
fn cut_after_excess(records: &mut Vec<KeyValue>, budget: usize) -> usize {
    let mut bytes = 0;
    let excess = records.iter().position(|record| {
        bytes += record.key.len() + record.value.len();
        bytes > budget
    });
    if let Some(excess) = excess {
        records.truncate(excess + 1);
    }
    bytes
}
