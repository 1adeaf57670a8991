//! Use of locks and elections by a client. The client requests them, waits, writes under its token, and releases them.
//! Or it dies, and the servers must end its holds.

use super::claim::{ClaimBelief, KnownClaim};
use super::listener::LockWatcher;
use super::{CALLS_MAX, ClientContext, RETAIN_MS, RequestPurpose, SimulatedClient};
use crate::history::{SimulatedOutcome, put, value_of};
use crate::sim::objects;
use crate::sim::queue::{MS, Time};
use crate::sim::workload::protected;
use bytes::Bytes;
use oarlock_node::core::request::{MemberReply, MemberRequest, WatchFrame, WriteRequest};
use oarlock_types::command::{Guard, IdempotencyKey, ReplyBody};
use oarlock_types::lock::{LockClaim, LockKind, LockMode, LockOp, LockRejection, LockReply};
use oarlock_types::{Command, CommandReply, Rejection, RequestId, Revision};
use std::collections::BTreeMap;

/// Maximum number of claims that a client has at a time.
const CLAIMS_MAX: usize = 3;

/// Claims of a client.
#[derive(Debug, Default)]
pub(super) struct ClientClaims {
    last_request: u64,
    by_request: BTreeMap<u64, KnownClaim>,
    /// Hold of the previous session, under which a paused holder continues to write.
    stale_guard: Option<Guard>,
}

/// Purpose of a request about a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClaimPurpose {
    Ask,
    Cancel,
    Release { names: Vec<Bytes> },
    Handoff,
    Regrade { to: LockMode },
    Write,
    Other,
}

impl ClientClaims {
    /// Returns a claim that needs an action. A client that is not active releases all granted claims, and waits for the
    /// others.
    fn due(&self, now: Time, active: bool) -> Option<u64> {
        let is_due = |claimed: &KnownClaim| match claimed.belief {
            ClaimBelief::Waiting => {
                let gives_up = active && claimed.lets_go <= now;
                claimed.unsure || gives_up || claimed.asks_again.is_some_and(|at| at <= now)
            }
            ClaimBelief::Holding { .. } => claimed.unsure || !active || claimed.lets_go <= now,
            ClaimBelief::Asked | ClaimBelief::Gone => false,
        };
        self.by_request.iter().find(|(_, claimed)| !claimed.is_asking && is_due(claimed)).map(|(n, _)| *n)
    }
}

impl SimulatedClient {
    /// Returns the claims that the client knows as granted.
    pub fn known_claims(&self) -> impl Iterator<Item = LockClaim> {
        let holds = |claimed: &&KnownClaim| matches!(claimed.belief, ClaimBelief::Holding { .. });
        self.claims.by_request.values().filter(holds).map(KnownClaim::claim)
    }

    /// Describes a claim that was granted without the client's knowledge, or that is not released yet.
    pub fn open_claim(&self, holders: &BTreeMap<(Bytes, LockClaim), u64>) -> Option<String> {
        let is_open = |claimed: &&KnownClaim| match claimed.belief {
            ClaimBelief::Waiting => {
                claimed.unsure
                    || claimed.names.iter().any(|name| holders.contains_key(&(name.clone(), claimed.claim())))
            }
            ClaimBelief::Asked | ClaimBelief::Holding { .. } => true,
            ClaimBelief::Gone => false,
        };
        let open = self.claims.by_request.values().find(is_open)?;
        Some(format!("client {} has not heard of, or not let go of {open:?}", self.number))
    }

    /// Does what is due for all claims: opens watches, repeats requests, releases locks.
    pub(super) fn tend_claims(&mut self, context: &mut ClientContext<'_>) {
        let number = self.number;
        for claimed in self.claims.by_request.values_mut() {
            if let Some(listener) = &mut claimed.listener {
                listener.tend(context, &mut self.chance, number);
            }
        }
        self.drop_gone_claims(context);
        while self.calls.len() < CALLS_MAX
            && !self.is_closing()
            && let Some(request) = self.claims.due(context.now, self.active)
        {
            self.let_go_or_ask(context, request);
        }
    }

    fn drop_gone_claims(&mut self, context: &mut ClientContext<'_>) {
        self.claims.by_request.retain(|_, claimed| {
            let stays = claimed.is_asking || claimed.belief != ClaimBelief::Gone;
            if !stays && let Some(listener) = &mut claimed.listener {
                listener.close(context);
            }
            stays
        });
    }

