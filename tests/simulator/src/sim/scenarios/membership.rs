//! Scenarios with changes of the members during elections, and with members that are replaced.

use super::scenario_world::{
    RequestIndex, ScenarioEnd, ScenarioStepResult, ScenarioWorld, newest_leader, seconds,
};
use super::{ALONE, LOADED, Scenario, ScenarioSetup, short_log};
use crate::checks::membership_agreement;
use crate::history::SimulatedOutcome;
use crate::sim::node::peer_url;
use crate::sim::world::World;
use oarlock_node::core::consensus::conf;
use oarlock_node::core::request::{AdminRequest, Consistency, MemberReply};
use oarlock_types::command::{ClusterMember, QueryReply};
use oarlock_types::site::SiteId;
use oarlock_types::{MemberId, Query};

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 10] = [
    Scenario {
        name: "change_by_two_leaders",
        source: "raft-dev t4xj6dJTP6E; copycat #23; braft #182",
        recreates: "a leader is deposed with a change of the members in its log, and its successor makes another one",
        judged_by: "election_safety, committed_never_changes",
        participants: ScenarioSetup { members: 4, ..ALONE },
        script: change_by_two_leaders,
    },
    Scenario {
        name: "changes_in_a_row",
        source: "raft-dev t4xj6dJTP6E; etcd #12359",
        recreates: "three removals are asked for at once, and who took them is cut off from who did not",
        judged_by: "election_safety, committed_never_changes",
        participants: ScenarioSetup { members: 5, ..ALONE },
        script: changes_in_a_row,
    },
    Scenario {
        name: "wiped_member_finds_out",
        source: "TiKV #9859; etcd #10166",
        recreates: "a member's disk is empty and it is started again under its old id",
        judged_by: "committed_never_changes, log_survives",
        participants: ALONE,
        script: wiped_member_finds_out,
    },
    Scenario {
        name: "leader_dies_during_change",
        source: "etcd #12359, #12136",
        recreates: "the leader dies at some point of a change among an even number of voters",
        judged_by: "liveness",
        participants: ScenarioSetup { members: 4, ..ALONE },
        script: leader_dies_during_change,
    },
    Scenario {
        name: "promoted_learner_restarts",
        source: "etcd #19557, #20793, #21694",
        recreates: "a learner is promoted, all members restart, and each is asked who votes",
        judged_by: "membership_agreement",
        participants: ScenarioSetup { tune: |thresholds| thresholds.freeze_records = 20, ..LOADED },
        script: promoted_learner_restarts,
    },
    Scenario {
        name: "two_become_one",
        source: "TiKV #10595",
        recreates: "one of two members is removed, the leader or the other",
        judged_by: "liveness",
        participants: ScenarioSetup { members: 2, ..ALONE },
        script: two_become_one,
    },
    Scenario {
        name: "lead_to_a_learner",
        source: "TiKV #4045",
        recreates: "the lead is to be handed to a learner, and to a member that is not there",
        judged_by: "election_safety, liveness",
        participants: ALONE,
        script: lead_to_a_learner,
    },
    Scenario {
        name: "lost_disk_comes_back_under_a_new_id",
        source: "TiKV #9859; raft-rs #472; etcd #10166",
        recreates: "a member's disk is lost; it is removed, and its machine joins anew",
        judged_by: "committed_never_changes, liveness",
        participants: ScenarioSetup { tune: short_log, ..LOADED },
        script: lost_disk_comes_back_under_a_new_id,
    },
    Scenario {
        name: "removed_member_disturbs_nobody",
        source: "Raft paper, section 6; etcd #8501",
        recreates: "a member that does not know of its removal comes back and wants to be elected",
        judged_by: "election_safety, liveness",
        participants: ScenarioSetup { members: 4, ..ALONE },
        script: removed_member_disturbs_nobody,
    },
    Scenario {
        name: "all_but_one_replaced",
        source: "Redpanda chaos, reconfigure_313",
        recreates: "every founder but one is replaced, one after the other, under load",
        judged_by: "committed_never_changes, liveness",
        participants: ScenarioSetup { tune: short_log, ..LOADED },
        script: all_but_one_replaced,
    },
];

fn add(scenario: &mut ScenarioWorld, through: u64, stay_learner: bool) -> RequestIndex {
    scenario.world.machines += 1;
    let peer_urls = vec![peer_url(scenario.world.machines)];
    scenario.admin(
        through,
        AdminRequest::AddMember { peer_urls, name: String::new(), stay_learner, site: SiteId(0) },
    )
}

