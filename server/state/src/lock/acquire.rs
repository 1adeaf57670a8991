//! Requests for locks and for the leadership of elections.

use crate::entry::overlay::EntryOverlay;
use crate::lock::execute::check_name;
use crate::lock::grants::{self, PendingGrants};
use crate::lock::records::{ClaimPosition, ClaimRecord, LockRecord};
use crate::lock::store::{self, record_event};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::Rejection;
use oarlock_types::ids::Revision;
use oarlock_types::limits::{
    ACQUIRE_LOCKS_MAX, CAPACITY_MAX, LOCK_DELAY_MS_MAX, METADATA_BYTES_MAX, WAITERS_MAX,
};
use oarlock_types::lock::{
    Acquire, BadLockRequest, LockClaim, LockEvent, LockKind, LockLoss, LockMode, LockRejection, LockReply,
    LockSpec,
};

/// Grants all requested locks at once, or puts the claim into all their queues, or rejects it.
pub(super) fn acquire(overlay: &mut EntryOverlay<'_>, acquire: &Acquire) -> Result<LockReply, Rejection> {
    let specs = validate(acquire).map_err(LockRejection::from)?;
    if let Some(reply) = reply_to_known_claim(overlay, acquire.claim, &specs)? {
        return Ok(reply);
    }
    let session = acquire.claim.session;
    if !overlay.session_exists(session) {
        return Err(Rejection::SessionNotFound { session });
    }
    let mut blocked = None;
    for spec in &specs {
        let lock = existing_lock(overlay, spec)?;
        let weight = spec.kind.weight(spec.mode);
        let is_free =
            lock.is_none_or(|lock| lock.waiters == 0 && weight.is_some_and(|weight| lock.fits(weight)));
        let is_free = is_free || super::planted_bugs::is_free(lock.as_ref(), weight);
        if !is_free && blocked.is_none() {
            blocked = Some(spec.name.clone());
        }
    }
    match blocked {
        None => Ok(grant(overlay, acquire, &specs)),
        Some(_) if acquire.preempt && has_leader_below(overlay, acquire.priority, &specs) => {
            preempt(overlay, acquire, &specs)
        }
        Some(name) if !acquire.wait => Err(LockRejection::Busy { name }.into()),
        Some(_) => queue(overlay, acquire, &specs),
    }
}

/// Checks the request. Returns its locks in order of name.
fn validate(acquire: &Acquire) -> Result<Vec<&LockSpec>, BadLockRequest> {
    let Acquire { locks: specs, metadata, lock_delay_ms, priority, preempt, .. } = acquire;
    if specs.is_empty() || specs.len() > ACQUIRE_LOCKS_MAX {
        return Err(BadLockRequest::Count);
    }
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(BadLockRequest::Metadata);
    }
    if *lock_delay_ms > LOCK_DELAY_MS_MAX {
        return Err(BadLockRequest::LockDelay);
    }
    for spec in specs {
        check_name(&spec.name)?;
        check_mode(spec)?;
        match spec.kind {
            LockKind::Election if specs.len() > 1 => return Err(BadLockRequest::ElectionAmongSeveral),
            LockKind::Election => {}
            LockKind::Mutex | LockKind::ReadWrite | LockKind::Semaphore { .. } => {
                if *priority > 0 || *preempt {
                    return Err(BadLockRequest::Priority);
                }
            }
        }
    }
    let mut sorted: Vec<&LockSpec> = specs.iter().collect();
    sorted.sort_by(|one, other| one.name.cmp(&other.name));
    if sorted.windows(2).any(|pair| pair[0].name == pair[1].name) {
        return Err(BadLockRequest::NamedTwice);
    }
    Ok(sorted)
}

fn check_mode(spec: &LockSpec) -> Result<(), BadLockRequest> {
    if let LockKind::Semaphore { capacity } = spec.kind
        && !(1..=CAPACITY_MAX).contains(&capacity)
    {
        return Err(BadLockRequest::Capacity);
    }
    match spec.kind.weight(spec.mode) {
        None => Err(BadLockRequest::Mode),
        Some(weight) if weight == 0 || weight > spec.kind.capacity() => Err(BadLockRequest::Weight),
        Some(_) => Ok(()),
    }
}

/// Returns the reply to a claim that was made before; `None` if the claim neither holds nor waits for any of the locks.
fn reply_to_known_claim(
    view: &dyn View,
    claim: LockClaim,
    specs: &[&LockSpec],
) -> Result<Option<LockReply>, LockRejection> {
    let positions: Vec<Option<ClaimPosition>> =
        specs.iter().map(|spec| store::position(view, &spec.name, claim)).collect();
    if positions.iter().all(Option::is_none) {
        return Ok(None);
    }
    let together = names_if_several(specs);
    let mut ahead = Vec::new();
    let mut found = None;
    for (spec, position) in specs.iter().zip(positions) {
        let in_use = || LockRejection::ClaimInUse { name: spec.name.clone(), claim };
        let position = position.ok_or_else(in_use)?;
        let record = store::claim_at(view, &spec.name, position);
        let is_same = record.together == together && (record.mode == spec.mode || is_read_write(spec));
        let kind = store::lock(view, &spec.name).map(|lock| lock.kind);
        if !is_same || kind != Some(spec.kind) || found.is_some_and(|found| found != position) {
            return Err(in_use());
        }
        found = Some(position);
        if let ClaimPosition::Waiting { priority, ticket } = position {
            ahead.push((spec.name.clone(), store::count_ahead(view, &spec.name, priority, ticket)));
        }
    }
    Ok(found.map(|position| match position {
        ClaimPosition::Holding { token, .. } => LockReply::Granted { token },
        ClaimPosition::Waiting { ticket, .. } => LockReply::Queued { ticket, ahead },
    }))
}

