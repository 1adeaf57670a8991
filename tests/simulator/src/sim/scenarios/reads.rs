//! Scenarios with reads during changes of the leader. Every read must get an answer: the current state or a refusal.

use super::scenario_world::{ScenarioStepResult, ScenarioWorld, newest_leader, seconds};
use super::{ALONE, LOADED, Scenario, ScenarioSetup};
use crate::history::SimulatedOutcome;
use crate::sim::network::PacketEndpoint;
use crate::sim::world::World;
use oarlock_node::core::request::Consistency::{Linearizable, Serializable};
use oarlock_node::core::request::{AdminRequest, Consistency, MemberReply, MemberRequest};
use oarlock_types::command::{KeyRange, RangeQuery};
use oarlock_types::{MemberId, Query};

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 9] = [
    Scenario {
        name: "late_answers_to_an_earlier_round",
        source: "etcd #20418",
        recreates: "answers to a read round of before arrive at a deposed leader while a later read waits there",
        judged_by: "linearizable",
        participants: ALONE,
        script: late_answers_to_an_earlier_round,
    },
    Scenario {
        name: "read_right_after_election",
        source: "etcd #7331",
        recreates: "a new leader that does not know of the last commit is read from before it commits its own entry",
        judged_by: "linearizable",
        participants: ALONE,
        script: read_right_after_election,
    },
    Scenario {
        name: "reads_finish_after_election",
        source: "etcd #12680, #12762, #9566",
        recreates: "reads are under way on every member when the leader dies",
        judged_by: "liveness",
        participants: LOADED,
        script: reads_finish_after_election,
    },
    Scenario {
        name: "read_at_deposed_leader",
        source: "etcd #741, #3879; Consul #54, #2644; TiKV #6340",
        recreates: "a leader that cannot notice it is alone is read from after its successor took writes",
        judged_by: "linearizable",
        participants: ALONE,
        script: read_at_deposed_leader,
    },
    Scenario {
        name: "read_at_frozen_leader",
        source: "TiKV #9208; Consul #2644",
        recreates: "a leader freezes with reads in its mailbox and wakes up after it was replaced",
        judged_by: "linearizable",
        participants: ALONE,
        script: read_at_frozen_leader,
    },
    Scenario {
        name: "read_at_leader_that_hands_over",
        source: "TiKV #9208",
        recreates: "reads at a leader while it hands the lead over",
        judged_by: "linearizable",
        participants: ALONE,
        script: read_at_leader_that_hands_over,
    },
    Scenario {
        name: "sync_then_read_at_deposed_leader",
        source: "ZOOKEEPER-2136",
        recreates: "a client of a deposed leader asks for the latest, then reads what is there",
        judged_by: "linearizable, revision_order",
        participants: ALONE,
        script: sync_then_read_at_deposed_leader,
    },
    Scenario {
        name: "bridged_old_leader",
        source: "openraft #2080, #1796",
        recreates: "an old leader without a quorum reaches one member of a connected majority",
        judged_by: "liveness",
        participants: ScenarioSetup { members: 5, ..ALONE },
        script: bridged_old_leader,
    },
    Scenario {
        name: "leader_that_is_not_heard",
        source: "etcd #8243, #8501",
        recreates: "a leader hears everybody and is heard by nobody, or the reverse; or members form a ring",
        judged_by: "liveness",
        participants: ScenarioSetup { members: 5, ..ALONE },
        script: leader_that_is_not_heard,
    },
];

/// Cuts the leader off until its successor is elected. The old leader does not notice, so both believe that they lead.
fn two_leaders(scenario: &mut ScenarioWorld, old: u64) -> ScenarioStepResult<u64> {
    scenario.stop_clock(old, 30_000);
    let next = scenario.leader_after(old)?;
    let both = |world: &World| world.leaders.len() >= 2;
    scenario.happened("two members believed that they lead", both(&scenario.world))?;
    Ok(next)
}

/// Writes through a new leader, which accepts writes as soon as it has committed an entry.
fn write_through(scenario: &mut ScenarioWorld, leader: u64, key: &str) -> ScenarioStepResult {
    for _ in 0..30 {
        let asked = scenario.put(leader, key);
        if matches!(scenario.answered(asked)?, SimulatedOutcome::Done(_)) {
            return Ok(());
        }
        scenario.pass(100)?;
    }
    scenario.happened("the new leader took a write", false)
}

