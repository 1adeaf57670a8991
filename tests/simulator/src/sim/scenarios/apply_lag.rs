//! Scenarios in which applying lags for longer than sessions last.

use super::locks::{acquire, granted, let_go};
use super::scenario_world::{ScenarioStepResult, ScenarioWorld, newest_leader};
use super::{ALONE, Scenario, ScenarioSetup, long_log};
use crate::history::{SimulatedOutcome, put};
use crate::sim::queue::MS;
use oarlock_node::core::io::CoreInput;
use oarlock_node::core::request::{MemberReply, MemberRequest};
use oarlock_types::{Command, SessionId};

const SOURCE: &str = "Oarlock's own design";
const SETUP: ScenarioSetup = ScenarioSetup { tune: long_log, ..ALONE };
const MEMBERS: [u64; 3] = [1, 2, 3];
const TIMEOUT_MS: u64 = 2_000;

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 5] = [
    Scenario {
        name: "lock_outlasts_lag",
        source: SOURCE,
        recreates: "no member applies anything for three timeouts, and the leader pauses, while a lock has a waiter",
        judged_by: "keep_alives_answered, session_not_early, lock_exclusive",
        participants: SETUP,
        script: lock_outlasts_lag,
    },
    Scenario {
        name: "keep_alive_behind_expiry",
        source: SOURCE,
        recreates: "the followers have passed a lock on, and its old holder asks a leader that has not applied that",
        judged_by: "session_not_early, lock_exclusive",
        participants: SETUP,
        script: keep_alive_behind_expiry,
    },
    Scenario {
        name: "keep_alive_behind_close",
        source: SOURCE,
        recreates: "a follower has acknowledged the end of a session, which the leader has not applied",
        judged_by: "session_stays_gone",
        participants: SETUP,
        script: keep_alive_behind_close,
    },
    Scenario {
        name: "writer_outlasts_lag",
        source: SOURCE,
        recreates: "a session sends only writes, which the leader does not apply for three timeouts",
        judged_by: "keep_alives_answered",
        participants: SETUP,
        script: writer_outlasts_lag,
    },
    Scenario {
        name: "leader_stops_during_lag",
        source: SOURCE,
        recreates: "the leader is asked to stop while no successor could answer keep-alives",
        judged_by: "keep_alives_answered",
        participants: SETUP,
        script: leader_stops_during_lag,
    },
];

fn lag(scenario: &ScenarioWorld, nodes: &[u64], ms: u64) {
    for node in nodes {
        scenario.world.lag_until(*node, scenario.now() + ms * MS);
    }
}

/// Sends keep-alives through these members in turn, for this time. Each must be acknowledged before the next is due.
fn must_stay_alive(
    scenario: &mut ScenarioWorld,
    nodes: &[u64],
    session: SessionId,
    ms: u64,
) -> ScenarioStepResult {
    let pause_ms = TIMEOUT_MS / 4;
    for node in nodes.iter().cycle().take((ms / pause_ms) as usize) {
        let asked = scenario.ask_of(*node, MemberRequest::KeepAlive { session });
        scenario.pass(pause_ms)?;
        let is_alive = matches!(scenario.fate(asked), SimulatedOutcome::Done(MemberReply::Alive { .. }));
        scenario.promised("keep_alives_answered", "a keep-alive is acknowledged in time", is_alive)?;
    }
    Ok(())
}

/// Returns a session that holds a lock, and one with a long timeout that waits for it.
fn holder_and_waiter(scenario: &mut ScenarioWorld, leader: u64) -> ScenarioStepResult<[SessionId; 2]> {
    let holder = scenario.open_session(leader, TIMEOUT_MS)?;
    let asked = acquire(scenario, leader, holder, 1);
    granted(scenario, asked, holder)?;

    let waiter = scenario.open_session(leader, 10 * TIMEOUT_MS)?;
    let asked = acquire(scenario, leader, waiter, 1);
    scenario.written(asked)?;
    Ok([holder, waiter])
}

