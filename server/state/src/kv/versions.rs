//! Reads of the records that existed at an earlier revision.
//!
//! The changes of a key form a chain: its record names the event that made it, and each event the one that it
//! superseded. [Version records](crate::codec::event::version_record) lead to the chains that end in a deletion, and
//! into the middle of long ones.

use crate::codec::damaged;
use crate::history::events;
use crate::keys;
use crate::kv::{self, KeyRecord};
use crate::read_cost::{MeteredView, record_cost};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{KeyRange, KeyValue, successor};
use oarlock_types::ids::Revision;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Number of keys that are searched at once. A view's visitor must not scan, so the search for keys and the search for
/// their events alternate.
const PAGE_KEYS: usize = 256;
/// Maximum number of version records read for one page of keys. Removed keys have versions, too, so there may be many.
const PAGE_VERSIONS: usize = 4_096;
/// Number of versions of one key in a row after which the right one is looked up directly.
const VERSIONS_IN_A_ROW_MAX: usize = 32;
/// Size of the current records after which a page ends, in bytes.
const PAGE_VALUE_BYTES: usize = 1 << 20;
/// Cost of a key that has changed since the revision, as a number of records of unchanged keys.
const CHAIN_RECORDS: usize = 8;

/// The source of a key's earlier record.
pub(crate) enum PastLookup {
    /// The present record, because the key has not changed since.
    Same(KeyValue),
    /// Position of an event of the key: the one that made the earlier record, or a later one. [`event_shown_at`] finds
    /// the right one.
    Event((Revision, u32)),
}

/// A page of the keys of a range that exist or existed.
pub(crate) struct PastPage {
    /// Each key with the source of its record, in the order of reading.
    pub(crate) lookups: Vec<(Bytes, PastLookup)>,
    /// The range after these keys, if it is not exhausted.
    pub(crate) rest: Option<KeyRange>,
    /// Number of records read.
    pub(crate) looked_at: usize,
}

impl PastPage {
    /// Reads the first page of `range`, as it was at the revision `at`.
    pub(crate) fn read(view: &dyn View, range: &KeyRange, reverse: bool, at: Revision) -> Self {
        let present = CurrentKeys::read(view, range, reverse, at);
        let later =
            LaterVersions::read(view, &versions_through(range, present.end.as_ref(), reverse), reverse, at);
        let looked_at = present.lookups.len() + later.looked_at;
        let end = later.end.or(present.end);
        let mut lookups = present.lookups;
        // Version records lead to earlier events than the present records do, so they replace these.
        lookups.extend(later.events.into_iter().map(|(key, event)| (key, PastLookup::Event(event))));
        if let Some(end) = &end {
            lookups.retain(|key, _| if reverse { key >= end } else { key <= end });
        }
        let mut lookups: Vec<_> = lookups.into_iter().collect();
        if reverse {
            lookups.reverse();
        }
        Self { lookups, rest: end.and_then(|end| range.after(end, reverse)), looked_at }
    }
}

/// Finds the event that made a key's record at a revision, starting at that event or at a later one of the key. `None`
/// if the key did not exist.
pub(crate) fn event_shown_at(
    view: &dyn View,
    mut event: (Revision, u32),
    at: Revision,
) -> Option<(Revision, u32)> {
    while event.0 > at {
        let Some(later) = events::event(view, event) else {
            damaged("event", format_args!("{}.{} is missing", event.0, event.1))
        };
        event = later.previous?;
    }
    Some(event)
}

/// The number of keys in the first part of a range.
pub(crate) struct PastCount {
    /// Number of keys at the revision.
    pub(crate) keys: u64,
    /// The range after this part, if it is not exhausted.
    pub(crate) rest: Option<KeyRange>,
    /// Approximate number of records read.
    pub(crate) looked_at: usize,
}

