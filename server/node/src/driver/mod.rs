//! The half of the core that owns the replica. It collects requests, proposes or forwards writes, confirms leadership,
//! exchanges messages with other members, and passes committed entries to the applier.
//!
//! | file | holds |
//! | --- | --- |
//! | [`input`] | inputs, and the admission of requests |
//! | [`peer_messages`] | messages from and to other members |
//! | [`introductions`] | proof that a member has lost data |
//! | [`serving`] | the decision whether clients are served |
//! | [`propose`] | log entries, made of collected writes |
//! | [`ticks`], [`leadership`], [`snapshot_install`], [`shutdown`] | reactions to these events |
//! | [`takeover`] | replacement of a slow leader |
//! | [`range_deletes`] | writes that wait until the keys that they remove are counted |
//! | [`forwarded_writes`] | followers' writes that wait for the leader's next entry |
//! | [`forward`] | forwarding to the leader, exactly once in each term |
//! | [`latency`] | network latency, which determines how many writes should be in progress |
//! | [`read_index`] | confirmation of leadership, for reads and keep-alives |
//! | [`keep_alives`] | keep-alives that wait for the leader |
//! | [`admin_requests`], [`admin_queue`] | administrative requests on the receiving member, and on the leader |
//! | [`invitations`] | invitations for new members |
//! | [`release_level`] | the release level that all members support |
//! | [`sites`] | lag of other sites, covered writes, and the start and end of a timeline |
//! | [`disk_space`] | recovery of disk space |

mod admin_queue;
mod admin_requests;
mod disk_space;
mod forward;
mod forwarded_writes;
mod input;
mod introductions;
mod invitations;
mod keep_alives;
mod latency;
mod leadership;
mod peer_messages;
mod propose;
mod range_deletes;
mod read_index;
mod release_level;
mod serving;
mod shutdown;
mod sites;
mod snapshot_install;
mod takeover;
mod ticks;

use super::cluster_view::ClusterView;
use super::io::{CoreInput, CoreOutput, Now};
use super::mailbox::queue_budget::QueueLoad;
use super::messages::{LeaderTerm, RequestToCheck, ToApplier, ToDriver};
use super::options::CoreOptions;
use super::writes::PendingWrites;
use crate::agreement::StateTrust;
use crate::consensus::{Ready, Replica, SendSnapshot, SnapshotMeta, SyncDone};
use crate::request::{Origin, RaftRole, Refusal};
use crate::sites::SitePosition;
use crate::storage::{StorageError, StorageResult};
use admin_queue::AdminQueue;
use admin_requests::PendingAdminRequests;
use bytes::Bytes;
use disk_space::DiskSpaceRecovery;
use forward::{ForwardReceiver, ForwardSender};
use forwarded_writes::ForwardedWrites;
use introductions::Introductions;
use keep_alives::PendingKeepAlives;
use latency::MemberLatencies;
use oarlock_proto::internal::peer::Envelope;
use oarlock_proto::internal::peer::envelope::Body;
use oarlock_types::{Command, EntryStamp, MemberId};
use propose::RunningSync;
use range_deletes::RangeDeleteQueue;
use read_index::{PendingReadIndex, ReadIndexCaller, ReadIndexRounds};
use release_level::ReleaseLevels;
use serving::WaitingEntries;
use shutdown::PendingShutdown;
use sites::SiteTracker;
use std::collections::VecDeque;
use std::sync::Arc;
use takeover::Takeover;

/// Returns the number after which a process of this member counts its requests to the leader, and its changes of the
/// members. A late reply to an earlier process must not be taken for the reply to a request of this one, nor an earlier
/// change in the log for a new one.
fn first_number(boot: u64) -> u64 {
    boot.rotate_left(24) & !0xff_ffff
}

