//! Runs with two or three sites: links between them fail, whole sites lose power, and operators order switchovers,
//! failovers and returns at random moments.
//!
//! Members, disks, network and the faults of single members are those of the [`World`]. The decisions about sites are
//! the server's own functions, in [`oarlock_node::core::sites`]. This module replaces only the server's runtime, which
//! carries reports and orders between members.
//!
//! | file | holds |
//! | --- | --- |
//! | `ledger` | the record of what members apply and report, for the [checks](crate::checks::sites) |
//! | `client` | writers and lock holders |
//! | `links` | faults of links |
//! | `failover` | orders, and the reactions of members to each other's reports |
//! | `admission` | members that are added or returned |
//! | `faults` | the random schedule of faults and orders |
//! | `recovery` | the end of a run: the loss of a site, and the return of all sites to one timeline |
//! | `scenarios` | [directed schedules](super::scenarios) with two sites |

mod admission;
mod client;
mod failover;
mod faults;
mod ledger;
mod links;
mod recovery;
pub(super) mod scenarios;

pub use ledger::SiteLedger;

use super::chance::Chance;
use super::faults::Fault;
use super::queue::{MS, Queue, SECOND, Time};
use super::world::World;
use crate::checks::Checked;
use crate::checks::sites::{forward_only, one_trusted_holder};
use admission::MemberAdmission;
use client::{ClientResults, SiteClient};
use failover::FailoverCommand;
use faults::SiteFault;
use links::LinkFault;
use oarlock_node::core::request::{MemberRequest, MemberStatus};
use oarlock_node::core::sites::{FailoverOrder, SiteReport};

/// Faults of single members that runs with sites include. These runs have their own faults of links and clients, and
/// lose no disk.
pub(super) const MEMBER_FAULTS: [Fault; 16] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::PowerCutInWrite,
    Fault::Blackout,
    Fault::RestartStorm,
    Fault::SnapshotCrash,
    Fault::Freeze,
    Fault::FalseWord,
    Fault::Drop,
    Fault::Duplicate,
    Fault::Reorder,
    Fault::SlowSync,
    Fault::SyncFails,
    Fault::ClockJump,
    Fault::ClockSkew,
    Fault::MoveLeader,
];

/// Names of the sites, by index.
const SITE_NAMES: [&str; 3] = ["main", "b", "c"];
/// Time between two steps of the clients.
const CLIENT_STEP: Time = 5 * MS;
/// Time between two rounds in which members report their status.
const REPORT_STEP: Time = 100 * MS;
/// Number of the operator's client. Its links never fail, as the operator logs in at the machine.
const OPERATOR: u64 = 100;

/// A machine at a site. Its address stays while its members change.
#[derive(Debug)]
struct SiteMachine {
    site: usize,
    /// Id of the machine's member; `None` until the first one is added.
    member: Option<u64>,
    /// Time at which the machine got this member.
    admitted_at: Time,
    admission: Option<MemberAdmission>,
}

impl SiteMachine {
    fn empty(site: usize) -> Self {
        Self { site, member: None, admitted_at: 0, admission: None }
    }
}

/// An event of a run with sites. Sites and machines are named by their indexes.
#[derive(Debug)]
enum SiteEvent {
    Clients,
    Reports,
    NextFault,
    BreakLinks { fault: LinkFault, lasts: Time },
    LinksRestored,
    PowerOff { site: usize, kill: bool, lasts: Time },
    PowerOn { site: usize },
    Switchover { site: usize },
    Failover(FailoverCommand),
    OrderArrives { member: u64, order: FailoverOrder },
    Return { site: usize },
}

/// State of a run with sites, besides its world.
struct SiteRun<'w> {
    world: &'w mut World,
    chance: Chance,
    events: Queue<SiteEvent>,
    site_count: usize,
    /// Delay of a message between two sites.
    distance: Time,
    /// Longest timeout of a session, in milliseconds.
    session_timeout_ms: u64,
    /// Faults and orders that may happen.
    enabled: Vec<SiteFault>,
    machines: Vec<SiteMachine>,
    /// True for each site that has no power.
    is_off: [bool; SITE_NAMES.len()],
    /// Faults of links, each with its end.
    link_faults: Vec<(LinkFault, Time)>,
    clients: Vec<SiteClient>,
    results: ClientResults,
}

/// Adds sites to a new cluster, runs the phase with faults, and then the recovery.
pub(super) fn live(world: &mut World) -> Checked {
    let mut run = SiteRun::new(world);
    let lived = run.live();
    // A broken promise says more than the failed recovery that may follow from it.
    run.judge().and(lived)
}

impl<'w> SiteRun<'w> {
    fn new(world: &'w mut World) -> Self {
        let mut chance = world.chance.fork();
        let site_count = if chance.one_in(4) { 3 } else { 2 };
        let founder = |id: &u64| SiteMachine { member: Some(*id), ..SiteMachine::empty(0) };
        let mut machines: Vec<SiteMachine> = world.nodes.keys().map(founder).collect();
        for site in 1..site_count {
            let count = *chance.pick(&[1, 1, 2, 3, 3]);
            machines.extend((0..count).map(|_| SiteMachine::empty(site)));
        }
        let session_timeout_ms = chance.between(1_000, 2_500);
        let new_client = |number: u64| {
            let timeout_ms = chance.between(1_000, session_timeout_ms);
            let lock = (number >= site_count as u64).then_some((number / 6 % 2, timeout_ms));
            SiteClient::new(number, number as usize % site_count, lock, chance.fork())
        };
        let clients = (0..site_count as u64 + 5).map(new_client).collect();
        Self {
            world,
            events: Queue::default(),
            site_count,
            distance: *chance.pick(&[1, 10, 25, 50]) * MS,
            session_timeout_ms,
            enabled: SiteFault::draw(&mut chance),
            machines,
            is_off: [false; SITE_NAMES.len()],
            link_faults: Vec::new(),
            clients,
            results: ClientResults::default(),
            chance,
        }
    }

