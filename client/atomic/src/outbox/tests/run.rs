//! One run of the simulated outbox: writers, operators and takeovers act at random, and then everything is repaired.
//!
//! | property | must hold |
//! | --- | --- |
//! | order | a message is sent, and first accepted, only after all earlier ones of its key |
//! | arrival | each committed message is accepted or discarded, and leaves the table |
//! | hold | a relay ends a stored hold only after a confirmation, or with the explicit setting `skip` |
//! | delay | a message whose key has no trouble is accepted within a second |
//! | retry | a postponed message is tried again within a second after its pause |

use super::model::{MessageTrouble, OutboxModel, RelayIdentity};
use super::participants::{EFFECTS, MinimalTable, ModelAccess, ModelBroker};
use crate::outbox::relay::RelayLimits;
use crate::outbox::relay_term::RelayTerm;
use crate::outbox::{Relay, Table, WhenRefused};
use futures::channel::oneshot;
use oarlock_steps::testing::{RunStory, Scheduler, Simulation, WorldHandle};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Actor of the relay.
const RELAY: usize = 0;
const SECOND: Duration = Duration::from_secs(1);
/// Number of keys. In [`OutboxScenario::TroubledKeys`], those from `HEALTHY_FROM` on have no trouble.
const KEYS: usize = 9;
const HEALTHY_FROM: usize = 6;
/// Number of steps without a pause after which the relay counts as spinning.
const STEPS_MAX: usize = 20_000;

/// Kind of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutboxScenario {
    /// Effects are lost or late, relays with different settings die, and operators revive and discard rows.
    Faults,
    /// Nothing fails, but more keys wait than a query can leave out, and some messages hang. The table may be
    /// truncated, so that its numbers are used again.
    TroubledKeys,
    /// Nothing fails, but the receiver needs seconds for the rows that are there at the start.
    Backlog,
}

/// Transaction that has inserted a row, and holds the lock of its key.
struct OpenInsert {
    number: i64,
    key: Option<usize>,
}

pub(super) struct OutboxRun {
    scenario: OutboxScenario,
    scheduler: Scheduler<OutboxModel>,
    access: ModelAccess,
    /// Values of `when_refused`, of which each relay draws one.
    settings: &'static [Option<WhenRefused>],
    requests_max: Option<NonZeroUsize>,
    limits: RelayLimits,
    /// Dropping this stops the relay in order.
    stop: Option<oneshot::Sender<()>>,
    open: Vec<OpenInsert>,
    last_number: i64,
}

impl Simulation for OutboxRun {
    type Scenario = OutboxScenario;

    fn new(seed: u64, scenario: OutboxScenario) -> Self {
        let mut random = StdRng::seed_from_u64(!seed);
        let is_table_minimal = random.random_ratio(1, 5);
        let holds = !is_table_minimal && random.random();
        let takes_batches = scenario != OutboxScenario::TroubledKeys && random.random_ratio(1, 4);
        let limits = RelayLimits {
            page: random.random_range(2..=8),
            batch: 4,
            keys_max: *[2, 5, 100].choose(&mut random).expect("three"),
            follower_bytes_max: *[1000, usize::MAX].choose(&mut random).expect("two"),
        };

        let settings: &[Option<WhenRefused>] = match (holds, random.random()) {
            (true, true) => &[Some(WhenRefused::Hold)],
            (true, false) => {
                &[Some(WhenRefused::Hold), Some(WhenRefused::Hold), Some(WhenRefused::Skip), None]
            }
            (false, _) => &[Some(WhenRefused::Skip), None],
        };
        let latency = if scenario == OutboxScenario::Backlog { SECOND / 5 } else { Duration::ZERO };
        let world = WorldHandle::new(OutboxModel::new(latency));
        world.lock().model.is_table_minimal = is_table_minimal;
        Self {
            scenario,
            access: ModelAccess(world.clone(), RelayIdentity { term: 0, when_refused: None }),
            scheduler: Scheduler::new(seed, world, 1, |world| describe(&world.model)),
            settings,
            requests_max: NonZeroUsize::new(4).filter(|_| !takes_batches),
            limits,
            stop: None,
            open: Vec::new(),
            last_number: 0,
        }
    }

    fn run(&mut self) -> Result<(), String> {
        match self.scenario {
            OutboxScenario::Faults => self.run_faults()?,
            OutboxScenario::TroubledKeys => self.run_troubled_keys()?,
            OutboxScenario::Backlog => self.run_backlog()?,
        }
        self.repair()
    }

    fn story(&mut self) -> &mut RunStory {
        &mut self.scheduler.story
    }
}

impl Drop for OutboxRun {
    fn drop(&mut self) {
        self.scheduler.kill(RELAY);
    }
}

