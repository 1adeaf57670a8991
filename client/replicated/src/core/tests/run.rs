//! Simulated run: two replicas own a key alternately, and may learn that late; or three replicas vote. Clients send up to
//! three requests for the key, each more than once.
//!
//! After the faults comes a phase without faults, in which each plan is deployed in turn while a request is set aside. A
//! request that is still open after this phase would stay open for ever.

use super::actors::{ClientReplies, client, follow, run_all};
use super::called_service::{CallRoute, SHIMS, start_shim};
use super::check::{CheckHistory, check, check_end};
use super::deployment::{DeploymentHistory, DeploymentKind, requests_aside};
use super::events::RunEvents;
use super::operator;
use super::program::{self, ProgramProtocol};
use super::runtime::{Release, ReplicasModel, World, WorldHandle, new_engine};
use super::shop::{self, BANK, Flaw, Plan, PlanStyle, STOCK};
use crate::core::{CalledService, CopyHandling, ReplicaEngine, Voter};
use oarlock_steps::testing::{ActorId, LATE, RunStory, Scheduler, Simulation};
use rand::Rng;
use rand::seq::IndexedRandom;
use std::collections::BTreeMap;
use std::sync::Arc;

const CLIENT: ActorId = 0;
/// The replicas. Either two own the key alternately, or all three vote.
pub(super) const REPLICAS: [ActorId; 3] = [1, 2, 5];
/// The voter that may have a flaw.
const FLAWED: ActorId = REPLICAS[2];
pub(super) const OPERATOR: ActorId = 6;
const ACTORS: usize = 7;
pub(super) const KEY: &str = "k";
pub(super) const REQUESTS: [&str; 3] = ["a", "b", "c"];

/// Number of steps with faults. Voters get three times as many, here and below.
const STEPS: usize = 300;
/// Maximum number of steps without faults.
const STEPS_AFTER: usize = 6000;
/// Number of steps between two rollbacks after the faults, in which a request can be retried.
const STEPS_PER_ROLLBACK: usize = 100;
/// Number of steps after which clients send their requests again, when the faults are over.
const STEPS_PER_TIMEOUT: usize = 50;
/// Number of steps after the last reply, for voters.
const STEPS_TO_CATCH_UP: usize = 20;
/// Largest error of a wall clock: 30 hours.
pub(super) const CLOCK_ERROR_MICROS: i64 = 30 * 3600 * 1_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) route: CallRoute,
    pub(super) faults: Faults,
    pub(super) deployments: DeploymentKind,
    /// Set if the handlers are programs. Otherwise they are in Rust, and have transactions.
    pub(super) programs: Option<ProgramProtocol>,
    pub(super) is_interleaved: bool,
    pub(super) is_speculative: bool,
    /// Set if all replicas run all requests and vote. The last replica has this flaw.
    pub(super) votes: Option<Flaw>,
    /// True if requests with unknown calls wait until an operator enters the outcomes.
    pub(super) waits: bool,
    /// True if an operator ends requests with an error.
    pub(super) ends: bool,
    /// Number that is added to each seed, so that the search for a rare error begins where it was last found.
    pub(super) seed_offset: u64,
}

/// Faults of a run. Connections are refused in each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Faults {
    /// Crashes, lost and late messages, errors of proxies, jumps of clocks, and moves of the key.
    All,
    /// The key moves in an orderly way, so no outcome may be unknown.
    PlannedMoves,
}

impl Scenario {
    pub(super) fn replicas(&self) -> &'static [ActorId] {
        if self.votes.is_some() { &REPLICAS } else { &REPLICAS[..2] }
    }

    /// Returns the factor by which a request takes more steps than with owners.
    pub(super) fn slowness(&self) -> usize {
        if self.votes.is_some() { 3 } else { 1 }
    }
}

pub(super) struct ReplicasRun {
    pub(super) scheduler: Scheduler<ReplicasModel>,
    pub(super) scenario: Scenario,
    pub(super) replies: ClientReplies,
    pub(super) deployments: DeploymentHistory,
    pub(super) history: CheckHistory,
    /// Revision, epoch and planned move of which the actors know.
    announced: (u64, u64, bool),
    /// True if the replica with a flaw has stopped.
    pub(super) is_flaw_found: bool,
}

impl Simulation for ReplicasRun {
    type Scenario = Scenario;

