//! Execution of operations on znodes. The checks are in ZooKeeper's order, so that a request with several faults gets
//! the same error.
//!
//! A rejected operation may leave changes of earlier operations of a multi behind: the caller undoes the whole
//! proposal.

use crate::entry::overlay::EntryOverlay;
use crate::tree::records::{ZnodeRecord, shown_version};
use crate::tree::{create, layout, permanent, store};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::event::{Cause, EventKind, Keyspace};
use oarlock_types::ids::Revision;
use oarlock_types::limits::{ACL_BYTES_MAX, TXN_OPS_MAX, VALUE_BYTES_MAX};
use oarlock_types::tree::op::ANY_VERSION;
use oarlock_types::tree::{BadTreeRequest, TreeOp, TreeRejection, TreeReply, path};

/// Executes one operation in the open transaction.
pub(crate) fn execute(overlay: &mut EntryOverlay, op: &TreeOp) -> Result<TreeReply, TreeRejection> {
    match op {
        TreeOp::Create(create) => create::create(overlay, create),
        TreeOp::Delete { path, version } => delete(overlay, path, *version),
        TreeOp::SetData { path, data, version } => set_data(overlay, path, data, *version),
        TreeOp::SetAcl { path, acl, version } => set_acl(overlay, path, acl, *version),
        TreeOp::Check { path, version } => check(overlay, path, *version),
        TreeOp::Multi(ops) => multi(overlay, ops),
        TreeOp::DeleteIdle { path, cversion, mzxid } => delete_idle(overlay, path, *cversion, *mzxid),
    }
}

/// Removes an ephemeral znode at the end of its owner session, under the caller's transaction.
pub(crate) fn remove_ephemeral(overlay: &mut EntryOverlay, path: &[u8]) {
    if let Some(znode) = store::znode(overlay, path) {
        remove(overlay, &Bytes::copy_from_slice(path), &znode);
    }
}

/// The fencing token of a znode: the revision that created it. `None` if it does not exist.
pub(crate) fn token(view: &dyn View, path: &[u8]) -> Option<Revision> {
    store::znode(view, path).map(|znode| znode.czxid)
}

fn delete(overlay: &mut EntryOverlay, path: &Bytes, version: i32) -> Result<TreeReply, TreeRejection> {
    let znode = removable(overlay, path)?;
    check_version(path, version, shown_version(znode.data_changes))?;
    check_no_children(overlay, path)?;
    remove(overlay, path, &znode);
    Ok(TreeReply::Deleted)
}

fn delete_idle(
    overlay: &mut EntryOverlay,
    path: &Bytes,
    cversion: i32,
    mzxid: Revision,
) -> Result<TreeReply, TreeRejection> {
    let znode = removable(overlay, path)?;
    check_no_children(overlay, path)?;
    let counts = store::counts(overlay, path);
    let unchanged = counts.cversion() == cversion && znode.changed.0 == mzxid;
    if !unchanged || !znode.is_idle(&counts, overlay.log_ms()) {
        return Err(TreeRejection::NotIdle { path: path.clone() });
    }
    overlay.set_cause(Cause::TimedOut);
    remove(overlay, path, &znode);
    overlay.set_cause(Cause::Request);
    Ok(TreeReply::Deleted)
}

fn set_data(
    overlay: &mut EntryOverlay,
    path: &Bytes,
    data: &Bytes,
    version: i32,
) -> Result<TreeReply, TreeRejection> {
    let mut znode = store::existing(overlay, path)?;
    check_length(path, data, VALUE_BYTES_MAX, BadTreeRequest::DataTooLong)?;
    check_version(path, version, shown_version(znode.data_changes))?;
    let previous = znode.changed;
    znode.changed = overlay.change();
    znode.mtime_ms = overlay.wall_ms();
    znode.mtime_log_ms = overlay.log_ms();
    znode.data_changes += 1;
    znode.data = data.clone();
    overlay.put(layout::znode(path), znode.encode());
    // The initial state of a permanent znode has no event.
    record_put(overlay, path, &znode, (previous.0 != Revision(0)).then_some(previous));
    Ok(TreeReply::DataSet(znode.stat(&store::counts(overlay, path))))
}

fn set_acl(
    overlay: &mut EntryOverlay,
    path: &Bytes,
    acl: &Bytes,
    version: i32,
) -> Result<TreeReply, TreeRejection> {
    path::validate(path)?;
    check_acl(path, acl)?;
    let mut znode = store::existing(overlay, path)?;
    check_version(path, version, shown_version(znode.acl_changes))?;
    znode.acl_changes += 1;
    znode.acl = acl.clone();
    overlay.change_silently();
    overlay.put(layout::znode(path), znode.encode());
    Ok(TreeReply::AclSet(znode.stat(&store::counts(overlay, path))))
}

