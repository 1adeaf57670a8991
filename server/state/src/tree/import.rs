//! Builds a state from the znodes of a ZooKeeper ensemble, with their versions, counters, times and zxids.

use crate::cluster::imported::ImportedState;
use crate::entry::counters::Counters;
use crate::keys;
use crate::tree::records::{ChildrenRecord, ZnodeRecord};
use crate::tree::{layout, permanent};
use crate::view::Mutation;
use bytes::Bytes;
use oarlock_types::ids::Revision;
use oarlock_types::level::Gate;
use oarlock_types::tree::{ZnodeKind, path};

/// A znode as ZooKeeper has stored it.
#[derive(Clone, Debug)]
pub struct ImportedZnode {
    /// Data; `None` for null.
    pub data: Option<Bytes>,
    /// Access list, in jute.
    pub acl: Bytes,
    /// The kind, which must not be ephemeral.
    pub kind: ZnodeKind,
    /// Zxid of the creation.
    pub czxid: Revision,
    /// Zxid of the last change of the data.
    pub mzxid: Revision,
    /// Zxid that last added or removed a child.
    pub pzxid: Revision,
    /// Time of the creation, in milliseconds since 1970.
    pub ctime_ms: u64,
    /// Time of the last change of the data, in milliseconds since 1970.
    pub mtime_ms: u64,
    /// Changes of the data.
    pub data_changes: u64,
    /// Changes of the access list.
    pub acl_changes: u64,
    /// Number of children ever created, which is also the next sequence number.
    pub creates: u64,
    /// Number of present children. For the root, this includes `/zookeeper`.
    pub children: u64,
}

/// Builder of a state that has only znodes. The caller writes all mutations into an empty store, and then runs
/// [`Machine::check`](crate::Machine::check), which finds orphans and wrong numbers of children.
#[derive(Debug)]
pub struct TreeImport {
    counters: Counters,
}

impl TreeImport {
    /// Begins a state without history. `revision` must not be below any zxid, and times to live go on from `time_ms`.
    pub fn new(revision: Revision, time_ms: u64) -> Self {
        let level = Gate::AnchoredRecovery.level();
        let counters = Counters { revision, compacted: revision, log_ms: time_ms, level, ..Counters::FRESH };
        Self { counters }
    }

    /// Appends the records of a znode to `out`. Each path must come once, and the root must be among them.
    ///
    /// # Panics
    /// If the znode is ephemeral, or is `/zookeeper` or one of its descendants.
    pub fn add(&mut self, path: &[u8], znode: ImportedZnode, out: &mut Vec<Mutation>) {
        assert!(!matches!(znode.kind, ZnodeKind::Ephemeral(_)), "sessions are not imported");
        assert!(!path::is_within(path, b"/zookeeper"), "the built-in znodes are not imported");
        let counts = ChildrenRecord { creates: znode.creates, children: znode.children, pzxid: znode.pzxid };
        let record = ZnodeRecord {
            czxid: znode.czxid,
            changed: (znode.mzxid, 0),
            ctime_ms: znode.ctime_ms,
            mtime_ms: znode.mtime_ms,
            mtime_log_ms: znode.mtime_ms,
            data_changes: znode.data_changes,
            acl_changes: znode.acl_changes,
            kind: znode.kind,
            acl: znode.acl,
            is_null: znode.data.is_none(),
            data: znode.data.unwrap_or_default(),
        };
        self.put(layout::znode(path), record.encode(), out);
        if record.may_idle() {
            self.put(layout::idle(path), Bytes::new(), out);
        }
        if counts.creates > 0 || counts.children > 0 || counts.pzxid > record.czxid {
            self.put(layout::counts(path), counts.encode(), out);
        }
        // Once a znode's counts are stored, the names of its permanent children must be, too.
        for name in permanent::children(path) {
            self.put(layout::child(path, name), Bytes::new(), out);
        }
        if let Some((parent, name)) = path::split(path) {
            self.put(layout::child(parent, name), Bytes::new(), out);
            self.counters.tree.znodes += 1;
            self.counters.tree.bytes += (path.len() + record.data.len()) as u64;
        }
    }

    /// Ends the import.
    pub fn finish(self) -> ImportedState {
        ImportedState(self.counters)
    }

    fn put(&mut self, key: Bytes, value: Bytes, out: &mut Vec<Mutation>) {
        if keys::in_digest(&key) {
            self.counters.sum.add(&key, &value);
        }
        out.push(Mutation::new(key, Some(value)));
    }
}