    fn new(seed: u64, scenario: Scenario) -> Self {
        let seed = seed + scenario.seed_offset;
        let mut model = ReplicasModel::new(seed, REPLICAS[0], scenario.route);
        model.has_proxy_errors = scenario.faults == Faults::All && model.random.random();
        model.has_owners = scenario.votes.is_none();
        model.refusals = *[0.0, 0.2, 0.6].choose(&mut model.random).expect("three");
        let style = PlanStyle {
            has_transactions: scenario.programs.is_none(),
            // Voters call only through shims.
            has_second_backend: scenario.votes.is_none(),
            names_earlier_steps: scenario.programs == Some(ProgramProtocol::First),
        };
        let plan = Plan::generate(&mut model.random, style);
        model.deployed = REPLICAS.map(|replica| (replica, Release::from([(1, plan.clone())]))).into();

        let world = WorldHandle::new(model);
        let mut run = Self {
            scheduler: Scheduler::new(seed, world.clone(), ACTORS, describe),
            scenario,
            replies: Arc::default(),
            deployments: DeploymentHistory::new(plan),
            history: CheckHistory::default(),
            announced: (0, 0, false),
            is_flaw_found: false,
        };
        run.scheduler.yield_when_idle();
        if scenario.votes == Some(Flaw::Response) {
            run.scheduler.favour(FLAWED);
        }

        SHIMS.into_iter().for_each(|shim| start_shim(&world, shim));
        scenario.replicas().iter().for_each(|replica| run.restart(*replica));

        // Most errors need one or two requests, and short runs try more situations in the same time.
        let most = if scenario.votes.is_some() { 2 } else { REQUESTS.len() };
        for id in REQUESTS.into_iter().take(run.scheduler.random.random_range(1..=most)) {
            run.scheduler.begin(CLIENT, client(world.clone(), run.replies.clone(), scenario.replicas(), id));
        }
        // Voters must agree even if an operator enters an outcome that some of them have taken as unknown.
        if scenario.waits || scenario.votes.is_some() {
            run.scheduler.begin(OPERATOR, operator::settle(world));
        }
        run
    }

    fn run(&mut self) -> Result<(), String> {
        let slowness = self.scenario.slowness();
        let mut events = RunEvents::draw(&mut self.scheduler.random, self.scenario);
        for _ in 0..STEPS * slowness {
            if self.is_over() {
                return self.finish();
            }
            events.cause_next(self);
            self.step(self.scenario.faults == Faults::All)?;
        }

        {
            let model = &mut self.scheduler.world.lock().model;
            (model.has_proxy_errors, model.refusals) = (false, 0.0);
        }
        for step in 0..STEPS_AFTER * slowness {
            if self.is_over() {
                return self.finish();
            }
            // Voters need a release that a majority has.
            let is_split = step == 0 && self.scenario.votes.is_some();
            if step % (STEPS_PER_ROLLBACK * slowness) == 0
                && self.scenario.deployments != DeploymentKind::None
                && (is_split
                    || self.has_halted_voter()
                    || !requests_aside(&self.scheduler.world.lock()).is_empty())
            {
                self.roll_back();
            }
            if step % (STEPS_PER_TIMEOUT * slowness) == 0 {
                self.time_out_clients();
            }
            self.step(false)?;
        }
        Err("stuck: a client never gets a reply".to_owned())
    }

    fn story(&mut self) -> &mut RunStory {
        &mut self.scheduler.story
    }
}

impl Drop for ReplicasRun {
    fn drop(&mut self) {
        // The engines, the shims and pending effects refer to the world, which refers to them.
        self.scheduler.clear();
        let mut world = self.scheduler.world.lock();
        let processes = (std::mem::take(&mut world.model.engines), std::mem::take(&mut world.model.shims));
        drop(world);
        drop(processes);
    }
}

fn describe(world: &World) -> String {
    let model = &world.model;
    let report = model.reports.last().map(String::as_str).unwrap_or_default();
    let revision = world.oarlock.revision();
    format!("revision {revision}, {} executions, last report: {report:?}", model.bank.executions.len())
}

