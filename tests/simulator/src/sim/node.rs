//! Machine and process of a member. The disks survive a crash, the process does not.

use super::base::SimBase;
use super::chance::Chance;
use super::clock::Clock;
use super::disk::SimDisk;
use super::doors::ProcessDoors;
use super::first_numbers::FirstNumbers;
use super::observed_log::{LogNote, LogObserver, ObservedLog, entry_hash};
use super::overload::ProcessOverload;
use super::plants;
use super::queue::{MS, Time};
use super::thresholds::{Thresholds, adjust, state_options};
use bytes::Bytes;
use oarlock_node::core::consensus::{self, Replica, ReplicaOptions, SnapshotMeta};
use oarlock_node::core::io::{CoreInput, CoreOutput, Now};
use oarlock_node::core::member_core::{CoreOptions, MemberCore};
use oarlock_node::core::peer_memory::PeerMemory;
use oarlock_node::core::request::{MemberRequest, Origin};
use oarlock_node::core::sites::FailoverOrder;
use oarlock_node::storage::log::{LogOptions, SegmentedLog, TornTail};
use oarlock_node::storage::state::{StateOptions, StateStore};
use oarlock_node::storage::{BaseStore, LogStore};
use oarlock_state::keys;
use oarlock_state::{AppliedEntry, Machine};
use oarlock_types::command::ClusterMember;
use oarlock_types::site::SiteId;
use oarlock_types::{LogEntry, MemberId, ReleaseLevel, Revision};
use raft::eraftpb::HardState;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex};

/// Milliseconds between two ticks.
pub const TICK_MS: u64 = 100;
/// Id of the simulated cluster.
const CLUSTER_ID: u64 = 0xc1;

/// Copy of the state that can be sent as a snapshot.
#[derive(Clone)]
pub struct Checkpoint {
    /// Description of the state.
    pub meta: SnapshotMeta,
    /// Records of the state.
    pub records: Arc<Vec<(Bytes, Bytes)>>,
}

/// An entry that a member has applied.
pub struct ApplyNote {
    /// The entry.
    pub entry: LogEntry,
    /// Effects of the entry.
    pub applied: AppliedEntry,
    /// Digest of the state after the entry.
    pub digest: u128,
}

/// Requests that a process has got and answered.
pub struct AnswerNotes {
    /// Microseconds for which the process has been awake by its own clock, counted in ticks.
    pub awake: u64,
    /// Requests that arrived.
    pub asked: Vec<(Origin, MemberRequest)>,
    /// Connections whose end was reported to the process.
    pub gone: Vec<u64>,
    /// Requests that the process has answered.
    pub answered: Vec<Origin>,
}

/// A member: its machine, and its process while it runs.
pub struct Node {
    /// Id of the member.
    pub id: u64,
    /// Clocks.
    pub clock: Clock,
    /// Disk of the log.
    pub disk: SimDisk,
    /// Disk of the state.
    pub base: SimBase,
    /// Snapshot from which the state was installed, if it was.
    pub came_from: Option<SnapshotMeta>,
    /// Received snapshots that are not installed yet.
    pub staged: BTreeMap<u64, Checkpoint>,
    /// The last checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// Number of the current process. Events for earlier processes are ignored.
    pub life: u64,
    /// The running process.
    pub process: Option<Process>,
    /// True if the member was removed from the cluster, or its disk is lost. It never starts again.
    pub retired: bool,
    /// True while the member's site has no power.
    pub is_off: bool,
    /// Id of the member's cluster. Members with different ids exchange no messages.
    pub cluster_id: u64,
    /// The last failover order that the member took.
    pub order: Option<FailoverOrder>,
    /// Index and term of the state that the process loaded last, at its start or from a snapshot.
    pub loaded: (u64, u64),
    /// Release level that the member's program knows. Some founding members begin with an earlier release, and have the
    /// current one from their first restart on.
    pub program: ReleaseLevel,
    /// Saved record of the other members' directories.
    pub memory: PeerMemory,
    /// Advertised peer URLs; empty in runs that do not simulate addresses.
    pub peer_urls: Vec<String>,
    log_changes: LogObserver,
}

