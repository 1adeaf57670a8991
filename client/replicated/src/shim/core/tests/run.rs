//! Simulated run: the handler of a request makes a call, through two shims, to a service that counts executions.
//!
//! The client, the owners and their log are simulated; the shims run the code that ships. After the faults comes a
//! phase without faults. A caller that has no response after this phase would never get one.

use super::called_service::{
    BUSY, CALL, CalledService, ProxyFault, ServiceModel, ShimDefects, World, WorldHandle,
};
use crate::call::CallId;
use crate::records::ServiceKeys;
use crate::shim::content::CallComparison;
use crate::shim::core::service::BackendCall;
use crate::shim::core::{CallAnswer, CallFinding, CallOrigin, ShimCall, ShimProtocol, SweepSettings};
use crate::shim::records::{CallContent, CallName, ShimKeys, ShimRecord, write};
use crate::shim::route::Repetition;
use oarlock_steps::testing::{ActorId, RunStory, Scheduler, SimulatedEnvironment, Simulation};
use rand::Rng;
use rand::seq::IndexedRandom;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

/// Actors of each shim: one for calls, and one for everything else.
const CALLS: [ActorId; 2] = [0, 1];
const UPKEEP: [ActorId; 2] = [2, 3];
const ACTORS: usize = 4;

/// Number of steps with faults, and without faults after them.
const STEPS: usize = 150;
const STEPS_AFTER: usize = 3000;
/// Maximum number of copies of a message that are on their way at the same time.
const COPIES_MAX: usize = 3;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Kind of caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    /// Owners of a key in a replicated service, one after the other.
    Owners,
    /// A client with an `Idempotency-Key`.
    Key,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) by: By,
    pub(super) repetition: Repetition,
    pub(super) defects: ShimDefects,
    /// True if owners acknowledge the call as soon as it is in the journal. Otherwise they do so when the request is
    /// completed.
    pub(super) early: bool,
    /// True if days may pass.
    pub(super) long: bool,
    /// True if the time of day may jump ahead by days.
    pub(super) clock_jumps: bool,
    /// True if the service recognises calls that it has executed, and responds with 409 while it executes one.
    pub(super) remembers: bool,
    /// True if callers repeat a call with an unknown outcome as long as the outcome could still be found out.
    pub(super) insists: bool,
    /// True if operators find out the outcome in the service's data, and enter it some time later.
    pub(super) has_operator: bool,
    /// True if copies of the call write its key with and without quotes.
    pub(super) quotes: bool,
    /// Statuses with which a proxy before the service may answer a call, before or after its execution.
    pub(super) proxy_errors: &'static [u16],
}

/// Stage of an owner, or of the client with a key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CallerStage {
    Idle,
    Calls,
    Has(String),
    Logged(String),
    /// The caller has its response, and acknowledges it.
    Completed,
    Done,
}

#[derive(Clone, Copy, Debug)]
enum ShimRunEvent {
    ClientRepeats,
    RequestArrives,
    EpochPasses,
    OwnerCrashes,
    OwnerActs,
    CallArrives,
    SessionEnds,
    ShimCrashes,
    TimePasses,
    Sweep,
    OperatorLooks,
    ProxyFails,
}

static EVENTS: [ShimRunEvent; 12] = [
    ShimRunEvent::ClientRepeats,
    ShimRunEvent::RequestArrives,
    ShimRunEvent::EpochPasses,
    ShimRunEvent::OwnerCrashes,
    ShimRunEvent::OwnerActs,
    ShimRunEvent::CallArrives,
    ShimRunEvent::SessionEnds,
    ShimRunEvent::ShimCrashes,
    ShimRunEvent::TimePasses,
    ShimRunEvent::Sweep,
    ShimRunEvent::OperatorLooks,
    ShimRunEvent::ProxyFails,
];