/// Adds a member, with as many requests as necessary. Returns its id.
fn added(scenario: &mut ScenarioWorld, stay_learner: bool) -> ScenarioStepResult<u64> {
    for _ in 0..30 {
        let leader = scenario.leader()?;
        let asked = add(scenario, leader, stay_learner);
        if let SimulatedOutcome::Done(MemberReply::Members { added, .. }) = scenario.answered(asked)? {
            return Ok(added.get());
        }
        scenario.pass(300)?;
    }
    Err(ScenarioEnd::Invalid("a member was not added".to_owned()))
}

/// Removes a member, with as many requests as necessary.
fn removed(scenario: &mut ScenarioWorld, gone: u64) -> ScenarioStepResult {
    for _ in 0..30 {
        let leader = scenario.leader()?;
        let asked = scenario.admin(leader, AdminRequest::RemoveMember(MemberId(gone)));
        scenario.answered(asked)?;
        scenario.pass(500)?;
        if !is_member(&scenario.world, gone) {
            return Ok(());
        }
    }
    scenario.promised("liveness", "a member can be removed", false)
}

fn is_member(world: &World, id: u64) -> bool {
    world.members.iter().any(|member| member.node.get() == id)
}

fn votes(world: &World, id: u64) -> bool {
    world.members.iter().any(|member| member.node.get() == id && !member.learner)
}

fn change_by_two_leaders(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut seconds_made = 0;
    for _ in 0..4 {
        let old = scenario.leader()?;
        let others = scenario.others(old);
        let members = scenario.world.members.len();
        // The old leader is alone, or has one member that accepts its entries: never a majority.
        let with = usize::from(scenario.chance.one_in(2));
        scenario.part(&[old], &others[with..]);
        let first = add(scenario, old, true);
        scenario.pass(30)?;
        scenario.isolate(old);
        let next = scenario.leader_after(old)?;
        let gone = others.iter().copied().find(|id| *id != next).unwrap_or(next);
        let second = removal(scenario, next, gone)?;
        let early = scenario.now();
        let wait = scenario.chance.below(400);
        scenario.pass(wait)?;
        scenario.mend();
        scenario.pass(3_000)?;
        scenario.happened(
            "the first change was asked of a leader before it was deposed",
            scenario.operation(first).invoked < early,
        )?;
        let made = matches!(scenario.fate(second), SimulatedOutcome::Done(_))
            || scenario.world.members.len() != members;
        seconds_made += u64::from(made);
        let leader = scenario.leader()?;
        scenario.burst(leader, 3)?;
        back_to_four(scenario)?;
    }
    scenario.happened("successors changed the members", seconds_made > 0)
}

/// Sends a new leader the request for a removal until it accepts the request.
fn removal(scenario: &mut ScenarioWorld, leader: u64, gone: u64) -> ScenarioStepResult<RequestIndex> {
    let mut asked = scenario.admin(leader, AdminRequest::RemoveMember(MemberId(gone)));
    for _ in 0..20 {
        scenario.pass(15)?;
        if !matches!(scenario.fate(asked), SimulatedOutcome::NotDone(_) | SimulatedOutcome::Rejected(_)) {
            break;
        }
        asked = scenario.admin(leader, AdminRequest::RemoveMember(MemberId(gone)));
    }
    Ok(asked)
}

fn changes_in_a_row(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut cut = 0;
    // Cut three times at the right moment. The moment may be missed, so there are more attempts.
    for turn in 0..20 {
        if turn >= 3 && cut > 0 {
            break;
        }
        let leader = scenario.leader()?;
        let others = scenario.others(leader);
        let gone = [others[1], others[2], others[3]];
        // The last two members are cut off. The one before them has the latest configuration.
        scenario.part(&[leader, others[0], others[1]], &others[2..]);
        let asked: Vec<RequestIndex> =
            gone.iter().map(|id| scenario.admin(leader, AdminRequest::RemoveMember(MemberId(*id)))).collect();
        let (before, end) = (scenario.world.ledger.configurations.len(), scenario.now() + 300_000);
        let all = scenario.world.run_till(end, |world| world.ledger.configurations.len() == before + 3)?;
        scenario.mend();
        scenario.part(&[leader, others[0]], &others[1..]);
        cut += u64::from(all || asked.iter().any(|one| scenario.fate(*one) != SimulatedOutcome::Pending));
        for _ in 0..20 {
            for node in [leader, others[1], others[2], others[3]] {
                scenario.put(node, "alive");
            }
            scenario.pass(150)?;
        }
        scenario.mend();
        scenario.pass(2_000)?;
        while scenario.world.members.iter().filter(|member| !member.learner).count() < 5 {
            let id = added(scenario, false)?;
            scenario.until("the new member votes", |world| votes(world, id))?;
        }
    }
    scenario.happened("changes were decided or refused before the cut", cut > 0)
}

