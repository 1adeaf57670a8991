//! Locks in a failover: their new tokens, and the sessions that the pause must wait for.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::lock::records::ClaimRecord;
use crate::lock::{grants, layout, store};
use crate::view::View;
use oarlock_types::ids::SessionId;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Grants every hold to its holder again, with the revision of the open transaction as its token.
pub(crate) fn grant_again(overlay: &mut EntryOverlay<'_>) {
    let (from, to) = layout::HOLDER_SPAN;
    let mut holds = Vec::new();
    overlay.scan(from, to, false, &mut |key, record| {
        let name = layout::parse_name(key).unwrap_or_else(|| damaged("holder", "its key has no name"));
        holds.push((name, ClaimRecord::decode(record)));
        ControlFlow::Continue(())
    });
    for (name, record) in holds {
        let at = overlay.change();
        store::remove_holder_record(overlay, &name, &record);
        grants::add_holder(overlay, at, &name, record);
    }
}

/// Returns the sessions that hold a lock or wait for one.
pub(crate) fn sessions_with_claims(view: &dyn View) -> BTreeSet<SessionId> {
    let (from, to) = layout::POSITION_SPAN;
    let mut sessions = BTreeSet::new();
    view.scan(from, to, false, &mut |key, _| {
        sessions.extend(layout::parse_position(key).map(|(_, claim)| claim.session));
        ControlFlow::Continue(())
    });
    sessions
}

/// Returns the session and the lock delay, in milliseconds, of each holder and waiter.
pub(crate) fn delays_of_claims(view: &dyn View) -> Vec<(SessionId, u64)> {
    let mut delays = Vec::new();
    for (from, to) in [layout::HOLDER_SPAN, layout::WAITER_SPAN] {
        view.scan(from, to, false, &mut |_, record| {
            let record = ClaimRecord::decode(record);
            delays.push((record.claim.session, record.lock_delay_ms));
            ControlFlow::Continue(())
        });
    }
    delays
}
