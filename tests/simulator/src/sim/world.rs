//! Simulated world: members, clients, network and time, in one loop.

use super::accidents::AccidentRecord;
use super::chance::Chance;
use super::client::{ClientKind, SimulatedClient};
use super::clock::Clock;
use super::coverage::{Feature, FeatureCoverage};
pub use super::event::{ClientConnection, FaultEnd, Job, ProcessId, SimEvent};
use super::faults::{Fault, Profile, RunSettings};
use super::ledger::Ledger;
use super::limits::Limits;
use super::mistakes::SimulatedTransport;
use super::network::Network;
use super::node::{ApplyNote, Node, Process, StartResult};
use super::queue::{MS, Queue, Time};
use super::report::Stats;
use super::scenario_client::ScenarioClient;
use super::sites::SiteLedger;
use super::trace::Trace;
use super::zookeeper::ZooKeeperWorld;
use crate::checks::lock_exclusive::ObservedHold;
use crate::checks::session_not_early::Promise;
use crate::checks::{Checked, Violation};
use crate::history::ClientOperation;
use crate::watch_record::WatchRecord;
use oarlock_node::core::io::{CoreInput, CoreOutput};
use oarlock_types::command::ClusterMember;
use oarlock_types::{MemberId, ReleaseLevel};
use std::collections::BTreeMap;

/// State of the simulated world.
pub struct World {
    /// Scheduled events.
    pub queue: Queue<SimEvent>,
    /// Random generator of the world itself.
    pub chance: Chance,
    /// Settings of the run.
    pub settings: RunSettings,
    /// Links between members and clients.
    pub network: Network,
    /// Connections between members, which only [`Profile::Mistakes`] simulates.
    pub transport: SimulatedTransport,
    /// Members that ever existed, including removed ones.
    pub nodes: BTreeMap<u64, Node>,
    /// Current members, according to the latest report of a member.
    pub members: Vec<ClusterMember>,
    /// Index of the log to which that list belongs.
    pub members_at: u64,
    /// Clients.
    pub clients: Vec<SimulatedClient>,
    /// Clients that speak ZooKeeper's protocol.
    pub zookeeper: ZooKeeperWorld,
    /// Connections that were ever opened, including closed ones.
    pub conns: BTreeMap<u64, ClientConnection>,
    pub(super) next_conn: u64,
    /// Requests of all clients, with their results.
    pub history: Vec<ClientOperation>,
    /// Watches of all clients.
    pub watches: Vec<WatchRecord>,
    /// Promises about the lifetime of sessions.
    pub promises: Vec<Promise>,
    /// Holds of locks, as their holders saw them.
    pub tenures: Vec<ObservedHold>,
    /// Time of the last request or keep-alive in each session, by the user that opened the session.
    pub signs: BTreeMap<String, Time>,
    /// Record of all entries that members have logged, committed and applied.
    pub ledger: Ledger,
    /// Record of a cluster with several sites. It replaces `ledger`, whose checks assume a single history.
    pub sites: Option<SiteLedger>,
    /// Release level of the cluster.
    pub level: ReleaseLevel,
    /// Applied entries, if the run is to keep them.
    pub committed: Option<Vec<ApplyNote>>,
    /// Last index that each running member has applied.
    pub applied: BTreeMap<u64, u64>,
    /// Leaders with their terms, according to the members themselves.
    pub leaders: BTreeMap<u64, u64>,
    /// Counters.
    pub stats: Stats,
    /// Features that were used under each fault.
    pub coverage: FeatureCoverage,
    /// Duration of the current fault.
    pub(super) lasts: Time,
    /// Trace of the run.
    pub trace: Trace,
    /// True after the phase with faults.
    pub healing: bool,
    /// Disks with slow syncs, and the time at which each becomes fast again.
    pub slow: BTreeMap<u64, Time>,
    /// Members whose log was damaged, with a description of the damage.
    pub rotten: BTreeMap<u64, String>,
    /// Data directories that are old, empty or wrong.
    pub accidents: AccidentRecord,
    /// Number of the last fault, whether it was left out or not.
    pub last_strike: u64,
    /// Faults that happened, with their numbers.
    pub struck: Vec<(u64, Fault)>,
    /// Number of future snapshots during which the sender or the receiver is killed.
    pub(super) doomed_snapshots: u64,
    /// Number of future writes with an idempotency key that wait for long on their way.
    pub(super) requests_to_hold: u64,
    /// Client whose requests a scenario controls.
    pub scenario_client: ScenarioClient,
    /// Number of machines, from which the next one gets its number.
    pub machines: u64,
    logger: slog::Logger,
}

