//! Scenarios with power cuts, kills and failing disks, at moments at which other systems have lost data.

use super::scenario_world::{ScenarioStepResult, ScenarioWorld, newest_leader};
use super::{ALONE, LOADED, Scenario, ScenarioSetup, short_log};
use crate::history::{SimulatedOutcome, put};
use crate::sim::disk::DiskFault;
use oarlock_node::core::request::{Consistency, MemberReply};
use oarlock_types::Command;

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 9] = [
    Scenario {
        name: "kill_between_apply_and_index",
        source: "etcd #13766",
        recreates: "members die in the middle of writing state and applied index, under load",
        judged_by: "state_agreement",
        participants: ScenarioSetup { tune: |thresholds| thresholds.freeze_records = 20, ..LOADED },
        script: kill_between_apply_and_index,
    },
    Scenario {
        name: "single_voter_power_cut",
        source: "etcd #14370",
        recreates: "the only voter loses power at the moment at which a write is acknowledged",
        judged_by: "log_survives, revision_order",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: single_voter_power_cut,
    },
    Scenario {
        name: "compaction_of_newest_tombstone_then_crash",
        source: "etcd #17780, #14685",
        recreates: "the newest change is a deletion, it is compacted and reclaimed, and all lose power",
        judged_by: "revision_monotone, revision_order",
        participants: ScenarioSetup { tune: |thresholds| thresholds.freeze_records = 20, ..ALONE },
        script: compaction_of_newest_tombstone_then_crash,
    },
    Scenario {
        name: "blackouts_with_unsynced_writes",
        source: "etcd #14140, #14143; TiKV #994, #7353, #10078",
        recreates: "all lose what was not synced, again and again, right after acknowledging",
        judged_by: "log_survives, starts_again, linearizable",
        participants: LOADED,
        script: blackouts_with_unsynced_writes,
    },
    Scenario {
        name: "failed_sync_then_power_cut",
        source: "fsyncgate (PostgreSQL, 2018)",
        recreates: "a sync fails once, its pages count as clean, and later the power goes",
        judged_by: "log_survives",
        participants: LOADED,
        script: failed_sync_then_power_cut,
    },
    Scenario {
        name: "crash_between_term_and_entries",
        source: "ZOOKEEPER-4643, -4646, -3911, -4785",
        recreates: "a follower loses power in the write that brings a new leader's term and entries",
        judged_by: "committed_never_changes, starts_again",
        participants: ALONE,
        script: crash_between_term_and_entries,
    },
    Scenario {
        name: "restarts_give_the_same_state",
        source: "ZOOKEEPER-3144, -3145, -3249, -3125, -3127",
        recreates: "state from the log alone, from disk and log, and from a received snapshot",
        judged_by: "state_agreement, state_invariants",
        participants: ScenarioSetup { tune: short_log, ..LOADED },
        script: restarts_give_the_same_state,
    },
    Scenario {
        name: "disk_full_then_space",
        source: "ZOOKEEPER-3082, -3231; ArcadeDB #5345",
        recreates: "a member's disk is full until somebody frees space",
        judged_by: "liveness",
        participants: ScenarioSetup { tune: |thresholds| thresholds.segment_bytes = 4096, ..LOADED },
        script: disk_full_then_space,
    },
    Scenario {
        name: "leader_dies_before_telling_commit",
        source: "Raft paper, figure 8",
        recreates: "entries of an old term on a majority, and leaders that die before they commit their own",
        judged_by: "committed_never_changes",
        participants: ScenarioSetup { members: 5, ..ALONE },
        script: leader_dies_before_telling_commit,
    },
];

fn kill_between_apply_and_index(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut struck = 0;
    for _ in 0..6 {
        let leader = scenario.leader()?;
        let victim = *scenario.chance.pick(&[1, 2, 3]);
        let flushed = scenario.world.stats.get("storage: flushes");
        let operations = scenario.chance.below(3);
        let before = scenario.applied(victim);
        scenario.world.nodes[&victim].base.arm(operations);
        for number in 0..40 {
            scenario.put(leader, &format!("k/{}", number % 5));
            scenario.pass(20)?;
        }
        scenario.pass(600)?;
        let died = scenario.world.stats.get("storage: stopped by power cut of the state");
        struck += u64::from(died > 0);
        let flushes = scenario.world.stats.get("storage: flushes") > flushed;
        scenario.happened("state was written", flushes)?;
        scenario.until("the victim caught up", |world| {
            world.applied.get(&victim).is_some_and(|at| *at > before)
        })?;
    }
    scenario.happened("a member died while it wrote its state", struck > 0)
}