/// Owner of the replica. It sends no replies itself, but passes them to the applier; see [`ToApplier`].
pub struct RaftDriver {
    options: CoreOptions,
    logger: slog::Logger,
    pub(crate) replica: Replica,
    leader_term: LeaderTerm,
    cluster: Arc<ClusterView>,
    applied: u64,
    /// Term of the entry at `applied`.
    applied_term: u64,
    /// Stamp for the entries of this round.
    stamp: EntryStamp,
    range_deletes: RangeDeleteQueue,
    /// Writes of this member. The applier uses them, too, during its round.
    pub(super) writes: PendingWrites,
    latencies: MemberLatencies,
    sender: ForwardSender,
    receiver: ForwardReceiver,
    forwarded_writes: ForwardedWrites,
    /// True while this member has writes that wait for the running sync, or for the commit of the last entry.
    is_collecting: bool,
    /// Time at which this member proposed its last entry with writes, in microseconds on the monotonic clock.
    last_proposed_us: u64,
    /// The last entry was too large. Writes are proposed one by one until the one that is too large is found.
    proposes_one_by_one: bool,
    /// Commands that this leader proposes on its own behalf.
    own_commands: VecDeque<Command>,
    read_index: ReadIndexRounds,
    keep_alives: PendingKeepAlives,
    admin_requests: PendingAdminRequests,
    admin_queue: AdminQueue,
    levels: ReleaseLevels,
    introductions: Introductions,
    trust: StateTrust,
    waiting_entries: Option<WaitingEntries>,
    /// Index of the last entry that this leader proposed and that may change an invitation.
    invitation_proposed: u64,
    outgoing: Vec<(MemberId, Body)>,
    /// Members whose processes have ended. The replica is told in the next round, after it has processed their last
    /// messages.
    ended_processes: Vec<MemberId>,
    /// Inputs that wait until a snapshot is installed.
    deferred: VecDeque<CoreInput>,
    /// Bytes of the requests in `deferred`.
    deferred_bytes: usize,
    /// Index of the snapshot that is being installed.
    installing: Option<u64>,
    /// Index of an installed snapshot, until the replica is told.
    installed: Option<u64>,
    checkpointing: bool,
    state_bytes: u64,
    disk_left: u64,
    disk_space: DiskSpaceRecovery,
    stopping: Option<PendingShutdown>,
    running_sync: Option<RunningSync>,
    takeover: Takeover,
    sites: SiteTracker,
    ids_drawn: u64,
    /// Error because of which this member must stop.
    fatal: Option<StorageError>,
    /// Messages for the applier's next round, in order.
    pub(super) to_applier: Vec<ToApplier>,
}

impl RaftDriver {
    /// Creates a driver for this replica.
    pub fn new(options: CoreOptions, replica: Replica, logger: slog::Logger) -> Self {
        let room = QueueLoad { requests: options.pending_requests_max, bytes: options.pending_bytes_max };
        Self {
            replica,
            logger,
            leader_term: LeaderTerm::default(),
            cluster: Arc::default(),
            state_bytes: 0,
            applied: 0,
            applied_term: 0,
            stamp: EntryStamp::default(),
            range_deletes: RangeDeleteQueue::default(),
            writes: PendingWrites::new((options.node, options.boot), room, options.writes_each_ms),
            latencies: MemberLatencies::default(),
            sender: ForwardSender::default(),
            receiver: ForwardReceiver::default(),
            forwarded_writes: ForwardedWrites::default(),
            is_collecting: false,
            last_proposed_us: 0,
            proposes_one_by_one: false,
            own_commands: VecDeque::new(),
            read_index: ReadIndexRounds::new(options.boot, room),
            keep_alives: PendingKeepAlives::new(options.boot, room),
            admin_requests: PendingAdminRequests::new(options.boot),
            admin_queue: AdminQueue::new(options.node, options.boot),
            levels: ReleaseLevels::default(),
            introductions: Introductions::new(options.memory.clone()),
            trust: StateTrust::default(),
            waiting_entries: None,
            invitation_proposed: 0,
            outgoing: Vec::new(),
            ended_processes: Vec::new(),
            deferred: VecDeque::new(),
            deferred_bytes: 0,
            installing: None,
            installed: None,
            checkpointing: false,
            disk_left: u64::MAX,
            disk_space: DiskSpaceRecovery::default(),
            stopping: None,
            running_sync: None,
            takeover: Takeover::new(options.election_us()),
            sites: SiteTracker::default(),
            ids_drawn: 0,
            fatal: None,
            to_applier: Vec::new(),
            options,
        }
    }

    /// Processes the applier's messages. Returns true if another round should follow because of them.
    pub fn take_messages(&mut self, now: Now, messages: impl Iterator<Item = ToDriver>) -> bool {
        let mut follows = false;
        for message in messages {
            follows |= self.take(now, message);
        }
        follows
    }

