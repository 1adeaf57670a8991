//! Scheduler of simulated processes: determines by a seed which process continues, and which effects fail.

use super::seeds::RunStory;
use super::world::{ActorId, EffectFate, EffectKind, LATE, PendingEffect, SimulatedWorld, WorldHandle};
use futures::future::BoxFuture;
use futures::task::{ArcWake, waker};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Context;

/// Probabilities of events in a run. Each run has its own, because some errors need many events of one kind and none of
/// the others.
struct RunChances {
    /// Probability that an actor gets another priority, for each step.
    priority: f64,
    /// Probability that an actor's timer ends before its other effects.
    timer: f64,
    /// Probabilities of a lost response, of a lost effect, and of a late write.
    faults: [f64; 3],
}

/// Scheduler of processes that act on a simulated world.
pub struct Scheduler<M> {
    /// The simulated world.
    pub world: WorldHandle<M>,
    /// Source of all randomness.
    pub random: StdRng,
    /// Processes in the order in which they began.
    processes: BTreeMap<u64, RunningProcess>,
    last_process: u64,
    /// Priority of each actor, and of late effects.
    priorities: Vec<u32>,
    /// Number of steps for which each actor, and late effects, still come after all others.
    stalls: Vec<usize>,
    /// Actor that goes first whenever it has something to do other than waiting.
    favoured: Option<ActorId>,
    /// True if an actor that only waits for timers gets another priority with each of them.
    yields_when_idle: bool,
    chances: RunChances,
    /// Log of the run.
    pub story: RunStory,
    /// Function that describes the world for the log.
    describe: fn(&SimulatedWorld<M>) -> String,
}

struct RunningProcess {
    actor: ActorId,
    work: BoxFuture<'static, ()>,
    is_woken: Arc<WakeFlag>,
}

/// Frozen processes, which keep all resources that they hold. Dropping this value ends them.
#[must_use = "dropping them ends them"]
pub struct FrozenProcesses {
    _processes: BTreeMap<u64, RunningProcess>,
}

struct WakeFlag(AtomicBool);

impl ArcWake for WakeFlag {
    fn wake_by_ref(flag: &Arc<Self>) {
        flag.0.store(true, Ordering::Relaxed);
    }
}