    fn live(&mut self) -> Checked {
        self.world.trace.note(format_args!("{:?} {:?} {} us", self.machines, self.enabled, self.distance));
        self.update_links();
        self.events.at(0, SiteEvent::Clients);
        self.events.at(0, SiteEvent::Reports);
        // Most runs wait for their sites, because there is little to find in a cluster without them.
        let patience = if self.chance.one_in(5) { 0 } else { 10 * SECOND };
        while self.now() < patience && self.unsettled().is_some() {
            self.add_new_machines();
            self.run_for(REPORT_STEP)?;
        }
        self.after(0, SiteEvent::NextFault);
        self.run_for(self.world.settings.length())?;
        if self.chance.one_in(3) {
            self.split_sites();
            self.run_for(2 * SECOND)?;
        }
        self.recover()
    }

    /// Checks everything that members and clients have seen.
    fn judge(&mut self) -> Checked {
        let ledger = self.world.site_ledger();
        ledger.judge()?;
        forward_only::check_tokens(&Vec::from_iter(self.results.tokens.iter().copied()))?;
        let allowed = one_trusted_holder::check(&ledger.tree, &self.results.holds)?;
        let begun = ledger.tree.failovers().count() as u64;
        self.world.stats.add("site: timelines begun", begun);
        self.world.stats.add("site client: two holders after --pause 0", allowed);
        Ok(())
    }

    fn now(&self) -> Time {
        self.world.queue.now()
    }

    fn after(&mut self, delay: Time, event: SiteEvent) {
        self.events.at(self.now() + delay, event);
    }

    /// Runs the events of the world and of the sites for some time.
    fn run_for(&mut self, duration: Time) -> Checked {
        let end = self.now() + duration;
        while let Some(at) = self.events.next_at().filter(|at| *at <= end) {
            self.world.run_until(at)?;
            self.world.trace.at(at);
            let Some(event) = self.events.take() else { break };
            self.run_event(event)?;
        }
        self.world.run_until(end)
    }

    fn run_event(&mut self, event: SiteEvent) -> Checked {
        if !matches!(event, SiteEvent::Clients | SiteEvent::Reports) {
            self.world.trace.note(format_args!("site event {event:?}"));
        }
        match event {
            SiteEvent::Clients => return self.step_clients(),
            SiteEvent::Reports => {
                self.after(REPORT_STEP, SiteEvent::Reports);
                self.exchange_reports()?;
                self.continue_admissions();
                self.members().into_iter().for_each(|(member, _)| self.world.ask_for_status(member));
            }
            SiteEvent::OrderArrives { member, order } => return self.take_order(member, order),
            SiteEvent::LinksRestored => self.update_links(),
            _ if self.world.healing => {}
            SiteEvent::NextFault => self.next_fault(),
            SiteEvent::BreakLinks { fault, lasts } => {
                self.link_faults.push((fault, self.now() + lasts));
                self.update_links();
                self.after(lasts, SiteEvent::LinksRestored);
            }
            SiteEvent::PowerOff { site, kill, lasts } => {
                self.after(lasts, SiteEvent::PowerOn { site });
                return self.power_off(site, kill);
            }
            SiteEvent::PowerOn { site } => self.power_on(site),
            SiteEvent::Switchover { site } => self.switch_over(site),
            SiteEvent::Failover(command) => self.fail_over_or_retry(command),
            SiteEvent::Return { site } => self.return_site(site),
        }
        Ok(())
    }

    fn step_clients(&mut self) -> Checked {
        self.after(CLIENT_STEP, SiteEvent::Clients);
        let mut members = self.members();
        if self.world.healing {
            // Random choices among the members of a lost site would delay the recovery without a bound.
            members.retain(|(_, site)| !self.is_off[*site]);
        }
        self.clients.iter_mut().try_for_each(|client| client.act(self.world, &members, &mut self.results))
    }

    /// Returns the member of each machine that has one, with its site.
    fn members(&self) -> Vec<(u64, usize)> {
        self.machines.iter().filter_map(|machine| Some((machine.member?, machine.site))).collect()
    }

    fn machines_at(&self, site: usize) -> Vec<usize> {
        (0..self.machines.len()).filter(|machine| self.machines[*machine].site == site).collect()
    }

    /// Returns the last status of a machine's member, if the member runs.
    fn status(&self, machine: usize) -> Option<&MemberStatus> {
        self.world.status_of(self.machines[machine].member?)
    }

    /// Returns the reports of the other machines that a machine knows of and can call, each with its machine.
    fn reports_for(&self, machine: usize) -> Vec<(usize, SiteReport)> {
        let Some(own) = self.status(machine) else { return Vec::new() };
        let known = || own.members.iter().chain(&own.sites.record.former_members);
        let is_known = |other: usize| known().any(|member| member.peer_urls == [Self::address(other)]);
        let others = (0..self.machines.len()).filter(|other| *other != machine && is_known(*other));
        let reached = others.filter(|other| self.can_call(machine, *other));
        reached.filter_map(|other| Some((other, SiteReport::of(self.status(other)?)))).collect()
    }

    /// Returns the peer URL of a machine.
    fn address(machine: usize) -> String {
        super::node::peer_url(machine as u64 + 1)
    }

    /// Sends a request of the operator to a machine's member. Returns its index in the history.
    fn ask(&mut self, machine: usize, request: MemberRequest) -> usize {
        let member = self.machines[machine].member.expect("only machines with a status are asked");
        let connection = self.world.connect(OPERATOR, member);
        self.world.ask_by_hand(connection, request)
    }
}