/// A running process.
pub struct Process {
    pub(super) core: MemberCore,
    /// Streams of clients, and the freshness that ends them.
    pub doors: ProcessDoors,
    /// Lag of applying, and room for responses.
    pub overload: Arc<ProcessOverload>,
    /// Inputs since the last round.
    pub inbox: VecDeque<CoreInput>,
    /// End of the current round.
    pub busy_until: Time,
    /// Time until which the process is paused.
    pub frozen_until: Time,
    /// Time until which the process gets no ticks.
    pub no_ticks_until: Time,
    /// Time before which no new sync of the log ends.
    pub syncs_hang_until: Time,
    /// End of the last job on the background thread.
    pub background_busy_until: Time,
    /// Effects of the current round.
    pub held: Vec<CoreOutput>,
    /// True if a round is scheduled.
    pub planned: bool,
    /// Time of the last scheduled [`Timer`](super::event::SimEvent::Timer).
    timer_at: Time,
    /// Number of ticks.
    ticks: u64,
    /// Requests that have arrived since the last call of `answer_notes`, and requests that were answered.
    asked: Vec<(Origin, MemberRequest)>,
    gone: Vec<u64>,
    answered: Vec<Origin>,
    applies: Arc<Mutex<Vec<ApplyNote>>>,
    /// Number of the process of each other member whose release level is known.
    pub greeted: BTreeMap<u64, u64>,
}

/// Contents of a log on disk.
pub struct DiskLog {
    /// Index and term of the entry before the first one.
    pub base: (u64, u64),
    /// Index, term and hash of each entry.
    pub entries: Vec<(u64, u64, u64)>,
    /// Current term, and the member that got the vote; zero for none.
    pub vote: (u64, u64),
    /// True if the last write was incomplete and was cut off.
    pub torn: bool,
    /// Writes of the last process, which may or may not be on disk.
    pub written: Vec<LogNote>,
}

/// Result of a start.
pub enum StartResult {
    /// The process runs, with the state after this entry.
    Runs {
        /// Index of the entry.
        applied: u64,
    },
    /// The process refuses to start because of damage.
    Refuses(String),
}

impl Node {
    /// Creates a machine with empty disks for a member.
    pub fn new(id: u64, clock: Clock) -> Self {
        Self {
            id,
            clock,
            disk: SimDisk::default(),
            base: SimBase::default(),
            came_from: None,
            staged: BTreeMap::new(),
            checkpoint: None,
            life: 0,
            process: None,
            retired: false,
            is_off: false,
            cluster_id: CLUSTER_ID,
            order: None,
            loaded: (0, 0),
            program: ReleaseLevel::KNOWN,
            memory: PeerMemory::default(),
            peer_urls: Vec::new(),
            log_changes: LogObserver::default(),
        }
    }

    /// Writes the first records of a founding member.
    pub fn found(&mut self, ids: &[u64], thresholds: &Thresholds) {
        self.found_at(ids, thresholds, FirstNumbers::FIRST);
    }

    /// Writes the first records of a founding member, in a cluster that starts with these numbers.
    pub fn found_at(&mut self, ids: &[u64], thresholds: &Thresholds, numbers: FirstNumbers) {
        let members: Vec<ClusterMember> = ids.iter().map(|id| member(*id)).collect();
        let voters: Vec<MemberId> = ids.iter().copied().map(MemberId).collect();
        let conf = consensus::conf::initial(&voters, &[]);
        let base: Arc<dyn BaseStore> = Arc::new(self.base.clone());
        let mut store = StateStore::open(base, state_options(thresholds)).expect("an empty map can be read");
        let mut records = Machine::bootstrap(&members, conf, CLUSTER_ID);
        for record in records.iter_mut().filter(|record| record.key == keys::COUNTERS) {
            record.value = record.value.take().map(|value| numbers.put_into(&value));
        }
        store.write(records, numbers.index);
        let job = store.freeze_now().expect("something was written");
        job.run().expect("no trouble is armed yet");
        let (mut log, _) = self.open_log(thresholds, 0).expect("an empty disk can be opened");
        let FirstNumbers { index, term, .. } = numbers;
        let hard_state = HardState { term, vote: 0, commit: index };
        log.reset(index, term, &hard_state).expect("no trouble is armed yet");
    }

