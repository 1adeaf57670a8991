//! Table of the watches of ZooKeeper's clients.
//!
//! Unlike the watches of the [hub](super::hub), these have no cursor and cannot fall behind: they get an event when its
//! entry is applied, or their connection closes. A connection has one entry for each path, however often it asks.

use crate::core::request::{ZnodeChange, ZnodeWatch};
use bytes::Bytes;
use oarlock_types::tree::path;
use std::collections::{BTreeMap, BTreeSet, btree_set};

/// Bits for the kinds of watches that a connection has on a path.
const DATA: u8 = 1;
const CHILDREN: u8 = 2;
const PERSISTENT: u8 = 4;
const RECURSIVE: u8 = 8;
const ONE_TIME: u8 = DATA | CHILDREN;

/// Memory of a watch without its path, in bytes. An event takes no more, so a one-time watch has paid for its own.
pub const ZNODE_WATCH_BYTES: usize = 224;

/// Watches on znodes, by path and by connection.
#[derive(Debug, Default)]
pub struct ZnodeWatchTable {
    /// Kinds of the watches, by path and connection. Never zero.
    kinds: BTreeMap<(Bytes, u64), u8>,
    /// Watched paths of each open connection. Never empty.
    paths: BTreeMap<u64, BTreeSet<Bytes>>,
    /// Memory of the watches of each connection in `paths`.
    bytes: BTreeMap<u64, usize>,
    /// Closed connections, with the paths that are still in `kinds`.
    closed: Vec<(u64, btree_set::IntoIter<Bytes>)>,
    /// Number of different paths in `kinds`.
    watched_paths: usize,
    /// Number of recursive watches. Without any, an event need not look at the ancestors of its znode.
    recursive: usize,
}

impl ZnodeWatchTable {
    /// Number of watches.
    pub fn len(&self) -> usize {
        self.kinds.len()
    }

    /// Returns true if there are no watches.
    pub fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    /// Number of paths with a watch.
    pub fn watched_paths(&self) -> usize {
        self.watched_paths
    }

    /// The connections that have watches, with their paths.
    pub fn connections(&self) -> &BTreeMap<u64, BTreeSet<Bytes>> {
        &self.paths
    }

    /// Memory of a connection's watches, in bytes.
    pub fn bytes_of(&self, conn: u64) -> usize {
        self.bytes.get(&conn).copied().unwrap_or(0)
    }

    /// Adds a watch.
    pub fn add(&mut self, conn: u64, path: &[u8], watch: ZnodeWatch) {
        // The path is a part of a request, which must not stay in memory.
        let path = Bytes::copy_from_slice(path);
        self.change(conn, &path, |kinds| kinds | bits(Some(watch)));
    }

    /// Returns true if a connection has a watch of this kind on a path; `None` stands for any kind.
    pub fn has(&self, conn: u64, path: &Bytes, watch: Option<ZnodeWatch>) -> bool {
        self.kinds.get(&(path.clone(), conn)).is_some_and(|kinds| kinds & bits(watch) != 0)
    }

    /// Removes a watch; `None` stands for all kinds.
    pub fn remove(&mut self, conn: u64, path: &Bytes, watch: Option<ZnodeWatch>) {
        self.change(conn, path, |kinds| kinds & !bits(watch));
    }

    /// Returns the connections that a change concerns, each once, and removes their one-time watches. Closed connections
    /// may be among them.
    pub fn fire(&mut self, path: &Bytes, change: ZnodeChange) -> Vec<u64> {
        let concerned = match change {
            ZnodeChange::Created | ZnodeChange::DataChanged => DATA | PERSISTENT | RECURSIVE,
            ZnodeChange::Deleted => DATA | CHILDREN | PERSISTENT | RECURSIVE,
            ZnodeChange::ChildrenChanged => CHILDREN | PERSISTENT,
        };
        let mut connections: Vec<u64> = self.watchers(path, concerned).collect();
        for conn in &connections {
            self.change(*conn, path, |kinds| kinds & !(concerned & ONE_TIME));
        }
        if self.recursive > 0 && concerned & RECURSIVE != 0 {
            let mut ancestor = &path[..];
            while let Some((parent, _)) = path::split(ancestor) {
                connections.extend(self.watchers(&path.slice(..parent.len()), RECURSIVE));
                ancestor = parent;
            }
            connections.sort_unstable();
            connections.dedup();
        }
        connections
    }

    /// Begins to remove the watches of a connection. [`remove_closed`](Self::remove_closed) does the work.
    pub fn close(&mut self, conn: u64) {
        self.bytes.remove(&conn);
        self.closed.extend(self.paths.remove(&conn).map(|paths| (conn, paths.into_iter())));
    }

    /// Removes watches of closed connections, up to `budget` watches plus KiB of their paths. Returns true if more are left.
    pub fn remove_closed(&mut self, mut budget: usize) -> bool {
        while budget > 0 {
            let Some((conn, paths)) = self.closed.last_mut() else { break };
            let conn = *conn;
            let path = paths.next();
            budget = budget.saturating_sub(1 + path.as_ref().map_or(0, |path| path.len() / 1024));
            match path {
                Some(path) => self.remove(conn, &path, None),
                None => drop(self.closed.pop()),
            }
        }
        !self.closed.is_empty()
    }

