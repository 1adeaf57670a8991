//! Tests of sessions: any member keeps them alive, and they end when their timeout has passed, never before.

use super::cluster::{SimulatedCluster, TICK_MS, put};
use crate::core::request::{MemberReply, MemberRequest, Refusal, WriteRequest};
use bytes::Bytes;
use oarlock_types::auth::{AuthOp, AuthRejection, AuthSecret, Password};
use oarlock_types::command::ReplyBody;
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockReply, LockSpec};
use oarlock_types::pool::{PlanStep, PoolJoin, PoolOp, PoolPolicy, PoolReply, ShardSet};
use oarlock_types::{Caller, Command, CommandReply, Rejection, RequestId, Revision, SessionId};

const TIMEOUT_MS: u64 = 4_000;

fn keep_alive(session: SessionId) -> MemberRequest {
    MemberRequest::KeepAlive { session }
}

#[test]
fn a_session_ends_after_its_timeout_and_not_before() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(2, TIMEOUT_MS);
    cluster.run_ms(TIMEOUT_MS - TICK_MS);
    assert!(cluster.has_session(1, session));
    cluster.run_ms(4 * TICK_MS);
    for id in 1..=3 {
        assert!(!cluster.has_session(id, session), "at {id}");
    }
}

#[test]
fn a_keep_alive_at_any_node_extends_it() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(1, TIMEOUT_MS);
    for round in 0..6 {
        cluster.run_ms(TIMEOUT_MS / 2);
        let id = 1 + round % 3;
        let reply = cluster.call(id, keep_alive(session));
        assert_eq!(reply, Some(Ok(MemberReply::Alive { valid_for_ms: TIMEOUT_MS })), "at {id}");
    }
    cluster.run_ms(TIMEOUT_MS - 2 * TICK_MS);
    assert!(cluster.has_session(1, session));
    cluster.run_ms(6 * TICK_MS);
    assert!(!cluster.has_session(1, session));
}

#[test]
fn a_keep_alive_of_a_session_that_ended_says_so() {
    let mut cluster = SimulatedCluster::new(3);
    for id in 1..=3 {
        let session = SessionId(99);
        let not_found = Refusal::Rejected(Rejection::SessionNotFound { session });
        assert_eq!(cluster.call(id, keep_alive(session)), Some(Err(not_found)), "at {id}");
    }
}

fn user(name: &str) -> Caller {
    Caller::user(name, u64::MAX)
}

/// Turns authentication on, with `root` and these users.
fn guard(cluster: &mut SimulatedCluster, users: &[&str]) {
    let add = |name: &str| AuthOp::AddUser { name: name.to_owned(), password: Password::None };
    let mut ops = vec![add("root"), AuthOp::GrantRole { user: "root".into(), role: "root".into() }];
    ops.extend(users.iter().copied().map(add));
    ops.push(AuthOp::Enable { secret: AuthSecret(Bytes::from_static(b"secret")) });
    cluster.caller = Caller::Server;
    for op in ops {
        cluster.write(1, Command::Auth(op)).expect("a quorum is there").expect("nothing is in the way");
    }
}

#[test]
fn only_its_owner_and_root_keep_a_session_alive_at_any_node() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.run_ms(5 * TICK_MS);
    let anybodys = cluster.open_session(1, TIMEOUT_MS);
    guard(&mut cluster, &["alice", "bob"]);
    cluster.caller = user("alice");
    let hers = cluster.open_session(2, TIMEOUT_MS);
    let mut ask = |id, caller, request| {
        cluster.caller = caller;
        cluster.call(id, request).expect("a quorum is there")
    };
    let alive = Ok(MemberReply::Alive { valid_for_ms: TIMEOUT_MS });
    let denied = |error: AuthRejection| Err(Refusal::Rejected(error.into()));
    for id in 1..=3 {
        for request in [keep_alive(hers), MemberRequest::SessionTimeLeft { session: hers }] {
            assert_eq!(
                ask(id, user("bob"), request.clone()),
                denied(AuthRejection::PermissionDenied),
                "at {id}"
            );
            assert_eq!(
                ask(id, Caller::Anonymous, request.clone()),
                denied(AuthRejection::NoToken),
                "at {id}"
            );
            assert!(ask(id, user("root"), request).is_ok(), "at {id}");
        }
        assert_eq!(ask(id, user("alice"), keep_alive(hers)), alive, "at {id}");
        assert_eq!(ask(id, user("bob"), keep_alive(anybodys)), alive, "at {id}");
    }
    let remove = WriteRequest::of(Command::Auth(AuthOp::DeleteUser { name: "alice".into() }));
    ask(3, user("root"), MemberRequest::Write(remove)).expect("root may");
    for id in 1..=3 {
        assert_eq!(ask(id, user("alice"), keep_alive(hers)), denied(AuthRejection::Stale), "at {id}");
    }
}

