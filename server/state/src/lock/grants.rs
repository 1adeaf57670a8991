//! Grants of locks to waiting claims. No other module makes the head of a queue a holder.
//!
//! After a transaction has made space in some locks, [`PendingGrants::grant_all`] grants the heads of their queues for
//! as long as they fit. A claim for several locks is granted when it is the head of all their queues and fits
//! everywhere; then the next claims in these queues are examined. So after each transaction no head of any queue could
//! be granted, which `check` verifies: no waiter is forgotten.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::lock::layout;
use crate::lock::records::{ClaimPosition, ClaimRecord};
use crate::lock::store::{self, record_event};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::ids::Revision;
use oarlock_types::lock::{LockClaim, LockEvent, LockKind, LockLoss};
use std::collections::BTreeSet;

/// The locks whose holders or queues changed in this transaction.
#[derive(Default)]
pub(super) struct PendingGrants {
    names: BTreeSet<Bytes>,
    /// Locks that lost a holder.
    without_holder: BTreeSet<Bytes>,
    /// The session of the next claim that ends is known to have a further claim for the same lock.
    pub(super) session_stays_attached: bool,
}

impl PendingGrants {
    /// Notes that a claim left the queue of this lock, or that its holders changed.
    pub(super) fn touch(&mut self, name: &Bytes) {
        self.names.insert(name.clone());
    }

    /// Ends a hold.
    pub(super) fn end_hold(
        &mut self,
        overlay: &mut EntryOverlay<'_>,
        name: &Bytes,
        record: &ClaimRecord,
        loss: LockLoss,
    ) {
        store::remove_holder_record(overlay, name, record);
        self.finish_hold(overlay, name, record, loss, 0);
    }

    /// Ends a hold whose record is removed already.
    pub(super) fn finish_hold(
        &mut self,
        overlay: &mut EntryOverlay<'_>,
        name: &Bytes,
        record: &ClaimRecord,
        loss: LockLoss,
        mut withheld_until_ms: u64,
    ) {
        overlay.counters.show_deadline(&mut withheld_until_ms);
        let at = overlay.change();
        self.delete_position(overlay, name, record.claim);
        let (claim, token) = (record.claim, record.token);
        record_event(overlay, at, name, LockEvent::Lost { claim, token, loss, withheld_until_ms });
        self.touch(name);
        self.without_holder.insert(name.clone());
    }

    /// Takes a claim out of the queue of one lock.
    pub(super) fn leave_queue(&mut self, overlay: &mut EntryOverlay<'_>, name: &Bytes, record: &ClaimRecord) {
        store::remove_waiter_record(overlay, name, record);
        self.finish_wait(overlay, name, record);
    }

    /// Ends a wait whose record is removed already.
    pub(super) fn finish_wait(&mut self, overlay: &mut EntryOverlay<'_>, name: &Bytes, record: &ClaimRecord) {
        let at = overlay.change();
        self.delete_position(overlay, name, record.claim);
        let ClaimRecord { claim, ticket, priority, .. } = *record;
        record_event(overlay, at, name, LockEvent::Left { claim, ticket, priority });
        self.touch(name);
    }

    /// Deletes a claim's position. Searching for a further one passes all that the entry has deleted, so a session with
    /// many claims would end in quadratic time.
    fn delete_position(&self, overlay: &mut EntryOverlay<'_>, name: &[u8], claim: LockClaim) {
        if self.session_stays_attached {
            overlay.delete(layout::position(name, claim));
        } else {
            store::delete_position(overlay, name, claim);
        }
    }

    /// Grants all claims that can be granted now, and removes locks without claims.
    pub(super) fn grant_all(self, overlay: &mut EntryOverlay<'_>) {
        let mut open = self.names.clone();
        while let Some(name) = open.pop_first() {
            while let Some(record) = store::head(overlay, &name) {
                if !is_grantable(overlay, &name, &record) {
                    break;
                }
                grant(overlay, &name, record, &mut open);
            }
        }
        for name in &self.names {
            let Some(lock) = store::lock(overlay, name) else {
                continue;
            };
            if lock.kind == LockKind::Election && lock.holders == 0 && self.without_holder.contains(name) {
                let at = overlay.change();
                record_event(overlay, at, name, LockEvent::Vacant);
            }
            if lock.is_empty() {
                store::remove_lock(overlay, name);
            }
        }
    }
}

/// Returns true if a claim at the head of this queue can be granted, in all its locks.
pub(super) fn is_grantable(view: &dyn View, name: &Bytes, record: &ClaimRecord) -> bool {
    if record.together.is_empty() {
        return fits(view, name, record);
    }
    record.together.iter().all(|other| {
        // Only elections have priorities, so the queues of these locks are in order of tickets.
        let head = store::head(view, other).filter(|head| head.ticket == record.ticket);
        head.is_some_and(|head| fits(view, other, &head))
    })
}

/// Returns true if the lock can take this claim in addition to its holders.
pub(super) fn fits(view: &dyn View, name: &Bytes, record: &ClaimRecord) -> bool {
    store::lock(view, name).is_some_and(|lock| lock.fits(record.weight(lock.kind)))
}

/// Grants a waiting claim in all its locks. Adds these locks to `open`, because their next claims may be grantable now.
pub(super) fn grant(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    record: ClaimRecord,
    open: &mut BTreeSet<Bytes>,
) {
    if record.together.is_empty() {
        grant_one(overlay, name, record);
        return;
    }
    for other in record.together.clone() {
        let position = ClaimPosition::Waiting { priority: record.priority, ticket: record.ticket };
        let other_record = store::claim_at(overlay, &other, position);
        if other_record.claim != record.claim {
            damaged(
                "place in an object",
                format_args!("{:?} waits for {other:?} in part only", record.claim),
            );
        }
        grant_one(overlay, &other, other_record);
        open.insert(other);
    }
}

fn grant_one(overlay: &mut EntryOverlay<'_>, name: &Bytes, record: ClaimRecord) {
    let at = overlay.change();
    store::dequeue(overlay, name, &record);
    add_holder(overlay, at, name, record);
}

/// Makes a claim that is in no queue a holder. The transaction's revision is its token.
pub(super) fn add_holder(
    overlay: &mut EntryOverlay<'_>,
    at: (Revision, u32),
    name: &Bytes,
    mut record: ClaimRecord,
) {
    record.token = at.0;
    if crate::planted("token_is_ticket") {
        record.token = record.ticket;
    }
    record.granted_ms = overlay.wall_ms();
    store::add_hold(overlay, name, &record);
    let ClaimRecord { claim, ticket, priority, mode, metadata, .. } = record;
    record_event(overlay, at, name, LockEvent::Granted { claim, ticket, priority, mode, metadata });
}