    fn take(&mut self, now: Now, message: ToDriver) -> bool {
        match message {
            ToDriver::Progress { applied, revision, term, durable } => {
                self.note_applied_position(SitePosition { index: applied, revision });
                return self.progressed(now, applied, term, durable);
            }
            ToDriver::Propose(command) => {
                if self.leads() && !self.is_between_timelines() {
                    self.own_commands.push_back(command);
                }
            }
            ToDriver::KeepAlives { to, batch, reply } => self.send_keep_alive_reply(to, batch, reply),
            ToDriver::Digest { to, message } => self.send_digest_message(to, message),
            ToDriver::AnnounceRemoval(range) => self.announce_removal(range),
            ToDriver::Trust(trust) => self.trust = trust,
            // A proof from before a snapshot says nothing about the snapshot.
            ToDriver::StateProven if self.installing.is_some() => {}
            ToDriver::StateProven => self.introductions.note_proven(),
            ToDriver::Cluster(cluster) => self.cluster_changed(cluster),
            ToDriver::Checked(RequestToCheck::RangeDelete(write), verdict) => {
                self.range_counted(now, *write, verdict);
            }
            ToDriver::Checked(RequestToCheck::Admin { origin, caller: _, admin }, verdict) => {
                let admitted = verdict.map_err(Refusal::Rejected);
                let admitted = admitted.and_then(|()| self.add_admin_request(now, origin, admin));
                self.refuse(admitted.err().map(|refusal| (origin, refusal)));
            }
        }
        true
    }

    /// Processes the applier's progress. Returns true if another round should follow because of it.
    fn progressed(&mut self, now: Now, applied: u64, term: u64, durable: u64) -> bool {
        (self.applied, self.applied_term) = (applied, term);
        let (own, refused) = self.writes.applied(term, now.mono_us);
        self.refuse(refused);
        if let Some(own) = own {
            self.sender.applied(own);
        }
        self.replica.applied_to(applied);
        self.disk_space.durable = durable;
        if !self.replica.is_installing() {
            self.fatal = self.replica.durable_to(durable).err().or(self.fatal.take());
        }
        // Some writes may have waited until the outcome of earlier ones was known.
        self.has_writes_to_propose() && !self.collects_writes(now)
            || self.pending_order().is_some()
            || self.replica.has_ready()
            || self.fatal.is_some()
    }

    fn cluster_changed(&mut self, cluster: Arc<ClusterView>) {
        let response = self.admin_queue.applied(cluster.conf_change, &cluster.conf_state);
        self.send_admin_responses(response);
        let stays = |node: &MemberId| cluster.members.iter().any(|member| member.node == *node);
        for removed in self.cluster.members.iter().map(|member| member.node).filter(|node| !stays(node)) {
            self.introductions.forget(removed);
        }
        self.cluster = cluster;
        self.sites_changed();
        self.update_write_latency();
    }

    /// Does one round. Returns true if another round at once would have something to do.
    ///
    /// # Errors
    /// Local storage failed, or another member has proof that this one lost data. The member must stop.
    pub fn round(
        &mut self,
        now: Now,
        stamp: EntryStamp,
        outputs: &mut Vec<CoreOutput>,
    ) -> StorageResult<bool> {
        self.stamp = stamp;
        let leader_term = self.leader_term;
        self.hand_over_if_disk_stalls(now);
        self.finish_install(now)?;
        self.work_on_introductions(now, outputs);
        self.fatal.take().map_or(Ok(()), Err)?;
        if self.installing.is_none() {
            self.ended_processes.drain(..).for_each(|node| self.replica.report_process_ended(node));
            self.follow_leader_changes(now);
            self.monitor_leader(now);
            self.follow_leader_changes(now);
            self.send_requests(now);
            self.propose(now);
            if !self.is_collecting {
                self.replica.announce_commit();
            }
            self.begin_round(now);
            self.confirm_early(now);
            self.work_on_admin_queue(now);
            self.work_on_sites(now, outputs)?;
        }
        let mut has_more = false;
        if self.installing.is_none() {
            has_more = self.advance(now, outputs)?;
            self.begin_sync(now, outputs);
            self.follow_leader_changes(now);
        }
        self.send_messages(outputs);
        self.recover_disk_space(now, outputs);
        self.report_stopped(now, outputs);
        match self.fatal.take() {
            Some(error) => Err(error),
            None => Ok(has_more || self.leader_term != leader_term),
        }
    }

    /// Time at which another round has something to do even if no input arrives, in microseconds on the monotonic
    /// clock; `None` if there is no such work.
    pub fn wants_round_us(&self) -> Option<u64> {
        let due = self
            .takeover
            .wants_round_us()
            .into_iter()
            .chain(self.next_entry_us())
            .chain(self.sites_want_round_us());
        due.min().filter(|_| self.installing.is_none())
    }

    /// Index up to which this member's own log is durable.
    pub fn durable_index(&self) -> u64 {
        self.replica.durable_index()
    }

