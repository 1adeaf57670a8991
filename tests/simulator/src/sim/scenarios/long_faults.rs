//! Scenarios with faults that outlast a timeout.

use super::scenario_world::{ScenarioStepResult, ScenarioWorld};
use super::single_replica::{SingleReplica, proposal_of};
use super::{ALONE, Scenario, ScenarioSetup, short_log};
use crate::checks::log_time::measured_at_most;
use crate::history::{put, value_of};
use crate::sim::client::ClientKind;
use crate::sim::network::PacketEndpoint;
use crate::sim::queue::MS;
use crate::sim::run::SKEW_PPM;
use crate::sim::world::World;
use oarlock_node::core::request::{AdminRequest, Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_types::command::{IdempotencyKey, QueryReply};
use oarlock_types::{Caller, Command, CommandResult, MemberId, Proposal, Rejection, ReleaseLevel};

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 7] = [
    Scenario {
        name: "last_of_two_loses_power",
        source: "Oarlock 0.3.0",
        recreates: "one of two members is removed, and the other one loses power before the next write",
        judged_by: "liveness",
        participants: ScenarioSetup { members: 2, ..ALONE },
        script: last_of_two_loses_power,
    },
    Scenario {
        name: "answered_write_stays_lost",
        source: "Oarlock 0.3.0",
        recreates: "a follower is cut off until a write has timed out, and returns in the same term",
        judged_by: "no_write_after_answer",
        participants: ALONE,
        script: answered_write_stays_lost,
    },
    Scenario {
        name: "session_ends_among_restarts",
        source: "Oarlock 0.3.0",
        recreates: "all members restart more often than the timeout of a session whose client is dead",
        judged_by: "session_eventually",
        participants: ALONE,
        script: session_ends_among_restarts,
    },
    Scenario {
        name: "new_leader_clock_is_ahead",
        source: "decision 0038",
        recreates: "log time stands still while a member's clock runs on, and that member leads before it applies the next entry",
        judged_by: "log_time",
        participants: ALONE,
        script: new_leader_clock_is_ahead,
    },
    Scenario {
        name: "repeated_after_its_retention",
        source: "Oarlock 0.3.0",
        recreates: "clients lose the answers to their writes, and repeat them when the outcomes are forgotten",
        judged_by: "exactly_once",
        participants: ScenarioSetup { load: &[(ClientKind::Raw, 8)], ..ALONE },
        script: repeated_after_its_retention,
    },
    Scenario {
        name: "second_call_has_later_deadline",
        source: "decision 0038",
        recreates: "a caller uses its idempotency key again, and a copy of that call arrives after the first deadline",
        judged_by: "exactly_once",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: second_call_has_later_deadline,
    },
    Scenario {
        name: "snapshot_hides_forgotten_write",
        source: "decision 0038",
        recreates: "a follower gets the effect of its write in a snapshot, and repeats the write after its deadline",
        judged_by: "errors_of_four_kinds",
        participants: ScenarioSetup { tune: short_log, ..ALONE },
        script: snapshot_hides_forgotten_write,
    },
];

/// Gives all members the newest release, and returns the leader once the release level has risen.
fn upgrade_all(scenario: &mut ScenarioWorld) -> ScenarioStepResult<u64> {
    scenario.blackout()?;
    scenario.world.nodes.values_mut().for_each(|node| node.program = ReleaseLevel::KNOWN);
    scenario.start_all()?;
    scenario.until("the level rose", |world| world.level == ReleaseLevel::KNOWN)?;
    scenario.leader()
}

fn last_of_two_loses_power(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = upgrade_all(scenario)?;
    let other = scenario.others(leader)[0];
    let removal = scenario.admin(leader, AdminRequest::RemoveMember(MemberId(other)));
    scenario.done(removal)?;
    scenario.cut_power(leader)?;
    scenario.world.stop_for_good(other);
    scenario.start(leader)?;
    scenario.must("liveness", "the last member leads", 10_000, |world| world.leaders.contains_key(&leader))
}

fn answered_write_stays_lost(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    scenario.burst(leader, 5)?;
    let follower = *scenario.chance.pick(&scenario.others(leader));
    scenario.must_catch_up(follower)?;
    scenario.isolate(follower);
    let late = scenario.put(follower, "late");
    scenario.answered(late)?;
    scenario.mend();
    scenario.pass(5_000)?;
    let read = scenario.get(leader, "late", Consistency::Linearizable);
    let is_absent = matches!(scenario.done(read)?, MemberReply::Answer { answer: QueryReply::Range(range), .. } if range.records.is_empty());
    scenario.promised(
        "no_write_after_answer",
        "a member sends no write again after it has answered",
        is_absent,
    )
}

fn session_ends_among_restarts(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = upgrade_all(scenario)?;
    let session = scenario.open_session(leader, 20_000)?;
    for _ in 0..8 {
        scenario.pass(12_000)?;
        scenario.blackout()?;
        scenario.start_all()?;
        scenario.leader()?;
    }
    let is_gone = scenario.world.ledger.expiries.iter().any(|expiry| expiry.session == session.get());
    scenario.promised("session_eventually", "a session ends although the members keep restarting", is_gone)
}