    fn open_log(
        &self,
        thresholds: &Thresholds,
        salt: u64,
    ) -> Result<(SegmentedLog, Option<TornTail>), String> {
        let (segment_bytes, window_bytes) = (thresholds.segment_bytes, thresholds.window_bytes);
        let options = LogOptions { segment_bytes, window_bytes, salt };
        SegmentedLog::open(Box::new(self.disk.clone()), Path::new("log"), options).map_err(|e| e.to_string())
    }

    /// Starts the process from its disks.
    pub fn start(
        &mut self,
        thresholds: &Thresholds,
        chance: &mut Chance,
        logger: &slog::Logger,
    ) -> StartResult {
        self.life += 1;
        if self.life > 1 {
            self.program = ReleaseLevel::KNOWN;
        }
        match self.try_start(thresholds, chance, logger) {
            Ok((process, applied)) => {
                self.process = Some(process);
                StartResult::Runs { applied }
            }
            Err(reason) => StartResult::Refuses(reason),
        }
    }

    fn try_start(
        &mut self,
        thresholds: &Thresholds,
        chance: &mut Chance,
        logger: &slog::Logger,
    ) -> Result<(Process, u64), String> {
        oarlock_state::test_assertions::enable();
        let (log, _) = self.open_log(thresholds, chance.number())?;
        self.log_changes.clear();
        let mut log = ObservedLog::new(log, self.log_changes.clone());
        if let Some(meta) = &self.came_from {
            consensus::finish_install(&mut log, meta).map_err(|error| error.to_string())?;
        }
        let base: Arc<dyn BaseStore> = Arc::new(self.base.clone());
        let store = StateStore::open(base, state_options(thresholds)).map_err(|error| error.to_string())?;
        let machine = Machine::load(&store).map_err(|error| error.to_string())?;
        let applied = store.applied();
        let mut options = CoreOptions::new(MemberId(self.id), chance.number() | 1, chance.number());
        adjust(&mut options, thresholds);
        let overload = Arc::new(ProcessOverload::default());
        options.room = overload.clone();
        options.level = self.program;
        options.peer_urls.clone_from(&self.peer_urls);
        options.failover = self.order.clone();
        if self.memory.directory_id == 0 {
            self.memory.directory_id = options.boot;
        }
        self.memory.enter_cluster(self.cluster_id);
        options.memory = self.memory.clone();
        self.loaded = (applied, machine.applied_term().get());
        let replica_options = ReplicaOptions {
            seed: options.seed,
            boot: options.boot,
            applied,
            conf_state: machine.conf_state().clone(),
            catch_up_entries: thresholds.catch_up_entries,
            // The limit is low, because entries are small here, and followers must receive missing entries in several
            // rounds.
            max_message_bytes: 4 << 10,
            queue_bytes: thresholds.queue_bytes,
            failover: self.order.as_ref().and_then(|order| order.pending_for(machine.sites())),
            ..ReplicaOptions::of(MemberId(self.id))
        };
        let replica =
            Replica::new(replica_options, Box::new(log), logger.clone()).map_err(|e| e.to_string())?;
        let mut core =
            MemberCore::new(options, replica, store, logger.clone()).map_err(|error| error.to_string())?;
        let applies = Arc::new(Mutex::new(Vec::new()));
        let notes = applies.clone();
        core.observe(Box::new(move |entry, applied, digest| {
            let note = ApplyNote { entry: entry.clone(), applied: applied.clone(), digest };
            notes.lock().expect("the simulator has one thread and ends at a panic").push(note);
        }));
        let process = Process {
            core,
            doors: ProcessDoors::default(),
            overload,
            inbox: VecDeque::new(),
            busy_until: 0,
            frozen_until: 0,
            no_ticks_until: 0,
            syncs_hang_until: 0,
            background_busy_until: 0,
            held: Vec::new(),
            planned: false,
            timer_at: 0,
            ticks: 0,
            asked: Vec::new(),
            gone: Vec::new(),
            answered: Vec::new(),
            applies,
            greeted: BTreeMap::new(),
        };
        Ok((process, applied))
    }

