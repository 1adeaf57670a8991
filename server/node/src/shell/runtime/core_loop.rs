//! Loop of a member that passes inputs to the core, runs one round, and carries out the outputs of the core.
//!
//! | input | comes from | through |
//! | --- | --- | --- |
//! | requests, connections, credit for watches | doors, through [`Handle`] | the mailbox's `requests` |
//! | messages of other members | [`PeerTransport`] | the mailbox's `peers` |
//! | results of jobs, events of connections, free disk space | the member's threads and tasks | the mailbox's `own` |
//! | ticks | [`Clock`] | – |
//!
//! | output | goes to | through |
//! | --- | --- | --- |
//! | replies, watch frames | the connection's door | its [`ReplySink`] |
//! | messages and snapshots for other members | [`PeerTransport`] | a queue for each member |
//! | syncs of the log | its thread | [`SyncThread`] |
//! | heavy entries | their thread | a channel with room for one job |
//! | flushes, snapshots, freeing of disk space | the background thread | [`BackgroundQueue`] |
//! | role, members, users, status | doors | [`Handle`] |

use super::background::{BackgroundJob, BackgroundQueue};
use super::busy_time::BusyTime;
use super::clock::Clock;
use super::ledger_room::LedgerRoom;
use super::peer_events::MemberInbox;
use super::sync_thread::SyncThread;
use crate::core::apply_job::ApplyJob;
use crate::core::io::{CoreInput, CoreOutput, Now};
use crate::core::member_core::MemberCore;
use crate::core::peer_memory::PeerMemory;
use crate::core::request::{MemberRequest, Origin, RaftRole, Refusal};
use crate::shell::handle::{Handle, ReplySink};
use crate::shell::lifecycle::{StopNote, note_diverged};
use crate::shell::mailbox::{MailboxBatch, MailboxMessage};
use crate::shell::peer::PeerTransport;
use crate::storage::StorageError;
use crate::storage::table_damage::{DamageAlarm, catch_damage};
use crossbeam::channel::Sender;
use foldhash::fast::RandomState;
use oarlock_base::fatal;
use oarlock_base::observe::Metrics;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_types::MemberId;
use slog::{Logger, crit, error, info, warn};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Duration in seconds above which a round counts as [busy](MemberCore::note_busy_round).
const BUSY_ROUND: f64 = 0.005;
/// Duration in seconds above which a round counts as slow.
const SLOW_ROUND: f64 = 0.1;
/// Microseconds after which replies and frames that have found no room are tried again.
const ROOM_RETRY_US: u64 = 5_000;

/// Reason why a member has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// The member was asked to stop.
    Stopped,
    /// The member was removed from the cluster for good.
    Removed,
    /// The member's state is damaged, and its next start replaces it.
    Diverged,
    /// The member has lost data, or has another history than the leader. It must not start again; see the log.
    Untrusted,
    /// The member has taken an operator's order for its site, which its next start carries out.
    SiteOrder,
    /// The member had halted before a fatal entry. Its next start takes another state, or tries the entry again.
    Halted,
}

/// Next action of the loop.
pub(super) enum StepResult {
    /// Wait until something comes in, or for the next tick.
    Idle,
    /// Do another step at once.
    More,
    /// End the loop.
    Ended(ExitReason),
}

/// Receivers of the core's outputs, except for the doors.
pub(super) struct OutputTargets {
    pub(super) transport: PeerTransport,
    pub(super) background: BackgroundQueue,
    pub(super) room: Arc<LedgerRoom>,
    pub(super) sync_thread: SyncThread,
    pub(super) to_apply_thread: Sender<Box<ApplyJob>>,
    pub(super) peer_events: Arc<MemberInbox>,
    pub(super) metrics: Metrics,
    pub(super) data_dir: PathBuf,
    pub(super) alarm: Arc<DamageAlarm>,
}

/// The sink of one connection.
struct ConnectionSink {
    sink: Arc<dyn ReplySink>,
    replied_to: bool,
}

/// Loop that runs the core. Owns everything that only the core's thread needs.
pub(super) struct CoreLoop {
    core: MemberCore,
    handle: Handle,
    targets: OutputTargets,
    logger: Logger,
    clock: Clock,
    busy_time: BusyTime,
    /// The last attempt to save the memory of the other members has failed.
    has_save_failed: Arc<AtomicBool>,
    tick_us: u64,
    next_tick_us: u64,
    round_began_us: u64,
    /// Time of the next round for clients that wait for room; `u64::MAX` if none does.
    room_retry_us: u64,
    sinks: HashMap<u64, ConnectionSink, RandomState>,
    /// Connections that got replies or frames in this round.
    replied_to: Vec<u64>,
    batch: MailboxBatch,
    outputs: Vec<CoreOutput>,
    more: bool,
    /// A snapshot has replaced the state, and the old state was not deleted yet.
    installed: bool,
    leader: MemberId,
    exit_reason: Option<ExitReason>,
}

