//! Scenarios in which the leading site is lost, and a second site takes over.

use super::links::LinkFault;
use super::{REPORT_STEP, SITE_NAMES, SiteEvent, SiteLedger, SiteMachine, SiteRun};
use crate::checks::Violation;
use crate::history::{SimulatedOutcome, put};
use crate::sim::queue::{SECOND, Time};
use crate::sim::scenarios::scenario_world::{ScenarioEnd, ScenarioStepResult, ScenarioWorld};
use crate::sim::scenarios::{Scenario, ScenarioSetup};
use crate::sim::world::World;
use oarlock_node::core::request::{AdminRequest, MemberRequest, WriteRequest};
use oarlock_node::core::sites::{FailoverOrder, FailoverPlan, FailoverRequest, SiteReport, plan_failover};
use oarlock_types::limits::SITES_MAX;
use oarlock_types::site::Timeline;
use oarlock_types::{Command, MemberId, ReleaseLevel};

/// Setup with one member at the leading site. Its machine has the index zero, and those of the second site follow.
const ONE_FOUNDER: ScenarioSetup = ScenarioSetup { members: 1, load: &[], tune: |_| () };
/// Virtual time within which an expected event must happen.
const EVENT_TIMEOUT: Time = 20 * SECOND;

/// Scenarios of this file.
pub(in crate::sim) const ALL: [Scenario; 2] = [
    Scenario {
        name: "two_groups_in_one_timeline",
        source: "Oarlock 0.3.0",
        recreates: "two members of a site are cut off from each other, begin the same timeline, and meet",
        judged_by: "forward_only",
        participants: ONE_FOUNDER,
        script: two_groups_in_one_timeline,
    },
    Scenario {
        name: "leader_changes_during_pause",
        source: "Oarlock 0.3.0",
        recreates: "the leader changes more often than the pause after a failover lasts",
        judged_by: "pause_ends",
        participants: ONE_FOUNDER,
        script: leader_changes_during_pause,
    },
];

fn two_groups_in_one_timeline(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut run = SiteRun::after_disaster(&mut scenario.world, 2)?;
    run.link_faults.push((LinkFault::Isolated { machine: 1 }, Time::MAX));
    run.update_links();

    // The member with the higher id skips one more turn of timelines. `--above` makes the other one skip it, too.
    let mut machines = [1, 2];
    machines.sort_by_key(|machine| run.machines[*machine].member);
    let first = run.plan_alone(machines[0], Some(Timeline(SITES_MAX as u64)))?;
    let second = run.plan_alone(machines[1], None)?;
    if first.timeline != second.timeline {
        return Err(not_happened("both orders have the same timeline"));
    }
    if first.cluster_id > second.cluster_id {
        machines.reverse();
    }
    let [loser, winner] = machines;
    run.world.accidents.fork(run.machines[loser].member.expect("the machine has made an order"));
    run.give_order(&first)?;
    run.give_order(&second)?;
    run.run_for(3 * SECOND)?;
    if !(run.takes_write(loser)? && run.takes_write(winner)?) {
        return Err(not_happened("both groups take writes"));
    }

    run.link_faults.clear();
    run.update_links();
    run.run_for(5 * SECOND)?;
    if run.takes_write(loser)? {
        return Err(
            Violation::new("forward_only", "the group with the lower revisions still takes writes").into()
        );
    }
    if !run.takes_write(winner)? {
        return Err(Violation::new("liveness", "the group with the higher revisions has stopped").into());
    }
    Ok(run.judge()?)
}

fn leader_changes_during_pause(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut run = SiteRun::after_disaster(&mut scenario.world, 3)?;
    let order = run.plan_order(1, &failover_request(4_000))?;
    run.give_order(&order)?;
    run.until("the pause began", |run| run.paused_leader().is_some())?;

    // The pause lasts 4.5 s, with the allowance for clocks.
    let mut leaders = Vec::new();
    for _ in 0..6 {
        run.until("a member leads", |run| run.leader().is_some())?;
        let Some(leader) = run.paused_leader() else { break };
        leaders.push(leader);
        run.ask(leader, MemberRequest::Admin(AdminRequest::MoveLeader(MemberId(0))));
        run.run_for(SECOND)?;
    }
    leaders.dedup();
    if leaders.len() < 4 {
        return Err(not_happened("the leader changed three times during the pause"));
    }
    run.until("a member leads", |run| run.leader().is_some())?;
    if run.paused_leader().is_some() {
        return Err(Violation::new("pause_ends", "a pause of 4 s still lasts after 6 s").into());
    }
    Ok(run.judge()?)
}

