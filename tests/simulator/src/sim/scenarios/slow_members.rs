//! Scenarios with a slow member. Clients of the other members must hardly feel it, and the leadership must come to
//! rest.

use super::scenario_world::{ScenarioEnd, ScenarioStepResult, ScenarioWorld, newest_leader};
use super::{ALONE, LOADED, Scenario, ScenarioSetup};
use crate::checks::clients_kept;
use crate::history::SimulatedOutcome;
use crate::sim::network::PacketEndpoint;
use crate::sim::queue::{MS, Time};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest};
use oarlock_node::shell::handle::MemberFreshness;
use oarlock_types::ReleaseLevel;

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 12] = [
    Scenario {
        name: "slow_disk_delays_no_write",
        source: "etcd #15247; TiKV rfcs#112",
        recreates: "the syncs of the leader, and then of a follower, are slow while its clients write",
        judged_by: "slow_member",
        participants: ALONE,
        script: slow_disk_delays_no_write,
    },
    Scenario {
        name: "power_cut_while_ahead_of_disk",
        source: "TiKV rfcs#112",
        recreates: "a member with a slow disk has applied entries that it has not synced, and loses power",
        judged_by: "starts_again, state_agreement",
        participants: ScenarioSetup {
            tune: |thresholds| (thresholds.freeze_records, thresholds.catch_up_entries) = (20, 10_000),
            ..LOADED
        },
        script: power_cut_while_ahead_of_disk,
    },
    Scenario {
        name: "one_disk_is_no_majority",
        source: "Raft thesis, section 10.2.1",
        recreates: "a leader with a slow disk reaches one follower, and loses power as soon as it has answered",
        judged_by: "state_agreement, committed_never_changes",
        participants: ALONE,
        script: one_disk_is_no_majority,
    },
    Scenario {
        name: "slow_leader_is_replaced",
        source: "TiKV #13357",
        recreates: "the leader is frozen, cut off, 200 ms away, or stopped for 90 of each 100 ms",
        judged_by: "slow_member",
        participants: ALONE,
        script: slow_leader_is_replaced,
    },
    Scenario {
        name: "slow_leader_of_five_is_replaced",
        source: "TiKV #13357",
        recreates: "the same in a cluster of five, whose followers have logs of different lengths",
        judged_by: "slow_member",
        participants: ScenarioSetup { members: 5, ..LOADED },
        script: slow_leader_is_replaced,
    },
    Scenario {
        name: "several_candidates_have_short_logs",
        source: "Raft paper, section 5.4.1",
        recreates: "the leader of five freezes, and its first successors have the shortest logs",
        judged_by: "slow_member",
        participants: ScenarioSetup { members: 5, ..ALONE },
        script: several_candidates_have_short_logs,
    },
    Scenario {
        name: "one_slow_link_keeps_the_leader",
        source: "TiKV #18605",
        recreates: "only the link between the leader and one follower is slow",
        judged_by: "stable_leader",
        participants: ALONE,
        script: one_slow_link_keeps_the_leader,
    },
    Scenario {
        name: "busy_cluster_keeps_the_leader",
        source: "TiKV #18605",
        recreates: "all members answer late",
        judged_by: "stable_leader",
        participants: ALONE,
        script: busy_cluster_keeps_the_leader,
    },
    Scenario {
        name: "every_leader_is_a_little_slow",
        source: "TiKV #18605",
        recreates: "whichever member leads answers after 8 ms",
        judged_by: "stable_leader",
        participants: ALONE,
        script: every_leader_is_a_little_slow,
    },
    Scenario {
        name: "chosen_leader_may_be_far_away",
        source: "TiKV #18605",
        recreates: "an operator moves the leadership to a member that answers after 20 ms",
        judged_by: "stable_leader, slow_member",
        participants: ALONE,
        script: chosen_leader_may_be_far_away,
    },
    Scenario {
        name: "disks_of_all_followers_hang",
        source: "Oarlock 0.3.0",
        recreates: "the syncs of both followers hang, so reads work and no write is committed",
        judged_by: "health_needs_commit",
        participants: ALONE,
        script: disks_of_all_followers_hang,
    },
    Scenario {
        name: "leader_of_idle_cluster_is_deaf",
        source: "Oarlock's own design",
        recreates: "the leader hears nobody, and its heartbeats delay the election, while no client writes",
        judged_by: "clients_kept",
        participants: ALONE,
        script: leader_of_idle_cluster_is_deaf,
    },
];

