//! Claims that end without a request: by the end of their session, or of a delay.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::lock::grants::PendingGrants;
use crate::lock::layout;
use crate::lock::records::{ClaimPosition, ClaimRecord};
use crate::lock::store::{self, record_event};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::event::Cause;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::ELAPSED_PER_ENTRY_MAX;
use oarlock_types::lock::{LockClaim, LockEvent, LockLoss};
use std::ops::ControlFlow;

/// Number of a session's claims from which their records are read ahead. For fewer, the buffers would take more memory
/// than the weight of the session's end allows.
const READ_AHEAD_CLAIMS_MIN: usize = 1_024;

/// Removes a claim from its queue, and from all other queues in which it waits under the same ticket.
pub(super) fn leave_queues(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    record: &ClaimRecord,
    pending: &mut PendingGrants,
) {
    if record.together.is_empty() {
        pending.leave_queue(overlay, name, record);
        return;
    }
    for other in &record.together {
        let position = ClaimPosition::Waiting { priority: record.priority, ticket: record.ticket };
        let other_record = store::claim_at(overlay, other, position);
        pending.leave_queue(overlay, other, &other_record);
    }
}

/// Ends all claims of a session for these locks, and grants the locks to waiters. Works in the open transaction, whose
/// cause is the reason of the end.
pub(crate) fn end_session(overlay: &mut EntryOverlay<'_>, session: SessionId, names: &[Bytes], cause: Cause) {
    let mut pending = PendingGrants::default();
    let mut claims = 0;
    for name in names {
        let any = LockClaim { session, request: 0 };
        let mut positions = store::positions_of_session(overlay, name, any, usize::MAX);
        if crate::planted("keep_dead_waiters") {
            positions.retain(|(_, position)| matches!(position, ClaimPosition::Holding { .. }));
        }
        // A session may wait for few locks with very many claims.
        claims += positions.len();
        if claims >= READ_AHEAD_CLAIMS_MIN {
            overlay.begin_read_ahead();
        }

        // Reading ahead needs the order of the stored records. The events have the order of the session's requests.
        positions.sort_by_cached_key(|(_, position)| store::claim_key(name, *position));
        let mut records: Vec<ClaimRecord> =
            positions.into_iter().map(|(_, position)| remove_record(overlay, name, position)).collect();
        records.sort_unstable_by_key(|record| record.claim.request);

        let mut records = records.into_iter();
        while let Some(record) = records.next() {
            pending.session_stays_attached = records.len() > 0;
            match record.position() {
                // The claim's other queues are among the names, too.
                ClaimPosition::Waiting { .. } => pending.finish_wait(overlay, name, &record),
                ClaimPosition::Holding { .. } => {
                    end_hold_of_session(overlay, name, record, cause, &mut pending)
                }
            }
        }
    }
    if crate::planted("forget_to_settle") {
        return;
    }
    pending.grant_all(overlay);
}

/// Removes the record of a claim. Returns it without its large parts, unless it may be withheld.
fn remove_record(overlay: &mut EntryOverlay<'_>, name: &[u8], position: ClaimPosition) -> ClaimRecord {
    let record = store::claim_at(overlay, name, position);
    match position {
        ClaimPosition::Waiting { .. } => store::remove_waiter_record(overlay, name, &record),
        ClaimPosition::Holding { .. } => store::remove_holder_record(overlay, name, &record),
    }

    if matches!(position, ClaimPosition::Holding { .. }) && record.lock_delay_ms > 0 {
        return record;
    }
    ClaimRecord { together: Vec::new(), metadata: Bytes::new(), ..record }
}

fn end_hold_of_session(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    record: ClaimRecord,
    cause: Cause,
    pending: &mut PendingGrants,
) {
    let record = super::planted_bugs::without_delay(record);
    let loss = match cause {
        Cause::Expired | Cause::TimedOut => LockLoss::Expired,
        Cause::Closed | Cause::Request => LockLoss::Closed,
        Cause::Admin => LockLoss::Revoked,
    };
    if loss != LockLoss::Expired || record.lock_delay_ms == 0 {
        pending.finish_hold(overlay, name, &record, loss, 0);
        return;
    }
    let until_ms = overlay.log_ms().saturating_add(record.lock_delay_ms);
    pending.finish_hold(overlay, name, &record, loss, until_ms);
    store::withhold(overlay, name, &ClaimRecord { until_ms, ..record });
}

/// Ends the withheld holds whose time has passed, the earliest first.
pub(super) fn elapse(overlay: &mut EntryOverlay<'_>) {
    let now_ms = overlay.log_ms();
    let mut pending = PendingGrants::default();
    overlay.set_cause(Cause::TimedOut);
    for (_, ticket, name) in due_notes(overlay, now_ms, ELAPSED_PER_ENTRY_MAX) {
        end_delay(overlay, &name, ticket, &mut pending);
    }
    pending.grant_all(overlay);
}

/// Ends the withheld hold with this ticket, which must exist.
pub(super) fn end_delay(
    overlay: &mut EntryOverlay<'_>,
    name: &Bytes,
    ticket: Revision,
    pending: &mut PendingGrants,
) {
    let at = overlay.change();
    let Some(record) = store::release_withheld(overlay, name, ticket) else {
        damaged("withheld hold", format_args!("a note speaks of {name:?}, which has none"));
    };
    record_event(overlay, at, name, LockEvent::Elapsed { claim: record.claim, ticket });
    pending.touch(name);
}

/// Returns withheld holds whose time has passed, at most `limit`: time, ticket and lock.
pub(super) fn due_notes(view: &dyn View, now_ms: u64, limit: usize) -> Vec<(u64, Revision, Bytes)> {
    let (from, to) = layout::DUE_SPAN;
    let mut found = Vec::new();
    view.scan(from, to, false, &mut |key, _| {
        let Some(note @ (until_ms, _, _)) = layout::parse_due_note(key) else {
            damaged("withheld hold", "its note cannot be read");
        };
        if until_ms > now_ms || found.len() >= limit {
            return ControlFlow::Break(());
        }
        found.push(note);
        ControlFlow::Continue(())
    });
    found
}
