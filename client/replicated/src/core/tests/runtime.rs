//! Runtime of a simulated replica. Calls of other services are effects that the scheduler executes.

use super::bank::BankModel;
use super::called_service::{self, CallRoute, ShimsModel};
use super::events::RaceWindow;
use super::run::KEY;
use super::shop::{Flaw, Plan};
use crate::call::CallId;
use crate::core::ReplicaEngine;
use crate::core::age::AgeClock;
use crate::core::runtime::{OutgoingCall, ReplicaRuntime, SendOutcome};
use crate::records::ServiceKeys;
use async_trait::async_trait;
use futures::future::BoxFuture;
use oarlock_client::Error;
use oarlock_steps::testing::{self, ActorId, EffectKind, SimulatedEnvironment, SimulatedWorld};
use oarlock_steps::{
    Environment, KeyChange, KeySnapshot, KeySpan, KeyWrite, KeyWriteReply, micros, time_of_micros,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

pub(super) type World = SimulatedWorld<ReplicasModel>;
pub(super) type WorldHandle = testing::WorldHandle<ReplicasModel>;

/// Plans that a replica has, by version.
pub(super) type Release = BTreeMap<u32, Plan>;

/// State of the simulation: the replicas of a service, and the service that they call.
pub(super) struct ReplicasModel {
    /// True if one replica at a time owns the key, and false if replicas vote.
    pub(super) has_owners: bool,
    /// Replica that owns the key.
    pub(super) owner: ActorId,
    /// True if the owner is to hand the key over to the other replica.
    pub(super) is_moving: bool,
    pub(super) engines: BTreeMap<ActorId, Arc<ReplicaEngine>>,
    pub(super) deployed: BTreeMap<ActorId, Release>,
    /// Errors of the replicas' wall clocks, in microseconds.
    pub(super) clock_errors: BTreeMap<ActorId, i64>,
    pub(super) route: CallRoute,
    pub(super) bank: BankModel,
    pub(super) shims: ShimsModel,
    pub(super) has_proxy_errors: bool,
    /// Probability that a connection is refused.
    pub(super) refusals: f64,
    /// Record of the journal that a replica has written while it was not the owner.
    pub(super) deposed_write: Option<String>,
    /// Narrow window that a replica has entered in the last step.
    pub(super) window: Option<(RaceWindow, ActorId)>,
    pub(super) reports: Vec<String>,
    pub(super) random: StdRng,
    /// Signal that keys or the pool have changed.
    pub(super) changes: watch::Sender<()>,
    /// Signal that clients give up waiting, and send their requests again.
    pub(super) client_timeouts: watch::Sender<()>,
}

impl ReplicasModel {
    pub(super) fn new(seed: u64, owner: ActorId, route: CallRoute) -> Self {
        Self {
            has_owners: false,
            owner,
            is_moving: false,
            engines: BTreeMap::new(),
            deployed: BTreeMap::new(),
            clock_errors: BTreeMap::new(),
            route,
            bank: BankModel::default(),
            shims: ShimsModel::default(),
            has_proxy_errors: false,
            refusals: 0.0,
            deposed_write: None,
            window: None,
            reports: Vec::new(),
            // The scheduler's numbers follow from the seed itself.
            random: StdRng::seed_from_u64(!seed),
            changes: watch::Sender::default(),
            client_timeouts: watch::Sender::default(),
        }
    }
}

pub(super) fn keys() -> ServiceKeys {
    ServiceKeys::new("/s")
}

/// Waits until a condition on the keys or the pool holds. Unlike polling, that takes no steps of the run.
pub(super) async fn wait_until(world: &WorldHandle, condition: impl Fn(&World) -> bool) {
    let mut changes = world.lock().model.changes.subscribe();
    while !condition(&world.lock()) {
        changes.changed().await.expect("the world has the sender");
    }
}

/// Runtime and environment of one replica.
struct SimulatedRuntime {
    world: WorldHandle,
    oarlock: SimulatedEnvironment<ReplicasModel>,
    replica: ActorId,
    flaw: Flaw,
    started: SystemTime,
}

/// Returns a replica that has just started, without handlers and backends.
pub(super) fn new_engine(world: &WorldHandle, replica: ActorId, flaw: Flaw) -> ReplicaEngine {
    let oarlock = SimulatedEnvironment::new(world);
    let started = oarlock.now();
    let runtime = Arc::new(SimulatedRuntime { world: world.clone(), oarlock, replica, flaw, started });
    ReplicaEngine {
        environment: runtime.clone(),
        runtime,
        keys: keys(),
        name: "shop".to_owned(),
        handlers: BTreeMap::new(),
        backends: BTreeMap::new(),
        is_interleaved: false,
        is_speculative: true,
        voter: None,
        active: Mutex::default(),
        reply_age: AgeClock::default(),
        halted: watch::Sender::default(),
    }
}

#[async_trait]
impl Environment for SimulatedRuntime {
    fn now(&self) -> SystemTime {
        let now = micros(self.oarlock.now());
        let error = self.world.lock().model.clock_errors.get(&self.replica).copied();
        time_of_micros(now.saturating_add_signed(error.unwrap_or(0)))
    }

    async fn sleep_until(&self, _: SystemTime) {
        unreachable!("a replica only pauses, because its wall clock may jump")
    }

    async fn read(&self, spans: Vec<KeySpan>) -> Result<KeySnapshot, Error> {
        let is_state = spans == [KeySpan::one(keys().state(KEY))];
        let seen = self.oarlock.read(spans).await?;
        if is_state {
            self.world.lock().model.window = Some((RaceWindow::StateRead, self.replica));
        }
        Ok(seen)
    }

    async fn write(&self, write: KeyWrite) -> Result<KeyWriteReply, Error> {
        let replica = self.replica;
        let execute = move |world: &mut World| {
            let reply = world.oarlock.write(&write, 0)?;
            if reply.is_done() && world.model.has_owners && world.model.owner != replica {
                world.model.deposed_write = world.model.deposed_write.take().or(journal_record(&write));
            }
            Ok(reply)
        };
        let written = self.world.effect(EffectKind::Write, "writes keys", execute).await;
        written.unwrap_or_else(|| Err(Error::Unknown { message: "lost".to_owned() }))
    }
}

/// Returns the key of an attempt or an outcome that a transaction writes.
fn journal_record(write: &KeyWrite) -> Option<String> {
    write.then.iter().find_map(|change| match change {
        KeyChange::Put(key, _) if key.starts_with("/s/attempts/") || key.starts_with("/s/calls/") => {
            Some(key.clone())
        }
        _ => None,
    })
}

#[async_trait]
impl ReplicaRuntime for SimulatedRuntime {
    fn random(&self) -> u64 {
        self.world.lock().model.random.random()
    }

    fn uptime(&self) -> Duration {
        self.oarlock.now().duration_since(self.started).expect("the world's time never goes back")
    }

    async fn pause(&self, _: u32) {
        self.world.effect(EffectKind::Timer, "pauses", |_| ()).await;
    }

    async fn has_shim(&self, _: &str) -> Result<bool, String> {
        let look = |world: &mut World| world.model.route != CallRoute::ShimMissing;
        let found = self.world.effect(EffectKind::Read, "looks for a shim", look).await;
        found.ok_or_else(|| "lost".to_owned())
    }

    async fn call(&self, call: OutgoingCall) -> SendOutcome {
        match called_service::send(&self.world, self.replica, call).await {
            SendOutcome::Answered(mut response) if self.flaw == Flaw::Response => {
                response.body = "999".into();
                SendOutcome::Answered(response)
            }
            sent => sent,
        }
    }

    fn acknowledge(&self, backend: &str, call: CallId) {
        let route = CallRoute::of(&self.world.lock(), backend);
        if matches!(route, CallRoute::Once | CallRoute::Repeat) {
            self.world.send("acknowledges a call", move |world| called_service::acknowledge(world, call));
        }
    }

    fn spawn(&self, work: BoxFuture<'static, ()>) {
        self.world.spawn(work);
    }

    fn report(&self, what: String) {
        self.world.lock().model.reports.push(what);
    }
}