impl CoreLoop {
    pub(super) fn new(
        core: MemberCore,
        handle: Handle,
        targets: OutputTargets,
        tick: Duration,
        logger: Logger,
    ) -> Self {
        Self {
            core,
            handle,
            targets,
            logger,
            clock: Clock::new(),
            busy_time: BusyTime::default(),
            has_save_failed: Arc::default(),
            tick_us: tick.as_micros() as u64,
            next_tick_us: 0,
            round_began_us: 0,
            room_retry_us: u64::MAX,
            sinks: HashMap::default(),
            replied_to: Vec::new(),
            batch: MailboxBatch::default(),
            outputs: Vec::new(),
            // The core already has outputs when it starts.
            more: true,
            installed: false,
            leader: MemberId(0),
            exit_reason: None,
        }
    }

    /// Returns the time at which the next step has something to do, if no input arrives.
    pub(super) fn due(&self) -> Instant {
        self.clock.instant(self.due_us())
    }

    fn due_us(&self) -> u64 {
        self.core.wants_round_us().unwrap_or(u64::MAX).min(self.next_tick_us).min(self.room_retry_us)
    }

    /// Takes all inputs and runs one round, if there is anything to do.
    pub(super) fn step(&mut self) -> StepResult {
        match catch_damage(|| self.run_round()) {
            Ok(next) => next,
            Err(damage) => self.end_at_damage(&damage),
        }
    }

    /// Ends the member without the outputs of its last round, as in a crash: the core may be in the middle of an entry.
    fn end_at_damage(&self, damage: &StorageError) -> StepResult {
        crit!(self.logger, "this member cannot go on with its tables"; "error" => %damage);
        self.targets.alarm.demand_restart();
        StepResult::Ended(ExitReason::Diverged)
    }

    fn run_round(&mut self) -> StepResult {
        let emptied = std::mem::take(&mut self.batch);
        // The time of the next tick is close enough to the current time.
        let mut batch = self.handle.mailbox().take(emptied, self.next_tick_us);
        let now = self.clock.now();
        let ticked = now.mono_us >= self.next_tick_us;
        if batch.is_empty() && !self.more && now.mono_us < self.due_us() {
            self.batch = batch;
            return StepResult::Idle;
        }

        self.round_began_us = now.mono_us;
        self.feed_core(now, &mut batch, ticked);
        self.batch = batch;
        self.targets.metrics.rounds.inc();
        let freshness_before = self.core.freshness();
        match self.core.round(self.clock.now()) {
            Ok(more) => self.more = more,
            Err(proof @ (StorageError::DataLost(_) | StorageError::Contradiction(_))) => {
                let name = &self.handle.local_member().name;
                return self.stop_for_good(&StopNote::lost_data(&proof, name, &self.targets.data_dir));
            }
            Err(damage @ StorageError::DamagedTable(_)) => return self.end_at_damage(&damage),
            Err(error) => fatal::stop(&error),
        }

        self.handle.publish_revision(self.core.revision());
        self.handle.publish_log_time(self.core.log_time_ms());
        if ticked || self.core.freshness() != freshness_before {
            self.handle.publish_freshness(self.core.freshness());
        }
        let leads = self.leader == self.handle.local_member().node;
        if self.core.was_message_round() {
            self.busy_time.extend_round(leads);
        } else {
            self.busy_time.end_round(leads);
        }
        self.dispatch_outputs();
        self.room_retry_us =
            if self.targets.room.end_round() { now.mono_us + ROOM_RETRY_US } else { u64::MAX };
        self.finish_install();
        // A member that could not follow its order is removed when it is returned, and must wait for its new id.
        if self.targets.peer_events.is_told_removed() && self.handle.site_status().order.is_none() {
            self.removed();
        }
        if self.targets.peer_events.sites.must_restart() {
            self.end(ExitReason::SiteOrder);
        }

        let seconds = (self.clock.mono_us() - now.mono_us) as f64 / 1e6;
        self.targets.metrics.round_seconds.observe(seconds);
        if seconds > BUSY_ROUND {
            self.core.note_busy_round();
        }
        if seconds > SLOW_ROUND {
            self.targets.metrics.slow_rounds.inc();
        }
        match self.exit_reason {
            Some(exit_reason) => StepResult::Ended(exit_reason),
            None if self.more => StepResult::More,
            None => StepResult::Idle,
        }
    }