/// Counts the keys that a range had at the revision `at`, until about `most` records were read. Keys that have not
/// changed since need no further read, and these are usually nearly all.
pub(crate) fn count(
    view: &dyn View,
    range: &KeyRange,
    reverse: bool,
    at: Revision,
    most: usize,
) -> PastCount {
    let mut present = CurrentCount::read(view, range, reverse, at, most);
    let later =
        LaterVersions::read(view, &versions_through(range, present.end.as_ref(), reverse), reverse, at);
    let mut looked_at = present.looked_at + later.looked_at;
    if let Some(end) = later.end {
        // Counts again, only up to the last key whose versions were read. The next page continues there.
        present = CurrentCount::read(view, &covered_range(range, &end, reverse), reverse, at, usize::MAX);
        looked_at += present.looked_at;
        present.end = Some(end);
    }
    let mut changed = present.changed;
    // Version records lead to earlier events than the present records do, so they replace these.
    changed.extend(later.events);
    looked_at += CHAIN_RECORDS * changed.len();

    let chains = MeteredView::new(view);
    let mut then = 0;
    while let Some((key, event)) = if reverse { changed.pop_last() } else { changed.pop_first() } {
        then += u64::from(event_shown_at(&chains, event, at).is_some());
        if chains.is_exhausted() {
            let covered = covered_range(range, &key, reverse);
            present.unchanged = CurrentCount::read(view, &covered, reverse, at, usize::MAX).unchanged;
            present.end = Some(key);
            break;
        }
    }
    let rest = present.end.and_then(|end| range.after(end, reverse));
    PastCount { keys: present.unchanged + then, rest, looked_at }
}

/// Returns the part of a range that a read has covered when it reached the key `end`.
fn covered_range(range: &KeyRange, end: &Bytes, reverse: bool) -> KeyRange {
    match range {
        KeyRange::Key(_) => range.clone(),
        KeyRange::Span { end: last, .. } if reverse => {
            KeyRange::Span { start: end.clone(), end: last.clone() }
        }
        KeyRange::Span { start, .. } => KeyRange::Span { start: start.clone(), end: Some(successor(end)) },
    }
}

/// Returns the span of the versions of the keys that a read has covered when it reached the key `end`. So each page
/// reads only its own versions.
fn versions_through(range: &KeyRange, end: Option<&Bytes>, reverse: bool) -> (Vec<u8>, Vec<u8>) {
    let (from, to) = keys::versions_span(range);
    match end.map(|end| keys::versions_span(&KeyRange::Key(end.clone()))) {
        None => (from, to),
        Some((first, _)) if reverse => (first, to),
        Some((_, beyond)) => (from, beyond),
    }
}

/// The current records of a range's first keys.
#[derive(Default)]
struct CurrentKeys {
    lookups: BTreeMap<Bytes, PastLookup>,
    /// Last key of the page, if there are more.
    end: Option<Bytes>,
}

impl CurrentKeys {
    fn read(view: &dyn View, range: &KeyRange, reverse: bool, at: Revision) -> Self {
        let mut present = Self::default();
        let start = |key: Bytes, record: KeyRecord| {
            if record.changed.0 <= at {
                PastLookup::Same(record.into_key_value(key))
            } else {
                PastLookup::Event(record.changed)
            }
        };
        if let KeyRange::Key(key) = range {
            let found = kv::get(view, key).map(|record| (key.clone(), start(key.clone(), record)));
            present.lookups.extend(found);
            return present;
        }
        let (from, to) = keys::kv_span(range);
        let mut bytes = 0;
        view.scan(&from, &to, reverse, &mut |full, record| {
            if present.lookups.len() == PAGE_KEYS || bytes >= PAGE_VALUE_BYTES {
                let ends = &present.lookups;
                let last = if reverse { ends.first_key_value() } else { ends.last_key_value() };
                present.end = last.map(|(key, _)| key.clone());
                return ControlFlow::Break(());
            }
            bytes += full.len() + record.len();
            let key = Bytes::copy_from_slice(&full[1..]);
            present.lookups.insert(key.clone(), start(key, KeyRecord::decode(record)));
            ControlFlow::Continue(())
        });
        present
    }
}

/// The number of current records of a range's first keys.
#[derive(Default)]
struct CurrentCount {
    /// Number of keys that have not changed since the revision.
    unchanged: u64,
    /// Events that made the records of changed keys.
    changed: BTreeMap<Bytes, (Revision, u32)>,
    /// Last key that was read, if there may be more.
    end: Option<Bytes>,
    looked_at: usize,
}

