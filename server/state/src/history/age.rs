//! Age of the history, from the times in its events.
//!
//! Only time between two [clock steps](ClockStep) counts. So no jump of a wall clock makes history older, and neither
//! does a time without a leader.

use super::events::first_change;
use crate::entry::clock::{self, STEPS_KEPT};
use crate::entry::counters::Counters;
use crate::view::View;
use oarlock_types::ids::Revision;
use oarlock_types::time::{ClockStep, TimeSpan};

/// Finds the newest change above the compacted revision that was certainly `age_ms` old at the last entry.
pub(crate) fn revision_aged(view: &dyn View, counters: &Counters, age_ms: u64) -> Option<Revision> {
    // A state with a single time records no jumps.
    let now_ms = counters.separate_wall_ms?;
    let (span, time_ms) = go_back(&clock::steps(view), now_ms, age_ms)?;

    let end = counters.revision.next();
    let mut low = counters.compacted.next();
    let mut high = end;
    let mut found = None;
    while low < high {
        let middle = Revision(low.get().midpoint(high.get()));
        match first_change(view, middle, end) {
            Some((revision, stamp_ms)) if span.is_reached(revision.get(), stamp_ms, time_ms) => {
                low = revision.next();
                // Events without a time precede all others, and are as old as the next event or step.
                if stamp_ms > 0 || revision.get() <= span.after {
                    found = Some(revision);
                }
            }
            Some(_) | None => high = middle,
        }
    }
    found
}

/// Returns the span and the wall time of the moment `age_ms` before `now_ms`.
fn go_back(steps: &[ClockStep], now_ms: u64, mut age_ms: u64) -> Option<(TimeSpan, u64)> {
    let mut end_ms = now_ms;
    let mut last = u64::MAX;
    for step in steps.iter().rev() {
        let span_ms = end_ms.saturating_sub(step.after_ms);
        if age_ms <= span_ms {
            return Some((TimeSpan { after: step.position, last }, end_ms - age_ms));
        }
        age_ms -= span_ms;
        end_ms = step.before_ms;
        last = step.position;
    }

    // Before the oldest step that is kept, there may have been others.
    if steps.len() >= STEPS_KEPT {
        return None;
    }
    Some((TimeSpan { after: 0, last }, end_ms.checked_sub(age_ms)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::overlay::EntryOverlay;
    use crate::view::{MemoryView, history_records};
    use oarlock_types::event::{EventKind, Keyspace};
    use oarlock_types::ids::SessionId;
    use oarlock_types::level::ReleaseLevel;
    use oarlock_types::time::EntryStamp;

    const START_MS: u64 = 1 << 40;
    const YEAR_MS: i64 = 365 * 86_400_000;

    /// Makes one change a second, from revision 2 on, each at a release level and with an error of the wall clock.
    /// Returns the revisions that have an age of 0, 1, 2… seconds.
    fn aged(changes: impl IntoIterator<Item = (ReleaseLevel, i64)>) -> Vec<u64> {
        let mut view = MemoryView::default();
        let mut counters = Counters { log_ms: START_MS, ..Counters::FRESH };
        for (level, error_ms) in changes {
            let log_ms = counters.log_ms + 1_000;
            let wall_ms = Some(log_ms.saturating_add_signed(error_ms));
            let mut overlay = EntryOverlay::new(&view, Counters { level, ..counters });
            clock::advance(&mut overlay, EntryStamp { log_ms, wall_ms });
            overlay.begin(SessionId(0));
            let at = overlay.change();
            overlay.record(at, Keyspace::Kv, "k".into(), EventKind::Delete, None);

            let finished = overlay.finish();
            counters = finished.counters;
            view.write(&finished.mutations);
            view.write(&history_records(&finished.events).collect::<Vec<_>>());
        }
        (0..200)
            .filter_map(|seconds| revision_aged(&view, &counters, seconds * 1_000))
            .map(Revision::get)
            .collect()
    }

    #[test]
    fn no_clock_jump_changes_an_age() {
        for errors in [[0; 5], [0, 0, 0, YEAR_MS, YEAR_MS], [0, -YEAR_MS, -YEAR_MS, 0, YEAR_MS]] {
            assert_eq!(
                aged(errors.map(|error_ms| (ReleaseLevel(4), error_ms))),
                [6, 5, 4, 3, 2],
                "{errors:?}"
            );
        }
    }

    #[test]
    fn an_unknown_age_is_not_guessed() {
        assert_eq!(aged([2, 2, 4, 4].map(|level| (ReleaseLevel(level), 0))), [5, 4]);
        assert!(aged([(ReleaseLevel(3), 0); 3]).is_empty());
        assert_eq!(aged((0..100).map(|jumps| (ReleaseLevel(4), jumps * YEAR_MS))).len(), STEPS_KEPT);
    }
}
