//! Scenarios with sessions that end, change their member, or outlive leaders, and with the keys that they own.

use super::scenario_world::{RequestIndex, ScenarioStepResult, ScenarioWorld, newest_leader, seconds};
use super::{ALONE, LOADED, Scenario, ScenarioSetup};
use crate::checks::connection_order;
use crate::history::{SimulatedOutcome, put, value_of};
use crate::sim::client::ClientKind;
use crate::sim::network::PacketEndpoint;
use crate::sim::workload;
use crate::sim::world::World;
use bytes::Bytes;
use oarlock_node::core::request::{AdminRequest, Consistency, MemberReply, MemberRequest};
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn, QueryReply, RangeQuery};
use oarlock_types::{Command, MemberId, Query, Rejection, SessionId};

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 8] = [
    Scenario {
        name: "stalled_leader_expires_nobody",
        source: "etcd #15247, #12528, #7029",
        recreates: "a leader stalls in a sync until it is deposed, and wakes up among sessions that live elsewhere",
        judged_by: "session_not_early",
        participants: ScenarioSetup { load: &[(ClientKind::Session, 5)], ..ALONE },
        script: stalled_leader_expires_nobody,
    },
    Scenario {
        name: "stalled_time_is_credited",
        source: "etcd #15247, #12528",
        recreates: "the only member stands still for longer than a session's timeout, and nobody could reach it",
        judged_by: "session_not_early",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: stalled_time_is_credited,
    },
    Scenario {
        name: "time_left_survives_leader_change",
        source: "etcd #7029, #15247",
        recreates: "the leader changes again and again while sessions are kept alive at the last moment",
        judged_by: "session_not_early, session_eventually",
        participants: ALONE,
        script: time_left_survives_leader_change,
    },
    Scenario {
        name: "keep_alive_after_close",
        source: "etcd #20616, #10686",
        recreates: "keep-alives on every member during and after the end of a session, one of them behind",
        judged_by: "session_stays_gone, ephemeral_with_session",
        participants: ALONE,
        script: keep_alive_after_close,
    },
    Scenario {
        name: "ephemeral_create_races_close",
        source: "ZOOKEEPER-2355, -1208, -3471, -1367",
        recreates: "ephemeral keys are created through one member while the session is closed through another",
        judged_by: "ephemeral_with_session, state_invariants",
        participants: ALONE,
        script: ephemeral_create_races_close,
    },
    Scenario {
        name: "session_moved",
        source: "ZOOKEEPER-710, -2886",
        recreates: "a request lies on a slow link while its session repeats it, and goes on, elsewhere",
        judged_by: "exactly_once",
        participants: ALONE,
        script: session_moved,
    },
    Scenario {
        name: "pipelined_writes_keep_their_order",
        source: "ZOOKEEPER-1863, -4537",
        recreates: "one connection writes on without waiting while the leader changes",
        judged_by: "connection_order",
        participants: ALONE,
        script: pipelined_writes_keep_their_order,
    },
    Scenario {
        name: "sessions_through_blackouts",
        source: "ZOOKEEPER-1367, -3144",
        recreates: "sessions with ephemeral keys live, end and begin while all members lose power",
        judged_by: "ephemeral_with_session, session_not_early",
        participants: ScenarioSetup {
            load: &[(ClientKind::Session, 4), (ClientKind::Claimant, 2)],
            ..LOADED
        },
        script: sessions_through_blackouts,
    },
];

fn keep_alive(scenario: &mut ScenarioWorld, node: u64, session: SessionId) -> RequestIndex {
    scenario.ask_of(node, MemberRequest::KeepAlive { session })
}

fn close(scenario: &mut ScenarioWorld, node: u64, session: SessionId) -> RequestIndex {
    scenario.write(node, Command::CloseSession { session })
}

fn stalled_leader_expires_nobody(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..3 {
        let old = scenario.leader()?;
        let session = scenario.open_session(old, 2_000)?;
        let asked = keep_alive(scenario, old, session);
        scenario.done(asked)?;
        scenario.freeze(old, 6_000);
        scenario.leader_after(old)?;
        let others: Vec<u64> = scenario.others(old);
        // Keep the session alive through another member until the old leader is back.
        for number in 0..40 {
            keep_alive(scenario, others[number % others.len()], session);
            scenario.pass(250)?;
        }
        let asked = keep_alive(scenario, others[0], session);
        let alive = matches!(scenario.answered(asked)?, SimulatedOutcome::Done(MemberReply::Alive { .. }));
        scenario.promised(
            "session_not_early",
            "a session that is kept alive lives through a stalled leader",
            alive,
        )?;
        scenario.happened("the stalled leader runs again", scenario.applied(old) > 0)?;
        scenario.leader()?;
    }
    Ok(())
}

