//! The Raft replica of one member: ticks, proposals, campaigns.

use super::backlog::ApplyBacklog;
use super::distant::DistantLearners;
use super::early_election::{DeadLeader, FirstElection};
use super::failover::TimelineStart;
use super::log_view::LogView;
use super::options::ENTRY_BYTES_MAX;
use super::proposal_cache::ProposalCache;
use super::reads::UnconfirmedReads;
use super::ready::PendingInstall;
use super::send_window::RecentEntries;
use super::sync::UnsyncedRound;
use super::{NotProposed, ReplicaOptions, ReplicaStartError, conf, election_timeout, start};
use crate::core::log_format::encode_batch;
use crate::storage::{LogRoom, LogStore};
use oarlock_types::{EntryStamp, MemberId, Proposal};
use raft::RawNode;
use raft::eraftpb::{self, ConfChangeV2, HardState};
use slog::{Drain, Level, LevelFilter, Logger, info, o};
use std::collections::BTreeMap;

/// The Raft replica of one member. The [module](super) describes how to drive it.
pub struct Replica {
    pub(super) options: ReplicaOptions,
    pub(super) logger: Logger,
    pub(super) raw: RawNode<LogView>,
    /// Term, vote and commit index that must be on disk. The raft crate does not report every change of the commit
    /// index.
    pub(super) hard_state: HardState,
    /// `hard_state` has changed since it was last written to the log.
    pub(super) hard_state_changed: bool,
    /// Tick in which the commit index was last written without other changes.
    pub(super) commit_written_tick: u64,
    /// Proposals in this leader's uncommitted entries, in decoded form.
    pub(super) proposal_cache: ProposalCache,
    pub(super) recent_entries: RecentEntries,
    /// Index of the last entry that was handed out to `backlog`, or of the installed snapshot.
    pub(super) handed_out: u64,
    pub(super) backlog: ApplyBacklog,
    /// Index of the last committed configuration change that was found before it was durable.
    pub(super) conf_change_index: u64,
    pub(super) installing: Option<PendingInstall>,
    /// Committed entries from the first configuration change on, kept until every write is durable.
    pub(super) held_back: Vec<eraftpb::Entry>,
    /// Rounds that were written but are not known to be durable, oldest first.
    pub(super) unsynced: Vec<UnsyncedRound>,
    /// Number of the last `Ready` that the running sync makes durable.
    pub(super) syncing: Option<u64>,
    /// Number of the last `Ready` that was written.
    pub(super) written: u64,
    /// Commit index that the running sync makes durable.
    pub(super) syncing_commit: u64,
    /// Commit index on disk.
    pub(super) durable_commit: u64,
    /// Commit index that this leader has announced to its followers.
    pub(super) commit_announced: u64,
    /// Last index that the caller has applied. The raft crate learns it as far as the log is durable.
    pub(super) applied: u64,
    pub(super) reads: UnconfirmedReads,
    /// Contexts of failed reads that the next `Ready` reports.
    pub(super) lost_reads: Vec<u64>,
    /// Ticks since the start.
    pub(super) ticks: u64,
    /// Tick of the last message from each member.
    pub(super) last_heard: BTreeMap<u64, u64>,
    pub(super) dead_leader: DeadLeader,
    /// The first election after the start; `None` once a leader was heard or an election has begun.
    pub(super) first_election: Option<FirstElection>,
    /// Number of ticks for which this leader has been in a joint configuration without a change that leaves it.
    pub(super) joint_ticks: usize,
    /// Last entry that an archiver is known to have. Truncation keeps the later ones if there is room.
    pub(super) archived: Option<u64>,
    /// A committed entry has removed this member from the cluster.
    pub(super) removed: bool,
    /// Truncation keeps only log entries that active followers lack.
    pub(super) keeps_minimal_log: bool,
    /// Index up to which the members at other sites have the log.
    pub(super) held_by_sites: u64,
    pub(super) distant: DistantLearners,
    pub(super) timeline_start: Option<TimelineStart>,
    /// A leader's request to campaign, until the configuration changes before it are applied.
    pub(super) delayed_campaign: Option<eraftpb::Message>,
}

/// Logger for the raft crate. Its informative messages (every step of each election attempt) only help with
/// debugging; this module logs the events that matter to operators. Its debug messages would print every written value.
fn crate_logger(logger: &Logger) -> Logger {
    let own = logger.new(o!("part" => "raft"));
    let level = if own.is_debug_enabled() { Level::Info } else { Level::Warning };
    Logger::root(LevelFilter::new(own, level).fuse(), o!())
}

