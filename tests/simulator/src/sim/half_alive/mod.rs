//! Runs with one long fault, in which idle clients are judged before the fault ends.
//!
//! Holders, waiters and watchers attach to the victims. An operator revokes, hands off, releases and writes through a
//! healthy member. Other runs strike all members alike, and then no member may send its clients away.
//!
//! | file | holds |
//! | --- | --- |
//! | `faults` | the kinds of faults, and what members may do under each |
//! | `setup` | the cluster, its clients and their locks before the fault |
//! | `client` | clients of the native API and of etcd's |
//! | `operator` | the changes that clients must learn of |

mod client;
mod faults;
mod operator;
mod setup;

use super::chance::Chance;
use super::queue::{MS, Queue, SECOND, Time};
use super::world::World;
use crate::checks::hears_in_time::{self, ChangeNotice};
use crate::checks::{Checked, Violation, clients_kept};
use bytes::Bytes;
use client::AttachedClient;
use faults::{FaultPlan, LastingFault};
use oarlock_node::shell::handle::MemberFreshness;
use oarlock_types::event::Keyspace;
use operator::OperatorAction;

/// Time between two steps of the clients.
const STEP: Time = 20 * MS;
/// Time within which a client must learn of a change: three seconds of the rule, the age of the mark, and a
/// reconnection.
const NOTICE_BOUND: Time = 5 * SECOND;
/// Time after the fault for which the run goes on at least, because members catch up at different speeds.
const AFTERMATH: Time = 4 * SECOND;
/// Time within which the cluster must do what the run waits for, while there is no fault.
const SETTLING: Time = 20 * SECOND;

/// A client that waits for the changes of one key, znode or lock.
#[derive(Debug)]
struct ChangeListener {
    name: &'static str,
    client: ListeningClient,
    keyspace: Keyspace,
    key: Bytes,
    /// The client's member may keep it without news until the fault ends.
    is_excused: bool,
    /// Revisions that the client has not learned of, each with the index of its notice.
    unheard: Vec<(u64, usize)>,
}

/// Index of a client among those of its protocol.
#[derive(Clone, Copy, Debug)]
enum ListeningClient {
    Attached(usize),
    ZooKeeper(usize),
}

/// An event of a run with a long fault.
#[derive(Debug)]
enum HalfAliveEvent {
    Operator(OperatorAction),
    /// The links between members are restored.
    LinksRestored,
    /// A member applies nothing until this time.
    Lag(u64, Time),
}

/// State of a run with a long fault, besides its world.
struct HalfAliveRun<'w> {
    world: &'w mut World,
    chance: Chance,
    plan: FaultPlan,
    events: Queue<HalfAliveEvent>,
    /// Members to which the clients attach first.
    victims: Vec<u64>,
    /// A voter that is no victim, unless all are.
    healthy: u64,
    clients: Vec<AttachedClient>,
    listeners: Vec<ChangeListener>,
    notices: Vec<ChangeNotice>,
    /// Number of the ledger's events that have their notices.
    noticed_events: usize,
    /// Indexes in the history of the operator's changes of locks.
    lock_changes: Vec<usize>,
    /// Time at which the fault ends.
    fault_end: Time,
}

/// Attaches clients to a new cluster, judges them during a long fault, and waits until all members have caught up.
pub(super) fn live(world: &mut World) -> Checked {
    let mut chance = world.chance.fork();
    let plan = FaultPlan::draw(&world.settings, &mut chance);
    let mut run = HalfAliveRun {
        world,
        chance,
        plan,
        events: Queue::default(),
        victims: Vec::new(),
        healthy: 0,
        clients: Vec::new(),
        listeners: Vec::new(),
        notices: Vec::new(),
        noticed_events: 0,
        lock_changes: Vec::new(),
        fault_end: 0,
    };
    run.live().map_err(|found| found.at(format_args!("{plan:?} on {:?}", run.victims)))
}

