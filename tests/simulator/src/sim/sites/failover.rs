//! Switchovers and failovers, as the server's runtime carries them out.

use super::{SITE_NAMES, SiteEvent, SiteRun};
use crate::checks::{Checked, Violation};
use crate::sim::queue::{MS, SECOND};
use crate::sim::world::SimEvent;
use oarlock_node::core::io::CoreInput;
use oarlock_node::core::request::MemberRequest;
use oarlock_node::core::sites::{FailoverOrder, FailoverPlan, FailoverRequest, Reaction, SiteReport};
use oarlock_node::core::sites::{plan_failover, reaction, switchover_request};

/// An operator's command `site failover`.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailoverCommand {
    /// The machine that gets the command. Its site takes over.
    pub(super) coordinator: usize,
    /// The operator passes `--above` with the highest timeline that clients and members tell of.
    pub(super) goes_above: bool,
    /// The coordinator dies after it has given the order to some members.
    pub(super) dies: bool,
    /// Number of times that the operator repeats the command after a refusal, at any member of the site.
    pub(super) retries: u64,
}

impl SiteRun<'_> {
    pub(super) fn switch_over(&mut self, site: usize) {
        let machine = self.chance.below(self.machines.len() as u64) as usize;
        let Some(status) = self.status(machine) else { return };
        match switchover_request(&status.sites, &status.members, SITE_NAMES[site]) {
            Ok(request) => {
                self.world.stats.count("site: switchovers ordered");
                self.ask(machine, MemberRequest::Admin(request));
            }
            Err(_) => self.world.stats.count("site: switchovers refused"),
        }
    }

    pub(super) fn fail_over_or_retry(&mut self, command: FailoverCommand) {
        if !self.fail_over(command)
            && let Some(retries) = command.retries.checked_sub(1)
        {
            let near = self.machines_at(self.machines[command.coordinator].site);
            let coordinator =
                if self.chance.one_in(2) { *self.chance.pick(&near) } else { command.coordinator };
            self.after(300 * MS, SiteEvent::Failover(FailoverCommand { coordinator, retries, ..command }));
        }
    }

    /// Runs `site failover`. Returns whether an order was given.
    pub(super) fn fail_over(&mut self, command: FailoverCommand) -> bool {
        let FailoverCommand { coordinator, goes_above, .. } = command;
        let Some(own) = self.status(coordinator).map(SiteReport::of) else { return false };
        let others: Vec<SiteReport> = self.reports_for(coordinator).into_iter().map(|(_, one)| one).collect();
        let known = others.iter().chain([&own]).map(|report| Some(report.timeline()).max(report.successor));
        let request = FailoverRequest {
            site: SITE_NAMES[self.machines[coordinator].site].to_owned(),
            above: known.max().flatten().max(self.results.told).filter(|_| goes_above),
            members: Vec::new(),
            pause_ms: match self.chance.below(16) {
                0 => None,
                1 => Some(0),
                _ => Some(self.session_timeout_ms),
            },
        };
        let plan = plan_failover(&request, &own, &others, self.session_timeout_ms);
        self.world.trace.note(format_args!("{request:?} at {}: {plan:?}", own.node.get()));
        match plan {
            Ok(FailoverPlan::Order(order)) => {
                self.world.stats.count(if goes_above { "site: orders with --above" } else { "site: orders" });
                let answered = others.iter().chain([&own]).filter(|report| own.is_related(report));
                self.send_order(command, &order, answered.map(|report| report.node.get()).collect());
                return true;
            }
            Ok(FailoverPlan::StopWritesFirst(timeline)) => {
                self.world.stats.count("site: writes stopped before a failover");
                self.world.input(own.node.get(), CoreInput::Successor(timeline));
            }
            Err(_) => self.world.stats.count("site: failovers refused"),
        }
        false
    }

    fn send_order(&mut self, command: FailoverCommand, order: &FailoverOrder, mut members: Vec<u64>) {
        if command.dies {
            self.world.stats.count("site: coordinators that died half-way");
            members.retain(|_| self.chance.one_in(2));
            let node = self.machines[command.coordinator].member.expect("the coordinator has reported");
            let (kill, down) = (self.chance.one_in(2), self.chance.exponential(2 * SECOND));
            self.world.queue.after(self.chance.below(20 * MS), SimEvent::Crash { node, kill, down });
        }
        for member in members {
            let mean = if self.chance.one_in(8) { 500 * MS } else { 5 * MS };
            let delay = self.chance.exponential(mean);
            self.after(delay, SiteEvent::OrderArrives { member, order: order.clone() });
        }
    }

    /// Stores an order and restarts the member, unless the member has this timeline or a later one.
    pub(super) fn take_order(&mut self, member: u64, order: FailoverOrder) -> Checked {
        let node = &self.world.nodes[&member];
        let taken = node.order.as_ref().map_or(0, |taken| taken.timeline.0);
        let begun = self.world.site_ledger().positions.get(&member).map_or(0, |position| position.timeline);
        let is_named = order.includes(oarlock_types::MemberId(member));
        if node.process.is_none() || !is_named || order.timeline.0 <= taken.max(begun) {
            return Ok(());
        }
        self.world.stats.count("site: orders taken");
        self.world.stop_process(member, !self.chance.one_in(10))?;
        let node = self.world.nodes.get_mut(&member).expect("members are never forgotten");
        (node.cluster_id, node.order) = (order.cluster_id, Some(order));
        self.world.queue.after(self.chance.between(5, 100) * MS, SimEvent::Start(member));
        Ok(())
    }

    /// Lets some members read the reports of the others, and react to them.
    pub(super) fn exchange_reports(&mut self) -> Checked {
        for machine in 0..self.machines.len() {
            let is_due = self.chance.one_in(4);
            let Some(own) = self.status(machine).filter(|_| is_due).map(SiteReport::of) else { continue };
            let member = own.node.get();
            for (_, other) in self.reports_for(machine) {
                match reaction(&own, &other) {
                    Some(Reaction::TakeOrder(order)) => {
                        self.world.stats.count("site: orders learned from other members");
                        self.after(MS, SiteEvent::OrderArrives { member, order });
                    }
                    Some(Reaction::Succeeded(timeline)) => {
                        if timeline > other.timeline() && own.cluster_id == other.cluster_id {
                            let what = format!("member {member} stops its own group for timeline {timeline}");
                            return Err(Violation::new("liveness", what));
                        }
                        self.world.stats.count("site: successors heard of");
                        self.world.input(member, CoreInput::Successor(timeline));
                    }
                    None => {}
                }
            }
        }
        Ok(())
    }
}
