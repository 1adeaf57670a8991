//! Frames that a watch has received, for comparison with the log.

use oarlock_node::core::request::{WatchFrame, WatchSpec};
use oarlock_types::command::KeyRange;
use oarlock_types::event::{Event, EventKind};

/// A watch, from its request to its end or the loss of its connection.
#[derive(Clone, Debug)]
pub struct WatchRecord {
    /// The client that watches.
    pub client: u64,
    /// The member that serves the watch.
    pub node: u64,
    /// The request of the watch.
    pub spec: WatchSpec,
    /// The frames that arrived, in order.
    pub frames: Vec<WatchFrame>,
}

impl WatchRecord {
    /// Returns all events that arrived, in order.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.frames.iter().flat_map(|frame| match frame {
            WatchFrame::Events { events, .. } => events.as_slice(),
            WatchFrame::Created { .. }
            | WatchFrame::Progress { .. }
            | WatchFrame::Resync { .. }
            | WatchFrame::Znode(_)
            | WatchFrame::Cancelled(_) => &[],
        })
    }

    /// Returns the first revision that the server promised to deliver.
    pub fn created(&self) -> Option<u64> {
        self.frames.iter().find_map(|frame| match frame {
            WatchFrame::Created { next, .. } => Some(next.get()),
            _ => None,
        })
    }

    /// Returns the revision that each frame confirmed: up to it, the server had delivered all events.
    pub fn marks(&self) -> impl Iterator<Item = u64> {
        self.frames.iter().filter_map(|frame| match frame {
            WatchFrame::Events { through, .. } | WatchFrame::Progress { through } => Some(through.get()),
            WatchFrame::Resync { revision, last: true, .. } => Some(revision.get()),
            WatchFrame::Created { .. }
            | WatchFrame::Resync { .. }
            | WatchFrame::Znode(_)
            | WatchFrame::Cancelled(_) => None,
        })
    }

    /// Returns the revision up to which all events were delivered.
    pub fn through(&self) -> Option<u64> {
        self.marks().max()
    }

    /// Returns the revision of a resync, after which the watch continues.
    pub fn resynced(&self) -> Option<u64> {
        self.frames.iter().rev().find_map(|frame| match frame {
            WatchFrame::Resync { revision, .. } => Some(revision.get()),
            _ => None,
        })
    }

    /// Returns whether this watch must deliver the event.
    pub fn wants(&self, event: &Event) -> bool {
        let spec = &self.spec;
        event.keyspace == spec.keyspace
            && covers(&spec.range, &event.key)
            && match event.kind {
                EventKind::Put { .. } => !spec.no_put,
                EventKind::Delete => !spec.no_delete,
                EventKind::Children | EventKind::Acl | EventKind::Lock(_) | EventKind::Pool(_) => true,
            }
    }

    /// Returns a short name for messages.
    pub fn name(&self) -> String {
        format!("watch of client {} on member {} from revision {}", self.client, self.node, self.spec.start)
    }
}

/// Returns whether a range contains a key.
pub fn covers(range: &KeyRange, key: &[u8]) -> bool {
    match range {
        KeyRange::Key(only) => only == key,
        KeyRange::Span { start, end } => {
            start.as_ref() <= key && end.as_ref().is_none_or(|end| key < end.as_ref())
        }
    }
}

#[cfg(test)]
pub(crate) mod samples {
    //! Watches written by hand for the tests of checks.

    use super::*;
    use bytes::Bytes;
    use oarlock_types::event::{Cause, EventUsers, Keyspace};
    use oarlock_types::{Revision, SessionId};

    pub(crate) fn event(revision: u64, sub: u32) -> Event {
        Event {
            keyspace: Keyspace::Kv,
            revision: Revision(revision),
            sub,
            key: Bytes::from(format!("k{sub}")),
            kind: EventKind::Delete,
            cause: Cause::Request,
            session: SessionId(0),
            previous: None,
            users: EventUsers::default(),
            stamp_ms: 0,
            znode: None,
        }
    }

    pub(crate) fn events(of: &[(u64, u32)], through: u64) -> WatchFrame {
        let events = of.iter().map(|(revision, sub)| event(*revision, *sub)).collect();
        WatchFrame::Events { events, previous: Vec::new(), through: Revision(through) }
    }

    pub(crate) fn progress(through: u64) -> WatchFrame {
        WatchFrame::Progress { through: Revision(through) }
    }

    pub(crate) fn watch(start: u64, frames: Vec<WatchFrame>) -> WatchRecord {
        let spec = WatchSpec {
            want_progress: true,
            ..WatchSpec::of(
                Keyspace::Kv,
                KeyRange::Span { start: Bytes::from_static(b"k"), end: None },
                Revision(start),
            )
        };
        let mut all = vec![WatchFrame::Created { next: Revision(start), current: Revision(0) }];
        all.extend(frames);
        WatchRecord { client: 1, node: 1, spec, frames: all }
    }
}