fn late_answers_to_an_earlier_round(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    const LATE_MS: u64 = 12_000;
    let old = scenario.leader()?;
    let asked = scenario.put(old, "r/0");
    scenario.written(asked)?;
    let begun = scenario.now();
    // The request reaches the others, but their answers are delayed.
    for other in scenario.others(old) {
        scenario.hold_back(other, old, LATE_MS);
    }
    scenario.stop_clock(old, LATE_MS - 250);
    scenario.get(old, "r/0", Linearizable);
    scenario.pass(50)?;
    for other in scenario.others(old) {
        // Later messages are delayed even more.
        scenario.hold_back(other, old, LATE_MS + 4_000);
        scenario.world.network.block(PacketEndpoint::Node(old), PacketEndpoint::Node(other));
    }
    let next = scenario.leader_after(old)?;
    write_through(scenario, next, "r/0")?;
    let ms = |time: u64| time / 1_000;
    scenario.happened(
        "the successor wrote before the answers came",
        ms(scenario.now() - begun) < LATE_MS - 2_000,
    )?;
    let wait = LATE_MS - 1_000 - ms(scenario.now() - begun);
    scenario.pass(wait)?;
    let later = scenario.get(old, "r/0", Linearizable);
    // The leader gives up the first round and begins another one, but does not notice yet that it is cut off.
    scenario.pass(950)?;
    scenario.happened(
        "a later read waits at the deposed leader",
        scenario.fate(later) == SimulatedOutcome::Pending,
    )?;
    scenario.happened("it believes that it leads", scenario.world.leaders.contains_key(&old))?;
    scenario.pass(3_000)?;
    scenario.happened("the late answers came", scenario.fate(later) != SimulatedOutcome::Pending)
}

fn read_right_after_election(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut early = 0;
    for _ in 0..5 {
        let old = scenario.leader()?;
        let others = scenario.others(old);
        // One follower lags behind. The other has all entries, but does not know that they are committed.
        let (ahead, behind) = (others[0], others[1]);
        scenario.part(&[old], &[behind]);
        scenario.part(&[ahead], &[behind]);
        for number in 0..10 {
            let asked = scenario.put(old, &format!("r/{}", number % 3));
            scenario.written(asked)?;
        }
        let at = scenario.applied(old);
        let last = scenario.put(old, "r/0");
        scenario.until("the leader applied the last write", |world| {
            world.applied.get(&old).is_some_and(|applied| *applied > at)
        })?;
        // From now on, the old leader's messages reach only its client.
        scenario.world.network.block(PacketEndpoint::Node(old), PacketEndpoint::Node(ahead));
        scenario.until("the last write was acknowledged", |world| {
            matches!(world.history[last].fate, SimulatedOutcome::Done(_))
        })?;
        let known = scenario.applied(ahead);
        scenario.kill(old)?;
        scenario.mend();
        let next = scenario.leader_after(old)?;
        scenario.happened("the member that is ahead leads", next == ahead)?;
        let before = scenario.applied(next);
        for _ in 0..40 {
            scenario.get(next, "r/0", Linearizable);
            scenario.get(behind, "r/0", Linearizable);
            scenario.pass(1)?;
        }
        early += u64::from(before <= known);
        scenario.start(old)?;
    }
    scenario.happened("a new leader was read from before it had applied what was acknowledged", early > 0)
}

fn reads_finish_after_election(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..3 {
        let leader = scenario.leader()?;
        let others = scenario.others(leader);
        let mut asked = Vec::new();
        for number in 0..10 {
            // Wait a little, so that the requests are in different stages when the leader dies.
            scenario.pass(1)?;
            let through = others[number % others.len()];
            asked.push(scenario.get(through, "r/0", Linearizable));
        }
        scenario.kill(leader)?;
        // A new leader will answer these requests.
        let open = asked.iter().filter(|one| scenario.fate(**one) == SimulatedOutcome::Pending).count();
        scenario.happened("reads were under way when the leader died", open > 0)?;
        for number in 0..10 {
            let through = others[number % others.len()];
            asked.push(scenario.get(through, "r/0", Linearizable));
            scenario.pass(30)?;
        }
        let next = scenario.leader_after(leader)?;
        scenario.must(
            "liveness",
            "reads of before are answered within 5 s of an election",
            seconds(5),
            |world| asked.iter().all(|one| world.history[*one].fate != SimulatedOutcome::Pending),
        )?;
        scenario.leader()?;
        let read = scenario.get(next, "r/0", Linearizable);
        let answered = matches!(scenario.answered(read)?, SimulatedOutcome::Done(MemberReply::Answer { .. }));
        scenario.promised("liveness", "a read after the election is answered", answered)?;
        scenario.start(leader)?;
    }
    Ok(())
}

fn read_at_deposed_leader(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let old = scenario.leader()?;
    let asked = scenario.put(old, "r/1");
    scenario.written(asked)?;
    scenario.isolate(old);
    let next = two_leaders(scenario, old)?;
    write_through(scenario, next, "r/1")?;
    let mut reads = Vec::new();
    for _ in 0..10 {
        reads.push(scenario.get(old, "r/1", Linearizable));
        scenario.pass(40)?;
    }
    scenario.happened("it believed that it leads", scenario.world.leaders.contains_key(&old))?;
    let stale = reads.iter().any(|read| matches!(scenario.fate(*read), SimulatedOutcome::Done(_)));
    scenario.promised("linearizable", "a deposed leader that is alone answers no read", !stale)?;
    scenario.mend();
    scenario.pass(2_000)
}