    fn feed_core(&mut self, now: Now, batch: &mut MailboxBatch, ticked: bool) {
        if ticked {
            let is_late = self.next_tick_us > 0 && now.mono_us > self.next_tick_us + self.tick_us;
            if is_late && self.leader == self.handle.local_member().node {
                self.targets.metrics.late_heartbeats.inc();
            }
            // After a stall, there is only one tick: the time during which this member was stalled does not prove that
            // other members have failed.
            self.next_tick_us = now.mono_us + self.tick_us;
            self.core.input(now, CoreInput::Tick);
        }
        let gathered = batch.peers.len() + batch.requests.len();
        if gathered > 0 {
            self.targets.metrics.round_inputs.observe(gathered as f64);
        }
        for input in batch.own.drain(..) {
            self.installed |= matches!(input, CoreInput::Installed { .. });
            self.core.input(now, input);
        }
        for (from, envelope) in batch.peers.drain(..) {
            self.core.input(now, CoreInput::Peer { from, envelope });
        }
        for mail in batch.requests.drain(..) {
            match mail {
                MailboxMessage::Open { conn, sink, account } => {
                    self.targets.room.open(conn, sink.clone(), account);
                    self.sinks.insert(conn, ConnectionSink { sink, replied_to: false });
                }
                MailboxMessage::Close { conn } => {
                    self.sinks.remove(&conn);
                    self.targets.room.close(conn);
                    self.core.input(now, CoreInput::Disconnected { conn });
                }
                // The receiver is gone if the archiver is.
                MailboxMessage::ReadLog(read, reply) => drop(reply.send(self.core.read_log(read))),
                MailboxMessage::Input(input) => {
                    self.targets.count(&input);
                    self.core.input(now, input);
                }
            }
        }
    }

    fn dispatch_outputs(&mut self) {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.core.drain_outputs(&mut outputs);
        for output in outputs.drain(..) {
            self.dispatch(output);
        }
        self.outputs = outputs;
        for conn in self.replied_to.drain(..) {
            if let Some(sink) = self.sinks.get_mut(&conn) {
                sink.replied_to = false;
                sink.sink.flush();
            }
        }
    }

    fn dispatch(&mut self, output: CoreOutput) {
        match output {
            CoreOutput::Send { to, mut envelope } => {
                if let Some(Body::Pong(pong)) = &mut envelope.body {
                    pong.busy_us = self.busy_time.of_last_rounds_us();
                }
                self.targets.transport.send(to, envelope);
            }
            CoreOutput::Reply { origin, result } => {
                self.targets.metrics.replies.inc();
                if let Err(refusal) = &result {
                    self.targets.metrics.refusals.inc();
                    if is_failure(refusal) {
                        self.targets.metrics.failures.inc();
                    }
                    if matches!(refusal, Refusal::OverShare { .. }) {
                        self.handle.mailbox().refused_counts().shares.fetch_add(1, Relaxed);
                    }
                }
                if let Some(sink) = self.sink(origin) {
                    sink.reply(origin.tag, result);
                }
            }
            CoreOutput::Watch { origin, frame } => {
                self.targets.metrics.watch_frames.inc();
                if let Some(sink) = self.sink(origin) {
                    sink.watch(origin.tag, frame);
                }
            }
            CoreOutput::Sync(job) => self.targets.sync_thread.submit(job),
            // The receiver is gone only when the member has ended.
            CoreOutput::Apply(job) => drop(self.targets.to_apply_thread.send(job)),
            CoreOutput::Flush(job) => self.targets.background.submit(BackgroundJob::Flush(job)),
            CoreOutput::RecoverDiskSpace { is_short } => {
                self.targets.background.submit(BackgroundJob::RecoverDiskSpace { is_short })
            }
            CoreOutput::Drop(spent) => {
                self.targets.background.submit(BackgroundJob::Run(Box::new(|| drop(spent))))
            }
            CoreOutput::Checkpoint => self.targets.background.submit(BackgroundJob::Checkpoint),
            CoreOutput::SendSnapshot { to, index, message } => {
                self.targets.transport.send_snapshot(to, index, message);
            }
            CoreOutput::Install { index } => self.install(index),
            CoreOutput::Cluster(cluster) => {
                self.targets.transport.set_members(&cluster.members, &cluster.removed);
                self.targets.transport.set_former_members(&cluster.sites.former_members);
                self.targets.transport.set_level(cluster.level);
                self.handle.publish_cluster(cluster);
            }
            CoreOutput::Sites(status) => {
                self.handle.publish_sites(status, self.clock.instant(self.round_began_us))
            }
            CoreOutput::Role { role, term, leader } => self.role(role, term, leader),
            CoreOutput::Remember { memory, is_urgent } => self.remember(*memory, is_urgent),
            CoreOutput::Removed => self.removed(),
            CoreOutput::Stopped => self.end(ExitReason::Stopped),
            CoreOutput::Diverged { index, sources } => self.diverged(index, &sources),
        }
    }