pub(super) struct ShimRun {
    scheduler: Scheduler<ServiceModel>,
    scenario: Scenario,
    place: ShimKeys,
    keys: ServiceKeys,
    id: CallId,
    shims: [Arc<ShimProtocol>; 2],
    sessions: u64,
    /// Number of requests that are on their way.
    requests: usize,
    owners: [CallerStage; 2],
    /// Copies of the call that are on their way, by their senders.
    calls: Vec<usize>,
    /// Responses of shims, by their receivers.
    answers: Arc<Mutex<Vec<(usize, CallAnswer)>>>,
    /// First final response that any caller has got.
    heard: Option<CallAnswer>,
    is_acted: bool,
    /// Findings of two operators that they have not entered yet: the outcome of the call, and the revision of its open
    /// record.
    looked: [Option<(CallFinding, u64)>; 2],
}

struct ShimSettings(WorldHandle, Repetition, ServiceKeys);

impl SweepSettings for ShimSettings {
    fn backend(&self, _name: &CallName, _content: &CallContent) -> (Repetition, Box<dyn BackendCall>) {
        (self.1, Box::new(CalledService(self.0.clone())))
    }

    fn keys(&self, _service: &str) -> Option<ServiceKeys> {
        Some(self.2.clone())
    }

    fn uptime(&self) -> Duration {
        let world = self.0.lock();
        (world.now - world.model.jumped).duration_since(UNIX_EPOCH).expect("the simulation begins after 1970")
    }
}

impl Simulation for ShimRun {
    type Scenario = Scenario;

    fn new(seed: u64, scenario: Scenario) -> Self {
        let world = WorldHandle::new(ServiceModel::new(scenario.remembers, scenario.defects));
        let place = ShimKeys::new("/bank");
        let shims = [start_shim(&world, &place, 1), start_shim(&world, &place, 2)];
        Self {
            scheduler: Scheduler::new(seed, world, ACTORS, describe),
            scenario,
            place,
            keys: ServiceKeys::new("/shop"),
            id: CallId { service: "shop".into(), key: "k".into(), request: "r".into(), step: 0 },
            shims,
            sessions: 2,
            requests: usize::from(scenario.by == By::Owners),
            owners: [
                if scenario.by == By::Key { CallerStage::Calls } else { CallerStage::Idle },
                CallerStage::Idle,
            ],
            calls: Vec::new(),
            answers: Arc::default(),
            heard: None,
            is_acted: false,
            looked: [None, None],
        }
    }

    fn run(&mut self) -> Result<(), String> {
        // Each run has its own weights, so that events that are frequent in one run are rare in another.
        let weights: Vec<u32> =
            EVENTS.iter().map(|_| *[0, 1, 4, 16].choose(&mut self.scheduler.random).expect("four")).collect();
        // Operators are slow.
        let steps = if self.scenario.has_operator { STEPS * 3 } else { STEPS };
        for _ in 0..steps {
            let chosen = EVENTS.iter().zip(&weights).collect::<Vec<_>>();
            let (event, _) = chosen
                .choose_weighted(&mut self.scheduler.random, |(_, weight)| **weight + 1)
                .expect("weights are above zero");
            self.event(**event, true);
            self.scheduler.step(true);
            self.check()?;
        }
        let helpful = [
            ShimRunEvent::RequestArrives,
            ShimRunEvent::OwnerActs,
            ShimRunEvent::CallArrives,
            ShimRunEvent::Sweep,
            ShimRunEvent::TimePasses,
            ShimRunEvent::OperatorLooks,
        ];
        for step in 0..STEPS_AFTER {
            if self.requests == 0 && step % 50 == 0 {
                self.event(ShimRunEvent::ClientRepeats, false);
            }
            self.event(helpful[step % helpful.len()], false);
            self.scheduler.step(false);
            self.check()?;
            if self.is_over() && !self.scheduler.world.lock().has_late_effects() {
                return Ok(());
            }
        }
        Err("P6: somebody never gets an answer".to_owned())
    }

    fn story(&mut self) -> &mut RunStory {
        &mut self.scheduler.story
    }
}

/// Starts a shim.
fn start_shim(world: &WorldHandle, place: &ShimKeys, session: u64) -> Arc<ShimProtocol> {
    let key = place.shim(session);
    world.lock().oarlock.put_owned(&key, write(&ShimRecord::default()), session);
    let environment = Arc::new(SimulatedEnvironment::new(world));
    Arc::new(ShimProtocol::new(environment, Box::new(move || key.clone()), place.clone()))
}