/// Starts a cluster of the current release, and returns its leader once the cluster is in use.
fn leader_in_use(scenario: &mut ScenarioWorld) -> ScenarioStepResult<u64> {
    scenario.world.nodes.values_mut().for_each(|node| node.program = ReleaseLevel::KNOWN);
    let leader = scenario.leader()?;
    write_for(scenario, leader, 300)?;
    Ok(leader)
}

/// Writes through a member for this time. Returns the duration of the slowest write.
fn write_for(scenario: &mut ScenarioWorld, node: u64, ms: u64) -> ScenarioStepResult<Time> {
    let (end, mut slowest) = (scenario.now() + ms * MS, 0);
    while scenario.now() < end {
        let began = scenario.now();
        let asked = scenario.put(node, "busy");
        scenario.written(asked)?;
        slowest = slowest.max(scenario.now() - began);
        scenario.pass(20)?;
    }
    Ok(slowest)
}

/// Delays all messages between one member and some others, in both directions.
fn delay_links(scenario: &mut ScenarioWorld, node: u64, others: &[u64], ms: u64) {
    for other in others {
        scenario.world.network.delay(PacketEndpoint::Node(node), PacketEndpoint::Node(*other), ms * MS);
    }
}

fn newest_term(scenario: &ScenarioWorld) -> u64 {
    scenario.world.leaders.values().copied().max().unwrap_or(0)
}

/// Checks that the leader stays while clients write for some seconds.
fn must_keep_leader(scenario: &mut ScenarioWorld, leader: u64) -> ScenarioStepResult {
    let term = newest_term(scenario);
    write_for(scenario, leader, 3_000)?;
    scenario.promised("stable_leader", "the leader stays", newest_term(scenario) == term)
}

fn slow_disk_delays_no_write(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = leader_in_use(scenario)?;
    for node in [leader, scenario.others(leader)[0]] {
        scenario.world.slow.insert(node, Time::MAX);
        let slowest = write_for(scenario, node, 900)?;
        scenario.promised("slow_member", "each write takes less than 20 ms", slowest < 20 * MS)?;
        scenario.world.slow.clear();
        scenario.pass(3_000)?;
    }
    Ok(())
}

fn power_cut_while_ahead_of_disk(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..4 {
        scenario.leader()?;
        let victim = *scenario.chance.pick(&[1, 2, 3]);
        scenario.must_catch_up(victim)?;
        scenario.world.slow.insert(victim, Time::MAX);
        scenario.burst(victim, 30)?;
        scenario.pass(50)?;
        scenario.cut_power(victim)?;
        scenario.world.slow.clear();
        scenario.start(victim)?;
    }
    Ok(())
}

fn one_disk_is_no_majority(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = leader_in_use(scenario)?;
    let [near, far] = scenario.others(leader)[..] else { unreachable!("there are three members") };
    scenario.isolate(far);
    scenario.world.slow.insert(leader, Time::MAX);
    scenario.burst(leader, 2)?;
    scenario.cut_power(leader)?;
    scenario.cut_power(near)?;
    scenario.world.slow.clear();
    scenario.mend();
    scenario.start(leader)?;
    let next = scenario.leader()?;
    scenario.burst(next, 2)
}

fn slow_leader_is_replaced(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = leader_in_use(scenario)?;
    let others = scenario.others(leader);
    // The member that would be the first candidate lacks an entry.
    let next = others.iter().copied().find(|id| *id > leader).unwrap_or(others[0]);
    if scenario.chance.one_in(2) {
        scenario.part(&[leader], &[next]);
        scenario.burst(leader, 1)?;
    }
    let fault = scenario.chance.below(4);
    match fault {
        0 => scenario.freeze(leader, 2_000),
        1 => scenario.isolate(leader),
        2 => delay_links(scenario, leader, &others, 200),
        _ => {}
    }
    let through = *scenario.chance.pick(&others);
    let asked = scenario.put(through, "during");
    // In a larger cluster, a member that has refused the first candidate waits for its turn.
    for _ in 0..if others.len() > 2 { 3 } else { 2 } {
        if fault == 3 {
            scenario.freeze(leader, 90);
        }
        scenario.pass(100)?;
    }
    let is_replaced = newest_leader(&scenario.world).is_some_and(|newest| newest != leader);
    scenario.promised("slow_member", "another member leads in time", is_replaced)?;
    let is_written = matches!(scenario.fate(asked), SimulatedOutcome::Done(_));
    scenario.promised("slow_member", "a write through a follower is done in time", is_written)
}

