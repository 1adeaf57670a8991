//! Access to the records of locks. These functions keep the records in step with each other: the lock's counts, the
//! claim's position, and the locks attached to the session.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::keys::StoredSpan;
use crate::lock::layout;
use crate::lock::records::{ClaimPosition, ClaimRecord, LockRecord};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::event::{EventKind, Keyspace};
use oarlock_types::ids::Revision;
use oarlock_types::lock::{LockClaim, LockEvent};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The lock, if it exists.
pub(super) fn lock(view: &dyn View, name: &[u8]) -> Option<LockRecord> {
    view.get(&layout::lock(name)).map(|record| LockRecord::decode(&record))
}

/// The position of a claim, if the lock has it.
pub(super) fn position(view: &dyn View, name: &[u8], claim: LockClaim) -> Option<ClaimPosition> {
    view.get(&layout::position(name, claim)).map(|record| ClaimPosition::decode(&record))
}

/// Full key of the claim at a position.
pub(super) fn claim_key(name: &[u8], position: ClaimPosition) -> Bytes {
    match position {
        ClaimPosition::Waiting { priority, ticket } => layout::queued(name, priority, ticket),
        ClaimPosition::Holding { token, ticket } => layout::holder(name, token, ticket),
    }
}

/// The claim at a position.
pub(super) fn claim_at(view: &dyn View, name: &[u8], position: ClaimPosition) -> ClaimRecord {
    match view.get(&claim_key(name, position)) {
        Some(record) => ClaimRecord::decode(&record),
        None => damaged("seat in an object", format_args!("nothing is at {position:?} of {name:?}")),
    }
}

/// The head of the queue.
pub(super) fn head(view: &dyn View, name: &[u8]) -> Option<ClaimRecord> {
    has_waiters(view, name).then(|| first(view, &layout::queue(name)))?
}

/// Returns true if the lock's queue is not empty. That is much quicker than a scan, which searches every table on disk.
pub(super) fn has_waiters(view: &dyn View, name: &[u8]) -> bool {
    lock(view, name).is_some_and(|lock| lock.waiters > 0)
}

/// The first claim of a span.
pub(super) fn first(view: &dyn View, span: &StoredSpan) -> Option<ClaimRecord> {
    let mut found = None;
    view.scan(&span.0, &span.1, false, &mut |_, record| {
        found = Some(ClaimRecord::decode(record));
        ControlFlow::Break(())
    });
    found
}

/// Counts the waiters before this position of the queue.
pub(super) fn count_ahead(view: &dyn View, name: &[u8], priority: u32, ticket: Revision) -> u64 {
    let (mut count, (from, _)) = (0, layout::queue(name));
    view.scan(&from, &layout::queued(name, priority, ticket), false, &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    });
    count
}

/// Returns the number of waiters before each of these claims that waits, by its ticket and priority. Reads the queue
/// once, however many they are.
pub(super) fn count_ahead_of_each(
    view: &dyn View,
    name: &[u8],
    positions: &[ClaimPosition],
) -> BTreeMap<(Revision, u32), u64> {
    let waiting = positions.iter().filter_map(|position| match *position {
        ClaimPosition::Waiting { priority, ticket } => Some((Reverse(priority), ticket)),
        ClaimPosition::Holding { .. } => None,
    });
    let mut counts = BTreeMap::new();
    let mut count = 0;
    let (mut from, _) = layout::queue(name);
    for (Reverse(priority), ticket) in waiting.collect::<BTreeSet<_>>() {
        let to = layout::queued(name, priority, ticket);
        view.scan(&from, &to, false, &mut |_, _| {
            count += 1;
            ControlFlow::Continue(())
        });
        counts.insert((ticket, priority), count);
        from = to;
    }
    counts
}

/// Changes the counts of an existing lock.
fn update_counts(overlay: &mut EntryOverlay<'_>, name: &[u8], change: impl FnOnce(&mut LockRecord)) {
    let key = layout::lock(name);
    let stored = overlay.get(&key);
    let Some(mut lock) = stored.as_ref().map(LockRecord::decode) else {
        damaged("object", format_args!("{name:?} has places but does not exist"));
    };
    change(&mut lock);
    overlay.replace(key, stored, Some(lock.encode()));
}

/// Creates a lock, or replaces its record.
pub(super) fn put_lock(overlay: &mut EntryOverlay<'_>, name: &[u8], lock: &LockRecord) {
    overlay.put(layout::lock(name), lock.encode());
}

/// Removes a lock, which must have no claims.
pub(super) fn remove_lock(overlay: &mut EntryOverlay<'_>, name: &[u8]) {
    overlay.delete(layout::lock(name));
}

/// Puts a claim into the queue, which must not have it yet.
pub(super) fn enqueue(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    overlay.replace(layout::queued(name, record.priority, record.ticket), None, Some(record.encode()));
    store_position(overlay, name, record);
    update_counts(overlay, name, |lock| lock.waiters += 1);
}