impl OutboxRun {
    fn run_faults(&mut self) -> Result<(), String> {
        // Rows that release 0.5.0 has set aside.
        for key in 0..self.scheduler.random.random_range(0..3) {
            self.last_number += 1;
            let number = self.last_number;
            self.model(|model| model.commit(number, Some(key.to_string()), MessageTrouble::None));
            self.model(|model| model.set_aside_without_hold(number));
        }

        let keys = self.scheduler.random.random_range(2..=KEYS);
        for _ in 0..600 {
            match self.scheduler.random.random_range(0..100) {
                0..8 => self.insert(keys),
                8..15 => self.end_transaction(),
                15..17 => self.operate(),
                17 => self.scheduler.kill(RELAY),
                18 => self.stop = None,
                // Time passes although the relay waits for effects.
                19 => self.advance(SECOND),
                _ if self.has_effects() => self.scheduler.step(true),
                _ => self.advance(SECOND),
            }
            self.ensure_relay();
            self.verdict()?;
        }
        Ok(())
    }

    fn run_troubled_keys(&mut self) -> Result<(), String> {
        self.ensure_relay();
        // Half of the runs do not reach this round.
        let truncation = self.scheduler.random.random_range(0..60);
        for round in 0..30 {
            if round == truncation {
                self.open.clear();
                self.model(|model| model.truncate(self.last_number));
                self.scheduler.tell(|| format!("the table is truncated after {}", self.last_number));
            }
            for _ in 0..self.scheduler.random.random_range(0..6) {
                self.insert(KEYS);
                if self.scheduler.random.random_ratio(4, 5) {
                    self.end_transaction();
                }
            }
            self.run_for(SECOND / 5)?;

            let world = self.access.0.lock();
            let is_healthy =
                |key: &Option<String>| key.as_ref().is_none_or(|key| *key >= HEALTHY_FROM.to_string());
            for (number, message) in &world.model.messages {
                if is_healthy(&message.key)
                    && !message.is_accepted
                    && message.committed + SECOND <= world.model.elapsed
                {
                    return Err(format!("delay: {number} has waited for a second"));
                }
            }
        }
        Ok(())
    }

    fn run_backlog(&mut self) -> Result<(), String> {
        self.model(|model| model.commit(1, Some("first".to_owned()), MessageTrouble::PostponedOnce));
        self.model(|model| model.commit(2, Some("first".to_owned()), MessageTrouble::None));
        // Number 3 belongs to a slow transaction. It commits during the backlog, and so does the next one of its key.
        self.last_number = 3;
        let slow_until = self.scheduler.random.random_range(80..100);
        for round in 0..100 {
            if round == slow_until {
                self.last_number += 1;
                for number in [3, self.last_number] {
                    self.model(|model| model.commit(number, Some("slow".to_owned()), MessageTrouble::None));
                }
            }
            self.insert(KEYS);
            if self.open.len() > 2 {
                self.end_transaction();
            }
            if round >= 80 {
                self.ensure_relay();
                self.run_for(SECOND / 5)?;
            }
        }

        match self.model(|model| model.messages[&1].offers.clone())[..] {
            [first, second, ..] if second <= first + SECOND / 5 + 2 * SECOND => Ok(()),
            ref offers => Err(format!("retry: 1 was sent at {offers:?}")),
        }
    }

    /// Ends all faults. Then a restart must be enough for rows that hold their key, and `retry` for all rows.
    fn repair(&mut self) -> Result<(), String> {
        while !self.open.is_empty() {
            self.end_transaction();
        }
        self.model(|model| model.is_repaired = true);
        let by_restart = self.scheduler.random.random();
        if by_restart {
            self.scheduler.kill(RELAY);
        }
        self.settle()?;

        for _ in 0..200 {
            self.ensure_relay();
            self.run_for(SECOND)?;
            let is_done = self.model(|model| {
                let aside =
                    model.table.values().filter(|entry| entry.is_aside && !(by_restart && entry.holds_key()));
                aside
                    .map(|entry| entry.number)
                    .collect::<Vec<_>>()
                    .into_iter()
                    .for_each(|number| model.revive(number));
                model.table.is_empty()
            });
            if is_done {
                break;
            }
        }

        self.model(|model| {
            let mut lost =
                model.messages.iter().filter(|(_, message)| !message.is_accepted && !message.is_discarded);
            match lost.next().map(|(number, _)| number).or(model.table.keys().next()) {
                Some(number) => Err(format!("arrival: {number} was not sent, or not removed")),
                None => Ok(()),
            }
        })
    }

    fn model<T>(&self, act: impl FnOnce(&mut OutboxModel) -> T) -> T {
        act(&mut self.access.0.lock().model)
    }

    fn verdict(&self) -> Result<(), String> {
        self.model(|model| model.violation.clone()).map_or(Ok(()), Err)
    }

    fn has_effects(&self) -> bool {
        let world = self.access.0.lock();
        EFFECTS.iter().any(|name| world.is_pending(name))
    }

    /// Lets time pass until the next timer, at most for `most`.
    fn advance(&mut self, most: Duration) {
        self.model(|model| model.advance(model.elapsed + most));
        self.poll();
    }

    /// Lets the relay react to a timer or a signal.
    fn poll(&mut self) {
        self.scheduler.begin(RELAY, async {});
    }

