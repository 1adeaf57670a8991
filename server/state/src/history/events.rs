//! The history of the data: events by revision, and an index to those of each key.

use crate::codec::{damaged, event};
use crate::entry::clock;
use crate::entry::counters::Counters;
use crate::keys;
use crate::view::View;
use oarlock_types::command::{QueryReply, Rejection};
use oarlock_types::event::Event;
use oarlock_types::ids::Revision;
use oarlock_types::time::span_at;
use std::ops::ControlFlow;

/// Maximum number of changes of one revision that are read in one part. With fewer, a deletion of many keys is read in
/// more parts. With more, other requests wait longer for each part.
const PART_EVENTS: usize = 4_096;

/// Returns the event at a position, unless it was reclaimed.
pub(crate) fn event(view: &dyn View, at: (Revision, u32)) -> Option<Event> {
    let record = view.get(&keys::history(at.0, at.1))?;
    Some(event::decode(at.0, at.1, &record))
}

/// Reads revision and position from a full key of `History`.
pub(crate) fn position(key: &[u8]) -> (Revision, u32) {
    keys::parse_history(key).unwrap_or_else(|| damaged("event", "its key has a wrong length"))
}

/// Reads whole revisions of `[from, to]`, at least one if there is any, until the budget is used up. Skips the changes
/// of the first revision before `sub`. A revision with very many changes is returned alone, in several parts.
///
/// Reading may start at the compacted revision itself, as in etcd: all events of that revision are kept until a later
/// compaction. Below the compacted revision, some events are missing.
pub(crate) fn read(
    view: &dyn View,
    counters: &Counters,
    (from, sub): (Revision, u32),
    to: Revision,
    byte_budget: u64,
) -> Result<QueryReply, Rejection> {
    if from < counters.compacted {
        return Err(Rejection::Compacted { asked: from, oldest: counters.compacted });
    }
    let last = to.min(counters.revision);
    if from > last {
        return Ok(QueryReply::History { events: Vec::new(), through: last });
    }
    let (mut events, mut bytes, mut through) = (Vec::<Event>::new(), 0_u64, last);
    // Number of events before the revision that is being read.
    let mut revision_start = 0;
    let (start, end) = (keys::history(from, sub), keys::history(last.next(), 0));
    view.scan(&start, &end, false, &mut |key, record| {
        let (revision, sub) = position(key);
        let begins = events.last().is_some_and(|event| event.revision < revision);
        let is_enough =
            if begins { bytes >= byte_budget } else { events.len() - revision_start >= PART_EVENTS };
        if is_enough {
            through = Revision(revision.get() - 1);
            return ControlFlow::Break(());
        }
        if begins {
            revision_start = events.len();
        }
        bytes += record.len() as u64;
        events.push(event::decode(revision, sub, record));
        ControlFlow::Continue(())
    });
    let is_part = events.last().is_some_and(|event| event.revision > through);
    if is_part && revision_start > 0 {
        events.truncate(revision_start);
    }
    Ok(QueryReply::History { events, through })
}

/// Returns the record that the event at this position made. A later event names this position as its previous one.
/// Rejected if the event was reclaimed.
pub(crate) fn previous(
    view: &dyn View,
    counters: &Counters,
    at: (Revision, u32),
) -> Result<QueryReply, Rejection> {
    match event(view, at) {
        Some(event) => Ok(QueryReply::Previous(event.into_key_value())),
        None if at.0 > counters.revision => {
            Err(Rejection::FutureRevision { asked: at.0, current: counters.revision })
        }
        None => Err(Rejection::Compacted { asked: at.0, oldest: counters.compacted }),
    }
}

/// Finds the revision that was current at a wall time, by a binary search: between two clock steps the stamps of events
/// never fall, and events without a stamp are older than all others.
pub(crate) fn revision_at(view: &dyn View, counters: &Counters, stamp_ms: u64) -> QueryReply {
    let steps = if crate::planted("at_ignores_steps") { Vec::new() } else { clock::steps(view) };
    let span = match span_at(&steps, stamp_ms) {
        Ok(span) => span,
        Err(steps) => return QueryReply::AmbiguousTime(steps),
    };
    // Before the oldest step that is kept, there may have been others.
    let is_searchable = steps.len() < clock::STEPS_KEPT || span.after > 0;
    let is_before =
        |revision: Revision, stamp: u64| is_searchable && span.is_reached(revision.get(), stamp, stamp_ms);
    let end = counters.revision.next();
    // Older events are not searched, because each member reclaims them at its own pace.
    let mut low =
        if is_searchable { counters.compacted } else { counters.compacted.max(Revision(span.last)) };
    let mut high = end;
    let (mut is_known, mut next_change) = (false, None);
    while low < high {
        let middle = Revision(low.get().midpoint(high.get()));
        match first_change(view, middle, end) {
            Some((revision, stamp)) if is_before(revision, stamp) => {
                (low, is_known) = (revision.next(), stamp > 0)
            }
            later => (high, next_change) = (middle, later),
        }
    }
    let revision = Revision(next_change.map_or(end, |(revision, _)| revision).get() - 1);
    QueryReply::RevisionAt { revision: is_known.then_some(revision), next_change }
}

/// Returns revision and stamp of the first event in `[from, end)`.
pub(super) fn first_change(view: &dyn View, from: Revision, end: Revision) -> Option<(Revision, u64)> {
    let mut found = None;
    view.scan(&keys::history(from, 0), &keys::history(end, 0), false, &mut |key, record| {
        let (revision, sub) = position(key);
        found = Some((revision, event::decode(revision, sub, record).stamp_ms));
        ControlFlow::Break(())
    });
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::overlay::EntryOverlay;
    use crate::view::{MemoryView, history_records};
    use oarlock_types::event::{EventKind, Keyspace};
    use oarlock_types::ids::SessionId;
    use oarlock_types::level::{Gate, ReleaseLevel};

    #[test]
    fn a_time_leads_to_the_revision_that_was_current() {
        let (mut view, mut counters) = (MemoryView::default(), Counters::FRESH);
        // Revisions 2 to 8. The first two are made below the gate, and revision 7 has no event.
        for stamp_ms in [10, 20, 30, 40, 40, 45, 50] {
            let level = if stamp_ms < 30 { ReleaseLevel(2) } else { Gate::EventTimes.level() };
            let mut overlay = EntryOverlay::new(&view, Counters { log_ms: stamp_ms, level, ..counters });
            overlay.begin(SessionId(0));
            let at = overlay.change();
            if stamp_ms != 45 {
                overlay.record(at, Keyspace::Kv, "k".into(), EventKind::Delete, None);
            }
            let finished = overlay.finish();
            counters = finished.counters;
            view.write(&history_records(&finished.events).collect::<Vec<_>>());
        }
        for (compacted, stamp_ms, revision, next_change) in [
            (0, 5, None, Some((4, 30))),
            (0, 29, None, Some((4, 30))),
            (0, 30, Some(4), Some((5, 40))),
            (0, 40, Some(7), Some((8, 50))),
            (0, 99, Some(8), None),
            (5, 39, None, Some((5, 40))),
            (6, 40, Some(7), Some((8, 50))),
            (8, 50, Some(8), None),
        ] {
            let expected = QueryReply::RevisionAt {
                revision: revision.map(Revision),
                next_change: next_change.map(|(revision, stamp_ms)| (Revision(revision), stamp_ms)),
            };
            let counters = Counters { compacted: Revision(compacted), ..counters };
            assert_eq!(revision_at(&view, &counters, stamp_ms), expected, "{compacted}, {stamp_ms}");
        }
    }
}
