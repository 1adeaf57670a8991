//! Client that watches keys, and continues at another member after the last revision that was delivered.

use super::chance::Chance;
use super::client::ClientContext;
use super::queue::{MS, Time};
use crate::watch_record::WatchRecord;
use bytes::Bytes;
use oarlock_node::core::request::{MemberRequest, Refusal, RequestResult as Answered, WatchFrame, WatchSpec};
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
use oarlock_types::{Rejection, Revision};

/// Watches one range during the whole run, with one watch after the other.
pub struct Watcher {
    number: u64,
    chance: Chance,
    keyspace: Keyspace,
    range: KeyRange,
    current: Option<Current>,
    /// Revision up to which all events were delivered; zero before the first frame.
    through: u64,
    /// Time before which no new watch is opened.
    pause_until: Time,
    next_tag: u64,
}

/// The open watch.
#[derive(Debug)]
struct Current {
    conn: u64,
    tag: u64,
    watched: usize,
    ends: Time,
}

impl Watcher {
    /// Creates a watcher of a random range.
    pub fn new(number: u64, mut chance: Chance) -> Self {
        let span = |start: &'static [u8], end: Option<&'static [u8]>| KeyRange::Span {
            start: Bytes::from_static(start),
            end: end.map(Bytes::from_static),
        };
        let keyspace = if chance.one_in(4) { Keyspace::Tree } else { Keyspace::Kv };
        let range = match chance.below(4) {
            _ if keyspace == Keyspace::Tree => span(b"/", None),
            0 => KeyRange::Key(Bytes::from_static(b"r/0")),
            1 => span(b"r/", Some(b"r0")),
            2 => span(b"e/", Some(b"e0")),
            _ => span(b"\0", None),
        };
        Self { number, chance, keyspace, range, current: None, through: 0, pause_until: 0, next_tag: 1 }
    }

    /// Returns the revision up to which all events were delivered.
    pub fn through(&self) -> u64 {
        self.through
    }

    /// Opens a watch if there is none. Sometimes moves to another member.
    pub fn wake(&mut self, context: &mut ClientContext<'_>) {
        if self.current.as_ref().is_some_and(|current| current.ends <= context.now)
            && let Some(current) = self.current.take()
        {
            context.closes.push(current.conn);
            if self.chance.one_in(2) {
                // Wait long enough for a compaction of later revisions.
                self.pause_until = context.now + self.chance.below(5_000) * MS;
            }
        }
        if self.current.is_some() || context.now < self.pause_until || context.nodes.is_empty() {
            return;
        }
        let node = *self.chance.pick(context.nodes);
        *context.next_conn += 1;
        let (conn, tag) = (*context.next_conn, self.next_tag);
        self.next_tag += 1;
        let start = if self.through == 0 { 1 } else { self.through + 1 };
        let spec = WatchSpec {
            want_previous: self.chance.one_in(3),
            want_progress: true,
            resync: self.keyspace == Keyspace::Kv && self.chance.one_in(2),
            ..WatchSpec::of(self.keyspace, self.range.clone(), Revision(start))
        };
        context.stats.count(if self.through == 0 { "watch: begun" } else { "watch: resumed" });
        self.current = Some(Current {
            conn,
            tag,
            watched: context.watches.len(),
            ends: context.now + self.chance.between(500, 20_000) * MS,
        });
        context.watches.push(WatchRecord {
            client: self.number,
            node,
            spec: spec.clone(),
            frames: Vec::new(),
        });
        context.sends.push((node, conn, tag, MemberRequest::Watch(spec)));
    }

    /// Processes a frame.
    pub fn frame(&mut self, context: &mut ClientContext<'_>, conn: u64, tag: u64, frame: WatchFrame) {
        let Some(current) = &self.current else { return };
        if (current.conn, current.tag) != (conn, tag) {
            return;
        }
        match &frame {
            WatchFrame::Created { .. } => context.stats.count("watch: created"),
            WatchFrame::Events { through, events, .. } => {
                context.stats.add("watch: events", events.len() as u64);
                self.through = self.through.max(through.get());
            }
            WatchFrame::Progress { through } => {
                context.stats.count("watch: progress");
                self.through = self.through.max(through.get());
            }
            WatchFrame::Resync { revision, last, .. } => {
                if *last {
                    context.stats.count("watch: resynced");
                    self.through = revision.get();
                }
            }
            WatchFrame::Znode(_) => unreachable!("the watch is on keys"),
            WatchFrame::Cancelled(refusal) => {
                context.stats.count("watch: cancelled");
                if let Refusal::Rejected(Rejection::Compacted { oldest, .. }) = refusal {
                    self.through = self.through.max(oldest.get().saturating_sub(1));
                }
            }
        }
        context.watches[current.watched].frames.push(frame.clone());
        if matches!(frame, WatchFrame::Cancelled(_)) {
            self.pause_until = context.now + 50 * MS;
            if let Some(current) = self.current.take() {
                context.closes.push(current.conn);
            }
        }
    }

    /// Processes an answer, which means that the watch was refused.
    pub fn answered(&mut self, conn: u64, _tag: u64, result: Answered) {
        if result.is_err() {
            self.lost(conn);
        }
    }

    /// Records that the connection broke.
    pub fn lost(&mut self, conn: u64) {
        if self.current.as_ref().is_some_and(|current| current.conn == conn) {
            self.current = None;
        }
    }
}
