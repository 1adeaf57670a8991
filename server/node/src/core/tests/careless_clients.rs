//! Tests of clients that ask for too much: they wait or are refused, and others go on.

use super::cluster::{SimulatedCluster, put, put_all, range, refusal};
use crate::core::client_room::ClientRoom;
use crate::core::options::CoreOptions;
use crate::core::request::{Certainty, Consistency, MemberRequest, Origin, Refusal, WriteRequest};
use oarlock_types::auth::AuthOp;
use oarlock_types::command::{KeyRange, KvOp, KvTxn, OpenSession, RangeQuery};
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::pool::PoolOp;
use oarlock_types::tree::acl::Identities;
use oarlock_types::tree::op::ANY_VERSION;
use oarlock_types::tree::{TreeOp, ZooKeeperOp};
use oarlock_types::{Command, Query, SessionId};
use std::sync::Arc;

/// Connection that has room only for small replies.
const FULL: u64 = 20;
/// Connection whose requests are all cancelled.
const GONE: u64 = 21;
const BYSTANDER: u64 = 22;

#[derive(Debug)]
struct FixedRoom;

impl ClientRoom for FixedRoom {
    fn reserve_response(&self, origin: Origin, bytes: usize) -> bool {
        origin.conn != FULL || bytes < 1_000
    }

    fn is_cancelled(&self, origin: Origin) -> bool {
        origin.conn == GONE
    }
}

fn with_keys(adjust: fn(&mut CoreOptions)) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::with(3, adjust);
    for first in (0..500).step_by(4) {
        let written = cluster.write(1, put_all((first..first + 4).map(|number| format!("k/{number}"))));
        assert!(matches!(written, Some(Ok(_))), "{written:?}");
    }
    cluster
}

fn read(query: Query) -> MemberRequest {
    MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 }
}

fn list() -> MemberRequest {
    read(Query::Range(RangeQuery::of(KeyRange::prefix(b"k/"))))
}

fn delete(limit: u64) -> Command {
    let delete = KvOp::Delete { range: KeyRange::prefix(b"k/"), want_previous: false, limit };
    Command::Txn(KvTxn { then: vec![delete], ..KvTxn::default() })
}

#[test]
fn large_reads_without_room_hold_up_no_others_and_end() {
    let mut cluster = with_keys(|options| options.room = Arc::new(FixedRoom));
    cluster.write(1, put("large", &"x".repeat(5_000)));
    let waiting = [list(), read(range("large"))].map(|request| cluster.ask(1, FULL, request));
    let others = [cluster.ask(1, FULL, read(range("k/1"))), cluster.ask(1, BYSTANDER, list())];
    cluster.settle();
    assert!(others.iter().all(|origin| matches!(cluster.reply(1, *origin), Some(Ok(_)))));
    assert!(waiting.iter().all(|origin| cluster.reply(1, *origin).is_none()));

    cluster.run_ms(15_200);
    assert!(waiting.iter().all(|origin| matches!(refusal(cluster.reply(1, *origin)), Refusal::Busy { .. })));
}

#[test]
fn cancelled_requests_are_not_executed() {
    let mut cluster = with_keys(|options| options.room = Arc::new(FixedRoom));
    // ZooKeeper's writes need a release level that a new cluster reaches only after a moment.
    cluster.run_ms(2_000);
    let revision = cluster.revision(1);
    let op = TreeOp::Multi(vec![TreeOp::Delete { path: "/gone".into(), version: ANY_VERSION }; 100]);
    let multi = Command::ZooKeeper(ZooKeeperOp::Write { identities: Identities::default(), op });
    let pool = Command::Pool(PoolOp::Delete { pool: "pool".into(), force: true });
    let role = Command::Auth(AuthOp::DeleteRole { name: "role".to_owned() });
    let writes =
        [delete(0), multi, pool, role].map(|command| MemberRequest::Write(WriteRequest::of(command)));
    for request in writes.into_iter().chain([list()]) {
        let origin = cluster.ask(1, GONE, request);
        cluster.settle();
        assert_eq!(refusal(cluster.reply(1, origin)), Refusal::cancelled());
    }
    assert_eq!(cluster.revision(1), revision);
}

