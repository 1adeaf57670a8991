//! Priority classes of requests for a member that is overloaded.

use super::{MemberRequest, WriteRequest, ZnodeRequest};
use oarlock_types::Query;
use oarlock_types::command::{KeyHistoryQuery, KeyRange, KvOp, KvTxn, RangeQuery};
use oarlock_types::lock::LockQuery;
use oarlock_types::pool::PoolQuery;
use oarlock_types::tree::TreeQuery;

/// Priority class of a request. It decides which limit of a queue applies to the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestClass {
    /// Requests that keep a session alive, attach to it, or only release something. They have a budget of their own:
    /// otherwise an overload would end healthy sessions, and locks that others wait for could not be released.
    Vital,
    /// Reads of ranges of keys, of whole pools and the like, each of which may be as much work as thousands of other
    /// requests.
    ManyKeys,
    /// Requests of all other kinds.
    Ordinary,
}

/// Returns the class of a request.
pub fn class_of(request: &MemberRequest) -> RequestClass {
    match request {
        MemberRequest::KeepAlive { .. } | MemberRequest::RenewLease { .. } | MemberRequest::CancelWatch => {
            RequestClass::Vital
        }
        MemberRequest::Znodes(ZnodeRequest::Attach { .. }) => RequestClass::Vital,
        MemberRequest::Write(WriteRequest { command, .. }) if command.only_releases() => RequestClass::Vital,
        MemberRequest::Read { query: Query::Session { want_attached: false, .. }, .. } => RequestClass::Vital,
        MemberRequest::Read { query, .. } if reads_many_keys(query) => RequestClass::ManyKeys,
        MemberRequest::Write(_)
        | MemberRequest::Read { .. }
        | MemberRequest::SessionTimeLeft { .. }
        | MemberRequest::Watch(_)
        | MemberRequest::WatchProgress
        | MemberRequest::ConnProgress
        | MemberRequest::Znodes(_)
        | MemberRequest::Admin(_)
        | MemberRequest::Status => RequestClass::Ordinary,
    }
}

/// Returns true if a query reads a range of names, a whole pool or the like. Queries about a single key, lock or
/// session are ordinary, because they rarely find much. So are short lists, such as pages of sessions.
pub(crate) fn reads_many_keys(query: &Query) -> bool {
    match query {
        Query::Range(RangeQuery { range, .. }) | Query::KeyHistory(KeyHistoryQuery { range, .. }) => {
            is_span(range)
        }
        Query::ReadTxn(txn) => txn_reads_many_keys(txn),
        Query::Tree(query) => reads_many_znodes(query),
        Query::Lock(LockQuery::List { .. } | LockQuery::WaitForGraph { .. })
        | Query::Pool(PoolQuery::List { .. } | PoolQuery::State { .. })
        | Query::LongestHold
        | Query::Attached { .. }
        | Query::History { .. } => true,
        Query::Lock(LockQuery::Describe { .. } | LockQuery::OfSession { .. } | LockQuery::NextDue)
        | Query::Pool(PoolQuery::Shard { .. } | PoolQuery::NextDue)
        | Query::Session { .. }
        | Query::Sessions { .. }
        | Query::Outcome { .. }
        | Query::CheckToken(_)
        | Query::Members
        | Query::Conditions
        | Query::Invitations
        | Query::Sites
        | Query::Previous { .. }
        | Query::RevisionAt { .. }
        | Query::Auth(_)
        | Query::Quota(_) => false,
    }
}

/// Returns true if a transaction, or one nested in it, reads or compares a range of keys.
fn txn_reads_many_keys(txn: &KvTxn) -> bool {
    let KvTxn { compare, then, otherwise } = txn;
    compare.iter().any(|compare| is_span(&compare.range))
        || then.iter().chain(otherwise).any(|op| match op {
            KvOp::Range(query) => is_span(&query.range),
            KvOp::Txn(txn) => txn_reads_many_keys(txn),
            KvOp::Put(_) | KvOp::Delete { .. } | KvOp::Update { .. } | KvOp::PutSequential { .. } => false,
        })
}

fn reads_many_znodes(query: &TreeQuery) -> bool {
    match query {
        TreeQuery::GetChildren { .. }
        | TreeQuery::GetAllChildrenNumber { .. }
        | TreeQuery::Idle { .. }
        | TreeQuery::List { .. }
        | TreeQuery::History { .. } => true,
        TreeQuery::MultiRead(queries) => queries.iter().any(reads_many_znodes),
        TreeQuery::Exists { .. }
        | TreeQuery::GetData { .. }
        | TreeQuery::GetAcl { .. }
        | TreeQuery::GetEphemerals { .. } => false,
    }
}

fn is_span(range: &KeyRange) -> bool {
    matches!(range, KeyRange::Span { .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::Consistency;
    use bytes::Bytes;
    use oarlock_types::command::{Compare, CompareOp, CompareTarget};
    use oarlock_types::lock::LockOp;
    use oarlock_types::{Command, SessionId};

    fn class_of_read(query: Query) -> RequestClass {
        class_of(&MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 })
    }

    #[test]
    fn what_sessions_live_by_is_vital() {
        let session = SessionId(1);
        let write = |command| MemberRequest::Write(WriteRequest::of(command));
        let of_session = |want_attached| MemberRequest::Read {
            query: Query::Session { session, want_attached },
            consistency: Consistency::Linearizable,
            timeout_ms: 0,
        };
        assert_eq!(class_of(&of_session(true)), RequestClass::Ordinary, "it may have much");
        for vital in [
            MemberRequest::KeepAlive { session },
            of_session(false),
            MemberRequest::CancelWatch,
            write(Command::CloseSession { session }),
            write(Command::Lock(LockOp::Release { holds: Vec::new() })),
        ] {
            assert_eq!(class_of(&vital), RequestClass::Vital, "{vital:?}");
        }
        assert_eq!(class_of(&write(Command::Txn(KvTxn::default()))), RequestClass::Ordinary);
        assert_eq!(
            class_of(&MemberRequest::SessionTimeLeft { session }),
            RequestClass::Ordinary,
            "it is no sign of life"
        );
    }

    #[test]
    fn large_reads_are_recognized_in_every_form() {
        let pool = || Bytes::from("p");
        let nested = |txn| KvTxn { otherwise: vec![KvOp::Txn(txn)], ..KvTxn::default() };
        let reads = |range: KeyRange| {
            let (target, op) = (CompareTarget::Version(0), CompareOp::Equal);
            let compare = vec![Compare { range: range.clone(), target, op }];
            let then = vec![KvOp::Range(RangeQuery::of(range.clone()))];
            [
                Query::Range(RangeQuery::of(range.clone())),
                Query::KeyHistory(KeyHistoryQuery { range, after: None, limit: 0 }),
                Query::ReadTxn(KvTxn { compare, ..KvTxn::default() }),
                Query::ReadTxn(nested(nested(KvTxn { then, ..KvTxn::default() }))),
            ]
        };
        let many = reads(KeyRange::prefix(b"a"));
        for query in many.into_iter().chain([Query::Pool(PoolQuery::State { pool: pool() })]) {
            assert_eq!(class_of_read(query.clone()), RequestClass::ManyKeys, "{query:?}");
        }
        let few = reads(KeyRange::Key(Bytes::from("a")));
        let shard = PoolQuery::Shard { pool: pool(), shard: Bytes::from("1") };
        for query in few.into_iter().chain([Query::Pool(shard)]) {
            assert_eq!(class_of_read(query.clone()), RequestClass::Ordinary, "{query:?}");
        }
    }
}