/// Takes a claim out of the queue.
pub(super) fn dequeue(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    remove_waiter_record(overlay, name, record);
    delete_position(overlay, name, record.claim);
}

/// Removes a claim from the queue but leaves its position.
pub(super) fn remove_waiter_record(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    overlay.delete_large(layout::queued(name, record.priority, record.ticket));
    update_counts(overlay, name, |lock| lock.waiters -= 1);
}

/// Adds a claim to the holders, which must not have it yet.
pub(super) fn add_hold(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    overlay.replace(layout::holder(name, record.token, record.ticket), None, Some(record.encode()));
    store_position(overlay, name, record);
    update_counts(overlay, name, |lock| {
        lock.holders += 1;
        lock.used += record.weight(lock.kind);
    });
}

/// Removes a claim from the holders.
pub(super) fn remove_hold(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    remove_holder_record(overlay, name, record);
    delete_position(overlay, name, record.claim);
}

/// Removes a claim from the holders but leaves its position, which [`add_hold`] must then replace.
pub(super) fn remove_holder_record(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    overlay.delete_large(layout::holder(name, record.token, record.ticket));
    update_counts(overlay, name, |lock| {
        lock.holders -= 1;
        lock.used -= record.weight(lock.kind);
    });
}

/// Replaces the record of a hold whose token and weight stay the same.
pub(super) fn replace_hold(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    overlay.put(layout::holder(name, record.token, record.ticket), record.encode());
}

/// Withholds the lock after the end of a hold. The session has no claim to it any more.
pub(super) fn withhold(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    overlay.put(layout::withheld(name, record.ticket), record.encode());
    overlay.put(layout::due_note(record.until_ms, record.ticket, name), Bytes::new());
    update_counts(overlay, name, |lock| {
        lock.withheld += 1;
        lock.used += record.weight(lock.kind);
    });
}

/// Returns the ticket of a claim's withheld hold.
pub(super) fn withheld_ticket(view: &dyn View, name: &[u8], claim: LockClaim) -> Option<Revision> {
    let (from, to) = layout::all_withheld(name);
    let mut found = None;
    view.scan(&from, &to, false, &mut |_, stored| {
        let record = ClaimRecord::decode(stored);
        if record.claim != claim {
            return ControlFlow::Continue(());
        }
        found = Some(record.ticket);
        ControlFlow::Break(())
    });
    found
}

/// Ends a withheld hold. `None` if there is no such hold.
pub(super) fn release_withheld(
    overlay: &mut EntryOverlay<'_>,
    name: &[u8],
    ticket: Revision,
) -> Option<ClaimRecord> {
    let key = layout::withheld(name, ticket);
    let stored = overlay.get(&key)?;
    let record = ClaimRecord::decode(&stored);
    overlay.replace(key, Some(stored), None);
    overlay.delete(layout::due_note(record.until_ms, ticket, name));
    update_counts(overlay, name, |lock| {
        lock.withheld -= 1;
        lock.used -= record.weight(lock.kind);
    });
    Some(record)
}

fn store_position(overlay: &mut EntryOverlay<'_>, name: &[u8], record: &ClaimRecord) {
    overlay.put(layout::position(name, record.claim), record.position().encode());
    overlay.attach(record.claim.session, Keyspace::Lock, name);
}

/// Removes the position of a claim that the lock no longer counts.
pub(super) fn delete_position(overlay: &mut EntryOverlay<'_>, name: &[u8], claim: LockClaim) {
    overlay.delete(layout::position(name, claim));
    // Only holders and waiters have positions. Their counts can spare a scan, which searches every table on disk.
    let was_last = lock(overlay, name).is_some_and(|lock| lock.holders == 0 && lock.waiters == 0);
    if was_last || positions_of_session(overlay, name, claim, 1).is_empty() {
        overlay.detach(claim.session, Keyspace::Lock, name);
    }
}

/// Returns the claims that the session of `claim` has for the lock, with their positions, in order of their request
/// numbers. Returns at most `limit` of them.
pub(super) fn positions_of_session(
    view: &dyn View,
    name: &[u8],
    claim: LockClaim,
    limit: usize,
) -> Vec<(LockClaim, ClaimPosition)> {
    let (from, to) = layout::positions(name, claim.session);
    let mut found = Vec::new();
    view.scan(&from, &to, false, &mut |key, record| {
        let Some((_, claim)) = layout::parse_position(key) else {
            damaged("seat in an object", "its key cannot be read");
        };
        found.push((claim, ClaimPosition::decode(record)));
        if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    found
}

/// Makes the event of a change at a position in the transaction.
pub(super) fn record_event(
    overlay: &mut EntryOverlay<'_>,
    at: (Revision, u32),
    name: &Bytes,
    event: LockEvent,
) {
    overlay.record(at, Keyspace::Lock, Bytes::copy_from_slice(name), EventKind::Lock(Box::new(event)), None);
}