    fn let_go_or_ask(&mut self, context: &mut ClientContext<'_>, request: u64) {
        let Some(mut claimed) = self.claims.by_request.remove(&request) else { return };
        let name = claimed.names.first().cloned().unwrap_or_default();
        let holds = matches!(claimed.belief, ClaimBelief::Holding { .. });
        let (op, step) = if claimed.unsure || (!holds && self.active && claimed.lets_go <= context.now) {
            (LockOp::Cancel { name, claim: claimed.claim() }, ClaimPurpose::Cancel)
        } else if holds {
            let all = claimed.names.len() <= 1 || self.chance.one_in(2);
            let names = if all { claimed.names.clone() } else { claimed.names[..1].to_vec() };
            let holds = names.iter().map(|name| claimed.held(name)).collect();
            claimed.stop(context);
            (LockOp::Release { holds }, ClaimPurpose::Release { names })
        } else {
            context.stats.count("lock: asked again");
            let pause = self.chance.between(200, 1_500) * MS;
            claimed.asks_again = claimed.polls.then_some(context.now + pause);
            (LockOp::Acquire(claimed.acquire.clone()), ClaimPurpose::Ask)
        };
        self.ask_for(context, request, claimed, op, step);
    }

    /// Sends a request about a claim.
    fn ask_for(
        &mut self,
        context: &mut ClientContext<'_>,
        request: u64,
        mut claimed: KnownClaim,
        op: LockOp,
        step: ClaimPurpose,
    ) {
        if let Some(name) = self.next_name() {
            claimed.is_asking = true;
            let write = WriteRequest { request: Some(name), ..WriteRequest::of(Command::Lock(op)) };
            self.ask(context, MemberRequest::Write(write), RequestPurpose::Claim { request, step });
        }
        self.claims.by_request.insert(request, claimed);
    }

    /// Requests a lock or a leadership.
    pub(super) fn begin_claim(&mut self, context: &mut ClientContext<'_>) {
        let Some(session) = self.session.as_ref().filter(|_| !self.is_closing()).map(|session| session.id)
        else {
            return;
        };
        if let Some(ghost) = self.claims.stale_guard.clone().filter(|_| self.chance.one_in(6)) {
            return self.write_under(context, ghost, RequestPurpose::Ghost, None);
        }
        let idle = |claimed: &&KnownClaim| !claimed.is_asking && claimed.token().is_some();
        let idle: Vec<u64> =
            self.claims.by_request.values().filter(idle).map(|claimed| claimed.claim().request).collect();
        if self.claims.by_request.len() < CLAIMS_MAX && (idle.is_empty() || self.chance.one_in(3)) {
            self.claims.last_request += 1;
            let request = self.claims.last_request;
            let acquire = objects::acquire(&mut self.chance, LockClaim { session, request });
            let claimed = KnownClaim::new(acquire.clone(), &mut self.chance, context.now);
            context.stats.count("lock: asked");
            return self.ask_for(context, request, claimed, LockOp::Acquire(acquire), ClaimPurpose::Ask);
        }
        if !idle.is_empty() {
            let request = *self.chance.pick(&idle);
            self.use_claim(context, request);
        }
    }

    /// Uses a hold: writes under its token, changes its mode, or hands it over.
    fn use_claim(&mut self, context: &mut ClientContext<'_>, request: u64) {
        let Some(mut claimed) = self.claims.by_request.remove(&request) else { return };
        let name = claimed.names.first().cloned().unwrap_or_default();
        let held = claimed.held(&name);
        let (op, step) = match (self.chance.below(12), claimed.kind(), claimed.rival) {
            (0, LockKind::Election, _) => {
                let metadata = value_of(context.history.len() as u64 + 1);
                (LockOp::Proclaim { held, metadata }, ClaimPurpose::Other)
            }
            (1 | 2, LockKind::Election, Some(to)) => {
                claimed.stop(context);
                (LockOp::Handoff { held, to }, ClaimPurpose::Handoff)
            }
            (0..3, LockKind::ReadWrite, _) if claimed.acquire.locks.len() == 1 => {
                if claimed.mode == LockMode::Exclusive {
                    claimed.stop(context);
                    (LockOp::Downgrade(held), ClaimPurpose::Regrade { to: LockMode::Shared })
                } else {
                    (LockOp::Upgrade(held), ClaimPurpose::Regrade { to: LockMode::Exclusive })
                }
            }
            (3, _, _) => {
                let lock_delay_ms = objects::lock_delay(&mut self.chance);
                (LockOp::SetLockDelay { held, lock_delay_ms }, ClaimPurpose::Other)
            }
            (4, _, _) => {
                let name = objects::any(&mut self.chance);
                let (by, reason) = (format!("client {}", self.number), "urgent".to_owned());
                (LockOp::RequestRevocation { name, by, reason }, ClaimPurpose::Other)
            }
            (5, _, Some(claim)) if self.chance.one_in(4) => {
                (LockOp::Revoke { name, claim }, ClaimPurpose::Other)
            }
            _ => {
                let guard = Guard { scope: objects::scope(&name, claimed.kind()), token: held.token };
                claimed.is_asking = true;
                self.claims.by_request.insert(request, claimed);
                let (purpose, name) =
                    (RequestPurpose::Claim { request, step: ClaimPurpose::Write }, self.next_name());
                return self.write_under(context, guard, purpose, name);
            }
        };
        self.ask_for(context, request, claimed, op, step);
    }

