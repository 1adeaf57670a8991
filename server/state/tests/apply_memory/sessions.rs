//! Attachments of sessions: their pages, their limit and their permissions.

use crate::filled::{FilledState, LEASE, ZNODE_OWNER, delete, ephemeral, multi, names, proposal, txn};
use oarlock_state::Machine;
use oarlock_state::machine::write_weight::WriteWeight;
use oarlock_types::auth::{AuthOp, AuthSecret, Password};
use oarlock_types::command::{KvOp, KvPut, QueryReply};
use oarlock_types::{Caller, Command, Proposal, Query, ReleaseLevel};

#[test]
fn pages_list_all_attachments() {
    let session = ZNODE_OWNER;
    let mut state = FilledState::new(ReleaseLevel::KNOWN, 3, 0);
    let mut expected: Vec<bytes::Bytes> = names("long", 300).map(|name| name.repeat(470).into()).collect();
    state.run(txn(expected
        .iter()
        .map(|key| KvOp::Put(KvPut { key: key.clone(), owner: session, ..KvPut::default() }))));
    expected.extend(names("/znode", 3));

    let page = |query| match state.machine.read(&state, &query) {
        Ok(QueryReply::Session(info)) => info,
        other => panic!("{other:?}"),
    };
    let first = page(Query::Session { session, want_attached: true });
    let second = page(Query::Attached { session, after: first.attached.last().expect("a key").clone() });
    assert!(first.has_more_attached && !second.has_more_attached);
    let all = [first.attached, second.attached].concat();
    assert!(all.iter().map(|(_, key)| key).eq(&expected));
    assert_eq!(page(Query::Attached { session, after: all[300].clone() }).attached, all[301..]);
}

#[test]
fn znodes_protect_a_session_without_an_owner() {
    for (level, may_close) in [(4, true), (5, false)] {
        let mut state = FilledState::new(ReleaseLevel(level), 1, 0);
        for name in ["root", "ann"] {
            state.run(Command::Auth(AuthOp::AddUser { name: name.to_owned(), password: Password::None }));
        }
        state.run(Command::Auth(AuthOp::GrantRole { user: "root".to_owned(), role: "root".to_owned() }));
        state.run(Command::Auth(AuthOp::Enable { secret: AuthSecret("secret".into()) }));

        let caller = Caller::user("ann", u64::MAX);
        let list = Query::Session { session: ZNODE_OWNER, want_attached: true };
        assert!(state.machine.read_as(&state, &caller, &list).is_err_and(|error| error.lacks_access()));
        let close = Proposal { caller, ..proposal(Command::CloseSession { session: ZNODE_OWNER }) };
        assert_eq!(state.weigh(&close) != WriteWeight::default(), may_close, "a denied write weighs nothing");
        assert_eq!(state.propose(close).is_ok(), may_close);
    }
}

#[test]
fn a_full_session_takes_nothing_new_until_it_has_shrunk() {
    const ALLOWANCE: usize = 2 << 20;
    let mut state = FilledState::new(ReleaseLevel::KNOWN, 1, 0);
    let put = |key, owner| KvOp::Put(KvPut { key, owner, ..KvPut::default() });
    let long = || names("long", 60).map(|name| put(name.repeat(300).into(), ZNODE_OWNER));
    state.run(txn(long()));
    assert_eq!(Machine::load(&state).expect("a valid state").full_sessions(ALLOWANCE), [ZNODE_OWNER]);

    let sequential = KvOp::PutSequential { prefix: "s".into(), value: "".into(), owner: ZNODE_OWNER };
    let writes = [
        txn([put("new".into(), ZNODE_OWNER)]),
        txn([sequential]),
        multi(names("/new", 1).map(|path| ephemeral(path, "".into()))),
        txn([put("new".into(), LEASE)]),
        txn(long()),
    ];
    let accepted = |state: &FilledState| {
        writes.each_ref().map(|write| state.machine.check_attachments(state, write, ALLOWANCE).is_ok())
    };
    assert_eq!(accepted(&state), [false, false, false, true, true]);
    state.run(txn([delete("long", 20)]));
    assert_eq!(accepted(&state), [true; 5]);
}
