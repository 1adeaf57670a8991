//! The half of the core that owns the state: it applies committed entries and sends all replies.
//!
//! The applier sends all replies and watch frames in one order: first the frames for an entry, then the entry's
//! replies, then replies to reads of the state after the entry. [`watch`](crate::core::watch) explains the guarantees that
//! follow from this.

mod apply;
mod cluster;
mod comparison;
mod count_index;
pub mod heavy_entry;
mod log_clock;
mod planted_bugs;
mod read_pause;
mod read_turns;
mod requests;
mod timed_work;
mod waiting;
mod write_checks;
mod znodes;

use crate::core::cluster_view::ClusterView;
use crate::core::io::{CoreOutput, Now};
use crate::core::messages::{LeaderTerm, ToApplier, ToDriver};
use crate::core::options::CoreOptions;
use crate::core::request::RaftRole;
use crate::core::session::tracker::{TrackedSessionInfo, Tracker, TrackerOptions};
use crate::core::watch::hub::{AddressedFrame, Hub, HubOptions};
use crate::core::writes::PendingWrites;
use crate::storage::StorageResult;
use crate::storage::state::{FlushJob, StateStore};
use crate::storage::table_damage::catch_damage;
use comparison::StateComparison;
use heavy_entry::HeavyEntry;
use log_clock::LogClock;
use oarlock_state::test_assert;
use oarlock_state::{LoadError, Machine};
use oarlock_types::command::QueryReply;
use oarlock_types::{Caller, LogEntry, Query, Revision, SessionId};
use read_turns::ReadTurns;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use waiting::PendingReads;
use znodes::ZnodeClients;

/// Microseconds between two steps of reclaiming history. No client waits for the freed space, and all members reclaim
/// at the same time. So the steps are spread, and writes go first, including those of other processes on a busy
/// machine.
const RECLAIM_EVERY_US: u64 = 4_000;
/// Microseconds for which upkeep rests after it has met a damaged table. All members may have the same damage, and
/// reach it together, so that must not end them.
const AFTER_DAMAGE_US: u64 = 10_000_000;
/// Number of sessions that are read at once when a state is loaded.
const SESSIONS_PAGE: u64 = 4_096;

/// Callback for each applied entry, with its effects, and the state's digest after the entry.
pub type ApplyObserver = Box<dyn FnMut(&LogEntry, &oarlock_state::AppliedEntry, u128) + Send>;

/// Applies entries to the state. Owns the state, sessions, watches, and the requests that wait for entries.
pub struct Applier {
    options: CoreOptions,
    logger: slog::Logger,
    pub(crate) machine: Machine,
    store: StateStore,
    tracker: Tracker,
    log_clock: LogClock,
    comparison: StateComparison,
    reads: PendingReads,
    read_turns: ReadTurns,
    scan_ahead: Option<write_checks::ScanAhead>,
    hub: Hub,
    znode_clients: ZnodeClients,
    /// Committed entries that are not applied yet. The replica limits their size, and leaves further ones in the log.
    backlog: VecDeque<LogEntry>,
    heavy_entry: HeavyEntry,
    /// A staged snapshot is replacing the state.
    installing: bool,
    leader_term: LeaderTerm,
    /// Index of the last state digest whose comparison this leader has proposed.
    digest_proposed: u64,
    /// Index up to which the next checkpoint must reach; `None` if no checkpoint is needed. The checkpoint is made once
    /// everything up to this index is on disk. Later writes do not delay it: under a steady load, there are always
    /// some.
    checkpoint_wanted: Option<u64>,
    /// The overlay must be written to disk even if it is small, because disk space is low.
    flush_wanted: bool,
    /// The flush that waits until this member's log is durable up to its last entry.
    waiting_flush: Option<FlushJob>,
    /// Time of the next step of reclaiming history, in microseconds on the monotonic clock.
    next_reclaim_us: u64,
    /// Number of applied events that no step of reclaiming history has made up for yet.
    unreclaimed_events: usize,
    count_index_pace: count_index::CountIndexPace,
    /// Applied and durable index in the last report to the driver.
    reported_progress: Option<(u64, u64)>,
    cluster: Arc<ClusterView>,
    was_member: bool,
    frames: Vec<AddressedFrame>,
    ticked: bool,
    /// Result of [`are_deadlines_suspended`](Self::are_deadlines_suspended) in the last round.
    were_deadlines_suspended: bool,
    /// Time of the last tick, if a heavy entry was being applied then.
    heavy_entry_tick_us: Option<u64>,
    /// Callers of the connections that have watches, by connection. Connections without an entry are anonymous.
    watch_callers: BTreeMap<u64, Caller>,
    timed_work: timed_work::TimedWork,
    observer: Option<ApplyObserver>,
    /// Messages for the driver's next round, in order.
    pub(super) to_driver: Vec<ToDriver>,
    /// Actions for the runtime or the simulator, in order. The driver adds some, too.
    pub(super) outputs: Vec<CoreOutput>,
}