impl Replica {
    /// Continues from the log on disk. The entries after `options.applied` are handed out again as soon as they are
    /// known to be committed.
    ///
    /// # Errors
    /// The log does not fit the state, or an option is out of range.
    pub fn new(
        options: ReplicaOptions,
        mut log: Box<dyn LogStore>,
        logger: Logger,
    ) -> Result<Self, ReplicaStartError> {
        let config = start::config(&options)?;
        let (hard_state, conf) = start::check(&options, log.as_mut())?;
        let logger = logger.new(o!("node" => options.node.to_string()));
        let joins = conf.voters.is_empty();
        let view = LogView::new(log, hard_state.clone(), conf, options.max_message_bytes);
        let raw = RawNode::new(&config, view, &crate_logger(&logger))
            .map_err(|error| ReplicaStartError::Options(error.to_string()))?;
        info!(logger, "replica starts"; "term" => hard_state.term, "committed" => hard_state.commit,
            "applied" => options.applied, "last" => raw.raft.raft_log.last_index(), "joins" => joins);
        let term = hard_state.term;
        let mut replica = Self {
            applied: options.applied,
            handed_out: options.applied,
            backlog: ApplyBacklog::after(options.applied),
            conf_change_index: 0,
            recent_entries: RecentEntries::default(),
            durable_commit: hard_state.commit,
            timeline_start: TimelineStart::of(&options),
            options,
            logger,
            raw,
            hard_state,
            hard_state_changed: false,
            commit_written_tick: 0,
            commit_announced: 0,
            proposal_cache: ProposalCache::default(),
            installing: None,
            held_back: Vec::new(),
            unsynced: Vec::new(),
            syncing: None,
            written: 0,
            syncing_commit: 0,
            reads: UnconfirmedReads::default(),
            lost_reads: Vec::new(),
            ticks: 0,
            last_heard: BTreeMap::new(),
            dead_leader: DeadLeader::default(),
            first_election: Some(FirstElection::new(term)),
            joint_ticks: 0,
            archived: None,
            removed: false,
            keeps_minimal_log: false,
            held_by_sites: u64::MAX,
            distant: DistantLearners::default(),
            delayed_campaign: None,
        };
        replica.pin_timeout();
        Ok(replica)
    }

    /// Advances the clock by one tick, however much time has passed since the last call. Catching up on many ticks at
    /// once would start elections against a leader whose heartbeats are received but not yet read.
    pub fn tick(&mut self) {
        self.assert_not_installing();
        self.ticks += 1;
        self.regain_log_room();
        if self.removed || self.would_win_too_early() {
            return;
        }
        self.raw.tick();
        if !self.leads() {
            self.proposal_cache.clear();
        }
        self.resize_send_windows();
        self.probe_distant();
        self.campaign_if_delayed();
        self.leave_joint_if_stuck();
        self.pin_timeout();
        self.campaign_after_start();
    }

    /// Proposes all `proposals` as one entry, to be applied in order.
    ///
    /// # Errors
    /// Nothing was proposed, and nothing will be. The proposals are returned.
    pub fn propose(
        &mut self,
        stamp: EntryStamp,
        proposals: Vec<Proposal>,
    ) -> Result<(), (Vec<Proposal>, NotProposed)> {
        self.assert_not_installing();
        let proposed = self.may_propose().and_then(|()| {
            let data = encode_batch(stamp, &proposals);
            if data.len() > ENTRY_BYTES_MAX {
                return Err(NotProposed::TooLarge { bytes: data.len() });
            }
            let bytes = data.len();
            if !self.reserve_log(std::iter::once(bytes)) {
                return Err(NotProposed::Full);
            }
            // With the size checked, the raft crate refuses a proposal only for the limit on uncommitted bytes.
            self.raw.propose(Vec::new(), data.into()).map_err(|_| NotProposed::Full)?;
            self.recent_entries.add(self.last_index(), bytes, self.options.queue_bytes / 4);
            self.raw.store().note_entry_bytes(bytes);
            self.commit_announced = self.raw.raft.raft_log.committed;
            Ok(())
        });
        self.pin_timeout();
        match proposed {
            Ok(()) => {
                let raft = &self.raw.raft;
                self.proposal_cache.add((raft.raft_log.last_index(), raft.term), stamp, proposals);
                Ok(())
            }
            Err(reason) => Err((proposals, reason)),
        }
    }

    /// Returns whether this leader has room for writes of clients. Its own commands have a reserve beyond that.
    pub fn has_room_for_writes(&self) -> bool {
        self.raw.raft.uncommitted_size() < self.options.queue_bytes && self.log_room() != LogRoom::Exhausted
    }

