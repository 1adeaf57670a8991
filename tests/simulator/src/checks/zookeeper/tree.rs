//! The znodes at every revision, built from the events of the committed log. The model counts versions by itself.

use bytes::Bytes;
use oarlock_node::core::request::ZnodeChange;
use oarlock_types::event::{Event, EventKind, Keyspace};
use oarlock_types::tree::{ZnodeStat, path};
use std::collections::{BTreeMap, BTreeSet};

/// A znode, or the parts of one that a client has read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModelZnode {
    /// The stat, without its times.
    pub stat: ZnodeStat,
    /// The data.
    pub data: Bytes,
    /// Names of the children.
    pub children: BTreeSet<Bytes>,
}

/// A change of a znode.
#[derive(Clone, Debug)]
pub struct ZnodeVersion {
    /// Revision of the change.
    pub revision: u64,
    /// Kind of the change.
    pub change: ZnodeChange,
    /// The znode after the change; `None` if it was deleted.
    pub znode: Option<ModelZnode>,
}

/// History of the znodes below the root.
#[derive(Debug, Default)]
pub struct TreeHistory {
    versions: BTreeMap<Bytes, Vec<ZnodeVersion>>,
    /// Number of events that were read.
    events: usize,
    /// Revision of the last event.
    pub latest: u64,
}

impl TreeHistory {
    /// Reads those events of the log that are new since the last call.
    pub fn follow(&mut self, events: &[Event]) {
        for event in &events[self.events..] {
            self.latest = event.revision.get();
            if event.keyspace == Keyspace::Tree && event.key != path::ROOT {
                self.apply(event);
            }
        }
        self.events = events.len();
    }

    fn apply(&mut self, event: &Event) {
        let before = self.at(&event.key, self.latest).cloned();
        let (change, znode) = match (&event.kind, before) {
            (EventKind::Put { value, owner, .. }, before) => {
                let change = if before.is_some() { ZnodeChange::DataChanged } else { ZnodeChange::Created };
                let mut znode = before.unwrap_or_default();
                if change == ZnodeChange::Created {
                    znode.stat.czxid = event.revision;
                    znode.stat.pzxid = event.revision;
                    znode.stat.ephemeral_owner = *owner;
                } else {
                    znode.stat.version += 1;
                }
                znode.stat.mzxid = event.revision;
                znode.stat.data_length = value.len() as u32;
                znode.data = value.clone();
                (change, Some(znode))
            }
            (EventKind::Delete, _) => (ZnodeChange::Deleted, None),
            // The change of a parent follows from that of its child.
            (EventKind::Children | EventKind::Acl | EventKind::Lock(_) | EventKind::Pool(_), _) => return,
        };
        self.push(event.key.clone(), change, znode);
        let Some((parent, name)) = path::split(&event.key) else { return };
        let Some(mut above) = self.at(parent, self.latest).cloned() else { return };
        match change {
            ZnodeChange::Created => above.children.insert(event.key.slice_ref(name)),
            ZnodeChange::Deleted => above.children.remove(name),
            ZnodeChange::DataChanged | ZnodeChange::ChildrenChanged => return,
        };
        above.stat.cversion += 1;
        above.stat.pzxid = event.revision;
        above.stat.num_children = above.children.len() as u32;
        self.push(Bytes::copy_from_slice(parent), ZnodeChange::ChildrenChanged, Some(above));
    }

    fn push(&mut self, path: Bytes, change: ZnodeChange, znode: Option<ModelZnode>) {
        self.versions.entry(path).or_default().push(ZnodeVersion { revision: self.latest, change, znode });
    }

    /// Splits the changes of a znode into those up to a revision, and the later ones.
    fn split(&self, path: &[u8], revision: u64) -> (&[ZnodeVersion], &[ZnodeVersion]) {
        let versions = self.versions.get(path).map_or(&[][..], Vec::as_slice);
        versions.split_at(versions.partition_point(|version| version.revision <= revision))
    }

    /// Returns a znode as it was at a revision.
    pub fn at(&self, path: &[u8], revision: u64) -> Option<&ModelZnode> {
        self.split(path, revision).0.last()?.znode.as_ref()
    }

    /// Returns the changes of a znode after the revision `after`, up to and including `through`.
    pub fn changes(&self, path: &[u8], after: u64, through: u64) -> impl Iterator<Item = &ZnodeVersion> {
        self.split(path, after).1.iter().take_while(move |version| version.revision <= through)
    }

    /// Returns the paths that were ever used at or below `top`.
    pub fn subtree(&self, top: &[u8]) -> impl Iterator<Item = &Bytes> {
        self.versions.keys().filter(move |path| path::is_within(path, top))
    }
}
