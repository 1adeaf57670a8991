//! Execution of operations on znodes. The checks are in ZooKeeper's order, so that a request with several faults gets
//! the same error.
//!
//! A rejected operation may leave changes of earlier operations of a multi behind: the caller undoes the whole
//! proposal.

use crate::entry::overlay::EntryOverlay;
use crate::tree::records::{ZnodeRecord, shown_version};
use crate::tree::{create, events, layout, permanent, restore, store};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::event::{Cause, EventKind, Keyspace};
use oarlock_types::ids::Revision;
use oarlock_types::level::Gate;
use oarlock_types::limits::{ACL_BYTES_MAX, TXN_OPS_MAX, VALUE_BYTES_MAX};
use oarlock_types::tree::op::ANY_VERSION;
use oarlock_types::tree::{BadTreeRequest, TreeOp, TreeRejection, TreeReply, ZnodeKind, path};

/// Executes one operation in the open transaction.
pub(crate) fn execute(overlay: &mut EntryOverlay, op: &TreeOp) -> Result<TreeReply, TreeRejection> {
    match op {
        TreeOp::Create(create) => create::create(overlay, create),
        TreeOp::Delete { path, version } => {
            let znode = removable(overlay, path)?;
            delete(overlay, path, &znode, *version)
        }
        TreeOp::SetData { path, data, is_null, version } => {
            let znode = store::existing_head(overlay, path)?;
            check_length(path, data, VALUE_BYTES_MAX, BadTreeRequest::DataTooLong)?;
            set_data(overlay, path, znode, (!is_null).then_some(data), *version)
        }
        TreeOp::SetAcl { path, acl, version } => {
            path::validate(path)?;
            check_acl(path, acl)?;
            let znode = store::existing(overlay, path)?;
            set_acl(overlay, path, znode, acl, *version)
        }
        TreeOp::Check { path, version } => check(path, &store::existing_head(overlay, path)?, *version),
        TreeOp::Multi(ops) if ops.len() > TXN_OPS_MAX => {
            Err(TreeRejection::BadArguments { path: Bytes::new(), reason: BadTreeRequest::TooManyOperations })
        }
        TreeOp::Multi(ops) => multi(ops, |op| execute(overlay, op)),
        TreeOp::DeleteIdle { path, cversion, mzxid } => delete_idle(overlay, path, *cversion, *mzxid),
        TreeOp::Restore(request) => restore::restore(overlay, request).map(|()| TreeReply::Checked),
    }
}

/// Removes an ephemeral znode at the end of its owner session, under the caller's transaction.
pub(crate) fn remove_ephemeral(overlay: &mut EntryOverlay, path: &[u8]) {
    if let Some(znode) = store::head(overlay, path) {
        remove(overlay, &Bytes::copy_from_slice(path), &znode);
    }
}

/// The fencing token of a znode: the revision that created it. `None` if it does not exist.
pub(crate) fn token(view: &dyn View, path: &[u8]) -> Option<Revision> {
    store::head(view, path).map(|znode| znode.czxid)
}

