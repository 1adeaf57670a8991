//! Results and events from the member, and the replies that follow from them.
//!
//! | result of a request | consequence |
//! | --- | --- |
//! | done, or rejected by the tree, a permission or a quota | reply |
//! | the member is busy, or knows no leader | pause, and submit it again |
//! | a write finds no space | reply with -1; its number is used for the next write |
//! | anything else, also an unknown outcome | close, which clients take for an unknown outcome |
//!
//! The member may have accepted the writes behind one that it has refused. The state rejects them for their numbers.
//! Once that is certain for all of them, they are submitted again.

use super::{
    BareError, ConnectionEnd, HandshakePhase, KEEP_ALIVE_TAG, OUTPUT_BYTES_MAX, OpenRequest,
    SUBMITTED_READS_MAX, ZooKeeperClientConnection,
};
use crate::request::{RequestWork, opcode};
use crate::response::{self, code};
use bytes::BytesMut;
use oarlock_base::observe::zookeeper::ZooKeeperTraffic;
use oarlock_node::core::request::{Certainty, MemberReply, Refusal, RequestResult, WatchFrame, ZnodeRequest};
use oarlock_types::command::{QueryReply, ReplyBody};
use oarlock_types::tree::jute::{put_bytes, put_nullable};
use oarlock_types::tree::{TreeOp, TreeRejection};
use oarlock_types::{CommandReply, Rejection, Revision};

/// Pause before a refused request is submitted again, in microseconds, unless the refusal names one.
const RETRY_US: u64 = 20_000;
/// Bytes of a frame that clients accept by default.
const CLIENT_FRAME_BYTES_MAX: usize = 1 << 20;

impl ZooKeeperClientConnection {
    /// Takes the member's result of the request with this tag.
    pub fn reply(&mut self, tag: u64, result: RequestResult, now_us: u64) {
        if self.end.is_some() {
            return;
        }
        if tag == KEEP_ALIVE_TAG {
            return self.keep_alive_answered(result, now_us);
        }
        let position = tag.checked_sub(self.first_tag).and_then(|position| usize::try_from(position).ok());
        let submitted = position.and_then(|position| self.submitted.get_mut(position));
        submitted.expect("the member answers each request once").1 = Some(result);
        while self.end.is_none() && self.settle_first(now_us) {}
    }

    /// Takes an event, or the member's order to close.
    pub fn frame(&mut self, frame: WatchFrame) {
        match frame {
            _ if self.end.is_some() => {}
            WatchFrame::Znode(event) => {
                self.traffic.sent += 1;
                response::put_event(&mut self.output, &event);
            }
            WatchFrame::Cancelled(refusal) => self.fail(refusal),
            WatchFrame::Created { .. }
            | WatchFrame::Events { .. }
            | WatchFrame::Progress { .. }
            | WatchFrame::Resync { .. } => unreachable!("the connection has no watch on keys"),
        }
    }

    fn keep_alive_answered(&mut self, result: RequestResult, now_us: u64) {
        match result {
            Ok(_) => self.liveness.confirm(),
            Err(refusal) => match overload_pause_us(&refusal) {
                Some(pause_us) => self.liveness.retry(now_us + pause_us),
                None => self.fail(refusal),
            },
        }
    }

    /// Returns true if the client's request to close its session is submitted.
    pub(super) fn is_closing(&self) -> bool {
        self.submitted.front().is_some_and(|(open, _)| open.request.opcode == opcode::CLOSE)
    }

    /// Ends the connection because of a refusal that is not the result of a client's request.
    fn fail(&mut self, refusal: Refusal) {
        // The client's own request has probably ended the session, and the reply follows.
        if !(self.is_closing() && matches!(refusal, Refusal::Rejected(Rejection::SessionNotFound { .. }))) {
            self.close(ConnectionEnd::Refused(refusal));
        }
    }

    /// Acts on the result of the first submitted request. Returns false if that has to wait for more results.
    fn settle_first(&mut self, now_us: u64) -> bool {
        let Some((_, Some(result))) = self.submitted.front() else { return false };
        if result.as_ref().is_err_and(|refusal| refusal.certainty() == Certainty::NotProposed) {
            self.settle_refused(now_us);
            return false;
        }
        let Some((mut open, Some(result))) = self.submitted.pop_front() else { return false };
        self.first_tag += 1;
        if let RequestWork::Write(_) = open.request.work {
            self.last_sequence += 1;
        }
        if self.phase == HandshakePhase::Connecting {
            if let Some(next) = self.continue_handshake(&open, result, now_us) {
                open.request.work = next;
                self.waiting.push_front(open);
            }
            return true;
        }
        match result {
            Ok(reply) => self.answer(&open, &reply, now_us),
            Err(refusal) => self.answer_rejection(&open, refusal, now_us),
        }
        true
    }

