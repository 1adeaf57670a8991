//! Inputs of the driver, and the admission of requests.
//!
//! An input changes the replica in memory, or joins a queue. The next [round](super::round) writes and sends for all
//! inputs together. A write that is refused here was never proposed, so its client may safely send it again.

use super::RaftDriver;
use super::admin_requests::operation_for;
use super::keep_alives::PendingKeepAlive;
use super::read_index::{LastConfirmation, PendingReadIndex, ReadIndexCaller};
use crate::core::availability::MemberFreshness;
use crate::core::consensus::options::ENTRY_BYTES_MAX;
use crate::core::consensus::{NotProposed, SnapshotMeta, StepError};
use crate::core::io::{ADDRESS_IN_USE, CoreInput, Now};
use crate::core::log_format::encode_batch;
use crate::core::messages::{IncomingWrite, LocalRead, RequestToCheck, ToApplier};
use crate::core::request::{
    AdminRequest, Consistency, MemberReply, MemberRequest, MemberStatus, Origin, Refusal, WriteRequest,
};
use crate::core::time_limit::TimeLimit;
use crate::core::writes::PendingWrite;
use crate::storage::StorageError;
use bytes::Bytes;
use oarlock_findings::AccusationGround;
use oarlock_types::auth::{AuthOp, AuthRejection};
use oarlock_types::command::{Alarm, AlarmKind};
use oarlock_types::{Caller, Command, EntryStamp, MemberId, Proposal};
use std::net::IpAddr;

/// Limit on the administrative requests that wait on one member.
const ADMIN_MAX: usize = 64;
/// Timeout of administrative requests, as a multiple of the timeout of writes. They take longer, because learners must
/// catch up and joint configurations must be left.
const ADMIN_TIMEOUTS: u64 = 4;
/// Number of copies of a write on disk before tables are merged: in the log, under its key, and in history.
const COPIES_PER_WRITE: u64 = 3;
const LONGEST_STAMP: EntryStamp = EntryStamp { log_ms: u64::MAX, wall_ms: Some(u64::MAX) };

impl RaftDriver {
    /// Processes an input, or defers it while a snapshot is installed.
    pub fn input(&mut self, now: Now, input: CoreInput) {
        if self.is_installing() {
            self.defer(now, input);
        } else {
            self.take_input(now, input);
        }
    }

    /// Processes an input now. During an installation, only inputs that do not drive the replica may get here.
    pub(super) fn take_input(&mut self, now: Now, input: CoreInput) {
        match input {
            CoreInput::Tick => self.tick(now),
            CoreInput::Peer { from, envelope } => self.receive(now, from, envelope),
            CoreInput::Request { origin, caller, from, request, bytes } => {
                self.request(now, origin, (caller, from), (request, bytes))
            }
            CoreInput::Disconnected { .. }
            | CoreInput::WatchCredit { .. }
            | CoreInput::Flushed(_)
            | CoreInput::Applied(_)
            | CoreInput::Scrubbed { .. }
            | CoreInput::Checkpoint => self.to_applier.push(ToApplier::Input(input)),
            CoreInput::Installed { index, .. } => {
                // The applier gets the new state before the deferred requests, which the next round passes on.
                self.snapshot_installed(now, index);
                self.to_applier.push(ToApplier::Input(input));
            }
            CoreInput::Unreachable(node) => self.replica.report_unreachable(node),
            CoreInput::ProcessGone(node) => self.ended_processes.push(node),
            CoreInput::Handshake { node, level } => {
                self.levels.handshake(node, level);
                self.replica.report_connection(node, level.is_some());
                self.introduce_after_handshake(node, level);
                if level.is_some() {
                    self.to_applier.push(ToApplier::Connected);
                }
            }
            CoreInput::AnswersPings { node, answers } => self.takeover.handshake(node, answers),
            CoreInput::RoundTrip { node, us } => {
                self.latencies.measured(node, us);
                self.update_write_latency();
            }
            CoreInput::Successor(timeline) => self.hear_of_successor(timeline),
            CoreInput::LeftBehind(node) => {
                self.introductions.accusations.hear(node, AccusationGround::Forced, now.mono_us)
            }
            CoreInput::AddressInUse => {
                self.address_in_use_until_us = now.mono_us + ADDRESS_IN_USE.as_micros() as u64
            }
            CoreInput::Overrule(order) => self.introductions.accusations.overrule(order),
            CoreInput::SnapshotSent { .. } if oarlock_state::planted("snapshot_never_reported") => {}
            CoreInput::SnapshotSent { to, delivered } => self.replica.report_snapshot(to, delivered),
            CoreInput::SnapshotStaged { index: _, message } => self.receive_snapshot(now, message),
            CoreInput::CallerDelayed => self.introductions.has_delayed_caller = true,
            CoreInput::Synced(done) => self.synced(done),
            CoreInput::Checkpointed { index, term, conf_state } => self.checkpointed(index, term, conf_state),
            CoreInput::DiskSpace { left } => self.disk_space(left),
            CoreInput::Space(input) => self.take_space_input(now, input),
            CoreInput::StateBytes(bytes) => self.state_size(bytes),
            CoreInput::Shutdown => self.stop(now),
        }
    }

