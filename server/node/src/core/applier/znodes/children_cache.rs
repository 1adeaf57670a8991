//! Cache of complete lists of children. After a change of a registry or queue, all its watchers ask for the same list.

use super::reads::ITEM_BYTES;
use bytes::Bytes;
use oarlock_types::Revision;
use oarlock_types::tree::ZnodeStat;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Estimated memory of a list beside its path and names, in bytes.
const LIST_OVERHEAD_BYTES: usize = 192;

/// The last list of some parents. The caller checks who may read it.
#[derive(Debug)]
pub(super) struct ChildrenCache {
    lists: BTreeMap<Bytes, CachedChildren>,
    bytes: usize,
    /// Memory at which all lists are dropped.
    bytes_max: usize,
}

#[derive(Debug)]
struct CachedChildren {
    /// The parent's `pzxid`, which rises when the parent is created, and when it gains or loses a child.
    pzxid: Revision,
    names: Arc<[Bytes]>,
    bytes: usize,
}

impl ChildrenCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { lists: BTreeMap::new(), bytes: 0, bytes_max }
    }

    /// Returns the children of the parent with this stat, if they are cached.
    pub(super) fn get(&self, parent: &[u8], stat: &ZnodeStat) -> Option<Arc<[Bytes]>> {
        let list = self.lists.get(parent).filter(|list| list.pzxid == stat.pzxid)?;
        Some(list.names.clone())
    }

    /// Replaces the list of a parent.
    pub(super) fn put(&mut self, parent: &[u8], stat: &ZnodeStat, names: &Arc<[Bytes]>) {
        if let Some(outdated) = self.lists.remove(parent) {
            self.bytes -= outdated.bytes;
        }

        // An empty list needs no scan, and a walk of the tree would fill the cache with them.
        let name_bytes: usize = names.iter().map(|name| ITEM_BYTES + name.len()).sum();
        let bytes = LIST_OVERHEAD_BYTES + parent.len() + name_bytes;
        if names.is_empty() || bytes > self.bytes_max {
            return;
        }

        if self.bytes + bytes > self.bytes_max {
            self.clear();
        }
        self.bytes += bytes;
        let list = CachedChildren { pzxid: stat.pzxid, names: names.clone(), bytes };
        self.lists.insert(Bytes::copy_from_slice(parent), list);
    }

    pub(super) fn clear(&mut self) {
        self.lists.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stat(pzxid: u64) -> ZnodeStat {
        ZnodeStat { pzxid: Revision(pzxid), ..ZnodeStat::default() }
    }

    fn names(count: usize) -> Arc<[Bytes]> {
        (0..count).map(|number| Bytes::from(number.to_string())).collect()
    }

    #[test]
    fn a_busy_parent_replaces_only_its_own_list() {
        let mut cache = ChildrenCache::new(10_000);
        cache.put(b"/quiet", &stat(1), &names(3));
        for pzxid in 1..100 {
            assert_eq!(cache.get(b"/busy", &stat(pzxid)), None);
            cache.put(b"/busy", &stat(pzxid), &names(50));
            assert_eq!(cache.get(b"/busy", &stat(pzxid)), Some(names(50)));
        }
        assert_eq!(cache.get(b"/quiet", &stat(1)), Some(names(3)));
    }

    #[test]
    fn memory_is_bounded() {
        let mut cache = ChildrenCache::new(10_000);
        for count in 0..300 {
            cache.put(format!("/{count}").as_bytes(), &stat(1), &names(count));
            let held: usize = cache.lists.values().map(|list| list.names.len()).sum();
            assert!(held * ITEM_BYTES <= 10_000, "{held} names");
        }
    }
}
