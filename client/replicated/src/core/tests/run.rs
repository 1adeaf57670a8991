//! Simulated run: two replicas own a key alternately, and may learn that late; or three replicas vote. Clients send three
//! requests for the key, each more than once.
//!
//! After the faults comes a phase without faults, in which each plan is deployed in turn while a request is set aside. A
//! request that is still open after this phase would stay open for ever.

use super::called_service::{CallRoute, SHIMS, start_shim};
use super::check::{CheckHistory, check, check_end};
use super::deployment::{DeploymentHistory, DeploymentKind, has_request_aside};
use super::operator;
use super::program::{self, ProgramProtocol};
use super::runtime::{Release, ReplicasModel, World, WorldHandle, keys, new_engine};
use super::shop::{self, Flaw, Plan, PlanStyle};
use crate::core::engine::ServiceRequest;
use crate::core::{CalledService, CopyHandling, ReplicaEngine, Voter};
use crate::no_reply::NoReply;
use crate::records::{HandlerReply, SLOTS};
use futures::channel::oneshot;
use oarlock_client::pool::slot_of;
use oarlock_steps::testing::{ActorId, EffectKind, RunStory, Scheduler, Simulation};
use rand::Rng;
use rand::seq::IndexedRandom;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

const CLIENT: ActorId = 0;
/// The replicas. Either two own the key alternately, or all three vote.
const REPLICAS: [ActorId; 3] = [1, 2, 5];
/// The voter that may have a flaw.
const FLAWED: ActorId = REPLICAS[2];
const OPERATOR: ActorId = 6;
const ACTORS: usize = 7;
pub(super) const KEY: &str = "k";
pub(super) const REQUESTS: [&str; 3] = ["a", "b", "c"];

/// Number of steps with faults for owners. Voters get three times as many.
const STEPS: usize = 500;
/// Maximum number of steps without faults.
const STEPS_AFTER: usize = 40_000;
/// Number of steps between two rollbacks after the faults, in which a request can end.
const STEPS_PER_ROLLBACK: usize = 1000;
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
}

