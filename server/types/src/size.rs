//! Estimated heap memory of commands, queries and replies. All limits on waiting requests and replies use it.
//!
//! Each subject computes the sizes of its own operations, queries and replies in its own `size.rs`. The matches there
//! have no wildcard, and their patterns omit no field of a command, so the compiler asks for the size of every new
//! field.

/// Bytes for the tags and lengths of one record in a reply to a client.
pub const RECORD_BYTES: usize = 48;

/// Heap memory of a list in bytes: its items, and the memory that each item refers to.
pub fn list_bytes<T>(items: &[T], elsewhere: impl Fn(&T) -> usize) -> usize {
    size_of_val(items) + items.iter().map(elsewhere).sum::<usize>()
}

/// Estimated bytes of the records in a reply. `texts` returns the bytes of the texts in a record.
pub fn records_bytes<T>(records: &[T], texts: impl Fn(&T) -> usize) -> usize {
    records.iter().map(|record| RECORD_BYTES + texts(record)).sum()
}

#[cfg(test)]
mod tests {
    use crate::auth::{AuthOp, AuthQuery, AuthSecret, Password, Permission, Right};
    use crate::command::{
        Compare, CompareOp, CompareTarget, Guard, InvitationOp, KeyHistoryQuery, KeyRange, KvOp, KvPut,
        KvTxn, NewInvitation, OutcomeKey, RangeQuery, TokenScope, Update,
    };
    use crate::lock::{Acquire, LockClaim, LockHold, LockKind, LockMode, LockOp, LockQuery, LockSpec};
    use crate::pool::{PoolJoin, PoolOp, PoolQuery};
    use crate::site::SiteOp;
    use crate::tree::{CreateZnode, TreeOp, TreeQuery, ZnodeKind};
    use crate::{Command, MemberId, Query, Revision, SessionId};
    use bytes::Bytes;
    use std::fmt::Debug;

    const LONG: usize = 100_000;

    fn long() -> Bytes {
        vec![b'x'; LONG].into()
    }

    fn text() -> String {
        "x".repeat(LONG)
    }

    /// Checks that the size includes the one long text in `what`.
    fn weighs<T: Debug>(what: &T, content_bytes: impl Fn(&T) -> usize) {
        let shown = format!("{what:?}").replace(&text(), "…");
        let extra = content_bytes(what).checked_sub(LONG).unwrap_or_else(|| panic!("passed over in {shown}"));
        assert!(extra < 2_000, "{extra} bytes too much for {shown}");
    }

    #[test]
    fn every_text_of_a_transaction_counts() {
        let key = || KeyRange::Key(long());
        let end = KeyRange::Span { start: Bytes::new(), end: Some(long()) };
        let compare = |range, target| Compare { range, target, op: CompareOp::Equal };
        let none = Bytes::new;
        for compare in [
            compare(key(), CompareTarget::Version(1)),
            compare(end.clone(), CompareTarget::Count(1)),
            compare(KeyRange::Key(none()), CompareTarget::Value(long())),
        ] {
            let txn = KvTxn { compare: vec![compare], ..KvTxn::default() };
            weighs(&Command::Txn(txn), Command::content_bytes);
        }
        let (owner, within) =
            (SessionId(0), KvTxn { then: vec![KvOp::Range(RangeQuery::of(end))], ..KvTxn::default() });
        for op in [
            KvOp::Put(KvPut { key: long(), ..KvPut::default() }),
            KvOp::Put(KvPut { value: long(), ..KvPut::default() }),
            KvOp::Delete { range: key(), want_previous: false, limit: 0 },
            KvOp::Update { key: long(), update: Update::Add(1) },
            KvOp::Update { key: none(), update: Update::Append(long()) },
            KvOp::PutSequential { prefix: long(), value: none(), owner },
            KvOp::PutSequential { prefix: none(), value: long(), owner },
            KvOp::Txn(within),
        ] {
            weighs(&Command::Txn(KvTxn { otherwise: vec![op], ..KvTxn::default() }), Command::content_bytes);
        }
    }