    /// Last index in the log, durable or not.
    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// Highest index that is known to be committed.
    pub fn committed_index(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    /// Returns whether all entries in the log are committed.
    pub fn is_all_committed(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.committed == log.last_index()
    }

    /// Announces the commit index to the followers if no entry has carried it. Skip this call when an entry is about
    /// to follow: the entry then announces it without extra messages.
    pub fn announce_commit(&mut self) {
        self.assert_not_installing();
        let committed = self.raw.raft.raft_log.committed;
        if self.leads() && committed > self.commit_announced {
            self.commit_announced = committed;
            self.send_commit_notices();
            self.pin_timeout();
        }
    }

    /// Starts an election now instead of waiting for the election timeout. The other members refuse their votes while
    /// they hear from a leader.
    pub fn campaign(&mut self) {
        self.assert_not_installing();
        if self.would_win_too_early() {
            return;
        }
        if let Err(error) = self.raw.campaign() {
            info!(self.logger, "cannot campaign"; "error" => %error);
        }
        self.pin_timeout();
    }

    /// Reports that a message could not be delivered. Until the peer answers again, entries are sent to it one
    /// message at a time.
    pub fn report_unreachable(&mut self, peer: MemberId) {
        self.assert_not_installing();
        self.raw.report_unreachable(peer.get());
        self.pin_timeout();
    }

    /// Reports that all entries up to `index` have been applied to the state in memory (see
    /// [`durable_to`](Self::durable_to) for the disk). An index lower than an earlier one is ignored.
    pub fn applied_to(&mut self, index: u64) {
        self.applied = self.applied.max(index);
        self.backlog.applied_to(index);
        if !self.is_installing() {
            self.advance_applied();
        }
    }

    /// Returns whether a snapshot is being installed. Until [`installed`](Self::installed) is called, methods that
    /// drive the raft crate panic.
    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    pub(super) fn log(&self) -> &dyn LogStore {
        self.raw.raft.store().log.as_ref()
    }

    pub(super) fn may_propose(&self) -> Result<(), NotProposed> {
        if self.removed {
            return Err(NotProposed::Removed);
        }
        if !self.leads() {
            return Err(NotProposed::NotLeader { leader: self.leader() });
        }
        match self.raw.raft.lead_transferee {
            Some(to) => Err(NotProposed::Transferring { to: MemberId(to) }),
            None => Ok(()),
        }
    }

    /// Tells the raft crate which durable entries are applied. After that, a leader may begin to leave a joint
    /// configuration.
    pub(super) fn advance_applied(&mut self) {
        let known = self.raw.raft.raft_log.applied;
        let applied = self.applied.min(self.durable_index());
        if applied > known {
            self.raw.advance_apply_to(applied);
            self.pin_timeout();
        }
        self.campaign_if_delayed();
    }

    /// Replaces the random election timeout of the raft crate with our repeatable one. Must be called after each call
    /// into the raft crate.
    pub(super) fn pin_timeout(&mut self) {
        let ReplicaOptions { seed, node, election_ticks, .. } = self.options;
        let ticks = election_timeout::timeout(seed, node.get(), self.raw.raft.term, election_ticks);
        self.raw.raft.set_randomized_election_timeout(ticks);
    }

    /// Asserts that no snapshot is being installed: the raft crate forbids every other call between `ready` and
    /// `advance`.
    pub(super) fn assert_not_installing(&self) {
        assert!(!self.is_installing(), "a snapshot is being installed: nothing else may be told before");
    }

    /// Leaves a joint configuration if the raft crate has not done so. Normally it does, but a change of leadership
    /// at the wrong moment prevents it. A superfluous request to leave is harmless: every replica rejects it.
    fn leave_joint_if_stuck(&mut self) {
        let is_joint = !self.raw.raft.prs().conf().to_conf_state().voters_outgoing.is_empty();
        if !self.leads() || !is_joint || self.raw.raft.has_pending_conf() {
            self.joint_ticks = 0;
            return;
        }
        self.joint_ticks += 1;
        if self.joint_ticks >= self.options.election_ticks {
            self.joint_ticks = 0;
            let left = self.raw.propose_conf_change(Vec::new(), ConfChangeV2::default());
            info!(self.logger, "leaving the joint configuration again"; "proposed" => left.is_ok());
        }
    }

    /// Removes members that left the cluster from `last_heard`.
    pub(super) fn forget_removed_members(&mut self) {
        let members = self.raw.raft.prs();
        self.last_heard.retain(|id, _| members.get(*id).is_some());
    }

    pub(super) fn is_member(&self) -> bool {
        conf::contains_id(&self.raw.raft.prs().conf().to_conf_state(), self.options.node.get())
    }
}
