//! Adds members on new machines, and returns the members of older timelines. Either way, the machine's old member is
//! removed if it is listed, a new one is added, and the machine starts it with empty disks.

use super::{SITE_NAMES, SiteRun};
use crate::history::SimulatedOutcome;
use crate::sim::node::Node;
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::world::SimEvent;
use oarlock_node::core::request::{AdminRequest, MemberRequest, RaftRole, WriteRequest};
use oarlock_node::core::sites::{ReturnPremise, SiteReport, returning_members};
use oarlock_state::planted;
use oarlock_types::Command;
use oarlock_types::site::{SiteOp, Timeline};

/// Time after which the operator gives up an admission.
const ADMISSION_TIMEOUT: Time = 5 * SECOND;

/// Admission of a machine's next member.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberAdmission {
    /// The machine that carries out the operator's command.
    coordinator: usize,
    /// Cluster id of the coordinator at the time of the command.
    cluster_id: u64,
    /// Timeline that the machine has reported at the time of the command.
    reported: Timeline,
    until: Time,
    /// Index in the history of the last request to the coordinator.
    asked: Option<usize>,
}

impl SiteRun<'_> {
    /// Returns the machine that leads the newest timeline, if a leader knows of no later one.
    pub(super) fn leader(&self) -> Option<usize> {
        let leading = (0..self.machines.len()).filter_map(|machine| {
            let status = self.status(machine)?;
            let goes_on = status.sites.order.is_none() && status.sites.successor.is_none();
            (status.role == RaftRole::Leader && goes_on).then_some((status.term, machine))
        });
        leading.max().map(|(_, machine)| machine)
    }

    /// Adds members on the machines that have none, or whose member has no state or was removed.
    pub(super) fn add_new_machines(&mut self) {
        let Some(coordinator) = self.leader() else { return };
        for machine in 0..self.machines.len() {
            if self.is_vacant(machine, coordinator) {
                self.begin_admission(machine, coordinator);
            }
        }
    }

    /// Replaces the member of a machine at a following site, as after the loss of its disk.
    pub(super) fn replace_member(&mut self, machine: usize) {
        let site = self.machines[machine].site;
        if let Some(leader) = self.leader().filter(|leader| self.machines[*leader].site != site) {
            self.begin_admission(machine, leader);
        }
    }

    /// Runs `site return` at a member of the leading site.
    pub(super) fn return_site(&mut self, site: usize) {
        let Some(leader) = self.leader() else { return };
        let near = self.machines_at(self.machines[leader].site);
        let coordinator = *self.chance.pick(&near);
        for machine in self.returning_machines(site, coordinator) {
            self.begin_admission(machine, coordinator);
        }
    }

    /// Returns whether a machine has no member that a return or the coordinator's cluster could reach.
    fn is_vacant(&self, machine: usize, coordinator: usize) -> bool {
        let Some(member) = self.machines[machine].member else { return true };
        let (node, Some(own)) = (&self.world.nodes[&member], self.status(coordinator)) else { return false };
        let is_listed = own.members.iter().any(|listed| listed.node.get() == member);
        let is_empty = self.status(machine).is_some_and(|status| status.applied == 0);
        let is_same_cluster = node.cluster_id == own.cluster_id;
        let is_settled = self.now() > self.machines[machine].admitted_at + ADMISSION_TIMEOUT;
        // A return finds neither a member without a state, nor one that was added in a lost tail.
        let mut known = own.members.iter().chain(&own.sites.record.former_members);
        let is_unknown = !known.any(|known| known.peer_urls == [Self::address(machine)])
            || self.status(machine).is_some_and(|status| SiteReport::of(status).member().is_none());
        node.retired || if is_same_cluster { !is_listed && is_settled } else { is_empty || is_unknown }
    }

    fn returning_machines(&self, site: usize, coordinator: usize) -> Vec<usize> {
        let Some(own) = self.status(coordinator).map(SiteReport::of) else { return Vec::new() };
        let Some(site) = own.record.find(SITE_NAMES[site]) else { return Vec::new() };
        let must_return = |(_, report): &(usize, SiteReport)| {
            !returning_members(site, &own, std::slice::from_ref(report)).is_empty()
        };
        self.reports_for(coordinator).into_iter().filter(must_return).map(|(machine, _)| machine).collect()
    }

    fn begin_admission(&mut self, machine: usize, coordinator: usize) {
        let Some(cluster_id) = self.status(coordinator).map(|status| status.cluster_id) else { return };
        let until = self.now() + ADMISSION_TIMEOUT;
        let reported = self.status(machine).map_or(Timeline(0), |status| SiteReport::of(status).timeline());
        let admission = MemberAdmission { coordinator, cluster_id, reported, until, asked: None };
        self.machines[machine].admission.get_or_insert(admission);
    }

    pub(super) fn continue_admissions(&mut self) {
        for machine in 0..self.machines.len() {
            let Some(admission) = self.machines[machine].admission.take() else { continue };
            if self.now() < admission.until {
                self.machines[machine].admission = self.continue_admission(machine, admission);
            }
        }
    }

    /// Takes the next step. Returns `None` when the admission is done, or its coordinator is gone.
    fn continue_admission(&mut self, machine: usize, admission: MemberAdmission) -> Option<MemberAdmission> {
        let MemberAdmission { coordinator, cluster_id, asked, .. } = admission;
        let own = self.status(coordinator).filter(|status| status.cluster_id == cluster_id)?;
        // The status must be newer than the last answer.
        let is_recent = |at: Time| self.now() < at + super::REPORT_STEP;
        let last = asked.map(|operation| &self.world.history[operation]);
        if last.is_some_and(|last| {
            last.fate == SimulatedOutcome::Pending || last.returned.is_some_and(is_recent)
        }) {
            return Some(admission);
        }
        let (name, peer_urls) = (SITE_NAMES[self.machines[machine].site], vec![Self::address(machine)]);
        let listed =
            own.members.iter().find(|member| member.peer_urls == peer_urls).map(|member| member.node);
        let request = match (listed, own.sites.record.find(name)) {
            (Some(node), _) if !self.world.nodes.contains_key(&node.get()) || planted("return_keeps_id") => {
                self.start_empty(machine, node.get(), admission);
                return None;
            }
            (Some(node), _) => MemberRequest::Admin(AdminRequest::RemoveMember(node)),
            (None, Some(site)) => {
                let name = format!("{name}{machine}");
                MemberRequest::Admin(AdminRequest::AddMember { peer_urls, name, stay_learner: false, site })
            }
            (None, None) => {
                MemberRequest::Write(WriteRequest::of(Command::Site(SiteOp::Add { name: name.to_owned() })))
            }
        };
        Some(MemberAdmission { asked: Some(self.ask(coordinator, request)), ..admission })
    }

    /// Replaces a machine's member by one with empty disks, unless the machine cannot be reached or has moved on.
    fn start_empty(&mut self, machine: usize, id: u64, admission: MemberAdmission) {
        let MemberAdmission { coordinator, cluster_id, reported, .. } = admission;
        let old = self.machines[machine].member;
        let timeline_of = |machine| self.status(machine).map(|status| status.sites.record.timeline);
        let is_retired = old.is_none_or(|old| self.world.nodes[&old].retired);
        let ordered = old.and_then(|old| self.world.nodes[&old].order.as_ref()).map(|order| order.timeline);
        let begun = timeline_of(machine);
        let is_older = (begun.zip(timeline_of(coordinator)))
            .is_some_and(|(begun, target)| ReturnPremise { target, reported }.holds(begun, ordered));
        if !self.can_call(coordinator, machine)
            || self.is_off[self.machines[machine].site]
            || !is_retired && !is_older
        {
            return;
        }
        self.world.trace.note(format_args!("machine {machine} has member {id} instead of {old:?}"));
        self.world.stats.count(if old.is_some() { "site: members returned" } else { "site: members added" });
        let mut node = Node::new(id, self.world.draw_clock());
        node.cluster_id = cluster_id;
        if let Some(old) = old {
            if let Some(begun) = begun {
                self.world.ledger.elections.forget_leaderships(old, begun.0);
            }
            self.world.stop_for_good(old);
            self.world.sites.as_mut().expect("the run has several sites").forget(old);
            let old = &self.world.nodes[&old];
            node.life = old.life;
            if planted("return_keeps_log") {
                (node.disk, node.base) = (old.disk.clone(), old.base.clone());
            }
        }
        self.world.nodes.insert(id, node);
        (self.machines[machine].member, self.machines[machine].admitted_at) = (Some(id), self.now());
        self.update_links();
        self.world.queue.after(self.chance.exponential(100 * MS), SimEvent::Start(id));
    }
}