    /// Acts on a first request that the member has not executed.
    fn settle_refused(&mut self, now_us: u64) {
        let Some((first, Some(Err(refusal)))) = self.submitted.front() else { return };
        let refusal = refusal.clone();
        let is_write = matches!(first.request.work, RequestWork::Write(_));
        let pause_us = match &refusal {
            Refusal::NoLeader if is_write => Some(RETRY_US),
            Refusal::Rejected(rejection) if rejection.exceeds_memory() => None,
            Refusal::NoSpace { .. }
            | Refusal::OverQuota { .. }
            | Refusal::MajorityFull
            | Refusal::Alarmed { .. }
            | Refusal::Invalid { .. }
                if is_write =>
            {
                None
            }
            _ if overload_pause_us(&refusal).is_some() => overload_pause_us(&refusal),
            _ => return self.close(ConnectionEnd::Refused(refusal)),
        };
        // Results come mostly in order, so a search from the end stops at once.
        if self.submitted.iter().rev().any(|(_, result)| result.is_none()) {
            return;
        }
        if !self.submitted.iter().all(|(_, result)| result.as_ref().is_some_and(had_no_effect)) {
            // A later read was answered, or a later write may still be executed under its number.
            return self.close(ConnectionEnd::Refused(refusal));
        }
        self.first_tag += self.submitted.len() as u64;
        while let Some((open, _)) = self.submitted.pop_back() {
            self.waiting.push_front(open);
        }
        self.paused_until_us = pause_us.map(|pause_us| now_us + pause_us);
        if let Some(first) = self.waiting.pop_front_if(|_| pause_us.is_none()) {
            self.bare_error = Some(BareError { name: "SystemError", cause: refusal });
            self.put_reply(&first, code::SYSTEM_ERROR, now_us, |_| {});
        }
    }

    /// Takes the result of a step of the handshake, and returns the next step.
    fn continue_handshake(
        &mut self,
        open: &OpenRequest,
        result: RequestResult,
        now_us: u64,
    ) -> Option<RequestWork> {
        match result {
            // The cluster may be a new or restored one, in which the client would find its data gone.
            Ok(MemberReply::Answer { revision, .. }) if revision < self.connect.seen => {
                self.close(ConnectionEnd::ClientAhead(self.connect.seen));
            }
            Ok(MemberReply::Answer { .. }) => return Some(RequestWork::Connect),
            Ok(MemberReply::Written(CommandReply {
                body: ReplyBody::SessionConnected { session, timeout_ms, last_sequence },
                revision,
                ..
            })) => {
                self.connect.session = session;
                self.connect.timeout_ms = timeout_ms;
                self.last_sequence = last_sequence;
                self.zxid = revision;
                let identities = self.logins.identities.clone();
                return Some(RequestWork::Znodes(ZnodeRequest::Attach {
                    session,
                    last_sequence,
                    identities,
                }));
            }
            Ok(_) => {
                self.phase = HandshakePhase::Attached;
                self.report.session = self.connect.session;
                self.report.timeout_ms = self.connect.timeout_ms;
                self.connect.put_response(&mut self.output);
                self.count_reply(open, now_us);
            }
            Err(Refusal::Rejected(Rejection::SessionNotFound { .. })) => self.expire(),
            Err(refusal) => self.close(ConnectionEnd::Refused(refusal)),
        }
        None
    }

    /// Tells a client that reattaches that its session is gone. With a new one, it would not notice that its ephemeral
    /// znodes are.
    pub(super) fn expire(&mut self) {
        self.connect.put_expired(&mut self.output);
        self.close(ConnectionEnd::SessionEnded);
    }

    fn answer(&mut self, open: &OpenRequest, reply: &MemberReply, now_us: u64) {
        let (revision, tree) = match reply {
            MemberReply::Written(CommandReply { revision, body: ReplyBody::Tree(tree), .. })
            | MemberReply::Answer { revision, answer: QueryReply::Tree(tree), .. } => (*revision, Some(tree)),
            MemberReply::Written(CommandReply { revision, .. }) | MemberReply::Answer { revision, .. } => {
                (*revision, None)
            }
            _ => (self.zxid, None),
        };
        self.zxid = self.zxid.max(revision);
        let opcode = open.request.opcode;
        self.put_reply(open, code::OK, now_us, |out| match (&open.request.work, tree) {
            (_, Some(tree)) => response::put_reply(out, opcode, tree),
            (RequestWork::Sync(path), _) => put_bytes(out, path),
            (RequestWork::LoggedIn(token), _) if opcode == opcode::SASL => {
                put_nullable(out, token.as_deref())
            }
            _ => {}
        });
        if opcode == opcode::CLOSE {
            self.close(ConnectionEnd::SessionEnded);
        }
    }

