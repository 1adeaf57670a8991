//! Messages from and to other members.

use super::RaftDriver;
use super::admin_queue::{AdminResponse, ChangeRefused};
use super::admin_requests::{AdminOperation, AdminOutcome};
use super::forward::{ForwardAdmission, SentForward};
use super::keep_alives::KeepAliveMessage;
use super::read_index::{PendingReadIndex, ReadIndexCaller};
use crate::core::io::Now;
use crate::core::log_format::{
    caller_from_proto, membership_from_proto, membership_to_proto, principal_to_proto, proposal_from_proto,
    proposal_to_proto,
};
use crate::core::messages::{DigestMessage, KeepAliveBatch, KeepAliveReply, ToApplier};
use crate::core::time_limit::TimeLimit;
use oarlock_proto::unstable::peer as pb;
use oarlock_proto::unstable::peer::Envelope;
use oarlock_proto::unstable::peer::admin_forward::What;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::{KeyRange, MembershipObstacle};
use oarlock_types::limits::SESSIONS_PER_ENTRY_MAX;
use oarlock_types::{Caller, Gate, MemberId, Proposal, SessionId};
use prost::Message;

impl RaftDriver {
    /// Processes a message of another member. Drops and logs unreadable messages: their sender has another version or
    /// is faulty, and sends again.
    pub(super) fn receive(&mut self, now: Now, from: MemberId, envelope: Envelope) {
        let Some(body) = envelope.body else {
            slog::warn!(self.logger, "message of an unknown kind dropped"; "from" => %from);
            return;
        };
        if !matches!(body, Body::Introduction(_) | Body::Caller(_)) && !self.listens_to(now, from) {
            return;
        }
        if !matches!(
            body,
            Body::Ping(_)
                | Body::Caller(_)
                | Body::Pong(_)
                | Body::Space(_)
                | Body::MarkRequest(_)
                | Body::MarkReply(_)
                | Body::SitesProgress(_)
                | Body::Introduction(_)
                | Body::DigestWanted(_)
                | Body::DigestReport(_)
        ) {
            self.note_message(now, from);
        }
        match body {
            Body::Raft(message) => self.receive_raft(now, from, message),
            Body::Introduction(introduction) => {
                self.note_applying_bytes(from, introduction.applying_bytes);
                self.receive_introduction(now, from, introduction);
            }
            Body::Caller(standing) => self.note_standing(now, from, standing),
            Body::DigestWanted(index) => {
                self.to_applier.push(ToApplier::Digest { from, message: DigestMessage::Wanted { index } })
            }
            Body::DigestReport(report) => self.receive_digest_report(from, report),
            Body::RemovalAhead(pb::RemovalAhead { start, end }) => {
                self.to_applier.push(ToApplier::ExpectRemoval(KeyRange::Span { start, end }));
            }
            Body::Forward(forward) => self.receive_forward(from, forward),
            Body::ForwardRefused(refused) => self.forward_refused(now, refused),
            Body::ReadIndex(request) => self.read_index_asked(now, from, request.context),
            Body::ReadIndexReply(reply) if reply.refused => self.read_index.refused(reply.context),
            Body::ReadIndexReply(reply) => self.confirm(reply.context, reply.index),
            Body::KeepAlives(batch) => self.receive_keep_alives(from, keep_alives_from_proto(batch)),
            Body::KeepAliveReplies(reply) => {
                let batch = reply.batch;
                self.send_keep_alive_reply(self.options.node, batch, reply_from_proto(reply));
            }
            Body::Space(report) => self.disk_space.reports.note(now, from, report),
            Body::MarkRequest(request) => self.receive_mark_request(now, from, request),
            Body::MarkReply(reply) => self.receive_mark_reply(from, reply),
            Body::Ping(ping) => self.receive_ping(now, from, ping),
            Body::Pong(pong) => self.receive_pong(now, from, pong),
            Body::ChosenForTerm(term) => self.takeover.chosen_for(term),
            Body::KnownCommitted(report) => self.receive_known_committed(now, from, report),
            Body::SitesProgress(reply) => self.receive_sites_progress(now, reply),
            Body::Admin(admin) => self.receive_admin(from, admin),
            Body::AdminReply(reply) => {
                let refused = ChangeRefused {
                    obstacle: MembershipObstacle::from_number(reply.obstacle),
                    reason: reply.reason,
                };
                let result = if reply.accepted { Ok(()) } else { Err(refused) };
                let outcomes = self.admin_requests.answered(reply.request, result);
                self.finish_admin_requests(outcomes);
            }
        }
    }

