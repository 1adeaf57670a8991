//! Processes the driver's messages, except for committed entries: reads, keep-alives, watches and results of jobs.

use super::Applier;
use super::read_turns::ReadRound;
use crate::core::agreement::StateTrust;
use crate::core::io::{CoreInput, CoreOutput, Now};
use crate::core::messages::{
    KeepAliveBatch, KeepAliveReply, LeaderTerm, LocalRead, RequestToCheck, ToApplier, ToDriver,
};
use crate::core::request::{
    AdminRequest, MemberReply, MemberRequest, MemberStatus, Origin, RaftRole, Refusal, RequestResult,
    WatchFrame, WatchSpec,
};
use crate::core::session::acks::{KeepAliveReplies, QueuedKeepAlive};
use crate::core::watch::MachineReader;
use crate::core::writes::PendingWrites;
use crate::storage::StorageResult;
use oarlock_state::auth::RequiredAccess;
use oarlock_types::Caller;
use oarlock_types::auth::{AuthRejection, Duty};

impl Applier {
    pub(super) fn take(
        &mut self,
        now: Now,
        message: ToApplier,
        writes: &mut PendingWrites,
    ) -> StorageResult<()> {
        match message {
            ToApplier::Input(CoreInput::Tick) => self.tick(now, writes),
            ToApplier::Input(input) => self.take_input(input)?,
            ToApplier::Check(request) => self.check(request),
            ToApplier::Reply { origin, result: Ok(MemberReply::Status(status)) } => {
                let status = Box::new(self.add_state_to_status(*status));
                self.answer(origin, Ok(MemberReply::Status(status)));
            }
            ToApplier::Reply { origin, result } => self.answer(origin, result),
            ToApplier::Read { origin, question: LocalRead::State(..), .. }
                if self.reads.bytes() > self.options.pending_bytes_max =>
            {
                self.answer(origin, Err(Refusal::Busy { queue: "reads that wait for the log" }));
            }
            ToApplier::Read { index, origin, from, question, limit } => {
                self.reads.add(index, origin, from, question, limit);
            }
            ToApplier::Committed(entries) => self.backlog.extend(entries),
            ToApplier::Log(notice) => self.tracker.note_log(notice),
            ToApplier::Leader(leader_term) => self.leader_changed(now, leader_term),
            ToApplier::KeepAlives(batch) => self.track_keep_alives(now, batch),
            ToApplier::Confirmed { round, index, began_us } => {
                self.tracker.confirmed(round, index, began_us);
            }
            ToApplier::Digest { from, message } => self.take_digest_message(now, from, message),
            ToApplier::ExpectRemoval(range) => self.expect_removal(range),
            ToApplier::Connected => self.comparison.ask_again(),
            ToApplier::Install(index) => self.install(index),
            ToApplier::WriteBehind => self.flush_wanted = true,
        }
        Ok(())
    }

    fn tick(&mut self, now: Now, writes: &mut PendingWrites) {
        self.ticked = true;
        self.extend_deadlines(now, writes);
        self.refuse_late_reads(now);
        self.hub.tick(now.mono_us, &mut self.frames);
    }

    /// Checks a request against the state, and reports the result to the driver.
    fn check(&mut self, request: RequestToCheck) {
        let verdict = match &request.admin {
            // The secret in the invitation proves that the request is permitted.
            AdminRequest::Join(_) => Ok(()),
            _ => self.machine.permits(&self.store, &request.caller, RequiredAccess::Duty(Duty::Operation)),
        };
        self.to_driver.push(ToDriver::Checked(request, verdict));
    }

    /// Processes an input that the driver has passed on.
    fn take_input(&mut self, input: CoreInput) -> StorageResult<()> {
        match input {
            CoreInput::Request { origin, caller, request, from: _, bytes: _ } => {
                self.take_request(origin, caller, request)
            }
            CoreInput::Disconnected { conn } => {
                self.watch_callers.remove(&conn);
                self.hub.close_connection(conn);
                self.znode_clients.disconnected(conn);
            }
            CoreInput::WatchCredit { conn, bytes } => self.hub.credit(conn, bytes),
            CoreInput::Scrubbed { sum_error } => self.comparison.scrubbed(sum_error),
            CoreInput::Flushed(done) => self.outputs.push(CoreOutput::Drop(self.store.flushed(done))),
            CoreInput::Applied(done) => self.heavy_entry_applied(done),
            CoreInput::Installed { index, base } => self.installed(index, base)?,
            CoreInput::Checkpoint => self.checkpoint_wanted = Some(self.store.applied()),
            CoreInput::Tick
            | CoreInput::Peer { .. }
            | CoreInput::Unreachable(_)
            | CoreInput::ProcessGone(_)
            | CoreInput::Handshake { .. }
            | CoreInput::AnswersPings { .. }
            | CoreInput::RoundTrip { .. }
            | CoreInput::Successor(_)
            | CoreInput::LeftBehind(_)
            | CoreInput::AddressInUse
            | CoreInput::CallerDelayed
            | CoreInput::Overrule(_)
            | CoreInput::SnapshotSent { .. }
            | CoreInput::SnapshotStaged { .. }
            | CoreInput::Synced(_)
            | CoreInput::Checkpointed { .. }
            | CoreInput::StateBytes(_)
            | CoreInput::Space(_)
            | CoreInput::DiskSpace { .. }
            | CoreInput::Shutdown => unreachable!("the driver keeps these to itself"),
        }
        Ok(())
    }