    fn answer_rejection(&mut self, open: &OpenRequest, refusal: Refusal, now_us: u64) {
        let code = match &refusal {
            Refusal::Rejected(Rejection::Tree(rejection @ TreeRejection::Multi { .. })) => {
                return self.put_reply(open, code::OK, now_us, |out| {
                    response::put_failed_multi(out, rejection.codes())
                });
            }
            Refusal::Rejected(Rejection::Tree(rejection)) => rejection.code(),
            Refusal::Rejected(Rejection::Denied(_)) => {
                self.bare_error = Some(BareError { name: "NoAuth", cause: refusal });
                code::NO_AUTH
            }
            Refusal::Rejected(Rejection::Quota(_)) => {
                self.bare_error = Some(BareError { name: "QuotaExceeded", cause: refusal });
                code::QUOTA_EXCEEDED
            }
            _ => return self.close(ConnectionEnd::Refused(refusal)),
        };
        let RequestWork::Write(TreeOp::Multi(ops)) = &open.request.work else {
            return self.put_reply(open, code, now_us, |_| {});
        };
        // The multi was rejected as a whole. Clients expect a result for each operation.
        let codes =
            std::iter::once(code).chain(std::iter::repeat(code::RUNTIME_INCONSISTENCY)).take(ops.len());
        self.put_reply(open, code::OK, now_us, |out| response::put_failed_multi(out, codes));
    }

    /// Adds the reply to a request to the output.
    pub(super) fn put_reply(
        &mut self,
        open: &OpenRequest,
        code: i32,
        now_us: u64,
        put_body: impl FnOnce(&mut BytesMut),
    ) {
        let zxid = match open.request.opcode {
            opcode::AUTH | opcode::SASL => Revision(0),
            _ if code == code::UNIMPLEMENTED => response::NO_ZXID,
            _ => {
                self.connect.seen = self.zxid;
                self.zxid
            }
        };
        let start = self.output.len();
        response::put_frame(&mut self.output, |out| {
            response::put_header(out, open.request.xid, zxid, code);
            put_body(out);
        });
        let bytes = self.output.len() - start;
        if let RequestWork::Znodes(request) = &open.request.work {
            self.read_window =
                (self.read_window + 1).min(OUTPUT_BYTES_MAX / bytes).clamp(1, SUBMITTED_READS_MAX);
            if bytes > CLIENT_FRAME_BYTES_MAX {
                self.large_reply = request.paths().first().map(|path| ((*path).clone(), bytes));
            }
        }
        self.count_reply(open, now_us);
    }

    pub(super) fn count_reply(&mut self, open: &OpenRequest, now_us: u64) {
        let latency_us = now_us.saturating_sub(open.arrived_us);
        self.open_bytes -= open.bytes;
        self.open_pings -= usize::from(open.request.opcode == opcode::PING);
        self.has_unsent_reply = true;
        self.report.last_reply = (open.request.opcode, open.request.xid, self.zxid);
        self.report.last_reply_us = now_us;
        self.report.last_latency_us = latency_us;
        self.traffic.add(&ZooKeeperTraffic {
            received: 0,
            sent: 1,
            answered: 1,
            latency_us,
            min_latency_us: latency_us,
            max_latency_us: latency_us,
        });
    }
}

/// Returns the pause after which a request may be accepted, if the member has refused it because of its load.
fn overload_pause_us(refusal: &Refusal) -> Option<u64> {
    match refusal {
        Refusal::Busy { .. } => Some(RETRY_US),
        Refusal::OverShare { retry_ms, .. } | Refusal::OverRate { retry_ms, .. } => {
            Some(retry_ms.max(&1) * 1_000)
        }
        _ => None,
    }
}

/// Returns true if a request was not executed, and never will be.
fn had_no_effect(result: &RequestResult) -> bool {
    match result {
        Ok(_) => false,
        Err(Refusal::Rejected(Rejection::StaleSequence { .. })) => true,
        Err(refusal) => refusal.certainty() == Certainty::NotProposed,
    }
}
