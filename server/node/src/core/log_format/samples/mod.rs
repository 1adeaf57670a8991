//! Samples of all commands with all fields in use, for the tests of the format. Each subject has its own file.

mod auth;
mod etcd_move;
mod invitation;
mod lock;
mod pool;
mod quota;
mod site;
mod tree;

use bytes::Bytes;
use oarlock_types::command::{
    Alarm, AlarmKind, Compare, CompareOp, CompareTarget, Guard, IdempotencyKey, KeyRange, KvOp, KvPut, KvTxn,
    OpenSession, RangeQuery, TokenScope, Update,
};
use oarlock_types::tree::TreeOp;
use oarlock_types::{
    Caller, Command, Index, MemberId, Proposal, ProposalId, ReleaseLevel, RequestId, Revision, SessionId,
};

pub(crate) use etcd_move::samples as etcd_move_samples;
pub(crate) use invitation::effects as invitation_effects;
pub(crate) use pool::guarded_by_a_shard;
pub(crate) use site::samples as site_samples;
pub(crate) use tree::{znode_additions, zookeeper_ops};

fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

/// A proposal with only a command.
pub(crate) fn proposal(command: Command) -> Proposal {
    Proposal {
        id: ProposalId { node: MemberId(1), boot: 2, count: 3 },
        request: None,
        idempotency: None,
        guards: Vec::new(),
        caller: Caller::Anonymous,
        command,
    }
}

/// A put in a proposal with all other fields in use.
pub(crate) fn guarded_put() -> Proposal {
    Proposal {
        request: Some(RequestId { session: SessionId(4), sequence: 5, acked_up_to: 6 }),
        idempotency: Some(IdempotencyKey { key: bytes("once"), retain_ms: 7, not_after_ms: 0, checksum: 0 }),
        guards: vec![
            Guard { scope: TokenScope::Key(bytes("lock")), token: Revision(8) },
            Guard { scope: TokenScope::Node(bytes("/lock")), token: Revision(9) },
        ],
        ..proposal(Command::Txn(KvTxn { then: vec![KvOp::Put(put())], ..KvTxn::default() }))
    }
}

/// Samples of the commands that belong to no subject, and of those of the first subjects.
pub(crate) fn commands() -> Vec<(&'static str, Command)> {
    let session = SessionId(4);
    vec![
        ("txn", Command::Txn(txn())),
        ("tree", Command::Tree(TreeOp::Multi(tree::ops()))),
        ("compact", Command::Compact { revision: Revision(300) }),
        ("open", Command::OpenSession(open())),
        ("close", Command::CloseSession { session }),
        ("touch", Command::TouchSessions { sessions: vec![session, SessionId(500)] }),
        (
            "expire",
            Command::ExpireSessions { sessions: vec![(session, Index(1)), (SessionId(500), Index(2))] },
        ),
        (
            "publish",
            Command::PublishMember {
                node: MemberId(3),
                name: "n3".to_owned(),
                client_urls: vec!["http://c".to_owned()],
                version: "0.1.0".to_owned(),
            },
        ),
        ("update", Command::UpdateMember { node: MemberId(3), peer_urls: vec!["http://p".to_owned()] }),
        (
            "alarm",
            Command::SetAlarm { alarm: Alarm { node: MemberId(3), kind: AlarmKind::Corrupt }, raised: true },
        ),
        ("downgrade", Command::SetDowngrade { target: "3.5.0".to_owned() }),
        ("raise", Command::RaiseReleaseLevel { level: ReleaseLevel(1) }),
        (
            "limited delete",
            Command::Txn(KvTxn {
                then: vec![KvOp::Delete { range: KeyRange::prefix(b"k"), want_previous: false, limit: 300 }],
                ..KvTxn::default()
            }),
        ),
        (
            "digest",
            Command::CheckDigest { index: Index(1024), digest: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10 },
        ),
    ]
}

/// Samples of later subjects and of other additions, in the order in which they were added. New samples go to the end.
pub(crate) fn additions() -> Vec<(&'static str, Proposal)> {
    let compact = || proposal(Command::Compact { revision: Revision(300) });
    let callers = vec![
        ("by a user", Proposal { caller: Caller::user("u", 300), ..compact() }),
        ("by the server", Proposal { caller: Caller::Server, ..compact() }),
        ("whole read", proposal(whole_read())),
    ];
    [auth::samples(), callers, lock::samples(), pool::samples(), quota::samples(), invitation::samples()]
        .concat()
}

/// A proposal with these guards.
fn guarded(guards: Vec<Guard>) -> Proposal {
    Proposal { guards, ..proposal(Command::Compact { revision: Revision(300) }) }
}

fn open() -> OpenSession {
    OpenSession {
        id: SessionId(4),
        secret: *b"0123456789abcdef",
        timeout_ms: 5000,
        principal: "p".to_owned(),
        is_lease: false,
    }
}

fn put() -> KvPut {
    KvPut {
        key: bytes("k"),
        value: bytes("v"),
        owner: SessionId(4),
        want_previous: true,
        keep_value: true,
        keep_owner: true,
        if_absent: true,
    }
}

fn txn() -> KvTxn {
    let key = KeyRange::Key(bytes("k"));
    let span = KeyRange::Span { start: bytes("a"), end: Some(bytes("b")) };
    let to_last = KeyRange::Span { start: bytes("a"), end: None };
    let compare = [
        (key, CompareTarget::Version(1), CompareOp::Equal),
        (span.clone(), CompareTarget::CreateRevision(Revision(2)), CompareOp::NotEqual),
        (to_last, CompareTarget::ModRevision(Revision(3)), CompareOp::Greater),
        (span.clone(), CompareTarget::Value(bytes("v")), CompareOp::Less),
        (span.clone(), CompareTarget::Owner(SessionId(0)), CompareOp::Equal),
        (span.clone(), CompareTarget::Count(0), CompareOp::Equal),
    ];
    let inner = KvTxn { otherwise: vec![KvOp::Put(put())], ..KvTxn::default() };
    let update = |update| KvOp::Update { key: bytes("n"), update };
    let sequential = KvOp::PutSequential { prefix: bytes("q/"), value: bytes("v"), owner: SessionId(4) };
    KvTxn {
        compare: compare.into_iter().map(|(range, target, op)| Compare { range, target, op }).collect(),
        then: vec![
            KvOp::Range(query(span.clone())),
            KvOp::Put(put()),
            KvOp::Delete { range: span, want_previous: true, limit: 0 },
            KvOp::Txn(inner),
            sequential,
        ],
        otherwise: vec![
            update(Update::Add(-1)),
            update(Update::Max(i64::MAX)),
            update(Update::Min(i64::MIN)),
            update(Update::Append(bytes("x"))),
        ],
    }
}

fn query(range: KeyRange) -> RangeQuery {
    RangeQuery {
        range,
        revision: Revision(1),
        limit: 2,
        byte_budget: 3,
        whole: false,
        top: None,
        reverse: true,
        keys_only: true,
        count_only: true,
        want_count: true,
        min_mod_revision: Revision(4),
        max_mod_revision: Revision(5),
        min_create_revision: Revision(6),
        max_create_revision: Revision(7),
    }
}

/// A read that fails instead of returning only a part.
pub(crate) fn whole_read() -> Command {
    let query = RangeQuery { whole: true, ..RangeQuery::of(KeyRange::Key(bytes("k"))) };
    Command::Txn(KvTxn { then: vec![KvOp::Range(query)], ..KvTxn::default() })
}