impl Applier {
    /// Continues from a stored state, and publishes the view of the cluster.
    ///
    /// # Errors
    /// The state is damaged, or has the format of another version.
    pub fn new(options: &CoreOptions, store: StateStore, logger: slog::Logger) -> Result<Self, LoadError> {
        let machine = load_machine(&store, options)?;
        let tracker = Tracker::new(tracker_options(options), sessions(&machine, &store).into_iter());
        let hub = Hub::new(hub_options(options), machine.revision()).with_room(options.room.clone());
        let mut applier = Self {
            log_clock: LogClock::new(machine.log_ms(), tracker.fair_us()),
            comparison: StateComparison::new(&machine, options.memory.is_copy),
            tracker,
            hub,
            znode_clients: ZnodeClients::new(options),
            reads: PendingReads::default(),
            read_turns: ReadTurns::default(),
            scan_ahead: None,
            backlog: VecDeque::new(),
            heavy_entry: HeavyEntry::None,
            installing: false,
            leader_term: LeaderTerm::default(),
            digest_proposed: 0,
            checkpoint_wanted: None,
            flush_wanted: false,
            waiting_flush: None,
            next_reclaim_us: 0,
            unreclaimed_events: 0,
            count_index_pace: count_index::CountIndexPace::default(),
            reported_progress: None,
            cluster: Arc::default(),
            was_member: false,
            frames: Vec::new(),
            ticked: false,
            were_deadlines_suspended: false,
            heavy_entry_tick_us: None,
            watch_callers: BTreeMap::new(),
            timed_work: timed_work::TimedWork::default(),
            observer: None,
            to_driver: Vec::new(),
            outputs: Vec::new(),
            options: options.clone(),
            logger,
            machine,
            store,
        };
        applier.load_cluster_view();
        applier.report_progress();
        Ok(applier)
    }

    /// Calls `observer` for every entry that is applied from now on. Tests compare replicas with it.
    pub fn observe(&mut self, observer: ApplyObserver) {
        self.observer = Some(observer);
    }

    /// Does one round: processes messages, applies committed entries, and replies to requests. `writes` belong to the
    /// driver, and contain the origins of the requests. Returns true if another round at once would have something to
    /// do.
    ///
    /// # Errors
    /// A store cannot be opened.
    pub fn round(
        &mut self,
        now: Now,
        messages: impl Iterator<Item = ToApplier>,
        writes: &mut PendingWrites,
    ) -> StorageResult<bool> {
        // Messages keep the driver's order: for example, a new role must be known before the keep-alives that were
        // accepted in it. Entries and confirmed reads are only queued here.
        for message in messages {
            self.take(now, message, writes)?;
        }

        // Applying before serving only saves a round: each read and keep-alive waits for its own index.
        self.apply_backlog(now, writes);
        // This decides whether the state is trusted. It must precede `serve_reads` and `serve_sessions`, or they
        // would answer reads and expire sessions for one more round from a state that is in dispute.
        self.compare_state(now);

        // These four calls may be swapped. None of them changes the replicated state.
        let reads_left = self.serve_reads(now);
        let znode_reads_left = self.serve_znode_reads();
        let removals_left = !self.installing && self.continue_scan_ahead(now);
        let sessions_left = self.serve_sessions(now, writes.allowance);
        // `serve_watches` comes last, because it sends all remaining watch frames.
        let watches_left = self.serve_watches();
        test_assert!(self.frames.is_empty(), "no frame waits for the next round");

        // Local upkeep, which is safe in any order. The flush comes last, so that it includes the work of the others.
        self.reclaim(now);
        self.maintain_count_index(now);
        self.write_behind();

        // The driver forgets the writes up to the reported entry, or repeats them as lost. So an entry is reported
        // only after its writes were answered, which `apply_backlog` does.
        self.report_progress();

        let can_apply_more = !self.backlog.is_empty() && self.may_apply();
        let entries_left = self.heavy_entry.is_done() || can_apply_more;
        Ok(entries_left || reads_left || znode_reads_left || removals_left || watches_left || sessions_left)
    }