    /// Writes the key that the lock protects, with a request id of the session or an idempotency key.
    fn write_under(
        &mut self,
        context: &mut ClientContext<'_>,
        guard: Guard,
        purpose: RequestPurpose,
        name: Option<RequestId>,
    ) {
        let number = context.history.len() as u64 + 1;
        let key = protected(&Bytes::from(guard.scope.to_string()));
        let command = Command::Txn(put(&key, value_of(number)));
        let own = || IdempotencyKey {
            key: number.to_string().into(),
            retain_ms: RETAIN_MS,
            not_after_ms: 0,
            checksum: 0,
        };
        let idempotency = if name.is_none() { Some(own()) } else { None };
        let write =
            WriteRequest { request: name, idempotency, guards: vec![guard], ..WriteRequest::of(command) };
        self.ask(context, MemberRequest::Write(write), purpose);
    }

    /// Continues to write after a pause, as if the hold were still valid.
    pub(super) fn write_after_pause(&mut self, context: &mut ClientContext<'_>) {
        let Some(ghost) = self.believed_guard() else { return };
        context.stats.count("lock: went on after a freeze");
        self.write_under(context, ghost, RequestPurpose::Ghost, None);
    }

    /// Returns a hold in which the client still believes.
    fn believed_guard(&self) -> Option<Guard> {
        let claimed = self.claims.by_request.values().find(|claimed| claimed.token().is_some())?;
        let scope = objects::scope(claimed.names.first()?, claimed.kind());
        Some(Guard { scope, token: claimed.token()? })
    }

    /// Gives up all claims, because the session is lost or closed.
    pub(super) fn abandon_claims(&mut self, context: &mut ClientContext<'_>) {
        self.claims.stale_guard = self.believed_guard().or(self.claims.stale_guard.take());
        for (_, mut claimed) in std::mem::take(&mut self.claims.by_request) {
            claimed.stop(context);
            if let Some(listener) = &mut claimed.listener {
                listener.close(context);
            }
        }
    }

    /// Forgets all claims, because the client has died.
    pub(super) fn forget_claims(&mut self) {
        let last_request = self.claims.last_request;
        self.claims = ClientClaims { last_request, ..ClientClaims::default() };
    }

    /// Processes the answer to a write under an old token.
    pub(super) fn stale_write_answered(&mut self, context: &mut ClientContext<'_>, fate: &SimulatedOutcome) {
        if let SimulatedOutcome::Rejected(Rejection::Fenced { .. }) = fate {
            context.stats.count("lock: stale writer fenced");
            self.claims.stale_guard = None;
        }
    }

    /// Processes the answer to a request about a claim.
    pub(super) fn claim_answered(
        &mut self,
        context: &mut ClientContext<'_>,
        request: u64,
        step: &ClaimPurpose,
        fate: &SimulatedOutcome,
    ) {
        let Some(mut claimed) = self.claims.by_request.remove(&request) else { return };
        claimed.is_asking = false;
        match fate {
            SimulatedOutcome::Done(MemberReply::Written(reply)) => {
                self.claim_done(context, &mut claimed, step, reply)
            }
            SimulatedOutcome::Rejected(Rejection::Lock(error)) => {
                self.claim_refused(context, &mut claimed, error)
            }
            SimulatedOutcome::Rejected(Rejection::Fenced { .. }) => {
                context.stats.count("lock: fenced");
                claimed.lets_go = context.now;
            }
            // The session has ended.
            _ if claimed.belief == ClaimBelief::Asked => {
                claimed.believe(context, &mut self.chance, ClaimBelief::Gone)
            }
            _ => {}
        }
        self.claims.by_request.insert(request, claimed);
        self.drop_gone_claims(context);
    }

