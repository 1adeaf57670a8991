//! Queries of the history of keys, newest change first.
//!
//! The changes of a key form a chain, see [`versions`](super::versions). For each key that existed at the compacted
//! revision, the change that made its record is kept. So a client can always read which change made a value, however
//! old the value is. The reply does not depend on the progress of reclaiming.

use crate::codec::damaged;
use crate::entry::counters::Counters;
use crate::history::events;
use crate::keys;
use crate::kv::{self, validate};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{KeyHistoryPosition, KeyHistoryQuery, KeyRange, QueryReply, Rejection};
use oarlock_types::event::{Event, Keyspace};
use oarlock_types::ids::Revision;
use std::ops::ControlFlow;

/// Maximum number of steps for a page. Each step finds a key or a change. With fewer, a history takes more queries.
/// With more, other requests wait longer for each page.
const PAGE_STEPS: usize = 128;
/// Number of bytes of changes after which a page ends.
const PAGE_BYTES: usize = 1 << 20;

/// Reads the next page.
pub(crate) fn read(
    view: &dyn View,
    counters: &Counters,
    query: &KeyHistoryQuery,
) -> Result<QueryReply, Rejection> {
    validate::range(&query.range)?;
    // A position outside of the range must not show keys that the client may not read.
    let is_outside = |place: &KeyHistoryPosition| !query.range.includes(&place.key);
    if query.after.as_ref().is_some_and(is_outside) {
        return Ok(QueryReply::KeyHistory { events: Vec::new(), next: None, compacted: counters.compacted });
    }
    let past = KeyHistoryReader { view, compacted: counters.compacted };
    let limit =
        if query.limit == 0 { usize::MAX } else { usize::try_from(query.limit).unwrap_or(usize::MAX) };
    let (mut events, mut bytes) = (Vec::<Event>::new(), 0);
    let mut place = query.after.clone();
    for _ in 0..PAGE_STEPS {
        if bytes >= PAGE_BYTES || events.len() >= limit {
            break;
        }
        let found = match &place {
            Some(KeyHistoryPosition { key, change: Some(change) }) => past.before(key, *change),
            _ => match past.next_key(&query.range, place.as_ref().map(|place| &place.key)) {
                Some(key) => past.newest(key),
                None => {
                    return Ok(QueryReply::KeyHistory { events, next: None, compacted: counters.compacted });
                }
            },
        };
        place = Some(found.place);
        bytes += found.event.as_ref().map_or(0, Event::content_bytes);
        events.extend(found.event);
    }
    Ok(QueryReply::KeyHistory { events, next: place, compacted: counters.compacted })
}

/// The result of a step.
struct HistoryStep {
    event: Option<Event>,
    /// Position of the next step.
    place: KeyHistoryPosition,
}

struct KeyHistoryReader<'v> {
    view: &'v dyn View,
    compacted: Revision,
}

