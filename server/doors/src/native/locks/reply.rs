//! Conversion of replies, rejections and events about locks, semaphores and elections.

use crate::native::convert::outcome::{Out, answer, other_write, unexpected, written_header};
use crate::native::convert::watch;
use crate::native::errors;
use bytes::Bytes;
use oarlock_node::core::request::MemberReply;
use oarlock_proto::v1;
use oarlock_types::command::{QueryReply, ReplyBody};
use oarlock_types::event::Event;
use oarlock_types::lock::reply::{ClaimInfo, ClaimState, LockInfo, LockSummary, WaitForEdge, WaitForGraph};
use oarlock_types::lock::{LockClaim, LockEvent, LockKind, LockLoss, LockMode, LockRejection, LockReply};

/// Converts the reply to a write operation.
pub fn written(response: MemberReply) -> Out<v1::ObjectResponse> {
    match response {
        MemberReply::Written(reply) => {
            let header = written_header(&reply);
            match reply.body {
                ReplyBody::Lock(reply) => {
                    Ok(v1::ObjectResponse { header: Some(header), result: Some(result(reply)?) })
                }
                _ => Err(other_write("an operation of an object", &header)),
            }
        }
        other => Err(unexpected("an operation of an object", &other)),
    }
}

/// Converts the result of a write operation.
pub fn result(reply: LockReply) -> Out<v1::ObjectResult> {
    use v1::object_result::{Ahead, Granted, Queued, Result};
    let result = match reply {
        LockReply::Done => None,
        LockReply::Granted { token } => Some(Result::Granted(Granted { token: token.get() })),
        LockReply::Queued { ticket, ahead } => {
            let one = |(name, waiters)| Ahead { name, waiters };
            let ahead = ahead.into_iter().map(one).collect();
            Some(Result::Queued(Queued { ticket: ticket.get(), ahead }))
        }
        LockReply::Described(_)
        | LockReply::Listed { .. }
        | LockReply::OfSession { .. }
        | LockReply::WaitForGraph(_)
        | LockReply::NextDue(_) => {
            return Err(errors::internal("an operation of an object was answered like a question"));
        }
    };
    Ok(v1::ObjectResult { result })
}

/// Converts the reply to a query.
pub fn answered(response: MemberReply) -> Out<v1::ObjectAnswer> {
    use v1::object_answer::{Answer as Kind, Objects, Places};
    let (header, reply) = match answer(response, "a question about objects")? {
        (header, QueryReply::Lock(reply)) => (header, reply),
        _ => return Err(errors::internal("a question about objects was answered with something else")),
    };
    let answer = match reply {
        LockReply::Described(object) => Kind::Described(info(object)),
        LockReply::Listed { locks: objects, more } => {
            Kind::Listed(Objects { objects: objects.into_iter().map(summary).collect(), more })
        }
        LockReply::OfSession { claims: places, more } => {
            Kind::OfSession(Places { places: places.into_iter().map(named).collect(), more })
        }
        LockReply::WaitForGraph(graph) => Kind::Why(waits(graph)),
        LockReply::Done | LockReply::Granted { .. } | LockReply::Queued { .. } | LockReply::NextDue(_) => {
            return Err(errors::internal("a question about objects was answered like an operation"));
        }
    };
    Ok(v1::ObjectAnswer { header: Some(header), answer: Some(answer) })
}

/// Converts a rejection.
pub fn refusal(error: &LockRejection) -> v1::ObjectRefusal {
    use v1::object_refusal::Reason;
    let of = |reason: Reason, name: &Bytes| v1::ObjectRefusal {
        reason: reason.into(),
        name: name.clone(),
        ..v1::ObjectRefusal::default()
    };
    let by =
        |reason, name, one: &LockClaim| v1::ObjectRefusal { claim: Some(claim(*one)), ..of(reason, name) };
    match error {
        LockRejection::BadRequest { .. } => of(Reason::BadRequest, &Bytes::new()),
        LockRejection::Mismatch { name, exists, .. } => {
            v1::ObjectRefusal { exists: Some(kind(*exists)), ..of(Reason::Mismatch, name) }
        }
        LockRejection::Busy { name } => of(Reason::Taken, name),
        LockRejection::QueueFull { name } => of(Reason::QueueFull, name),
        LockRejection::ClaimInUse { name, claim } => by(Reason::ClaimInUse, name, claim),
        LockRejection::NotHeld { name, claim, token } => {
            v1::ObjectRefusal { token: token.get(), ..by(Reason::NotHeld, name, claim) }
        }
        LockRejection::NotWaiting { name, claim } => by(Reason::NotWaiting, name, claim),
        LockRejection::AlreadyGranted { name, claim, token } => {
            v1::ObjectRefusal { token: token.get(), ..by(Reason::AlreadyGranted, name, claim) }
        }
        LockRejection::NotFound { name } => of(Reason::NobodyHolds, name),
        LockRejection::Shared { name } => of(Reason::NotAlone, name),
        LockRejection::WrongKind { name, kind: exists } => {
            v1::ObjectRefusal { exists: Some(kind(*exists)), ..of(Reason::WrongKind, name) }
        }
        LockRejection::NotCandidate { name, claim } => by(Reason::NotCandidate, name, claim),
    }
}