#[test]
fn callers_who_ask_at_once_get_answers_of_their_own() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.run_ms(5 * TICK_MS);
    guard(&mut cluster, &["alice", "bob"]);
    cluster.caller = user("alice");
    let hers = cluster.open_session(2, TIMEOUT_MS);
    for id in [1, 2] {
        let mut asked = Vec::new();
        for name in ["alice", "bob", "root", "alice", "bob"] {
            cluster.caller = user(name);
            asked.push((name, cluster.ask(id, 5, keep_alive(hers))));
        }
        cluster.settle();
        for (name, origin) in asked {
            let reply = cluster.reply(id, origin).expect("a quorum is there");
            assert_eq!(reply.is_ok(), name != "bob", "{name} at {id}");
        }
    }
}

#[test]
fn a_stranger_who_writes_under_its_numbers_keeps_no_session_alive() {
    let mut cluster = SimulatedCluster::new(1);
    cluster.run_ms(5 * TICK_MS);
    guard(&mut cluster, &["alice", "bob"]);
    cluster.caller = user("alice");
    let hers = cluster.open_session(1, TIMEOUT_MS);
    cluster.caller = user("bob");
    for sequence in 1..=TIMEOUT_MS / TICK_MS + 4 {
        let request = Some(RequestId { session: hers, sequence, acked_up_to: 0 });
        let write = WriteRequest { request, ..WriteRequest::of(put("k", "v")) };
        assert!(cluster.call(1, MemberRequest::Write(write)).expect("it leads").is_err());
        cluster.tick();
    }
    cluster.caller = Caller::Server;
    assert!(!cluster.has_session(1, hers));
}

#[test]
fn a_deposed_leader_acknowledges_nothing() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(1, TIMEOUT_MS);
    cluster.call(1, keep_alive(session)).expect("a quorum is there").expect("alive");
    for other in [2, 3] {
        cluster.cut.insert((1, other));
        cluster.cut.insert((other, 1));
    }
    // The session was touched a moment ago, so only the confirmation is missing.
    assert_eq!(cluster.call(1, keep_alive(session)), None);
}

#[test]
fn a_session_survives_a_change_of_leader() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(1, TIMEOUT_MS);
    cluster.run_ms(TIMEOUT_MS / 2);
    let reply = cluster.call(1, keep_alive(session));
    assert_eq!(reply, Some(Ok(MemberReply::Alive { valid_for_ms: TIMEOUT_MS })));
    cluster.nodes.get_mut(&1).expect("there").paused = true;
    // The session must live for TIMEOUT_MS from here, whichever member leads.
    for _ in 0..TIMEOUT_MS / TICK_MS - 1 {
        cluster.tick();
        assert!(cluster.has_session(2, session));
    }
    // But not for another full timeout.
    cluster.run_ms(TIMEOUT_MS);
    assert!(!cluster.has_session(2, session));
}

#[test]
fn a_stall_of_the_leader_is_credited() {
    let mut cluster = SimulatedCluster::new(1);
    let session = cluster.open_session(1, TIMEOUT_MS);
    cluster.run_ms(TIMEOUT_MS / 2);
    cluster.sleep_us(10 * TIMEOUT_MS * 1_000);
    cluster.tick();
    assert!(cluster.has_session(1, session), "nobody could have been heard meanwhile");
    cluster.run_ms(TIMEOUT_MS / 4);
    assert!(cluster.has_session(1, session));
    cluster.run_ms(TIMEOUT_MS);
    assert!(!cluster.has_session(1, session));
}

#[test]
fn time_without_a_quorum_is_credited() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(1, TIMEOUT_MS);
    for other in [2, 3] {
        cluster.nodes.get_mut(&other).expect("there").paused = true;
    }
    cluster.run_ms(3 * TIMEOUT_MS);
    for other in [2, 3] {
        cluster.nodes.get_mut(&other).expect("there").paused = false;
    }
    for _ in 0..50 {
        cluster.tick();
        if cluster.leader().is_some() {
            break;
        }
    }
    cluster.run_ms(2 * TICK_MS);
    assert!(cluster.has_session(1, session));
    let alive = cluster.call(2, keep_alive(session));
    assert_eq!(alive, Some(Ok(MemberReply::Alive { valid_for_ms: TIMEOUT_MS })));
}

