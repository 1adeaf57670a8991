//! Watch of one lock for a claim. It begins at the revision of the last reply.

use crate::sim::chance::Chance;
use crate::sim::client_context::ClientContext;
use crate::sim::queue::{MS, Time};
use crate::watch_record::WatchRecord;
use bytes::Bytes;
use oarlock_node::core::request::{MemberRequest, Refusal, WatchFrame, WatchSpec};
use oarlock_types::command::KeyRange;
use oarlock_types::event::{Event, Keyspace};
use oarlock_types::{Rejection, Revision};

/// Watches a lock, with one watch after the other.
#[derive(Debug)]
pub(super) struct LockWatcher {
    name: Bytes,
    /// Revision up to which all events were delivered.
    through: u64,
    current: Option<Current>,
    pause_until: Time,
}

#[derive(Debug)]
struct Current {
    conn: u64,
    watched: usize,
}

/// Contents of a frame.
#[derive(Debug, Default)]
pub(super) struct FrameContents {
    pub(super) events: Vec<Event>,
    /// True if events were compacted before they were delivered, so that only a request shows the claim's state.
    pub(super) missed: bool,
}

impl LockWatcher {
    /// Creates a watcher for the events of a lock after a revision.
    pub(super) fn new(name: Bytes, after: u64) -> Self {
        Self { name, through: after, current: None, pause_until: 0 }
    }

    /// Opens the watch unless it is open.
    pub(super) fn tend(&mut self, context: &mut ClientContext<'_>, chance: &mut Chance, client: u64) {
        if self.current.is_some() || context.now < self.pause_until || context.nodes.is_empty() {
            return;
        }
        let node = *chance.pick(context.nodes);
        *context.next_conn += 1;
        let conn = *context.next_conn;
        let spec = WatchSpec {
            want_progress: true,
            ..WatchSpec::of(Keyspace::Lock, KeyRange::Key(self.name.clone()), Revision(self.through + 1))
        };
        context.stats.count("lock: watch begun");
        self.current = Some(Current { conn, watched: context.watches.len() });
        context.watches.push(WatchRecord { client, node, spec: spec.clone(), frames: Vec::new() });
        context.sends.push((node, conn, 1, MemberRequest::Watch(spec)));
    }

    /// Returns whether the watch uses this connection.
    pub(super) fn is_at(&self, conn: u64) -> bool {
        self.current.as_ref().is_some_and(|current| current.conn == conn)
    }

    /// Processes a frame.
    pub(super) fn frame(&mut self, context: &mut ClientContext<'_>, frame: &WatchFrame) -> FrameContents {
        let mut heard = FrameContents::default();
        let Some(current) = &self.current else { return heard };
        context.watches[current.watched].frames.push(frame.clone());
        match frame {
            WatchFrame::Events { events, through, .. } => {
                self.through = self.through.max(through.get());
                heard.events.clone_from(events);
            }
            WatchFrame::Progress { through } => self.through = self.through.max(through.get()),
            WatchFrame::Created { .. } | WatchFrame::Resync { .. } => {}
            WatchFrame::Znode(_) => unreachable!("the watch is on locks or pools"),
            WatchFrame::Cancelled(refusal) => {
                heard.missed = matches!(refusal, Refusal::Rejected(Rejection::Compacted { .. }));
                self.pause_until = context.now + 50 * MS;
                self.close(context);
            }
        }
        heard
    }

    /// Records that the connection broke.
    pub(super) fn lost(&mut self) {
        self.current = None;
    }

    /// Ends the watch.
    pub(super) fn close(&mut self, context: &mut ClientContext<'_>) {
        if let Some(current) = self.current.take() {
            context.closes.push(current.conn);
        }
    }
}
