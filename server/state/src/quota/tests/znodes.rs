//! Tests of quotas for subtrees of znodes.

use super::{State, keys, open, put};
use bytes::Bytes;
use oarlock_types::command::{Command, Rejection};
use oarlock_types::limits::QUOTA_RECORDS_PER_ENTRY_MAX;
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope};
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, acl};
use oarlock_types::{Caller, Gate, SessionId};

fn subtree(top: &'static str) -> QuotaScope {
    QuotaScope::Znodes(top.into())
}

fn state() -> State {
    let mut state = State::new();
    let raise = Command::RaiseReleaseLevel { level: Gate::ZooKeeper.level() };
    state.run_as(Caller::Server, vec![raise]).remove(0).expect("the level is known");
    state
}

fn create_op(path: &str, kind: ZnodeKind) -> TreeOp {
    TreeOp::Create(CreateZnode {
        path: path.to_owned().into(),
        data: Bytes::new(),
        is_null: false,
        acl: acl::OPEN.into(),
        kind,
        sequential: false,
        want_stat: false,
    })
}

fn create(path: &str) -> Command {
    Command::Tree(create_op(path, ZnodeKind::Persistent))
}

fn set_data(path: &'static str, length: usize) -> Command {
    let data = vec![b'x'; length].into();
    Command::Tree(TreeOp::SetData { path: path.into(), data, is_null: false, version: -1 })
}

#[test]
fn a_quota_covers_its_znode_and_descendants_but_no_siblings_or_keys() {
    let mut state = state();
    // The siblings sort before, between and after the znodes of the subtree.
    for path in ["/ap", "/app", "/app-2", "/app-2/x", "/app/a", "/app0"] {
        state.run(create(path)).expect("no quota yet");
    }
    state.set(&subtree("/app"), keys(3));
    state.count();
    assert_eq!(state.used(), [(2, 10, 0)]);
    state.run(create("/app/a/b")).expect("the third");
    for command in [create("/app-2/y"), create("/apple"), put("/app/key", "")] {
        state.run(command).expect("it is outside");
    }
    let multi = ["/other", "/app/c"].map(|path| create_op(path, ZnodeKind::Persistent));
    let refused = state.run(Command::Tree(TreeOp::Multi(multi.into()))).expect_err("the fourth").to_string();
    assert!(refused.starts_with("the quota of znodes \"/app\" allows 3 znodes; 3 are used"), "{refused}");
    state.run(create("/other")).expect("the multi was undone");
    state.run(Command::Tree(TreeOp::Delete { path: "/app/a/b".into(), version: -1 })).expect("it exists");
    state.run(create("/app/c")).expect("there is space again");
    assert_eq!(state.used(), [(3, 16, 0)]);
    state.check();
}

#[test]
fn data_and_access_lists_count_in_all_ancestors() {
    let mut state = state();
    state.set(&subtree("/"), keys(10));
    state.set(&subtree("/a"), QuotaLimits { bytes: Some(20), ..QuotaLimits::default() });
    state.count();
    for command in [create("/a"), create("/a/b"), set_data("/a/b", 14), set_data("/", 5)] {
        state.run(command).expect("it fits");
    }
    // The root is built in, so only its data counts.
    assert_eq!(state.used(), [(2, 25, 0), (2, 20, 0)]);
    let protect =
        Command::Tree(TreeOp::SetAcl { path: "/a".into(), acl: acl::READ_ONLY.into(), version: -1 });
    for command in [set_data("/a/b", 15), protect] {
        assert!(matches!(state.run(command), Err(Rejection::Quota(_))));
    }
    state.run(set_data("/a/b", 0)).expect("it shrinks");
    assert_eq!(state.used(), [(2, 11, 0), (2, 6, 0)]);
    state.check();
}

#[test]
fn the_end_of_a_session_frees_its_ephemeral_znodes() {
    let mut state = state();
    state.set(&subtree("/a"), keys(2));
    state.count();
    let ephemeral = Command::Tree(create_op("/a/e", ZnodeKind::Ephemeral(SessionId(1))));
    for command in [open(1, ""), create("/a"), ephemeral] {
        state.run(command).expect("it fits");
    }
    assert!(state.run(create("/a/f")).is_err());
    state.run(Command::CloseSession { session: SessionId(1) }).expect("it is open");
    state.run(create("/a/f")).expect("there is space again");
    state.check();
}

#[test]
fn znodes_that_change_during_the_count_are_counted_once() {
    let mut state = state();
    let children = QUOTA_RECORDS_PER_ENTRY_MAX + 100;
    state.run(create("/a")).expect("no quota yet");
    state.run_as(Caller::Anonymous, (0..children).map(|number| create(&format!("/a/{number:05}"))).collect());
    state.set(&subtree("/a"), keys(10));
    state.run(Command::Quota(QuotaOp::Count)).expect("it never fails");
    // One znode in the part that was counted, and one beyond it.
    for path in ["/a/00000/x", "/a/99999"] {
        state.run(create(path)).expect("the count is not complete");
        state.check();
    }
    assert_eq!(state.count(), 1);
    assert_eq!(state.used()[0].0, children as u64 + 3);
    assert!(state.run(create("/a/more")).is_err());
    state.run(Command::Quota(QuotaOp::Remove { of: subtree("/a") })).expect("it exists");
    state.run(create("/a/more")).expect("no quota any more");
    state.check();
}

#[test]
fn a_quota_needs_a_valid_path_and_the_gate_of_zookeeper() {
    let mut state = state();
    let set = |top| QuotaOp::Set { of: subtree(top), limits: keys(1) };
    for top in ["a", "/a/", "/a//b"] {
        assert!(matches!(state.run(Command::Quota(set(top))), Err(Rejection::Tree(_))), "{top}");
    }
    assert_eq!(set("/a").gate(), Some(Gate::ZooKeeper));
    assert_eq!(QuotaOp::Remove { of: subtree("/a") }.gate(), Some(Gate::ZooKeeper));
}
