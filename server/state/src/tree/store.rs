//! Access to the records of a znode and of its children.

use crate::entry::overlay::EntryOverlay;
use crate::entry::record_value::RecordSummary;
use crate::tree::records::{ChildrenRecord, ZnodeRecord};
use crate::tree::{amounts_of, layout, permanent};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::ids::Revision;
use oarlock_types::tree::{TreeRejection, path};

/// The znode at a path, which need not be valid.
pub(crate) fn znode(view: &dyn View, path: &[u8]) -> Option<ZnodeRecord> {
    match view.get(&layout::znode(path)) {
        Some(record) => Some(ZnodeRecord::decode(&record)),
        None => permanent::znode(path),
    }
}

/// Like [`znode`], but large data may be omitted.
pub(crate) fn head(view: &dyn View, path: &[u8]) -> Option<ZnodeRecord> {
    match view.head(&layout::znode(path)) {
        Some(head) => Some(ZnodeRecord::of_head(&head)),
        None => permanent::znode(path),
    }
}

/// The znode that a request names. Rejected if the path is invalid or there is no such znode.
pub(crate) fn existing(view: &dyn View, path: &Bytes) -> Result<ZnodeRecord, TreeRejection> {
    path::validate(path)?;
    znode(view, path).ok_or_else(|| TreeRejection::NoNode { path: path.clone() })
}

/// Like [`existing`], but large data may be omitted.
pub(crate) fn existing_head(view: &dyn View, path: &Bytes) -> Result<ZnodeRecord, TreeRejection> {
    path::validate(path)?;
    head(view, path).ok_or_else(|| TreeRejection::NoNode { path: path.clone() })
}

/// Replaces or removes the record of a znode.
pub(crate) fn replace(overlay: &mut EntryOverlay, path: &[u8], new: Option<&ZnodeRecord>) {
    replace_encoded(overlay, path, new.map(ZnodeRecord::encode));
}

/// Like [`replace`], for a record that is encoded already.
pub(crate) fn replace_encoded(overlay: &mut EntryOverlay, path: &[u8], new: Option<Bytes>) {
    let full = layout::znode(path);
    let summary = |head| RecordSummary::new(&full, &head, amounts_of(path, &ZnodeRecord::of_head(&head)));
    let old = overlay.head(&full).map(summary);
    overlay.replace_data(full, old, new);
}

/// The counts of an existing znode's children.
pub(crate) fn counts(view: &dyn View, path: &[u8]) -> ChildrenRecord {
    match view.get(&layout::counts(path)) {
        Some(record) => ChildrenRecord::decode(&record),
        None => permanent::counts(path),
    }
}

/// Returns true if the names of a znode's children are still the initial ones, and not stored.
pub(crate) fn is_untouched(view: &dyn View, path: &[u8]) -> bool {
    !permanent::children(path).is_empty() && view.get(&layout::counts(path)).is_none()
}

/// Stores the counts of a znode's children. From then on, the names of its permanent children must be stored, too.
pub(crate) fn put_counts(overlay: &mut EntryOverlay, path: &[u8], counts: ChildrenRecord) {
    if is_untouched(overlay, path) {
        for permanent in permanent::children(path) {
            overlay.put(layout::child(path, permanent), Bytes::new());
        }
    }
    overlay.put(layout::counts(path), counts.encode());
}

/// Adds a new name to a parent in the revision `zxid`.
pub(crate) fn add_child(overlay: &mut EntryOverlay, parent: &[u8], name: &[u8], zxid: Revision) {
    let mut counts = counts(overlay, parent);
    counts.creates += 1;
    counts.children += 1;
    counts.pzxid = zxid;
    put_counts(overlay, parent, counts);
    overlay.replace(layout::child(parent, name), None, Some(Bytes::new()));
}

/// Removes an existing name from a parent in the revision `zxid`.
pub(crate) fn remove_child(overlay: &mut EntryOverlay, parent: &[u8], name: &[u8], zxid: Revision) {
    let mut counts = counts(overlay, parent);
    counts.children -= 1;
    counts.pzxid = zxid;
    overlay.put(layout::counts(parent), counts.encode());
    overlay.replace(layout::child(parent, name), Some(Bytes::new()), None);
}