    /// Processes messages and answers keep-alives, but leaves entries and queued reads to the next [round](Self::round).
    ///
    /// # Errors
    /// A store cannot be opened.
    pub fn message_round(
        &mut self,
        now: Now,
        messages: impl Iterator<Item = ToApplier>,
        writes: &mut PendingWrites,
    ) -> StorageResult<()> {
        for message in messages {
            self.take(now, message, writes)?;
        }

        // These calls keep the order that they have in a full round, for the same reasons.
        self.compare_state(now);
        self.read_turns.pause.advance(now.mono_us);
        self.serve_sessions(now, writes.allowance);
        self.flush_frames();
        self.report_progress();
        Ok(())
    }

    /// Time at which another round has something to do even if no input arrives, in microseconds on the monotonic
    /// clock; `None` if there is no such work.
    pub fn wants_round_us(&self) -> Option<u64> {
        self.reclaim_due_us()
            .into_iter()
            .chain(self.count_index_due_us())
            .chain(self.read_turns.pause.end_us())
            .min()
    }

    fn reclaim_due_us(&self) -> Option<u64> {
        let reclaims =
            !self.installing && !self.heavy_entry.blocks_state_writes() && !self.machine.is_reclaimed();
        reclaims.then_some(self.next_reclaim_us)
    }

    /// Revision of the state.
    pub fn revision(&self) -> Revision {
        self.machine.revision()
    }

    fn leads(&self) -> bool {
        self.leader_term.role == RaftRole::Leader
    }

    /// Returns true while no session, delay or absence may end: from the order of a failover to the end of its pause,
    /// after another site has taken over, and while the data is frozen.
    fn are_deadlines_suspended(&self) -> bool {
        let sites = &self.cluster.sites;
        let is_ordered = self.options.failover.as_ref().is_some_and(|order| order.timeline > sites.timeline);
        is_ordered || sites.is_paused() || sites.succeeded_by.is_some() || self.machine.freeze().is_some()
    }

    /// Moves the frames of the watches to the outputs. Must be called before every reply.
    fn flush_frames(&mut self) {
        self.outputs.extend(self.frames.drain(..).map(|(origin, frame)| CoreOutput::Watch { origin, frame }));
    }

    /// Returns true if entries may be applied now. They must wait while the state is being replaced, while a heavy
    /// entry is being applied, while watches are checked for lost permissions, and while the overlay is far too large
    /// because the disk is slow.
    fn may_apply(&self) -> bool {
        let is_free = !self.installing && self.heavy_entry.is_none();
        is_free && !self.hub.has_unreviewed() && !self.store.is_overfull()
    }

    /// Does one step of reclaiming compacted history, if one is due.
    fn reclaim(&mut self, now: Now) {
        let Some(due_us) = self.reclaim_due_us() else {
            self.unreclaimed_events = 0;
            return;
        };
        if due_us > now.mono_us {
            return;
        }
        self.next_reclaim_us = now.mono_us + RECLAIM_EVERY_US;

        // On a full disk, the removals would pile up in memory, until no entry could be applied any more.
        if self.store.is_flush_late() {
            return;
        }

        // Reclaim at least as many events as are added, if not in this step, then in later ones.
        let extra_events = self.unreclaimed_events.min(self.options.round_records / 4);
        self.unreclaimed_events -= extra_events;

        // Reclaiming is local to this member and belongs to no entry, so the applied index stays the same.
        let budget = self.options.reclaim_events + extra_events;
        let Ok(mutations) = catch_damage(|| self.machine.reclaim(&self.store, budget)) else {
            self.next_reclaim_us = now.mono_us + AFTER_DAMAGE_US;
            return;
        };
        let applied = self.store.applied();
        self.store.write(mutations, applied);
    }

