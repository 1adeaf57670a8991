//! Tests of authorization for znodes, and of the users in events.

use crate::machine::{AppliedEntry, Machine};
use crate::view::MemoryView;
use bytes::Bytes;
use oarlock_types::auth::{AuthOp, AuthSecret, Caller, Password, Permission, Principal, ResourceKind, Right};
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn};
use oarlock_types::level::ReleaseLevel;
use oarlock_types::tree::{CreateZnode, TreeOp, TreeQuery, ZnodeKind};
use oarlock_types::{Command, EntryBody, EntryStamp, LogEntry, Proposal, ProposalId, Query, Rejection, Term};
use std::sync::Arc;

fn apply(machine: &mut Machine, view: &mut MemoryView, caller: Caller, command: Command) -> AppliedEntry {
    let id = ProposalId::default();
    let proposal = Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller, command };
    let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals: vec![proposal] };
    let applied = machine.apply(&*view, &LogEntry { index: machine.applied().next(), term: Term(1), body });
    view.take(&applied);
    applied
}

fn propose(machine: &mut Machine, view: &mut MemoryView, caller: Caller, command: Command) -> bool {
    let applied = apply(machine, view, caller, command);
    !matches!(applied.outcomes[0].1, Err(Rejection::Auth(_) | Rejection::Denied(_)))
}

#[test]
fn events_name_their_user_and_do_not_keep_its_token_in_use() {
    let mut view = MemoryView::default();
    let mut machine = Machine::load(&view).expect("an empty view is a fresh machine");
    for command in [
        Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN },
        Command::Auth(AuthOp::AddUser { name: "root".into(), password: Password::None }),
        Command::Auth(AuthOp::GrantRole { user: "root".into(), role: "root".into() }),
        Command::Auth(AuthOp::Enable { secret: AuthSecret(Bytes::from_static(b"secret")) }),
    ] {
        assert!(propose(&mut machine, &mut view, Caller::Server, command));
    }

    let login = Arc::new(Principal { name: "root".into(), proven_at: machine.auth().revision });
    let put = KvOp::Put(KvPut { key: Bytes::from_static(b"k"), ..KvPut::default() });
    let txn = KvTxn { then: vec![put], ..KvTxn::default() };
    let applied = apply(&mut machine, &mut view, Caller::User(login.clone()), Command::Txn(txn));
    assert_eq!(applied.events[0].users.user, Some("root".to_owned().into()));
    assert_eq!(Arc::strong_count(&login), 1);
}

#[test]
fn only_a_permission_for_znodes_opens_them() {
    let mut view = MemoryView::default();
    let mut machine = Machine::load(&view).expect("an empty view is a fresh machine");
    let name = |name: &str| name.to_owned();
    let own = |kind, path| Permission { right: Right::ReadWrite, kind, range: KeyRange::prefix(path) };
    for op in [
        AuthOp::AddUser { name: name("root"), password: Password::None },
        AuthOp::GrantRole { user: name("root"), role: name("root") },
        AuthOp::AddUser { name: name("ann"), password: Password::None },
        AuthOp::AddRole { name: name("r") },
        AuthOp::GrantPermission { role: name("r"), permission: own(None, b"/") },
        AuthOp::GrantPermission { role: name("r"), permission: own(Some(ResourceKind::Znode), b"/a") },
        AuthOp::GrantRole { user: name("ann"), role: name("r") },
        AuthOp::Enable { secret: AuthSecret(Bytes::from_static(b"secret")) },
    ] {
        assert!(propose(&mut machine, &mut view, Caller::Server, Command::Auth(op)));
    }
    let ann = Caller::user("ann", u64::MAX);
    let path = |path: &'static str| Bytes::from_static(path.as_bytes());
    let create = |at, sequential| {
        let (data, kind, acl) = (Bytes::new(), ZnodeKind::Persistent, path("acl"));
        TreeOp::Create(CreateZnode {
            path: path(at),
            data,
            is_null: false,
            acl,
            kind,
            sequential,
            want_stat: false,
        })
    };
    for (op, expected) in [
        (create("/a", false), true),
        (create("/b", false), false),
        (create("/", true), false),
        (create("/a/x", true), true),
        (TreeOp::SetData { path: path("/a"), data: Bytes::new(), is_null: false, version: -1 }, true),
        (TreeOp::Multi(vec![create("/a/y", false), create("/b", false)]), false),
        (TreeOp::Multi(Vec::new()), false),
    ] {
        let command = Command::Tree(op.clone());
        assert_eq!(propose(&mut machine, &mut view, ann.clone(), command), expected, "{op:?}");
    }
    for (at, expected) in [("/a", true), ("/", false)] {
        let query = Query::Tree(TreeQuery::GetChildren {
            path: path(at),
            after: Bytes::new(),
            limit: 0,
            byte_budget: 0,
        });
        let answer = machine.read_as(&view, &ann, &query);
        assert_eq!(!matches!(answer, Err(Rejection::Auth(_) | Rejection::Denied(_))), expected, "{at}");
    }
}