    /// Reads the log on disk.
    pub fn log_on_disk(&self, thresholds: &Thresholds) -> Option<DiskLog> {
        let (log, torn) = self.open_log(thresholds, 1).ok()?;
        let entries = log.entries(log.first_index(), log.last_index() + 1, u64::MAX).ok()?;
        let base = log.base();
        let entries = entries.iter().map(|entry| (entry.index, entry.term, entry_hash(entry))).collect();
        let hard_state = log.hard_state();
        let (vote, written) = ((hard_state.term, hard_state.vote), self.log_changes.written());
        Some(DiskLog { base, entries, vote, torn: torn.is_some(), written })
    }

    /// Ends the process. With `kill`, the machine continues to run; otherwise it loses power.
    pub fn crash(&mut self, chance: &mut Chance, kill: bool) {
        self.process = None;
        self.disk.power_cut(chance, kill);
        self.base = self.base.after_crash(chance);
    }

    /// Returns the times of the clocks.
    pub fn now(&self, now: Time) -> Now {
        Now { mono_us: self.clock.mono_us(now), wall_ms: self.clock.wall_ms(now) }
    }

    /// Reads the log clock of the running process, if it has one.
    pub fn log_time_ms(&self) -> Option<u64> {
        self.process.as_ref()?.core.log_time_ms()
    }

    /// Returns the revision of the running process.
    pub fn revision(&self) -> Option<Revision> {
        Some(self.process.as_ref()?.core.revision())
    }

    /// Runs one round with all inputs. Returns whether there is work for another one.
    pub fn round(&mut self, now: Time) -> Result<bool, String> {
        let at = self.now(now);
        let Some(process) = &mut self.process else { return Ok(false) };
        process.planned = false;
        process.core.withhold_entries(process.overload.begin_round(now));
        let is_awake = !process.overload.lacks_room() && !process.core.waits_for_heavy_entry();
        for input in process.inbox.drain(..) {
            match &input {
                CoreInput::Tick if is_awake => process.ticks += 1,
                CoreInput::Request { origin, request, .. } => process.asked.push((*origin, request.clone())),
                CoreInput::Disconnected { conn } => process.gone.push(*conn),
                _ => {}
            }
            process.core.input(at, input);
        }
        let more = process.core.round(at);
        let mut outputs = process.core.take_outputs();
        outputs.retain(|output| !plants::is_lost(output));
        let origin = |output: &CoreOutput| match output {
            CoreOutput::Reply { origin, .. } => Some(*origin),
            _ => None,
        };
        process.answered.extend(outputs.iter().filter_map(origin));
        process.held.extend(outputs);
        more.map_err(|error| error.to_string())
    }

    /// Returns the time for which the core has requested a round, unless a timer is set for that time or before.
    pub fn next_timer(&mut self, now: Time) -> Option<Time> {
        let process = self.process.as_mut()?;
        let wanted_us = process.core.wants_round_us().map(|at| at.saturating_sub(self.clock.mono_us(now)));
        let left_us = wanted_us.into_iter().chain(process.overload.retry_in_us()).min()?;
        // The conversion rounds down.
        let at = now + self.clock.true_duration(left_us) + 2;
        if (now + 1..=at).contains(&process.timer_at) {
            return None;
        }
        process.timer_at = at;
        Some(at)
    }