    /// Requests a checkpoint that is due, and prepares the next flush of the state.
    fn write_behind(&mut self) {
        if self.installing {
            return;
        }

        // A checkpoint copies what is on disk. It is requested before the next flush is prepared: under a steady
        // load, there would otherwise always be a flush in its way.
        let durable = self.store.durable_applied();
        if !self.store.is_flushing() && self.checkpoint_wanted.take_if(|index| *index <= durable).is_some() {
            self.outputs.push(CoreOutput::Checkpoint);
        }

        let is_wanted = std::mem::take(&mut self.flush_wanted) || self.checkpoint_wanted.is_some();
        let job = if is_wanted { self.store.freeze_now() } else { self.store.maybe_freeze() };
        self.queue_flush(job);
    }

    /// Keeps a flush until [`start_flush`](Self::start_flush) finds the log durable enough.
    fn queue_flush(&mut self, job: Option<FlushJob>) {
        if let Some(job) = job {
            let job = job.with_count_index(self.machine.save_count_index());
            assert!(self.waiting_flush.is_none(), "there is one flush at a time");
            self.waiting_flush = Some(job);
        }
    }

    /// Starts the waiting flush, if the log is durable up to the last entry in it. Entries are applied before that, and
    /// a member cannot start with a state that is ahead of its log.
    pub fn start_flush(&mut self, log_durable: u64) {
        test_assert!(!self.installing || self.waiting_flush.is_none(), "a replaced state is not flushed");
        let may_start =
            |job: &mut FlushJob| job.applied() <= log_durable || oarlock_state::planted("flush_before_log");
        self.outputs.extend(self.waiting_flush.take_if(may_start).map(CoreOutput::Flush));
    }

    /// Returns true if committed entries wait because the disk of the state cannot keep up.
    pub fn waits_for_disk(&self) -> bool {
        !self.backlog.is_empty() && self.store.is_overfull()
    }

    /// Reports the applied and the durable index to the driver, if they have changed.
    fn report_progress(&mut self) {
        let applied = self.machine.applied().get();
        let durable = self.store.durable_applied();
        if self.reported_progress != Some((applied, durable)) {
            self.reported_progress = Some((applied, durable));
            let term = self.machine.applied_term().get();
            self.to_driver.push(ToDriver::Progress {
                applied,
                revision: self.machine.revision(),
                term,
                durable,
            });
        }
    }
}

fn load_machine(store: &StateStore, options: &CoreOptions) -> Result<Machine, LoadError> {
    Ok(Machine::load(store)?.with_count_index(options.count_index, store.saved_count_index().as_ref()))
}

/// Reads all sessions from the state.
fn sessions(machine: &Machine, store: &StateStore) -> Vec<TrackedSessionInfo> {
    // Until this cluster opened, etcd renewed the leases.
    let opened_ms = oarlock_state::etcd_move::progress(store).and_then(|progress| progress.opened_ms());
    let mut all = Vec::new();
    let mut after = SessionId(0);
    loop {
        let query = Query::Sessions { after, limit: SESSIONS_PAGE };
        let Ok(QueryReply::Sessions { sessions, more }) = machine.read(store, &query) else {
            return all;
        };
        all.extend(sessions.into_iter().map(|found| TrackedSessionInfo {
            session: found.session,
            timeout_ms: found.timeout_ms,
            last_touch: found.last_touch,
            touched_ms: found.touched_ms.max(opened_ms),
            owner: found.principal,
        }));
        match all.last() {
            Some(last) if more => after = last.session,
            Some(_) | None => return all,
        }
    }
}

fn tracker_options(options: &CoreOptions) -> TrackerOptions {
    TrackerOptions {
        stall_us: 2 * options.tick_us(),
        contact_us: 3 * options.tick_us(),
        give_up_us: options.request_timeout_ms * 1_000,
        waiting_max: options.pending_requests_max,
    }
}

fn hub_options(options: &CoreOptions) -> HubOptions {
    HubOptions {
        recent_bytes: options.watch_recent_bytes,
        first_credit: options.watch_credit_bytes,
        unread_bytes: options.watch_buffer_bytes,
        page_bytes: options.watch_page_bytes,
        progress_us: options.watch_progress_ms * 1_000,
    }
}
