//! Random schedule of the faults of sites, and of the operators' orders.

use super::failover::FailoverCommand;
use super::links::LinkFault;
use super::{SiteEvent, SiteMachine, SiteRun};
use crate::checks::Checked;
use crate::sim::chance::Chance;
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::world::SimEvent;

/// Maximum number of machines at a site.
const MACHINES_MAX: usize = 4;

/// A kind of fault or order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SiteFault {
    /// A site is cut off.
    CutLink,
    /// Messages between two sites pass in only one direction.
    OneWayLink,
    /// The links of a site are slow.
    SlowLink,
    /// A machine is cut off.
    IsolateMachine,
    /// The members of a site are killed together, or lose power.
    Outage,
    /// A switchover, during which the link may be cut and a site may take over.
    Switchover,
    /// A failover of any site, which is refused while the leading site works.
    Failover,
    Return,
    /// A member of a following site is replaced by an empty one.
    Replace,
    /// A site gets more members, while an old one may be cut off and then be told to take over.
    Grow,
    /// The leading site is lost, and another one takes over.
    Disaster,
    /// A disaster after the leader has sent entries to another site that its own site never commits.
    StrayEntries,
}

impl SiteFault {
    /// Draws the kinds of a run. Disasters are always among them.
    pub(super) fn draw(chance: &mut Chance) -> Vec<Self> {
        let links = [Self::CutLink, Self::OneWayLink, Self::SlowLink, Self::IsolateMachine, Self::Outage];
        let orders = [Self::Switchover, Self::Switchover, Self::Failover, Self::Return, Self::Grow];
        let optional = links.into_iter().chain(orders).chain([Self::Replace, Self::StrayEntries]);
        optional.filter(|_| chance.one_in(2)).chain([Self::Disaster]).collect()
    }
}