fn new_leader_clock_is_ahead(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let first = upgrade_all(scenario)?;
    let ahead = *scenario.chance.pick(&scenario.others(first));
    scenario.must_catch_up(ahead)?;
    scenario.isolate(ahead);
    let restarted = scenario.others(ahead);
    restarted.iter().try_for_each(|node| scenario.kill(*node))?;
    scenario.pass(6_000)?;
    restarted.iter().try_for_each(|node| scenario.start(*node))?;
    let leader = scenario.leader_after(ahead)?;
    scenario.mend();
    scenario.pass(1_500)?;

    // Only the member that is ahead gets the next entry, and does not learn that it is committed.
    let third: Vec<u64> = restarted.into_iter().filter(|node| *node != leader).collect();
    scenario.part(&[leader], &third);
    scenario.hold_back(ahead, leader, 1_000);
    let began = scenario.now();
    let earlier_stamps = scenario.world.ledger.stamps.len();
    scenario.put(leader, "behind");
    scenario.pass(30)?;
    scenario.kill(leader)?;
    let asked = scenario.put(ahead, "ahead");
    let next = scenario.leader_after(leader)?;
    scenario.happened("the member whose clock is ahead leads", next == ahead)?;
    scenario.written(asked)?;
    let stamps = &scenario.world.ledger.stamps[earlier_stamps..];
    scenario.happened("both writes were applied", stamps.len() >= 2)?;
    let advanced = (stamps[stamps.len() - 1].log_ms - stamps[0].log_ms) * MS;
    let is_slow_enough = advanced <= measured_at_most(scenario.now() - began, SKEW_PPM);
    scenario.promised("log_time", "log time is no faster than true time", is_slow_enough)?;
    scenario.mend();
    scenario.start(leader)
}

fn repeated_after_its_retention(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    upgrade_all(scenario)?;
    for _ in 0..3 {
        let leader = scenario.leader()?;
        let follower = *scenario.chance.pick(&scenario.others(leader));
        // The leader executes what the follower forwards, and the follower does not learn of it.
        scenario.hold_back(leader, follower, 400);
        scenario.pass(300)?;
        let until = scenario.now() + 8_000 * MS;
        scenario.world.clients.iter_mut().for_each(|client| client.frozen_until = until);
        scenario.kill(follower)?;
        scenario.start(follower)?;
        scenario.pass(7_000)?;
        // Outcomes are forgotten when an entry is applied.
        scenario.leader()?;
        scenario.pass(3_000)?;
    }
    Ok(())
}

/// Returns an idempotency key whose outcome only the deadline keeps for long.
fn key_until(key: &str, not_after_ms: u64) -> IdempotencyKey {
    IdempotencyKey { key: key.to_owned().into(), retain_ms: 100, not_after_ms, checksum: 0 }
}

fn second_call_has_later_deadline(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let send = |cluster: &mut SingleReplica, key: &str, not_after_ms: u64| {
        let write = proposal_of(Caller::Anonymous, Command::Txn(put(&"once".into(), value_of(1))));
        cluster.apply(vec![Proposal { idempotency: Some(key_until(key, not_after_ms)), ..write }])
    };
    let is_repeated = |outcome: CommandResult| outcome.is_ok_and(|reply| reply.repeated);
    let mut cluster = SingleReplica::found()?;
    let first_deadline_ms = cluster.machine().log_ms() + 5_000;
    let second_deadline_ms = first_deadline_ms + 60_000;
    for key in ["called once", "called twice"] {
        scenario.happened("a first call was executed", send(&mut cluster, key, first_deadline_ms).is_ok())?;
    }
    let second_call = send(&mut cluster, "called twice", second_deadline_ms);
    scenario.happened("the second call got the outcome of the first", is_repeated(second_call))?;

    cluster.pass(scenario.chance.between(6_000, 60_000));
    let other = send(&mut cluster, "called once", first_deadline_ms);
    let is_forgotten = matches!(other, Err(Rejection::DeadlinePassed { .. }));
    scenario.happened("an outcome without a second call was forgotten", is_forgotten)?;
    let late_copy = send(&mut cluster, "called twice", second_deadline_ms);
    scenario.promised("exactly_once", "a late copy of the second call has no effect", is_repeated(late_copy))
}

fn snapshot_hides_forgotten_write(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    upgrade_all(scenario)?;
    // The power may fail during an installation, and the follower then forgets the write.
    for attempt in 0..6 {
        if hide_write_in_snapshot(scenario, &format!("hidden {attempt}"))? {
            return Ok(());
        }
    }
    scenario.happened("a follower repeated a write that was executed and forgotten", false)
}

/// Lets a follower miss the entry of its own write. Returns whether it repeated the write, and the state rejected that.
fn hide_write_in_snapshot(scenario: &mut ScenarioWorld, key: &str) -> ScenarioStepResult<bool> {
    scenario.start_all()?;
    let leader = scenario.leader()?;
    let follower = *scenario.chance.pick(&scenario.others(leader));
    scenario.burst(follower, 1)?;
    let log_ms = scenario.world.nodes[&leader].log_time_ms();
    scenario.happened("the leader has a log clock", log_ms.is_some())?;
    let idempotency = Some(key_until(key, log_ms.unwrap_or(0) + 500));
    let command = Command::Txn(put(&"hidden".into(), scenario.value()));
    let write =
        WriteRequest { idempotency: idempotency.clone(), timeout_ms: 15_000, ..WriteRequest::of(command) };
    let outcomes = |world: &World| -> Vec<CommandResult> {
        let copies = world.ledger.executions.iter().filter(|one| one.proposal.idempotency == idempotency);
        copies.map(|one| one.outcome.clone()).collect()
    };

    scenario.world.network.block(PacketEndpoint::Node(leader), PacketEndpoint::Node(follower));
    let asked = scenario.ask_of(follower, MemberRequest::Write(write));
    scenario.until("the write was applied", |world| !outcomes(world).is_empty())?;
    scenario.leave_behind(follower)?;
    scenario.mend();
    scenario.answered(asked)?;
    Ok(matches!(outcomes(&scenario.world)[..], [Ok(_), Err(Rejection::DeadlinePassed { .. })]))
}
