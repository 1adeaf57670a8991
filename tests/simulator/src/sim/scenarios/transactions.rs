//! Scenarios with changes that must happen once, and have the same result on every member.

use super::scenario_world::{ScenarioStepResult, ScenarioWorld, newest_leader};
use super::{ALONE, LOADED, Scenario, ScenarioSetup, short_log};
use crate::checks::exactly_once;
use crate::history::{SimulatedOutcome, number_in, put, value_of};
use crate::sim::first_numbers::FirstNumbers;
use crate::sim::workload;
use bytes::Bytes;
use oarlock_node::core::request::{AdminRequest, Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_types::auth::{AuthOp, AuthQuery, AuthReply, Password, Permission, Right};
use oarlock_types::command::{IdempotencyKey, KeyRange, KvOp, KvTxn, QueryReply, RangeQuery};
use oarlock_types::{Command, MemberId, Query, Rejection, Revision};

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 5] = [
    Scenario {
        name: "transaction_reads_what_is_compacted",
        source: "etcd #18667",
        recreates: "transactions that read at compacted revisions, on members that reclaimed differently far",
        judged_by: "state_agreement",
        participants: ScenarioSetup {
            tune: |thresholds| (thresholds.reclaim_events, thresholds.freeze_records) = (1, 20),
            ..ALONE
        },
        script: transaction_reads_what_is_compacted,
    },
    Scenario {
        name: "users_travel_in_snapshots",
        source: "etcd #14571",
        recreates: "a member learns of users, roles and permissions by a snapshot",
        judged_by: "state_agreement",
        participants: ScenarioSetup { tune: short_log, ..ALONE },
        script: users_travel_in_snapshots,
    },
    Scenario {
        name: "repeated_until_answered",
        source: "etcd #14890; Jepsen jetcd 0.8.2",
        recreates: "named writes are repeated through every member while members die, and answers get lost",
        judged_by: "exactly_once",
        participants: ALONE,
        script: repeated_until_answered,
    },
    Scenario {
        name: "repeated_over_snapshots",
        source: "Ongaro (2014), section 6.3; ZOOKEEPER-3144",
        recreates: "a named write is repeated at a member that learned of it by a snapshot, and leads",
        judged_by: "exactly_once",
        participants: ScenarioSetup { tune: short_log, ..ALONE },
        script: repeated_over_snapshots,
    },
    Scenario {
        name: "numbers_beyond_32_bits",
        source: "ZOOKEEPER-1277, -2789",
        recreates: "index, term, revision and session ids pass 2^31, 2^32, 2^53 or 2^63",
        judged_by: "revision_monotone, revision_order, state_agreement",
        participants: LOADED,
        script: numbers_beyond_32_bits,
    },
];

fn transaction_reads_what_is_compacted(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let (mut refused, mut read) = (0, 0);
    for _ in 0..3 {
        let leader = scenario.leader()?;
        scenario.burst(leader, 30)?;
        let away = *scenario.chance.pick(&scenario.others(leader));
        scenario.kill(away)?;
        let mark = scenario.world.ledger.revision - scenario.chance.below(4);
        scenario.compact(leader, mark)?;
        let wait = scenario.chance.below(600);
        scenario.pass(wait)?;
        scenario.start(away)?;
        for number in 0..12 {
            let at = mark + 3 - number.min(mark + 2);
            let range = RangeQuery { revision: Revision(at), ..RangeQuery::of(KeyRange::prefix(b"b/")) };
            let mut txn = KvTxn { then: vec![KvOp::Range(range)], ..KvTxn::default() };
            txn.then.extend(put(&format!("t/{number}").into(), scenario.value()).then);
            let asked = scenario.write(leader, Command::Txn(txn));
            match scenario.answered(asked)? {
                SimulatedOutcome::Rejected(Rejection::Compacted { .. }) => refused += 1,
                SimulatedOutcome::Done(_) => read += 1,
                _ => {}
            }
        }
        scenario.pass(500)?;
    }
    scenario
        .happened("some transactions read what was compacted, and some what was not", refused > 0 && read > 0)
}

fn users_travel_in_snapshots(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let behind = *scenario.chance.pick(&scenario.others(leader));
    scenario.isolate(behind);
    let permission = Permission::of(Right::Read, KeyRange::prefix(b"b/"));
    let (user, role) = ("eve".to_owned(), "reader".to_owned());
    for op in [
        AuthOp::AddUser { name: user.clone(), password: Password::None },
        AuthOp::AddRole { name: role.clone() },
        AuthOp::GrantPermission { role: role.clone(), permission },
        AuthOp::GrantRole { user, role },
    ] {
        let asked = scenario.write(leader, Command::Auth(op));
        scenario.written(asked)?;
    }
    let installed = scenario.world.stats.get("snapshot: installed");
    scenario.leave_behind(behind)?;
    scenario.mend();
    scenario.until("a snapshot was installed", |world| world.stats.get("snapshot: installed") > installed)?;
    scenario.must_catch_up(behind)?;
    let names = |scenario: &mut ScenarioWorld, query: AuthQuery| -> ScenarioStepResult<bool> {
        let asked = scenario.read(behind, Query::Auth(query), Consistency::Serializable);
        let answer = scenario.done(asked)?;
        Ok(
            matches!(answer, MemberReply::Answer { answer: QueryReply::Auth(AuthReply::Names(names)), .. } if names.len() == 1),
        )
    };
    let known = names(scenario, AuthQuery::Users)? && names(scenario, AuthQuery::Roles)?;
    scenario.promised("state_agreement", "users and roles are there after a snapshot", known)?;
    // The new member applies further changes of these keys, and must do it as the others do.
    let leader = scenario.leader()?;
    let asked = scenario.write(leader, Command::Auth(AuthOp::DeleteRole { name: "reader".to_owned() }));
    scenario.written(asked)?;
    Ok(())
}