fn wiped_member_finds_out(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    scenario.burst(leader, 20)?;
    let victim = *scenario.chance.pick(&scenario.others(leader));
    let lost = scenario.world.stats.get("storage: stopped by damage");
    let mut found_out = false;
    for _ in 0..8 {
        if found_out {
            break;
        }
        scenario.cut_power(victim)?;
        scenario.world.empty_directory(victim);
        scenario.start(victim)?;
        // A heartbeat mentions entries that the member once acknowledged, unless an entry comes first and the member
        // gets the whole log again.
        scenario.pass(2_000)?;
        found_out = scenario.world.stats.get("storage: stopped by damage") > lost;
    }
    scenario.promised(
        "log_survives",
        "a member that is told of entries it should have, and lost, stops",
        found_out,
    )?;
    scenario.kill(victim)?;
    if let Some(node) = scenario.world.nodes.get_mut(&victim) {
        node.retired = true;
    }
    removed(scenario, victim)
}

/// Returns to four voters without learners, so that the next round begins like the previous one.
fn back_to_four(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    while scenario.world.members.iter().filter(|member| !member.learner).count() < 4 {
        let id = added(scenario, false)?;
        scenario.until("the new member votes", |world| votes(world, id))?;
    }
    let learners = scenario.world.members.iter().filter(|member| member.learner);
    let learners: Vec<u64> = learners.map(|member| member.node.get()).collect();
    learners.into_iter().try_for_each(|learner| removed(scenario, learner))
}

fn leader_dies_during_change(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut died = 0;
    for round in 0..4 {
        let leader = scenario.leader()?;
        let before = scenario.world.ledger.configurations.len();
        let asked = if round % 2 == 0 {
            add(scenario, leader, true)
        } else {
            let gone =
                scenario.world.members.iter().rev().map(|member| member.node.get()).find(|id| *id != leader);
            scenario.admin(leader, AdminRequest::RemoveMember(MemberId(gone.unwrap_or(leader))))
        };
        let at = scenario.chance.below(12);
        for _ in 0..at {
            scenario.pass(1)?;
        }
        died += u64::from(
            scenario.fate(asked) == SimulatedOutcome::Pending
                || scenario.world.ledger.configurations.len() > before,
        );
        scenario.kill(leader)?;
        // A removed member stops. Members that have not learned of the removal may need the old leader until then.
        let wait = scenario.now() + seconds(5) * 1_000;
        scenario.world.run_till(wait, |world| newest_leader(world).is_some())?;
        scenario.start(leader)?;
        // Whether the change was made or not, it is over now, so another one must be possible.
        let now = scenario.now();
        let id = added(scenario, true)?;
        removed(scenario, id)?;
        let took = scenario.now() - now;
        scenario.promised(
            "liveness",
            "a change is possible soon after its leader died",
            took < seconds(20) * 1_000,
        )?;
        back_to_four(scenario)?;
    }
    scenario.happened("the leader died in the middle of a change", died > 0)
}

/// Returns the members according to one member.
fn members_at(scenario: &mut ScenarioWorld, node: u64) -> ScenarioStepResult<Vec<ClusterMember>> {
    let asked = scenario.read(node, Query::Members, Consistency::Linearizable);
    match scenario.done(asked)? {
        MemberReply::Answer { answer: QueryReply::Members(members), .. } => Ok(members),
        other => Err(ScenarioEnd::Invalid(format!("the members were answered by {other:?}"))),
    }
}

fn promoted_learner_restarts(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    scenario.leader()?;
    let id = added(scenario, false)?;
    scenario.until("consensus made the learner a voter", |world| {
        let last = world.ledger.configurations.last();
        last.is_some_and(|(_, conf)| conf::voters(conf).is_ok_and(|ids| ids.contains(&MemberId(id))))
    })?;
    scenario.pass(200)?;
    scenario.blackout()?;
    scenario.start_all()?;
    scenario.leader()?;
    scenario.pass(2_000)?;
    let last = scenario.world.ledger.configurations.last().map(|(_, conf)| conf.clone()).unwrap_or_default();
    let voters = conf::voters(&last).unwrap_or_default();
    scenario.happened("consensus counts the promoted one as a voter", voters.contains(&MemberId(id)))?;
    for node in [1, 2, 3, id] {
        let listed = members_at(scenario, node)?;
        membership_agreement::check(node, &listed, &voters)?;
    }
    // The new member has a vote, so it forms a majority without two of the founding members.
    let leader = scenario.leader()?;
    let gone = scenario.others(leader).into_iter().find(|other| *other != id).unwrap_or(leader);
    scenario.kill(gone)?;
    let leader = scenario.leader()?;
    scenario.burst(leader, 3)
}