fn stalled_time_is_credited(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..4 {
        let only = scenario.leader()?;
        let session = scenario.open_session(only, 2_000)?;
        let asked = keep_alive(scenario, only, session);
        scenario.done(asked)?;
        let stall = scenario.chance.between(3_000, 6_000);
        scenario.freeze(only, stall);
        scenario.pass(stall + 150)?;
        scenario.happened("it stood still for longer than the timeout", stall > 2_000)?;
        let asked = keep_alive(scenario, only, session);
        let alive = matches!(scenario.answered(asked)?, SimulatedOutcome::Done(MemberReply::Alive { .. }));
        scenario.promised("session_not_early", "time in which the server stood still is credited", alive)?;
    }
    Ok(())
}

fn time_left_survives_leader_change(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut leader = scenario.leader()?;
    let session = scenario.open_session(leader, 3_000)?;
    let mut changes = 0;
    for round in 0..6 {
        let asked = keep_alive(scenario, leader, session);
        let alive = matches!(scenario.answered(asked)?, SimulatedOutcome::Done(MemberReply::Alive { .. }));
        scenario.promised("session_not_early", "a session that is kept alive in time lives on", alive)?;
        let next = if round % 2 == 0 {
            scenario.kill(leader)?;
            let next = scenario.leader_after(leader)?;
            scenario.start(leader)?;
            next
        } else {
            scenario.move_lead(leader)?
        };
        changes += u64::from(next != leader);
        let wait = scenario.chance.below(300);
        scenario.pass(wait)?;
        leader = scenario.leader()?;
    }
    scenario.happened("the leader changed several times", changes >= 3)?;
    let gone = |world: &World| world.ledger.expiries.iter().any(|e| e.session == session.get());
    scenario.must("session_eventually", "a silent session ends", seconds(12), gone)
}

fn keep_alive_after_close(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..4 {
        let leader = scenario.leader()?;
        let others = scenario.others(leader);
        let session = scenario.open_session(leader, 6_000)?;
        let put = KvPut { key: "e/1".into(), value: scenario.value(), owner: session, ..KvPut::default() };
        let asked =
            scenario.write(leader, Command::Txn(KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() }));
        scenario.written(asked)?;
        let behind = others[0];
        scenario.hold_back(leader, behind, 400);
        let asked = close(scenario, leader, session);
        for _ in 0..5 {
            for node in [leader, behind, others[1]] {
                keep_alive(scenario, node, session);
            }
            scenario.pass(1)?;
        }
        scenario.done(asked)?;
        let late: Vec<RequestIndex> =
            [leader, behind, others[1]].iter().map(|node| keep_alive(scenario, *node, session)).collect();
        let local = scenario.applied(behind) < scenario.world.ledger.last_applied();
        scenario.happened("one member had not heard of the end", local)?;
        for asked in late {
            let alive =
                matches!(scenario.answered(asked)?, SimulatedOutcome::Done(MemberReply::Alive { .. }));
            scenario.promised("session_stays_gone", "a keep-alive after the end is refused", !alive)?;
        }
        let read = scenario.get(behind, "e/1", Consistency::Linearizable);
        if let MemberReply::Answer { answer: QueryReply::Range(range), .. } = scenario.done(read)? {
            let gone = range.records.is_empty();
            scenario.promised("ephemeral_with_session", "a key goes with its session", gone)?;
        }
        if scenario.chance.one_in(2) {
            scenario.move_lead(leader)?;
            let next = scenario.leader()?;
            let asked = keep_alive(scenario, next, session);
            let alive =
                matches!(scenario.answered(asked)?, SimulatedOutcome::Done(MemberReply::Alive { .. }));
            scenario.promised("session_stays_gone", "nor does the next leader know it", !alive)?;
        }
    }
    Ok(())
}

fn ephemeral_create_races_close(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let (mut before, mut after) = (0, 0);
    for round in 0..12 {
        let leader = scenario.leader()?;
        let others = scenario.others(leader);
        let session = scenario.open_session(leader, 5_000)?;
        let create = |scenario: &mut ScenarioWorld, node: u64, number: u64| {
            let key: Bytes = format!("e/{round}/{number}").into();
            let put = KvPut { key, value: scenario.value(), owner: session, ..KvPut::default() };
            scenario.write(node, Command::Txn(KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() }))
        };
        let mut created = Vec::new();
        let cut = scenario.chance.below(8);
        let mut closing = None;
        for number in 0..8 {
            if number == cut {
                closing = Some(close(scenario, others[1], session));
            }
            created.push(create(scenario, others[0], number));
            created.push(create(scenario, leader, 100 + number));
            let pause = scenario.chance.below(3) * 300;
            let end = scenario.now() + pause;
            scenario.world.run_until(end)?;
        }
        if let Some(closing) = closing {
            scenario.answered(closing)?;
        }
        for asked in created {
            match scenario.answered(asked)? {
                SimulatedOutcome::Done(_) => before += 1,
                SimulatedOutcome::Rejected(Rejection::SessionNotFound { .. }) => after += 1,
                _ => {}
            }
        }
        let range = KeyRange::prefix(format!("e/{round}/").as_bytes());
        for node in [1, 2, 3] {
            let read =
                scenario.read(node, Query::Range(RangeQuery::of(range.clone())), Consistency::Linearizable);
            if let MemberReply::Answer { answer: QueryReply::Range(found), .. } = scenario.done(read)? {
                let none = found.records.is_empty();
                scenario.promised(
                    "ephemeral_with_session",
                    "no key is left of a session that was closed",
                    none,
                )?;
            }
        }
    }
    scenario.happened("some keys were created before the end, and some too late", before > 0 && after > 0)
}