#[test]
fn many_sessions_share_entries() {
    let mut cluster = SimulatedCluster::new(1);
    let sessions: Vec<SessionId> = (0..200).map(|_| cluster.open_session(1, TIMEOUT_MS)).collect();
    cluster.run_ms(TIMEOUT_MS / 2);
    let before = cluster.nodes[&1].log.syncs();
    let origins: Vec<_> = sessions.iter().map(|session| cluster.ask(1, 5, keep_alive(*session))).collect();
    cluster.settle();
    assert!(cluster.nodes[&1].log.syncs() <= before + 2);
    for origin in origins {
        assert!(matches!(cluster.reply(1, origin), Some(Ok(MemberReply::Alive { .. }))));
    }
}

/// Acquires a lock. Returns true if the session holds it.
fn acquire(cluster: &mut SimulatedCluster, session: SessionId) -> bool {
    let acquire = Acquire {
        locks: vec![LockSpec { name: "lock".into(), kind: LockKind::Mutex, mode: LockMode::Exclusive }],
        claim: LockClaim { session, request: 1 },
        wait: true,
        metadata: Bytes::new(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 2 * TIMEOUT_MS,
    };
    let leader = cluster.leader().expect("somebody leads");
    let reply = cluster.write(leader, Command::Lock(LockOp::Acquire(acquire)));
    match reply {
        Some(Ok(MemberReply::Written(CommandReply { body: ReplyBody::Lock(reply), .. }))) => {
            matches!(reply, LockReply::Granted { .. })
        }
        other => panic!("unexpected {other:?}"),
    }
}

/// Without any writes, the leader itself must end the delay, even if it began under another leader.
#[test]
fn a_lock_delay_ends_by_itself() {
    let mut cluster = SimulatedCluster::new(3);
    let (first, second) = (cluster.open_session(1, TIMEOUT_MS), cluster.open_session(1, 100 * TIMEOUT_MS));
    assert!(acquire(&mut cluster, first));
    assert!(!acquire(&mut cluster, second));
    cluster.run_ms(TIMEOUT_MS + 4 * TICK_MS);
    assert!(!cluster.has_session(1, first), "it expired");
    cluster.elect(2);
    assert!(!acquire(&mut cluster, second), "the lock is withheld");
    let revision = cluster.revision(2);
    cluster.run_ms(2 * TIMEOUT_MS + 4 * TICK_MS);
    assert!(cluster.revision(2) > revision, "it was granted without anybody asking");
    assert!(acquire(&mut cluster, second));
}

fn in_pool(cluster: &mut SimulatedCluster, op: PoolOp) -> (Revision, PoolReply) {
    let leader = cluster.leader().expect("somebody leads");
    match cluster.write(leader, Command::Pool(op)) {
        Some(Ok(MemberReply::Written(CommandReply { revision, body: ReplyBody::Pool(reply), .. }))) => {
            (revision, reply)
        }
        other => panic!("unexpected {other:?}"),
    }
}

fn join(cluster: &mut SimulatedCluster, session: SessionId) -> (Revision, PoolReply) {
    let instance = Bytes::from_static(b"a");
    let (zone, address, metadata) = (String::new(), String::new(), Bytes::new());
    let join = PoolJoin { instance, session, zone, capacity: 1, address, metadata };
    in_pool(cluster, PoolOp::Join { pool: Bytes::from_static(b"p"), join })
}

/// Without any writes, the leader itself must give a shard back to the instance that returned.
#[test]
fn a_shard_is_withheld_until_its_delay_ends_by_itself() {
    let mut cluster = SimulatedCluster::new(3);
    let pool = Bytes::from_static(b"p");
    let policy = PoolPolicy { lock_delay_ms: 2 * TIMEOUT_MS, ..PoolPolicy::default() };
    let first = cluster.open_session(1, TIMEOUT_MS);
    in_pool(&mut cluster, PoolOp::Create { pool: pool.clone(), shards: ShardSet::Slots(1), policy });
    let (basis, _) = join(&mut cluster, first);
    let steps = vec![PlanStep::Grant { shard: Bytes::from_static(b"0"), to: Bytes::from_static(b"a") }];
    in_pool(&mut cluster, PoolOp::Assign { pool, basis, steps });
    cluster.run_ms(TIMEOUT_MS + 4 * TICK_MS);
    assert!(!cluster.has_session(1, first), "it expired");
    let second = cluster.open_session(1, 100 * TIMEOUT_MS);
    assert_eq!(join(&mut cluster, second).1, PoolReply::Joined { owned: Vec::new() });
    cluster.elect(2);
    cluster.run_ms(2 * TIMEOUT_MS + 4 * TICK_MS);
    let PoolReply::Joined { owned } = join(&mut cluster, second).1 else { panic!("it takes part") };
    assert!(matches!(owned.as_slice(), [(_, epoch)] if *epoch > basis), "{owned:?}");
}