pub(super) fn delete(
    overlay: &mut EntryOverlay,
    path: &Bytes,
    znode: &ZnodeRecord,
    version: i32,
) -> Result<TreeReply, TreeRejection> {
    check_version(path, version, shown_version(znode.data_changes))?;
    check_no_children(overlay, path)?;
    remove(overlay, path, znode);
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

/// Replaces the data of a znode; `None` is null.
pub(super) fn set_data(
    overlay: &mut EntryOverlay,
    path: &Bytes,
    mut znode: ZnodeRecord,
    data: Option<&Bytes>,
    version: i32,
) -> Result<TreeReply, TreeRejection> {
    check_version(path, version, shown_version(znode.data_changes))?;
    count(overlay, path, &znode, -1);
    let before = znode.clone();
    znode.changed = overlay.change();
    znode.mtime_ms = overlay.wall_ms();
    znode.mtime_log_ms = overlay.log_ms();
    znode.data_changes += 1;
    znode.data = data.cloned().unwrap_or_default();
    znode.omitted_bytes = 0;
    znode.is_null = data.is_none();
    count(overlay, path, &znode, 1);
    let encoded = znode.encode();
    let kind = events::put(&znode, &encoded);
    store::replace_encoded(overlay, path, Some(encoded));

    let counts = store::counts(overlay, path);
    events::record(overlay, znode.changed, path, kind, &before, counts.creates);
    Ok(TreeReply::DataSet(znode.stat(&counts)))
}

pub(super) fn set_acl(
    overlay: &mut EntryOverlay,
    path: &Bytes,
    mut znode: ZnodeRecord,
    acl: &Bytes,
    version: i32,
) -> Result<TreeReply, TreeRejection> {
    check_version(path, version, shown_version(znode.acl_changes))?;
    let counts = store::counts(overlay, path);
    if overlay.counters.level.allows(Gate::ZnodeRestore) {
        let at = overlay.change();
        events::record(overlay, at, path, EventKind::Acl, &znode, counts.creates);
    } else {
        overlay.change_silently();
    }

    znode.acl_changes += 1;
    znode.acl = acl.clone();
    store::replace(overlay, path, Some(&znode));
    Ok(TreeReply::AclSet(znode.stat(&counts)))
}

pub(super) fn check(path: &Bytes, znode: &ZnodeRecord, version: i32) -> Result<TreeReply, TreeRejection> {
    check_version(path, version, shown_version(znode.data_changes))?;
    Ok(TreeReply::Checked)
}

/// Executes the operations of a multi with `execute`, up to the first one that is rejected.
pub(super) fn multi(
    ops: &[TreeOp],
    mut execute: impl FnMut(&TreeOp) -> Result<TreeReply, TreeRejection>,
) -> Result<TreeReply, TreeRejection> {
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
            | TreeOp::DeleteIdle { .. }
            | TreeOp::Restore(_) => execute(op),
        };
        let fail = |error| TreeRejection::Multi {
            index: index as u32, // no log entry holds more
            count: ops.len() as u32,
            error: Box::new(error),
        };
        replies.push(result.map_err(fail)?);
    }
    Ok(TreeReply::Multi(replies))
}

/// Adds a znode to the totals if `sign` is 1, and subtracts it if `sign` is -1. Znodes from before the totals were never
/// added, so a total stops at zero.
pub(super) fn count(overlay: &mut EntryOverlay, path: &[u8], znode: &ZnodeRecord, sign: i64) {
    if !overlay.counters.level.allows(Gate::ZooKeeper) || permanent::is(path) {
        return;
    }
    let totals = &mut overlay.counters.tree;
    totals.znodes = totals.znodes.saturating_add_signed(sign);
    totals.bytes = totals.bytes.saturating_add_signed(sign * (path.len() + znode.data_bytes()) as i64);
    if let ZnodeKind::Ephemeral(_) = znode.kind {
        totals.ephemerals = totals.ephemerals.saturating_add_signed(sign);
    }
}

fn remove(overlay: &mut EntryOverlay, path: &Bytes, znode: &ZnodeRecord) {
    let Some((parent, name)) = path::split(path) else {
        return; // the root is permanent
    };
    let at = overlay.change();
    let is_ephemeral = matches!(znode.kind, ZnodeKind::Ephemeral(_));
    let creates = if is_ephemeral { 0 } else { store::counts(overlay, path).creates };
    events::record(overlay, at, path, EventKind::Delete, znode, creates);

    store::replace(overlay, path, None);
    overlay.delete(layout::counts(path));
    overlay.detach(znode.owner(), Keyspace::Tree, path);
    if znode.may_idle() {
        overlay.delete(layout::idle(path));
    }
    count(overlay, path, znode, -1);

    store::remove_child(overlay, parent, name, at.0);
    let parent_acl = store::head(overlay, parent).map(|above| above.acl).unwrap_or_default();
    events::record_children(overlay, parent, &parent_acl);
}

fn removable(view: &dyn View, path: &Bytes) -> Result<ZnodeRecord, TreeRejection> {
    path::validate(path)?;
    if permanent::is(path) {
        let reason = BadTreeRequest::Permanent;
        return Err(TreeRejection::BadArguments { path: path.clone(), reason });
    }
    store::existing_head(view, path)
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