    /// Lets the other members scan a range while this one does.
    pub(super) fn announce_removal(&mut self, range: KeyRange) {
        let KeyRange::Span { start, end } = range else { return };
        for member in self.connected_with(Gate::MemberChecks) {
            let removal = pb::RemovalAhead { start: start.clone(), end: end.clone() };
            self.outgoing.push((member, Body::RemovalAhead(removal)));
        }
    }

    /// Queues writes that a follower has forwarded, or refuses them.
    fn receive_forward(&mut self, from: MemberId, forward: pb::Forward) {
        let (term, boot) = (self.leader_term.term, forward.boot);
        let expected = match self.leads().then(|| self.receiver.check(term, from, &forward)) {
            Some(ForwardAdmission::Take) => {
                if self.queue_forward(from, &forward) {
                    self.receiver.accepted(term, from, boot);
                    return;
                }
                forward.sequence
            }
            Some(ForwardAdmission::Expect(sequence)) => sequence,
            // The forward was sent to the leader of another term, and is lost with that term.
            Some(ForwardAdmission::WrongTerm) | None => 0,
        };
        let repeats = expected > forward.sequence;
        let ids =
            if repeats { Vec::new() } else { forward.proposals.iter().filter_map(|one| one.id).collect() };
        let reason = if expected == 0 { "this member does not lead in that term" } else { "not its turn" };
        let refused =
            pb::ForwardRefused { ids, reason: reason.to_owned(), term: forward.term, boot, expected };
        self.outgoing.push((from, Body::ForwardRefused(refused)));
    }

    /// Queues forwarded writes for the next entry. Returns false if there is no room.
    fn queue_forward(&mut self, from: MemberId, forward: &pb::Forward) -> bool {
        let bytes: usize = forward.proposals.iter().map(Message::encoded_len).sum();
        let others = self.cluster.members.len().saturating_sub(1).max(1);
        // A refused forward stalls its member, so there is room for the writes that a member has in progress.
        let in_progress_bytes = self.options.pending_bytes_max.min(12 << 20);
        if !self.forwarded_writes.has_room(
            from,
            bytes,
            in_progress_bytes.max(self.options.pending_bytes_max / others),
        ) {
            return false;
        }

        let memory_bytes = self.options.batch_bytes_max.min(forward.memory_bytes as usize);
        let read: Result<Vec<Proposal>, _> =
            forward.proposals.iter().cloned().map(proposal_from_proto).collect();
        match read {
            // Members of the previous release send more in one message than an entry holds.
            Ok(proposals) if bytes > self.options.batch_bytes_max => {
                for (proposal, sent) in proposals.into_iter().zip(&forward.proposals) {
                    self.forwarded_writes.add(from, vec![proposal], sent.encoded_len(), memory_bytes);
                }
            }
            Ok(proposals) => self.forwarded_writes.add(from, proposals, bytes, memory_bytes),
            // The forward counts as accepted, because it would be unreadable again if it were repeated. Its writes time
            // out.
            Err(error) => {
                slog::error!(self.logger, "forwarded proposals dropped"; "from" => %from, "reason" => %error);
            }
        }
        true
    }

    fn forward_refused(&mut self, now: Now, refused: pb::ForwardRefused) {
        if refused.boot != self.options.boot || refused.expected == 0 || refused.term != self.leader_term.term
        {
            return;
        }
        // Forwards sent since the last tick are still on their way.
        let since_us = now.mono_us.saturating_sub(self.options.tick_us());
        let repeated = self.sender.resend_from(refused.term, refused.expected, since_us, now.mono_us);
        for sent in repeated {
            self.forward_again(sent);
        }
    }