impl<M: Send + 'static> Scheduler<M> {
    /// Creates a scheduler for the actors from 0 to `actors`.
    pub fn new(
        seed: u64,
        world: WorldHandle<M>,
        actors: usize,
        describe: fn(&SimulatedWorld<M>) -> String,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let priorities = (0..=actors).map(|_| random.random()).collect();
        let chances = RunChances::draw(&mut random);
        Self {
            world,
            random,
            processes: BTreeMap::new(),
            last_process: 0,
            priorities,
            stalls: vec![0; actors + 1],
            favoured: None,
            yields_when_idle: false,
            chances,
            story: RunStory::default(),
            describe,
        }
    }

    /// Adds a line to the log, with the state of the world.
    pub fn tell(&mut self, what: impl FnOnce() -> String) {
        let (world, describe) = (&self.world, self.describe);
        self.story.tell(|| format!("{} -> {}", what(), describe(&world.lock())));
    }

    /// Starts a process, and polls it until it waits for an effect.
    pub fn begin(&mut self, actor: ActorId, process: impl Future<Output = ()> + Send + 'static) {
        self.add(actor, Box::pin(process));
        self.poll();
    }

    /// Makes an actor the fastest: its reads and writes go before those of all others. Its timers do not.
    pub fn favour(&mut self, actor: ActorId) {
        self.favoured = Some(actor);
    }

    /// Makes an actor the slowest for a number of steps, like a process that is suspended. The actor may be [`LATE`].
    pub fn stall(&mut self, actor: ActorId, steps: usize) {
        let index = actor.min(self.stalls.len() - 1);
        self.stalls[index] = steps;
    }

    /// Keeps actors that poll from using up the steps of a run: one that only waits for timers gets another priority with
    /// each of them.
    pub fn yield_when_idle(&mut self) {
        self.yields_when_idle = true;
    }

    /// Drops all processes and pending effects. Those that refer to the world would keep it alive after the run.
    pub fn clear(&mut self) {
        self.processes.clear();
        let mut world = self.world.lock();
        let pending = (std::mem::take(&mut world.effects), std::mem::take(&mut world.spawned));
        // Dropped outside of the lock, because processes may act on the world when they are dropped.
        drop(world);
        drop(pending);
    }

    /// Returns whether a process of this actor is running.
    pub fn is_running(&self, actor: ActorId) -> bool {
        self.processes.values().any(|process| process.actor == actor)
    }

    /// Kills all processes of an actor. Writes that they have sent may still happen.
    pub fn kill(&mut self, actor: ActorId) {
        drop(self.freeze(actor));
        let mut world = self.world.lock();
        world.effects.retain(|effect| effect.actor != actor || effect.kind == EffectKind::Write);
        for effect in world.effects.iter_mut().filter(|effect| effect.actor == actor) {
            effect.actor = LATE;
        }
        let spawned = std::mem::take(&mut world.spawned);
        let (dead, alive) = spawned.into_iter().partition(|(other, _)| *other == actor);
        world.spawned = alive;
        drop(world);
        // Dropped outside of the lock, because processes may act on the world when they are dropped.
        drop::<Vec<(ActorId, BoxFuture<'static, ()>)>>(dead);
    }

    /// Freezes all processes of an actor: they never continue, but are not dropped.
    pub fn freeze(&mut self, actor: ActorId) -> FrozenProcesses {
        let (frozen, others) =
            std::mem::take(&mut self.processes).into_iter().partition(|(_, process)| process.actor == actor);
        self.processes = others;
        FrozenProcesses { _processes: frozen }
    }

    /// Executes one effect, and polls the processes. With `has_faults`, the effect may be lost or late.
    pub fn step(&mut self, has_faults: bool) {
        if !has_faults || self.random.random_bool(self.chances.priority) {
            let actor = self.random.random_range(0..self.priorities.len());
            self.priorities[actor] = self.random.random();
        }
        for (priority, steps) in
            self.priorities.iter_mut().zip(&mut self.stalls).filter(|(_, steps)| **steps > 0)
        {
            *steps -= 1;
            *priority = if *steps > 0 { 0 } else { self.random.random() };
        }

        let mut world = self.world.lock();
        let is_favoured = |effect: &PendingEffect<M>| {
            Some(effect.actor) == self.favoured && effect.kind != EffectKind::Timer
        };
        let favoured = world.effects.iter().position(is_favoured);
        let next = favoured.or_else(|| self.chances.next_effect(&world, &self.priorities, &mut self.random));
        let Some(index) = next else { return };
        let effect = world.effects.remove(index);
        let (actor, kind, name) = (effect.actor, effect.kind, effect.name);
        if self.yields_when_idle && kind == EffectKind::Timer {
            let is_busy = |other: &PendingEffect<M>| other.actor == actor && other.kind != EffectKind::Timer;
            if !world.effects.iter().any(is_busy) {
                let index = actor.min(self.priorities.len() - 1);
                self.priorities[index] = self.random.random();
            }
        }

        let fate =
            if has_faults { self.chances.fate(&mut self.random, actor, kind) } else { EffectFate::Answered };
        (effect.carry_out)(&mut world, fate);
        drop(world);
        self.tell(|| match actor {
            LATE => format!("late: {name}: {fate:?}"),
            actor => format!("{actor} {name}: {fate:?}"),
        });
        self.poll();
    }

    fn add(&mut self, actor: ActorId, work: BoxFuture<'static, ()>) {
        let is_woken = Arc::new(WakeFlag(AtomicBool::new(true)));
        self.last_process += 1;
        self.processes.insert(self.last_process, RunningProcess { actor, work, is_woken });
    }

    /// Polls all processes until they wait for an effect. A test calls this after it has woken processes itself.
    pub fn poll(&mut self) {
        loop {
            let spawned = std::mem::take(&mut self.world.lock().spawned);
            spawned.into_iter().for_each(|(actor, work)| self.add(actor, work));
            let is_woken = |process: &RunningProcess| process.is_woken.0.swap(false, Ordering::Relaxed);
            let Some((number, process)) = self.processes.iter_mut().find(|(_, process)| is_woken(process))
            else {
                return;
            };
            self.world.lock().polled = process.actor;
            let waker = waker(process.is_woken.clone());
            if process.work.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                let number = *number;
                self.processes.remove(&number);
            }
        }
    }
}

impl RunChances {
    fn draw(random: &mut StdRng) -> Self {
        let mut one_of = |chances: [f64; 3]| *chances.choose(random).expect("three");
        Self {
            priority: one_of([0.03, 0.1, 0.3]),
            timer: one_of([0.02, 0.05, 0.2]),
            faults: [(); 3].map(|()| one_of([0.0, 0.03, 0.1])),
        }
    }

    /// Selects the next effect of the actor with the highest priority. Its timers usually come last.
    fn next_effect<M>(
        &self,
        world: &SimulatedWorld<M>,
        priorities: &[u32],
        random: &mut StdRng,
    ) -> Option<usize> {
        let priority = |actor: ActorId| priorities[actor.min(priorities.len() - 1)];
        let actor = world.effects.iter().map(|effect| effect.actor).max_by_key(|actor| priority(*actor))?;
        let (timers, others): (Vec<usize>, Vec<usize>) = (0..world.effects.len())
            .filter(|index| world.effects[*index].actor == actor)
            .partition(|index| world.effects[*index].kind == EffectKind::Timer);
        let is_timer = others.is_empty() || (!timers.is_empty() && random.random_bool(self.timer));
        let candidates = if is_timer { timers } else { others };
        candidates.choose(random).copied()
    }

    fn fate(&self, random: &mut StdRng, actor: ActorId, kind: EffectKind) -> EffectFate {
        let [answer_lost, lost, late] = self.faults;
        let drawn: f64 = random.random();
        if kind == EffectKind::Timer || drawn >= answer_lost + lost + late {
            EffectFate::Answered
        } else if drawn < answer_lost {
            EffectFate::AnswerLost
        } else if drawn < answer_lost + lost {
            EffectFate::Lost
        } else if kind == EffectKind::Write && actor != LATE {
            EffectFate::Late
        } else {
            EffectFate::Answered
        }
    }
}
