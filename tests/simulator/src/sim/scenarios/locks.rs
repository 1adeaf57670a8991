//! Scenarios in which holders and waiters of locks end or are paused.

use super::scenario_world::{RequestIndex, ScenarioEnd, ScenarioStepResult, ScenarioWorld};
use super::{ALONE, Scenario};
use crate::checks::lock_exclusive::ObservedHold;
use crate::history::{SimulatedOutcome, put};
use crate::sim::workload;
use crate::sim::world::World;
use bytes::Bytes;
use oarlock_node::core::request::{MemberRequest, WriteRequest};
use oarlock_types::command::{Guard, ReplyBody, TokenScope};
use oarlock_types::lock::{Acquire, LockClaim, LockHold, LockKind, LockMode, LockOp, LockReply, LockSpec};
use oarlock_types::{Command, Rejection, RequestId, Revision, SessionId};

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 2] = [
    Scenario {
        name: "lock_of_ended_session",
        source: "etcd #11456; Consul #912",
        recreates: "a session ends while it waits for a lock, and the holder lets go right then",
        judged_by: "lock_exclusive, lock_no_lost_wakeup",
        participants: ALONE,
        script: lock_of_ended_session,
    },
    Scenario {
        name: "paused_holder_is_fenced",
        source: "etcd #11457; Consul #18271, #6793",
        recreates: "a holder stands still beyond its timeout, another one takes the lock, and both write",
        judged_by: "token_exclusive",
        participants: ALONE,
        script: paused_holder_is_fenced,
    },
];

const LOCK: &str = "o/m";

pub(super) fn acquire(
    scenario: &mut ScenarioWorld,
    node: u64,
    session: SessionId,
    sequence: u64,
) -> RequestIndex {
    let name = Bytes::from_static(LOCK.as_bytes());
    let part = LockSpec { name, kind: LockKind::Mutex, mode: LockMode::Exclusive };
    let acquire = Acquire {
        locks: vec![part],
        claim: claim(session),
        wait: true,
        metadata: Bytes::from_static(b"who"),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    };
    object(scenario, node, session, sequence, LockOp::Acquire(acquire))
}

fn claim(session: SessionId) -> LockClaim {
    LockClaim { session, request: 1 }
}

fn release(
    scenario: &mut ScenarioWorld,
    node: u64,
    session: SessionId,
    sequence: u64,
    token: Revision,
) -> RequestIndex {
    let held = LockHold { name: Bytes::from_static(LOCK.as_bytes()), claim: claim(session), token };
    object(scenario, node, session, sequence, LockOp::Release { holds: vec![held] })
}

fn object(
    scenario: &mut ScenarioWorld,
    node: u64,
    session: SessionId,
    sequence: u64,
    op: LockOp,
) -> RequestIndex {
    let name = RequestId { session, sequence, acked_up_to: 0 };
    scenario.ask_of(
        node,
        MemberRequest::Write(WriteRequest { request: Some(name), ..WriteRequest::of(Command::Lock(op)) }),
    )
}

/// Returns the token of a lock that was granted at once, and records the beginning of the hold.
pub(super) fn granted(
    scenario: &mut ScenarioWorld,
    asked: RequestIndex,
    session: SessionId,
) -> ScenarioStepResult<Revision> {
    match scenario.written(asked)?.body {
        ReplyBody::Lock(LockReply::Granted { token }) => {
            scenario.world.tenures.push(ObservedHold {
                name: Bytes::from_static(LOCK.as_bytes()),
                kind: LockKind::Mutex,
                claim: claim(session),
                mode: LockMode::Exclusive,
                token: token.get(),
                from: scenario.now(),
                until: None,
            });
            Ok(token)
        }
        other => Err(ScenarioEnd::Invalid(format!("the lock was not granted at once: {other:?}"))),
    }
}

