//! The znodes that every tree has from the start, like ZooKeeper's: they have no record until something changes them,
//! and cannot be removed.

use crate::tree::records::{ChildrenRecord, ZnodeRecord};
use bytes::Bytes;
use oarlock_types::ids::Revision;
use oarlock_types::tree::ZnodeKind;

/// Path of the znode in which ZooKeeper lists its servers. It stays empty, or clients would replace their addresses.
pub(crate) const CONFIG: &[u8] = b"/zookeeper/config";

/// Paths of the permanent znodes, each with the names of its permanent children, in byte order.
const PERMANENT: [(&[u8], &[&[u8]]); 4] = [
    (b"/", &[b"zookeeper"]),
    (b"/zookeeper", &[b"config", b"quota"]),
    (CONFIG, &[]),
    (b"/zookeeper/quota", &[]),
];

/// The paths of all permanent znodes.
pub(crate) fn paths() -> impl Iterator<Item = &'static [u8]> {
    PERMANENT.iter().map(|(path, _)| *path)
}

/// Returns true if the znode is permanent.
pub(crate) fn is(path: &[u8]) -> bool {
    paths().any(|permanent| permanent == path)
}

/// The permanent children of a znode.
pub(crate) fn children(path: &[u8]) -> &'static [&'static [u8]] {
    PERMANENT.iter().find(|(permanent, _)| *permanent == path).map_or(&[], |(_, names)| *names)
}

/// A permanent znode before its first change.
pub(crate) fn znode(path: &[u8]) -> Option<ZnodeRecord> {
    is(path).then(|| ZnodeRecord {
        czxid: Revision(0),
        changed: (Revision(0), 0),
        ctime_ms: 0,
        mtime_ms: 0,
        mtime_log_ms: 0,
        data_changes: 0,
        acl_changes: 0,
        kind: ZnodeKind::Persistent,
        acl: Bytes::new(),
        data: Bytes::new(),
        omitted_bytes: 0,
        is_null: false,
    })
}

/// The counts of a znode's children before the first one is added or removed.
pub(crate) fn counts(path: &[u8]) -> ChildrenRecord {
    ChildrenRecord { creates: 0, children: children(path).len() as u64, pzxid: Revision(0) }
}