fn single_voter_power_cut(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for round in 0..8 {
        let only = scenario.leader()?;
        let asked: Vec<usize> = (0..5).map(|number| scenario.put(only, &format!("k/{number}"))).collect();
        let last = asked[scenario.chance.below(5) as usize];
        scenario.until("a write was acknowledged", |world| {
            matches!(world.history[last].fate, SimulatedOutcome::Done(_))
        })?;
        scenario.cut_power(only)?;
        scenario.start(only)?;
        let only = scenario.leader()?;
        let key = format!("k/{}", asked.iter().position(|one| *one == last).unwrap_or(0));
        let read = scenario.get(only, &key, Consistency::Linearizable);
        let found = matches!(scenario.done(read)?, MemberReply::Answer { .. });
        scenario.happened(&format!("the key was read in round {round}"), found)?;
    }
    Ok(())
}

fn compaction_of_newest_tombstone_then_crash(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..3 {
        let leader = scenario.leader()?;
        scenario.burst(leader, 10)?;
        let asked = scenario.put(leader, "gone");
        scenario.written(asked)?;
        let asked = scenario.delete(leader, "gone");
        let newest = scenario.written(asked)?.revision.get();
        let fate = scenario.compact(leader, newest)?;
        scenario.happened("the newest revision was compacted", matches!(fate, SimulatedOutcome::Done(_)))?;
        // Choose a moment around the removal of the history and the flush of the state.
        let wait = scenario.chance.below(800);
        scenario.pass(wait)?;
        let victim = *scenario.chance.pick(&[1, 2, 3]);
        let operations = scenario.chance.below(3);
        scenario.world.nodes[&victim].base.arm(operations);
        scenario.pass(300)?;
        scenario
            .happened("nothing was written after the deletion", scenario.world.ledger.revision == newest)?;
        scenario.blackout()?;
        scenario.start_all()?;
        scenario.until("somebody leads again", |world| newest_leader(world).is_some())?;
        for member in [1, 2, 3] {
            let read = scenario.get(member, "gone", Consistency::Linearizable);
            if let SimulatedOutcome::Done(MemberReply::Answer { revision, .. }) = scenario.answered(read)? {
                let kept = revision.get() >= newest;
                scenario.promised(
                    "revision_monotone",
                    "the revision did not go back over a restart",
                    kept,
                )?;
            }
        }
        let leader = scenario.leader()?;
        let asked = scenario.put(leader, "after");
        let next = scenario.written(asked)?.revision.get();
        scenario.promised("revision_monotone", "the next revision is a new one", next > newest)?;
    }
    Ok(())
}

fn blackouts_with_unsynced_writes(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..5 {
        let leader = scenario.leader()?;
        let asked: Vec<usize> = (0..20).map(|number| scenario.put(leader, &format!("k/{number}"))).collect();
        let nth = scenario.chance.below(20) as usize;
        scenario.until("a write was acknowledged", |world| {
            matches!(world.history[asked[nth]].fate, SimulatedOutcome::Done(_))
        })?;
        scenario.blackout()?;
        scenario.start_all()?;
    }
    scenario.leader()?;
    Ok(())
}

fn failed_sync_then_power_cut(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..4 {
        let leader = scenario.leader()?;
        let victim =
            if scenario.chance.one_in(2) { leader } else { *scenario.chance.pick(&scenario.others(leader)) };
        let life = scenario.world.nodes[&victim].life;
        scenario.world.nodes[&victim].disk.arm(DiskFault::SyncFails);
        for number in 0..10 {
            scenario.put(leader, &format!("k/{number}"));
        }
        scenario.pass(700)?;
        let node = &scenario.world.nodes[&victim];
        let goes_on = !node.disk.is_armed() && node.life == life && node.process.is_some();
        scenario.promised("log_survives", "a member whose sync failed stops", !goes_on)?;
        let leader = scenario.leader()?;
        scenario.burst(leader, 3)?;
        scenario.blackout()?;
        scenario.start_all()?;
    }
    scenario.leader()?;
    let stopped = scenario.world.stats.get("storage: stopped by sync failure");
    scenario.happened("syncs failed", stopped > 0)
}