fn not_happened(what: &str) -> ScenarioEnd {
    ScenarioEnd::Invalid(format!("it did not happen that {what}"))
}

/// Returns the request that the second site takes over with all its members.
fn failover_request(pause_ms: u64) -> FailoverRequest {
    FailoverRequest { site: SITE_NAMES[1].to_owned(), pause_ms: Some(pause_ms), ..FailoverRequest::default() }
}

impl<'w> SiteRun<'w> {
    /// Adds a second site with so many members, waits until all of them count, and cuts the power of the leading site.
    fn after_disaster(world: &'w mut World, members: usize) -> ScenarioStepResult<Self> {
        world.sites = Some(SiteLedger::default());
        world.nodes.values_mut().for_each(|node| node.program = ReleaseLevel::KNOWN);
        let mut run = Self::new(world);
        run.site_count = 2;
        run.clients.clear();
        run.machines.retain(|machine| machine.site == 0);
        run.machines.extend((0..members).map(|_| SiteMachine::empty(1)));
        run.update_links();
        run.events.at(0, SiteEvent::Reports);
        run.until("the second site has caught up", |run| {
            run.add_new_machines();
            run.unsettled().is_none()
        })?;
        run.power_off(0, false)?;
        run.run_for(SECOND)?;
        Ok(run)
    }

    /// Waits until a condition is true. The scenario is invalid if that takes too long.
    fn until(&mut self, what: &str, mut is_so: impl FnMut(&mut Self) -> bool) -> ScenarioStepResult {
        let end = self.now() + EVENT_TIMEOUT;
        while !is_so(self) {
            if self.now() > end {
                return Err(not_happened(what));
            }
            self.run_for(REPORT_STEP)?;
        }
        Ok(())
    }

    /// Returns the order that a machine makes for this request.
    fn plan_order(&self, machine: usize, request: &FailoverRequest) -> ScenarioStepResult<FailoverOrder> {
        let own =
            self.status(machine).map(SiteReport::of).ok_or_else(|| not_happened("the coordinator runs"))?;
        let others: Vec<SiteReport> = self.reports_for(machine).into_iter().map(|(_, one)| one).collect();
        match plan_failover(request, &own, &others, 0) {
            Ok(FailoverPlan::Order(order)) => Ok(order),
            other => Err(ScenarioEnd::Invalid(format!("the plan of a failover is {other:?}"))),
        }
    }

    /// Returns the order with which a machine takes over alone, as with `--members`.
    fn plan_alone(&self, machine: usize, above: Option<Timeline>) -> ScenarioStepResult<FailoverOrder> {
        let own = self.status(machine).map(SiteReport::of);
        let members = own.iter().filter_map(SiteReport::member).map(|member| member.name.clone()).collect();
        self.plan_order(machine, &FailoverRequest { above, members, ..failover_request(0) })
    }

    fn give_order(&mut self, order: &FailoverOrder) -> ScenarioStepResult {
        Ok(order.voters.iter().try_for_each(|voter| self.take_order(voter.get(), order.clone()))?)
    }

    /// Returns the leading machine if it reports the pause of a timeline that has begun.
    fn paused_leader(&self) -> Option<usize> {
        self.leader().filter(|leader| self.status(*leader).is_some_and(|status| status.sites.is_paused))
    }

    /// Writes through a machine. Returns whether the write was acknowledged.
    fn takes_write(&mut self, machine: usize) -> ScenarioStepResult<bool> {
        let write = WriteRequest::of(Command::Txn(put(&"probe".into(), "value".into())));
        let asked = self.ask(machine, MemberRequest::Write(write));
        self.until("a write was answered", |run| run.world.history[asked].fate != SimulatedOutcome::Pending)?;
        Ok(matches!(self.world.history[asked].fate, SimulatedOutcome::Done(_)))
    }
}