    /// Handles the result of passing a message to the replica.
    pub(super) fn handle_step_result(&mut self, now: Now, from: MemberId, stepped: Result<(), StepError>) {
        match stepped {
            Ok(()) => {}
            // The sender may lead a copy of the cluster.
            Err(StepError::LogLost { .. } | StepError::Contradiction { .. })
                if !self.introductions.is_verified(from) =>
            {
                self.introductions.accusations.hear(from, AccusationGround::Unverified, now.mono_us);
            }
            // The log lacks entries that this member has acknowledged. Its vote could elect a leader without them.
            Err(error @ StepError::LogLost { .. }) => {
                self.fatal.get_or_insert(StorageError::DataLost(error.to_string()));
            }
            // The sender's history contradicts this member's, which Raft cannot repair.
            Err(error @ StepError::Contradiction { .. }) => {
                self.fatal.get_or_insert(StorageError::Contradiction(error.to_string()));
            }
            Err(
                error @ (StepError::Malformed(_)
                | StepError::Misdirected { .. }
                | StepError::Forbidden { .. }
                | StepError::NotStaged),
            ) => slog::warn!(self.logger, "message dropped"; "reason" => %error),
        }
    }

    fn checkpointed(&mut self, index: u64, term: u64, conf_state: Bytes) {
        self.checkpointing = false;

        // A state of an earlier timeline has other members, and the id of another cluster.
        let timeline_start = self.cluster.sites.breaks.last().map_or(0, |last| last.index.get());
        if index > timeline_start && self.pending_order().is_none() {
            self.replica.offer_snapshot(SnapshotMeta { index, term, conf_state });
        }
    }

    fn disk_space(&mut self, left: u64) {
        let left_before = self.disk_left;
        self.disk_left = left;
        // The measurement replaces the estimate of what was written since the last one.
        self.disk_space.written_bytes = 0;

        let soft_limit = self.options.space_soft_bytes;
        let hard_limit = self.options.space_hard_bytes;
        let has_crossed = |limit: u64| (left < limit) != (left_before < limit);
        if has_crossed(soft_limit) || has_crossed(hard_limit) {
            let accepts =
                if left < hard_limit { "only deletes, sessions, locks and compaction" } else { "everything" };
            slog::warn!(self.logger, "disk space"; "left_mib" => left >> 20, "accepts" => accepts);
        }
    }

    fn state_size(&mut self, bytes: u64) {
        let quota = self.options.quota_bytes;
        let was_over = self.state_bytes > quota;
        let is_over = bytes > quota;
        self.state_bytes = bytes;

        if is_over != was_over {
            slog::warn!(self.logger, "quota of the state"; "state_mib" => bytes >> 20,
                "quota_mib" => quota >> 20, "is_over" => is_over);
        }
    }