fn several_candidates_have_short_logs(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = leader_in_use(scenario)?;
    let mut successors = scenario.others(leader);
    successors.sort_by_key(|id| (*id < leader, *id));
    for behind in &successors[..2] {
        scenario.part(&[leader], &[*behind]);
        scenario.burst(leader, 1)?;
    }
    scenario.freeze(leader, 2_000);
    let is_replaced = |world: &_| newest_leader(world).is_some_and(|newest| newest != leader);
    scenario.must("slow_member", "another member leads after 0.3 s", 300, is_replaced)
}

fn one_slow_link_keeps_the_leader(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = leader_in_use(scenario)?;
    let follower = *scenario.chance.pick(&scenario.others(leader));
    delay_links(scenario, leader, &[follower], 200);
    must_keep_leader(scenario, leader)
}

fn busy_cluster_keeps_the_leader(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = leader_in_use(scenario)?;
    let ms = scenario.chance.between(5, 80);
    delay_links(scenario, 1, &[2, 3], ms);
    delay_links(scenario, 2, &[3], ms);
    must_keep_leader(scenario, leader)?;
    scenario.pass(3_000)?;
    let pings = scenario.world.stats.get("message: ping");
    scenario.pass(1_000)?;
    let are_over = scenario.world.stats.get("message: ping") == pings;
    scenario.promised("stable_leader", "the pings end when the cluster is idle", are_over)
}

fn every_leader_is_a_little_slow(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    leader_in_use(scenario)?;
    let mut leaders = Vec::new();
    for _ in 0..12 {
        let leader = scenario.leader()?;
        leaders.push(leader);
        scenario.mend();
        delay_links(scenario, leader, &scenario.others(leader), 4);
        write_for(scenario, leader, 500)?;
    }
    leaders.dedup();
    scenario.happened("the first leader was replaced", leaders.len() > 1)?;
    scenario.promised("stable_leader", "the leader changes at most twice", leaders.len() <= 3)
}

fn chosen_leader_may_be_far_away(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let first = leader_in_use(scenario)?;
    let chosen = scenario.move_lead(first)?;
    scenario.happened("the leadership was moved", chosen != first)?;
    delay_links(scenario, chosen, &scenario.others(chosen), 10);
    must_keep_leader(scenario, chosen)?;
    scenario.freeze(chosen, 2_000);
    let is_replaced = |world: &_| newest_leader(world).is_some_and(|newest| newest != chosen);
    scenario.must("slow_member", "a chosen leader that is silent is replaced", 200, is_replaced)
}

fn disks_of_all_followers_hang(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    const CHECK: &str = "health_needs_commit";
    let leader = leader_in_use(scenario)?;
    for follower in scenario.others(leader) {
        scenario.hang_syncs(follower, 5_000);
    }
    let write = scenario.put(leader, "waiting");
    let has_timed_out = scenario.answered(write)? == SimulatedOutcome::Unknown;
    scenario.happened("a write timed out", has_timed_out)?;
    // A member looks at its waiting entries only at ticks.
    scenario.pass(300)?;
    let read = scenario.get(leader, "busy", Consistency::Linearizable);
    scenario.done(read)?;
    let is_reported = are_commits_stalled(scenario, leader)?;
    scenario.promised(CHECK, "the leader reports that no write is committed", is_reported)?;

    scenario.pass(3_000)?;
    let is_reported = are_commits_stalled(scenario, leader)?;
    scenario.promised(CHECK, "the report ends when the disks work again", !is_reported)
}

fn leader_of_idle_cluster_is_deaf(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = leader_in_use(scenario)?;
    let followers = scenario.others(leader);
    scenario.pass(3_000)?;
    for follower in &followers {
        scenario.world.network.block(PacketEndpoint::Node(*follower), PacketEndpoint::Node(leader));
    }
    scenario.leader_after(leader)?;
    scenario.pass(1_000)?;

    for follower in followers {
        let changes = &scenario.world.process(follower).expect("no member stops").doors.changes;
        clients_kept::check_member(
            follower,
            changes,
            &[MemberFreshness::Current, MemberFreshness::Leaderless],
        )?;
    }
    Ok(())
}

/// Asks a member for the part of its status that makes `/health` fail although reads work.
fn are_commits_stalled(scenario: &mut ScenarioWorld, node: u64) -> ScenarioStepResult<bool> {
    let asked = scenario.ask_of(node, MemberRequest::Status);
    match scenario.done(asked)? {
        MemberReply::Status(status) => Ok(status.are_commits_stalled),
        other => Err(ScenarioEnd::Invalid(format!("the reply to a status request is {other:?}"))),
    }
}
