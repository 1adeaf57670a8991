//! Conversion of requests about locks, semaphores and elections, which the native API calls objects.

use crate::native::convert::{Form, invalid, key, known, read, session, write};
use oarlock_node::core::request::{MemberRequest, WriteRequest};
use oarlock_proto::v1;
use oarlock_types::lock::{Acquire, LockClaim, LockHold, LockKind, LockMode, LockOp, LockQuery, LockSpec};
use oarlock_types::{Command, Query, Revision, SessionId};

/// Converts a write operation on objects.
pub fn op(request: v1::ObjectOp) -> Form<WriteRequest> {
    use v1::object_op::Op;
    match request.op {
        Some(Op::Acquire(request)) => acquire(request),
        Some(Op::Release(request)) => release(request),
        Some(Op::Cancel(request)) => cancel(request),
        Some(Op::Downgrade(request)) => downgrade(request),
        Some(Op::Upgrade(request)) => upgrade(request),
        Some(Op::RequestRevocation(request)) => request_revocation(request),
        Some(Op::Revoke(request)) => revoke(request),
        Some(Op::SetLockDelay(request)) => set_lock_delay(request),
        Some(Op::Proclaim(request)) => proclaim(request),
        Some(Op::Handoff(request)) => handoff(request),
        None => Err(invalid("the object operation is empty, or of a later version")),
    }
}

/// Converts a query about objects.
pub fn query(request: v1::ObjectQuery) -> Form<MemberRequest> {
    use v1::object_query::Query;
    match request.query {
        Some(Query::Describe(request)) => describe(request),
        Some(Query::List(request)) => list(request),
        Some(Query::OfSession(request)) => of_session(request),
        Some(Query::Why(request)) => why(request),
        None => Err(invalid("the question about objects is empty, or of a later version")),
    }
}

/// Converts a request to acquire objects.
pub fn acquire(request: v1::AcquireRequest) -> Form<WriteRequest> {
    let op = LockOp::Acquire(Acquire {
        locks: request.parts.into_iter().map(part).collect::<Form<_>>()?,
        claim: claim(request.claim, "claim")?,
        wait: request.wait,
        metadata: request.metadata,
        priority: request.priority,
        preempt: request.preempt,
        lock_delay_ms: request.lock_delay_ms,
    });
    write::write(Command::Lock(op), request.options)
}

/// Converts a request to release holds.
pub fn release(request: v1::ReleaseRequest) -> Form<WriteRequest> {
    let holds = request.holds.into_iter().map(|hold| held(Some(hold))).collect::<Form<_>>()?;
    write::write(Command::Lock(LockOp::Release { holds }), request.options)
}

/// Converts a request to leave the queue of an object.
pub fn cancel(request: v1::CancelRequest) -> Form<WriteRequest> {
    let op = LockOp::Cancel { name: key::key(request.name)?, claim: claim(request.claim, "claim")? };
    write::write(Command::Lock(op), request.options)
}

/// Converts a request to change an exclusive hold into a shared one.
pub fn downgrade(request: v1::DowngradeRequest) -> Form<WriteRequest> {
    write::write(Command::Lock(LockOp::Downgrade(held(request.held)?)), request.options)
}

/// Converts a request to change a shared hold into an exclusive one.
pub fn upgrade(request: v1::UpgradeRequest) -> Form<WriteRequest> {
    write::write(Command::Lock(LockOp::Upgrade(held(request.held)?)), request.options)
}

/// Converts a request to ask the holders to release an object.
pub fn request_revocation(request: v1::RequestRevocationRequest) -> Form<WriteRequest> {
    let v1::RequestRevocationRequest { name, by, reason, options } = request;
    let op = LockOp::RequestRevocation { name: key::key(name)?, by, reason };
    write::write(Command::Lock(op), options)
}

/// Converts a request to revoke a hold or remove a waiter.
pub fn revoke(request: v1::RevokeRequest) -> Form<WriteRequest> {
    let op = LockOp::Revoke { name: key::key(request.name)?, claim: claim(request.claim, "claim")? };
    write::write(Command::Lock(op), request.options)
}

/// Converts a request to change the lock-delay of a hold.
pub fn set_lock_delay(request: v1::SetLockDelayRequest) -> Form<WriteRequest> {
    let v1::SetLockDelayRequest { held: hold, lock_delay_ms, options } = request;
    write::write(Command::Lock(LockOp::SetLockDelay { held: held(hold)?, lock_delay_ms }), options)
}