impl HalfAliveRun<'_> {
    fn live(&mut self) -> Checked {
        self.set_up()?;

        self.world.trace.note(format_args!("strike {:?} on {:?}", self.plan, self.victims));
        self.world.stats.count(&format!("long fault: {:?}", self.plan.fault));
        self.fault_end = self.now() + self.plan.lasts;
        self.strike()?;
        self.plan_changes();
        self.run_to(self.fault_end)?;
        self.judge_progress()?;
        self.judge_members(&self.world.nodes.keys().copied().collect::<Vec<_>>())?;

        self.world.trace.note(format_args!("heal"));
        self.end_fault();
        self.run_to(self.fault_end + AFTERMATH)?;
        self.wait_until("all members are current, and all clients know all changes", |run| {
            run.is_settled() && run.notices.iter().all(|notice| notice.heard.is_some())
        })?;

        // A victim that catches up is behind for a while, whatever it was before.
        let mut members: Vec<u64> = self.world.nodes.keys().copied().collect();
        members.retain(|member| self.plan.fault.is_shared() || !self.victims.contains(member));
        self.judge_members(&members)?;
        self.world.judge_histories()
    }

    fn now(&self) -> Time {
        self.world.queue.now()
    }

    fn run_to(&mut self, end: Time) -> Checked {
        while self.now() < end {
            self.step(end.min(self.now() + STEP))?;
        }
        Ok(())
    }

    fn wait_until(&mut self, what: &str, is_so: impl Fn(&Self) -> bool) -> Checked {
        let end = self.now() + SETTLING;
        while !is_so(self) {
            if self.now() > end {
                return Err(Violation::new("liveness", format!("it is not so that {what}")));
            }
            self.step(self.now() + STEP)?;
        }
        Ok(())
    }

    /// Runs the world up to a moment, lets the operator and the clients act, and judges the clients.
    fn step(&mut self, until: Time) -> Checked {
        self.world.run_until(until)?;
        self.world.trace.at(until);
        while self.events.next_at().is_some_and(|at| at <= until) {
            match self.events.take().expect("an event is due") {
                HalfAliveEvent::Operator(action) => self.operate(action),
                HalfAliveEvent::LinksRestored => self.restore_links(),
                HalfAliveEvent::Lag(member, end) => self.world.lag_until(member, end),
            }
        }
        for client in &mut self.clients {
            client.act(self.world);
        }

        self.add_notices();
        self.note_heard();
        clients_kept::check_sessions(&self.world.ledger.expiries)?;
        hears_in_time::check(&self.notices, NOTICE_BOUND, until)
    }

    /// Adds a notice for each new event of the log, and each client that it concerns.
    fn add_notices(&mut self) {
        let now = self.now();
        for event in &self.world.ledger.events[self.noticed_events..] {
            for listener in &mut self.listeners {
                if listener.keyspace == event.keyspace && listener.key == event.key {
                    let what = format!("{} at revision {}: {:?}", listener.name, event.revision, event.kind);
                    let since = if listener.is_excused { now.max(self.fault_end) } else { now };
                    listener.unheard.push((event.revision.get(), self.notices.len()));
                    self.notices.push(ChangeNotice { what, since, heard: None });
                }
            }
        }
        self.noticed_events = self.world.ledger.events.len();
    }

    /// Completes the notices of the changes that their clients have learned of.
    fn note_heard(&mut self) {
        let now = self.now();
        for listener in &mut self.listeners {
            let known = match listener.client {
                ListeningClient::Attached(index) => self.clients[index].through,
                ListeningClient::ZooKeeper(index) => self.world.zookeeper.known_by(index),
            };
            for (_, index) in listener.unheard.extract_if(.., |(revision, _)| *revision <= known) {
                let notice = &mut self.notices[index];
                notice.heard = Some(now);
                let seconds = now.saturating_sub(notice.since) / SECOND + 1;
                self.world.stats.count(&format!("idle client: heard of a change within {seconds} s"));
            }
        }
    }

    /// Checks that these members have not sent their clients away, unless the fault gave them a reason.
    fn judge_members(&self, members: &[u64]) -> Checked {
        for member in members {
            let allowed = self.plan.fault.allowed_freshness(self.victims.contains(member));
            if let (Some(allowed), Some(process)) = (allowed, self.world.process(*member)) {
                clients_kept::check_member(*member, &process.doors.changes, allowed)?;
            }
        }
        Ok(())
    }

    /// Checks that the healthy majority has carried out the operator's changes. Otherwise no client had anything to
    /// learn.
    fn judge_progress(&self) -> Checked {
        let mut changes = self.lock_changes.iter().map(|operation| &self.world.history[*operation]);
        match changes.find(|operation| operation.reply().is_none()) {
            Some(failed) if !self.plan.fault.is_shared() => {
                Err(Violation::new("liveness", format!("a healthy member has not carried out {failed:?}")))
            }
            _ => Ok(()),
        }
    }

    /// Returns true if all members are current, and have applied the whole log.
    fn is_settled(&self) -> bool {
        let last = self.world.ledger.last_applied();
        self.world.nodes.keys().all(|member| {
            self.world.freshness(*member) == Some(MemberFreshness::Current)
                && self.world.applied.get(member).is_some_and(|applied| *applied >= last)
        })
    }

    /// Returns true if the victims are the members of a following site.
    fn has_site(&self) -> bool {
        self.plan.fault == LastingFault::SiteCutOff
    }
}