    fn request(
        &mut self,
        now: Now,
        origin: Origin,
        (caller, from): (Caller, Option<IpAddr>),
        (request, bytes): (MemberRequest, usize),
    ) {
        // Monitoring alone must not make an idle cluster send pings.
        if !matches!(request, MemberRequest::Status) {
            self.note_in_use(now);
        }
        if let Err(refusal) = self.check_serving(now, &caller, &request) {
            return self.refuse([(origin, refusal)]);
        }

        // The order of the first three arms matters: the status needs a login, but is served during a shutdown.
        let admitted = match request {
            // The applier checks the permissions for all other requests.
            MemberRequest::Status
            | MemberRequest::KeepAlive { .. }
            | MemberRequest::RenewLease { .. }
            | MemberRequest::SessionTimeLeft { .. }
                if self.cluster.auth.enabled && caller == Caller::Anonymous =>
            {
                Err(Refusal::Rejected(AuthRejection::NoToken.into()))
            }
            MemberRequest::Status => {
                let result = Ok(MemberReply::Status(Box::new(self.status(now))));
                self.to_applier.push(ToApplier::Reply { origin, result });
                Ok(())
            }
            _ if self.stopping.is_some() && !is_about_open_watch(&request) => Err(Refusal::ShuttingDown),
            MemberRequest::Write(write) => {
                self.queue_write(now, IncomingWrite { origin, caller, from, write, bytes })
            }
            MemberRequest::Read { query, consistency, timeout_ms } => {
                let caller = ReadIndexCaller::Own { origin, from, question: LocalRead::State(caller, query) };
                self.read(now, caller, consistency, timeout_ms)
            }
            MemberRequest::KeepAlive { session }
            | MemberRequest::RenewLease { session }
            | MemberRequest::SessionTimeLeft { session } => {
                let is_query = matches!(request, MemberRequest::SessionTimeLeft { .. });
                let limit = self.time_limit(now, 0);
                let request = PendingKeepAlive { session, origin, is_query, caller, from, limit };
                self.keep_alives.add(request, now.mono_us)
            }
            // Permissions are in the state. The request returns with the verdict, as `ToDriver::Checked`.
            MemberRequest::Admin(admin) => {
                self.to_applier.push(ToApplier::Check(RequestToCheck { origin, caller, admin }));
                Ok(())
            }
            // These need neither the log nor the leader.
            MemberRequest::Watch(_)
            | MemberRequest::CancelWatch
            | MemberRequest::WatchProgress
            | MemberRequest::ConnProgress
            | MemberRequest::Znodes(_) => {
                let input = CoreInput::Request { origin, caller, from, request, bytes };
                self.to_applier.push(ToApplier::Input(input));
                Ok(())
            }
        };

        if let Err(refusal) = admitted {
            self.to_applier.push(ToApplier::Reply { origin, result: Err(refusal) });
        }
    }

    /// Refuses a write of this size if too many writes wait.
    fn check_queue(&self, command: &Command, bytes: usize) -> Result<(), Refusal> {
        // Writes that only release something have their own limit, so a flood of others cannot keep a lock held.
        let waiting = if command.only_releases() { self.writes.vital() } else { self.writes.ordinary() };

        if waiting.requests >= self.options.pending_requests_max {
            return Err(Refusal::Busy { queue: "writes" });
        }
        if waiting.bytes + bytes > self.options.pending_bytes_max {
            return Err(Refusal::Busy { queue: "bytes of writes" });
        }
        Ok(())
    }

