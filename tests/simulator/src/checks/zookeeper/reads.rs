//! Checks the replies and events of a ZooKeeper session, in the order in which they arrive.
//!
//! * A read returns the znode as it was at the reply's zxid, which is never below a revision that the session has seen.
//! * An event reports a real change, after the reply that set its watch, and before any reply that shows the change.

use super::tree::{ModelZnode, TreeHistory, ZnodeVersion};
use crate::checks::{Checked, Violation};
use bytes::Bytes;
use oarlock_node::core::request::{ZnodeChange, ZnodeEvent, ZnodePart, ZnodeRead, ZnodeWatch};
use oarlock_types::tree::path;
use std::collections::{BTreeMap, BTreeSet};

/// A one-time watch that has not fired.
#[derive(Clone, Debug, PartialEq)]
struct ArmedWatch {
    kind: ZnodeWatch,
    path: Bytes,
    /// Revision after which every change must fire the watch.
    since: u64,
}

impl ArmedWatch {
    fn is_fired_by(&self, change: ZnodeChange) -> bool {
        match change {
            ZnodeChange::Deleted => true,
            ZnodeChange::ChildrenChanged => self.kind == ZnodeWatch::Children,
            ZnodeChange::Created | ZnodeChange::DataChanged => self.kind != ZnodeWatch::Children,
        }
    }
}

/// The revisions that a session has seen, and its watches.
#[derive(Debug, Default)]
pub struct SessionObserver {
    /// Highest revision that a reply has shown.
    shown: u64,
    /// Highest revision of an event. The events of an entry precede its replies, so this may be above a write's zxid.
    announced: u64,
    armed: Vec<ArmedWatch>,
    /// Paths of the watches that the connection is setting again.
    renewing: BTreeSet<Bytes>,
    /// Recursive watches of the connection, each with the revision up to which its events were checked.
    subtrees: BTreeMap<Bytes, u64>,
    /// Revisions and paths of the events that have arrived, except for changes of children.
    delivered: BTreeSet<(u64, Bytes)>,
}

impl SessionObserver {
    /// Returns the highest revision of an event.
    pub fn announced(&self) -> u64 {
        self.announced
    }

    /// Returns whether a one-time watch has not fired.
    pub fn has_watch(&self) -> bool {
        !self.armed.is_empty()
    }

    /// Begins a new connection. Returns the one-time watches to set again; recursive ones are dropped.
    pub fn reconnect(&mut self) -> Vec<(ZnodeWatch, Bytes)> {
        self.subtrees.clear();
        self.renewing = self.armed.iter().map(|watch| watch.path.clone()).collect();
        self.armed.iter().map(|watch| (watch.kind, watch.path.clone())).collect()
    }

    /// Takes the reply to setWatches.
    pub fn renewed(&mut self, tree: &TreeHistory, zxid: u64) -> Checked {
        self.renewing.clear();
        for watch in &mut self.armed {
            // As in ZooKeeper, a client misses a znode that came and went while it was not connected.
            if watch.kind == ZnodeWatch::Creation && tree.at(&watch.path, zxid).is_none() {
                watch.since = zxid;
            }
        }
        self.shows(tree, zxid)
    }

    /// Takes the reply that sets a recursive watch.
    pub fn watch_subtree(&mut self, tree: &TreeHistory, top: Bytes, zxid: u64) -> Checked {
        self.shows(tree, zxid)?;
        self.subtrees.insert(top, zxid);
        Ok(())
    }

    /// Takes a reply that shows the state at a revision. All events up to it must have arrived.
    pub fn shows(&mut self, tree: &TreeHistory, revision: u64) -> Checked {
        if revision < self.shown {
            return Err(wrong_read(format!("a reply shows revision {revision} after {}", self.shown)));
        }
        self.shown = revision;
        let missed = |path: &Bytes, version: &ZnodeVersion| {
            let ZnodeVersion { change, revision: at, .. } = version;
            Err(wrong_event(format!(
                "a reply shows revision {revision} before {change:?} of {path:?} at {at}"
            )))
        };
        for watch in &self.armed {
            let mut changes = tree.changes(&watch.path, watch.since, revision);
            if let Some(version) = changes.find(|version| watch.is_fired_by(version.change)) {
                return missed(&watch.path, version);
            }
        }
        for (top, checked) in &mut self.subtrees {
            for path in tree.subtree(top) {
                let is_missing = |version: &&ZnodeVersion| {
                    version.change != ZnodeChange::ChildrenChanged
                        && !self.delivered.contains(&(version.revision, path.clone()))
                };
                if let Some(version) = tree.changes(path, *checked, revision).find(is_missing) {
                    return missed(path, version);
                }
            }
            *checked = revision;
        }
        Ok(())
    }

    /// Takes the reply to a read. `found` is `None` if the znode does not exist.
    pub fn read(
        &mut self,
        tree: &TreeHistory,
        read: &ZnodeRead,
        zxid: u64,
        found: Option<&ModelZnode>,
    ) -> Checked {
        let Some(found) = found else { return self.read_absent(tree, read) };
        let expected = tree.at(&read.path, zxid);
        let is_same = expected.is_some_and(|expected| {
            expected.stat == found.stat
                && (read.part != ZnodePart::Data || expected.data == found.data)
                && (read.part != ZnodePart::Children || expected.children == found.children)
        });
        if !is_same {
            return Err(wrong_read(format!("{read:?} at {zxid} returned {found:?} instead of {expected:?}")));
        }
        if zxid < self.announced {
            return Err(wrong_read(format!("{read:?} at {zxid} came after an event of {}", self.announced)));
        }
        self.shows(tree, zxid)?;
        let kind = if read.part == ZnodePart::Children { ZnodeWatch::Children } else { ZnodeWatch::Data };
        self.arm(read, kind, zxid);
        Ok(())
    }

