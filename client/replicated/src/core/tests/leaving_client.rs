//! Simulated client that sends one request, and leaves at a random step. Nobody asks for the request again.

use super::called_service::CallRoute;
use super::run::KEY;
use super::runtime::{ReplicasModel, World, WorldHandle, keys, new_engine};
use super::shop::Flaw;
use crate::core::{HandlerFunction, ReplicaEngine, ServiceRequest};
use crate::records::SLOTS;
use futures::future::{AbortHandle, abortable};
use oarlock_client::pool::slot_of;
use oarlock_steps::KeySpan;
use oarlock_steps::testing::{ActorId, RunStory, Scheduler, Simulation};
use rand::Rng;
use std::collections::BTreeMap;
use std::sync::Arc;

const REPLICA: ActorId = 0;
/// Number of steps with faults, in one of which the client leaves, and number of steps after them.
const STEPS: usize = 3;
const STEPS_AFTER: usize = 50;

pub(super) struct LeavingClientRun {
    scheduler: Scheduler<ReplicasModel>,
    client: AbortHandle,
}

impl Simulation for LeavingClientRun {
    type Scenario = ();

    fn new(seed: u64, (): ()) -> Self {
        let world = WorldHandle::new(ReplicasModel::new(seed, REPLICA, CallRoute::Plain));
        let handler: HandlerFunction = Arc::new(|_, body| Box::pin(async { Ok(body) }));
        let handlers = BTreeMap::from([("echo".to_owned(), BTreeMap::from([(1, handler)]))]);
        let engine = Arc::new(ReplicaEngine { handlers, ..new_engine(&world, REPLICA, Flaw::None) });
        engine.assigned(slot_of(KEY, SLOTS), world.lock().oarlock.shard_epoch);

        let request =
            ServiceRequest { handler: "echo".into(), key: KEY.into(), id: "a".into(), body: "1".into() };
        let (asking, client) = abortable(async move { engine.ask(&request).await });
        let describe = |world: &World| format!("revision {}", world.oarlock.revision());
        let mut scheduler = Scheduler::new(seed, world, 1, describe);
        scheduler.begin(REPLICA, async move { drop(asking.await) });
        Self { scheduler, client }
    }

    fn run(&mut self) -> Result<(), String> {
        let leaving_step = self.scheduler.random.random_range(0..STEPS);
        for step in 0..STEPS + STEPS_AFTER {
            if step == leaving_step {
                self.client.abort();
                self.scheduler.poll();
            }
            self.scheduler.step(step < STEPS);
        }

        let reply = keys().reply(KEY, "a");
        let seen = self.scheduler.world.lock().oarlock.read(&[KeySpan::one(reply.clone())]);
        seen.get(&reply).map(drop).ok_or_else(|| "stuck: the request is never completed".to_owned())
    }

    fn story(&mut self) -> &mut RunStory {
        &mut self.scheduler.story
    }
}
