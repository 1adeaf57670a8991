//! Events between the steps of a run: crashes, moves, deployments and commands of an operator.
//!
//! Each run has only some kinds of events, because some errors need many of one kind and none of the others. Events are
//! most likely when something has just happened that a successor must know of.

use super::actors::move_key;
use super::called_service::{CallRoute, SHIMS, start_shim};
use super::deployment::DeploymentKind;
use super::operator;
use super::run::{CLOCK_ERROR_MICROS, Faults, KEY, OPERATOR, REQUESTS, ReplicasRun, Scenario};
use super::runtime::keys;
use oarlock_steps::testing::LATE;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

#[derive(Clone, Copy, Debug)]
enum RunEvent {
    ReplicaCrash,
    /// A replica, a shim or the writes of dead processes get no turn for a while.
    Stall,
    ShimCrash,
    /// The key moves, and its owner is not asked.
    Takeover,
    PlannedMove,
    /// Another writer stores the same state again. Handlers that are running on the state must start again.
    StateRewrite,
    ClockJump,
    ClientTimeout,
    Deployment,
    End,
    Retry,
}

/// Situation that lasts for one step, so that random events would hardly ever meet it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RaceWindow {
    /// A lane has read the state, and not yet its first request.
    StateRead,
    /// A handler has returned, and its result is not in the log.
    HandlerReturned,
}

/// Source of the events of one run.
pub(super) struct RunEvents {
    /// Kinds to choose from. A kind that is listed twice is twice as likely.
    kinds: Vec<RunEvent>,
    /// Probability of an event after any step.
    chance: f64,
    /// Probability of an event after a business effect, a stored outcome, or a report of a failure.
    critical_chance: f64,
    /// Sum of the numbers of those three, before the last step.
    critical_count: usize,
    /// Window that this run aims at.
    window: Option<RaceWindow>,
}

impl RunEvents {
    pub(super) fn draw(random: &mut StdRng, scenario: Scenario) -> Self {
        let mut kinds = vec![RunEvent::ClientTimeout];
        if scenario.faults == Faults::PlannedMoves {
            kinds.extend([RunEvent::PlannedMove; 3]);
        } else {
            let mut possible = vec![
                RunEvent::ReplicaCrash,
                RunEvent::ShimCrash,
                RunEvent::StateRewrite,
                RunEvent::ClockJump,
            ];
            if scenario.votes.is_none() {
                possible.extend([RunEvent::Takeover, RunEvent::PlannedMove]);
            }
            // For a journal of release 0.5.0, a retry is the operator's promise that no step is missing.
            if matches!(scenario.deployments, DeploymentKind::Versioned | DeploymentKind::Careless) {
                possible.push(RunEvent::Retry);
            }
            for kind in possible {
                kinds.extend(vec![kind; *[0, 0, 1, 3].choose(random).expect("four")]);
            }
        }

        let stalls = if scenario.votes.is_some() { [0, 4, 12] } else { [0, 1, 3] };
        kinds.extend(vec![RunEvent::Stall; *stalls.choose(random).expect("three")]);
        if scenario.deployments != DeploymentKind::None {
            kinds.extend([RunEvent::Deployment; 5]);
        }
        // Only with this route does a call depend on a duration.
        if scenario.route == CallRoute::Recognised && scenario.deployments == DeploymentKind::None {
            kinds.extend([RunEvent::ClockJump; 8]);
        }
        if scenario.ends {
            kinds.push(RunEvent::End);
        }

        // Voters need more steps for a request, so events are rarer.
        let chances = if scenario.votes.is_some() { [0.01, 0.02, 0.04] } else { [0.02, 0.05, 0.12] };
        let chance = *chances.choose(random).expect("three");
        let critical_chance = *[0.1, 0.3, 0.6].choose(random).expect("three");

        let mut windows = vec![None, None, Some(RaceWindow::StateRead)];
        if matches!(scenario.deployments, DeploymentKind::Versioned | DeploymentKind::Careless) {
            windows.push(Some(RaceWindow::HandlerReturned));
        }
        let window = *windows.choose(random).expect("some");
        Self { kinds, chance, critical_chance, critical_count: 0, window }
    }

    /// Causes the events before the next step, if there are any.
    pub(super) fn cause_next(&mut self, run: &mut ReplicasRun) {
        let entered = run.scheduler.world.lock().model.window.take();
        if let Some((window, replica)) = entered
            && self.window == Some(window)
            && run.scheduler.random.random()
        {
            // The other voters need many steps to get past this one, and a further event would end the race.
            if run.scenario.votes.is_some() {
                self.kinds = vec![RunEvent::ClientTimeout];
                self.window = None;
            }
            return match window {
                RaceWindow::StateRead => run.stall(replica),
                RaceWindow::HandlerReturned => run.deploy_before_completion(replica),
            };
        }

        let count = {
            let world = run.scheduler.world.lock();
            let outcomes = world.oarlock.records().keys().filter(|key| key.starts_with("/s/calls/")).count();
            world.model.bank.executions.len() + outcomes + world.model.reports.len()
        };
        let is_critical = std::mem::replace(&mut self.critical_count, count) != count;

        let mut chance = if is_critical { self.critical_chance } else { self.chance };
        while run.scheduler.random.random_bool(chance) {
            let event = *self.kinds.choose(&mut run.scheduler.random).expect("clients always time out");
            cause(run, event);
            // Some errors need two events at once, such as a deployment on the replica that takes over.
            chance = 0.25;
        }
    }
}

fn cause(run: &mut ReplicasRun, event: RunEvent) {
    let handle = run.scheduler.world.clone();
    let replica = *run.scenario.replicas().choose(&mut run.scheduler.random).expect("some");
    run.scheduler.tell(|| format!("{event:?}, replica {replica}"));

    let random = &mut run.scheduler.random;
    match event {
        RunEvent::ReplicaCrash => run.restart(replica),
        RunEvent::Stall => {
            let actor = *[replica, replica, replica, replica, SHIMS[0], LATE].choose(random).expect("six");
            run.stall(actor);
        }
        RunEvent::ShimCrash => {
            let shim = *SHIMS.choose(random).expect("two");
            run.scheduler.kill(shim);
            start_shim(&handle, shim);
        }
        RunEvent::Takeover => move_key(&mut handle.lock(), replica),
        RunEvent::PlannedMove => handle.lock().model.is_moving = true,
        RunEvent::StateRewrite => {
            let mut world = handle.lock();
            if let Some(value) = world.oarlock.get(&keys().state(KEY)).map(|record| record.value.clone()) {
                world.oarlock.put(&keys().state(KEY), value);
            }
        }
        RunEvent::ClockJump => {
            let error = random.random_range(-CLOCK_ERROR_MICROS..=CLOCK_ERROR_MICROS);
            handle.lock().model.clock_errors.insert(replica, error);
        }
        RunEvent::ClientTimeout => run.time_out_clients(),
        RunEvent::Deployment => run.deploy(),
        RunEvent::End => {
            let id = *REQUESTS.choose(random).expect("three");
            run.scheduler.begin(OPERATOR, operator::end(handle, id));
        }
        RunEvent::Retry => run.scheduler.begin(OPERATOR, operator::retry(handle)),
    }
}
