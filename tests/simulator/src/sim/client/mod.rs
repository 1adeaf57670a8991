//! Simulated client: it sends requests, waits, gives up, tries another member, and records the results.
//!
//! A client with a session gives its writes request ids, and repeats them until it knows their outcome, keeps the
//! session alive, acquires locks and writes under their tokens. A client without a session sends each request once.
//!
//! Modules: `arrival` (messages from connections), `deadline` (deadlines of writes), `session` (opening and keep-alives), `claims` (use of locks and
//! elections), `claim` (knowledge about a single claim), `listener` (the watch of a lock), `kind`,
//! `pool_member` and `pool_planner` (clients of the shard pool).

mod arrival;
mod claim;
mod claims;
mod deadline;
mod kind;
mod listener;
mod pool_member;
mod pool_planner;
mod session;

use self::arrival::ServerMessage;
use self::claims::{ClaimPurpose, ClientClaims};
pub use self::kind::ClientKind;
use self::pool_member::PoolClientState;
use self::session::ClientSession;
use super::chance::Chance;
pub use super::client_context::ClientContext;
use super::client_context::outcome_name;
use super::queue::{MS, SECOND, Time};
use super::workload;
use crate::checks::session_not_early::Promise;
use crate::history::{ClientOperation, SimulatedOutcome};
use bytes::Bytes;
use oarlock_node::core::request::{
    Certainty, Consistency, MemberReply, MemberRequest, Refusal, RequestResult as Answered, WriteRequest,
};
use oarlock_proto::call_attempts::CallAttempts;
use oarlock_types::command::{Guard, OutcomeKey, ReplyBody, TokenScope};
use oarlock_types::{Command, Query, Rejection, Revision};
use std::collections::BTreeMap;

/// Maximum number of requests that a client has under way.
const CALLS_MAX: usize = 4;

/// Milliseconds for which idempotency keys are remembered. The time is longer than the jumps of clocks.
const RETAIN_MS: u64 = 3_600_000;

/// A client.
pub struct SimulatedClient {
    /// Number of the client.
    pub number: u64,
    pub(super) kind: ClientKind,
    chance: Chance,
    link: Option<ClientLink>,
    calls: BTreeMap<u64, PendingRequest>,
    next_tag: u64,
    session: Option<ClientSession>,
    opens: u64,
    /// Key and token of a lock that the client has acquired. The client keeps them after the end of the session, like a
    /// paused holder.
    lock: Option<(Bytes, Revision)>,
    /// Highest revision that the client has seen.
    known: u64,
    watch: super::watcher::Watcher,
    claims: ClientClaims,
    pool: PoolClientState,
    /// True if the client begins new operations.
    pub active: bool,
    /// Time until which the client sends no keep-alives.
    pub silent_until: Time,
    /// Time until which the client is paused.
    pub frozen_until: Time,
    /// Messages that arrived during the pause.
    backlog: Vec<ServerMessage>,
}

#[derive(Clone, Copy, Debug)]
struct ClientLink {
    conn: u64,
    node: u64,
}

#[derive(Debug)]
struct PendingRequest {
    operation: usize,
    conn: u64,
    sent: Time,
    deadline: Time,
    /// Time of the next attempt. Until then, no answer is expected.
    again_at: Option<Time>,
    attempts: CallAttempts,
    purpose: RequestPurpose,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum RequestPurpose {
    Open {
        principal: String,
    },
    KeepAlive,
    Close,
    Plain,
    Lock {
        key: Bytes,
    },
    Unlock,
    /// A request about a claim on locks or on a leadership.
    Claim {
        request: u64,
        step: ClaimPurpose,
    },
    /// A write under the token of a hold that may be lost already.
    Ghost,
    /// A request of a member or a planner of the shard pool.
    Pool,
}

impl SimulatedClient {
    /// Creates a client.
    pub fn new(number: u64, kind: ClientKind, mut chance: Chance) -> Self {
        let watch = super::watcher::Watcher::new(number, chance.fork());
        Self {
            number,
            kind,
            chance,
            link: None,
            calls: BTreeMap::new(),
            next_tag: 1,
            session: None,
            opens: 0,
            lock: None,
            known: 0,
            watch,
            claims: ClientClaims::default(),
            pool: PoolClientState::default(),
            active: true,
            silent_until: 0,
            frozen_until: 0,
            backlog: Vec::new(),
        }
    }

    /// Returns whether the client waits for answers.
    pub fn is_busy(&self) -> bool {
        !self.calls.is_empty()
    }

    /// Describes the requests that the client waits for.
    pub fn waits_for(&self, history: &[ClientOperation]) -> String {
        let calls = self.calls.values().map(|call| format!("{call:?} {:?}", history[call.operation]));
        format!("client {}: {}", self.number, calls.collect::<Vec<_>>().join("; "))
    }

