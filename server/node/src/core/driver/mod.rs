//! The half of the core that owns the replica. It collects requests, proposes or forwards writes, confirms leadership,
//! exchanges messages with other members, and passes committed entries to the applier.
//!
//! | file | holds |
//! | --- | --- |
//! | [`round`] | the steps of one round, and the reasons for their order |
//! | [`input`] | inputs, and the admission of requests |
//! | [`peer_messages`] | messages from and to other members |
//! | [`introductions`] | proof that a member has lost data |
//! | [`accusations`] | what a member does if it is accused without a proof |
//! | [`serving`] | the decision whether clients are served |
//! | [`marks`] | the decision whether this member is current enough to keep its clients |
//! | [`propose`] | log entries, made of collected writes |
//! | [`ticks`], [`leadership`], [`snapshot_install`], [`shutdown`] | reactions to these events |
//! | [`takeover`] | replacement of a slow leader |
//! | [`allowance`] | memory that applying one write may take |
//! | [`forwarded_writes`] | followers' writes that wait for the leader's next entry |
//! | [`forward`] | forwarding to the leader, exactly once in each term |
//! | [`latency`] | network latency, which determines how many writes should be in progress |
//! | [`read_index`] | confirmation of leadership, for reads and keep-alives |
//! | [`keep_alives`] | keep-alives that wait for the leader |
//! | [`log_notices`] | notices of proposals and commits for the session tracker |
//! | [`admin_requests`], [`admin_queue`] | administrative requests on the receiving member, and on the leader |
//! | [`invitations`] | invitations for new members |
//! | [`release_level`] | the release level that all members support |
//! | [`sites`] | lag of other sites, covered writes, and the start and end of a timeline |
//! | [`disk_space`], [`space_reports`] | recovery of disk space; shortages of a majority |

mod accusations;
mod admin_queue;
mod admin_requests;
mod allowance;
mod disk_space;
mod forward;
mod forwarded_writes;
mod input;
mod introductions;
mod invitations;
mod keep_alives;
mod latency;
mod leadership;
mod log_notices;
mod marks;
mod peer_messages;
mod propose;
mod read_index;
mod release_level;
mod round;
mod serving;
mod shutdown;
mod sites;
mod snapshot_install;
mod space_reports;
mod takeover;
mod ticks;

