//! Deployments: new plans, rolled out to some replicas or to all, with or without a new version, and rolled back.

use super::program::ProgramProtocol;
use super::run::{KEY, REQUESTS, ReplicasRun};
use super::runtime::{Release, World, keys};
use super::shop::Plan;
use crate::core::job::call_id;
use crate::records::{HandlerMismatch, RequestRecord, read};
use oarlock_steps::testing::{ActorId, LATE};
use rand::Rng;
use rand::seq::IndexedRandom;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Maximum number of plans in one run.
const PLANS_MAX: usize = 6;

/// Kind of the deployments in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeploymentKind {
    None,
    /// Each new plan has a new version.
    Versioned,
    /// A new plan may replace one with the same version.
    Careless,
    /// Each new plan has a new version, and the run begins with release 0.5.0 of Oarlock.
    AfterUpgrade,
}

/// Deployments so far.
pub(super) struct DeploymentHistory {
    /// All plans with their versions, the newest last.
    plans: Vec<(u32, Plan)>,
    /// Replicas whose program was replaced since they have started.
    pub(super) replaced: BTreeSet<ActorId>,
    /// True if the journals were turned into those of release 0.5.0.
    pub(super) has_old_journals: bool,
    rollbacks: usize,
}

impl DeploymentHistory {
    pub(super) fn new(first: Plan) -> Self {
        Self { plans: vec![(1, first)], replaced: BTreeSet::new(), has_old_journals: false, rollbacks: 0 }
    }

    pub(super) fn plans(&self) -> impl Iterator<Item = &Plan> {
        self.plans.iter().map(|(_, plan)| plan)
    }

    /// Returns a release with only one plan. Repeated calls return all plans in turn, from the newest.
    pub(super) fn next_rollback(&mut self) -> Release {
        let index = self.plans.len() - 1 - self.rollbacks % self.plans.len();
        self.rollbacks += 1;
        Release::from([self.plans[index].clone()])
    }
}

impl ReplicasRun {
    /// Deploys a new or an earlier plan, on some replicas or on all.
    pub(super) fn deploy(&mut self) {
        let kind = self.scenario.deployments;
        if kind == DeploymentKind::AfterUpgrade && !self.deployments.has_old_journals {
            self.upgrade();
            // The same deployment may change the handler.
            if self.scheduler.random.random() {
                return;
            }
        }

        let random = &mut self.scheduler.random;
        let plans = &mut self.deployments.plans;
        if plans.len() < PLANS_MAX && random.random_bool(0.6) {
            let (version, newest) = plans.last().expect("there is a first plan");
            let keeps_version = kind == DeploymentKind::Careless && random.random();
            let base = if random.random_bool(0.7) { newest } else { &plans[0].1 };
            plans.push((version + u32::from(!keeps_version), base.changed(random)));
        }

        // The release may keep earlier versions beside its plan.
        let index =
            if random.random_bool(0.6) { plans.len() - 1 } else { random.random_range(0..plans.len()) };
        let first = if random.random_bool(0.3) { 0 } else { index };
        let release: Release = plans[first..=index].iter().cloned().collect();

        let replicas = self.scenario.replicas();
        let count =
            if random.random_bool(0.3) { replicas.len() } else { random.random_range(1..=replicas.len()) };
        let chosen: Vec<ActorId> = replicas.choose_multiple(random, count).copied().collect();
        // A replica that keeps its release may still be running a request when the others have ended it.
        for replica in replicas.iter().filter(|replica| !chosen.contains(replica)) {
            if self.scheduler.random.random() {
                self.stall(*replica);
            }
        }
        for replica in chosen {
            self.install(replica, release.clone());
        }
    }