    /// Drops the session without closing it, so that it must expire.
    pub fn forget_session(&mut self) {
        self.session = None;
        self.forget_claims();
    }

    /// Replaces the client by a new one without memory. Requests of the old client may still have effects.
    pub fn die(&mut self, context: &mut ClientContext<'_>) {
        if self.kind == ClientKind::Watcher {
            return;
        }
        self.calls.clear();
        self.hang_up(context);
        self.abandon_claims(context);
        self.forget_session();
        self.lock = None;
    }

    /// Returns the revision up to which a watching client has got all events.
    pub fn watched_through(&self) -> Option<u64> {
        (self.kind == ClientKind::Watcher).then(|| self.watch.through())
    }

    /// Continues after some time: gives up old requests, repeats others, and begins new ones.
    pub fn wake(&mut self, context: &mut ClientContext<'_>) {
        if context.now < self.frozen_until || self.kind == ClientKind::Absent {
            return;
        }
        if !self.backlog.is_empty() {
            self.write_after_pause(context);
        }
        for arrival in std::mem::take(&mut self.backlog) {
            self.arrive(context, arrival);
        }
        if self.kind == ClientKind::Watcher {
            return self.watch.wake(context);
        }
        self.overdue(context);
        self.repeat(context);
        if self.kind.has_session() && context.now >= self.silent_until {
            self.tend_session(context);
        }
        self.tend_claims(context);
        if self.kind.uses_pool() {
            self.poll_pool(context);
        } else if self.active && self.calls.len() < CALLS_MAX {
            self.begin(context);
        }
    }

    /// Gives up requests that took too long. Their outcome is unknown.
    fn overdue(&mut self, context: &mut ClientContext<'_>) {
        let late: Vec<u64> = self
            .calls
            .iter()
            .filter(|(_, call)| call.again_at.is_none() && call.deadline <= context.now)
            .map(|(tag, _)| *tag)
            .collect();
        if late.is_empty() {
            return;
        }
        self.hang_up(context);
        for tag in late {
            context.stats.count("client: gave up waiting");
            self.conclude(context, tag, Err(Refusal::Unknown { after_ms: 0 }));
        }
    }

    fn hang_up(&mut self, context: &mut ClientContext<'_>) {
        let Some(link) = self.link.take() else { return };
        context.closes.push(link.conn);
        // Their answers would have come over the closed connection.
        let of_link = |call: &PendingRequest| call.conn == link.conn && call.again_at.is_none();
        let open: Vec<u64> =
            self.calls.iter().filter(|(_, call)| of_link(call)).map(|(tag, _)| *tag).collect();
        for tag in open {
            self.conclude(context, tag, Err(Refusal::Unknown { after_ms: 0 }));
        }
    }

    fn repeat(&mut self, context: &mut ClientContext<'_>) {
        let due = |call: &PendingRequest| call.again_at.is_some_and(|at| at <= context.now);
        let mut tags: Vec<u64> =
            self.calls.iter().filter(|(_, call)| due(call)).map(|(tag, _)| *tag).collect();
        tags.sort_unstable();
        for tag in tags {
            let Some(mut call) = self.calls.remove(&tag) else { continue };
            let operation = &mut context.history[call.operation];
            operation.attempts += 1;
            let mut request = operation.request.clone();
            if let (MemberRequest::Write(write), Some(session)) = (&mut request, &self.session)
                && let Some(name) = &mut write.request
            {
                name.acked_up_to = session.acked.min(name.sequence - 1);
            }
            context.stats.count("client: repeated");
            call.again_at = None;
            self.send(context, call, request);
        }
    }

    /// Begins an operation.
    fn begin(&mut self, context: &mut ClientContext<'_>) {
        let number = context.history.len() as u64 + 1;
        if self.kind == ClientKind::Claimant && !self.chance.one_in(8) {
            return self.begin_claim(context);
        }
        if self.chance.one_in(3) {
            let (query, consistency) = workload::read(&mut self.chance, self.known);
            return self.ask(
                context,
                MemberRequest::Read { query, consistency, timeout_ms: 0 },
                RequestPurpose::Plain,
            );
        }
        match self.kind {
            ClientKind::Watcher | ClientKind::PoolMember | ClientKind::PoolPlanner | ClientKind::Absent => {}
            ClientKind::Raw => self.begin_without_session(context, number),
            ClientKind::Session | ClientKind::Claimant => self.begin_named(context, number),
        }
    }