    /// Adds a write to the queue for the log.
    fn queue_write(&mut self, now: Now, request: IncomingWrite) -> Result<(), Refusal> {
        let IncomingWrite { origin, caller, from, write, bytes } = request;

        // These checks cannot wait until the write is applied: an older program could not read the entry, and disks
        // and queues differ between members. Their order only decides which refusal the client gets.
        self.check_gate(|| write.command.gate())?;
        self.check_space(&write.command)?;
        self.check_queue(&write.command, bytes)?;

        // The id serves to measure the size. The write gets its final id when it enters the queue.
        let WriteRequest { request, idempotency, guards, command, timeout_ms } = write;
        let id = self.writes.next_id();
        let proposal = Proposal { id, request, idempotency, guards, caller, command };
        check_size(&proposal, bytes)?;

        // At a member that is cut off, a write waits only for as long as an election takes. etcd's `Mutex` sends one to
        // any member before it reports an error, and meanwhile its waiter cannot take a released lock.
        let limit = if timeout_ms == 0 && self.freshness() == MemberFreshness::CutOff {
            TimeLimit::new(now, self.options.request_timeout_ms.min(self.options.election_us() / 1_000))
        } else {
            self.time_limit(now, timeout_ms)
        };
        self.writes.add(PendingWrite::new(origin, proposal, from, limit, bytes), now.mono_us)?;

        // Count the write at once, or a burst could fill the disk between two measurements.
        self.disk_space.count_write(COPIES_PER_WRITE * bytes as u64);
        Ok(())
    }

    /// Refuses commands that are not allowed while space is low or an alarm is raised.
    fn check_space(&self, command: &Command) -> Result<(), Refusal> {
        // Always allow commands that lower an alarm, that the login for it needs, or that publish a member's addresses.
        if matches!(
            command,
            Command::SetAlarm { .. }
                | Command::PublishMember { .. }
                | Command::UpdateMember { .. }
                | Command::Auth(AuthOp::DrawKey { .. })
        ) {
            return Ok(());
        }
        if self.cluster.conditions.alarms.is_empty()
            && !self.is_full()
            && !self.disk_space.reports.is_majority_full
        {
            return Ok(());
        }

        let is_allowed_when_full = command.is_allowed_when_full();
        let forbids = |alarm: &&Alarm| match alarm.kind {
            AlarmKind::NoSpace => !is_allowed_when_full,
            // The leader's own commands do not pass this check. From release level 5 on, the state stops them.
            AlarmKind::Corrupt => true,
        };
        if let Some(Alarm { node, kind }) = self.cluster.conditions.alarms.iter().find(forbids) {
            return Err(Refusal::Alarmed { node: *node, kind: *kind });
        }
        if is_allowed_when_full && !self.is_log_exhausted() || self.is_affordable_lock_request(command) {
            return Ok(());
        }

        // No alarm forbids the command, so the others are full, or this member's disk, or its quota.
        if !self.is_full() {
            return Err(Refusal::MajorityFull);
        }
        if self.may_write_despite_full_disk() {
            return Ok(());
        }
        if self.lacks_disk_space() {
            return Err(self.full_disk_refusal());
        }
        Err(Refusal::OverQuota {
            used_mib: self.state_bytes.div_ceil(1 << 20),
            quota_mib: self.options.quota_bytes >> 20,
        })
    }

    pub(super) fn is_full(&self) -> bool {
        self.lacks_disk_space() || self.state_bytes > self.options.quota_bytes
    }

    fn lacks_disk_space(&self) -> bool {
        self.disk_left_now() < self.options.space_hard_bytes || self.is_log_exhausted()
    }

    fn read(
        &mut self,
        now: Now,
        caller: ReadIndexCaller,
        consistency: Consistency,
        timeout_ms: u32,
    ) -> Result<(), Refusal> {
        let limit = self.time_limit(now, timeout_ms);
        let is_fresh = match consistency {
            Consistency::Serializable => true,
            // Even a leader may have been replaced without knowing it.
            Consistency::Linearizable => false,
            // The state has all that was committed when the confirmation began, so its age counts from then.
            Consistency::Bounded { max_ms } => {
                self.read_index.last.is_some_and(|LastConfirmation { began_us, index }| {
                    let age_us = now.mono_us.saturating_sub(began_us);
                    age_us <= u64::from(max_ms) * 1_000 && self.applied >= index
                })
            }
        };
        if is_fresh && let ReadIndexCaller::Own { origin, from, question } = caller {
            // Index 0 is always applied, so the read waits for no entry.
            self.to_applier.push(ToApplier::Read { index: 0, origin, from, question, limit });
            return Ok(());
        }

        // All other reads wait for a confirmation that begins after their arrival.
        if self.read_index.len() >= self.options.pending_requests_max {
            return Err(Refusal::Busy { queue: "reads" });
        }
        if self.read_index.bytes() + caller.bytes() > self.options.pending_bytes_max {
            return Err(Refusal::Busy { queue: "bytes of reads" });
        }
        self.read_index.read(PendingReadIndex { caller, limit }, now.mono_us)
    }

