//! Pools in a failover: the new epochs of their shards, and the sessions that the pause must wait for.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::pool::editor::{self, PoolEditor};
use crate::pool::layout;
use crate::view::View;
use oarlock_types::ids::SessionId;

/// Grants every owned shard to its owner again, with the revision of the open transaction as its epoch.
pub(crate) fn grant_again(overlay: &mut EntryOverlay<'_>) {
    let (from, to) = layout::pools(b"", b"");
    for name in layout::all(overlay, (&from, &to), usize::MAX, layout::parse_pool) {
        let (from, to) = layout::shards(&name);
        let shards = layout::all(overlay, (&from, &to), usize::MAX, layout::parse_member_or_shard);
        let mut editor = PoolEditor::open(overlay, &name).unwrap_or_else(|error| damaged("pool", error));
        for (_, shard) in shards {
            editor.renew_epoch(&shard);
        }
        editor.close();
    }
}

/// Returns the sessions of the members of all pools. A session may appear several times.
pub(crate) fn sessions_of_members(view: &dyn View) -> Vec<SessionId> {
    layout::all(view, layout::MEMBER_OF_SESSION_SPAN, usize::MAX, |key| {
        layout::parse_member_of_session(key).map(|(_, session, _)| session)
    })
}

/// Returns the session of each member of a pool, and that pool's lock delay in milliseconds.
pub(crate) fn delays_of_members(view: &dyn View) -> Vec<(SessionId, u64)> {
    let members =
        layout::all(view, layout::MEMBER_OF_SESSION_SPAN, usize::MAX, layout::parse_member_of_session);
    let delay_ms = |name: &[u8]| editor::pool(view, name).map_or(0, |pool| pool.policy.lock_delay_ms);
    members.into_iter().map(|(pool, session, _)| (session, delay_ms(&pool))).collect()
}
