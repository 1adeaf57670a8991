//! Chooses the queries of a visit that the audit log gets.
//!
//! A page sends many queries, and an open page repeats them. The log gets each range of keys or znode once, and the first
//! refusal of something that the user has asked for.

use oarlock_node::core::request::{MemberRequest, Refusal, RequestResult};
use oarlock_node::shell::audit::PendingRecord;
use oarlock_types::Query;
use oarlock_types::command::KeyRange;
use oarlock_types::tree::TreeQuery;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Number of ranges that a visit remembers. Each read of a further range is recorded.
const RANGES_MAX: usize = 512;

/// Reason for which a page sends a query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum QueryPurpose {
    /// The user has asked for the result.
    Requested,
    /// The page finds out what it may add. A refusal is no attempt of the user's.
    Probe,
}

/// Queries of one visit that the audit log has recorded.
#[derive(Default)]
pub struct VisitAudit {
    /// Ranges of keys whose reading was handed to the log.
    ranges: Mutex<Vec<KeyRange>>,
    has_refusal: AtomicBool,
}

impl VisitAudit {
    /// Completes the record of a read, unless the log has its like already. `range` is from [`keys_of`].
    pub fn finish(
        &self,
        record: PendingRecord,
        range: Option<KeyRange>,
        purpose: QueryPurpose,
        result: &RequestResult,
    ) {
        let is_new = match result {
            Ok(_) => range.is_none_or(|range| self.add(range)),
            Err(Refusal::Rejected(rejection)) if rejection.lacks_access() => {
                purpose == QueryPurpose::Requested && !self.has_refusal.swap(true, Relaxed)
            }
            // Nothing was read, and nothing forbidden was tried.
            Err(_) => false,
        };
        if is_new {
            record.finish(result);
        }
    }

    /// Remembers a range. Returns false if an earlier one contains it.
    fn add(&self, range: KeyRange) -> bool {
        let mut ranges = self.ranges.lock().expect("no code panics while it holds the ranges");
        let is_new = !ranges.iter().any(|earlier| contains(earlier, &range));
        if is_new && ranges.len() < RANGES_MAX {
            ranges.push(range);
        }
        is_new
    }
}

/// Returns the keys that a request reads, or the path of its znode; `None` if it reads something else. No page reads
/// both keys and znodes.
pub fn keys_of(request: &MemberRequest) -> Option<KeyRange> {
    match request {
        MemberRequest::Read { query: Query::Range(query), .. } => Some(query.range.clone()),
        MemberRequest::Read { query: Query::KeyHistory(query), .. } => Some(query.range.clone()),
        MemberRequest::Read { query: Query::Tree(TreeQuery::MultiRead(queries)), .. } => {
            match queries.first() {
                Some(TreeQuery::GetAcl { path }) => Some(KeyRange::Key(path.clone())),
                _ => None,
            }
        }
        _ => None,
    }
}

fn contains(outer: &KeyRange, inner: &KeyRange) -> bool {
    let KeyRange::Span { start, end } = outer else { return outer == inner };
    match inner {
        KeyRange::Key(key) => start <= key && end.as_ref().is_none_or(|end| key < end),
        KeyRange::Span { start: first, end: last } => {
            start <= first && end.as_ref().is_none_or(|end| last.as_ref().is_some_and(|last| last <= end))
        }
    }
}
