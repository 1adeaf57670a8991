//! Requests for locks and for the leadership of elections.
//!
//! **Invariants:**
//!
//! * A claim is granted all its locks at once, with one token, or waits for all of them, with one ticket. So claims for
//!   several locks have the same order in every queue, and cannot block each other in a cycle. A claim may release
//!   its locks one by one.
//! * The holders of a lock never exceed its capacity.
//! * A new claim overtakes a waiting one only by priority, which only elections have.
//!
//! A function here may reject a request after it has changed records. The machine then undoes the whole proposal.

use crate::entry::overlay::EntryOverlay;
use crate::lock::execute::check_name;
use crate::lock::grants::{self, PendingGrants};
use crate::lock::records::{ClaimPosition, ClaimRecord, LockRecord};
use crate::lock::store::{self, record_event};
use crate::test_assert;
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

    // A repeated claim gets its present position. Otherwise it would queue behind itself.
    if let Some(reply) = reply_to_known_claim(overlay, acquire.claim, &specs)? {
        return Ok(reply);
    }

    // The end of a session releases its claims. Nothing would release a claim that is made after that.
    let session = acquire.claim.session;
    if !overlay.session_exists(session) {
        return Err(Rejection::SessionNotFound { session });
    }

    // The loop goes on after a busy lock, because a later one may be of the wrong kind.
    let mut first_busy = None;
    for spec in &specs {
        let lock = existing_lock(overlay, spec)?;
        let weight = spec.kind.weight(spec.mode);
        // A lock with waiters is busy even if the claim fits. Otherwise readers could starve a writer.
        let is_free =
            lock.is_none_or(|lock| lock.waiters == 0 && weight.is_some_and(|weight| lock.fits(weight)));
        let is_free = is_free || super::planted_bugs::is_free(lock.as_ref(), weight);
        if !is_free && first_busy.is_none() {
            first_busy = Some(spec.name.clone());
        }
    }

    match first_busy {
        None => Ok(grant(overlay, acquire, &specs)),
        // This precedes the check of `wait`, because a candidate that preempts may win without waiting.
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
            // Priorities reorder a queue, but claims for several locks need the same order in all queues.
            LockKind::Election if specs.len() > 1 => return Err(BadLockRequest::ElectionAmongSeveral),
            LockKind::Election => {}
            LockKind::Mutex | LockKind::ReadWrite | LockKind::Semaphore { .. } => {
                if *priority > 0 || *preempt {
                    return Err(BadLockRequest::Priority);
                }
            }
        }
    }

    // Sorting also lets a repeated claim be recognized if it names its locks in another order.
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

    // The claim is in use. This is a repetition only if it asks for exactly the same locks in the same way.
    let together = names_if_several(specs);
    let mut ahead = Vec::new();
    let mut shared_position = None;
    for (spec, position) in specs.iter().zip(positions) {
        let in_use = || LockRejection::ClaimInUse { name: spec.name.clone(), claim };
        let position = position.ok_or_else(in_use)?;
        let record = store::claim_at(view, &spec.name, position);
        let is_same_request =
            record.together == together && (record.mode == spec.mode || is_read_write(spec));
        let kind = store::lock(view, &spec.name).map(|lock| lock.kind);
        let is_same_position = shared_position.is_none_or(|shared| shared == position);
        if !is_same_request || kind != Some(spec.kind) || !is_same_position {
            return Err(in_use());
        }

        shared_position = Some(position);
        if let ClaimPosition::Waiting { priority, ticket } = position {
            ahead.push((spec.name.clone(), store::count_ahead(view, &spec.name, priority, ticket)));
        }
    }

    Ok(shared_position.map(|position| match position {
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

/// Makes the claim a holder of all its locks, which must be free. Its fencing token is the revision of this
/// transaction, and so above all earlier tokens, even if the lock was removed in between.
fn grant(overlay: &mut EntryOverlay<'_>, acquire: &Acquire, specs: &[&LockSpec]) -> LockReply {
    let together = names_if_several(specs);
    let mut token = Revision(0);
    for spec in specs {
        let event_position = overlay.change();
        let (revision, _) = event_position;
        test_assert!(token == Revision(0) || token == revision, "a claim has one token for all locks");
        token = revision;

        create_missing(overlay, spec, token);
        let record = new_claim(overlay, acquire, spec.mode, token, &together);
        test_assert!(grants::fits(overlay, &spec.name, &record), "holders never exceed the capacity");
        test_assert!(store::head(overlay, &spec.name).is_none(), "a new claim overtakes no waiter");
        grants::add_holder(overlay, event_position, &spec.name, record);
    }
    LockReply::Granted { token }
}

/// Puts the claim into the queues of all its locks, also of the free ones, so that no later claim takes those.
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
        let event_position = overlay.change();
        let (ticket, _) = event_position;
        test_assert!(ahead.is_empty() || ticket == own_ticket, "a claim has one ticket in all queues");
        own_ticket = ticket;

        create_missing(overlay, spec, ticket);
        let waiters = store::lock(overlay, name).map_or(0, |lock| lock.waiters);
        if waiters >= WAITERS_MAX {
            return Err(LockRejection::QueueFull { name: name.clone() }.into());
        }

        let record = new_claim(overlay, acquire, spec.mode, ticket, &together);
        // Without a priority, the claim is the last. With one, the claims before it have to be counted.
        let claims_ahead = if record.priority == 0 {
            waiters
        } else {
            store::count_ahead(overlay, name, record.priority, ticket)
        };
        ahead.push((name.clone(), claims_ahead));

        store::enqueue(overlay, name, &record);
        let ClaimRecord { claim, priority, .. } = record;
        record_event(overlay, event_position, name, LockEvent::Queued { claim, ticket, priority });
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
    test_assert!(
        matches!(specs, [spec] if spec.kind == LockKind::Election),
        "only a single election is preempted"
    );
    let name = &specs[0].name;

    // The candidate goes through the queue, because a waiting one may have a better right to lead.
    queue(overlay, acquire, specs)?;
    let Some(leader) = store::first(overlay, &super::layout::holders(name)) else {
        return Err(LockRejection::NotFound { name: name.clone() }.into());
    };

    // Both are in the queue before the next leader is chosen. No lock-delay applies to a preempted leader.
    let mut pending = PendingGrants::default();
    pending.end_hold(overlay, name, &leader, LockLoss::Preempted);
    rejoin_queue(overlay, name, leader);
    pending.grant_all(overlay);

    match reply_to_known_claim(overlay, acquire.claim, specs)? {
        // The candidate has not won and will not wait. The rejection also undoes the preemption.
        Some(LockReply::Queued { .. }) | None if !acquire.wait => {
            Err(LockRejection::Busy { name: name.clone() }.into())
        }
        Some(reply) => Ok(reply),
        None => Err(LockRejection::NotWaiting { name: name.clone(), claim: acquire.claim }.into()),
    }
}

/// Puts a former leader into the queue.
pub(super) fn rejoin_queue(overlay: &mut EntryOverlay<'_>, name: &Bytes, mut record: ClaimRecord) {
    let event_position = overlay.change();

    // The caller chooses the ticket: a preempted leader keeps its own, and one that hands off gets a new one.
    record.token = Revision(0);
    record.granted_ms = 0;
    store::enqueue(overlay, name, &record);
    let ClaimRecord { claim, ticket, priority, .. } = record;
    record_event(overlay, event_position, name, LockEvent::Queued { claim, ticket, priority });
}