fn check(overlay: &EntryOverlay, path: &Bytes, version: i32) -> Result<TreeReply, TreeRejection> {
    let znode = store::existing(overlay, path)?;
    check_version(path, version, shown_version(znode.data_changes))?;
    Ok(TreeReply::Checked)
}

fn multi(overlay: &mut EntryOverlay, ops: &[TreeOp]) -> Result<TreeReply, TreeRejection> {
    if ops.len() > TXN_OPS_MAX {
        let reason = BadTreeRequest::TooManyOperations;
        return Err(TreeRejection::BadArguments { path: Bytes::new(), reason });
    }
    let mut replies = Vec::with_capacity(ops.len());
    for (index, op) in ops.iter().enumerate() {
        let result = match op {
            TreeOp::Multi(_) => {
                let reason = BadTreeRequest::NestedMulti;
                Err(TreeRejection::BadArguments { path: Bytes::new(), reason })
            }
            TreeOp::Create(_)
            | TreeOp::Delete { .. }
            | TreeOp::SetData { .. }
            | TreeOp::SetAcl { .. }
            | TreeOp::Check { .. }
            | TreeOp::DeleteIdle { .. } => execute(overlay, op),
        };
        let fail = |error| TreeRejection::Multi {
            index: index as u32, // TXN_OPS_MAX fits
            count: ops.len() as u32,
            error: Box::new(error),
        };
        replies.push(result.map_err(fail)?);
    }
    Ok(TreeReply::Multi(replies))
}

/// Makes the event of a znode's new data.
pub(super) fn record_put(
    overlay: &mut EntryOverlay,
    path: &Bytes,
    znode: &ZnodeRecord,
    previous: Option<(Revision, u32)>,
) {
    let kind = EventKind::Put {
        value: Bytes::copy_from_slice(&znode.data),
        create_revision: znode.czxid,
        version: znode.data_changes + 1,
        owner: znode.owner(),
    };
    overlay.record(znode.changed, Keyspace::Tree, Bytes::copy_from_slice(path), kind, previous);
}

/// Makes the event of a change of a znode's children.
pub(super) fn record_children(overlay: &mut EntryOverlay, path: &[u8]) {
    let at = overlay.change();
    let path = Bytes::copy_from_slice(path);
    overlay.record(at, Keyspace::Tree, path, EventKind::Children, None);
}

fn remove(overlay: &mut EntryOverlay, path: &Bytes, znode: &ZnodeRecord) {
    let Some((parent, name)) = path::split(path) else {
        return; // the root is permanent
    };
    let at = overlay.change();
    overlay.delete(layout::znode(path));
    overlay.delete(layout::counts(path));
    overlay.detach(znode.owner(), Keyspace::Tree, path);
    if znode.may_idle() {
        overlay.delete(layout::idle(path));
    }
    overlay.record(at, Keyspace::Tree, Bytes::copy_from_slice(path), EventKind::Delete, Some(znode.changed));
    store::remove_child(overlay, parent, name, at.0);
    record_children(overlay, parent);
}

fn removable(view: &dyn View, path: &Bytes) -> Result<ZnodeRecord, TreeRejection> {
    path::validate(path)?;
    if permanent::is(path) {
        let reason = BadTreeRequest::Permanent;
        return Err(TreeRejection::BadArguments { path: path.clone(), reason });
    }
    store::existing(view, path)
}

fn check_no_children(view: &dyn View, path: &Bytes) -> Result<(), TreeRejection> {
    match store::counts(view, path).children {
        0 => Ok(()),
        _ => Err(TreeRejection::NotEmpty { path: path.clone() }),
    }
}

fn check_version(path: &Bytes, expected: i32, actual: i32) -> Result<(), TreeRejection> {
    if expected == ANY_VERSION || expected == actual {
        return Ok(());
    }
    Err(TreeRejection::BadVersion { path: path.clone(), expected, actual })
}

/// Rejects an access list that is missing or too long.
pub(super) fn check_acl(path: &Bytes, acl: &Bytes) -> Result<(), TreeRejection> {
    if acl.is_empty() {
        return Err(TreeRejection::InvalidAcl { path: path.clone() });
    }
    check_length(path, acl, ACL_BYTES_MAX, BadTreeRequest::AclTooLong)
}

/// Rejects a byte string above its limit.
pub(super) fn check_length(
    path: &Bytes,
    bytes: &Bytes,
    limit: usize,
    reason: BadTreeRequest,
) -> Result<(), TreeRejection> {
    if bytes.len() <= limit {
        return Ok(());
    }
    Err(TreeRejection::BadArguments { path: path.clone(), reason })
}
