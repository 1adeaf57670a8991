//! Makes the events of znodes. From [`Gate::ZnodeRestore`] on, an event keeps the znode as it was before the change, so
//! that the change can be undone for as long as it is in the history.

use crate::codec::impl_codec;
use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::tree::records::ZnodeRecord;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::event::{EventKind, Keyspace};
use oarlock_types::ids::Revision;
use oarlock_types::level::Gate;
use oarlock_types::tree::subtree::{RecordedZnode, ZnodeContent};

impl_codec! { struct ZnodeContent { data, acl, kind, creates, data_changes, acl_changes } }
impl_codec! { struct RecordedZnode { content, data_event } }

/// Factor by which the data must exceed the rest of its record for an event to share it. The event keeps the whole record
/// in memory, including the access list, but only the data is counted.
const SHARED_DATA_FACTOR: usize = 16;

/// Returns the kind of the event that has given a znode its data. `encoded` is the znode's record, which ends with the
/// data.
pub(super) fn put(znode: &ZnodeRecord, encoded: &Bytes) -> EventKind {
    let head_bytes = encoded.len() - znode.data.len();
    let value = if znode.data.len() >= SHARED_DATA_FACTOR * head_bytes {
        encoded.slice(head_bytes..)
    } else {
        Bytes::copy_from_slice(&znode.data)
    };
    EventKind::Put {
        value,
        create_revision: znode.czxid,
        version: znode.data_changes + 1,
        owner: znode.owner(),
    }
}

/// Makes the event at a position. `znode` and its number of `creates` are those before the change, or the new ones for a
/// creation.
pub(super) fn record(
    overlay: &mut EntryOverlay,
    at: (Revision, u32),
    path: &[u8],
    kind: EventKind,
    znode: &ZnodeRecord,
    creates: u64,
) {
    // The initial state of a permanent znode has no event.
    let supersedes = kind != EventKind::Acl && znode.changed != at && znode.changed.0 != Revision(0);
    let has_own_data = znode.data_bytes() == 0 || copies_data(overlay, &overlay.counters, znode);
    overlay.record(
        at,
        Keyspace::Tree,
        Bytes::copy_from_slice(path),
        kind,
        supersedes.then_some(znode.changed),
    );
    let acl = overlay.note_acl(&znode.acl);

    if overlay.counters.level.allows(Gate::ZnodeRestore) {
        let data = (has_own_data && !znode.is_null).then(|| Bytes::copy_from_slice(&znode.data));
        let content = ZnodeContent { data, acl, ..znode.null_content(creates) };
        overlay.note_znode(RecordedZnode { content, data_event: (!has_own_data).then_some(znode.changed) });
    }
}

/// Returns true if the next event of a znode has a copy of its data, because an import has left no event with it.
///
/// The result is equal on all members, since the event with the present data is never reclaimed. A store omits only
/// data that it keeps in that event, so the search for the event, which would read the data, is not needed then.
pub(crate) fn copies_data(view: &dyn View, counters: &Counters, znode: &ZnodeRecord) -> bool {
    let (revision, sub) = znode.changed;
    counters.level.allows(Gate::ZnodeRestore)
        && revision <= counters.compacted
        && znode.omitted_bytes == 0
        && view.get(&keys::history(revision, sub)).is_none()
}

/// Makes the event of a change of a znode's children.
pub(super) fn record_children(overlay: &mut EntryOverlay, path: &[u8], acl: &Bytes) {
    let at = overlay.change();
    let path = Bytes::copy_from_slice(path);
    overlay.record(at, Keyspace::Tree, path, EventKind::Children, None);
    overlay.note_acl(acl);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_shares_only_data_that_is_most_of_its_record() {
        let empty = ZnodeRecord::decode(&Bytes::from_static(b"\x01\x01\x02\x03\x04\x05\0\0p\0\0"));
        for (acl_bytes, data_bytes, is_shared) in
            [(20, 20_000, true), (20, 100, false), (5_000, 20_000, false)]
        {
            let acl = Bytes::from(vec![1_u8; acl_bytes]);
            let znode = ZnodeRecord { acl, data: Bytes::from(vec![2_u8; data_bytes]), ..empty.clone() };
            let encoded = znode.encode();
            let EventKind::Put { value, .. } = put(&znode, &encoded) else { panic!("it is a put") };
            assert_eq!(value, znode.data);
            assert_eq!(encoded.as_ptr_range().contains(&value.as_ptr()), is_shared);
        }
    }
}