impl World {
    /// Creates a new cluster with clients, which is ready to start.
    pub fn new(seed: u64, profile: Profile, limits: &Limits, print: bool) -> Self {
        let mut chance = Chance::new(seed);
        let mut settings = RunSettings { limits: limits.clone(), ..RunSettings::draw(profile, &mut chance) };
        settings.clients.extend(super::pools::draw_pool_clients(&settings));
        Self::of(settings, chance, print)
    }

    /// Creates a cluster with these settings, which is ready to start.
    pub fn of(settings: RunSettings, chance: Chance, print: bool) -> Self {
        let mut world = Self {
            queue: Queue::default(),
            network: Network::default(),
            transport: SimulatedTransport::default(),
            nodes: BTreeMap::new(),
            members: Vec::new(),
            members_at: 0,
            clients: Vec::new(),
            zookeeper: ZooKeeperWorld::default(),
            conns: BTreeMap::new(),
            next_conn: 1,
            history: Vec::new(),
            watches: Vec::new(),
            promises: Vec::new(),
            tenures: Vec::new(),
            signs: BTreeMap::new(),
            ledger: Ledger::default(),
            sites: (settings.profile == Profile::Sites).then(SiteLedger::default),
            level: ReleaseLevel::default(),
            committed: None,
            applied: BTreeMap::new(),
            leaders: BTreeMap::new(),
            stats: Stats::default(),
            coverage: FeatureCoverage::default(),
            lasts: 0,
            trace: Trace::new(print),
            healing: false,
            slow: BTreeMap::new(),
            rotten: BTreeMap::new(),
            accidents: AccidentRecord::default(),
            last_strike: 0,
            struck: Vec::new(),
            doomed_snapshots: 0,
            requests_to_hold: 0,
            scenario_client: ScenarioClient::default(),
            machines: settings.members,
            logger: logger(print),
            chance,
            settings,
        };
        world.found();
        world
    }

    fn found(&mut self) {
        let ids: Vec<u64> = (1..=self.settings.members).collect();
        for id in &ids {
            let mut node = Node::new(*id, self.draw_clock());
            node.found(&ids, &self.settings.thresholds);
            if self.chance.one_in(3) && self.settings.profile.has_upgrades() {
                node.program = ReleaseLevel::FIRST;
            }
            self.nodes.insert(*id, node);
            let delay = self.chance.below(50 * MS);
            self.queue.after(delay, SimEvent::Start(*id));
        }
        for (kind, count) in self.settings.clients.clone() {
            for _ in 0..count {
                let position = self.clients.len();
                let number = position as u64 + 1;
                let kind = if self.settings.limits.allow_client(number) { kind } else { ClientKind::Absent };
                self.clients.push(SimulatedClient::new(number, kind, self.chance.fork()));
                let delay = self.chance.below(500 * MS);
                self.queue.after(delay, SimEvent::Wake(position));
            }
        }
        self.found_zookeeper_clients();
        self.degrade_links();
        self.queue.after(self.settings.pause, SimEvent::Strike);
    }

    /// Draws the clock of a machine.
    pub fn draw_clock(&mut self) -> Clock {
        let skew = self.chance.between(0, 2000) as i64 - 1000;
        let skew = if self.settings.knows(Fault::ClockSkew) { skew } else { 0 };
        Clock::new(skew, self.chance.below(1 << 40))
    }

    /// Runs all events up to a moment.
    ///
    /// # Errors
    /// The first violated property.
    pub fn run_until(&mut self, end: Time) -> Checked {
        while self.queue.next_at().is_some_and(|at| at <= end) {
            let Some(event) = self.queue.take() else { break };
            self.trace.at(self.queue.now());
            self.run_event(event)?;
        }
        self.queue.pass_to(end);
        Ok(())
    }

    /// Runs one event after the other until a condition is true. Returns whether that happened before `end`.
    ///
    /// # Errors
    /// The first violated property.
    pub fn run_till(
        &mut self,
        end: Time,
        mut is_so: impl FnMut(&Self) -> bool,
    ) -> std::result::Result<bool, Violation> {
        loop {
            if is_so(self) {
                return Ok(true);
            }
            let Some(event) = self.queue.next_at().filter(|at| *at <= end).and_then(|_| self.queue.take())
            else {
                self.queue.pass_to(end);
                return Ok(false);
            };
            self.trace.at(self.queue.now());
            self.run_event(event)?;
        }
    }