/// Describes the state of the call's record, for the log of a run.
fn describe(world: &World) -> String {
    let records = world.oarlock.records().iter();
    let mut records =
        records.filter(|(key, _)| key.starts_with("/bank/calls/") || key.starts_with("/bank/keys/"));
    let text = records.next().map(|(_, record)| record.text().into_owned()).unwrap_or_default();
    let state = text.split("\"content\"").next().unwrap_or_default();
    format!("{} executions, {state}", world.model.executions)
}

impl ShimRun {
    fn is_over(&self) -> bool {
        match self.scenario.by {
            By::Key => self.owners[0] == CallerStage::Done,
            By::Owners => self.scheduler.world.lock().oarlock.get(&self.keys.reply("k", "r")).is_some(),
        }
    }

    fn event(&mut self, event: ShimRunEvent, is_wild: bool) {
        let owner = self.scheduler.random.random_range(0..2);
        let shim = self.scheduler.random.random_range(0..2);
        match event {
            ShimRunEvent::ClientRepeats if self.scenario.by == By::Owners && self.requests < COPIES_MAX => {
                self.requests += 1;
            }
            ShimRunEvent::RequestArrives if self.requests > 0 => {
                self.requests -= 1;
                let (request, reply) = (self.keys.request("k", "r"), self.keys.reply("k", "r"));
                let oarlock = &mut self.scheduler.world.lock().oarlock;
                if oarlock.get(&request).is_none() && oarlock.get(&reply).is_none() {
                    oarlock.put(&request, "");
                }
            }
            ShimRunEvent::EpochPasses => self.scheduler.world.lock().oarlock.shard_epoch = 2,
            ShimRunEvent::OwnerCrashes if self.scenario.by == By::Owners => {
                self.owners[owner] = CallerStage::Idle
            }
            ShimRunEvent::OwnerActs => self.act(owner),
            ShimRunEvent::CallArrives if !self.calls.is_empty() => {
                let at = self.scheduler.random.random_range(0..self.calls.len());
                let sender = self.calls.swap_remove(at);
                self.begin_call(shim, sender);
            }
            ShimRunEvent::SessionEnds => {
                let key = (self.shims[shim].shim_key)();
                self.end_session(&key);
            }
            ShimRunEvent::ShimCrashes => self.crash(shim),
            ShimRunEvent::TimePasses if self.scenario.clock_jumps && self.scheduler.random.random() => {
                let mut world = self.scheduler.world.lock();
                world.now += 2 * DAY;
                world.model.jumped += 2 * DAY;
            }
            ShimRunEvent::TimePasses => {
                let days = if self.scenario.long { DAY + DAY / 12 } else { DAY / 1440 };
                // A client with a key must not repeat the call after a day.
                if self.scenario.by == By::Owners || !self.scenario.long {
                    self.scheduler.world.lock().now += days;
                }
            }
            ShimRunEvent::Sweep => self.sweep(shim),
            ShimRunEvent::OperatorLooks if self.scenario.has_operator => self.look(shim, owner),
            ShimRunEvent::ProxyFails => {
                let random = &mut self.scheduler.random;
                let Some(&status) = self.scenario.proxy_errors.choose(random) else { return };
                let fault = ProxyFault { status, is_passed_on: random.random() };
                self.scheduler.world.lock().model.proxy_fault = Some(fault);
            }
            ShimRunEvent::ClientRepeats
            | ShimRunEvent::RequestArrives
            | ShimRunEvent::OwnerCrashes
            | ShimRunEvent::CallArrives
            | ShimRunEvent::OperatorLooks => return,
        }
        if is_wild || !matches!(event, ShimRunEvent::OwnerActs | ShimRunEvent::Sweep) {
            let stages = &self.owners;
            self.scheduler.tell(|| format!("{event:?} (owner {owner}, shim {shim}), callers {stages:?}"));
        }
    }

    fn end_session(&mut self, shim: &str) {
        let key = self.place.record(&self.name());
        let mut world = self.scheduler.world.lock();
        world.oarlock.delete(shim);
        let is_its_own = |value: &[u8]| String::from_utf8_lossy(value).contains(&format!("{shim}\""));
        let records_end = world.model.defects.records_end;
        if records_end && world.oarlock.get(&key).is_some_and(|record| is_its_own(&record.value)) {
            world.oarlock.delete(&key);
        }
    }