    fn claim_done(
        &mut self,
        context: &mut ClientContext<'_>,
        claimed: &mut KnownClaim,
        step: &ClaimPurpose,
        reply: &CommandReply,
    ) {
        let chance = &mut self.chance;
        let at = reply.revision.get();
        match (step, &reply.body) {
            (
                ClaimPurpose::Ask | ClaimPurpose::Regrade { .. },
                ReplyBody::Lock(LockReply::Granted { token }),
            ) => {
                context.stats.count(match (step, claimed.belief) {
                    (ClaimPurpose::Regrade { .. }, _) => "lock: up- or downgraded",
                    (_, ClaimBelief::Asked) => "lock: granted at once",
                    (_, _) => "lock: told of the grant",
                });
                if let ClaimPurpose::Regrade { to } = step {
                    claimed.mode = *to;
                }
                claimed.replied(context, chance, at, ClaimBelief::Holding { token: *token });
            }
            (ClaimPurpose::Ask, ReplyBody::Lock(LockReply::Queued { .. })) => {
                context.stats.count("lock: queued");
                claimed.replied(context, chance, at, ClaimBelief::Waiting);
            }
            (ClaimPurpose::Handoff, _) => {
                context.stats.count("lock: handed off");
                claimed.replied(context, chance, at, ClaimBelief::Waiting);
            }
            (ClaimPurpose::Cancel, _) => {
                context.stats.count("lock: cancelled");
                claimed.believe(context, chance, ClaimBelief::Gone);
            }
            (ClaimPurpose::Release { names }, _) => {
                context.stats.count("lock: released");
                claimed.names.retain(|name| !names.contains(name));
                if claimed.names.is_empty() {
                    claimed.believe(context, chance, ClaimBelief::Gone);
                }
            }
            (
                ClaimPurpose::Ask | ClaimPurpose::Regrade { .. } | ClaimPurpose::Write | ClaimPurpose::Other,
                _,
            ) => {}
        }
    }

    fn claim_refused(
        &mut self,
        context: &mut ClientContext<'_>,
        claimed: &mut KnownClaim,
        error: &LockRejection,
    ) {
        let chance = &mut self.chance;
        match error {
            LockRejection::AlreadyGranted { token, .. } => {
                context.stats.count("lock: granted before it was cancelled");
                claimed.unsure = false;
                claimed.replied(context, chance, token.get(), ClaimBelief::Holding { token: *token });
                claimed.lets_go = context.now;
            }
            LockRejection::NotHeld { name, token, .. } if *token != Revision(0) => {
                context.stats.count("lock: not held any more");
                if claimed.acquire.locks.len() > 1 {
                    claimed.drop_name(context, name);
                    claimed.lets_go = context.now;
                } else {
                    // A leader that was preempted returns to the queue.
                    claimed.stop(context);
                    claimed.unsure = true;
                }
                if claimed.names.is_empty() {
                    claimed.believe(context, chance, ClaimBelief::Gone);
                }
            }
            LockRejection::NotCandidate { .. } => {
                // The claim was released when the request was sent. The client may have learned of another grant before
                // the answer.
                if claimed.token().is_none() {
                    let belief = claimed.belief;
                    claimed.hold(context, belief);
                }
                claimed.rival = None;
            }
            LockRejection::Busy { .. } => {
                context.stats.count("lock: busy");
                claimed.believe(context, chance, ClaimBelief::Gone);
            }
            LockRejection::NotWaiting { claim, .. } if *claim == claimed.claim() => {
                claimed.believe(context, chance, ClaimBelief::Gone);
            }
            // An operator revoked one of several holds while the client did not watch.
            LockRejection::ClaimInUse { .. } => {
                claimed.believe(context, chance, ClaimBelief::Gone);
                self.close_session(context);
            }
            _ => {}
        }
    }

    /// Returns the claim that watches its lock over this connection.
    pub(super) fn listens_on(&self, conn: u64) -> Option<u64> {
        let listens = |claimed: &&KnownClaim| claimed.listener.as_ref().is_some_and(|it| it.is_at(conn));
        self.claims.by_request.values().find(listens).map(|claimed| claimed.claim().request)
    }

    /// Processes a frame of a claim's watch.
    pub(super) fn claim_frame(&mut self, context: &mut ClientContext<'_>, request: u64, frame: &WatchFrame) {
        let Some(mut claimed) = self.claims.by_request.remove(&request) else { return };
        if let Some(listener) = &mut claimed.listener {
            let heard = listener.frame(context, frame);
            for event in &heard.events {
                claimed.heard(context, &mut self.chance, event);
            }
            if heard.missed {
                context.stats.count("lock: missed for a compaction");
                claimed.listener = None;
                (claimed.asks_again, claimed.lets_go) = (Some(context.now), context.now);
            }
        }
        self.claims.by_request.insert(request, claimed);
        self.drop_gone_claims(context);
    }

    /// Handles the loss of a claim's watch: the connection broke, or the watch was refused.
    pub(super) fn claim_unheard(&mut self, request: u64) {
        let claimed = self.claims.by_request.get_mut(&request);
        if let Some(listener) = claimed.and_then(|claimed| claimed.listener.as_mut()) {
            LockWatcher::lost(listener);
        }
    }
}