    fn run_event(&mut self, event: SimEvent) -> Checked {
        match event {
            SimEvent::Tick(alive) => self.tick(alive),
            SimEvent::Timer(alive) if self.lives(alive) => self.plan(alive, 0),
            SimEvent::Timer(_) => {}
            SimEvent::Work(alive) => return self.work(alive),
            SimEvent::Release(alive) => return self.release(alive),
            SimEvent::Job(alive, job) => return self.job(alive, job),
            SimEvent::Peer { from, to, cluster_id, envelope } => {
                return self.peer_arrives(from, to, cluster_id, envelope);
            }
            SimEvent::Snapshot { from, to, checkpoint, message } => {
                self.snapshot_arrives(from, to, checkpoint, message);
            }
            SimEvent::Ask { conn, tag, request } => self.request_arrives(conn, tag, request),
            SimEvent::HeldRequest(request) => self.release_request(request),
            SimEvent::Answer { conn, tag, result } => {
                self.trace.note(format_args!("answer {conn}.{tag} {result:?}"));
                self.hand_answered(conn, tag, &result);
                self.client(conn, |client, context| client.answered(context, conn, tag, result));
            }
            SimEvent::Frame { conn, tag, frame } => self.frame_arrives(conn, tag, frame),
            SimEvent::Credit { conn, bytes } => {
                if let Some(node) = self.process_of(conn) {
                    self.input(node, CoreInput::WatchCredit { conn, bytes });
                }
            }
            SimEvent::Lost(conn) => {
                self.hand_lost(conn);
                self.client(conn, |client, context| client.lost(context, conn));
            }
            SimEvent::Wake(position) => {
                self.with_client(position, SimulatedClient::wake);
                let pause = self.chance.exponential(self.settings.think) + MS;
                self.queue.after(pause, SimEvent::Wake(position));
            }
            SimEvent::ZooKeeper(event) => return self.zookeeper_event(event),
            SimEvent::Start(id) => return self.start(id),
            SimEvent::Strike => return self.strike_next(),
            SimEvent::FaultEnd(undo) => self.undo(undo),
            SimEvent::Crash { node, kill, down } => return self.crash_for(node, kill, down),
            SimEvent::Look { dead, to, pause } => self.look(dead, to, pause),
            SimEvent::Word { gone, to } => self.input(to, CoreInput::ProcessGone(MemberId(gone))),
            SimEvent::Detach(node) => self.detach(node),
            SimEvent::Replace(node) => self.replace(node),
            SimEvent::DiskGoesBack(copy) => return self.disk_goes_back(*copy),
        }
        Ok(())
    }

    /// Returns whether this process still runs.
    pub fn lives(&self, alive: ProcessId) -> bool {
        self.nodes.get(&alive.node).is_some_and(|node| node.life == alive.life && node.process.is_some())
    }

    /// Returns the running process of a member.
    pub fn alive(&self, node: u64) -> Option<ProcessId> {
        let found = self.nodes.get(&node)?;
        found.process.as_ref().map(|_| ProcessId { node, life: found.life })
    }

    /// Returns the state of a member's process, if the member runs.
    pub(super) fn process(&self, node: u64) -> Option<&Process> {
        self.nodes.get(&node)?.process.as_ref()
    }

    pub(super) fn process_mut(&mut self, node: u64) -> Option<&mut Process> {
        self.nodes.get_mut(&node)?.process.as_mut()
    }

    fn start(&mut self, id: u64) -> Checked {
        let now = self.queue.now();
        let may_start =
            self.nodes.get(&id).is_some_and(|node| node.process.is_none() && !node.retired && !node.is_off);
        if !may_start || !self.finish_rebuild(id) {
            return Ok(());
        }
        let node = self.nodes.get_mut(&id).expect("the member was just found");
        if let Some(lost) =
            super::fault_events::lost_by_rot(node, &self.settings.thresholds, &self.ledger, &self.rotten)
        {
            node.retired = true;
            self.stats.count(lost);
            return Ok(());
        }
        if self.sites.is_none()
            && let Some(log) = node.log_on_disk(&self.settings.thresholds)
        {
            self.stats.add("process: torn tail cut off", u64::from(log.torn));
            self.ledger.restarted(id, &log)?;
        }
        let started = node.start(&self.settings.thresholds, &mut self.chance, &self.logger);
        let alive = ProcessId { node: id, life: node.life };
        match started {
            StartResult::Runs { applied } => {
                self.applied.insert(id, applied);
                self.stats.count("process: started");
                self.coverage.met(Feature::Recovery, now);
                self.ledger.answers.started(id);
            }
            StartResult::Refuses(reason) => {
                return Err(Violation::new(
                    "starts_again",
                    format!("member {id} refuses to start: {reason}"),
                ));
            }
        }
        self.trace.note(format_args!("start {id}"));
        self.note_loaded_state(id);
        let node = &self.nodes[&id];
        let tick = node.clock.true_duration(super::node::TICK_MS * MS);
        self.queue.at(now + self.chance.below(tick), SimEvent::Tick(alive));
        self.plan(alive, 0);
        for other in self.greet_all(id) {
            self.input(id, CoreInput::Handshake { node: MemberId(other), level: None });
        }
        Ok(())
    }