/// Returns true for a read/write lock. Its holder may have changed the mode since the request.
fn is_read_write(spec: &LockSpec) -> bool {
    spec.kind == LockKind::ReadWrite
}

/// Returns the stored lock, if it exists. Rejected if it is of another kind than requested.
fn existing_lock(view: &dyn View, spec: &LockSpec) -> Result<Option<LockRecord>, LockRejection> {
    let lock = store::lock(view, &spec.name);
    match lock {
        Some(LockRecord { kind, .. }) if kind != spec.kind => {
            Err(LockRejection::Mismatch { name: spec.name.clone(), exists: kind, asked: spec.kind })
        }
        Some(_) | None => Ok(lock),
    }
}

/// Returns the names of the locks; an empty list if there is only one.
fn names_if_several(specs: &[&LockSpec]) -> Vec<Bytes> {
    match specs {
        [_] => Vec::new(),
        several => several.iter().map(|spec| spec.name.clone()).collect(),
    }
}

/// Makes the record of a new claim for one of its locks, without storing it.
fn new_claim(
    overlay: &EntryOverlay<'_>,
    acquire: &Acquire,
    mode: LockMode,
    ticket: Revision,
    together: &[Bytes],
) -> ClaimRecord {
    ClaimRecord {
        claim: acquire.claim,
        mode,
        priority: acquire.priority,
        ticket,
        since_ms: overlay.wall_ms(),
        lock_delay_ms: acquire.lock_delay_ms,
        token: Revision(0),
        granted_ms: 0,
        until_ms: 0,
        together: together.to_vec(),
        metadata: acquire.metadata.clone(),
    }
}

fn create_missing(overlay: &mut EntryOverlay<'_>, spec: &LockSpec, revision: Revision) {
    if store::lock(overlay, &spec.name).is_none() {
        store::put_lock(overlay, &spec.name, &LockRecord::new(spec.kind, revision));
    }
}

fn grant(overlay: &mut EntryOverlay<'_>, acquire: &Acquire, specs: &[&LockSpec]) -> LockReply {
    let together = names_if_several(specs);
    let mut token = Revision(0);
    for spec in specs {
        let at = overlay.change();
        token = at.0;
        create_missing(overlay, spec, token);
        let record = new_claim(overlay, acquire, spec.mode, token, &together);
        grants::add_holder(overlay, at, &spec.name, record);
    }
    LockReply::Granted { token }
}

fn queue(
    overlay: &mut EntryOverlay<'_>,
    acquire: &Acquire,
    specs: &[&LockSpec],
) -> Result<LockReply, Rejection> {
    let together = names_if_several(specs);
    let mut own_ticket = Revision(0);
    let mut ahead = Vec::with_capacity(specs.len());
    for spec in specs {
        let name = &spec.name;
        let at @ (ticket, _) = overlay.change();
        own_ticket = ticket;
        create_missing(overlay, spec, ticket);
        let waiters = store::lock(overlay, name).map_or(0, |lock| lock.waiters);
        if waiters >= WAITERS_MAX {
            return Err(LockRejection::QueueFull { name: name.clone() }.into());
        }
        let record = new_claim(overlay, acquire, spec.mode, ticket, &together);
        // Without a priority, the claim is the last. With one, the claims before it have to be counted.
        let before = if record.priority == 0 {
            waiters
        } else {
            store::count_ahead(overlay, name, record.priority, ticket)
        };
        ahead.push((name.clone(), before));
        store::enqueue(overlay, name, &record);
        let ClaimRecord { claim, priority, .. } = record;
        record_event(overlay, at, name, LockEvent::Queued { claim, ticket, priority });
    }
    Ok(LockReply::Queued { ticket: own_ticket, ahead })
}

/// Returns true if the election has a leader of lower priority.
fn has_leader_below(view: &dyn View, priority: u32, specs: &[&LockSpec]) -> bool {
    let name = &specs[0].name;
    let leader = store::first(view, &super::layout::holders(name));
    leader.is_some_and(|leader| leader.priority < priority)
}

/// Puts the leader back at its position in the queue. Then the first candidate in the queue becomes leader.
fn preempt(
    overlay: &mut EntryOverlay<'_>,
    acquire: &Acquire,
    specs: &[&LockSpec],
) -> Result<LockReply, Rejection> {
    let name = &specs[0].name;
    queue(overlay, acquire, specs)?;
    let Some(leader) = store::first(overlay, &super::layout::holders(name)) else {
        return Err(LockRejection::NotFound { name: name.clone() }.into());
    };
    let mut pending = PendingGrants::default();
    pending.end_hold(overlay, name, &leader, LockLoss::Preempted, 0);
    rejoin_queue(overlay, name, leader);
    pending.grant_all(overlay);
    match reply_to_known_claim(overlay, acquire.claim, specs)? {
        Some(LockReply::Queued { .. }) | None if !acquire.wait => {
            Err(LockRejection::Busy { name: name.clone() }.into())
        }
        Some(reply) => Ok(reply),
        None => Err(LockRejection::NotWaiting { name: name.clone(), claim: acquire.claim }.into()),
    }
}

/// Puts a former leader into the queue.
pub(super) fn rejoin_queue(overlay: &mut EntryOverlay<'_>, name: &Bytes, mut record: ClaimRecord) {
    let at = overlay.change();
    record.token = Revision(0);
    record.granted_ms = 0;
    store::enqueue(overlay, name, &record);
    let ClaimRecord { claim, ticket, priority, .. } = record;
    record_event(overlay, at, name, LockEvent::Queued { claim, ticket, priority });
}