use crate::core::agreement::StateTrust;
use crate::core::cluster_view::ClusterView;
use crate::core::consensus::Replica;
use crate::core::fairness::queue_budget::QueueLoad;
use crate::core::io::{CoreInput, Now};
use crate::core::messages::{LeaderTerm, RequestToCheck, ToApplier, ToDriver};
use crate::core::options::CoreOptions;
use crate::core::request::{Origin, RaftRole, Refusal};
use crate::core::sites::SitePosition;
use crate::core::writes::PendingWrites;
use crate::storage::StorageError;
use admin_queue::AdminQueue;
use admin_requests::PendingAdminRequests;
use disk_space::DiskSpaceRecovery;
use forward::{ForwardReceiver, ForwardSender};
use forwarded_writes::ForwardedWrites;
use introductions::Introductions;
use keep_alives::PendingKeepAlives;
use latency::MemberLatencies;
use marks::Marks;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_state::test_assert;
use oarlock_types::{Command, EntryStamp, MemberId};
use propose::RunningSync;
use read_index::ReadIndexRounds;
use release_level::ReleaseLevels;
use serving::WaitingEntries;
use shutdown::PendingShutdown;
use sites::SiteTracker;
use snapshot_install::SnapshotInstall;
use std::collections::{BTreeMap, VecDeque};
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
    /// Copy of the replica's role, term and leader. It is stale from a change in the replica until the next
    /// `follow_leader_changes`.
    leader_term: LeaderTerm,
    /// Members and settings, as of the applied state.
    cluster: Arc<ClusterView>,
    /// Last index that the applier has reported as applied.
    applied: u64,
    /// Term of the entry at `applied`.
    applied_term: u64,
    /// Stamp for the entries of this round.
    stamp: EntryStamp,
    /// Memory that the other members have for applying, in bytes.
    applying_bytes: BTreeMap<MemberId, usize>,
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
    marks: Marks,
    admin_requests: PendingAdminRequests,
    admin_queue: AdminQueue,
    levels: ReleaseLevels,
    introductions: Introductions,
    /// Time until which clients are refused because of [`CoreInput::AddressInUse`].
    address_in_use_until_us: u64,
    trust: StateTrust,
    /// The fatal entry, once it is known to be committed.
    halt: Option<oarlock_findings::HaltFacts>,
    waiting_entries: Option<WaitingEntries>,
    /// Index of the last entry that this leader proposed and that may change an invitation.
    invitation_proposed: u64,
    /// Messages for other members, which leave at the end of the round.
    outgoing: Vec<(MemberId, Body)>,
    /// Members whose processes have ended. The replica is told in the next round, after it has processed their last
    /// messages.
    ended_processes: Vec<MemberId>,
    /// Inputs that wait until a snapshot is installed, each with its arrival in microseconds on the monotonic clock.
    deferred: VecDeque<(u64, CoreInput)>,
    /// Bytes of the requests in `deferred`.
    deferred_bytes: usize,
    snapshot_install: SnapshotInstall,
    /// True from the request for a checkpoint until its result arrives.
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
        let capacity = QueueLoad { requests: options.pending_requests_max, bytes: options.pending_bytes_max };
        Self {
            replica,
            logger,
            leader_term: LeaderTerm::default(),
            cluster: Arc::default(),
            state_bytes: 0,
            applied: 0,
            applied_term: 0,
            stamp: EntryStamp::default(),
            applying_bytes: BTreeMap::new(),
            writes: PendingWrites::new(&options),
            latencies: MemberLatencies::default(),
            sender: ForwardSender::default(),
            receiver: ForwardReceiver::default(),
            forwarded_writes: ForwardedWrites::default(),
            is_collecting: false,
            last_proposed_us: 0,
            proposes_one_by_one: false,
            own_commands: VecDeque::new(),
            read_index: ReadIndexRounds::new(options.boot, capacity),
            keep_alives: PendingKeepAlives::new(options.boot, capacity),
            marks: Marks::new(options.election_us()),
            admin_requests: PendingAdminRequests::new(options.boot),
            admin_queue: AdminQueue::new(options.node, options.boot),
            levels: ReleaseLevels::default(),
            introductions: Introductions::new(&options),
            address_in_use_until_us: 0,
            trust: StateTrust::default(),
            halt: None,
            waiting_entries: None,
            invitation_proposed: 0,
            outgoing: Vec::new(),
            ended_processes: Vec::new(),
            deferred: VecDeque::new(),
            deferred_bytes: 0,
            snapshot_install: SnapshotInstall::Idle,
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
        let mut needs_round = false;
        for message in messages {
            needs_round |= self.take(now, message);
        }
        needs_round
    }

    fn take(&mut self, now: Now, message: ToDriver) -> bool {
        match message {
            ToDriver::Progress { applied, revision, term, durable } => {
                self.note_applied_position(SitePosition { index: applied, revision });
                return self.progressed(now, applied, term, durable);
            }
            ToDriver::Propose(command) => {
                // The applier decided this as the leader. If that role has ended, the next leader decides for itself.
                if self.leads() && !self.is_between_timelines() && self.has_room_for_own_command() {
                    self.own_commands.push_back(command);
                }
            }
            ToDriver::KeepAlives { to, batch, reply } => self.send_keep_alive_reply(to, batch, reply),
            ToDriver::Digest { to, message } => self.send_digest_message(to, message),
            ToDriver::AnnounceRemoval(range) => self.announce_removal(range),
            ToDriver::Trust(trust) => self.trust = trust,
            // A proof from before a snapshot says nothing about the snapshot.
            ToDriver::StateProven if self.is_installing() => {}
            ToDriver::StateProven => self.introductions.note_proven(),
            ToDriver::Cluster(cluster) => self.cluster_changed(cluster),
            ToDriver::Checked(RequestToCheck { origin, caller: _, admin }, verdict) => {
                let admitted = verdict.map_err(Refusal::Rejected);
                let admitted = admitted.and_then(|()| self.add_admin_request(now, origin, admin));
                if let Err(refusal) = admitted {
                    self.refuse([(origin, refusal)]);
                }
            }
        }
        true
    }

    /// Processes the applier's progress. Returns true if another round should follow because of it.
    fn progressed(&mut self, now: Now, applied: u64, term: u64, durable: u64) -> bool {
        test_assert!(applied >= self.applied, "the state never goes back, not even by a snapshot");
        self.applied = applied;
        self.applied_term = term;

        // Applied writes need not be forwarded again. Writes that were lost with an earlier term return to the queue.
        let (last_own_count, refused) = self.writes.applied(term, now.mono_us);
        self.refuse(refused);
        if let Some(count) = last_own_count {
            self.sender.applied(count);
        }

        // Only a durable state lets the log be truncated: after a crash, the later entries are applied again. During
        // an installation, the log does not belong to the reported state.
        self.replica.applied_to(applied);
        self.disk_space.durable = durable;
        if !self.replica.is_installing()
            && let Err(error) = self.replica.durable_to(durable)
        {
            self.fatal = Some(error);
        }

        // Some writes may have waited until the outcome of earlier ones was known.
        let can_propose = self.has_writes_to_propose() && !self.collects_writes(now);
        // A member that is not current may have reached its mark.
        let may_return = !self.freshness().keeps_sessions();
        can_propose
            || may_return
            || self.pending_order().is_some()
            || self.replica.has_ready()
            || self.fatal.is_some()
    }

    fn cluster_changed(&mut self, cluster: Arc<ClusterView>) {
        let response = self.admin_queue.applied(cluster.conf_change, &cluster.conf_state);
        self.send_admin_responses(response);

        // Only the old view still lists the removed members, so it is replaced afterwards.
        let stays = |node: &MemberId| cluster.members.iter().any(|member| member.node == *node);
        for removed in self.cluster.members.iter().map(|member| member.node).filter(|node| !stays(node)) {
            self.introductions.forget(removed);
        }

        self.cluster = cluster;
        self.sites_changed();
        self.update_write_latency();
        self.update_allowance();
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
}