    pub(super) fn forward_again(&mut self, sent: SentForward) {
        let proposals = self.writes.handed_out_between(sent.first, sent.last);
        self.post_forward(sent.sequence, &proposals);
    }

    pub(super) fn post_forward(&mut self, sequence: u64, proposals: &[Proposal]) {
        let forward = pb::Forward {
            term: self.leader_term.term,
            boot: self.options.boot,
            sequence,
            memory_bytes: self.writes.memory_bytes(proposals) as u64,
            proposals: proposals.iter().map(proposal_to_proto).collect(),
        };
        self.outgoing.push((self.leader_term.leader, Body::Forward(forward)));
    }

    fn read_index_asked(&mut self, now: Now, from: MemberId, context: u64) {
        if !self.leads() {
            self.answer_read_index(from, context, None);
            return;
        }
        // The follower gives up after an election timeout and asks again.
        let limit = TimeLimit { deadline_us: now.mono_us + self.options.election_us(), timeout_ms: 0 };
        let caller = ReadIndexCaller::Peer { node: from, context };
        self.read_index.ask(PendingReadIndex { caller, limit });
    }

    pub(super) fn answer_read_index(&mut self, to: MemberId, context: u64, index: Option<u64>) {
        let (index, refused) = (index.unwrap_or(0), index.is_none());
        self.outgoing.push((to, Body::ReadIndexReply(pb::ReadIndexReply { context, index, refused })));
    }

    pub(super) fn ask_read_index(&mut self, context: u64) {
        self.outgoing.push((self.leader_term.leader, Body::ReadIndex(pb::ReadIndexRequest { context })));
    }

    /// Processes keep-alives that a member has sent to the leader. The sender may be this member.
    fn receive_keep_alives(&mut self, from: MemberId, message: KeepAliveMessage) {
        let KeepAliveMessage { batch, mut sessions, is_query, caller } = message;
        if !self.leads() {
            self.send_keep_alive_reply(from, batch, KeepAliveReply::NotLeader);
            return;
        }
        sessions.truncate(SESSIONS_PER_ENTRY_MAX);
        let round = self.read_index.request_round();
        self.to_applier.push(ToApplier::KeepAlives(KeepAliveBatch {
            from,
            batch,
            sessions,
            is_query,
            caller,
            round,
        }));
    }

    /// Sends the reply for a batch of keep-alives to the member that sent the batch, which may be this one.
    pub(super) fn send_keep_alive_reply(&mut self, to: MemberId, batch: u64, answer: KeepAliveReply) {
        if to == self.options.node {
            self.to_applier.extend(self.keep_alives.answered(batch, answer));
        } else {
            self.outgoing.push((to, Body::KeepAliveReplies(reply_to_proto(batch, answer))));
        }
    }

    /// Processes an administrative operation that a member has sent to the leader.
    fn receive_admin(&mut self, from: MemberId, admin: pb::AdminForward) {
        let request = admin.request;
        let operation = match admin.what {
            Some(What::Change(change)) => membership_from_proto(*change)
                .map(AdminOperation::ChangeMembers)
                .map_err(|error| error.to_string()),
            Some(What::MoveLeaderTo(to)) => Ok(AdminOperation::MoveLeader(MemberId(to))),
            None => Err("of a kind that this version of the leader does not know".to_owned()),
        };
        let answer = match operation {
            Ok(operation) => self.queue_operation(from, request, operation),
            Err(reason) => {
                let result = Err(ChangeRefused::new(MembershipObstacle::Other, reason));
                Some(AdminResponse { to: from, request, result })
            }
        };
        self.send_admin_responses(answer);
    }

    fn queue_operation(
        &mut self,
        from: MemberId,
        request: u64,
        operation: AdminOperation,
    ) -> Option<AdminResponse> {
        if !self.leads() {
            return Some(AdminResponse { to: from, request, result: Err(ChangeRefused::ask_the_leader()) });
        }
        self.admin_queue.add(Some((from, request)), operation)
    }

