//! Scenarios with a data directory that is old, empty or wrong.

use super::scenario_world::{ScenarioStepResult, ScenarioWorld};
use super::{ALONE, Scenario, ScenarioSetup, long_log, short_log};
use crate::history::{SimulatedOutcome, put};
use crate::sim::accidents::{RIGHT_VALUE, WRONG_VALUE};
use crate::sim::world::World;
use oarlock_node::core::io::CoreInput;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_types::command::QueryReply;
use oarlock_types::{Command, MemberId, ReleaseLevel};

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 6] = [
    Scenario {
        name: "empty_directory_meets_early_witness",
        source: "Oarlock 0.3.0",
        recreates: "an emptied member starts beside a member that has been down since before the first write",
        judged_by: "lost_data_stops",
        participants: ALONE,
        script: empty_directory_meets_early_witness,
    },
    Scenario {
        name: "old_copy_meets_witness_last",
        source: "Oarlock 0.3.0",
        recreates: "an old copy reaches a member that knows nothing of the loss sooner than the one that does",
        judged_by: "lost_data_stops",
        participants: ALONE,
        script: old_copy_meets_witness_last,
    },
    Scenario {
        name: "wrong_state_is_read_at_once",
        source: "Oarlock 0.3.0",
        recreates: "a member with a wrong state gets a read before the reports of the others",
        judged_by: "wrong_state_not_served",
        participants: ALONE,
        script: wrong_state_is_read_at_once,
    },
    Scenario {
        name: "wrong_leader_and_its_copy",
        source: "Oarlock 0.3.0",
        recreates: "a leader with a wrong state sends it to one follower, and both meet the healthy member",
        judged_by: "repair_keeps_data",
        participants: ScenarioSetup { tune: short_log, ..ALONE },
        script: wrong_leader_and_its_copy,
    },
    Scenario {
        name: "abandoned_history_meets_leader",
        source: "Oarlock 0.3.0",
        recreates: "an old copy helps to elect a leader that lacks committed entries, and the member that has them returns",
        judged_by: "contradiction_stops",
        participants: ScenarioSetup { tune: long_log, ..ALONE },
        script: abandoned_history_meets_leader,
    },
    Scenario {
        name: "wrong_record_is_never_written",
        source: "Oarlock 0.3.0",
        recreates: "a record changes on disk while the digest stays, and no entry writes it again",
        judged_by: "scrub_repairs",
        participants: ScenarioSetup { tune: long_log, ..ALONE },
        script: wrong_record_is_never_written,
    },
];

/// Starts a cluster of the newest release. Returns its leader and its two followers.
fn found_newest(scenario: &mut ScenarioWorld) -> ScenarioStepResult<[u64; 3]> {
    scenario.world.nodes.values_mut().for_each(|node| node.program = ReleaseLevel::KNOWN);
    scenario.until("the level rose", |world| world.level == ReleaseLevel::KNOWN)?;
    let leader = scenario.leader()?;
    let followers = scenario.others(leader);
    scenario.happened("all members run", followers.len() == 2)?;
    Ok([leader, followers[0], followers[1]])
}

fn must_stop(scenario: &mut ScenarioWorld, victim: u64) -> ScenarioStepResult {
    let has_stopped = |world: &World| world.nodes[&victim].retired;
    scenario.must("lost_data_stops", "a member that has lost data stops", 10_000, has_stopped)
}

fn empty_directory_meets_early_witness(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let [leader, victim, witness] = found_newest(scenario)?;
    scenario.kill(witness)?;
    let known = scenario.world.nodes[&witness].memory.of(MemberId(victim));
    scenario.happened("the witness knows only the directory", known.is_some_and(|known| known.index <= 1))?;
    scenario.burst(leader, 10)?;
    scenario.blackout()?;
    scenario.world.empty_directory(victim);
    scenario.start(victim)?;
    scenario.start(witness)?;
    must_stop(scenario, victim)
}

fn old_copy_meets_witness_last(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let [witness, victim, unaware] = found_newest(scenario)?;
    scenario.pass(500)?;
    scenario.kill(unaware)?;
    let copy = scenario.world.copy_directory(victim).expect("the log is sound");
    scenario.burst(witness, 10)?;
    scenario.pass(5_000)?;
    scenario.blackout()?;
    scenario.world.put_back(copy);
    scenario.part(&[witness], &[unaware]);
    scenario.hold_back(witness, victim, 900);
    scenario.start_all()?;
    must_stop(scenario, victim)
}

