//! A search for the revision up to which a range of keys has not changed.
//!
//! Reconnecting clients ask for the changes that they missed, and most of their keys have none. The records of these
//! keys show that, without reading the events of all other keys.

use crate::codec::damaged;
use crate::history::events;
use crate::keys;
use crate::kv::KeyHead;
use crate::machine::Machine;
use crate::read_cost::MeteredView;
use crate::view::View;
use oarlock_types::command::KeyRange;
use oarlock_types::ids::Revision;
use std::ops::ControlFlow;

/// Maximum number of records that a search reads. With fewer, watches of larger ranges read all events. With more, a
/// search that finds nothing takes longer.
const RECORDS_MAX: usize = 1_000;
/// Cost of looking up an event, as a number of records read in order.
const EVENT_RECORDS: usize = 8;

impl Machine {
    /// Returns a revision before which the range has no change, from `since` on. Returns `since` itself if a longer
    /// search would be needed. The second result is the bytes of large records that it has read.
    pub fn unchanged_until(&self, view: &dyn View, range: &KeyRange, since: Revision) -> (Revision, usize) {
        if since < self.counters.compacted {
            return (since, 0);
        }
        let view = MeteredView::new(view);
        let first = first_change(&view, range, since, self.counters.revision.next(), RECORDS_MAX);
        (first.unwrap_or(since), view.bytes())
    }
}

/// Finds the first change of a range from `since` on; `next` if there is none. `None` if more than `most` records would
/// have to be read, or too many bytes.
fn first_change(
    view: &MeteredView<'_>,
    range: &KeyRange,
    since: Revision,
    next: Revision,
    most: usize,
) -> Option<Revision> {
    let mut search = FirstChangeSearch { view, since, first: next, left: most, changes: Vec::new() };
    let (from, to) = keys::kv_span(range);
    view.scan_heads(&from, &to, false, &mut |_, head| search.meet(KeyHead::decode(head).changed));
    // Removed keys have a version record each.
    let (from, to) = keys::versions_span(range);
    let from = if let KeyRange::Key(key) = range { keys::version(key, since).to_vec() } else { from };
    view.scan(&from, &to, false, &mut |full, record| {
        let Some((_, revision)) = keys::parse_version(full) else {
            damaged("version", "its key is unreadable")
        };
        search.meet((revision, crate::codec::event::decode_version(record)))
    });
    search.go_back()
}

struct FirstChangeSearch<'v> {
    view: &'v MeteredView<'v>,
    since: Revision,
    /// The earliest change so far.
    first: Revision,
    /// Records that may still be read.
    left: usize,
    /// Latest change of each key. Earlier ones may follow from it.
    changes: Vec<(Revision, u32)>,
}

impl FirstChangeSearch<'_> {
    fn must_give_up(&self) -> bool {
        self.left == 0 || self.view.is_exhausted()
    }

    fn meet(&mut self, event: (Revision, u32)) -> ControlFlow<()> {
        if self.must_give_up() {
            return ControlFlow::Break(());
        }
        self.left -= 1;
        if event.0 >= self.since {
            self.changes.push(event);
        }
        ControlFlow::Continue(())
    }

    /// Follows the changes of each key back to the first one since `since`.
    fn go_back(mut self) -> Option<Revision> {
        for mut event in std::mem::take(&mut self.changes) {
            while !self.must_give_up() {
                self.first = self.first.min(event.0);
                self.left = self.left.checked_sub(EVENT_RECORDS)?;
                match events::event(self.view, event).and_then(|event| event.previous) {
                    Some(before) if before.0 >= self.since => event = before,
                    Some(_) | None => break,
                }
            }
        }
        (!self.must_give_up()).then_some(self.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::counters::Counters;
    use crate::entry::overlay::EntryOverlay;
    use crate::kv;
    use crate::view::{MemoryView, history_records};
    use bytes::Bytes;
    use oarlock_types::command::KvPut;
    use oarlock_types::ids::SessionId;

    fn key(number: u64) -> Bytes {
        Bytes::from(format!("{number:03}"))
    }

    /// Puts a key, or removes it.
    fn change(view: &mut MemoryView, counters: &mut Counters, key: Bytes, removes: bool) {
        let mut overlay = EntryOverlay::new(view, *counters);
        overlay.begin(SessionId(0));
        if removes {
            kv::delete(&mut overlay, &KeyRange::Key(key), false, 0).expect("one key is not too much");
        } else {
            kv::put(&mut overlay, &KvPut { key, ..KvPut::default() }).expect("it has no conditions");
        }
        let finished = overlay.finish();
        *counters = finished.counters;
        view.write(&finished.mutations);
        view.write(&history_records(&finished.events).collect::<Vec<_>>());
    }

    #[test]
    fn no_change_is_passed_over() {
        let (mut view, mut counters) = (MemoryView::default(), Counters::FRESH);
        let mut changes = Vec::new();
        for step in 0..600_u64 {
            // Some keys change all the time, others rarely, and many are removed and created again.
            let (number, before) = (step * step % 37 % (1 + step / 20), counters.revision);
            change(&mut view, &mut counters, key(number), step % 4 == 1);
            if counters.revision > before {
                changes.push((counters.revision, number));
            }
        }
        let next = counters.revision.next();
        for since in (1..=next.get()).map(Revision) {
            for (first, end) in [(0, 100), (5, 20), (13, 14), (29, 30), (90, 95)] {
                let range = match end - first {
                    1 => KeyRange::Key(key(first)),
                    _ => KeyRange::Span { start: key(first), end: Some(key(end)) },
                };
                let of_range =
                    changes.iter().find(|(at, number)| *at >= since && (first..end).contains(number));
                let expected = of_range.map_or(next, |(at, _)| *at);
                let found = |most| first_change(&MeteredView::new(&view), &range, since, next, most);
                assert_eq!(found(usize::MAX), Some(expected), "{range:?} from {since}");
                assert!(found(40).is_none_or(|found| found == expected), "{range:?} from {since} in haste");
            }
        }
    }
}