    fn take_request(&mut self, origin: Origin, caller: Caller, request: MemberRequest) {
        match request {
            MemberRequest::Watch(spec) => self.watch(origin, caller, spec),
            MemberRequest::CancelWatch => self.cancel_watch(origin),
            MemberRequest::Znodes(request) => {
                let state = MachineReader { machine: &self.machine, view: &self.store };
                if let Some(result) =
                    self.znode_clients.request(state, (origin, caller), request, &mut self.frames)
                {
                    self.answer(origin, result);
                }
            }
            MemberRequest::WatchProgress => {
                self.hub.request_progress(origin.conn, &mut self.frames);
                self.answer(origin, Ok(MemberReply::Done));
            }
            MemberRequest::ConnProgress => {
                self.hub.request_conn_progress(origin, &mut self.frames);
                self.answer(origin, Ok(MemberReply::Done));
            }
            MemberRequest::Write(_)
            | MemberRequest::Read { .. }
            | MemberRequest::KeepAlive { .. }
            | MemberRequest::RenewLease { .. }
            | MemberRequest::SessionTimeLeft { .. }
            | MemberRequest::Admin(_)
            | MemberRequest::Status => unreachable!("the driver makes messages of its own of these"),
        }
    }

    /// Passes keep-alives to the session tracker. Looks up the caller's permissions once for the whole batch; the
    /// tracker knows the owner of each session.
    fn track_keep_alives(&mut self, now: Now, batch: KeepAliveBatch) {
        let KeepAliveBatch { from, batch, sessions, is_query, caller, round } = batch;
        let accessible = match self.machine.sessions_of(&self.store, &caller) {
            Ok(accessible) => accessible,
            Err(error) => {
                let reply = KeepAliveReply::Denied(sessions, error);
                return self.to_driver.push(ToDriver::KeepAlives { to: from, batch, reply });
            }
        };
        for session in sessions {
            let (accessible, arrived_us) = (accessible.clone(), now.mono_us);
            self.tracker.keep_alive(QueuedKeepAlive {
                from,
                batch,
                session,
                is_query,
                accessible,
                arrived_us,
                round,
            });
        }
    }

    pub(super) fn answer(&mut self, origin: Origin, result: RequestResult) {
        self.flush_frames();
        self.outputs.push(CoreOutput::Reply { origin, result });
    }

    fn leader_changed(&mut self, now: Now, leader_term: LeaderTerm) {
        let was_leader = self.leads() && self.leader_term.term == leader_term.term;
        self.leader_term = leader_term;
        self.outputs.push(CoreOutput::Role {
            role: leader_term.role,
            term: leader_term.term,
            leader: leader_term.leader,
        });
        if leader_term.role == RaftRole::Leader {
            if !was_leader {
                if let Some(log_ms) = self.log_time_ms() {
                    self.tracker.count_from_log_time(log_ms);
                }
                self.tracker.begin_leadership(leader_term.term, now.mono_us);
            }
            return;
        }
        for (to, batch) in self.tracker.end_leadership(leader_term.leader.get() != 0) {
            self.to_driver.push(ToDriver::KeepAlives { to, batch, reply: KeepAliveReply::NotLeader });
        }
    }

    /// Answers the reads whose index is applied. Returns true if some of them continue in the next round.
    pub(super) fn serve_reads(&mut self, now: Now) -> bool {
        self.read_turns.pause.advance(now.mono_us);
        if self.installing {
            return false;
        }
        self.flush_frames();

        // A recovered cluster has not chosen its revision yet.
        let holds_data = self.comparison.trust() != StateTrust::Trusted || self.machine.is_recovering();
        let mut round = ReadRound {
            machine: &self.machine,
            view: &self.store,
            options: &self.options,
            now_us: now.mono_us,
            left: self.options.round_records,
            answer: &mut |origin, result| self.outputs.push(CoreOutput::Reply { origin, result }),
        };
        for (origin, from, question) in self.reads.due(self.machine.applied().get(), holds_data) {
            match question {
                LocalRead::State(caller, query) => {
                    self.read_turns.begin(&mut round, origin, from, caller, query)
                }
                LocalRead::Members { added } => {
                    (round.answer)(
                        origin,
                        Ok(MemberReply::Members { added, members: self.cluster.members.clone() }),
                    );
                }
            }
        }
        self.read_turns.serve(&mut round)
    }