    /// Runs one round of a member whose disk is damaged. The consensus panics if it reads damaged entries, which ends
    /// the process.
    ///
    /// # Errors
    /// As of [`round`](Self::round), and the damage.
    ///
    /// # Panics
    /// If a round panics for another reason.
    pub fn round_on_damage(&mut self, now: Time) -> Result<bool, String> {
        let round = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.round(now)));
        round.unwrap_or_else(|reason| match reason.downcast_ref::<String>() {
            Some(text) if text.contains("Damaged") => Err(text.clone()),
            _ => std::panic::resume_unwind(reason),
        })
    }

    /// Returns the changes of the log since the last call.
    pub fn log_notes(&self) -> impl Iterator<Item = LogNote> {
        std::iter::from_fn(|| self.log_changes.take()).map(|note| plants::log_note(self.id, note))
    }

    /// Returns the entries that were applied since the last call.
    pub fn apply_notes(&self) -> Vec<ApplyNote> {
        let Some(process) = &self.process else { return Vec::new() };
        let mut notes = process.applies.lock().expect("the simulator has one thread and ends at a panic");
        notes.drain(..).map(|note| plants::apply_note(self.id, note)).collect()
    }

    /// Returns the requests and answers since the last call.
    pub fn answer_notes(&mut self) -> Option<AnswerNotes> {
        let process = self.process.as_mut()?;
        Some(AnswerNotes {
            awake: process.ticks * TICK_MS * MS,
            asked: std::mem::take(&mut process.asked),
            gone: std::mem::take(&mut process.gone),
            answered: std::mem::take(&mut process.answered),
        })
    }

    /// Copies the state on disk, and keeps the copy for snapshots.
    pub fn take_checkpoint(&mut self) -> Option<SnapshotMeta> {
        let checkpoint = self.copy_state()?;
        Some(self.checkpoint.insert(checkpoint).meta.clone())
    }

    /// Copies the state on disk.
    pub fn copy_state(&self) -> Option<Checkpoint> {
        let records = plants::snapshot(self.base.records());
        let copy: Arc<dyn BaseStore> = Arc::new(SimBase::holding(&records));
        let store = StateStore::open(copy, StateOptions::default()).ok()?;
        let machine = Machine::load(&store).ok()?;
        let meta = SnapshotMeta {
            index: machine.applied().get(),
            term: machine.applied_term().get(),
            conf_state: machine.conf_state().clone(),
        };
        Some(Checkpoint { meta, records: Arc::new(records) })
    }

    /// Replaces the state by a received snapshot, atomically. Returns the new base store.
    pub fn install(&mut self, index: u64) -> Option<Arc<dyn BaseStore>> {
        let staged = self.staged.remove(&index)?;
        self.base = SimBase::holding(&staged.records);
        self.loaded = (index, staged.meta.term);
        self.came_from = Some(staged.meta);
        Some(Arc::new(self.base.clone()))
    }

    /// Checks the invariants of the state on disk.
    ///
    /// # Errors
    /// A violated invariant.
    pub fn check_state(&self) -> Result<(), String> {
        let base: Arc<dyn BaseStore> = Arc::new(self.base.clone());
        let store = StateStore::open(base, StateOptions::default()).map_err(|error| error.to_string())?;
        let machine = Machine::load(&store).map_err(|error| error.to_string())?;
        machine.check(&store)
    }
}

/// Returns the description of a founding member.
pub fn member(id: u64) -> ClusterMember {
    ClusterMember {
        node: MemberId(id),
        name: format!("n{id}"),
        peer_urls: vec![peer_url(id)],
        client_urls: Vec::new(),
        learner: false,
        stay_learner: false,
        version: String::new(),
        site: SiteId(0),
    }
}

/// Returns the address of a machine, which is known before its member has an id.
pub fn peer_url(machine: u64) -> String {
    format!("sim://{machine}")
}