/// Replies that clients have got, by request.
type ClientReplies = Arc<Mutex<Vec<(&'static str, HandlerReply)>>>;

pub(super) struct ReplicasRun {
    pub(super) scheduler: Scheduler<ReplicasModel>,
    pub(super) scenario: Scenario,
    pub(super) replies: ClientReplies,
    pub(super) deployments: DeploymentHistory,
    pub(super) history: CheckHistory,
    /// True if the replica with a flaw has stopped.
    pub(super) is_flaw_found: bool,
}

impl Simulation for ReplicasRun {
    type Scenario = Scenario;

    fn new(seed: u64, scenario: Scenario) -> Self {
        let mut model = ReplicasModel::new(seed, REPLICAS[0], scenario.route);
        model.has_proxy_errors = scenario.faults == Faults::All && model.random.random();
        model.refusals = *[0.0, 0.2, 0.6].choose(&mut model.random).expect("three");
        let style = PlanStyle {
            has_transactions: scenario.programs.is_none(),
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
            is_flaw_found: false,
        };
        if scenario.votes == Some(Flaw::Response) {
            run.scheduler.favour(FLAWED);
        }

        SHIMS.into_iter().for_each(|shim| start_shim(&world, shim));
        scenario.replicas().iter().for_each(|replica| run.restart(*replica));
        for id in REQUESTS {
            run.scheduler.begin(CLIENT, client(world.clone(), run.replies.clone(), scenario.replicas(), id));
        }
        // Voters must agree even if an operator enters an outcome that some of them have taken as unknown.
        if scenario.waits || scenario.votes.is_some() {
            run.scheduler.begin(OPERATOR, operator::settle(world));
        }
        run
    }

    fn run(&mut self) -> Result<(), String> {
        let steps = if self.scenario.votes.is_some() { 3 * STEPS } else { STEPS };
        for _ in 0..steps {
            if self.is_over() {
                return check_end(self);
            }
            self.event();
            self.step(self.scenario.faults == Faults::All)?;
        }

        {
            let model = &mut self.scheduler.world.lock().model;
            (model.has_proxy_errors, model.refusals) = (false, 0.0);
        }
        for step in 0..STEPS_AFTER {
            if self.is_over() {
                return check_end(self);
            }
            // Voters need a release that a majority has.
            let is_split = step == 0 && self.scenario.votes.is_some();
            if step % STEPS_PER_ROLLBACK == 0
                && self.scenario.deployments != DeploymentKind::None
                && (is_split || self.has_halted_voter() || has_request_aside(&self.scheduler.world.lock()))
            {
                self.roll_back();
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

    fn is_over(&self) -> bool {
        !self.scheduler.is_running(CLIENT) && !self.scheduler.world.lock().has_late_effects()
    }

    fn halted(&self, replica: ActorId) -> Option<String> {
        self.scheduler.world.lock().model.engines.get(&replica)?.halted.borrow().clone()
    }

    fn has_halted_voter(&self) -> bool {
        REPLICAS[..2].iter().any(|replica| self.halted(*replica).is_some())
    }

    /// Kills a replica if it runs, and starts it with the release that is deployed for it.
    pub(super) fn restart(&mut self, replica: ActorId) {
        self.scheduler.kill(replica);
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
            None => (version, shop::handler(world, plan, flaw)),
        });
        let copies = match route {
            CallRoute::Repeat | CallRoute::Once | CallRoute::ShimMissing => CopyHandling::Shim,
            CallRoute::Plain => CopyHandling::Anew,
            CallRoute::Recognised => CopyHandling::Recognised,
        };
        ReplicaEngine {
            handlers: BTreeMap::from([("buy".to_owned(), versions.collect())]),
            backends: BTreeMap::from([("bank".to_owned(), CalledService { copies, waits })]),
            is_interleaved,
            is_speculative,
            voter: votes.map(|_| Voter { replica: replica.to_string(), of: REPLICAS.len() }),
            ..new_engine(world, replica, flaw)
        }
    }

    fn event(&mut self) {
        let handle = self.scheduler.world.clone();
        let random = &mut self.scheduler.random;
        let replica = *self.scenario.replicas().choose(random).expect("some");
        // Voters need more steps for a request, so events are rarer.
        let event = random.random_range(0..if self.scenario.votes.is_some() { 3000 } else { 1000 });
        match event {
            0..30 if self.scenario.faults == Faults::PlannedMoves => handle.lock().model.is_moving = true,
            _ if self.scenario.faults == Faults::PlannedMoves => {}
            0..10 => {
                self.scheduler.tell(|| format!("replica {replica} crashes"));
                self.restart(replica);
            }
            10..18 => {
                let shim = *SHIMS.choose(random).expect("two");
                self.scheduler.tell(|| format!("shim {shim} crashes"));
                self.scheduler.kill(shim);
                start_shim(&handle, shim);
            }
            18..26 => {
                move_key(&mut handle.lock(), replica);
                self.scheduler.tell(|| format!("replica {replica} owns the key"));
            }
            26..30 => handle.lock().model.is_moving = true,
            30..34 => {
                // Another writer stores the same state again. Handlers that are running on the state must start again.
                let mut world = handle.lock();
                if let Some(value) = world.oarlock.get(&keys().state(KEY)).map(|record| record.value.clone())
                {
                    world.oarlock.put(&keys().state(KEY), value);
                }
            }
            34..50 => {
                let error = random.random_range(-CLOCK_ERROR_MICROS..=CLOCK_ERROR_MICROS);
                handle.lock().model.clock_errors.insert(replica, error);
            }
            50..56 if self.scenario.ends => {
                let id = *REQUESTS.choose(random).expect("three");
                self.scheduler.tell(|| format!("an operator ends {id}"));
                self.scheduler.begin(OPERATOR, operator::end(handle, id));
            }
            56..70 if self.scenario.deployments != DeploymentKind::None => self.deploy(),
            // For a journal of release 0.5.0, a retry is the operator's promise that no step is missing.
            70..76 if self.scenario.deployments != DeploymentKind::AfterUpgrade => {
                self.scheduler.begin(OPERATOR, operator::retry(handle));
            }
            _ => {}
        }
    }
}

fn move_key(world: &mut World, owner: ActorId) {
    world.oarlock.shard_epoch += 1;
    (world.model.owner, world.model.is_moving) = (owner, false);
}

/// Runs the requests of a key while this replica owns it, and hands the key over when that is planned.
async fn follow(world: WorldHandle, engine: Arc<ReplicaEngine>, replica: ActorId) {
    let slot = slot_of(KEY, SLOTS);
    let mut known = 0;
    loop {
        world.effect(EffectKind::Timer, "waits for its turn", |_| ()).await;
        let look = |world: &mut World| (world.model.owner, world.oarlock.shard_epoch, world.model.is_moving);
        let Some((owner, epoch, is_moving)) = world.effect(EffectKind::Read, "looks at the pool", look).await
        else {
            continue;
        };

        if epoch != known {
            known = epoch;
            engine.lost(slot);
            if owner == replica {
                engine.assigned(slot, epoch);
                engine.adopt(&[slot]).await;
            }
        } else if owner == replica && is_moving {
            engine.close(slot);
            engine.wait_for_calls(slot).await;
            let is_released = engine.lost_if_closed(slot);

            let mut world = world.lock();
            if is_released && world.oarlock.shard_epoch == epoch {
                move_key(&mut world, REPLICAS[0] + REPLICAS[1] - replica);
            }
        }
    }
}

/// Announces the voter's versions, and then looks for requests from time to time, and runs all of them.
async fn run_all(world: WorldHandle, engine: Arc<ReplicaEngine>) {
    // Until then, the other voters see the announcement of this replica's previous start.
    world.effect(EffectKind::Timer, "opens a session", |_| ()).await;
    let (key, versions) = engine.announcement().expect("it votes");
    world.lock().oarlock.put(&key, versions);

    let slot = slot_of(KEY, SLOTS);
    engine.assigned(slot, 0);
    while engine.halted.borrow().is_none() {
        engine.adopt(&[slot]).await;
        world.effect(EffectKind::Timer, "waits for requests", |_| ()).await;
    }
}

/// Simulates a client: sends a request until there is a reply, sends it again, and acknowledges the reply although late
/// copies of the request are still on their way.
async fn client(world: WorldHandle, replies: ClientReplies, replicas: &'static [ActorId], id: &'static str) {
    let mut count = 0;
    for attempt in 0.. {
        let asked =
            ServiceRequest { handler: "buy".into(), key: KEY.into(), id: id.into(), body: format!("{id:?}") };
        let (answer, mut answered) = oneshot::channel();
        let sent = world.effect(EffectKind::Write, "a request arrives", move |world| {
            let replica = replicas[attempt % replicas.len()];
            let engine = world.model.engines[&replica].clone();
            let ask = async move {
                // The client may not wait any more.
                drop(answer.send(engine.ask(&asked).await));
            };
            world.spawn(replica, ask);
        });
        sent.await;
        for _ in 0..30 {
            world.effect(EffectKind::Timer, "waits for a reply", |_| ()).await;
            match answered.try_recv() {
                Ok(None) => {}
                Ok(Some(Ok(reply))) => {
                    replies.lock().expect("one thread").push((id, reply));
                    count += 1;
                    break;
                }
                // The client's own acknowledgement was executed, but the response was lost.
                Ok(Some(Err(NoReply::Acknowledged))) if count == 2 => return,
                Ok(Some(Err(_))) | Err(_) => break,
            }
        }
        if count == 2 {
            let engine = world.lock().model.engines[&replicas[attempt % replicas.len()]].clone();
            if engine.acknowledge(KEY, id).await.is_ok() {
                return;
            }
        }
    }
}