    /// Continues the long reads of ZooKeeper's clients. Returns true if there is more to do at once.
    pub(super) fn serve_znode_reads(&mut self) -> bool {
        if self.installing {
            return false;
        }
        // Reads of earlier rounds get records of their own, so that new requests cannot starve them.
        self.znode_clients.renew_budget();
        loop {
            let state = MachineReader { machine: &self.machine, view: &self.store };
            let Some((origin, result)) = self.znode_clients.continue_read(state, &mut self.frames) else {
                break;
            };
            self.answer(origin, result);
        }
        self.znode_clients.end_round()
    }

    /// Refuses reads whose index was not applied in time, for example because this member is cut off from the leader.
    fn refuse_late_reads(&mut self, now: Now) {
        for (origin, refusal) in self.reads.expire(now.mono_us) {
            self.answer(origin, Err(refusal));
        }
    }

    /// Replies to keep-alives, and proposes touches and expiries of sessions. After a tick, also does the [timed
    /// work](super::timed_work). Returns true if there is more to do at once.
    pub(super) fn serve_sessions(&mut self, now: Now, allowance: usize) -> bool {
        let applied = self.machine.applied().get();
        for answers in self.tracker.take_replies(now.mono_us, applied) {
            let KeepAliveReplies { to, batch, sessions, denied } = answers;
            let reply = if denied {
                let sessions = sessions.into_iter().map(|(session, _)| session).collect();
                KeepAliveReply::Denied(sessions, AuthRejection::PermissionDenied)
            } else {
                KeepAliveReply::Left(sessions)
            };
            self.to_driver.push(ToDriver::KeepAlives { to, batch, reply });
        }
        self.to_driver.extend(self.tracker.take_touches(now.mono_us).map(ToDriver::Propose));
        let is_suspended = self.are_deadlines_suspended();
        if std::mem::replace(&mut self.were_deadlines_suspended, is_suspended) && !is_suspended {
            self.tracker.restart_timeouts();
        }
        if self.comparison.trust() != StateTrust::Trusted {
            return false;
        }
        if is_suspended {
            // Reads wait for the first revision, which must not wait for the end of the pause.
            if self.machine.is_recovering() {
                self.store_log_time(now);
            }
            return false;
        }
        self.propose_expiries(now, allowance);
        if std::mem::take(&mut self.ticked) {
            self.remove_idle_znodes(now);
            self.release_overdue(now);
            self.store_log_time(now);
        }
        self.tracker.has_more()
    }

    fn watch(&mut self, origin: Origin, caller: Caller, spec: WatchSpec) {
        let source = MachineReader { machine: &self.machine, view: &self.store };
        let need = RequiredAccess::Watch(spec.keyspace, &spec.range);
        let permitted = self.machine.permits(&self.store, &caller, need);
        if caller != Caller::Anonymous {
            self.watch_callers.insert(origin.conn, caller);
        }
        if let Err(rejection) = permitted
            && !self.hub.has(origin)
        {
            self.frames.push((origin, WatchFrame::Cancelled(rejection.into())));
        } else if let Err(refusal) = self.hub.watch(origin, spec, &source, &mut self.frames) {
            self.answer(origin, Err(refusal));
        }
    }

    fn cancel_watch(&mut self, origin: Origin) {
        let result = if self.hub.cancel(origin) {
            Ok(MemberReply::Done)
        } else {
            let what = format!("there is no watch {} on this connection", origin.tag);
            Err(Refusal::Invalid { what })
        };
        self.answer(origin, result);
    }

    /// Sends older events to watches that are behind. Returns true if there is more to do at once.
    pub(super) fn serve_watches(&mut self) -> bool {
        if self.hub.has_unreviewed() {
            self.review_watches();
        }
        let source = MachineReader { machine: &self.machine, view: &self.store };
        let more =
            !self.installing && self.hub.catch_up(self.options.watch_page_bytes, &source, &mut self.frames);
        self.flush_frames();
        more
    }

    fn add_state_to_status(&self, mut status: MemberStatus) -> MemberStatus {
        status.cluster_id = self.machine.cluster_id();
        status.applied = self.machine.applied().get();
        status.durable = self.store.durable_applied();
        status.revision = self.machine.revision();
        status.compacted = self.machine.compacted();
        status.digest = self.machine.digest();
        status.has_wrong_records = self.comparison.has_wrong_records();
        status.trust = self.comparison.trust();
        status.quotas = self.machine.quota_use();
        status.sessions = self.tracker.len() as u64;
        status.oversized_session = self.machine.full_sessions(self.options.applying_bytes).pop();
        status.watches = self.hub.len() as u64;
        status.znodes = self.znode_clients.status(&self.machine);
        status.reclaimed = self.machine.is_reclaimed();
        status.state_bytes = self.store.base().size_bytes();
        status.overlay_bytes = self.store.overlay_bytes() as u64;
        status.space.has_unflushed_removals = self.store.has_unflushed_history_removals();
        status.space.counted_bytes = match self.options.quota_bytes {
            u64::MAX => status.state_bytes + status.overlay_bytes,
            _ => self.store.history_bytes(),
        };
        status.members = self.cluster.members.clone();
        status.conditions = self.cluster.conditions.clone();
        status
    }
}