    /// Kills a shim at an await, and starts another one in its place. Effects that the old one has sent may still
    /// happen.
    fn crash(&mut self, shim: usize) {
        self.end_session(&(self.shims[shim].shim_key)());
        self.scheduler.kill(CALLS[shim]);
        self.scheduler.kill(UPKEEP[shim]);
        self.sessions += 1;
        self.shims[shim] = start_shim(&self.scheduler.world, &self.place, self.sessions);
    }

    fn name(&self) -> CallName {
        match self.scenario.by {
            By::Owners => CallName::of_call(&self.id),
            By::Key => CallName::of_key("k"),
        }
    }

    fn begin_call(&mut self, shim: usize, sender: usize) {
        let (protocol, answers) = (self.shims[shim].clone(), self.answers.clone());
        let epoch = Some(sender as u64 + 1);
        let origin = CallOrigin { keys: self.keys.clone(), call: self.id.clone(), epoch };
        let is_quoted = self.scenario.quotes && self.scheduler.random.random();
        let name = if is_quoted { CallName::of_key("\"k\"") } else { self.name() };
        let call = ShimCall {
            name,
            content: CallContent::new("POST", "/pay", b"", ""),
            origin: (self.scenario.by == By::Owners).then_some(origin),
            repetition: self.scenario.repetition,
            until: self.scheduler.world.lock().now + Duration::from_secs(30),
            ask_for: Duration::from_secs(2),
        };
        let service = CalledService(self.scheduler.world.clone());
        self.scheduler.begin(CALLS[shim], async move {
            let answer = protocol.answer(&call, &service).await;
            answers.lock().expect("one thread").push((sender, answer));
        });
    }

    fn sweep(&mut self, shim: usize) {
        if self.scheduler.is_running(UPKEEP[shim]) {
            return;
        }
        let protocol = self.shims[shim].clone();
        let settings =
            ShimSettings(self.scheduler.world.clone(), self.scenario.repetition, self.keys.clone());
        self.scheduler.begin(UPKEEP[shim], async move {
            // The next sweep retries what has failed, as in a real shim.
            let _ = protocol.settle_left(&settings, Duration::from_secs(60)).await;
            let _ = protocol.remove_old(&settings, DAY).await;
        });
    }

    /// Lets an operator act: either looks at the service's data, if no call is on its way to it, or enters an earlier
    /// finding.
    fn look(&mut self, shim: usize, operator: usize) {
        let name = self.name();
        if self.looked[operator].is_some() && self.scheduler.random.random_range(0..4) > 0 {
            return; // not yet
        }
        if let Some((outcome, seen)) = self.looked[operator].take() {
            let protocol = self.shims[shim].clone();
            self.scheduler.begin(UPKEEP[shim], async move {
                // If this fails, the operator looks again.
                let _ = protocol.decide(&name, Some(seen), &outcome).await;
            });
            return;
        }
        let world = self.scheduler.world.lock();
        let is_under_way =
            world.is_pending(CALL) || CALLS.into_iter().any(|shim| self.scheduler.is_running(shim));
        let entry = world.oarlock.get(&self.place.open(&name)).filter(|_| !is_under_way);
        self.looked[operator] = entry.map(|entry| {
            let is_executed = world.model.executions > 0;
            let outcome = if is_executed {
                CallFinding::Executed(world.model.reply())
            } else {
                CallFinding::NotExecuted
            };
            (outcome, entry.mod_revision)
        });
    }

    fn acknowledge(&mut self) {
        let shim = self.scheduler.random.random_range(0..2);
        let (protocol, id, name, by) =
            (self.shims[shim].clone(), self.id.clone(), self.name(), self.scenario.by);
        self.scheduler.begin(UPKEEP[shim], async move {
            // A lost acknowledgement does no harm.
            let _ = match by {
                By::Owners => protocol.acknowledge_calls(&id, true).await,
                By::Key => protocol.acknowledge_key(&name).await,
            };
        });
    }