#[test]
fn a_session_is_not_opened_if_its_client_has_left_while_it_waited() {
    let mut cluster = with_keys(|options| options.room = Arc::new(FixedRoom));
    let open = Command::OpenSession(OpenSession {
        id: SessionId(0),
        secret: [0; 16],
        timeout_ms: 10_000,
        principal: String::new(),
        is_lease: false,
    });

    // The delete is weighed first, so the opening waits behind it.
    let [_, opening] = [delete(0), open]
        .map(|command| cluster.ask(1, GONE, MemberRequest::Write(WriteRequest::of(command))));
    cluster.settle();
    assert_eq!(refusal(cluster.reply(1, opening)), Refusal::cancelled());
}

#[test]
fn a_list_overtakes_the_lists_of_another_connection() {
    let mut cluster = with_keys(|options| options.round_records = 64);
    let flood: Vec<Origin> = (0..100).map(|_| cluster.ask(1, FULL, list())).collect();
    let bystander = cluster.ask(1, BYSTANDER, list());
    while cluster.reply(1, bystander).is_none() {
        assert!(cluster.step(), "it is answered");
    }
    assert!(flood.iter().filter(|origin| cluster.reply(1, **origin).is_some()).count() < 5);
    cluster.settle();
    assert!(flood.iter().all(|origin| matches!(cluster.reply(1, *origin), Some(Ok(_)))));
}

#[test]
fn a_get_overtakes_lists_and_large_gets_that_have_a_connection_each() {
    for costly in [list(), read(range("large"))] {
        let mut cluster = with_keys(|options| options.round_records = 64);
        let written = cluster.write(1, put("large", &"x".repeat(100_000)));
        assert!(matches!(written, Some(Ok(_))), "{written:?}");

        let flood: Vec<Origin> = (100..300).map(|conn| cluster.ask(1, conn, costly.clone())).collect();
        let bystander = cluster.ask(1, BYSTANDER, read(range("k/1")));

        let mut steps = 0;
        while cluster.reply(1, bystander).is_none() {
            assert!(cluster.step(), "it is answered");
            steps += 1;
        }
        assert!(steps < 5, "{steps} steps");
        cluster.settle();
        assert!(flood.iter().all(|origin| matches!(cluster.reply(1, *origin), Some(Ok(_)))));
    }
}

#[test]
fn the_memory_of_the_majority_decides_which_writes_enter_the_log() {
    let mut one_small =
        with_keys(|options| options.applying_bytes = if options.node.get() == 2 { 20_000 } else { 1 << 30 });
    assert!(matches!(one_small.write(2, delete(0)), Some(Ok(_))));

    let mut one_large =
        with_keys(|options| options.applying_bytes = if options.node.get() == 2 { 1 << 30 } else { 20_000 });
    // A delete with a limit needs the release level, which rises with a tick.
    one_large.run_ms(2_000);
    let revision = one_large.revision(2);
    let refused = refusal(one_large.write(2, delete(0)));
    assert!(refused.to_string().contains("--memory-limit-bytes"), "{refused}");
    assert_eq!((refused.certainty(), one_large.revision(2)), (Certainty::NotProposed, revision));
    assert!(matches!(one_large.write(2, delete(2)), Some(Ok(_))), "a small step fits");
}

#[test]
fn writes_that_their_check_refuses_count_towards_the_round() {
    let mut cluster = SimulatedCluster::with(1, |options| {
        options.round_records = 256;
        options.applying_bytes = 20_000;
    });
    let session = cluster.open_session(1, 10_000);
    let spec = |number: u8| LockSpec {
        name: format!("lock/{number}").into(),
        kind: LockKind::Mutex,
        mode: LockMode::Exclusive,
    };
    let too_many = MemberRequest::Write(WriteRequest::of(Command::Lock(LockOp::Acquire(Acquire {
        locks: (0..64).map(spec).collect(),
        claim: LockClaim { session, request: 1 },
        wait: false,
        metadata: Default::default(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    }))));
    let flood: Vec<Origin> = (0..100).map(|_| cluster.ask(1, 100, too_many.clone())).collect();

    cluster.round(1);
    let refused = flood.iter().filter(|origin| cluster.reply(1, **origin).is_some()).count();
    assert!((1..=8).contains(&refused), "{refused} were checked in one round");
    cluster.settle();
    assert!(flood.iter().all(|origin| refusal(cluster.reply(1, *origin)).to_string().contains("memory")));
}