    /// Carries out the work that the replica requests, after the replica has written to its log. Returns true if
    /// another round at once would have something to do.
    fn advance(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) -> StorageResult<bool> {
        let Some(ready) = self.replica.ready()? else {
            return Ok(false);
        };
        let Ready { send, send_snapshots, reads, failed_reads, want_snapshot, install, committed } = ready;
        self.send_raft(send);
        outputs.extend(
            send_snapshots.into_iter().map(|SendSnapshot { to, index, message }| CoreOutput::SendSnapshot {
                to,
                index,
                message,
            }),
        );
        if !committed.is_empty() {
            self.note_in_use(now);
            self.to_applier.push(ToApplier::Committed(committed));
        }
        // Requests that arrived later wait for the next confirmation, which the next round begins.
        let is_round_over = !reads.is_empty() || !failed_reads.is_empty();
        for context in failed_reads {
            self.read_index.fail(context);
        }
        for (context, index) in reads {
            self.confirm(context, index);
        }
        if want_snapshot && !self.checkpointing && self.pending_order().is_none() {
            self.checkpointing = true;
            self.to_applier.push(ToApplier::Input(CoreInput::Checkpoint));
        }
        if let Some(meta) = install {
            outputs.push(self.introductions.note_copy());
            self.to_applier.push(ToApplier::Install(meta.index));
            self.installing = Some(meta.index);
        }
        Ok(is_round_over || self.replica.has_ready())
    }

    fn begin_sync(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) {
        if let Some(job) = self.replica.begin_sync() {
            self.running_sync = Some(RunningSync::new(now, &self.options));
            outputs.push(CoreOutput::Sync(job));
        }
    }

    /// Reports a successful sync: the log is durable up to its end at the time when the sync began.
    fn synced(&mut self, done: SyncDone) {
        self.running_sync = None;
        let promises = self.replica.synced(done);
        self.send_raft(promises);
    }

    fn send_raft(&mut self, messages: Vec<(MemberId, Bytes)>) {
        self.outgoing.extend(messages.into_iter().map(|(to, message)| (to, Body::Raft(message))));
    }

    /// Begins a confirmation of leadership: the leader asks a quorum, a follower asks the leader.
    fn begin_round(&mut self, now: Now) {
        let Some(context) = self.read_index.next() else {
            return;
        };
        if self.leads() {
            if !self.is_between_timelines() && self.replica.read_index(context).is_ok() {
                self.read_index.begin(context, self.leader_term, now.mono_us);
            }
            return;
        }
        for (node, context) in self.read_index.refuse_peers() {
            self.answer_read_index(node, context, None);
        }
        // Until the new timeline has begun here, the leader's index may name an entry of the lost tail.
        let has_begun = self.pending_order().is_none() || oarlock_state::planted("read_before_timeline");
        if self.leader_term.leader.get() != 0 && self.read_index.len() > 0 && has_begun {
            self.read_index.begin(context, self.leader_term, now.mono_us);
            self.ask_read_index(context);
        }
    }

    /// Planted bug `read_before_own_term`: a new leader confirms reads before it has committed an entry of its own
    /// term, although it may not know all committed entries.
    fn confirm_early(&mut self, now: Now) {
        let is_new = self.leads() && !self.replica.leadership().committed_in_term;
        if oarlock_state::planted("read_before_own_term")
            && is_new
            && let Some(context) = self.read_index.next()
        {
            self.read_index.begin(context, self.leader_term, now.mono_us);
            self.confirm(context, self.replica.log_status().committed);
        }
    }

    /// Answers the requests that waited for this confirmation of leadership.
    fn confirm(&mut self, context: u64, index: u64) {
        let Some(confirmed) = self.read_index.confirm(context, index) else {
            return;
        };
        let (round, began_us) = (confirmed.round, confirmed.began_us);
        self.to_applier.push(ToApplier::Confirmed { round, index, began_us });
        for PendingReadIndex { caller, limit } in confirmed.callers {
            match caller {
                ReadIndexCaller::Own { origin, from: _, question } => {
                    self.to_applier.push(ToApplier::Read { index, origin, question, limit });
                }
                ReadIndexCaller::Peer { node, context } => self.answer_read_index(node, context, Some(index)),
            }
        }
    }

    /// Sends refusals to the clients of these requests.
    fn refuse(&mut self, refused: impl IntoIterator<Item = (Origin, Refusal)>) {
        let replies = refused.into_iter();
        self.to_applier
            .extend(replies.map(|(origin, refusal)| ToApplier::Reply { origin, result: Err(refusal) }));
    }

    fn leads(&self) -> bool {
        self.leader_term.role == RaftRole::Leader
    }

    /// Sends the collected messages to other members.
    fn send_messages(&mut self, outputs: &mut Vec<CoreOutput>) {
        let mail = self.outgoing.drain(..);
        outputs
            .extend(mail.map(|(to, body)| CoreOutput::Send { to, envelope: Envelope { body: Some(body) } }));
    }
}

fn offer(replica: &mut Replica, index: u64, term: u64, conf_state: Bytes) {
    replica.offer_snapshot(SnapshotMeta { index, term, conf_state });
}