    fn watchers(&self, path: &Bytes, concerned: u8) -> impl Iterator<Item = u64> + use<'_> {
        let on_path = self.kinds.range((path.clone(), 0)..=(path.clone(), u64::MAX));
        on_path.filter(move |(_, kinds)| *kinds & concerned != 0).map(|((_, conn), _)| *conn)
    }

    /// Changes the kinds of watches that a connection has on a path, and keeps the index and the counts right.
    fn change(&mut self, conn: u64, path: &Bytes, change: impl FnOnce(u8) -> u8) {
        let key = (path.clone(), conn);
        let before = self.kinds.get(&key).copied().unwrap_or(0);
        let after = change(before);
        if after == before {
            return;
        }
        self.recursive += usize::from(after & RECURSIVE != 0);
        self.recursive -= usize::from(before & RECURSIVE != 0);
        if before == 0 {
            let is_new_path = self.watchers(path, u8::MAX).next().is_none();
            self.watched_paths += usize::from(is_new_path);
            self.paths.entry(conn).or_default().insert(path.clone());
            *self.bytes.entry(conn).or_default() += ZNODE_WATCH_BYTES + path.len();
        }
        if after != 0 {
            self.kinds.insert(key, after);
            return;
        }
        self.kinds.remove(&key);
        let was_last = self.watchers(path, u8::MAX).next().is_none();
        self.watched_paths -= usize::from(was_last);
        if let Some(paths) = self.paths.get_mut(&conn) {
            paths.remove(path);
            *self.bytes.entry(conn).or_default() -= ZNODE_WATCH_BYTES + path.len();
            if paths.is_empty() {
                self.paths.remove(&conn);
                self.bytes.remove(&conn);
            }
        }
    }
}

const fn bits(watch: Option<ZnodeWatch>) -> u8 {
    match watch {
        Some(ZnodeWatch::Data | ZnodeWatch::Creation) => DATA,
        Some(ZnodeWatch::Children) => CHILDREN,
        Some(ZnodeWatch::Persistent) => PERSISTENT,
        Some(ZnodeWatch::Recursive) => RECURSIVE,
        None => u8::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ZnodeChange::{ChildrenChanged, Created, DataChanged, Deleted};

    fn fire(table: &mut ZnodeWatchTable, path: &'static str, change: ZnodeChange) -> Vec<u64> {
        table.fire(&Bytes::from(path), change)
    }

    #[test]
    fn each_kind_of_watch_gets_its_changes() {
        let mut table = ZnodeWatchTable::default();
        table.add(1, b"/a", ZnodeWatch::Data);
        table.add(2, b"/a", ZnodeWatch::Children);
        table.add(3, b"/a", ZnodeWatch::Persistent);
        table.add(4, b"/a", ZnodeWatch::Recursive);
        table.add(4, b"/", ZnodeWatch::Recursive);
        assert_eq!(fire(&mut table, "/a/b/c", Created), [4]);
        assert_eq!(fire(&mut table, "/a", ChildrenChanged), [2, 3]);
        assert_eq!(fire(&mut table, "/a", DataChanged), [1, 3, 4]);
        assert_eq!(fire(&mut table, "/a", Deleted), [3, 4], "one-time watches have fired");
        table.remove(4, &Bytes::from("/"), None);
        assert!(fire(&mut table, "/ab", Created).is_empty(), "a sibling is no descendant");
    }

    #[test]
    fn long_paths_of_a_closed_connection_are_removed_in_smaller_steps() {
        let mut table = ZnodeWatchTable::default();
        (0..10).for_each(|number| table.add(1, &[number; 10_240], ZnodeWatch::Data));
        table.close(1);
        assert!(table.remove_closed(22));
        assert_eq!(table.len(), 8);
    }

    #[test]
    fn a_watch_is_stored_once_and_freed_with_its_connection() {
        let mut table = ZnodeWatchTable::default();
        for path in ["/a", "/a", "/b", "/c"] {
            table.add(1, path.as_bytes(), ZnodeWatch::Data);
            table.add(1, path.as_bytes(), ZnodeWatch::Recursive);
        }
        table.add(2, b"/a", ZnodeWatch::Data);
        assert_eq!((table.len(), table.watched_paths(), table.connections().len()), (4, 3, 2));
        assert_eq!(table.bytes_of(1), 3 * (ZNODE_WATCH_BYTES + 2));
        table.close(1);
        assert!(table.remove_closed(2) && !table.remove_closed(2));
        assert_eq!((table.len(), table.watched_paths(), table.recursive), (1, 1, 0));
        assert_eq!(fire(&mut table, "/a", Deleted), [2]);
        assert!(table.is_empty() && table.connections().is_empty() && table.bytes.is_empty());
    }
}