    pub(super) fn add_admin_request(
        &mut self,
        now: Now,
        origin: Origin,
        admin: AdminRequest,
    ) -> Result<(), Refusal> {
        if self.admin_requests.len() >= ADMIN_MAX {
            return Err(Refusal::Busy { queue: "administrative requests" });
        }
        self.check_gate(|| admin.gate())?;
        if matches!(admin, AdminRequest::AddMember { site, .. } if !self.cluster.sites.has_site(site)) {
            let reason = "this member does not know the new member's site yet".to_owned();
            return Err(Refusal::NotProposed { reason });
        }

        let id = self.draw_id();
        let operation = operation_for(admin, id)?;
        let timeout_ms = self.options.request_timeout_ms * ADMIN_TIMEOUTS;
        self.admin_requests.add(origin, operation, TimeLimit::new(now, timeout_ms));
        Ok(())
    }

    /// Generates the id of a new member: 63 bits that look random and depend only on the seed and a counter. The chance
    /// that a present or former member has the same id is negligible.
    fn draw_id(&mut self) -> MemberId {
        self.ids_drawn += 1;
        let parts = [self.options.seed, self.options.boot, self.options.node.get(), self.ids_drawn];
        let mixed = parts.into_iter().fold(0x6f61_726c_6f63_6b21_u64, |sum, part| {
            let mut mixed = (sum ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            mixed ^= mixed >> 32;
            mixed = mixed.wrapping_mul(0xd6e8_feb8_6659_fd93);
            mixed ^ (mixed >> 29)
        });
        MemberId((mixed >> 1).max(1))
    }

    /// Returns the time limit of a request that arrives now. If `timeout_ms` is zero, the default applies.
    fn time_limit(&self, now: Now, timeout_ms: u32) -> TimeLimit {
        let timeout_ms = if timeout_ms == 0 { self.options.request_timeout_ms } else { timeout_ms.into() };
        TimeLimit::new(now, timeout_ms)
    }

    fn status(&self, now: Now) -> MemberStatus {
        let log = self.replica.log_status();
        MemberStatus {
            node: self.options.node,
            role: self.leader_term.role,
            term: self.leader_term.term,
            leader: self.leader_term.leader,
            committed: log.committed,
            first: log.first,
            last: log.last,
            log_bytes: log.bytes,
            peers: self.replica.progress(),
            is_full: self.is_full(),
            space: self.space_status(),
            are_commits_stalled: self.are_commits_stalled(now),
            conflicts: self.conflicts(),
            halt: self.reached_halt(),
            is_waiting: self.introductions.accusations.must_wait() || self.is_address_in_use(now),
            upgrade: self.upgrade_status(),
            sites: self.site_status(now),
            ..MemberStatus::default()
        }
    }
}

/// Refuses a write that is too large for a log entry, because the leader would drop it without an outcome. The size of
/// a request is never below its size in the log, so nearly all requests can be accepted without encoding them.
fn check_size(proposal: &Proposal, bytes: usize) -> Result<(), Refusal> {
    if bytes <= ENTRY_BYTES_MAX {
        return Ok(());
    }
    let bytes = encode_batch(LONGEST_STAMP, std::slice::from_ref(proposal)).len();
    if bytes <= ENTRY_BYTES_MAX {
        return Ok(());
    }
    Err(Refusal::Invalid { what: NotProposed::TooLarge { bytes }.to_string() })
}

/// Returns true for requests about existing watches, which are served until the member ends.
fn is_about_open_watch(request: &MemberRequest) -> bool {
    matches!(request, MemberRequest::CancelWatch | MemberRequest::WatchProgress | MemberRequest::ConnProgress)
}