    #[test]
    fn every_text_of_other_commands_counts() {
        let (none, claim, session) = (Bytes::new, LockClaim::default(), SessionId(1));
        let create = |path, data, acl| {
            let (kind, sequential, want_stat) = (ZnodeKind::Persistent, false, false);
            Command::Tree(TreeOp::Multi(vec![TreeOp::Create(CreateZnode {
                is_null: false,
                path,
                data,
                acl,
                kind,
                sequential,
                want_stat,
            })]))
        };
        let acquire = |name, metadata| {
            let parts = vec![LockSpec { name, kind: LockKind::Mutex, mode: LockMode::Exclusive }];
            let (wait, preempt) = (true, false);
            let acquire =
                Acquire { locks: parts, claim, wait, metadata, priority: 0, preempt, lock_delay_ms: 0 };
            Command::Lock(LockOp::Acquire(acquire))
        };
        let join = |zone, address, metadata| {
            let join = PoolJoin { instance: none(), session, zone, capacity: 1, address, metadata };
            Command::Pool(PoolOp::Join { pool: none(), join })
        };
        let held = || LockHold { name: none(), claim, token: Revision(1) };
        let permission = Permission::of(Right::Read, KeyRange::Key(long()));
        for command in [
            create(long(), none(), none()),
            create(none(), long(), none()),
            create(none(), none(), long()),
            Command::Tree(TreeOp::SetData { path: none(), data: long(), is_null: false, version: 0 }),
            acquire(long(), none()),
            acquire(none(), long()),
            Command::Lock(LockOp::Proclaim { held: held(), metadata: long() }),
            Command::Lock(LockOp::Release { holds: vec![LockHold { name: long(), ..held() }] }),
            Command::Lock(LockOp::RequestRevocation { name: none(), by: String::new(), reason: text() }),
            join(text(), String::new(), none()),
            join(String::new(), text(), none()),
            join(String::new(), String::new(), long()),
            Command::Pool(PoolOp::AddShards { pool: none(), shards: vec![(long(), 1)] }),
            Command::Pool(PoolOp::Report {
                pool: none(),
                instance: none(),
                session,
                loads: vec![(long(), 1)],
            }),
            Command::Pool(PoolOp::Pause { pool: none(), for_ms: 1, reason: text() }),
            Command::Auth(AuthOp::AddUser { name: text(), password: Password::None }),
            Command::Auth(AuthOp::ChangePassword { name: String::new(), hash: AuthSecret(long()) }),
            Command::Auth(AuthOp::GrantPermission { role: String::new(), permission }),
            Command::UpdateMember { node: MemberId(1), peer_urls: vec![text()] },
            Command::SetDowngrade { target: text() },
            Command::Site(SiteOp::Add { name: text() }),
            Command::Invitation(InvitationOp::Withdraw { name: text() }),
            Command::Invitation(InvitationOp::Invite(NewInvitation {
                name: text(),
                ..NewInvitation::default()
            })),
        ] {
            weighs(&command, Command::content_bytes);
        }
    }

    #[test]
    fn every_text_of_a_question_counts() {
        let guard =
            Guard { scope: TokenScope::Shard { pool: Bytes::new(), shard: long() }, token: Revision(1) };
        for query in [
            Query::Range(RangeQuery::of(KeyRange::Key(long()))),
            Query::Tree(TreeQuery::MultiRead(vec![TreeQuery::Exists { path: long() }])),
            Query::Lock(LockQuery::WaitForGraph { name: long() }),
            Query::Pool(PoolQuery::State { pool: long() }),
            Query::Outcome { request: OutcomeKey::Idempotency { key: long() } },
            Query::CheckToken(guard),
            Query::KeyHistory(KeyHistoryQuery { range: KeyRange::Key(long()), after: None, limit: 0 }),
            Query::Auth(AuthQuery::Login { name: text() }),
        ] {
            weighs(&query, Query::content_bytes);
        }
    }
}