    /// Takes the error "no node". Its zxid is that of an earlier reply, so any revision from then on may explain it.
    fn read_absent(&mut self, tree: &TreeHistory, read: &ZnodeRead) -> Checked {
        let seen = self.shown.max(self.announced);
        let later = tree.changes(&read.path, seen, u64::MAX).map(|version| version.revision);
        let Some(earliest) = [seen].into_iter().chain(later).find(|at| tree.at(&read.path, *at).is_none())
        else {
            return Err(wrong_read(format!("{read:?} found no znode, which has existed since {seen}")));
        };
        self.shows(tree, earliest)?;
        if read.part == ZnodePart::Stat {
            self.arm(read, ZnodeWatch::Creation, tree.latest);
        }
        Ok(())
    }

    fn arm(&mut self, read: &ZnodeRead, kind: ZnodeWatch, since: u64) {
        let is_armed = self.armed.iter().any(|watch| watch.kind == kind && watch.path == read.path);
        if read.watch && !is_armed {
            self.armed.push(ArmedWatch { kind, path: read.path.clone(), since });
        }
    }

    /// Takes an event.
    pub fn event(&mut self, tree: &TreeHistory, event: &ZnodeEvent) -> Checked {
        let ZnodeEvent { change, path, revision } = event;
        let armed = self.armed.len();
        self.armed.retain(|watch| watch.path != path || !watch.is_fired_by(*change));
        let Some(revision) = revision.map(|revision| revision.get()) else {
            if self.renewing.contains(path) {
                return Ok(());
            }
            return Err(wrong_event(format!("{event:?} has no zxid, and its watch is not being set again")));
        };
        let is_recursive = *change != ZnodeChange::ChildrenChanged
            && self.subtrees.keys().any(|top| path::is_within(path, top));
        if self.armed.len() == armed && !is_recursive {
            return Err(wrong_event(format!("{event:?} came before a reply that set its watch")));
        }
        if !tree.changes(path, revision - 1, revision).any(|version| version.change == *change) {
            return Err(wrong_event(format!("{event:?} has not happened")));
        }
        if revision <= self.shown || revision < self.announced {
            let seen = self.shown.max(self.announced);
            return Err(wrong_event(format!("{event:?} came after the client had seen revision {seen}")));
        }
        self.announced = revision;
        if *change != ZnodeChange::ChildrenChanged && !self.delivered.insert((revision, path.clone())) {
            return Err(wrong_event(format!("{event:?} came twice")));
        }
        Ok(())
    }
}

fn wrong_read(what: String) -> Violation {
    Violation::new("zookeeper_reads", what)
}

fn wrong_event(what: String) -> Violation {
    Violation::new("zookeeper_events", what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::event::{Cause, Event, EventKind, EventUsers, Keyspace};
    use oarlock_types::{Revision, SessionId};

    const PATH: Bytes = Bytes::from_static(b"/a");
    const READ: ZnodeRead = ZnodeRead { part: ZnodePart::Data, path: PATH, watch: true };
    const CHANGED: ZnodeEvent =
        ZnodeEvent { change: ZnodeChange::DataChanged, path: PATH, revision: Some(Revision(3)) };

    /// Returns a tree whose znode is created at revision 2 and changed at 3, and a session that has read it at 2.
    fn after_first_read() -> (TreeHistory, SessionObserver) {
        let put = |revision| Event {
            keyspace: Keyspace::Tree,
            revision: Revision(revision),
            sub: 0,
            key: PATH,
            kind: EventKind::Put {
                value: Bytes::new(),
                create_revision: Revision(2),
                version: revision - 1,
                owner: SessionId(0),
            },
            cause: Cause::Request,
            session: SessionId(0),
            previous: None,
            users: EventUsers::default(),
            stamp_ms: 0,
            znode: None,
        };
        let mut tree = TreeHistory::default();
        tree.follow(&[put(2), put(3)]);
        let mut session = SessionObserver::default();
        session.read(&tree, &READ, 2, tree.at(&PATH, 2)).unwrap();
        (tree, session)
    }

    #[test]
    fn an_old_state_is_found() {
        let (tree, mut session) = after_first_read();
        session.event(&tree, &CHANGED).unwrap();
        assert!(session.read(&tree, &READ, 2, tree.at(&PATH, 2)).is_err(), "older than the event");
        assert!(session.read(&tree, &READ, 3, tree.at(&PATH, 2)).is_err(), "older than its zxid");
        assert!(session.read(&tree, &READ, 3, None).is_err(), "the znode exists");
        assert_eq!(session.read(&tree, &READ, 3, tree.at(&PATH, 3)), Ok(()));
        assert!(session.shows(&tree, 2).is_err(), "the zxid falls");
    }

    #[test]
    fn an_event_that_is_early_or_late_is_found() {
        let (tree, mut session) = after_first_read();
        assert!(SessionObserver::default().event(&tree, &CHANGED).is_err(), "there is no watch");
        assert!(session.shows(&tree, 3).is_err(), "the event is missing");
        let mut recursive = SessionObserver::default();
        recursive.watch_subtree(&tree, PATH, 2).unwrap();
        assert!(recursive.shows(&tree, 3).is_err(), "the event is missing");
    }
}
