//! Plan of a read: the query for the state, and the work that is left to do on its result.
//!
//! The state reads in the order of keys, forwards or backwards, and filters while it reads. For any other order, all
//! records of the range must be read first, and are then sorted and cut.

use super::super::convert::key_range;
use crate::ask::pages::PagedRead;
use oarlock_node::core::request::Consistency;
use oarlock_proto::etcd::etcdserverpb::{
    RangeRequest,
    range_request::{SortOrder, SortTarget},
};
use oarlock_types::Revision;
use oarlock_types::command::{KeyValue, OrderField, RangeQuery, RecordOrder, TopRecords};

/// Plan of a read.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadPlan {
    /// Query for the state.
    pub query: RangeQuery,
    /// Work on the result of the query.
    pub rest: ReadRemainder,
}

/// Work that is left when the state has returned all records: sorting, cutting, and removing values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadRemainder {
    /// Order of the records, if it is not that of the keys.
    pub sort: Option<RecordOrder>,
    /// Number of records to keep, if the state does not apply the limit; zero for all. When records are cut, the
    /// response says that there are more.
    pub keep: usize,
    /// Remove the values, which were needed only for sorting.
    pub strip_values: bool,
}

impl ReadPlan {
    /// Creates the plan for a request that was checked.
    pub fn of(request: RangeRequest) -> Self {
        let sort = order(&request);
        let filtered = has_filters(&request);
        let limit = u64::try_from(request.limit).unwrap_or(0);
        let in_order = request.sort_order() == SortOrder::None;
        // As in etcd, a sort target without a sort order sorts only the first `limit` keys and one more.
        let asked = match (&sort, in_order && !filtered) {
            (None, _) => limit,
            (Some(_), true) if limit > 0 => limit.saturating_add(1),
            (Some(_), _) => 0,
        };
        let strip_values = request.keys_only && request.sort_target() == SortTarget::Value && sort.is_some();
        let rest = ReadRemainder {
            keep: if sort.is_some() { usize::try_from(limit).unwrap_or(usize::MAX) } else { 0 },
            sort,
            strip_values,
        };
        Self { query: query(request, asked, strip_values), rest }
    }

    /// Returns the records that remain of a whole range after sorting and cutting; `None` if the read does not do that.
    pub fn top(&self) -> Option<TopRecords> {
        let order = self.rest.sort?;
        let count = u32::try_from(self.rest.keep).ok()?;
        (count != 0 && self.query.limit == 0).then_some(TopRecords { order, count })
    }

    /// Returns the read in pages.
    pub fn pages(&self, consistency: Consistency) -> PagedRead {
        PagedRead::of(self.query.clone(), consistency)
    }
}

fn query(request: RangeRequest, limit: u64, with_values: bool) -> RangeQuery {
    let reverse = request.sort_target() == SortTarget::Key && request.sort_order() == SortOrder::Descend;
    let never = request.max_mod_revision < 0 || request.max_create_revision < 0;
    RangeQuery {
        // As in etcd, a negative revision stands for the current one.
        revision: at_least_zero(request.revision),
        limit,
        reverse,
        keys_only: request.keys_only && !with_values,
        count_only: request.count_only,
        // Without a limit or a filter, `gather` reads the whole range and counts its keys.
        want_count: limit != 0 || has_filters(&request),
        min_mod_revision: if never { Revision(u64::MAX) } else { at_least_zero(request.min_mod_revision) },
        max_mod_revision: at_least_zero(request.max_mod_revision),
        min_create_revision: at_least_zero(request.min_create_revision),
        max_create_revision: at_least_zero(request.max_create_revision),
        ..RangeQuery::of(key_range(request.key, request.range_end))
    }
}

/// Returns true if a request filters records by their revisions.
pub fn has_filters(request: &RangeRequest) -> bool {
    [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ]
    .iter()
    .any(|bound| *bound != 0)
}

fn at_least_zero(revision: i64) -> Revision {
    Revision(u64::try_from(revision).unwrap_or(0))
}

/// Returns the requested order, unless it is that of the keys.
fn order(request: &RangeRequest) -> Option<RecordOrder> {
    let field = match request.sort_target() {
        SortTarget::Key => return None,
        SortTarget::Version => OrderField::Version,
        SortTarget::Create => OrderField::CreateRevision,
        SortTarget::Mod => OrderField::ModRevision,
        SortTarget::Value => OrderField::Value,
    };
    Some(RecordOrder { field, descending: request.sort_order() == SortOrder::Descend })
}

impl ReadRemainder {
    /// Sorts and cuts the records. Returns true if any were cut. This may be called before all records are read, and
    /// again at the end, with the same result as one call at the end: records that are equal keep the order of their
    /// keys.
    pub fn apply(&self, records: &mut Vec<KeyValue>) -> bool {
        if let Some(sort) = self.sort {
            sort.sort(records);
        }
        let cut = self.keep != 0 && records.len() > self.keep;
        if cut {
            records.truncate(self.keep);
        }
        cut
    }

    /// Removes the values if they were needed only for sorting.
    pub fn strip(&self, records: &mut [KeyValue]) {
        if self.strip_values {
            records.iter_mut().for_each(|record| record.value = bytes::Bytes::new());
        }
    }
}
