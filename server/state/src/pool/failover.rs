//! Pools in a failover: the new epochs of their shards, and the sessions that the pause must wait for.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::pool::editor::PoolEditor;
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