    /// Returns the sink of a connection, unless the connection has ended. The sink is flushed at the end of the round.
    fn sink(&mut self, origin: Origin) -> Option<&dyn ReplySink> {
        let sink = self.sinks.get_mut(&origin.conn)?;
        if !std::mem::replace(&mut sink.replied_to, true) {
            self.replied_to.push(origin.conn);
        }
        Some(&*sink.sink)
    }

    fn install(&mut self, index: u64) {
        match self.targets.peer_events.staged_term(index) {
            Some(term) => self.targets.background.submit(BackgroundJob::Install { index, term }),
            // Consensus names only snapshots that this process has staged.
            None => fatal::stop(&format!("snapshot {index} was to be installed and is not there")),
        }
    }

    /// Deletes the old state once the core has reset the log, so that log and new state match. If the process ends
    /// before that, the next start deletes it.
    fn finish_install(&mut self) {
        let is_installing = self.core.is_installing();
        self.targets.peer_events.note_installing(is_installing);
        if self.installed && !is_installing {
            self.installed = false;
            self.targets.background.submit(BackgroundJob::DeleteOldState);
        }
    }

    fn role(&mut self, role: RaftRole, term: u64, leader: MemberId) {
        if leader != self.leader && leader != MemberId(0) {
            self.targets.metrics.leader_changes.inc();
        }
        self.leader = leader;
        info!(self.logger, "role"; "is" => format!("{role:?}"), "term" => term,
            "leader" => %leader);
        self.handle.publish_role(role, term, leader);
    }

    /// Saves the memory. A member with a full disk goes on without that, because clients must be able to delete keys.
    fn remember(&self, memory: PeerMemory, is_urgent: bool) {
        let file = self.targets.peer_events.memory.clone();
        let logger = self.logger.clone();
        let has_save_failed = self.has_save_failed.clone();
        file.set(memory);
        let save = move || {
            // The memory changes every second, so only the first of several failures is logged.
            let result = file.save();
            let had_failed = has_save_failed.swap(result.is_err(), Relaxed);
            if !had_failed && let Err(error) = result {
                warn!(logger, "cannot save what this member knows of the others"; "error" => %error);
            }
        };
        if is_urgent { save() } else { self.targets.background.submit(BackgroundJob::Run(Box::new(save))) }
    }

    /// Ends the member without the outputs of its last round, and keeps it from starting again.
    fn stop_for_good(&self, note: &StopNote) -> StepResult {
        crit!(self.logger, "this member stops for good"; "because" => &note.reason, "advice" => &note.advice);
        if let Err(error) = note.write(&self.targets.data_dir) {
            error!(self.logger, "cannot leave a note of that in the data directory"; "error" => %error);
        }
        StepResult::Ended(ExitReason::Untrusted)
    }

    fn removed(&mut self) {
        if self.exit_reason.is_none() {
            error!(
                self.logger,
                "this member was removed from the cluster and stops for good. To add it again, move its data directory \
                aside, and start it with the invitation that `oarlock member invite {} --peer-urls URLS` prints",
                self.handle.local_member().name
            );
            self.end(ExitReason::Removed);
        }
    }

    fn diverged(&mut self, index: u64, sources: &[MemberId]) {
        crit!(self.logger, "this member's state is damaged; it stops serving, \
            and takes another member's state"; "index" => index);
        let members = &self.handle.status_now().members;
        if let Err(error) = note_diverged(&self.targets.data_dir, index, members, sources) {
            error!(self.logger, "cannot leave a note of that in the data directory"; "error" => %error);
        }
        self.end(ExitReason::Diverged);
    }

    fn end(&mut self, exit_reason: ExitReason) {
        self.handle.stop_accepting();
        self.exit_reason = Some(self.exit_reason.unwrap_or(exit_reason));
    }
}

impl Drop for CoreLoop {
    fn drop(&mut self) {
        self.handle.core_ended();
    }
}

/// Returns true if the cluster failed to do its work. All other refusals are caused by the request or the load.
fn is_failure(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NoLeader | Refusal::NotProposed { .. } | Refusal::TakenOver { .. } | Refusal::Unknown { .. }
    )
}

impl OutputTargets {
    fn count(&self, input: &CoreInput) {
        if let CoreInput::Request { request, .. } = input {
            self.metrics.requests.inc();
            match request {
                MemberRequest::Write(_) => drop(self.metrics.writes.inc()),
                MemberRequest::Read { .. } | MemberRequest::Znodes(_) => drop(self.metrics.reads.inc()),
                MemberRequest::KeepAlive { .. }
                | MemberRequest::RenewLease { .. }
                | MemberRequest::SessionTimeLeft { .. }
                | MemberRequest::Watch(_)
                | MemberRequest::CancelWatch
                | MemberRequest::WatchProgress
                | MemberRequest::ConnProgress
                | MemberRequest::Admin(_)
                | MemberRequest::Status => {}
            }
        }
    }
}