/// Converts a request to change the metadata of a hold.
pub fn proclaim(request: v1::ProclaimRequest) -> Form<WriteRequest> {
    let v1::ProclaimRequest { held: hold, metadata, options } = request;
    write::write(Command::Lock(LockOp::Proclaim { held: held(hold)?, metadata }), options)
}

/// Converts a request to hand the leadership of an election over to a candidate.
pub fn handoff(request: v1::HandoffRequest) -> Form<WriteRequest> {
    let op = LockOp::Handoff { held: held(request.held)?, to: claim(request.to, "to")? };
    write::write(Command::Lock(op), request.options)
}

/// Converts a request to describe an object with its holders and waiters.
pub fn describe(request: v1::DescribeObjectRequest) -> Form<MemberRequest> {
    let v1::DescribeObjectRequest { name, skip, limit, options } = request;
    ask(LockQuery::Describe { name: key::key(name)?, skip, limit }, options.as_ref())
}

/// Converts a request to list the objects under a prefix.
pub fn list(request: v1::ListObjectsRequest) -> Form<MemberRequest> {
    let v1::ListObjectsRequest { prefix, after, limit, options } = request;
    let limit = if limit == 0 { u64::MAX } else { limit };
    let query = LockQuery::List { prefix: key::prefix(prefix)?, after: key::prefix(after)?, limit };
    ask(query, options.as_ref())
}

/// Converts a request to list the holds and queue positions of a session.
pub fn of_session(request: v1::ObjectsOfSessionRequest) -> Form<MemberRequest> {
    let v1::ObjectsOfSessionRequest { session, request, options } = request;
    ask(LockQuery::OfSession { session: session::id(session)?, request }, options.as_ref())
}

/// Converts a request to show which sessions wait for which others.
pub fn why(request: v1::WhyRequest) -> Form<MemberRequest> {
    ask(LockQuery::WaitForGraph { name: key::key(request.name)? }, request.options.as_ref())
}

fn ask(query: LockQuery, options: Option<&v1::ReadOptions>) -> Form<MemberRequest> {
    read::read(Query::Lock(query), options)
}

fn part(part: v1::ObjectPart) -> Form<LockSpec> {
    Ok(LockSpec {
        name: key::key(part.name)?,
        kind: kind(part.kind.as_ref())?,
        mode: mode(part.mode.as_ref())?,
    })
}

fn kind(kind: Option<&v1::ObjectKind>) -> Form<LockKind> {
    use v1::object_kind::Kind;
    let Some(v1::ObjectKind { kind, capacity }) = kind else {
        return Err(invalid("a part has no kind; say whether it is a mutex, a semaphore, or what else"));
    };
    let kind = match known(*kind, "the kind of an object")? {
        Kind::Semaphore => return Ok(LockKind::Semaphore { capacity: *capacity }),
        Kind::Mutex => LockKind::Mutex,
        Kind::ReadWrite => LockKind::ReadWrite,
        Kind::Election => LockKind::Election,
    };
    if *capacity != 0 {
        return Err(invalid("a capacity comes with a kind other than a semaphore; leave it out"));
    }
    Ok(kind)
}

/// Converts the mode of a hold; exclusive if it is missing.
fn mode(mode: Option<&v1::HoldMode>) -> Form<LockMode> {
    use v1::hold_mode::Mode as Kind;
    let Some(v1::HoldMode { mode, weight }) = mode else { return Ok(LockMode::Exclusive) };
    let mode = match known(*mode, "the mode of a hold")? {
        Kind::Weight => return Ok(LockMode::Weight(*weight)),
        Kind::Exclusive => LockMode::Exclusive,
        Kind::Shared => LockMode::Shared,
    };
    if *weight != 0 {
        return Err(invalid("a weight comes with a mode other than WEIGHT; leave it out"));
    }
    Ok(mode)
}

/// Converts a required claim.
pub fn claim(claim: Option<v1::Claim>, field: &str) -> Form<LockClaim> {
    match claim {
        Some(v1::Claim { session, request }) if session != 0 => {
            Ok(LockClaim { session: SessionId(session), request })
        }
        Some(_) => Err(invalid(format!("the session of `{field}` is 0, which names none"))),
        None => Err(invalid(format!("`{field}` is missing; name a session and a request of it"))),
    }
}

fn held(held: Option<v1::Held>) -> Form<LockHold> {
    let Some(held) = held else {
        return Err(invalid("the hold is missing; name the object, the claim and its token"));
    };
    if held.token == 0 {
        return Err(invalid("a hold's token is 0; a token is the revision that a grant returned"));
    }
    Ok(LockHold {
        name: key::key(held.name)?,
        claim: claim(held.claim, "claim")?,
        token: Revision(held.token),
    })
}
