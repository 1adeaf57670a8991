//! Conversion of read requests and their consistency.

use super::{Form, key, known, txn};
use oarlock_node::core::request::{Consistency, MemberRequest};
use oarlock_proto::v1;
use oarlock_types::Query;
use oarlock_types::command::{KeyHistoryPosition, KeyHistoryQuery, OutcomeKey};
use oarlock_types::limits::IDEMPOTENCY_KEY_BYTES_MAX;
use oarlock_types::{Revision, SessionId, command};

/// Converts the consistency of a read; linearizable if none is given.
pub fn consistency(options: Option<&v1::ReadOptions>) -> Form<Consistency> {
    let Some(options) = options else { return Ok(Consistency::Linearizable) };
    Ok(match known(options.consistency, "consistency")? {
        v1::Consistency::Linearizable => Consistency::Linearizable,
        v1::Consistency::Serializable => Consistency::Serializable,
        v1::Consistency::BoundedStaleness => Consistency::Bounded { max_ms: options.max_staleness_ms },
    })
}

/// Creates the request for a query with these options.
pub fn read(query: Query, options: Option<&v1::ReadOptions>) -> Form<MemberRequest> {
    let timeout_ms = options.map_or(0, |options| options.timeout_ms);
    Ok(MemberRequest::Read { query, consistency: consistency(options)?, timeout_ms })
}

/// Converts a range read.
pub fn range(request: &v1::RangeRequest) -> Form<MemberRequest> {
    read(Query::Range(super::range::query(request)?), request.options.as_ref())
}

/// Creates the request for a transaction that only reads.
pub fn read_txn(form: command::KvTxn, options: Option<&v1::ReadOptions>) -> Form<MemberRequest> {
    debug_assert!(txn::reads_only(&form), "a transaction that writes goes through the log");
    read(Query::ReadTxn(form), options)
}

/// Converts the check of a fencing token.
pub fn check_token(request: v1::CheckTokenRequest) -> Form<MemberRequest> {
    let Some(guard) = request.guard else {
        return Err(super::invalid(
            "the guard is missing; name a key, node_path, lock or election and its token",
        ));
    };
    read(Query::CheckToken(key::guard(guard)?), request.options.as_ref())
}

/// Converts a query for the history of keys.
pub fn history(request: v1::HistoryRequest) -> Form<MemberRequest> {
    if request.at_time_ms > 0 {
        let query = Query::RevisionAt { range: key::range(request.range)?, stamp_ms: request.at_time_ms };
        return read(query, request.options.as_ref());
    }
    let after = request.after.map(|v1::HistoryPlace { key, revision, position }| KeyHistoryPosition {
        key,
        change: (revision > 0).then_some((Revision(revision), position)),
    });
    let query = KeyHistoryQuery { range: key::range(request.range)?, after, limit: request.limit };
    read(Query::KeyHistory(query), request.options.as_ref())
}

/// Converts a query for the outcome of a request.
pub fn outcome(request: v1::GetOutcomeRequest) -> Form<MemberRequest> {
    use v1::get_outcome_request::Of;
    let of = match request.of {
        Some(Of::Request(id)) => {
            if id.session == 0 || id.sequence == 0 {
                return Err(super::invalid("session or sequence is 0; a request is named by both"));
            }
            OutcomeKey::Session { session: SessionId(id.session), sequence: id.sequence }
        }
        Some(Of::IdempotencyKey(key)) => {
            if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
                return Err(super::invalid(format!(
                    "the idempotency key has {} bytes; it must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX}",
                    key.len()
                )));
            }
            OutcomeKey::Idempotency { key }
        }
        None => return Err(super::invalid("nothing is named; name a request or an idempotency key")),
    };
    read(Query::Outcome { request: of }, request.options.as_ref())
}