    /// Executes effects without faults, until the relay waits only for time.
    fn settle(&mut self) -> Result<(), String> {
        self.poll();
        for _ in 0..STEPS_MAX {
            self.verdict()?;
            if !self.has_effects() {
                return Ok(());
            }
            self.scheduler.step(false);
        }
        Err("delay: the relay works without end".to_owned())
    }

    /// Runs without faults. Effects take no time.
    fn run_for(&mut self, time: Duration) -> Result<(), String> {
        let end = self.model(|model| model.elapsed) + time;
        loop {
            self.settle()?;
            let left = end - self.model(|model| model.elapsed);
            if left.is_zero() {
                return Ok(());
            }
            self.advance(left);
        }
    }

    /// Starts a relay unless one runs.
    fn ensure_relay(&mut self) {
        if self.scheduler.is_running(RELAY) {
            return;
        }
        self.model(OutboxModel::begin_term);
        let when_refused = *self.settings.choose(&mut self.scheduler.random).expect("no list is empty");
        let identity = RelayIdentity { term: self.model(|model| model.term), when_refused };
        let access = ModelAccess(self.access.0.clone(), identity);
        let table: Arc<dyn Table> = if self.model(|model| model.is_table_minimal) {
            Arc::new(MinimalTable(access.clone()))
        } else {
            Arc::new(access.clone())
        };
        let broker = ModelBroker {
            access: access.clone(),
            requests_max: self.requests_max,
            is_in_batch: AtomicBool::new(false),
        };
        let relay = Relay::between(table, Arc::new(broker)).attempts(2);
        let relay = when_refused.into_iter().fold(relay, Relay::when_refused);
        let relay = Relay { clock: Arc::new(access), limits: self.limits, ..relay };

        let (stop, stopped) = oneshot::channel();
        self.stop = Some(stop);
        self.scheduler.tell(|| format!("a relay starts, with {when_refused:?}"));
        self.scheduler.begin(RELAY, async move {
            // A relay that resigns gets a successor.
            drop(RelayTerm::lead(relay, async { stopped.await.unwrap_or(()) }).await);
        });
    }

    /// Begins a transaction that locks one of the first keys, or none, and inserts a row.
    fn insert(&mut self, keys: usize) {
        let key = Some(self.scheduler.random.random_range(0..=keys)).filter(|key| *key < keys);
        if key.is_none() || self.open.iter().all(|open| open.key != key) {
            self.last_number += 1;
            self.open.push(OpenInsert { number: self.last_number, key });
        }
    }

    /// Commits or rolls back any open transaction.
    fn end_transaction(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let index = self.scheduler.random.random_range(0..self.open.len());
        let OpenInsert { number, key } = self.open.swap_remove(index);
        if self.scheduler.random.random_ratio(9, 10) {
            let trouble = self.draw_trouble(key);
            self.model(|model| model.commit(number, key.map(|key| key.to_string()), trouble));
            self.scheduler.tell(|| format!("{number} commits, with the trouble {trouble:?}"));
        }
    }

    fn draw_trouble(&mut self, key: Option<usize>) -> MessageTrouble {
        use MessageTrouble::{Hangs, Postponed, PostponedOnce, Refused, RefusedThenPostponed, RetriesHang};
        let random = &mut self.scheduler.random;
        let troubles: &[MessageTrouble] = match (self.scenario, key) {
            (OutboxScenario::Faults, _) if random.random_ratio(1, 3) => {
                &[PostponedOnce, PostponedOnce, Postponed, Refused, Refused, RefusedThenPostponed, Hangs]
            }
            // One first attempt and the retries leave a request for the other keys.
            (OutboxScenario::TroubledKeys, Some(0)) => &[Hangs],
            (OutboxScenario::TroubledKeys, Some(1..HEALTHY_FROM)) => {
                &[RetriesHang, RetriesHang, Postponed, Refused]
            }
            _ => &[MessageTrouble::None],
        };
        *troubles.choose(random).expect("no list is empty")
    }

    /// Revives or discards a row that is set aside.
    fn operate(&mut self) {
        let aside: Vec<i64> = self.model(|model| {
            model.table.values().filter(|entry| entry.is_aside).map(|entry| entry.number).collect()
        });
        let Some(&number) = aside.choose(&mut self.scheduler.random) else { return };
        if self.scheduler.random.random() {
            self.model(|model| model.revive(number));
        } else {
            self.model(|model| model.discard(number));
        }
        self.scheduler.tell(|| format!("an operator revives or discards {number}"));
    }
}

/// Describes the table: each row's number, key, refusals and state.
fn describe(model: &OutboxModel) -> String {
    let rows = model.table.values().map(|entry| {
        let state = match (entry.holds_key(), entry.is_aside, &entry.reason) {
            (true, ..) => " holds",
            (_, true, _) => " aside",
            (.., Some(_)) => " tried",
            _ => "",
        };
        format!("{}/{}{state}", entry.number, entry.key.as_deref().unwrap_or("-"))
    });
    format!("{:?}: {}", model.elapsed, rows.collect::<Vec<_>>().join(", "))
}
