//! The count index: finds the number of keys in a range without visiting all of them.
//!
//! [`intervals`] gives the number of keys now. For an earlier revision, [`changes`] gives the keys that were created
//! and removed since. Both follow the events of each entry. They are part of no digest, and differ between members, so
//! applying an entry must never read them. Where they have no answer, the read counts by scanning.
//!
//! A member saves the intervals beside its state, so that it need not visit all keys after a start. The saved form has
//! the digest of the records that were counted. So it is ignored if any other program has changed them since.

mod changes;
mod intervals;
#[cfg(test)]
mod tests;

use crate::codec::{RecordReader, RecordWriter};
use crate::digest::DigestSum;
use crate::view::View;
use bytes::Bytes;
use changes::ChangeLog;
use intervals::Intervals;
use oarlock_types::command::KeyRange;
use oarlock_types::event::{Event, EventKind, Keyspace};
use oarlock_types::ids::Revision;
use std::ops::Range;

/// Format of the saved intervals.
const FORMAT: u8 = 1;

/// Sizes of the index that counts keys. They affect only speed and memory; tests use tiny ones.
#[derive(Clone, Copy, Debug)]
pub struct CountIndexOptions {
    /// Number of keys in a new interval, at least 1. Too low: the index needs much memory. Too high: a count scans many
    /// keys at the ends of its range.
    pub interval_keys: u64,
    /// Number of creations and removals that are sorted together. Too low: a count searches many blocks. Too high:
    /// sorting delays an entry.
    pub block_changes: usize,
    /// Memory for the latest creations and removals, in bytes. Counts at revisions before these need a scan.
    pub change_bytes: usize,
}

impl Default for CountIndexOptions {
    fn default() -> Self {
        Self { interval_keys: 512, block_changes: 2_048, change_bytes: 16 << 20 }
    }
}

/// Numbers of keys by interval, now and at recent revisions.
#[derive(Clone, Debug)]
pub(crate) struct CountIndex {
    intervals: Intervals,
    changes: ChangeLog,
}

impl CountIndex {
    /// Creates the index of a state at `revision`. It has no answers until [`maintain`](Self::maintain) has counted the
    /// keys.
    pub(crate) fn new(options: CountIndexOptions, revision: Revision) -> Self {
        Self { intervals: Intervals::new(options.interval_keys), changes: ChangeLog::new(options, revision) }
    }

    /// Encodes the intervals. `sum` is that of the present records.
    pub(crate) fn save(&self, sum: DigestSum) -> Bytes {
        let mut writer = RecordWriter::new(FORMAT, 0);
        writer.wide(sum.0);
        self.intervals.write(&mut writer);
        writer.finish()
    }

    /// Continues with saved intervals, unless they are of other records than those with `sum`, or of a later release.
    pub(crate) fn resume(&mut self, saved: &Bytes, sum: DigestSum) {
        if saved.first() != Some(&FORMAT) {
            return;
        }
        let mut reader = RecordReader::new("count index", FORMAT, saved);
        if reader.wide() == sum.0 {
            self.intervals.read(&mut reader);
        }
    }

    /// Follows the events of the next entry. Those at the positions `cleared` remove keys in ascending order, in one
    /// revision. `compacted` is the compacted revision after the entry.
    pub(crate) fn apply(&mut self, events: &[Event], cleared: Range<usize>, compacted: Revision) {
        if !cleared.is_empty() {
            self.apply_each(&events[..cleared.start]);
            self.intervals.remove_ascending(&events[cleared.clone()]);
            self.changes.push_removals(&events[cleared.clone()]);
        }
        self.apply_each(&events[cleared.end..]);
        self.changes.forget_through(compacted);
    }

    fn apply_each(&mut self, events: &[Event]) {
        for event in events.iter().filter(|event| event.keyspace == Keyspace::Kv) {
            let change = match event.kind {
                EventKind::Put { .. } if event.previous.is_none() => {
                    self.intervals.add(&event.key);
                    1
                }
                EventKind::Delete => {
                    self.intervals.remove(&event.key, 1);
                    -1
                }
                EventKind::Put { .. }
                | EventKind::Children
                | EventKind::Acl
                | EventKind::Lock(_)
                | EventKind::Pool(_) => {
                    continue;
                }
            };
            self.changes.push(event.revision, &event.key, change);
        }
    }

    /// Returns true if [`maintain`](Self::maintain) has something to do.
    pub(crate) fn needs_maintenance(&self) -> bool {
        self.intervals.needs_maintenance()
    }

    /// Counts keys that are not counted yet and splits large intervals, until about `budget` records were read.
    pub(crate) fn maintain(&mut self, view: &dyn View, budget: usize) {
        self.intervals.maintain(view, budget);
    }

    /// Returns the number of keys in a range at a readable revision, and subtracts the records read from `left`.
    /// Returns `None`, at almost no cost, if the index cannot tell or a scan is as fast.
    pub(crate) fn count(
        &self,
        view: &dyn View,
        range: &KeyRange,
        at: Revision,
        left: &mut usize,
    ) -> Option<u64> {
        let KeyRange::Span { start, end } = range else { return None };
        if !self.changes.reaches(at) {
            return None;
        }
        let now = self.intervals.count(view, start, end.as_ref(), left)?;
        now.checked_add_signed(-self.changes.growth_since(at, start, end.as_deref(), left))
    }
}