fn read_at_frozen_leader(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..3 {
        let old = scenario.leader()?;
        let asked = scenario.put(old, "r/2");
        scenario.written(asked)?;
        for _ in 0..5 {
            scenario.get(old, "r/2", Linearizable);
        }
        scenario.freeze(old, 5_000);
        let next = scenario.leader_after(old)?;
        write_through(scenario, next, "r/2")?;
        let waits = scenario.get(old, "r/2", Linearizable);
        scenario.pass(100)?;
        scenario.happened(
            "a read waited at the frozen leader",
            scenario.fate(waits) == SimulatedOutcome::Pending,
        )?;
        scenario.pass(6_000)?;
    }
    Ok(())
}

fn read_at_leader_that_hands_over(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut moved = 0;
    for _ in 0..6 {
        let old = scenario.leader()?;
        let to = *scenario.chance.pick(&scenario.others(old));
        scenario.admin(old, AdminRequest::MoveLeader(MemberId(to)));
        for number in 0..40 {
            let node = [old, to][number % 2];
            if number % 4 == 0 {
                scenario.put(node, "r/3");
            }
            scenario.get(node, "r/3", Linearizable);
            scenario.pass(2)?;
        }
        scenario.pass(500)?;
        moved += u64::from(newest_leader(&scenario.world) == Some(to));
    }
    scenario.happened("the lead was handed over under reads", moved > 0)
}

fn sync_then_read_at_deposed_leader(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let old = scenario.leader()?;
    let asked = scenario.put(old, "r/4");
    scenario.written(asked)?;
    scenario.isolate(old);
    let next = two_leaders(scenario, old)?;
    write_through(scenario, next, "r/4")?;
    let conn = scenario.connect(old);
    let sync = scenario.ask(conn, read_request("r/4", Linearizable));
    let read = scenario.ask(conn, read_request("r/4", Serializable));
    scenario.pass(1_000)?;
    let local = matches!(scenario.fate(read), SimulatedOutcome::Done(_));
    scenario.happened("the deposed leader showed what it has to who did not ask for the latest", local)?;
    let synced = matches!(scenario.fate(sync), SimulatedOutcome::Done(_));
    scenario.promised("linearizable", "the latest is not confirmed by a deposed leader", !synced)?;
    scenario.mend();
    scenario.pass(3_000)?;
    // After this confirmation, the member has the latest state.
    let sync = scenario.get(old, "r/4", Linearizable);
    scenario.done(sync)?;
    let read = scenario.get(old, "r/4", Serializable);
    let (MemberReply::Answer { revision: latest, .. }, MemberReply::Answer { revision, .. }) =
        (scenario.done(sync)?, scenario.done(read)?)
    else {
        return scenario.happened("both reads were answered", false);
    };
    scenario.promised(
        "revision_order",
        "what is read after a sync is no older than the sync",
        revision >= latest,
    )
}

fn read_request(key: &str, consistency: Consistency) -> MemberRequest {
    let query = Query::Range(RangeQuery::of(KeyRange::Key(key.to_owned().into())));
    MemberRequest::Read { query, consistency, timeout_ms: 0 }
}

/// Checks that a write through one of these members succeeds in time although the partition lasts.
fn must_take_writes(scenario: &mut ScenarioWorld, members: &[u64], ms: u64) -> ScenarioStepResult {
    let end = scenario.now() + ms * 1_000;
    while scenario.now() < end {
        for member in members {
            let asked = scenario.put(*member, "alive");
            scenario.pass(100)?;
            if matches!(scenario.fate(asked), SimulatedOutcome::Done(_)) {
                return Ok(());
            }
        }
    }
    scenario.promised("liveness", "a connected majority takes writes while others are cut off", false)
}

fn bridged_old_leader(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for _ in 0..3 {
        let old = scenario.leader()?;
        let others = scenario.others(old);
        let asked = scenario.put(old, "before");
        scenario.written(asked)?;
        // The old leader reaches only the first of the others, which reaches all members.
        scenario.part(&[old], &others[1..]);
        // Soon afterwards, the others may take over and tell it.
        scenario.pass(50)?;
        scenario.happened(
            "the old leader led when it lost its majority",
            scenario.world.leaders.contains_key(&old),
        )?;
        must_take_writes(scenario, &others[1..], seconds(12))?;
        scenario.mend();
        scenario.pass(1_000)?;
    }
    Ok(())
}

fn leader_that_is_not_heard(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    for shape in 0..3 {
        let old = scenario.leader()?;
        let others = scenario.others(old);
        for other in &others {
            let (one, other) = (PacketEndpoint::Node(old), PacketEndpoint::Node(*other));
            match shape {
                0 => scenario.world.network.block(one, other),
                1 => scenario.world.network.block(other, one),
                _ => {}
            }
        }
        let mut able = others.clone();
        if shape == 2 {
            // Each member reaches only its two neighbours.
            let ring: Vec<u64> = [old].into_iter().chain(others.iter().copied()).collect();
            for one in 0..5 {
                scenario.part(&[ring[one]], &[ring[(one + 2) % 5]]);
            }
            able = ring;
        }
        scenario.pass(200)?;
        let cut = scenario.world.network.blocked_links().count();
        scenario.happened("links were cut", cut >= 4)?;
        must_take_writes(scenario, &able, seconds(15))?;
        scenario.mend();
        scenario.pass(1_000)?;
    }
    Ok(())
}
