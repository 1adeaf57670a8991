//! Simulated days in which replicas remove old replies, while they crash and their wall clocks jump.

use super::called_service::CallRoute;
use super::run::CLOCK_ERROR_MICROS;
use super::runtime::{ReplicasModel, World, WorldHandle, keys, new_engine};
use super::shop::Flaw;
use oarlock_steps::testing::{ActorId, EffectKind, RunStory, Scheduler, Simulation};
use rand::Rng;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// Number of replicas. All of them sweep, as voters do.
const REPLICAS: usize = 2;
/// Time for which a client may repeat its request.
const DAY: Duration = Duration::from_hours(24);
/// Time that passes at most between two steps.
const TICK: Duration = Duration::from_mins(30);
/// Number of steps with faults, and maximum number of steps after them.
const STEPS: usize = 400;
const STEPS_AFTER: usize = 2000;

pub(super) struct SweepRun {
    scheduler: Scheduler<ReplicasModel>,
    /// True times at which the replies that still exist were stored, by their keys.
    replies: BTreeMap<String, SystemTime>,
}

impl Simulation for SweepRun {
    type Scenario = ();

    fn new(seed: u64, (): ()) -> Self {
        let world = WorldHandle::new(ReplicasModel::new(seed, 0, CallRoute::Plain));
        let describe = |world: &World| format!("{:?}", world.now);
        let mut run =
            Self { scheduler: Scheduler::new(seed, world, REPLICAS, describe), replies: BTreeMap::new() };
        (0..REPLICAS).for_each(|replica| run.restart(replica));
        run
    }

    fn run(&mut self) -> Result<(), String> {
        for step in 0..STEPS {
            self.event(step);
            self.step(true)?;
        }
        for _ in 0..STEPS_AFTER {
            if self.replies.is_empty() {
                return Ok(());
            }
            self.step(false)?;
        }
        Err(format!("kept: {:?} are never removed", self.replies.keys()))
    }

    fn story(&mut self) -> &mut RunStory {
        &mut self.scheduler.story
    }
}

impl SweepRun {
    fn restart(&mut self, replica: ActorId) {
        self.scheduler.kill(replica);
        let world = self.scheduler.world.clone();
        let engine = new_engine(&world, replica, Flaw::None);
        engine.assigned(0, 0);
        self.scheduler.begin(replica, async move {
            loop {
                engine.sweep().await;
                world.effect(EffectKind::Timer, "waits for the next round", |_| ()).await;
            }
        });
    }

    fn event(&mut self, step: usize) {
        let handle = self.scheduler.world.clone();
        let random = &mut self.scheduler.random;
        let replica = random.random_range(0..REPLICAS);
        match random.random_range(0..100) {
            0..2 => self.restart(replica),
            2..6 => {
                let error = random.random_range(-CLOCK_ERROR_MICROS..=CLOCK_ERROR_MICROS);
                handle.lock().model.clock_errors.insert(replica, error);
            }
            6..10 => {
                let mut world = handle.lock();
                let reply = keys().reply("k", &step.to_string());
                world.oarlock.put(&reply, "{}");
                self.replies.insert(reply, world.now);
            }
            _ => {}
        }
    }

    fn step(&mut self, has_faults: bool) -> Result<(), String> {
        let passed = TICK.mul_f64(self.scheduler.random.random());
        self.scheduler.world.lock().now += passed;
        self.scheduler.step(has_faults);

        let world = self.scheduler.world.lock();
        for (reply, stored) in self.replies.extract_if(.., |reply, _| world.oarlock.get(reply).is_none()) {
            let age = world.now.duration_since(stored).expect("the world's time never goes back");
            if age < DAY {
                return Err(format!("early: {reply} is removed after {age:?}"));
            }
        }
        Ok(())
    }
}