    /// Sends responses to the members that sent the operations.
    pub(super) fn send_admin_responses(&mut self, answers: impl IntoIterator<Item = AdminResponse>) {
        for AdminResponse { to, request, result } in answers {
            if to == self.options.node {
                let outcomes = self.admin_requests.answered(request, result);
                self.finish_admin_requests(outcomes);
            } else {
                let accepted = result.is_ok();
                let ChangeRefused { obstacle, reason } =
                    result.err().unwrap_or_else(ChangeRefused::ask_the_leader);
                let obstacle = u32::from(obstacle as u8);
                let reply = pb::AdminReply { request, accepted, reason, obstacle };
                self.outgoing.push((to, Body::AdminReply(reply)));
            }
        }
    }

    pub(super) fn finish_admin_requests(&mut self, outcomes: impl IntoIterator<Item = AdminOutcome>) {
        for one in outcomes {
            match one {
                AdminOutcome::Reply(origin, result) => {
                    self.to_applier.push(ToApplier::Reply { origin, result })
                }
                AdminOutcome::ReplyWithMembers(pending) => self.read_index.ask(pending),
            }
        }
    }

    /// Sends keep-alives and administrative requests to the leader.
    pub(super) fn send_requests(&mut self, now: Now) {
        for message in self.keep_alives.take_batches(self.leader_term, now.mono_us) {
            if self.leads() {
                self.receive_keep_alives(self.options.node, message);
            } else {
                self.outgoing
                    .push((self.leader_term.leader, Body::KeepAlives(keep_alives_to_proto(message))));
            }
        }
        for (request, operation) in self.admin_requests.take_unsent(self.leader_term) {
            if self.leads() {
                let answer = self.admin_queue.add(Some((self.options.node, request)), operation);
                self.send_admin_responses(answer);
                continue;
            }
            let what = match &operation {
                AdminOperation::ChangeMembers(membership) => {
                    What::Change(Box::new(membership_to_proto(membership)))
                }
                AdminOperation::MoveLeader(to) => What::MoveLeaderTo(to.get()),
            };
            let forward = pb::AdminForward { request, what: Some(what) };
            self.outgoing.push((self.leader_term.leader, Body::Admin(forward)));
        }
    }
}

fn keep_alives_to_proto(message: KeepAliveMessage) -> pb::KeepAlives {
    let KeepAliveMessage { batch, sessions, is_query, caller } = message;
    pb::KeepAlives {
        batch,
        sessions: sessions.into_iter().map(SessionId::get).collect(),
        look: is_query,
        principal: principal_to_proto(&caller),
        by_server: caller == Caller::Server,
    }
}

fn keep_alives_from_proto(batch: pb::KeepAlives) -> KeepAliveMessage {
    let pb::KeepAlives { batch, sessions, look: is_query, principal, by_server } = batch;
    let sessions = sessions.into_iter().map(SessionId).collect();
    KeepAliveMessage { batch, sessions, is_query, caller: caller_from_proto(principal, by_server) }
}

fn reply_to_proto(batch: u64, answer: KeepAliveReply) -> pb::KeepAliveReplies {
    let reply = pb::KeepAliveReplies { batch, ..pb::KeepAliveReplies::default() };
    match answer {
        KeepAliveReply::Left(sessions) => {
            let (sessions, valid_for_ms) =
                sessions.into_iter().map(|(session, left_ms)| (session.get(), left_ms)).unzip();
            pb::KeepAliveReplies { sessions, valid_for_ms, ..reply }
        }
        KeepAliveReply::Denied(sessions, error) => {
            let sessions = sessions.into_iter().map(SessionId::get).collect();
            pb::KeepAliveReplies { sessions, denied: error.number(), ..reply }
        }
        KeepAliveReply::NotLeader => pb::KeepAliveReplies { refused: true, ..reply },
    }
}

fn reply_from_proto(reply: pb::KeepAliveReplies) -> KeepAliveReply {
    let sessions = reply.sessions.into_iter().map(SessionId);
    match AuthRejection::from_number(reply.denied) {
        _ if reply.refused => KeepAliveReply::NotLeader,
        Some(error) => KeepAliveReply::Denied(sessions.collect(), error),
        None => KeepAliveReply::Left(sessions.zip(reply.valid_for_ms).collect()),
    }
}