/// Converts an event of an object. `around` is the event that contains `what`.
pub fn event(around: Event, what: LockEvent) -> v1::ObjectEvent {
    use v1::object_event::{
        Changed, Elapsed, Event as Kind, Granted, Left, Lost, Proclaimed, Queued, RevocationRequested,
    };
    let kind = match what {
        LockEvent::Queued { claim: one, ticket, priority } => {
            Kind::Queued(Queued { claim: Some(claim(one)), ticket: ticket.get(), priority })
        }
        LockEvent::Granted { claim: one, ticket, priority, mode: how, metadata } => {
            let (claim, ticket, mode) = (Some(claim(one)), ticket.get(), Some(mode(how)));
            Kind::Granted(Granted { claim, ticket, priority, mode, metadata })
        }
        LockEvent::Left { claim: one, ticket, priority } => {
            Kind::Left(Left { claim: Some(claim(one)), ticket: ticket.get(), priority })
        }
        LockEvent::Lost { claim: one, token, loss: why, withheld_until_ms } => Kind::Lost(Lost {
            claim: Some(claim(one)),
            token: token.get(),
            loss: loss(why).into(),
            withheld_until_unix_ms: withheld_until_ms,
        }),
        LockEvent::Changed { claim: one, token, mode: how } => {
            Kind::Changed(Changed { claim: Some(claim(one)), token: token.get(), mode: Some(mode(how)) })
        }
        LockEvent::Proclaimed { claim: one, token, metadata } => {
            Kind::Proclaimed(Proclaimed { claim: Some(claim(one)), token: token.get(), metadata })
        }
        LockEvent::RevocationRequested { by, reason } => {
            Kind::RevocationRequested(RevocationRequested { by, reason })
        }
        LockEvent::Elapsed { claim: one, ticket } => {
            Kind::Elapsed(Elapsed { claim: Some(claim(one)), ticket: ticket.get() })
        }
        LockEvent::Vacant => Kind::Vacant(true),
    };
    v1::ObjectEvent {
        name: around.key,
        revision: around.revision.get(),
        cause: watch::cause(around.cause).into(),
        session: around.session.get(),
        event: Some(kind),
    }
}

fn loss(loss: LockLoss) -> v1::object_event::Loss {
    match loss {
        LockLoss::Released => v1::object_event::Loss::Released,
        LockLoss::Expired => v1::object_event::Loss::Expired,
        LockLoss::Closed => v1::object_event::Loss::Closed,
        LockLoss::Revoked => v1::object_event::Loss::Revoked,
        LockLoss::Preempted => v1::object_event::Loss::Preempted,
        LockLoss::HandedOff => v1::object_event::Loss::HandedOff,
    }
}

fn claim(claim: LockClaim) -> v1::Claim {
    v1::Claim { session: claim.session.get(), request: claim.request }
}

fn kind(kind: LockKind) -> v1::ObjectKind {
    use v1::object_kind::Kind;
    let (kind, capacity) = match kind {
        LockKind::Mutex => (Kind::Mutex, 0),
        LockKind::ReadWrite => (Kind::ReadWrite, 0),
        LockKind::Semaphore { capacity } => (Kind::Semaphore, capacity),
        LockKind::Election => (Kind::Election, 0),
    };
    v1::ObjectKind { kind: kind.into(), capacity }
}

fn mode(mode: LockMode) -> v1::HoldMode {
    use v1::hold_mode::Mode as Kind;
    let (mode, weight) = match mode {
        LockMode::Exclusive => (Kind::Exclusive, 0),
        LockMode::Shared => (Kind::Shared, 0),
        LockMode::Weight(weight) => (Kind::Weight, weight),
    };
    v1::HoldMode { mode: mode.into(), weight }
}

fn summary(summary: LockSummary) -> v1::ObjectSummary {
    v1::ObjectSummary {
        name: summary.name,
        kind: Some(kind(summary.kind)),
        created: summary.created.get(),
        used: summary.used,
        holders: summary.holders,
        withheld: summary.withheld,
        waiters: summary.waiters,
    }
}

fn info(info: LockInfo) -> v1::ObjectInfo {
    let places = |places: Vec<ClaimInfo>| places.into_iter().map(place).collect();
    v1::ObjectInfo {
        summary: Some(summary(info.summary)),
        holders: places(info.holders),
        withheld: places(info.withheld),
        queue: places(info.queue),
        more: info.more,
    }
}

fn named((name, info): (Bytes, ClaimInfo)) -> v1::NamedPlace {
    v1::NamedPlace { name, place: Some(place(info)) }
}

fn place(place: ClaimInfo) -> v1::ObjectPlace {
    v1::ObjectPlace {
        claim: Some(claim(place.claim)),
        mode: Some(mode(place.mode)),
        ticket: place.ticket.get(),
        since_unix_ms: place.since_ms,
        priority: place.priority,
        metadata: place.metadata,
        lock_delay_ms: place.lock_delay_ms,
        together_with: place.together_with,
        state: Some(state(place.state)),
    }
}

fn state(state: ClaimState) -> v1::PlaceState {
    use v1::place_state::{Holding, State, Waiting, Withheld};
    let state = match state {
        ClaimState::Waiting { position } => State::Waiting(Waiting { position }),
        ClaimState::Holding { token, granted_ms } => {
            State::Holding(Holding { token: token.get(), granted_unix_ms: granted_ms })
        }
        ClaimState::Withheld { until_ms } => State::Withheld(Withheld { until_unix_ms: until_ms }),
    };
    v1::PlaceState { state: Some(state) }
}

fn waits(graph: WaitForGraph) -> v1::WaitGraph {
    use v1::wait_graph::{Circle, Wait as Edge};
    let edge = |wait: WaitForEdge| Edge {
        name: wait.name,
        waiter: Some(claim(wait.waiter)),
        blocker: Some(claim(wait.blocker)),
        state: Some(state(wait.state)),
    };
    let circle = |sessions: Vec<oarlock_types::SessionId>| Circle {
        sessions: sessions.into_iter().map(oarlock_types::SessionId::get).collect(),
    };
    v1::WaitGraph {
        edges: graph.edges.into_iter().map(edge).collect(),
        circles: graph.cycles.into_iter().map(circle).collect(),
        more: graph.more,
    }
}