fn session_moved(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for round in 0..5 {
        let leader = scenario.leader()?;
        let others = scenario.others(leader);
        let session = scenario.open_session(leader, 6_000)?;
        let key: Bytes = "l/moved".into();
        let old = scenario.connect(others[0]);
        let number = scenario.world.history.len() as u64 + 1;
        let request = ScenarioWorld::named(session, 1, 0, workload::append(&key, number));
        // The first link is slow, so its messages arrive after the client has given up.
        let place = scenario.world.conns[&old].client as u64;
        let until = scenario.now() + 900_000;
        scenario.world.network.clog(PacketEndpoint::Client(place), PacketEndpoint::Node(others[0]), until);
        let asked = scenario.ask(old, request);
        scenario.pass(50)?;
        let new = scenario.connect(others[1]);
        scenario.world.ask_again_by_hand(new, asked);
        scenario.written(asked)?;
        let acked = if scenario.chance.one_in(2) { 1 } else { 0 };
        let number = scenario.world.history.len() as u64 + 1;
        let next = scenario.ask(new, ScenarioWorld::named(session, 2, acked, workload::append(&key, number)));
        scenario.written(next)?;
        scenario
            .happened("the first copy was still on its way", scenario.world.copies_under_way(asked) == 1)?;
        scenario.until("the first copy was answered", |world| world.answers_to(asked).len() == 2)?;
        let executed = scenario.world.ledger.executions.iter().filter(|one| {
            one.proposal.request.is_some_and(|name| name.session == session && name.sequence == 1)
        });
        let copies = executed.count();
        scenario.happened(&format!("the late copy reached the log in round {round}"), copies >= 1)?;
        let asked = close(scenario, leader, session);
        scenario.answered(asked)?;
    }
    Ok(())
}

fn pipelined_writes_keep_their_order(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut interrupted = 0;
    for _ in 0..4 {
        let leader = scenario.leader()?;
        let through = *scenario.chance.pick(&scenario.others(leader));
        let session = scenario.open_session(leader, 6_000)?;
        let conn = scenario.connect(through);
        let mut asked = Vec::new();
        for sequence in 1..=40 {
            let txn =
                put(&format!("p/{}", sequence % 3).into(), value_of(scenario.world.history.len() as u64 + 1));
            asked.push(scenario.ask(conn, ScenarioWorld::named(session, sequence, 0, txn)));
            if sequence == 15 {
                match scenario.chance.below(3) {
                    0 => scenario.kill(leader)?,
                    1 => scenario.isolate(leader),
                    _ => {
                        scenario.admin(leader, AdminRequest::MoveLeader(MemberId(0)));
                    }
                }
            }
            let pause = scenario.chance.below(4_000);
            let end = scenario.now() + pause;
            scenario.world.run_until(end)?;
        }
        scenario.pass(5_000)?;
        scenario.mend();
        scenario.start_all()?;
        scenario.leader()?;
        scenario.pass(1_000)?;
        let done =
            asked.iter().filter(|one| matches!(scenario.fate(**one), SimulatedOutcome::Done(_))).count();
        interrupted += usize::from(done > 0 && newest_leader(&scenario.world) != Some(leader));
        connection_order::check(session.get(), &scenario.world.ledger.executions)?;
    }
    scenario.happened("the leader changed under writes that went on", interrupted > 0)
}

fn sessions_through_blackouts(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..4 {
        let leader = scenario.leader()?;
        let session = scenario.open_session(leader, 4_000)?;
        let put = KvPut { key: "e/9".into(), value: scenario.value(), owner: session, ..KvPut::default() };
        let asked =
            scenario.write(leader, Command::Txn(KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() }));
        scenario.answered(asked)?;
        let wait = scenario.chance.below(1_500);
        scenario.pass(wait)?;
        scenario.blackout()?;
        let wait = scenario.chance.below(3_000);
        scenario.pass(wait)?;
        scenario.start_all()?;
        let leader = scenario.leader()?;
        keep_alive(scenario, leader, session);
        scenario.pass(500)?;
    }
    let ended = scenario.world.ledger.ends.len();
    scenario.pass(8_000)?;
    scenario.happened("sessions ended", scenario.world.ledger.ends.len() > ended.min(1))
}
