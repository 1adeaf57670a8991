//! Reads of ZooKeeper's clients, which the access lists limit. An invalid path is a znode that does not exist.

use crate::read_cost::record_cost;
use crate::tree::records::ZnodeRecord;
use crate::tree::{layout, permanent, read, store};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::level::ReleaseLevel;
use oarlock_types::tree::acl::{self, AclEntry, AclPrivilege, Identities};
use oarlock_types::tree::{TreeRejection, TreeReply, ZnodeStat};
use std::ops::ControlFlow;

/// The tree as one client sees it.
#[derive(Clone, Copy)]
pub struct ClientTree<'a> {
    view: &'a dyn View,
    level: ReleaseLevel,
    identities: &'a Identities,
}

impl<'a> ClientTree<'a> {
    /// The tree in `view`, for a client with these identities.
    pub fn new(view: &'a dyn View, level: ReleaseLevel, identities: &'a Identities) -> Self {
        Self { view, level, identities }
    }

    /// Returns the stat of a znode whatever its access list says, to decide whether a watch has missed a change.
    pub fn unchecked_stat(self, path: &[u8]) -> Option<ZnodeStat> {
        store::head(self.view, path).map(|znode| self.stat_of(path, &znode))
    }

    /// Reads the stat of a znode.
    pub fn stat(self, path: &Bytes) -> Result<ZnodeStat, TreeRejection> {
        Ok(self.stat_of(path, &self.permitted_head(path, acl::READ)?))
    }

    /// Reads the stat of a znode for `exists`, which a privilege may permit without the right to read.
    pub fn exists(self, path: &Bytes) -> Result<ZnodeStat, TreeRejection> {
        self.stat(path).or_else(|rejection| match rejection {
            TreeRejection::NoAuth { .. } if self.identities.has(AclPrivilege::Exists, self.level) => {
                self.unchecked_stat(path).ok_or(rejection)
            }
            other => Err(other),
        })
    }

    /// Reads the data of a znode.
    pub fn data(self, path: &Bytes) -> Result<TreeReply, TreeRejection> {
        let znode = self.permitted(path, acl::READ)?;
        let stat = self.stat_of(path, &znode);
        Ok(TreeReply::Data { data: znode.data, is_null: znode.is_null, stat })
    }

    /// Reads the access list of a znode. Only a client that may change the list sees the hashes of passwords.
    pub fn acl(self, path: &Bytes) -> Result<TreeReply, TreeRejection> {
        let znode = self.permitted_head(path, acl::READ | acl::ADMIN)?;
        let mut entries = acl::entries(&znode.acl);
        if !acl::permits_at(self.level, &znode.acl, acl::ADMIN, self.identities) {
            entries = entries.into_iter().map(AclEntry::without_hash).collect();
        }
        Ok(TreeReply::Acl { acl: acl::encode(&entries), stat: self.stat_of(path, &znode) })
    }

    /// Reads up to `limit` names of children after `after`. Returns them, and true if more follow.
    pub fn children(
        self,
        path: &Bytes,
        after: &[u8],
        limit: usize,
    ) -> Result<(Vec<Bytes>, bool), TreeRejection> {
        if self.stat(path)?.num_children == 0 {
            return Ok((Vec::new(), false));
        }
        Ok(read::children(self.view, path, after, read::NameCollector::new(limit as u64, 0)))
    }

    fn stat_of(self, path: &[u8], znode: &ZnodeRecord) -> ZnodeStat {
        let stat = znode.stat(&store::counts(self.view, path));
        // ZooKeeper shows this version for the access list of its configuration.
        if path == permanent::CONFIG { ZnodeStat { aversion: -1, ..stat } } else { stat }
    }

    /// Returns a znode on which the client has one of the `wanted` permissions.
    pub(super) fn permitted(self, path: &Bytes, wanted: i32) -> Result<ZnodeRecord, TreeRejection> {
        self.check_access(path, store::znode(self.view, path), wanted)
    }

    /// Like [`permitted`](Self::permitted), but large data may be omitted.
    pub(super) fn permitted_head(self, path: &Bytes, wanted: i32) -> Result<ZnodeRecord, TreeRejection> {
        self.check_access(path, store::head(self.view, path), wanted)
    }

    fn check_access(
        self,
        path: &Bytes,
        found: Option<ZnodeRecord>,
        wanted: i32,
    ) -> Result<ZnodeRecord, TreeRejection> {
        let mut znode = found.ok_or_else(|| TreeRejection::NoNode { path: path.clone() })?;
        let is_permitted = if path == permanent::CONFIG {
            znode.acl = Bytes::from_static(acl::READ_ONLY);
            wanted & acl::READ != 0
        } else {
            acl::permits_at(self.level, &znode.acl, wanted, self.identities)
        };
        if is_permitted { Ok(znode) } else { Err(TreeRejection::NoAuth { path: path.clone() }) }
    }
}

/// A count of the descendants of a znode, which may take several steps.
#[derive(Clone, Debug)]
pub struct DescendantCount {
    /// First full key that was not counted yet.
    from: Bytes,
    to: Bytes,
    count: u64,
}

impl DescendantCount {
    /// Begins to count below a path.
    pub fn new(path: &[u8]) -> Self {
        let (from, to) = layout::below(path);
        // Permanent znodes exist whether or not they have a record.
        let count = permanent::paths().filter(|path| (&from..&to).contains(&&layout::znode(path))).count();
        Self { from, to, count: count as u64 }
    }

    /// Reads until `budget`, in records plus KiB, is used up. Returns the count once it is complete.
    pub fn advance(&mut self, view: &dyn View, budget: &mut usize) -> Option<u64> {
        let mut next = None;
        view.scan_heads(&self.from, &self.to, false, &mut |key, head| {
            if *budget == 0 {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            *budget = budget.saturating_sub(record_cost(key.len() + head.bytes.len()));
            self.count += u64::from(!permanent::is(&key[1..]));
            ControlFlow::Continue(())
        });
        let Some(next) = next else { return Some(self.count) };
        self.from = next;
        None
    }
}