impl ReplicasRun {
    fn step(&mut self, has_faults: bool) -> Result<(), String> {
        self.announce_changes();
        self.scheduler.step(has_faults);
        check(self)?;
        if self.scenario.votes.is_none() {
            return Ok(());
        }

        for replica in REPLICAS {
            let Some(why) = self.halted(replica) else { continue };
            if replica == FLAWED && self.scenario.votes != Some(Flaw::None) {
                self.is_flaw_found = true;
            } else if self.scenario.deployments != DeploymentKind::Careless {
                // Other code under the same version cannot be told from a flaw.
                return Err(format!("stops: {why}"));
            }
        }
        Ok(())
    }

    /// Ends a run whose clients have their replies. A voter that is behind gets the time to compare its result.
    fn finish(&mut self) -> Result<(), String> {
        if self.scenario.votes.is_some() {
            for replica in REPLICAS {
                self.scheduler.stall(replica, 0);
            }
            for _ in 0..STEPS_TO_CATCH_UP {
                self.step(false)?;
            }
        }
        check_end(self)
    }

    /// Wakes the actors that wait for a change of the keys or of the pool.
    fn announce_changes(&mut self) {
        let world = self.scheduler.world.lock();
        let now = (world.oarlock.revision(), world.oarlock.shard_epoch, world.model.is_moving);
        if std::mem::replace(&mut self.announced, now) != now {
            world.model.changes.send_replace(());
            drop(world);
            self.scheduler.poll();
        }
    }

    /// Makes all clients that wait for a reply send their requests again.
    pub(super) fn time_out_clients(&mut self) {
        self.scheduler.world.lock().model.client_timeouts.send_replace(());
        self.scheduler.poll();
    }

    fn is_over(&self) -> bool {
        !self.scheduler.is_running(CLIENT) && !self.scheduler.world.lock().has_late_effects()
    }

    fn halted(&self, replica: ActorId) -> Option<String> {
        self.scheduler.world.lock().model.engines.get(&replica)?.halted.borrow().clone()
    }

    fn has_halted_voter(&self) -> bool {
        REPLICAS[..2].iter().any(|replica| self.halted(*replica).is_some())
    }

    /// Suspends an actor, for up to the time that the others need for a request.
    pub(super) fn stall(&mut self, actor: ActorId) {
        let steps = self.scheduler.random.random_range(10..80) * self.scenario.slowness();
        self.scheduler.stall(actor, steps);
    }

    /// Kills a replica if it runs, and starts it with the release that is deployed for it.
    pub(super) fn restart(&mut self, replica: ActorId) {
        self.scheduler.kill(replica);
        // The successor must cope with writes that the dead process has sent.
        if self.scheduler.world.lock().has_late_effects() && self.scheduler.random.random() {
            self.stall(LATE);
        }

        self.deployments.replaced.remove(&replica);
        let world = self.scheduler.world.clone();
        let engine = Arc::new(self.engine(replica));
        let before = world.lock().model.engines.insert(replica, engine.clone());
        drop(before);

        if self.scenario.votes.is_some() {
            self.scheduler.begin(replica, run_all(world, engine));
        } else {
            self.scheduler.begin(replica, follow(world, engine, replica));
        }
    }

    fn engine(&self, replica: ActorId) -> ReplicaEngine {
        let Scenario { route, programs, is_interleaved, is_speculative, votes, waits, .. } = self.scenario;
        let world = &self.scheduler.world;
        let flaw = votes.filter(|_| replica == FLAWED).unwrap_or_default();
        let release = world.lock().model.deployed[&replica].clone();
        let versions = release.into_iter().map(|(version, plan)| match programs {
            Some(protocol) => (version, program::handler(world, replica, version, protocol)),
            None => (version, shop::handler(world, replica, plan, flaw)),
        });
        let copies = match route {
            CallRoute::Repeat | CallRoute::Once | CallRoute::ShimMissing => CopyHandling::Shim,
            CallRoute::Plain => CopyHandling::Anew,
            CallRoute::Recognised => CopyHandling::Recognised,
        };
        ReplicaEngine {
            handlers: BTreeMap::from([("buy".to_owned(), versions.collect())]),
            backends: BTreeMap::from([
                (BANK.to_owned(), CalledService { copies, waits }),
                (STOCK.to_owned(), CalledService { copies: CopyHandling::Recognised, waits }),
            ]),
            is_interleaved,
            is_speculative,
            voter: votes.map(|_| Voter { replica: replica.to_string(), of: REPLICAS.len() }),
            ..new_engine(world, replica, flaw)
        }
    }
}
