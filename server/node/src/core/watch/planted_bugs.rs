//! Planted bugs of watches: see `oarlock_state::planted_bugs`.

use oarlock_state::planted;
use oarlock_types::{Event, Revision};

/// Page with the bug `watch_drops_event`: a page for a watch that is behind lacks its last event.
pub(super) fn page(mut events: Vec<Event>) -> Vec<Event> {
    if planted("watch_drops_event") && events.len() > 1 {
        events.pop();
    }
    events
}

/// Start with the bug `future_is_now`: a watch that starts at a future revision gets the next events at once.
pub(super) fn start(start: Revision, next: Revision) -> Revision {
    if planted("future_is_now") { start.min(next) } else { start }
}

/// Next revision with the bug `watch_skips_snapshot`: a watch does not get the events that came with a snapshot.
pub(super) fn next_after_snapshot(next: Revision, now: Revision) -> Revision {
    if planted("watch_skips_snapshot") { now.next() } else { next }
}