    fn begin_named(&mut self, context: &mut ClientContext<'_>, number: u64) {
        let Some(session) = &self.session else { return };
        let owner = session.id;
        if self.chance.one_in(60) {
            return self.close_session(context);
        }
        let (command, guards, purpose) = match (&self.lock, self.chance.below(6)) {
            (None, 0) => {
                let key = workload::lock(&mut self.chance);
                (
                    Command::Txn(workload::acquire(&key, number, owner)),
                    Vec::new(),
                    RequestPurpose::Lock { key },
                )
            }
            (Some((key, token)), 0 | 1) => {
                let guard = Guard { scope: TokenScope::Key(key.clone()), token: *token };
                let txn = crate::history::put(&workload::protected(key), crate::history::value_of(number));
                (Command::Txn(txn), vec![guard], RequestPurpose::Plain)
            }
            (Some((key, token)), 2) if self.chance.one_in(3) => {
                let guard = Guard { scope: TokenScope::Key(key.clone()), token: *token };
                (Command::Txn(crate::history::delete(key)), vec![guard], RequestPurpose::Unlock)
            }
            _ => (
                workload::command(context.write_mix, &mut self.chance, number, owner),
                Vec::new(),
                RequestPurpose::Plain,
            ),
        };
        let Some(request) = self.next_name() else { return };
        let write = WriteRequest { request: Some(request), guards, ..WriteRequest::of(command) };
        self.ask(context, MemberRequest::Write(write), purpose);
    }

    /// Sends a new request.
    fn ask(&mut self, context: &mut ClientContext<'_>, request: MemberRequest, purpose: RequestPurpose) {
        let operation = context.history.len();
        context.history.push(ClientOperation {
            number: operation as u64 + 1,
            client: self.number,
            node: 0,
            invoked: context.now,
            returned: None,
            request: request.clone(),
            attempts: 1,
            fate: SimulatedOutcome::Pending,
        });
        let call = PendingRequest {
            operation,
            conn: 0,
            sent: 0,
            deadline: 0,
            again_at: None,
            attempts: CallAttempts::default(),
            purpose,
        };
        self.send(context, call, request);
    }

    /// Sends a request to the given member, over a connection of its own.
    pub fn ask_of(&mut self, context: &mut ClientContext<'_>, node: u64, request: MemberRequest) {
        if self.link.is_none_or(|link| link.node != node) {
            *context.next_conn += 1;
            self.link = Some(ClientLink { conn: *context.next_conn, node });
        }
        self.ask(context, request, RequestPurpose::Plain);
    }

    fn send(
        &mut self,
        context: &mut ClientContext<'_>,
        mut call: PendingRequest,
        mut request: MemberRequest,
    ) {
        deadline::begin_copy(context, &mut call, &mut request);
        if self.link.is_none() && !context.nodes.is_empty() {
            let node = *self.chance.pick(context.nodes);
            *context.next_conn += 1;
            self.link = Some(ClientLink { conn: *context.next_conn, node });
        }
        call.sent = context.now;
        call.deadline = context.now + self.chance.between(500, 8_000) * MS;
        let tag = self.next_tag;
        self.next_tag += 1;
        if let Some(link) = self.link {
            call.conn = link.conn;
            context.history[call.operation].node = link.node;
            context.sends.push((link.node, link.conn, tag, request));
        }
        self.calls.insert(tag, call);
    }

    /// Decides whether an answer is the outcome, or whether another attempt follows.
    fn conclude(&mut self, context: &mut ClientContext<'_>, tag: u64, result: Answered) {
        let Some(mut call) = self.calls.remove(&tag) else { return };
        context.stats.count(outcome_name(&result));
        let may_repeat = self.may_repeat(&context.history[call.operation].request);
        let may_repeat = deadline::end_copy(&mut call, &result) && may_repeat;
        if let Err(refusal) = &result
            && refusal.certainty() != Certainty::Rejected
            && !matches!(refusal, Refusal::Invalid { .. })
        {
            if !matches!(refusal, Refusal::Unknown { .. }) && self.chance.one_in(2) {
                // Another member may answer. Requests that are under way over this connection are repeated there.
                self.hang_up(context);
            }
            if may_repeat {
                call.again_at = Some(context.now + self.chance.between(1, 300) * MS);
                self.calls.insert(tag, call);
                return;
            }
        }
        self.finish(context, call, result);
    }

    /// Returns whether a request may be repeated without a second effect, as reads and writes with a request id may. A
    /// write of a session that has ended is not repeated, because the answer would always be "no such session".
    fn may_repeat(&self, request: &MemberRequest) -> bool {
        match request {
            MemberRequest::Write(write) => match write.request {
                Some(name) => self.session.as_ref().is_some_and(|session| session.id == name.session),
                None => write.idempotency.is_some(),
            },
            MemberRequest::Read { .. } => true,
            MemberRequest::KeepAlive { .. }
            | MemberRequest::RenewLease { .. }
            | MemberRequest::SessionTimeLeft { .. }
            | MemberRequest::Watch(_)
            | MemberRequest::CancelWatch
            | MemberRequest::WatchProgress
            | MemberRequest::ConnProgress
            | MemberRequest::Znodes(_)
            | MemberRequest::Admin(_)
            | MemberRequest::Status => false,
        }
    }