/// Writes [`RIGHT_VALUE`], and waits until a member has it in the state on its disk.
fn store_right_value(scenario: &mut ScenarioWorld, node: u64) -> ScenarioStepResult {
    let asked = scenario.write(node, Command::Txn(put(&"witnessed".into(), RIGHT_VALUE.into())));
    scenario.written(asked)?;
    scenario.world.input(node, CoreInput::Checkpoint);
    let has_value = |record: &[u8]| record.windows(RIGHT_VALUE.len()).any(|part| part == RIGHT_VALUE);
    let is_stored =
        |world: &World| world.nodes[&node].base.records().iter().any(|(_, record)| has_value(record));
    scenario.until("the value is in the state on disk", is_stored)
}

fn wrong_state_is_read_at_once(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let [_, victim, third] = found_newest(scenario)?;
    store_right_value(scenario, victim)?;
    scenario.kill(victim)?;
    scenario.world.falsify_state(victim);
    // The leader alone is no majority against the member.
    scenario.hold_back(third, victim, 1_800);
    scenario.start(victim)?;
    scenario.pass(1_200)?;
    let read = scenario.get(victim, "witnessed", Consistency::Linearizable);
    let is_wrong = match scenario.answered(read)? {
        SimulatedOutcome::Done(MemberReply::Answer { answer: QueryReply::Range(range), .. }) => {
            range.records.iter().any(|record| record.value == WRONG_VALUE)
        }
        _ => false,
    };
    scenario.promised("wrong_state_not_served", "a linearizable read waits for the comparison", !is_wrong)?;
    let is_rebuilt = |world: &World| !world.accidents.is_wrong(victim);
    scenario.must("liveness", "the majority repairs the member", 10_000, is_rebuilt)
}

fn wrong_leader_and_its_copy(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let [wrong, behind, healthy] = found_newest(scenario)?;
    scenario.leave_behind(behind)?;
    scenario.blackout()?;
    scenario.mend();
    scenario.world.falsify_state(wrong);
    scenario.start(wrong)?;
    scenario.start(behind)?;
    scenario.until("the wrong state was copied", |world| world.accidents.is_wrong(behind))?;
    // The power may fail after an installation.
    scenario.pass(1_000)?;
    scenario.start(healthy)?;
    scenario.pass(8_000)
}

fn abandoned_history_meets_leader(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let [abandoned, victim, unaware] = found_newest(scenario)?;
    scenario.pass(500)?;
    scenario.kill(unaware)?;
    let copy = scenario.world.copy_directory(victim).expect("the log is sound");
    let memory = scenario.world.nodes[&abandoned].memory.clone();
    scenario.world.accidents.fork(abandoned);
    scenario.world.accidents.fork(victim);
    for _ in 0..5 {
        // These writes will be lost, so they stay out of the clients' history.
        let before = scenario.world.nodes[&abandoned].revision();
        let write = WriteRequest::of(Command::Txn(put(&"abandoned".into(), "lost".into())));
        scenario.world.anonymous(MemberRequest::Write(write));
        scenario.until("a write was committed", |world| world.nodes[&abandoned].revision() > before)?;
    }
    scenario.blackout()?;

    // The power has failed before the leader saved the victim's progress. So it cannot stop the victim first.
    scenario.world.nodes.entry(abandoned).and_modify(|node| node.memory = memory);
    scenario.world.put_back_unnoticed(copy);
    scenario.start(victim)?;
    scenario.start(unaware)?;
    let leader = scenario.leader()?;
    scenario.burst(leader, 10)?;
    scenario.start(abandoned)?;
    let has_stopped = |world: &World| world.nodes[&abandoned].retired;
    scenario.must("contradiction_stops", "a member with another history stops", 10_000, has_stopped)
}

fn wrong_record_is_never_written(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let [_, victim, _] = found_newest(scenario)?;
    store_right_value(scenario, victim)?;
    scenario.kill(victim)?;
    scenario.world.falsify_value(victim);
    scenario.start(victim)?;
    // A member takes writes only after the others have confirmed its digest.
    scenario.burst(victim, 1)?;
    let is_unnoticed = scenario.world.accidents.is_wrong(victim);
    scenario.happened("the comparison of digests missed the wrong record", is_unnoticed)?;
    scenario.world.scrub(victim);
    let is_rebuilt = |world: &World| !world.accidents.is_wrong(victim);
    scenario.must("scrub_repairs", "the majority repairs the member after its scrub", 10_000, is_rebuilt)
}
