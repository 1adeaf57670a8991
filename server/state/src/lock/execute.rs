//! Execution of operations on locks.
//!
//! A rejected operation may leave changes behind: the caller undoes the whole proposal.

use crate::entry::overlay::EntryOverlay;
use crate::lock::acquire::{acquire, rejoin_queue};
use crate::lock::grants::{self, PendingGrants};
use crate::lock::records::{ClaimPosition, ClaimRecord};
use crate::lock::session_end::{elapse, end_delay, leave_queues};
use crate::lock::store::{self, record_event};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::Rejection;
use oarlock_types::event::Cause;
use oarlock_types::ids::Revision;
use oarlock_types::level::Gate;
use oarlock_types::limits::{
    ACQUIRE_LOCKS_MAX, LOCK_DELAY_MS_MAX, METADATA_BYTES_MAX, NAME_BYTES_MAX, TEXT_BYTES_MAX,
};
use oarlock_types::lock::{
    BadLockRequest, LockClaim, LockEvent, LockHold, LockKind, LockLoss, LockMode, LockOp, LockRejection,
    LockReply,
};
use std::collections::BTreeSet;

/// Executes one operation in the open transaction.
pub(crate) fn execute(overlay: &mut EntryOverlay<'_>, op: &LockOp) -> Result<LockReply, Rejection> {
    let reply = match op {
        LockOp::Acquire(request) => return acquire(overlay, request),
        LockOp::Release { holds } => release(overlay, holds),
        LockOp::Cancel { name, claim } => cancel(overlay, name, *claim),
        LockOp::Downgrade(held) => downgrade(overlay, held),
        LockOp::Upgrade(held) => upgrade(overlay, held),
        LockOp::RequestRevocation { name, by, reason } => request_revocation(overlay, name, by, reason),
        LockOp::Revoke { name, claim } => revoke(overlay, name, *claim),
        LockOp::SetLockDelay { held, lock_delay_ms } => set_lock_delay(overlay, held, *lock_delay_ms),
        LockOp::Proclaim { held, metadata } => proclaim(overlay, held, metadata),
        LockOp::Handoff { held, to } => handoff(overlay, held, *to),
        LockOp::Elapse => {
            elapse(overlay);
            Ok(LockReply::Done)
        }
    };
    Ok(reply?)
}

/// Rejects an impossible name.
pub(super) fn check_name(name: &[u8]) -> Result<(), BadLockRequest> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(&0) {
        return Err(BadLockRequest::Name);
    }
    Ok(())
}

/// Returns the record of a hold. Rejected unless the claim holds the lock under this token.
fn find_hold(view: &dyn View, held: &LockHold) -> Result<ClaimRecord, LockRejection> {
    let LockHold { name, claim, token } = held;
    check_name(name)?;
    match store::position(view, name, *claim) {
        Some(position @ ClaimPosition::Holding { token: current, .. }) if current == *token => {
            Ok(store::claim_at(view, name, position))
        }
        Some(_) | None => Err(LockRejection::NotHeld { name: name.clone(), claim: *claim, token: *token }),
    }
}

fn kind(view: &dyn View, name: &Bytes) -> Result<LockKind, LockRejection> {
    let lock = store::lock(view, name).ok_or_else(|| LockRejection::NotFound { name: name.clone() })?;
    Ok(lock.kind)
}

fn check_kind(view: &dyn View, name: &Bytes, wanted: LockKind) -> Result<(), LockRejection> {
    let kind = kind(view, name)?;
    if kind == wanted { Ok(()) } else { Err(LockRejection::WrongKind { name: name.clone(), kind }) }
}

fn release(overlay: &mut EntryOverlay<'_>, holds: &[LockHold]) -> Result<LockReply, LockRejection> {
    if holds.is_empty() || holds.len() > ACQUIRE_LOCKS_MAX {
        return Err(BadLockRequest::Count.into());
    }
    let mut pending = PendingGrants::default();
    for hold in holds {
        // A hold that is named twice no longer exists the second time.
        let record = find_hold(overlay, hold)?;
        pending.end_hold(overlay, &hold.name, &record, LockLoss::Released);
    }
    pending.grant_all(overlay);
    Ok(LockReply::Done)
}

fn cancel(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    claim: LockClaim,
) -> Result<LockReply, LockRejection> {
    check_name(name)?;
    match store::position(overlay, name, claim) {
        Some(position @ ClaimPosition::Waiting { .. }) => {
            let record = store::claim_at(overlay, name, position);
            let mut pending = PendingGrants::default();
            leave_queues(overlay, name, &record, &mut pending);
            pending.grant_all(overlay);
            Ok(LockReply::Done)
        }
        Some(ClaimPosition::Holding { token, .. }) => {
            Err(LockRejection::AlreadyGranted { name: name.clone(), claim, token })
        }
        None => Err(LockRejection::NotWaiting { name: name.clone(), claim }),
    }
}

/// Replaces a hold by one of another mode, with the same token or a new one.
fn change_mode(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    old: &ClaimRecord,
    mode: LockMode,
    keep_token: bool,
) -> Revision {
    let at = overlay.change();
    store::remove_hold(overlay, name, old);
    let token = if keep_token { old.token } else { at.0 };
    store::add_hold(overlay, name, &ClaimRecord { mode, token, ..old.clone() });
    record_event(overlay, at, name, LockEvent::Changed { claim: old.claim, token, mode });
    token
}

