//! Conversion of range reads.

use super::{Form, invalid, key};
use oarlock_proto::v1;
use oarlock_types::Revision;
use oarlock_types::command::{RangeQuery, RangeReply};
use oarlock_types::limits::RANGE_BYTES_MAX;

/// Converts a range read. A byte budget above the server's limit is lowered to it; the response then has `more`
/// set if records are left.
pub fn query(request: &v1::RangeRequest) -> Form<RangeQuery> {
    let query = RangeQuery {
        range: key::range(request.range.clone())?,
        revision: Revision(request.revision),
        limit: request.limit,
        byte_budget: request.byte_budget.min(RANGE_BYTES_MAX),
        whole: false,
        top: None,
        reverse: request.reverse,
        keys_only: request.keys_only,
        count_only: request.count_only,
        want_count: request.want_count,
        min_mod_revision: Revision(request.min_mod_revision),
        max_mod_revision: Revision(request.max_mod_revision),
        min_create_revision: Revision(request.min_create_revision),
        max_create_revision: Revision(request.max_create_revision),
    };
    ordered(query.min_mod_revision, query.max_mod_revision, "mod_revision")?;
    ordered(query.min_create_revision, query.max_create_revision, "create_revision")?;
    Ok(query)
}

fn ordered(min: Revision, max: Revision, field: &str) -> Form<()> {
    if max.get() != 0 && min > max {
        return Err(invalid(format!("min_{field} {min} is above max_{field} {max}; no record could match")));
    }
    Ok(())
}

/// Converts the result of a range read into a response.
pub fn response(reply: RangeReply, header: v1::Header) -> v1::RangeResponse {
    v1::RangeResponse {
        header: Some(header),
        records: key::records(reply.records),
        more: reply.more,
        count: reply.count,
    }
}

/// Converts the result of a range read in a transaction.
pub fn result(reply: RangeReply) -> v1::op_result::Range {
    v1::op_result::Range { records: key::records(reply.records), more: reply.more, count: reply.count }
}