fn two_become_one(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let other = scenario.others(leader)[0];
    let gone = if scenario.chance.one_in(2) { leader } else { other };
    let asked = scenario.admin(leader, AdminRequest::RemoveMember(MemberId(gone)));
    scenario.pass(10)?;
    scenario.must("liveness", "one of two can be removed", seconds(15), |world| !is_member(world, gone))?;
    let stays = if gone == leader { other } else { leader };
    scenario.must("liveness", "the one that stays leads", seconds(15), |world| {
        newest_leader(world) == Some(stays)
    })?;
    scenario.happened("the removal was asked for", scenario.operation(asked).attempts == 1)?;
    scenario.leader()?;
    scenario.burst(stays, 5)
}

fn lead_to_a_learner(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let id = added(scenario, true)?;
    scenario.until("the learner runs", |world| world.alive(id).is_some())?;
    scenario.pass(1_000)?;
    let leader = if newest_leader(&scenario.world) == Some(leader) { leader } else { scenario.leader()? };
    scenario.happened("it is a learner", !votes(&scenario.world, id))?;
    let asked = scenario.admin(leader, AdminRequest::MoveLeader(MemberId(id)));
    let refused = !matches!(scenario.answered(asked)?, SimulatedOutcome::Done(_));
    scenario.promised("election_safety", "the lead is not handed to a learner", refused)?;
    let down = scenario.others(leader).into_iter().find(|other| *other != id).unwrap_or(id);
    scenario.kill(down)?;
    scenario.admin(leader, AdminRequest::MoveLeader(MemberId(down)));
    scenario.must("liveness", "writes go on after the lead was to go to a dead member", seconds(10), {
        let mut wait = 0;
        move |world| {
            wait += 1;
            wait > 1 && newest_leader(world).is_some()
        }
    })?;
    let leader = scenario.leader()?;
    scenario.happened("a voter leads", leader != id)?;
    scenario.burst(leader, 3)
}

fn lost_disk_comes_back_under_a_new_id(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    scenario.burst(leader, 40)?;
    let victim = *scenario.chance.pick(&scenario.others(leader));
    scenario.cut_power(victim)?;
    if let Some(node) = scenario.world.nodes.get_mut(&victim) {
        node.disk.wipe();
        node.retired = true;
    }
    removed(scenario, victim)?;
    let installed = scenario.world.stats.get("snapshot: installed");
    let id = added(scenario, false)?;
    scenario.happened("it has an id of its own", id != victim)?;
    scenario.must(
        "liveness",
        "a new member in place of a lost one becomes a voter",
        seconds(20),
        |world| votes(world, id),
    )?;
    let installed = scenario.world.stats.get("snapshot: installed") > installed;
    scenario.happened("it was given a snapshot", installed)
}

fn removed_member_disturbs_nobody(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let gone = *scenario.chance.pick(&scenario.others(leader));
    scenario.isolate(gone);
    removed(scenario, gone)?;
    let leader = scenario.leader()?;
    scenario.pass(3_000)?;
    scenario.mend();
    scenario.happened("the removed member runs and does not know", scenario.world.alive(gone).is_some())?;
    let elections = scenario.world.stats.get("consensus: elections");
    scenario.pass(6_000)?;
    let quiet = scenario.world.stats.get("consensus: elections") == elections;
    scenario.promised(
        "liveness",
        "a removed member deposes nobody",
        quiet && newest_leader(&scenario.world) == Some(leader),
    )?;
    scenario.burst(leader, 3)
}

fn all_but_one_replaced(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let stays = *scenario.chance.pick(&[1, 2, 3]);
    scenario.burst(leader, 30)?;
    for founder in [1, 2, 3].into_iter().filter(|id| *id != stays) {
        let id = added(scenario, false)?;
        scenario.until("the new member votes", |world| votes(world, id))?;
        removed(scenario, founder)?;
        let leader = scenario.leader()?;
        scenario.burst(leader, 5)?;
    }
    let founders = scenario.world.members.iter().filter(|member| member.node.get() <= 3).count();
    scenario.happened("one founder is left", founders == 1)?;
    let leader = scenario.leader()?;
    if leader != stays {
        scenario.admin(leader, AdminRequest::MoveLeader(MemberId(stays)));
        scenario.pass(1_000)?;
    }
    let leader = scenario.leader()?;
    scenario.burst(leader, 5)
}