impl KeyHistoryReader<'_> {
    /// Returns the first key after `behind` in the range that exists or existed.
    fn next_key(&self, range: &KeyRange, behind: Option<&Bytes>) -> Option<Bytes> {
        let range = match behind {
            Some(key) => range.after(key.clone(), false)?,
            None => range.clone(),
        };
        let (from, to) = keys::kv_span(&range);
        let present = first(self.view, &from, &to).map(|full| full.slice(1..));
        let (from, to) = keys::versions_span(&range);
        let past = first(self.view, &from, &to).map(|full| Bytes::from(version(&full).0));
        present.into_iter().chain(past).min()
    }

    /// Finds the latest change of a key.
    fn newest(&self, key: Bytes) -> HistoryStep {
        let at = match kv::head(self.view, &key) {
            Some(record) => Some(record.changed),
            None => self.deletion(&key, (Revision(u64::MAX), u32::MAX)),
        };
        self.history_step(key, at)
    }

    /// Finds the change of a key before the given one.
    fn before(&self, key: &Bytes, at: (Revision, u32)) -> HistoryStep {
        // At the compacted revision, the superseded change may be reclaimed already.
        let is_last = at.0 <= self.compacted;
        let event = if is_last { None } else { events::event(self.view, at) };
        // The position comes from the client, which may read only this key.
        let event = event.filter(|event| event.keyspace == Keyspace::Kv && event.key == *key);
        let before = event.and_then(|event| event.previous.or_else(|| self.deletion(key, at)));
        self.history_step(key.clone(), before)
    }

    /// Finds the last deletion of a key before this change, after which the key was created anew.
    fn deletion(&self, key: &Bytes, before: (Revision, u32)) -> Option<(Revision, u32)> {
        let (from, _) = keys::versions_span(&KeyRange::Key(key.clone()));
        let to = [keys::version(key, before.0).as_ref(), &[0]].concat();
        let mut found = None;
        self.view.scan(&from, &to, true, &mut |full, record| {
            let at = (version(full).1, crate::codec::event::decode_version(record));
            found = (at < before).then_some(at);
            if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        found.filter(|(revision, _)| *revision >= self.compacted)
    }

    fn history_step(&self, key: Bytes, at: Option<(Revision, u32)>) -> HistoryStep {
        let event = at.and_then(|at| events::event(self.view, at));
        let change = event.as_ref().map(|event| (event.revision, event.sub));
        HistoryStep { event, place: KeyHistoryPosition { key, change } }
    }
}

/// Returns the first full key of a span.
fn first(view: &dyn View, from: &[u8], to: &[u8]) -> Option<Bytes> {
    let mut found = None;
    view.scan_heads(from, to, false, &mut |key, _| {
        found = Some(Bytes::copy_from_slice(key));
        ControlFlow::Break(())
    });
    found
}

fn version(full: &[u8]) -> (Vec<u8>, Revision) {
    keys::parse_version(full).unwrap_or_else(|| damaged("version", "its key is unreadable"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::overlay::EntryOverlay;
    use crate::history::compaction::ReclaimProgress;
    use crate::view::{MemoryView, history_records};
    use oarlock_types::command::{KvOp, KvPut};
    use oarlock_types::ids::SessionId;

    struct World {
        view: MemoryView,
        counters: Counters,
    }

    impl World {
        fn change(&mut self, op: &KvOp) {
            let mut overlay = EntryOverlay::new(&self.view, self.counters);
            overlay.begin(SessionId(0));
            match op {
                KvOp::Put(put) => drop(kv::put(&mut overlay, put).expect("it has no conditions")),
                KvOp::Delete { range, .. } => {
                    drop(kv::delete(&mut overlay, range, false, 0).expect("few keys"));
                }
                other => panic!("{other:?}"),
            }
            let finished = overlay.finish();
            self.counters = finished.counters;
            self.view.write(&finished.mutations);
            self.view.write(&history_records(&finished.events).collect::<Vec<_>>());
        }

        fn put(&mut self, key: &str) {
            self.change(&KvOp::Put(KvPut { key: Bytes::from(key.to_owned()), ..KvPut::default() }));
        }

        fn delete(&mut self, key: &str) {
            let range = KeyRange::Key(Bytes::from(key.to_owned()));
            self.change(&KvOp::Delete { range, want_previous: false, limit: 0 });
        }

        /// Reads all pages. Returns key, revision and whether the key was put.
        fn read(&self, range: KeyRange, limit: u64) -> Vec<String> {
            let mut told = Vec::new();
            let mut query = KeyHistoryQuery { range, after: None, limit };
            for _ in 0..10_000 {
                let answer = read(&self.view, &self.counters, &query).expect("a good range");
                let QueryReply::KeyHistory { events, next, .. } = answer else { panic!("{answer:?}") };
                told.extend(events.iter().map(|event| {
                    let sign = if event.value().is_some() { '+' } else { '-' };
                    format!("{}{sign}{}", String::from_utf8_lossy(&event.key), event.revision)
                }));
                match next {
                    Some(place) => query.after = Some(place),
                    None => return told,
                }
            }
            panic!("it does not end: {told:?}");
        }

        fn reclaim(&mut self) {
            let mut progress = ReclaimProgress::load(&self.view);
            while !progress.is_done(self.counters.compacted) {
                let mutations = progress.step(&self.view, self.counters.compacted, 100);
                self.view.write(&mutations);
            }
        }
    }

    fn world() -> World {
        let mut world = World { view: MemoryView::default(), counters: Counters::FRESH };
        world.put("b"); // revision 2
        world.put("a");
        world.put("b");
        world.delete("b"); // revision 5
        world.put("c");
        world.put("b");
        world.put("b\0"); // revision 8
        world.delete("c");
        world
    }

    #[test]
    fn every_life_of_a_key_is_told_newest_first() {
        let world = world();
        let all = ["a+3", "b+7", "b-5", "b+4", "b+2", "b\0+8", "c-9", "c+6"];
        for limit in [0, 1, 2, 3, 100] {
            assert_eq!(world.read(KeyRange::prefix(b""), limit), all, "{limit} at once");
            assert_eq!(world.read(KeyRange::Key(Bytes::from("b")), limit), all[1..5]);
            assert_eq!(world.read(KeyRange::prefix(b"b"), limit), all[1..6]);
            assert!(world.read(KeyRange::Key(Bytes::from("d")), limit).is_empty());
        }
    }

    #[test]
    fn of_what_is_compacted_the_origin_of_each_value_stays() {
        for (mark, expected) in [
            (4, vec!["a+3", "b+7", "b-5", "b+4", "b\0+8", "c-9", "c+6"]),
            (5, vec!["a+3", "b+7", "b-5", "b\0+8", "c-9", "c+6"]),
            (6, vec!["a+3", "b+7", "b\0+8", "c-9", "c+6"]),
            (8, vec!["a+3", "b+7", "b\0+8", "c-9", "c+6"]),
            (9, vec!["a+3", "b+7", "b\0+8", "c-9"]),
        ] {
            let mut world = world();
            world.counters.compacted = Revision(mark);
            assert_eq!(world.read(KeyRange::prefix(b""), 0), expected, "before reclaiming up to {mark}");
            world.reclaim();
            assert_eq!(world.read(KeyRange::prefix(b""), 0), expected, "after reclaiming up to {mark}");
        }
    }

    #[test]
    fn many_changes_come_in_pages() {
        let mut world = World { view: MemoryView::default(), counters: Counters::FRESH };
        for step in 0..1_000 {
            if step % 7 == 6 { world.delete("k") } else { world.put("k") }
        }
        let told = world.read(KeyRange::Key(Bytes::from("k")), 0);
        assert_eq!(told.len(), 1_000);
        assert_eq!((told[0].as_str(), told[999].as_str()), ("k+1001", "k+2"));
    }

    /// Checks that a client with access to one key learns nothing about others by sending positions of their changes.
    #[test]
    fn a_change_of_another_key_leads_nowhere() {
        let world = world();
        let after = KeyHistoryPosition { key: Bytes::from("a"), change: Some((Revision(7), 0)) };
        let outside = KeyHistoryPosition { key: Bytes::from("b"), change: Some((Revision(7), 0)) };
        let below = KeyHistoryPosition { key: Bytes::new(), change: None };
        for (range, after) in [
            (KeyRange::Key(Bytes::from("a")), after),
            (KeyRange::Key(Bytes::from("a")), outside),
            (KeyRange::prefix(b"c"), below),
        ] {
            let query = KeyHistoryQuery { range, after: Some(after), limit: 0 };
            let answer = read(&world.view, &world.counters, &query).expect("a good range");
            assert_eq!(
                answer,
                QueryReply::KeyHistory { events: Vec::new(), next: None, compacted: Revision(0) }
            );
        }
    }
}