    /// Schedules a round of a process, unless one is scheduled already.
    pub fn plan(&mut self, alive: ProcessId, delay: Time) {
        let now = self.queue.now();
        let Some(process) = self.nodes.get_mut(&alive.node).and_then(|node| node.process.as_mut()) else {
            return;
        };
        if !process.planned {
            process.planned = true;
            let at = (now + delay).max(process.busy_until).max(process.frozen_until);
            self.queue.at(at, SimEvent::Work(alive));
        }
    }

    /// Adds an input to a member's inbox.
    pub fn input(&mut self, node: u64, input: CoreInput) {
        let Some(alive) = self.alive(node) else { return };
        if let Some(process) = self.nodes.get_mut(&node).and_then(|node| node.process.as_mut()) {
            process.inbox.push_back(input);
        }
        let delay = self.chance.below(30);
        self.plan(alive, delay);
    }

    fn tick(&mut self, alive: ProcessId) {
        if !self.lives(alive) {
            return;
        }
        let now = self.queue.now();
        let node = &self.nodes[&alive.node];
        let next = node.clock.true_duration(super::node::TICK_MS * MS);
        let is_paused = node.process.as_ref().is_some_and(|process| process.frozen_until > now);
        let lacks_ticks = node.process.as_ref().is_some_and(|process| process.no_ticks_until > now);
        self.queue.after(next, SimEvent::Tick(alive));
        if !is_paused {
            self.watch_core(alive.node);
        }
        if !is_paused && !lacks_ticks {
            // A real member keeps trying to connect to all others.
            self.greet_all(alive.node);
            self.input(alive.node, CoreInput::Tick);
        }
    }

    fn work(&mut self, alive: ProcessId) -> Checked {
        if !self.lives(alive) {
            return Ok(());
        }
        let now = self.queue.now();
        let Some(node) = self.nodes.get_mut(&alive.node) else { return Ok(()) };
        let ready_at =
            node.process.as_ref().map_or(0, |process| process.busy_until.max(process.frozen_until));
        if ready_at > now {
            self.queue.at(ready_at, SimEvent::Work(alive));
            return Ok(());
        }
        let is_damaged = self.rotten.contains_key(&alive.node);
        let round = if is_damaged { node.round_on_damage(now) } else { node.round(now) };
        if let Some(at) = node.next_timer(now) {
            self.queue.at(at, SimEvent::Timer(alive));
        }
        self.take_notes(alive.node)?;
        match round {
            Ok(more) => {
                let took = 20 + self.chance.exponential(100);
                let end = now + took;
                if let Some(process) = self.nodes.get_mut(&alive.node).and_then(|node| node.process.as_mut())
                {
                    process.busy_until = end;
                    // About every twentieth round counts as busy.
                    if took > 320 {
                        process.core.note_busy_round();
                    }
                }
                self.queue.at(end, SimEvent::Release(alive));
                if more {
                    self.plan(alive, 0);
                }
                Ok(())
            }
            Err(reason) => self.round_failed(alive.node, &reason),
        }
    }

    fn release(&mut self, alive: ProcessId) -> Checked {
        if !self.lives(alive) {
            return Ok(());
        }
        let held = match self.nodes.get_mut(&alive.node).and_then(|node| node.process.as_mut()) {
            Some(process) => std::mem::take(&mut process.held),
            None => return Ok(()),
        };
        self.effects(alive, held)?;
        self.publish_freshness(alive.node);
        Ok(())
    }

    /// Carries out the outputs of a round.
    pub fn effects(&mut self, alive: ProcessId, outputs: Vec<CoreOutput>) -> Checked {
        for output in outputs {
            self.effect(alive, output)?;
        }
        Ok(())
    }
}

/// Returns a logger that drops all lines, unless the trace is printed.
fn logger(print: bool) -> slog::Logger {
    if print {
        return slog::Logger::root(super::trace::PrintLog, slog::o!());
    }
    slog::Logger::root(slog::Discard, slog::o!())
}