impl CurrentCount {
    /// Reads until `most` records were read, or fewer if many keys have changed.
    fn read(view: &dyn View, range: &KeyRange, reverse: bool, at: Revision, most: usize) -> Self {
        let mut tally = Self::default();
        if let KeyRange::Key(key) = range {
            kv::get(view, key).into_iter().for_each(|record| tally.add(key, &record, at));
            return tally;
        }
        let (from, to) = keys::kv_span(range);
        let mut cost = 0;
        view.scan(&from, &to, reverse, &mut |full, record| {
            cost += record_cost(full.len() + record.len());
            tally.add(&full[1..], &KeyRecord::decode(record), at);
            if cost >= most || CHAIN_RECORDS * tally.changed.len() >= most {
                tally.end = Some(Bytes::copy_from_slice(&full[1..]));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        tally
    }

    fn add(&mut self, key: &[u8], record: &KeyRecord, at: Revision) {
        self.looked_at += 1;
        if record.changed.0 <= at {
            self.unchanged += 1;
        } else {
            self.changed.insert(Bytes::copy_from_slice(key), record.changed);
        }
    }
}

/// The version records of a range's first keys.
#[derive(Default)]
struct LaterVersions {
    /// First event after the revision of each key that has one, as far as version records show it.
    events: BTreeMap<Bytes, (Revision, u32)>,
    /// The last key whose versions were read, if there may be more.
    end: Option<Bytes>,
    looked_at: usize,
}

impl LaterVersions {
    /// Reads the versions in `[from, to)` until the page is full. The span contains all versions of a key or none.
    fn read(view: &dyn View, (from, to): &(Vec<u8>, Vec<u8>), reverse: bool, at: Revision) -> Self {
        let mut later = Self::default();
        let (mut from, mut to) = (from.clone(), to.clone());
        while let Some(key) = later.walk(view, (&from[..], &to[..]), reverse, at) {
            // The key has too many versions to read all of them.
            let (first, beyond) = keys::versions_span(&KeyRange::Key(key.clone()));
            if let Some(event) = first_after(view, &key, at) {
                later.events.insert(key.clone(), event);
            }
            later.end = Some(key);
            if reverse { to = first } else { from = beyond }
        }
        later
    }

    /// Reads until the page is full, or up to a key with many versions, which is returned.
    fn walk(
        &mut self,
        view: &dyn View,
        (from, to): (&[u8], &[u8]),
        reverse: bool,
        at: Revision,
    ) -> Option<Bytes> {
        // The key whose versions are being read, and their number so far.
        let mut present: Option<(Bytes, usize)> = None;
        let mut is_long = false;
        let mut is_cut = false;
        view.scan(from, to, reverse, &mut |full, record| {
            let Some((key, revision)) = keys::parse_version(full) else {
                damaged("version", "its key is unreadable")
            };
            if present.as_ref().is_none_or(|(present, _)| *present != key) {
                let before = present.replace((Bytes::from(key), 0));
                self.end = before.map(|(key, _)| key).or(self.end.take());
                is_cut = self.events.len() >= PAGE_KEYS || self.looked_at >= PAGE_VERSIONS;
                if is_cut {
                    return ControlFlow::Break(());
                }
            }
            let Some((key, versions)) = &mut present else { return ControlFlow::Break(()) };
            *versions += 1;
            self.looked_at += 1;
            is_long = *versions > VERSIONS_IN_A_ROW_MAX;
            if is_long {
                return ControlFlow::Break(());
            }
            if revision > at {
                let event = (revision, crate::codec::event::decode_version(record));
                self.events
                    .entry(key.clone())
                    .and_modify(|first| *first = event.min(*first))
                    .or_insert(event);
            }
            ControlFlow::Continue(())
        });
        if is_long {
            return present.map(|(key, _)| key);
        }
        if !is_cut {
            self.end = None;
        }
        None
    }
}

/// Finds the first event of a key after a revision that has a version record.
fn first_after(view: &dyn View, key: &Bytes, at: Revision) -> Option<(Revision, u32)> {
    let (_, beyond) = keys::versions_span(&KeyRange::Key(key.clone()));
    let mut first = None;
    view.scan(&keys::version(key, at.next()), &beyond, false, &mut |full, record| {
        first = keys::parse_version(full)
            .map(|(_, revision)| (revision, crate::codec::event::decode_version(record)));
        ControlFlow::Break(())
    });
    first
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::counters::Counters;
    use crate::entry::overlay::EntryOverlay;
    use crate::view::{MemoryView, history_records};
    use oarlock_types::command::KvPut;
    use oarlock_types::ids::SessionId;
    use std::cell::Cell;

    fn key(number: u64) -> Bytes {
        Bytes::from(format!("{number:04}"))
    }

    /// Puts a key, or removes it if it exists.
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

    /// A view that counts the records that scans visit.
    struct CountingView<'v>(&'v MemoryView, Cell<usize>);

    impl View for CountingView<'_> {
        fn get(&self, key: &[u8]) -> Option<Bytes> {
            self.0.get(key)
        }

        fn scan(
            &self,
            from: &[u8],
            to: &[u8],
            reverse: bool,
            visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
        ) {
            self.0.scan(from, to, reverse, &mut |key, value| {
                self.1.set(self.1.get() + 1);
                visit(key, value)
            });
        }
    }

    /// The revisions of the events whose records a revision shows.
    fn read(view: &dyn View, range: &KeyRange, reverse: bool, at: Revision) -> Vec<Revision> {
        let (mut events, mut rest) = (Vec::new(), Some(range.clone()));
        while let Some(range) = rest {
            let page = PastPage::read(view, &range, reverse, at);
            events.extend(page.lookups.into_iter().filter_map(|(_, start)| match start {
                PastLookup::Same(record) => Some(record.mod_revision),
                PastLookup::Event(event) => event_shown_at(view, event, at).map(|(revision, _)| revision),
            }));
            rest = page.rest;
        }
        events
    }

    /// The number of keys, counted in steps of about `most` records.
    fn total(view: &dyn View, range: &KeyRange, reverse: bool, at: Revision, most: usize) -> u64 {
        let (mut keys, mut rest) = (0, Some(range.clone()));
        while let Some(range) = rest {
            let part = count(view, &range, reverse, at, most);
            (keys, rest) = (keys + part.keys, part.rest);
        }
        keys
    }

    #[test]
    fn pages_show_all_keys_as_they_were() {
        let (mut view, mut counters) = (MemoryView::default(), Counters::FRESH);
        let mut past = Vec::new();
        for step in 0..6_000_u64 {
            // Some keys change all the time; many are removed and created again.
            let number = if step % 3 == 0 { step % 7 * 150 } else { step * 7_919 % 1_009 };
            change(&mut view, &mut counters, key(number), step % 5 == 1);
            if step >= 3_000 && step % 500 == 0 {
                let records = view.records.range(Bytes::from("k")..Bytes::from("l"));
                let records =
                    records.map(|(full, record)| (full.clone(), KeyRecord::decode(record).changed.0));
                past.push((counters.revision, records.collect::<Vec<_>>()));
            }
        }
        let part = KeyRange::Span { start: key(140), end: Some(key(760)) };
        for (at, then) in past {
            assert!(then.len() > 2 * PAGE_KEYS, "several pages");
            for range in [KeyRange::prefix(b""), part.clone(), KeyRange::Key(key(150)), KeyRange::Key(key(2))]
            {
                let (from, to) = keys::kv_span(&range);
                let within = then.iter().filter(|(key, _)| (&from..&to).contains(&key));
                let mut expected: Vec<_> = within.map(|(_, event)| *event).collect();
                assert_eq!(read(&view, &range, false, at), expected, "{range:?} at {at}");
                for (reverse, most) in [(false, 1), (false, 100), (true, 7), (true, usize::MAX)] {
                    let keys = total(&view, &range, reverse, at, most);
                    assert_eq!(keys, expected.len() as u64, "{range:?} at {at}, {most} at once");
                }
                expected.reverse();
                assert_eq!(read(&view, &range, true, at), expected, "{range:?} at {at}, reverse");
            }
        }
    }

    /// Checks that every step is short, although removed keys leave versions, and a key that changes all the time
    /// leaves many.
    #[test]
    fn no_step_looks_at_everything() {
        let (mut view, mut counters) = (MemoryView::default(), Counters::FRESH);
        for step in 0..30_000 {
            let (number, removes) = if step % 3 == 0 { (0, false) } else { (1 + step / 3, step % 3 == 2) };
            change(&mut view, &mut counters, key(number), removes);
        }
        let all = KeyRange::prefix(b"");
        for at in [counters.revision, Revision(counters.revision.get() / 2)] {
            let mut rest = Some(all.clone());
            let (mut keys, mut most) = (0, 0);
            while let Some(range) = rest {
                let seen = CountingView(&view, Cell::new(0));
                let part = count(&seen, &range, false, at, 1_000);
                (keys, rest, most) = (keys + part.keys, part.rest, most.max(seen.1.get()));
            }
            assert!(most < 3 * PAGE_VERSIONS, "{most} records in one step");
            assert!((1..=2).contains(&keys), "{keys} keys: one comes and goes");
        }
    }

    #[test]
    fn each_version_is_looked_at_by_one_page() {
        let (mut view, mut counters) = (MemoryView::default(), Counters::FRESH);
        for step in 0..16_000 {
            change(&mut view, &mut counters, key(step % 1_000), false);
        }
        for reverse in [false, true] {
            let counted = CountingView(&view, Cell::new(0));
            let events = read(&counted, &KeyRange::prefix(b""), reverse, counters.revision);
            assert_eq!(events.len(), 1_000);
            let visited = counted.1.get();
            assert!(visited < 2_010, "{visited} records for 1,000 keys with a version each");
        }
    }
}