fn repeated_until_answered(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let session = scenario.open_session(leader, 6_000)?;
    let list: Bytes = workload::list(0);
    let mut acknowledged = Vec::new();
    let mut repeated = 0;
    for sequence in 1..=12 {
        let leader = scenario.leader()?;
        scenario.ask_of(leader, MemberRequest::KeepAlive { session });
        let number = scenario.world.history.len() as u64 + 1;
        let request = ScenarioWorld::named(session, sequence, sequence - 1, workload::append(&list, number));
        let asked = scenario.ask_of(leader, request);
        let pause = scenario.chance.below(4_000);
        let end = scenario.now() + pause;
        scenario.world.run_until(end)?;
        if sequence % 3 == 0 {
            scenario.kill(leader)?;
            scenario.leader_after(leader)?;
            scenario.start(leader)?;
        }
        for node in [1, 2, 3] {
            scenario.ask_again(node, asked);
        }
        let remembered = scenario.remembered(asked)?;
        let done = scenario.world.answers_to(asked).iter().filter(|answer| answer.is_ok()).count() as u64;
        let once = done <= remembered + 1;
        scenario.promised(
            "exactly_once",
            "of several answers, all but one are of what was remembered",
            once,
        )?;
        repeated += remembered;
        if let SimulatedOutcome::Done(MemberReply::Written(_)) = scenario.fate(asked) {
            acknowledged.push(number);
        }
    }
    scenario.happened("writes were answered with what was remembered", repeated > 0)?;
    let leader = scenario.leader()?;
    let read = scenario.get(leader, "l/0", Consistency::Linearizable);
    if let MemberReply::Answer { answer: QueryReply::Range(range), .. } = scenario.done(read)? {
        let value = range.records.first().map(|record| record.value.clone()).unwrap_or_default();
        let text = String::from_utf8_lossy(&value).into_owned();
        let found: Vec<u64> = text.split(',').filter_map(|item| number_in(item.as_bytes())).collect();
        exactly_once::check_appended(&acknowledged, &found)?;
    }
    Ok(())
}

fn repeated_over_snapshots(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let behind = *scenario.chance.pick(&scenario.others(leader));
    let session = scenario.open_session(leader, 6_000)?;
    scenario.isolate(behind);
    let leader = scenario.leader()?;
    let number = scenario.world.history.len() as u64 + 1;
    let request = ScenarioWorld::named(session, 1, 0, workload::append(&workload::list(1), number));
    let named = scenario.ask_of(leader, request);
    scenario.written(named)?;
    let own = scenario.value();
    let idempotency =
        Some(IdempotencyKey { key: "own".into(), retain_ms: 600_000, not_after_ms: 0, checksum: 0 });
    let command = Command::Txn(put(&"r/0".into(), own));
    let unnamed = MemberRequest::Write(WriteRequest { idempotency, ..WriteRequest::of(command) });
    let unnamed = scenario.ask_of(leader, unnamed);
    scenario.written(unnamed)?;
    let installed = scenario.world.stats.get("snapshot: installed");
    scenario.leave_behind(behind)?;
    scenario.mend();
    scenario.until("a snapshot was installed", |world| world.stats.get("snapshot: installed") > installed)?;
    scenario.must_catch_up(behind)?;
    for _ in 0..20 {
        let leader = scenario.leader()?;
        if leader == behind {
            break;
        }
        let to = MemberId(behind);
        let asked = scenario.admin(leader, AdminRequest::MoveLeader(to));
        scenario.answered(asked)?;
        scenario.pass(500)?;
    }
    let leads = newest_leader(&scenario.world) == Some(behind);
    scenario.happened("the member that was given a snapshot leads", leads)?;
    for asked in [named, unnamed] {
        scenario.ask_again(behind, asked);
        let told = scenario.remembered(asked)? == 1;
        scenario.promised("exactly_once", "a repeated write is answered with what was remembered", told)?;
    }
    Ok(())
}

fn numbers_beyond_32_bits(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let bits = *scenario.chance.pick(&[31, 32, 53, 63]);
    let edge = 1_u64 << bits;
    let before = |scenario: &mut ScenarioWorld, most: u64| edge - scenario.chance.between(1, most);
    let (index, revision, session) = (before(scenario, 40), before(scenario, 30), before(scenario, 3));
    // Terms are compared as numbers, and two elections take them beyond 32 bits.
    scenario.count_from(FirstNumbers { index, term: edge - 2, revision, session });
    let leader = scenario.leader()?;
    let first = scenario.open_session(leader, 6_000)?;
    for _ in 0..4 {
        scenario.open_session(leader, 6_000)?;
    }
    let number = scenario.world.history.len() as u64 + 1;
    let request = ScenarioWorld::named(first, u64::MAX / 2, 0, put(&"r/0".into(), value_of(number)));
    let asked = scenario.ask_of(leader, request);
    scenario.answered(asked)?;
    scenario.burst(leader, 60)?;
    for _ in 0..3 {
        let leader = scenario.leader()?;
        scenario.kill(leader)?;
        scenario.leader_after(leader)?;
        scenario.start(leader)?;
    }
    let leader = scenario.leader()?;
    scenario.burst(leader, 10)?;
    scenario.blackout()?;
    scenario.start_all()?;
    scenario.leader()?;
    let passed = scenario.world.ledger.revision > edge && scenario.world.ledger.last_applied() > edge;
    let term = scenario.world.leaders.values().max().copied().unwrap_or(0);
    scenario.happened("revision, index and term passed the edge", passed && term > edge)
}
