//! Builds a state from the znodes of a ZooKeeper ensemble, with their versions, counters, times and zxids, and reads
//! them in the same form for the way back.

use crate::cluster::imported::ImportedState;
use crate::entry::counters::Counters;
use crate::keys::{self, Space};
use crate::tree::records::{ChildrenRecord, ZnodeRecord};
use crate::tree::{layout, permanent, quota_amounts, store};
use crate::view::{Mutation, View};
use bytes::Bytes;
use oarlock_types::ids::Revision;
use oarlock_types::level::Gate;
use oarlock_types::quota::QuotaAmounts;
use oarlock_types::tree::{ZnodeKind, path};
use std::ops::ControlFlow;

/// A znode as ZooKeeper has stored it.
#[derive(Clone, Debug)]
pub struct ImportedZnode {
    /// Data; `None` for null.
    pub data: Option<Bytes>,
    /// Access list, in jute.
    pub acl: Bytes,
    /// The kind. An ephemeral znode cannot be imported.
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

impl ImportedZnode {
    /// Visits all znodes of a state, each parent before its children, until `visit` fails. This includes the ephemeral
    /// and the built-in ones, whose access list may be empty.
    pub fn visit_all<E>(
        view: &dyn View,
        mut visit: impl FnMut(&[u8], Self) -> Result<(), E>,
    ) -> Result<(), E> {
        for path in permanent::paths() {
            let record = store::znode(view, path).expect("a permanent znode always exists");
            visit(path, Self::of_records(record, store::counts(view, path)))?;
        }

        let mut result = Ok(());
        view.scan(&Space::Tree.start(), &Space::Tree.end(), false, &mut |key, record| {
            let path = &key[1..];
            if !permanent::is(path) {
                result =
                    visit(path, Self::of_records(ZnodeRecord::decode(record), store::counts(view, path)));
            }
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        result
    }

    /// The amounts that the znode takes of a quota.
    pub fn quota_amounts(self, path: &[u8]) -> QuotaAmounts {
        quota_amounts(path, &self.into_record().encode())
    }

    fn of_records(record: ZnodeRecord, counts: ChildrenRecord) -> Self {
        Self {
            data: if record.is_null { None } else { Some(record.data) },
            acl: record.acl,
            kind: record.kind,
            czxid: record.czxid,
            mzxid: record.changed.0,
            pzxid: counts.pzxid.max(record.czxid),
            ctime_ms: record.ctime_ms,
            mtime_ms: record.mtime_ms,
            data_changes: record.data_changes,
            acl_changes: record.acl_changes,
            creates: counts.creates,
            children: counts.children,
        }
    }

    fn into_record(self) -> ZnodeRecord {
        ZnodeRecord {
            czxid: self.czxid,
            changed: (self.mzxid, 0),
            ctime_ms: self.ctime_ms,
            mtime_ms: self.mtime_ms,
            mtime_log_ms: self.mtime_ms,
            data_changes: self.data_changes,
            acl_changes: self.acl_changes,
            kind: self.kind,
            acl: self.acl,
            is_null: self.data.is_none(),
            data: self.data.unwrap_or_default(),
            omitted_bytes: 0,
        }
    }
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
        let record = znode.into_record();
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

    /// Appends the record that gives `/zookeeper` or `/zookeeper/quota` an access list. Each path may come once.
    ///
    /// # Panics
    /// If the path is another one.
    pub fn add_built_in_acl(&mut self, path: &[u8], acl: Bytes, acl_changes: u64, out: &mut Vec<Mutation>) {
        assert!(path != path::ROOT && path != permanent::CONFIG, "the znode has rules of its own");
        let initial = permanent::znode(path).expect("the znode is built in");
        self.put(layout::znode(path), ZnodeRecord { acl, acl_changes, ..initial }.encode(), out);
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