fn crash_between_term_and_entries(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut struck = 0;
    for _ in 0..6 {
        let leader = scenario.leader()?;
        scenario.burst(leader, 3)?;
        let victim = *scenario.chance.pick(&scenario.others(leader));
        let before = scenario.world.stats.get("storage: stopped by power cut");
        // The next write contains the new term, or its first entry.
        scenario.kill(leader)?;
        let operations = scenario.chance.below(8);
        scenario.world.nodes[&victim].disk.arm(DiskFault::PowerCut { operations });
        scenario.start(leader)?;
        scenario.pass(4_000)?;
        struck += u64::from(scenario.world.stats.get("storage: stopped by power cut") > before);
        scenario.world.nodes[&victim].disk.disarm();
        scenario.start_all()?;
    }
    scenario.leader()?;
    scenario.happened("a member lost power in a write of a new term", struck > 0)
}

fn restarts_give_the_same_state(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let session = scenario.open_session(leader, 6_000)?;
    scenario.happened("there is a session", session.get() > 0)?;
    scenario.pass(2_000)?;
    let leader = scenario.leader()?;
    let behind = *scenario.chance.pick(&scenario.others(leader));
    scenario.leave_behind(behind)?;
    let leader = scenario.leader()?;
    let third = scenario.others(leader).into_iter().find(|id| *id != behind);
    let third = third.unwrap_or(leader);
    scenario.cut_power(third)?;
    scenario.start(third)?;
    scenario.mend();
    scenario.until("a snapshot was installed", |world| world.stats.get("snapshot: installed") > 0)?;
    scenario.kill(behind)?;
    scenario.start(behind)?;
    let leader = scenario.leader()?;
    scenario.burst(leader, 20)?;
    scenario.blackout()?;
    scenario.start_all()?;
    scenario.leader()?;
    Ok(())
}

fn disk_full_then_space(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let victim =
        if scenario.chance.one_in(2) { leader } else { *scenario.chance.pick(&scenario.others(leader)) };
    let bytes = scenario.chance.below(2_000);
    scenario.world.nodes[&victim].disk.arm(DiskFault::Full { bytes });
    // These writes fill many segments, so they go on for long after the member's log has run out of room.
    for number in 0..300 {
        let through = newest_leader(&scenario.world).unwrap_or(leader);
        let key = format!("k/{}", number % 9).into();
        scenario.write(through, Command::Txn(put(&key, vec![b'x'; 500].into())));
        scenario.pass(20)?;
    }
    scenario.must("liveness", "the member whose disk is full kept running", 1, |world| {
        world.stats.get("storage: stopped by disk full") == 0
    })?;
    scenario.until("the disk was full", |world| world.nodes[&victim].disk.has_refused_space())?;

    scenario.world.nodes[&victim].disk.free_space();
    let leader = scenario.leader()?;
    scenario.burst(leader, 5)?;
    let at = scenario.world.ledger.last_applied();
    scenario.must("liveness", "the member whose disk was full caught up", 20_000, |world| {
        world.applied.get(&victim).is_some_and(|applied| *applied >= at)
    })
}

fn leader_dies_before_telling_commit(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut deposed = 0;
    for _ in 0..5 {
        let leader = scenario.leader()?;
        // The entries reach one other member. That member becomes the leader, or one of the others does.
        let others = scenario.others(leader);
        scenario.part(&[leader], &others[1..]);
        for number in 0..5 {
            scenario.put(leader, &format!("k/{number}"));
        }
        scenario.pass(30)?;
        scenario.isolate(leader);
        scenario.leader_after(leader)?;
        deposed += 1;
        let wait = scenario.chance.below(60);
        scenario.pass(wait)?;
        scenario.mend();
        if let Some(next) = newest_leader(&scenario.world) {
            scenario.cut_power(next)?;
            scenario.pass(50)?;
            scenario.start(next)?;
        }
    }
    scenario.leader()?;
    scenario.happened("leaders were deposed with entries of theirs on a minority", deposed == 5)
}