    /// Executes the next step of an owner, or of the client with a key.
    fn act(&mut self, owner: usize) {
        if self.scenario.by == By::Key && owner == 1 {
            return;
        }
        let (request, journal, reply) =
            (self.keys.request("k", "r"), self.keys.call(&self.id), self.keys.reply("k", "r"));
        let is_valid = {
            let world = self.scheduler.world.lock();
            let is_open = world.oarlock.get(&request).is_some();
            self.scenario.by == By::Key || is_open && world.oarlock.shard_epoch == owner as u64 + 1
        };
        let logged =
            self.scheduler.world.lock().oarlock.get(&journal).map(|record| record.text().into_owned());
        self.owners[owner] = match self.owners[owner].clone() {
            CallerStage::Idle if is_valid => logged.map_or(CallerStage::Calls, CallerStage::Logged),
            CallerStage::Calls => match self.hear(owner) {
                Some(value) => CallerStage::Has(value),
                None if !is_valid => CallerStage::Idle,
                None => {
                    if self.calls.len() < COPIES_MAX {
                        self.calls.push(owner);
                    }
                    CallerStage::Calls
                }
            },
            CallerStage::Has(_) if self.scenario.by == By::Key => CallerStage::Completed,
            CallerStage::Has(value) if is_valid => {
                let value = logged.unwrap_or(value);
                self.scheduler.world.lock().oarlock.put(&journal, value.clone());
                CallerStage::Logged(value)
            }
            CallerStage::Logged(value) if is_valid => {
                if self.scenario.early && self.scheduler.random.random() {
                    self.acknowledge();
                    CallerStage::Logged(value)
                } else {
                    self.is_acted = true;
                    let oarlock = &mut self.scheduler.world.lock().oarlock;
                    oarlock.delete(&request);
                    oarlock.delete(&journal);
                    oarlock.put(&reply, value);
                    CallerStage::Completed
                }
            }
            CallerStage::Completed => {
                self.acknowledge();
                CallerStage::Done
            }
            CallerStage::Done => CallerStage::Done,
            CallerStage::Idle | CallerStage::Has(_) | CallerStage::Logged(_) => CallerStage::Idle,
        };
    }

    /// Receives a response of a shim.
    fn hear(&mut self, owner: usize) -> Option<String> {
        let may_be_found_out = self.scenario.has_operator || self.scheduler.world.lock().model.executions > 0;
        let is_enough = |answer: &CallAnswer| match answer {
            CallAnswer::Reply(_) => true,
            CallAnswer::Unknown(_) => !(self.scenario.insists && may_be_found_out),
            CallAnswer::Refused(_) | CallAnswer::Again(..) | CallAnswer::Away(_) => false,
        };
        let mut answers = self.answers.lock().expect("one thread");
        let at = answers.iter().position(|(to, answer)| *to == owner && is_enough(answer))?;
        Some(format!("{:?}", answers.swap_remove(at).1))
    }

    /// Checks the properties that must always hold.
    fn check(&mut self) -> Result<(), String> {
        let ran = self.scheduler.world.lock().model.executions;
        let may_repeat = self.scenario.repetition == Repetition::Repeat && !self.scenario.remembers;
        if ran > 1 && !may_repeat {
            return Err("P6: the call was executed twice".to_owned());
        }
        // An unknown outcome may be found out later.
        let is_known_later = self.scenario.has_operator || self.scenario.repetition == Repetition::Ask;
        for (_, answer) in self.answers.lock().expect("one thread").iter() {
            match answer {
                CallAnswer::Reply(reply) if reply.status == BUSY => {
                    return Err("P8: a caller is told for good that the service is busy".to_owned());
                }
                CallAnswer::Reply(reply) if self.scenario.proxy_errors.contains(&reply.status) => {
                    return Err("P9: a caller gets a proxy's error as the service's response".to_owned());
                }
                CallAnswer::Reply(_) => {}
                CallAnswer::Unknown(_) if !is_known_later => {}
                _ => continue,
            }
            let first = self.heard.get_or_insert_with(|| answer.clone());
            if first != answer {
                return Err(format!("P7: two callers hear different answers: {first:?}, {answer:?}"));
            }
        }
        if self.is_acted && ran == 0 && matches!(self.heard, Some(CallAnswer::Reply(_))) {
            return Err("P6: the call was forgotten".to_owned());
        }
        Ok(())
    }
}
