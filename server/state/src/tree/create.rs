//! Creation of znodes.

use crate::entry::overlay::EntryOverlay;
use crate::tree::execute::{check_acl, check_length, count};
use crate::tree::records::{ChildrenRecord, ZnodeRecord};
use crate::tree::{events, layout, store};
use bytes::Bytes;
use oarlock_types::event::Keyspace;
use oarlock_types::ids::SessionId;
use oarlock_types::limits::{TTL_MS_MAX, VALUE_BYTES_MAX};
use oarlock_types::tree::{BadTreeRequest, CreateZnode, TreeRejection, TreeReply, ZnodeKind, path};

/// Adds a znode in the open transaction.
pub(super) fn create(overlay: &mut EntryOverlay, create: &CreateZnode) -> Result<TreeReply, TreeRejection> {
    validate(create)?;
    if let ZnodeKind::Ephemeral(session) = create.kind
        && !overlay.session_exists(session)
    {
        return Err(TreeRejection::SessionExpired { session });
    }
    let parent = create.parent();
    let above = store::head(overlay, &parent).ok_or(TreeRejection::NoNode { path: parent })?;
    create_below(overlay, &above, create)
}

/// Adds a znode below a parent that exists.
pub(super) fn create_below(
    overlay: &mut EntryOverlay,
    above: &ZnodeRecord,
    create: &CreateZnode,
) -> Result<TreeReply, TreeRejection> {
    let path = path_to_create(overlay, above, create)?;
    let (parent, name) =
        path::split(&path).ok_or_else(|| TreeRejection::NodeExists { path: create.path.clone() })?;
    let znode = insert(overlay, create, &path);
    store::add_child(overlay, parent, name, znode.czxid);
    events::record_children(overlay, parent, &above.acl);
    let stat = create.want_stat.then(|| znode.stat(&ChildrenRecord::default()));
    Ok(TreeReply::Created { path, stat })
}

/// Rejects requests that are invalid whatever the state is.
fn validate(create: &CreateZnode) -> Result<(), TreeRejection> {
    let path = &create.path;
    if create.sequential {
        path::validate_prefix(path)?;
    } else {
        path::validate(path)?;
    }
    check_kind(create)?;
    check_length(path, &create.data, VALUE_BYTES_MAX, BadTreeRequest::DataTooLong)?;
    check_acl(path, &create.acl)
}

/// Rejects an impossible time to live, and an ephemeral znode without an owner.
pub(super) fn check_kind(create: &CreateZnode) -> Result<(), TreeRejection> {
    let reason = match create.kind {
        ZnodeKind::Ttl(ttl_ms) if !(1..=TTL_MS_MAX).contains(&ttl_ms) => Some(BadTreeRequest::BadTtl),
        ZnodeKind::Ephemeral(SessionId(0)) => Some(BadTreeRequest::NoOwner),
        ZnodeKind::Persistent | ZnodeKind::Ephemeral(_) | ZnodeKind::Container | ZnodeKind::Ttl(_) => None,
    };
    reason.map_or(Ok(()), |reason| Err(TreeRejection::BadArguments { path: create.path.clone(), reason }))
}

/// The whole path of the new znode, if it may be added.
fn path_to_create(
    overlay: &EntryOverlay,
    above: &ZnodeRecord,
    create: &CreateZnode,
) -> Result<Bytes, TreeRejection> {
    let parent = create.parent();
    let path = if create.sequential {
        numbered(&create.path, store::counts(overlay, &parent).creates)
    } else {
        create.path.clone()
    };
    path::validate(&path)?;
    if store::head(overlay, &path).is_some() {
        return Err(TreeRejection::NodeExists { path });
    }
    match above.kind {
        ZnodeKind::Ephemeral(_) => Err(TreeRejection::NoChildrenForEphemerals { path: parent }),
        ZnodeKind::Persistent | ZnodeKind::Container | ZnodeKind::Ttl(_) => Ok(path),
    }
}

/// Appends the number of a sequential znode, with at least ten digits. ZooKeeper's counter wraps after 31 bits to
/// negative numbers, which breaks the order of names. This counter has 64 bits, and the order holds for the first ten
/// thousand million children.
fn numbered(prefix: &[u8], number: u64) -> Bytes {
    let mut path = prefix.to_vec();
    path.extend_from_slice(format!("{number:010}").as_bytes());
    Bytes::from(path)
}

fn insert(overlay: &mut EntryOverlay, create: &CreateZnode, path: &Bytes) -> ZnodeRecord {
    let at = overlay.change();
    let now_ms = overlay.wall_ms();
    let znode = ZnodeRecord {
        czxid: at.0,
        changed: at,
        ctime_ms: now_ms,
        mtime_ms: now_ms,
        mtime_log_ms: overlay.log_ms(),
        data_changes: 0,
        acl_changes: 0,
        kind: create.kind,
        acl: create.acl.clone(),
        data: create.data.clone(),
        omitted_bytes: 0,
        is_null: create.is_null,
    };
    let encoded = znode.encode();
    let kind = events::put(&znode, &encoded);
    overlay.replace(layout::znode(path), None, Some(encoded));
    overlay.attach(znode.owner(), Keyspace::Tree, path);
    if znode.may_idle() {
        overlay.put(layout::idle(path), Bytes::new());
    }
    count(overlay, path, &znode, 1);
    events::record(overlay, at, path, kind, &znode, 0);
    znode
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_ten_digits_and_grow_beyond() {
        assert_eq!(numbered(b"/a/n-", 7), "/a/n-0000000007");
        assert_eq!(numbered(b"/", 1 << 31), "/2147483648");
        assert_eq!(numbered(b"/", u64::MAX), "/18446744073709551615");
    }
}