    fn finish(&mut self, context: &mut ClientContext<'_>, call: PendingRequest, result: Answered) {
        let mut fate = SimulatedOutcome::of(result);
        let lost = matches!(&fate, SimulatedOutcome::Rejected(Rejection::SessionNotFound { .. }));
        let is_late = matches!(&fate, SimulatedOutcome::Rejected(Rejection::DeadlinePassed { .. }));
        let may_have_effect =
            call.attempts.may_have_effect() && !oarlock_state::planted("open_copy_no_effect");
        if may_have_effect && (lost || is_late || matches!(fate, SimulatedOutcome::NotDone(_))) {
            fate = SimulatedOutcome::Unknown; // an earlier attempt may have been executed
        }
        let operation = &mut context.history[call.operation];
        operation.returned = Some(context.now);
        operation.fate = fate;
        let through_leader = context.leaders.contains_key(&operation.node);
        context.coverage.answered(operation, through_leader, context.now);
        if let MemberRequest::Write(WriteRequest { request: Some(name), .. }) = &operation.request
            && let Some(session) = self.session.as_mut().filter(|session| session.id == name.session)
        {
            session.finish(name.sequence);
        }
        let told = operation.reply().map(|reply| reply.revision.get()).or(operation.ranged().map(|(_, r)| r));
        self.known = self.known.max(told.unwrap_or(0));
        let fate = operation.fate.clone();
        if lost {
            context.stats.count("client: session lost");
            self.session = None;
            self.abandon_claims(context);
        }
        self.ask_outcome(context, call.operation, &fate);
        self.follow_up(context, &call, &fate);
    }

    /// Asks for the outcome of a write whose session has ended. The cluster still knows the outcome.
    fn ask_outcome(&mut self, context: &mut ClientContext<'_>, operation: usize, fate: &SimulatedOutcome) {
        let Some(name) = context.history[operation].write().and_then(|write| write.request) else { return };
        let is_gone = self.session.as_ref().is_none_or(|session| session.id != name.session);
        if *fate != SimulatedOutcome::Unknown || !is_gone || self.calls.len() >= 2 * CALLS_MAX {
            return;
        }
        context.stats.count("client: asked for an outcome");
        let request = OutcomeKey::Session { session: name.session, sequence: name.sequence };
        let query = Query::Outcome { request };
        let consistency = Consistency::Linearizable;
        self.ask(context, MemberRequest::Read { query, consistency, timeout_ms: 0 }, RequestPurpose::Plain);
    }

    fn follow_up(&mut self, context: &mut ClientContext<'_>, call: &PendingRequest, fate: &SimulatedOutcome) {
        let succeeded = match fate {
            SimulatedOutcome::Done(MemberReply::Written(reply)) => match &reply.body {
                ReplyBody::Txn(results) => results.succeeded.then_some(reply.revision),
                _ => None,
            },
            _ => None,
        };
        match (&call.purpose, fate) {
            (RequestPurpose::Open { principal }, SimulatedOutcome::Done(MemberReply::Written(reply))) => {
                self.session = ClientSession::opened(reply, principal, context.now).or(self.session.take());
            }
            (RequestPurpose::KeepAlive, SimulatedOutcome::Done(MemberReply::Alive { valid_for_ms })) => {
                if let MemberRequest::KeepAlive { session } = context.history[call.operation].request {
                    let (sent, answered, valid_for) = (call.sent, context.now, valid_for_ms * MS);
                    context.promises.push(Promise { session: session.get(), sent, answered, valid_for });
                }
            }
            (RequestPurpose::Close, _) => self.session = None,
            (RequestPurpose::Claim { request, step }, _) => {
                self.claim_answered(context, *request, step, fate)
            }
            (RequestPurpose::Ghost, _) => self.stale_write_answered(context, fate),
            (RequestPurpose::Pool, _) => self.pool_answered(context, fate),
            (RequestPurpose::Lock { key }, _) => {
                self.lock = succeeded.map(|token| (key.clone(), token)).or(self.lock.take())
            }
            (RequestPurpose::Unlock, _) if !matches!(fate, SimulatedOutcome::NotDone(_)) => self.lock = None,
            (RequestPurpose::Plain, SimulatedOutcome::Rejected(Rejection::Fenced { .. })) => {
                context.stats.count("client: fenced");
                self.lock = None;
            }
            _ => {}
        }
    }
}

/// Draws the time for which a client sends no keep-alives.
pub fn silence(chance: &mut Chance) -> Time {
    chance.between(1, 15) * SECOND
}
