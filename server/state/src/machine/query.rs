//! Queries of the state after the last entry. They change nothing.

use crate::cluster::{conditions, invitations, membership, sites};
use crate::entry::counters::Counters;
use crate::history::events;
use crate::kv::key_history;
use crate::kv::range::{self, ReadableRevisions};
use crate::kv::validate;
use crate::machine::subjects::SubjectQuery;
use crate::machine::{guard, stepped_read};
use crate::session;
use crate::session::exactly_once;
use crate::session::exactly_once::IdempotencyScope;
use crate::view::View;
use oarlock_types::auth::Caller;
use oarlock_types::command::{Query, QueryReply, RangeQuery, Rejection};
use oarlock_types::limits::RANGE_BYTES_MAX;
use oarlock_types::match_query;

/// Answers a query of the caller. `owner` is the user who asks, while authentication is on.
pub(super) fn read(
    view: &dyn View,
    counters: &Counters,
    owner: Option<&str>,
    caller: &Caller,
    query: &Query,
) -> Result<QueryReply, Rejection> {
    let readable = ReadableRevisions::of_counters(counters);
    match_query!(query, query => query.read(view, counters), {
        Query::Range(query) => Ok(QueryReply::Range(read_range(view, readable, query)?)),
        Query::ReadTxn(txn) => Ok(QueryReply::Txn(stepped_read::txn(view, counters, txn)?)),
        Query::Session { session, want_attached } => session::query(view, *session, *want_attached, None),
        Query::Attached { session, after } => session::query(view, *session, true, Some(after)),
        Query::Sessions { after, limit } => Ok(session::list(view, *after, *limit)),
        Query::Outcome { request } => {
            let names = IdempotencyScope { level: counters.level, owner, caller };
            Ok(exactly_once::query(view, counters.log_ms, names, request))
        }
        Query::CheckToken(guard) => Ok(QueryReply::TokenCurrent(guard::is_current(view, guard))),
        Query::Members => Ok(QueryReply::Members(membership::all(view))),
        Query::Conditions => Ok(QueryReply::Conditions(conditions::all(view))),
        Query::Invitations => Ok(QueryReply::Invitations(invitations::all(view))),
        Query::Sites => Ok(QueryReply::Sites(sites::load(view))),
        Query::LongestHold => Ok(QueryReply::LongestHold { timeout_ms: session::longest_hold_ms(view) }),
        Query::History { from, sub, to, byte_budget } => {
            events::read(view, counters, (*from, *sub), *to, *byte_budget)
        }
        Query::KeyHistory(query) => key_history::read(view, counters, query),
        Query::RevisionAt { stamp_ms, .. } => Ok(events::revision_at(view, counters, *stamp_ms)),
        Query::Previous { at } => events::previous(view, counters, *at),
    })
}

fn read_range(
    view: &dyn View,
    readable: ReadableRevisions,
    query: &RangeQuery,
) -> Result<oarlock_types::command::RangeReply, Rejection> {
    validate::range(&query.range)?;
    // A single read may ask for a larger budget than all reads of a transaction have together.
    let bytes_max = if query.byte_budget == 0 { RANGE_BYTES_MAX } else { query.byte_budget };
    range::read(view, readable, query, bytes_max)
}