fn close(scenario: &mut ScenarioWorld, node: u64, session: SessionId) -> ScenarioStepResult {
    let asked = scenario.write(node, Command::CloseSession { session });
    scenario.done(asked).map(drop)
}

fn lock_outlasts_lag(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let [holder, waiter] = holder_and_waiter(scenario, leader)?;
    lag(scenario, &MEMBERS, 4 * TIMEOUT_MS);
    must_stay_alive(scenario, &MEMBERS, holder, TIMEOUT_MS)?;

    // Without the lag, a follower would take over.
    let applied = scenario.world.ledger.last_applied();
    scenario.freeze(leader, 600);
    scenario.pass(600)?;
    must_stay_alive(scenario, &MEMBERS, holder, 2 * TIMEOUT_MS)?;
    scenario.happened("nothing was applied", scenario.world.ledger.last_applied() == applied)?;

    must_stay_alive(scenario, &MEMBERS, holder, 2 * TIMEOUT_MS)?;
    let_go(scenario);
    close(scenario, leader, waiter)
}

fn keep_alive_behind_expiry(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let [holder, waiter] = holder_and_waiter(scenario, leader)?;
    scenario.pass(TIMEOUT_MS * 3 / 4)?;
    lag(scenario, &[leader], TIMEOUT_MS);
    scenario.until("the waiter got the lock", |world| {
        world.ledger.holders.keys().any(|(_, claim)| claim.session == waiter)
    })?;
    scenario.happened("the leader lags", scenario.applied(leader) < scenario.world.ledger.last_applied())?;

    let asked = scenario.ask_of(leader, MemberRequest::KeepAlive { session: holder });
    scenario.answered(asked)?;
    scenario.pass(TIMEOUT_MS)?;
    let_go(scenario);
    close(scenario, leader, waiter)
}

fn keep_alive_behind_close(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let session = scenario.open_session(leader, TIMEOUT_MS)?;
    must_stay_alive(scenario, &MEMBERS, session, TIMEOUT_MS)?;
    lag(scenario, &[leader], TIMEOUT_MS);
    close(scenario, scenario.others(leader)[0], session)?;
    scenario.pass(1)?;
    scenario.happened("the leader lags", scenario.applied(leader) < scenario.world.ledger.last_applied())?;

    let asked = scenario.ask_of(leader, MemberRequest::KeepAlive { session });
    scenario.answered(asked).map(drop)
}

fn writer_outlasts_lag(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let follower = scenario.others(leader)[0];
    let session = scenario.open_session(leader, TIMEOUT_MS)?;
    lag(scenario, &[leader], 3 * TIMEOUT_MS);
    for sequence in 1..=16 {
        let txn = put(&"p/1".into(), scenario.value());
        scenario.ask_of(follower, ScenarioWorld::named(session, sequence, 0, txn));
        scenario.pass(TIMEOUT_MS / 4)?;
    }
    must_stay_alive(scenario, &MEMBERS, session, TIMEOUT_MS)
}

fn leader_stops_during_lag(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let others = scenario.others(leader);
    let session = scenario.open_session(leader, TIMEOUT_MS)?;
    lag(scenario, &MEMBERS, 3 * TIMEOUT_MS);
    must_stay_alive(scenario, &others, session, TIMEOUT_MS / 2)?;

    scenario.world.input(leader, CoreInput::Shutdown);
    must_stay_alive(scenario, &others, session, 2 * TIMEOUT_MS)?;
    let is_running = scenario.world.stats.get("process: stopped") == 0;
    scenario.promised("keep_alives_answered", "the leader waits for a successor", is_running)?;

    must_stay_alive(scenario, &others, session, 2 * TIMEOUT_MS)?;
    let has_stopped = scenario.world.stats.get("process: stopped") == 1;
    let has_successor = newest_leader(&scenario.world) != Some(leader);
    scenario.promised("liveness", "the leader hands over and stops", has_stopped && has_successor)?;
    scenario.kill(leader)?;
    scenario.start(leader)
}