impl SiteRun<'_> {
    /// Schedules the steps of a random fault, and the next fault.
    pub(super) fn next_fault(&mut self) {
        self.add_new_machines();
        let fault = self.choose_fault();
        self.world.stats.count(&format!("site fault: {fault:?}"));
        let site = self.chance.below(self.site_count as u64) as usize;
        let (machine, lasts) = (self.any_machine(site), self.chance.exponential(2 * SECOND) + 50 * MS);
        let mut busy = 0;
        match fault {
            SiteFault::CutLink => self.break_links(0, LinkFault::Cut { site }, lasts),
            SiteFault::OneWayLink => {
                let to = self.other_site(site);
                self.break_links(0, LinkFault::OneWay { from: site, to }, lasts);
            }
            SiteFault::SlowLink => self.slow_down(site, lasts),
            SiteFault::IsolateMachine => self.break_links(0, LinkFault::Isolated { machine }, lasts),
            SiteFault::Outage => self.outage(0, site, lasts),
            SiteFault::Switchover => busy = self.switchover(machine, lasts),
            SiteFault::Replace => self.replace_member(machine),
            SiteFault::Failover => self.order_failover(0, machine),
            SiteFault::Return => (0..self.site_count).for_each(|site| self.return_site(site)),
            SiteFault::Grow => busy = self.grow(site, machine),
            SiteFault::Disaster => busy = self.disaster(),
            SiteFault::StrayEntries => busy = self.stray_entries(),
        }
        // The next fault may begin in the middle of this one.
        let pause = self.chance.between(busy / 3, busy) + self.chance.exponential(600 * MS);
        self.after(pause, SiteEvent::NextFault);
    }

    /// Draws a fault, and prefers one that can have an effect on the present cluster.
    fn choose_fault(&mut self) -> SiteFault {
        let leader = self.leader().and_then(|machine| self.status(machine));
        let is_alone = leader.is_some_and(|status| status.sites.sites.len() == 1);
        let voters = leader.map_or(0, |status| status.members.iter().filter(|one| !one.learner).count());
        match *self.chance.pick(&self.enabled) {
            _ if is_alone && self.chance.one_in(2) => SiteFault::Return,
            _ if voters >= 3 && self.unsettled().is_none() && self.chance.one_in(4) => {
                SiteFault::StrayEntries
            }
            fault => fault,
        }
    }

    fn any_machine(&mut self, site: usize) -> usize {
        let machines = self.machines_at(site);
        *self.chance.pick(&machines)
    }

    fn other_site(&mut self, site: usize) -> usize {
        (site + self.chance.between(1, self.site_count as u64 - 1) as usize) % self.site_count
    }

    fn break_links(&mut self, delay: Time, fault: LinkFault, lasts: Time) {
        self.after(delay, SiteEvent::BreakLinks { fault, lasts });
    }

    fn slow_down(&mut self, site: usize, lasts: Time) {
        let delay = self.chance.between(50, 600) * MS;
        self.break_links(0, LinkFault::Slow { site, delay }, lasts);
    }

    fn outage(&mut self, delay: Time, site: usize, lasts: Time) {
        let kill = self.chance.one_in(3);
        self.after(delay, SiteEvent::PowerOff { site, kill, lasts });
    }

    /// Schedules a failover. Sometimes a second operator orders one at nearly the same time, at any site.
    fn order_failover(&mut self, delay: Time, coordinator: usize) {
        let (goes_above, dies) = (self.chance.one_in(2), self.chance.one_in(5));
        let command = FailoverCommand { coordinator, goes_above, dies, retries: 4 };
        self.after(delay, SiteEvent::Failover(command));
        if self.chance.one_in(3) {
            self.world.stats.count("site: two operators at once");
            let coordinator = self.chance.below(self.machines.len() as u64) as usize;
            let delay = delay + self.chance.exponential(100 * MS);
            self.after(delay, SiteEvent::Failover(FailoverCommand { coordinator, dies: false, ..command }));
        }
    }

    fn leading_site(&self) -> usize {
        self.leader().map_or(0, |machine| self.machines[machine].site)
    }

    /// Orders a switchover. Returns the duration of the fault.
    fn switchover(&mut self, coordinator: usize, lasts: Time) -> Time {
        let from = self.leading_site();
        let site = self.other_site(from);
        self.after(0, SiteEvent::Switchover { site });
        if !self.chance.one_in(3) {
            return 0;
        }
        let cut = self.chance.below(6 * self.distance + 30 * MS);
        self.break_links(cut, LinkFault::Cut { site }, lasts);
        self.order_failover(cut + SECOND, coordinator);
        self.reunite(cut + lasts, from, site)
    }

    /// Adds machines to a site. Returns the duration of the fault.
    fn grow(&mut self, site: usize, old: usize) -> Time {
        let room = MACHINES_MAX.saturating_sub(self.machines_at(site).len());
        self.machines.extend((0..room.min(2)).map(|_| SiteMachine::empty(site)));
        self.add_new_machines();
        if self.chance.one_in(3) {
            return 0;
        }
        let lasts = self.chance.between(1_500, 4_000) * MS;
        self.break_links(0, LinkFault::Isolated { machine: old }, lasts + SECOND);
        self.order_failover(lasts, old);
        lasts
    }

    /// Takes the leading site away, orders a failover, and reunites the sites. Returns the duration of all that.
    fn disaster(&mut self) -> Time {
        let lost = self.leading_site();
        let heir = self.other_site(lost);
        let begins = self.chance.between(100, 1_500) * MS;
        let ordered = begins + self.chance.between(300, 3_000) * MS;
        let ends = ordered + self.chance.between(300, 4_000) * MS;
        self.weaken(heir, begins, ends);
        if self.chance.one_in(2) {
            self.break_links(begins, LinkFault::Cut { site: lost }, ends - begins);
        } else {
            // The last writes and grants may not have left the site.
            let early = self.chance.below(begins);
            self.break_links(begins - early, LinkFault::OneWay { from: lost, to: heir }, early);
            self.outage(begins, lost, ends - begins);
        }
        let coordinator = self.any_machine(heir);
        self.order_failover(ordered, coordinator);
        self.reunite(ends, lost, heir)
    }

    /// Cuts the leading site off until the faults end, and lets another one take over.
    pub(super) fn split_sites(&mut self) {
        let old = self.leading_site();
        let new = self.other_site(old);
        self.break_links(0, LinkFault::Cut { site: old }, 5 * SECOND);
        let coordinator = self.any_machine(new);
        self.order_failover(500 * MS, coordinator);
    }

    /// Lets the members of a site differ in what they know when a disaster `begins`.
    fn weaken(&mut self, site: usize, begins: Time, ends: Time) {
        let (machines, one) = (self.machines_at(site), self.any_machine(site));
        match self.chance.below(6) {
            0 => self.slow_down(site, begins),
            1 => {
                let lasts = *self.chance.pick(&[begins, ends]);
                self.break_links(0, LinkFault::Isolated { machine: one }, lasts);
            }
            2 | 3 => {
                // The only member that follows is gone when it is needed.
                for machine in machines.into_iter().filter(|machine| *machine != one) {
                    self.break_links(0, LinkFault::Isolated { machine }, begins);
                }
                self.break_links(begins, LinkFault::Isolated { machine: one }, ends - begins);
            }
            4 => {
                // The power fails while syncs are under way.
                let members = machines.into_iter().filter_map(|machine| self.machines[machine].member);
                let until = self.now() + begins;
                self.world.slow.extend(members.map(|member| (member, until)));
                self.after(begins, SiteEvent::PowerOff { site, kill: false, lasts: 100 * MS });
            }
            _ => {}
        }
    }

    /// Schedules the return of one of two sites that meet again. Returns the time by which it should be done.
    fn reunite(&mut self, meet: Time, old: usize, new: usize) -> Time {
        let at = meet + self.chance.between(200, 1_500) * MS;
        if self.chance.one_in(4) {
            // The operator prefers the old site's history.
            let coordinator = self.any_machine(old);
            self.order_failover(at, coordinator);
            self.after(at + 1_500 * MS, SiteEvent::Return { site: new });
        }
        (0..self.site_count).for_each(|site| self.after(at + 500 * MS, SiteEvent::Return { site }));
        at + 3 * SECOND
    }

    /// Cuts the leader off from its own site first, and then its site from the others. The next leader of that site
    /// never reaches them.
    fn stray_entries(&mut self) -> Time {
        let Some(machine) = self.leader() else { return 0 };
        let (lost, lasts) = (self.machines[machine].site, self.chance.between(3, 5) * SECOND);
        let (heir, cut) = (self.other_site(lost), self.chance.between(200, 700) * MS);
        self.break_links(0, LinkFault::CutAtHome { machine }, lasts);
        for other in self.machines_at(lost).into_iter().filter(|other| *other != machine) {
            self.break_links(0, LinkFault::CutAbroad { machine: other }, cut);
        }
        self.break_links(cut, LinkFault::Cut { site: lost }, lasts);
        let coordinator = self.any_machine(heir);
        self.order_failover(cut + SECOND, coordinator);
        self.reunite(cut + lasts, lost, heir)
    }

    /// Stops all members of a site until [`power_on`](Self::power_on).
    pub(super) fn power_off(&mut self, site: usize, kill: bool) -> Checked {
        self.is_off[site] = true;
        for (member, _) in self.members().into_iter().filter(|(_, at)| *at == site) {
            self.world.stop_process(member, kill)?;
            self.world.nodes.entry(member).and_modify(|node| node.is_off = true);
        }
        Ok(())
    }

    pub(super) fn power_on(&mut self, site: usize) {
        self.is_off[site] = false;
        for (member, _) in self.members().into_iter().filter(|(_, at)| *at == site) {
            self.world.nodes.entry(member).and_modify(|node| node.is_off = false);
            self.world.queue.after(self.chance.below(300 * MS), SimEvent::Start(member));
        }
    }
}
