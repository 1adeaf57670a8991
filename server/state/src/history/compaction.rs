//! Compaction and reclaiming: the two steps that remove old history.
//!
//! *Compaction* is decided in the log: it raises the compacted revision at the same entry on every replica, and from
//! then on reads below it are rejected. *Reclaiming* removes the records that no read can reach any more. Each replica
//! reclaims at its own pace, and clients cannot see its progress.
//!
//! At the compacted revision itself and above, everything stays: the record of each key as it was at that revision, and
//! all events of the revision, deletions too. The current revision is a counter of its own, so it cannot move back when
//! the newest event is a deletion that was removed.
//!
//! The event that has written a current value always stays: on disk, it may have [the only copy](super::put_values).
//!
//! Reclaiming reads the events up to the compacted revision, oldest first. Each event names the event that it
//! superseded, which is then removed. A deletion below the compacted revision is removed, too. So each event is read
//! once or twice, in order, and no search is needed. The events and bytes of a step are limited, because the thread
//! that executes it does nothing else in the meantime.

use crate::codec::{Codec, impl_codec};
use crate::entry::counters::Counters;
use crate::history::events;
use crate::keys;
use crate::view::{Mutation, View};
use bytes::Bytes;
use oarlock_types::command::Rejection;
use oarlock_types::event::{Event, EventKind, Keyspace};
use oarlock_types::ids::Revision;
use std::ops::ControlFlow;

const FORMAT: u8 = 1;
/// Number of bytes of events after which a step ends, even if it has read few events.
const STEP_BYTES: usize = 256 << 10;

/// Raises the compacted revision.
pub(crate) fn compact(counters: &mut Counters, revision: Revision) -> Result<(), Rejection> {
    if revision <= counters.compacted {
        return Err(Rejection::Compacted { asked: revision, oldest: counters.compacted });
    }
    if revision > counters.revision {
        return Err(Rejection::FutureRevision { asked: revision, current: counters.revision });
    }
    counters.compacted = revision;
    Ok(())
}

/// Progress of reclaiming on this replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReclaimProgress {
    /// Highest compacted revision for which reclaiming is complete.
    done: Revision,
    /// Position of the next event to read, on the way to a compacted revision above `done`.
    next: (Revision, u32),
}

impl_codec! { struct ReclaimProgress { done, next } }

impl ReclaimProgress {
    pub(crate) fn load(view: &dyn View) -> Self {
        let Some(record) = view.get(keys::RECLAIMED) else {
            return Self::default();
        };
        Self::of_record("reclaim progress", FORMAT, &record)
    }

    fn encode(&self) -> Bytes {
        self.to_record(FORMAT, 24)
    }

    /// Returns the highest compacted revision for which reclaiming is complete.
    pub(crate) fn done(&self) -> Revision {
        self.done
    }

    pub(crate) fn is_done(&self, mark: Revision) -> bool {
        self.done >= mark
    }

    /// Computes one step towards the compacted revision `mark`: reads no more than `budget` events, and fewer if they
    /// are large. Returns no mutations when `mark` is reached.
    pub(crate) fn step(&mut self, view: &dyn View, mark: Revision, budget: usize) -> Vec<Mutation> {
        if self.is_done(mark) {
            return Vec::new();
        }
        let (events, is_last) = gather(view, self.next, mark, budget);
        let mut mutations = Vec::new();
        let below = mark;
        let below = crate::planted_bugs::reclaimed_below(below);
        for event in &events {
            // Events superseded at the previous mark were already removed on the way to that mark.
            if let Some(superseded) = event.previous.filter(|_| event.revision > self.done) {
                forget(event, superseded, &mut mutations);
            }
            // A put is the record of its key until another event supersedes it; other events leave nothing to read.
            if event.revision < below && event.value().is_none() {
                forget(event, (event.revision, event.sub), &mut mutations);
            }
            self.next = (event.revision, event.sub + 1);
        }
        if is_last {
            self.done = mark;
            // Deletions at the mark stay until the next mark.
            self.next = (mark, 0);
        }
        let key = Bytes::from_static(keys::RECLAIMED);
        mutations.push(Mutation::new(key, Some(self.encode())));
        mutations
    }
}

/// Reads the next events up to the compacted revision `mark`. Returns true if no more events follow up to there.
fn gather(view: &dyn View, next: (Revision, u32), mark: Revision, budget: usize) -> (Vec<Event>, bool) {
    let (mut events, mut bytes, mut is_last) = (Vec::new(), 0, true);
    let (from, to) = (keys::history(next.0, next.1), keys::history(mark.next(), 0));
    view.scan(&from, &to, false, &mut |key, record| {
        if events.len() >= budget || bytes >= STEP_BYTES {
            is_last = false;
            return ControlFlow::Break(());
        }
        bytes += record.len();
        let (revision, sub) = events::position(key);
        events.push(crate::codec::event::decode(revision, sub, record));
        ControlFlow::Continue(())
    });
    (events, is_last)
}

/// Removes the event at position `at`, which is `event` or the one that it superseded, and its version record, if any.
fn forget(event: &Event, at: (Revision, u32), mutations: &mut Vec<Mutation>) {
    mutations.push(Mutation::new(keys::history(at.0, at.1), None));
    let may_have_version = match event.kind {
        EventKind::Put { version, .. } => crate::codec::event::has_version(version - 1),
        _ => true,
    };
    if event.keyspace == Keyspace::Kv && may_have_version {
        mutations.push(Mutation::new(keys::version(&event.key, at.0), None));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::MemoryView;
    use oarlock_types::ids::SessionId;

    /// Ten changes of one key, from revision 1 on.
    fn changes(value_bytes: usize) -> MemoryView {
        let mut view = MemoryView::default();
        for revision in 1..=10 {
            let event = Event {
                keyspace: Keyspace::Kv,
                revision: Revision(revision),
                sub: 0,
                key: Bytes::from_static(b"key"),
                kind: EventKind::Put {
                    value: vec![b'v'; value_bytes].into(),
                    create_revision: Revision(1),
                    version: revision,
                    owner: SessionId(0),
                },
                cause: oarlock_types::event::Cause::Request,
                session: SessionId(0),
                previous: (revision > 1).then(|| (Revision(revision - 1), 0)),
                users: oarlock_types::event::EventUsers::default(),
                stamp_ms: 0,
                znode: None,
            };
            let (key, record) = crate::codec::event::history_record(&event);
            view.write(&[Mutation::new(key, Some(record))]);
        }
        view
    }

    #[test]
    fn a_step_is_bounded_by_events_and_by_bytes() {
        let mark = Revision(10);
        for (value_bytes, budget, expected) in [(10, 4, 3), (100 << 10, 1_000, 4), (1 << 20, 1_000, 10)] {
            let mut view = changes(value_bytes);
            let (mut progress, mut steps) = (ReclaimProgress::load(&view), 0);
            while !progress.is_done(mark) {
                view.write(&progress.step(&view, mark, budget));
                assert_eq!(ReclaimProgress::load(&view), progress, "a restart goes on from here");
                steps += 1;
            }
            assert_eq!(steps, expected, "values of {value_bytes} bytes");
            let history = (keys::history(Revision(0), 0), keys::history(mark.next(), 0));
            let left: Vec<_> = view.records.range(history.0..history.1).map(|(key, _)| key.clone()).collect();
            assert_eq!(left, [keys::history(mark, 0)]);
        }
    }
}