pub(super) fn let_go(scenario: &mut ScenarioWorld) {
    let now = scenario.now();
    if let Some(tenure) = scenario.world.tenures.last_mut() {
        tenure.until.get_or_insert(now);
    }
}

fn lock_of_ended_session(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..6 {
        let leader = scenario.leader()?;
        let others = scenario.others(leader);
        let holder = scenario.open_session(leader, 6_000)?;
        let dead = scenario.open_session(leader, 6_000)?;
        let third = scenario.open_session(leader, 6_000)?;
        let asked = acquire(scenario, leader, holder, 1);
        let token = granted(scenario, asked, holder)?;
        let waits = acquire(scenario, others[0], dead, 1);
        scenario.written(waits)?;
        let waits = acquire(scenario, others[1], third, 1);
        scenario.written(waits)?;
        let_go(scenario);
        // At the same time, but through two members, the waiter's session ends and the holder releases the lock.
        let (ended, released) = if scenario.chance.one_in(2) {
            (close(scenario, others[0], dead), release(scenario, others[1], holder, 2, token))
        } else {
            let released = release(scenario, others[1], holder, 2, token);
            (close(scenario, others[0], dead), released)
        };
        scenario.done(ended)?;
        scenario.done(released)?;
        let gone = !scenario.world.ledger.holders.keys().any(|(_, claim)| claim.session == dead);
        scenario.promised("lock_exclusive", "a session that is gone holds no lock", gone)?;
        let passed_on = scenario.world.ledger.holders.keys().any(|(_, claim)| claim.session == third);
        scenario.promised("lock_no_lost_wakeup", "whoever waited behind it holds the lock", passed_on)?;
        for session in [holder, third] {
            let asked = close(scenario, leader, session);
            scenario.done(asked)?;
        }
    }
    Ok(())
}

fn paused_holder_is_fenced(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..3 {
        let leader = scenario.leader()?;
        let paused = scenario.open_session(leader, 1_500)?;
        let asked = acquire(scenario, leader, paused, 1);
        let old = granted(scenario, asked, paused)?;
        let next = scenario.open_session(leader, 6_000)?;
        let asked = acquire(scenario, leader, next, 1);
        scenario.written(asked)?;
        if scenario.chance.one_in(2) {
            // The holder must not get the lock back, even if the leader changes.
            scenario.kill(leader)?;
            scenario.leader_after(leader)?;
            scenario.start(leader)?;
        }
        let holds = |world: &World| world.ledger.holders.keys().any(|(_, claim)| claim.session == next);
        scenario.until("the lock went to the next one", holds)?;
        let_go(scenario);
        let token = scenario
            .world
            .ledger
            .holders
            .iter()
            .find(|((_, claim), _)| claim.session == next)
            .map(|(_, t)| *t);
        let leader = scenario.leader()?;
        let ghost = guarded(scenario, leader, old);
        let rightful = guarded(scenario, leader, Revision(token.unwrap_or(0)));
        let refused =
            matches!(scenario.answered(ghost)?, SimulatedOutcome::Rejected(Rejection::Fenced { .. }));
        scenario.promised(
            "token_exclusive",
            "a write under a token that was passed on is refused",
            refused,
        )?;
        scenario.written(rightful)?;
        let asked = close(scenario, leader, next);
        scenario.done(asked)?;
    }
    Ok(())
}

fn guarded(scenario: &mut ScenarioWorld, node: u64, token: Revision) -> RequestIndex {
    let guard = Guard { scope: TokenScope::Lock(Bytes::from_static(LOCK.as_bytes())), token };
    let key = workload::protected(&Bytes::from(guard.scope.to_string()));
    let command = Command::Txn(put(&key, scenario.value()));
    scenario
        .ask_of(node, MemberRequest::Write(WriteRequest { guards: vec![guard], ..WriteRequest::of(command) }))
}

fn close(scenario: &mut ScenarioWorld, node: u64, session: SessionId) -> RequestIndex {
    scenario.write(node, Command::CloseSession { session })
}