fn downgrade(overlay: &mut EntryOverlay<'_>, hold: &LockHold) -> Result<LockReply, LockRejection> {
    let record = find_hold(overlay, hold)?;
    check_kind(overlay, &hold.name, LockKind::ReadWrite)?;
    if record.mode == LockMode::Exclusive {
        change_mode(overlay, &hold.name, &record, LockMode::Shared, true);
        let mut pending = PendingGrants::default();
        pending.touch(&hold.name);
        pending.grant_all(overlay);
    }
    Ok(LockReply::Granted { token: record.token })
}

fn upgrade(overlay: &mut EntryOverlay<'_>, hold: &LockHold) -> Result<LockReply, LockRejection> {
    let record = find_hold(overlay, hold)?;
    check_kind(overlay, &hold.name, LockKind::ReadWrite)?;
    if record.mode == LockMode::Exclusive {
        return Ok(LockReply::Granted { token: record.token });
    }
    let alone = store::lock(overlay, &hold.name).is_some_and(|lock| lock.used == 1);
    if !alone {
        return Err(LockRejection::Shared { name: hold.name.clone() });
    }
    let token = change_mode(overlay, &hold.name, &record, LockMode::Exclusive, false);
    Ok(LockReply::Granted { token })
}

fn request_revocation(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    by: &str,
    reason: &str,
) -> Result<LockReply, LockRejection> {
    check_name(name)?;
    if by.len().max(reason.len()) > TEXT_BYTES_MAX {
        return Err(BadLockRequest::Text.into());
    }
    let is_held = store::lock(overlay, name).is_some_and(|lock| lock.holders > 0);
    if !is_held {
        return Err(LockRejection::NotFound { name: name.clone() });
    }
    let at = overlay.change();
    let (by, reason) = (by.to_owned(), reason.to_owned());
    record_event(overlay, at, name, LockEvent::RevocationRequested { by, reason });
    Ok(LockReply::Done)
}

fn revoke(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    claim: LockClaim,
) -> Result<LockReply, LockRejection> {
    check_name(name)?;
    let Some(position) = store::position(overlay, name, claim) else {
        return revoke_withheld(overlay, name, claim);
    };
    let record = store::claim_at(overlay, name, position);
    let mut pending = PendingGrants::default();
    overlay.set_cause(Cause::Admin);
    match position {
        ClaimPosition::Waiting { .. } => leave_queues(overlay, name, &record, &mut pending),
        ClaimPosition::Holding { .. } => pending.end_hold(overlay, name, &record, LockLoss::Revoked),
    }
    pending.grant_all(overlay);
    Ok(LockReply::Done)
}

/// Ends the lock delay of a claim whose session has expired.
fn revoke_withheld(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    claim: LockClaim,
) -> Result<LockReply, LockRejection> {
    match store::withheld_ticket(overlay, name, claim) {
        Some(ticket) if overlay.counters.level.allows(Gate::RevokedDelay) => {
            let mut pending = PendingGrants::default();
            overlay.set_cause(Cause::Admin);
            end_delay(overlay, name, ticket, &mut pending);
            pending.grant_all(overlay);
            Ok(LockReply::Done)
        }
        _ => Err(LockRejection::NotWaiting { name: name.clone(), claim }),
    }
}

fn set_lock_delay(
    overlay: &mut EntryOverlay<'_>,
    hold: &LockHold,
    lock_delay_ms: u64,
) -> Result<LockReply, LockRejection> {
    if lock_delay_ms > LOCK_DELAY_MS_MAX {
        return Err(BadLockRequest::LockDelay.into());
    }
    let record = find_hold(overlay, hold)?;
    if record.lock_delay_ms != lock_delay_ms {
        overlay.change_silently();
        store::replace_hold(overlay, &hold.name, &ClaimRecord { lock_delay_ms, ..record });
    }
    Ok(LockReply::Done)
}

fn proclaim(
    overlay: &mut EntryOverlay<'_>,
    hold: &LockHold,
    metadata: &Bytes,
) -> Result<LockReply, LockRejection> {
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(BadLockRequest::Metadata.into());
    }
    let record = find_hold(overlay, hold)?;
    let at = overlay.change();
    let (claim, token) = (record.claim, record.token);
    let metadata = metadata.clone();
    store::replace_hold(overlay, &hold.name, &ClaimRecord { metadata: metadata.clone(), ..record });
    record_event(overlay, at, &hold.name, LockEvent::Proclaimed { claim, token, metadata });
    Ok(LockReply::Done)
}

fn handoff(
    overlay: &mut EntryOverlay<'_>,
    hold: &LockHold,
    to: LockClaim,
) -> Result<LockReply, LockRejection> {
    let name = &hold.name;
    let leader = find_hold(overlay, hold)?;
    check_kind(overlay, name, LockKind::Election)?;
    let Some(position @ ClaimPosition::Waiting { .. }) = store::position(overlay, name, to) else {
        return Err(LockRejection::NotCandidate { name: name.clone(), claim: to });
    };
    let successor = store::claim_at(overlay, name, position);
    let mut pending = PendingGrants::default();
    pending.end_hold(overlay, name, &leader, LockLoss::HandedOff);
    grants::grant(overlay, name, successor, &mut BTreeSet::new());
    let ticket = overlay.revision();
    rejoin_queue(overlay, name, ClaimRecord { ticket, ..leader });
    pending.grant_all(overlay);
    Ok(LockReply::Done)
}
