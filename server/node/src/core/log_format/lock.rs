//! Conversion of operations on locks and elections. A single message serves all kinds, each of which uses some of its
//! fields:
//!
//! | kind | operation | fields |
//! | --- | --- | --- |
//! | 1 | acquire | `parts`, `claim`, `wait`, `metadata`, `priority`, `preempt`, `lock_delay_ms` |
//! | 2 | release | `holds` |
//! | 3 | cancel | `name`, `claim` |
//! | 4 | downgrade | `name`, `claim`, `token` |
//! | 5 | upgrade | `name`, `claim`, `token` |
//! | 6 | request a revocation | `name`, `by`, `reason` |
//! | 7 | revoke | `name`, `claim` |
//! | 8 | set the lock-delay | `name`, `claim`, `token`, `lock_delay_ms` |
//! | 9 | proclaim | `name`, `claim`, `token`, `metadata` |
//! | 10 | hand off | `name`, `claim`, `token`, `to` |
//! | 11 | elapse | none |

use super::{FormatError, FormatResult, required};
use bytes::Bytes;
use oarlock_proto::unstable::log as pb;
use oarlock_types::lock::{Acquire, LockClaim, LockHold, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::{Revision, SessionId};

const ACQUIRE: u32 = 1;
const RELEASE: u32 = 2;
const CANCEL: u32 = 3;
const DOWNGRADE: u32 = 4;
const UPGRADE: u32 = 5;
const REQUEST_REVOCATION: u32 = 6;
const REVOKE: u32 = 7;
const SET_LOCK_DELAY: u32 = 8;
const PROCLAIM: u32 = 9;
const HANDOFF: u32 = 10;
const ELAPSE: u32 = 11;

pub(super) fn to_proto(op: &LockOp) -> pb::Object {
    let none = pb::Object::default();
    match op {
        LockOp::Acquire(acquire) => acquire_to_proto(acquire),
        LockOp::Release { holds } => {
            pb::Object { kind: RELEASE, holds: holds.iter().map(hold_to_proto).collect(), ..none }
        }
        LockOp::Cancel { name, claim } => claimed(CANCEL, name, *claim),
        LockOp::Downgrade(held) => of_hold(DOWNGRADE, held),
        LockOp::Upgrade(held) => of_hold(UPGRADE, held),
        LockOp::RequestRevocation { name, by, reason } => pb::Object {
            kind: REQUEST_REVOCATION,
            name: name.clone(),
            by: by.clone(),
            reason: reason.clone(),
            ..none
        },
        LockOp::Revoke { name, claim } => claimed(REVOKE, name, *claim),
        LockOp::SetLockDelay { held, lock_delay_ms } => {
            pb::Object { lock_delay_ms: *lock_delay_ms, ..of_hold(SET_LOCK_DELAY, held) }
        }
        LockOp::Proclaim { held, metadata } => {
            pb::Object { metadata: metadata.clone(), ..of_hold(PROCLAIM, held) }
        }
        LockOp::Handoff { held, to } => {
            pb::Object { to: Some(claim_to_proto(*to)), ..of_hold(HANDOFF, held) }
        }
        LockOp::Elapse => pb::Object { kind: ELAPSE, ..none },
    }
}

pub(super) fn from_proto(op: pb::Object) -> FormatResult<LockOp> {
    Ok(match op.kind {
        ACQUIRE => LockOp::Acquire(acquire_from_proto(op)?),
        RELEASE => {
            LockOp::Release { holds: op.holds.into_iter().map(hold_from_proto).collect::<FormatResult<_>>()? }
        }
        CANCEL => LockOp::Cancel { claim: claim_from_proto(op.claim)?, name: op.name },
        DOWNGRADE => LockOp::Downgrade(held(op)?),
        UPGRADE => LockOp::Upgrade(held(op)?),
        REQUEST_REVOCATION => LockOp::RequestRevocation { name: op.name, by: op.by, reason: op.reason },
        REVOKE => LockOp::Revoke { claim: claim_from_proto(op.claim)?, name: op.name },
        SET_LOCK_DELAY => LockOp::SetLockDelay { lock_delay_ms: op.lock_delay_ms, held: held(op)? },
        PROCLAIM => LockOp::Proclaim { metadata: op.metadata.clone(), held: held(op)? },
        HANDOFF => LockOp::Handoff { to: claim_from_proto(op.to)?, held: held(op)? },
        ELAPSE => LockOp::Elapse,
        0 | 12.. => {
            return Err(FormatError::Unknown { what: "an operation of an object", number: op.kind.into() });
        }
    })
}

fn claimed(kind: u32, name: &Bytes, claim: LockClaim) -> pb::Object {
    pb::Object { kind, name: name.clone(), claim: Some(claim_to_proto(claim)), ..pb::Object::default() }
}

fn of_hold(kind: u32, held: &LockHold) -> pb::Object {
    pb::Object { token: held.token.get(), ..claimed(kind, &held.name, held.claim) }
}

fn held(op: pb::Object) -> FormatResult<LockHold> {
    Ok(LockHold { claim: claim_from_proto(op.claim)?, name: op.name, token: Revision(op.token) })
}

fn claim_to_proto(claim: LockClaim) -> pb::Claim {
    pb::Claim { session: claim.session.get(), request: claim.request }
}

fn claim_from_proto(claim: Option<pb::Claim>) -> FormatResult<LockClaim> {
    let claim = required(claim, "a claim")?;
    Ok(LockClaim { session: SessionId(claim.session), request: claim.request })
}

fn hold_to_proto(held: &LockHold) -> pb::Hold {
    pb::Hold { name: held.name.clone(), claim: Some(claim_to_proto(held.claim)), token: held.token.get() }
}

fn hold_from_proto(hold: pb::Hold) -> FormatResult<LockHold> {
    Ok(LockHold { claim: claim_from_proto(hold.claim)?, name: hold.name, token: Revision(hold.token) })
}

fn acquire_to_proto(acquire: &Acquire) -> pb::Object {
    pb::Object {
        kind: ACQUIRE,
        parts: acquire.locks.iter().map(part_to_proto).collect(),
        claim: Some(claim_to_proto(acquire.claim)),
        wait: acquire.wait,
        metadata: acquire.metadata.clone(),
        priority: acquire.priority,
        preempt: acquire.preempt,
        lock_delay_ms: acquire.lock_delay_ms,
        ..pb::Object::default()
    }
}

fn acquire_from_proto(op: pb::Object) -> FormatResult<Acquire> {
    Ok(Acquire {
        locks: op.parts.into_iter().map(part_from_proto).collect::<FormatResult<_>>()?,
        claim: claim_from_proto(op.claim)?,
        wait: op.wait,
        metadata: op.metadata,
        priority: op.priority,
        preempt: op.preempt,
        lock_delay_ms: op.lock_delay_ms,
    })
}

fn part_to_proto(part: &LockSpec) -> pb::ObjectPart {
    let (kind, capacity) = match part.kind {
        LockKind::Mutex => (0, 0),
        LockKind::ReadWrite => (1, 0),
        LockKind::Semaphore { capacity } => (2, capacity),
        LockKind::Election => (3, 0),
    };
    let (mode, weight) = match part.mode {
        LockMode::Exclusive => (0, 0),
        LockMode::Shared => (1, 0),
        LockMode::Weight(weight) => (2, weight),
    };
    pb::ObjectPart { name: part.name.clone(), kind, capacity, mode, weight }
}

fn part_from_proto(part: pb::ObjectPart) -> FormatResult<LockSpec> {
    let kind = match part.kind {
        0 => LockKind::Mutex,
        1 => LockKind::ReadWrite,
        2 => LockKind::Semaphore { capacity: part.capacity },
        3 => LockKind::Election,
        4.. => return Err(FormatError::Unknown { what: "a kind of object", number: part.kind.into() }),
    };
    let mode = match part.mode {
        0 => LockMode::Exclusive,
        1 => LockMode::Shared,
        2 => LockMode::Weight(part.weight),
        3.. => return Err(FormatError::Unknown { what: "a mode of holding", number: part.mode.into() }),
    };
    Ok(LockSpec { name: part.name, kind, mode })
}