    /// Deploys a version with a further step, while a replica is about to end a request without that step.
    pub(super) fn deploy_before_completion(&mut self, replica: ActorId) {
        let plans = &mut self.deployments.plans;
        if plans.len() == PLANS_MAX {
            return;
        }
        let (version, newest) = plans.last().expect("there is a first plan");
        let next = (version + 1, newest.extended(&mut self.scheduler.random));
        plans.push(next.clone());

        if self.scenario.votes.is_some() {
            // The voter casts its vote when the others have ended the request with the new version.
            for other in self.scenario.replicas().iter().filter(|other| **other != replica) {
                self.install(*other, Release::from([next.clone()]));
            }
            let steps = self.scheduler.random.random_range(100..600);
            self.scheduler.stall(replica, steps);
        } else {
            // The completion arrives while the new version makes its step.
            self.install(replica, Release::from([next]));
            let steps = self.scheduler.random.random_range(5..25);
            self.scheduler.stall(LATE, steps);
        }
    }

    /// Gives a replica a release. A program is replaced at its address if the replica's settings stay the same.
    fn install(&mut self, replica: ActorId, release: Release) {
        self.scheduler.tell(|| format!("replica {replica} gets {release:?}"));
        let versions: Vec<u32> = release.keys().copied().collect();
        let before = self.scheduler.world.lock().model.deployed.insert(replica, release);
        let has_same_settings = before.is_some_and(|before| before.keys().eq(&versions));

        let keeps_running = match self.scenario.programs {
            None => false,
            // The first protocol cannot notice programs that answer in turn.
            Some(ProgramProtocol::First) => has_same_settings && self.deployments.replaced.insert(replica),
            Some(ProgramProtocol::Second) => has_same_settings,
        };
        if !keeps_running {
            self.restart(replica);
        }
    }

    /// Restarts all replicas with the next plan in turn. One of the plans fits the journal of any request.
    pub(super) fn roll_back(&mut self) {
        let release = self.deployments.next_rollback();
        self.scheduler.tell(|| format!("all replicas get {release:?}"));
        for replica in self.scenario.replicas() {
            self.scheduler.world.lock().model.deployed.insert(*replica, release.clone());
            self.restart(*replica);
        }
    }

    /// Stops all replicas, and turns their records into those that release 0.5.0 would have left.
    fn upgrade(&mut self) {
        self.deployments.has_old_journals = true;
        self.scheduler.tell(|| "the journals become those of 0.5.0".to_owned());
        for replica in self.scenario.replicas() {
            self.scheduler.kill(*replica);
        }

        let is_interleaved = self.scenario.is_interleaved;
        let mut world = self.scheduler.world.lock();
        world.oarlock.shard_epoch += 1;
        for id in REQUESTS {
            downgrade(&mut world, id, is_interleaved);
        }
        drop(world);

        for replica in self.scenario.replicas() {
            self.restart(*replica);
        }
    }
}

/// Removes the records and fields of a request that release 0.5.0 does not write.
fn downgrade(world: &mut World, id: &str, is_interleaved: bool) {
    let keys = keys();
    let fields = |world: &World, key: &str| read::<Map<String, Value>>(&world.oarlock.get(key)?.value);
    let Some(mut request) = fields(world, &keys.request(KEY, id)) else { return };
    request.remove("records_steps");
    world.oarlock.put(&keys.request(KEY, id), Value::from(request).to_string());

    for step in 0.. {
        let call = call_id("shop", KEY, id, step);
        let Some(mut attempt) = fields(world, &keys.attempt(&call)) else { return };

        // An outcome was stored only when the next step began.
        if world.oarlock.get(&keys.attempt(&call_id("shop", KEY, id, step + 1))).is_none() {
            world.oarlock.delete(&keys.call(&call));
        }

        // An attempt was stored only for a call that cannot be repeated.
        if is_interleaved || attempt.contains_key("once") {
            attempt.remove("version");
            world.oarlock.put(&keys.attempt(&call), Value::from(attempt).to_string());
        } else {
            world.oarlock.delete(&keys.attempt(&call));
        }
    }
}

/// Returns the requests that are set aside, each with the reason.
pub(super) fn requests_aside(world: &World) -> Vec<(&'static str, HandlerMismatch)> {
    let aside = |id| read::<RequestRecord>(&world.oarlock.get(&keys().request(KEY, id))?.value)?.aside;
    REQUESTS.into_iter().filter_map(|id| Some((id, aside(id)?))).collect()
}
