//! Tests that compare a state store with a plain map, with flushes and crashes in between.

mod random;
mod removals;

use super::merge::LayerMerge;
use super::*;
use crate::storage::fault_disk::TestRandom;
use crate::storage::memory::MemoryBase;
use crate::storage::{VisitRecord, WriteBatch};
use oarlock_state::view::history_records;
use oarlock_state::{MemoryView, keys};
use oarlock_types::event::{EventUsers, Keyspace};
use oarlock_types::{Cause, EventKind, Revision, SessionId};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

fn options() -> StateOptions {
    StateOptions {
        freeze_bytes: 4000,
        freeze_records: 40,
        cache_bytes: 3000,
        scan_cache_bytes: 8000,
        ..StateOptions::default()
    }
}

fn mutation(key: &str, value: Option<&str>) -> Mutation {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    Mutation::new(bytes(key), value.map(bytes))
}

fn records(view: &dyn View, from: &[u8], to: &[u8], reverse: bool, limit: usize) -> Vec<(Bytes, Bytes)> {
    let mut found = Vec::new();
    if limit > 0 {
        view.scan(from, to, reverse, &mut |key, value| {
            found.push((Bytes::copy_from_slice(key), value.clone()));
            if found.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
    }
    found
}

fn everything(view: &dyn View) -> Vec<(Bytes, Bytes)> {
    records(view, FIRST_KEY, END_KEY, false, usize::MAX)
}

/// A store on a disk that is full for the first few writes.
#[derive(Default)]
struct FullDiskStore {
    base: MemoryBase,
    refusals: AtomicU32,
    scans: AtomicU32,
    scanned_records: AtomicU32,
}

impl BaseStore for FullDiskStore {
    fn get(&self, key: &[u8]) -> StorageResult<Option<Bytes>> {
        self.base.get(key)
    }
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitRecord<'_>) -> StorageResult<()> {
        self.scans.fetch_add(1, Relaxed);
        self.base.scan(from, to, reverse, &mut |key, value| {
            self.scanned_records.fetch_add(1, Relaxed);
            visit(key, value)
        })
    }
    fn write(&self, batch: &mut WriteBatch<'_>) -> StorageResult<()> {
        let is_full = self.refusals.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        if is_full { Err(StorageError::Full("no place".into())) } else { self.base.write(batch) }
    }
    fn checkpoint(&self, into: &Path) -> StorageResult<()> {
        self.base.checkpoint(into)
    }
    fn size_bytes(&self) -> u64 {
        self.base.size_bytes()
    }
}

#[test]
fn a_flush_waits_for_the_room_that_a_merge_has_taken() {
    let base = Arc::new(FullDiskStore { refusals: AtomicU32::new(3), ..FullDiskStore::default() });
    let mut store = StateStore::open(base.clone(), options()).expect("open");
    store.write(vec![mutation("a", Some("1"))], 1);
    let job = store.freeze_now().expect("a flush");
    drop(store.flushed(job.run().expect("there is room in the end")));
    assert_eq!(base.get(b"a").expect("in memory"), Some(Bytes::from("1")));
    assert_eq!(base.refusals.load(Relaxed), 0);
}

#[test]
fn the_base_is_searched_once_for_missing_records() {
    let base = Arc::new(FullDiskStore::default());
    let mut store = StateStore::open(base.clone(), options()).expect("open");
    let scans = || {
        for (from, to) in [("a", "c"), ("a", "b"), ("a", "c")] {
            records(&store, from.as_bytes(), to.as_bytes(), false, 9);
        }
        base.scans.swap(0, Relaxed)
    };
    assert_eq!((scans(), scans()), (1, 0));
    store.write(vec![mutation("a", Some("1"))], 1);
    let job = store.freeze_now().expect("a flush");
    drop(store.flushed(job.run().expect("flush")));
    assert_eq!(records(&store, b"a", b"c", false, 9).len(), 1, "it has it now");
}

#[test]
fn a_repeated_scan_needs_no_base_and_sees_each_write() {
    let base = Arc::new(FullDiskStore::default());
    let mut store = StateStore::open(base.clone(), options()).expect("open");
    let mut map = MemoryView::default();
    for (index, changes) in [(1, [("a", Some("1")), ("b", Some("1"))]), (2, [("a", None), ("b", Some("2"))])]
    {
        let changes = changes.map(|(key, value)| mutation(key, value));
        map.write(&changes);
        store.write(changes.into(), index);
        assert_eq!(everything(&store), everything(&map));

        let done = store.freeze_now().expect("a flush").run().expect("flush");
        assert_eq!(everything(&store), everything(&map));
        drop(store.flushed(done));
        assert_eq!(everything(&store), everything(&map));
    }
    assert_eq!(base.scans.load(Relaxed), 3, "one at first, and one after each flush");
}

#[test]
fn missing_counts_of_children_are_cached_until_they_are_written() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    let key = format!("{}/leaf\0", char::from(Space::Children.byte()));
    for (index, value) in (1..).zip([None, Some(""), None, Some("1"), None]) {
        store.write(vec![mutation(&key, value)], index);
        assert_eq!(store.get(key.as_bytes()), value.map(Bytes::from));
        assert_eq!(store.cache.get_mut().get(key.as_bytes()), Some(value.map(Bytes::from)));
    }
}

#[test]
fn a_scan_merges_all_layers_and_the_newest_wins() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    let mut index = 0;
    let mut write = |store: &mut StateStore, records: &[(&str, Option<&str>)]| {
        index += 1;
        store.write(records.iter().map(|(key, value)| mutation(key, *value)).collect(), index);
    };
    write(&mut store, &[("a", Some("base")), ("b", Some("base")), ("c", Some("base")), ("d", Some("base"))]);
    let job = store.freeze_now().expect("a flush");
    drop(store.flushed(job.run().expect("flush")));
    write(&mut store, &[("b", Some("frozen")), ("c", None), ("e", Some("frozen"))]);
    let job = store.freeze_now().expect("a flush");
    write(&mut store, &[("c", Some("active")), ("d", None), ("aa", Some("active")), ("e", None)]);
    let expected = ["a=base", "aa=active", "b=frozen", "c=active"];
    for reverse in [false, true] {
        let mut found: Vec<String> = records(&store, b"", b"z", reverse, usize::MAX)
            .iter()
            .map(|(key, value)| {
                format!("{}={}", String::from_utf8_lossy(key), String::from_utf8_lossy(value))
            })
            .collect();
        if reverse {
            found.reverse();
        }
        assert_eq!(found, expected);
    }
    assert_eq!((store.get(b"d"), store.get(b"b")), (None, Some(Bytes::from("frozen"))));
    assert_eq!((store.applied(), store.durable_applied()), (3, 1));
    drop(store.flushed(job.run().expect("flush")));
    assert_eq!(store.durable_applied(), 2);
}

#[test]
fn one_flush_runs_at_a_time_and_writers_learn_when_to_wait() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    assert!(store.freeze_now().is_none(), "there is nothing to flush");
    let value = "v".repeat(4100);
    store.write(vec![mutation("a", Some(&value))], 1);
    let job = store.maybe_freeze().expect("the threshold is reached");
    assert!(store.maybe_freeze().is_none() && store.is_flushing());
    for index in 3..6 {
        assert!(!store.is_overfull());
        store.write(vec![mutation(&format!("b{index}"), Some(&value))], index);
    }
    assert!(store.is_overfull() && store.freeze_now().is_none());
    assert!(store.overlay_bytes() > 4 * 4100);
    drop(store.flushed(job.run().expect("flush")));
    assert!(!store.is_overfull());
    let job = store.maybe_freeze().expect("the threshold is reached");
    drop(store.flushed(job.run().expect("flush")));
    assert_eq!((store.overlay_bytes(), store.durable_applied()), (0, 5));
}

#[test]
fn entries_without_mutations_advance_the_durable_index() {
    let base = Arc::new(MemoryBase::new());
    let mut store = StateStore::open(base.clone(), options()).expect("open");
    store.write(Vec::new(), 9);
    let job = store.freeze_now().expect("the applied index moved");
    drop(store.flushed(job.run().expect("flush")));
    let store = StateStore::open(base, options()).expect("open");
    assert_eq!((store.applied(), everything(&store).len()), (9, 0), "the index is no record of the state");
}

#[test]
fn new_records_are_sorted_in_steps() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    store.write((0..25).map(|number| mutation(&format!("k{number}"), Some("v"))).collect(), 1);
    assert_eq!([(); 4].map(|()| store.sort_step(Space::Kv, 10)), [false, false, true, true]);
    assert!(store.active_order.borrow().is_current(&store.active, b"k", b"l"));
}

/// A put of a key at a revision. Some are the second change of their transaction.
fn event(index: u64, key: &str) -> Event {
    let kind = EventKind::Put {
        value: Bytes::from(vec![b'v'; index as usize % 50]),
        create_revision: Revision(1),
        version: 16 * index, // such puts have versions
        owner: SessionId(0),
    };
    let (revision, sub) = (Revision(index - index % 3 / 2), (index % 3 / 2) as u32);
    let key = Bytes::copy_from_slice(key.as_bytes());
    let (keyspace, cause, session) = (Keyspace::Kv, Cause::Request, SessionId(0));
    Event {
        keyspace,
        revision,
        sub,
        key,
        kind,
        cause,
        session,
        previous: None,
        users: EventUsers::default(),
        stamp_ms: 0,
        znode: None,
    }
}

/// An overlay stores history as events, but reclaimed history is still removed from it.
#[test]
fn the_past_is_found_in_order_and_can_be_removed() {
    let base = Arc::new(MemoryBase::new());
    let mut store = StateStore::open(base, options()).expect("open");
    let mut map = MemoryView::default();
    let mut chance = TestRandom(11);
    let mut all = Vec::new();
    for index in 1..3_000_u64 {
        // No key changes twice in one revision.
        let key = format!("{:04}", 2 * chance.below(100) + index % 3 / 2);
        let event = event(index, &key);
        let mut mutations = vec![mutation(&format!("k{key}"), Some(&index.to_string()))];
        if let Some(old) = index.checked_sub(1 + chance.below(90)).filter(|old| *old > 0) {
            let removed = history_records(&all[old as usize - 1..old as usize]);
            mutations.extend(removed.map(|record| Mutation::new(record.key, None)));
        }
        history_records(std::slice::from_ref(&event)).for_each(|record| map.write(&[record]));
        map.write(&mutations);
        store.write_with_events(vec![event.clone()], mutations, index);
        assert_eq!(store.latest_events(), std::slice::from_ref(&event));
        all.push(event);
        // The events of a revision must be written together.
        let is_whole = index % 3 != 1;
        if is_whole && let Some(job) = store.maybe_freeze() {
            drop(store.flushed(job.run().expect("flush")));
        }
        let at = &all[index as usize - 1 - chance.below(60).min(index - 1) as usize];
        let (record, version) = (
            oarlock_state::codec::event::history_record(at).0,
            oarlock_state::codec::event::version_record(at).expect("it is of kv").0,
        );
        for key in [&record, &version] {
            assert_eq!(store.get(key), map.get(key), "{index}");
        }
        for (from, to) in [(&record[..], &b"i"[..]), (b"v0050", b"v0090"), (&version, b"w"), (b"", b"z")] {
            let (reverse, limit) = (chance.below(2) == 0, chance.below(30) as usize);
            let found = records(&store, from, to, reverse, limit);
            assert_eq!(found, records(&map, from, to, reverse, limit), "{index}");
        }
    }
}

#[test]
fn records_created_and_removed_between_flushes_are_not_written() {
    let base = Arc::new(MemoryBase::new());
    let mut store = StateStore::open(base.clone(), options()).expect("open");
    let creates = |key: &str| Mutation { creates: true, ..mutation(key, Some("v")) };
    store.write(vec![creates("a"), creates("b"), mutation("c", Some("v"))], 1);
    store.write(vec![creates("d"), mutation("d", Some("longer")), mutation("d", None)], 2);
    let news: Vec<_> = store.active.changes().map(|(key, _)| key).collect();
    assert_eq!(news, ["a", "b", "c"], "not even its removal");
    let job = store.freeze_now().expect("a flush");
    // The tombstone must hide the value that is being written to disk.
    store.write(vec![mutation("a", None)], 3);
    drop(store.flushed(job.run().expect("flush")));
    assert_eq!((store.get(b"a"), store.get(b"b").is_some()), (None, true));
    // The key is created again. The value on disk is still hidden, so the new one does not count as new to the layers
    // below.
    store.write(vec![creates("a"), mutation("a", None)], 4);
    assert_eq!(store.get(b"a"), None);
    let job = store.freeze_now().expect("a flush");
    drop(store.flushed(job.run().expect("flush")));
    assert_eq!((base.len(), store.get(b"a")), (3, None), "two records and the index");
}

/// A queue is often read from its first entry, and all former entries were before that one.
#[test]
fn scans_do_not_visit_short_lived_records() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    let creates = |key: &str| Mutation { creates: true, ..mutation(key, Some("v")) };
    let mut index = 0;
    let mut write = |store: &mut StateStore, mutations| {
        index += 1;
        store.write(mutations, index);
    };
    for number in 0..500 {
        write(&mut store, vec![creates(&format!("k{number:03}"))]);
        if number > 0 {
            write(&mut store, vec![mutation(&format!("k{:03}", number - 1), None)]);
        }
        let last = (Bytes::from(format!("k{number:03}")), Bytes::from("v"));
        assert_eq!(records(&store, b"k", b"l", false, 10), [last]);
        let order = store.active_order.borrow();
        let passed = LayerMerge::new(store.active.layers(&order, b"k", b"l", false), false).count();
        assert_eq!(passed, 1, "after {number} others");
    }
    write(&mut store, vec![mutation("k499", None), creates("k001")]);
    assert_eq!(records(&store, b"k", b"l", true, 10), [(Bytes::from("k001"), Bytes::from("v"))]);
}

/// The longest waiters of a lock are on disk by now.
#[test]
fn scans_pass_over_tombstones_of_a_queue_once() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    let key = |number: u64| format!("k{number:03}");
    store.write((0..200).map(|number| mutation(&key(number), Some("v"))).collect(), 1);
    let flush = |store: &mut StateStore| {
        let job = store.freeze_now().expect("a flush");
        drop(store.flushed(job.run().expect("flush")));
    };
    flush(&mut store);
    for number in 0..199 {
        store.write(vec![mutation(&key(number), None)], 2 + number);
        let next = (Bytes::from(key(number + 1)), Bytes::from("v"));
        assert_eq!(records(&store, b"k", b"l", false, 1), [next]);
        let void = store.tombstone_spans.borrow().first(b"k", b"l", false);
        let end = void.map_or_else(|| Bytes::from(key(0)), |(_, end)| end);
        assert!(end[..] >= *key(number.saturating_sub(5)).as_bytes(), "{end:?} after {number}");
        if number == 100 {
            flush(&mut store);
        }
    }
}

#[test]
fn no_scan_reads_many_large_values_that_were_removed_singly() {
    const KEYS: u64 = 1_009;
    // Ascending, descending, and scattered over more spans than are kept.
    for stride in [1, KEYS - 1, 389] {
        let base = Arc::new(FullDiskStore::default());
        let mut store = StateStore::open(base.clone(), options()).expect("open");
        let keys: Vec<_> = (0..KEYS).map(|number| format!("k{:04}", number * stride % KEYS)).collect();
        store.write(keys.iter().map(|key| mutation(key, Some(&"v".repeat(100)))).collect(), 1);
        let job = store.freeze_now().expect("a flush");
        drop(store.flushed(job.run().expect("flush")));
        let assert_few_reads = || {
            let read = base.scanned_records.swap(0, Relaxed);
            assert!(read < 50, "{read} values were read with stride {stride}");
        };

        for key in &keys {
            assert!(store.get(key.as_bytes()).is_some());
            store.write(vec![mutation(key, None)], store.applied() + 1);
            assert_few_reads();
        }
        assert_eq!(everything(&store), []);
        assert_few_reads();
    }
}

/// Tombstones use little memory, but every scan passes over them.
#[test]
fn many_removals_are_written_out_however_small_they_are() {
    let few = StateOptions { freeze_removals: 30, ..StateOptions::default() };
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), few).expect("open");
    let creates = |key: &str| Mutation { creates: true, ..mutation(key, Some("v")) };
    let remove = |store: &mut StateStore, first: u64, last: u64| {
        let keys = (first..last).map(|number| mutation(&format!("k{number:03}"), None));
        store.write(keys.collect(), store.applied() + 1);
    };
    store.write((0..100).map(|number| creates(&format!("k{number:03}"))).collect(), 1);
    remove(&mut store, 0, 60);
    assert!(store.maybe_freeze().is_none(), "nothing below is hidden by what came and went");
    let job = store.freeze_now().expect("a flush");
    drop(store.flushed(job.run().expect("flush")));
    remove(&mut store, 60, 89);
    store.write(vec![creates("k060"), mutation("k061", None)], store.applied() + 1);
    remove(&mut store, 89, 90);
    assert!(store.maybe_freeze().is_none(), "one of them came again");
    remove(&mut store, 90, 91);
    let job = store.maybe_freeze().expect("30 removals");
    drop(store.flushed(job.run().expect("flush")));
    assert_eq!(records(&store, b"k", b"l", false, 20).len(), 10);
}

#[test]
fn a_branch_goes_on_while_the_state_is_read_as_it_was() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    let values = |store: &StateStore| {
        let all = records(store, b"", b"z", false, usize::MAX);
        all.iter().map(|(_, value)| String::from_utf8_lossy(value).into_owned()).collect::<String>()
    };
    store.write(vec![mutation("a", Some("1")), mutation("b", Some("2")), mutation("c", Some("3"))], 1);
    assert_eq!(store.get(b"b"), Some(Bytes::from("2")), "it is in the cache now");
    let job = store.freeze_now().expect("a flush");
    store.write(vec![mutation("a", None)], 2);
    assert!(store.branch().is_none(), "two overlays are on their way already");
    drop(store.flushed(job.run().expect("flush")));
    let (mut branch, job) = store.branch().expect("nothing is in the way");
    branch.write(vec![mutation("b", Some("4")), mutation("d", Some("5"))], 3);
    assert_eq!((values(&store), values(&branch)), ("23".into(), "435".into()));
    // The flush ends while the branch is in use.
    drop(store.flushed(job.expect("something was written").run().expect("flush")));
    assert_eq!((values(&store), values(&branch)), ("23".into(), "435".into()));
    drop(store.adopt(branch));
    assert_eq!((store.applied(), store.durable_applied(), values(&store)), (3, 2, "435".into()));
    assert_eq!(store.get(b"b"), Some(Bytes::from("4")));
    let (branch, job) = store.branch().expect("nothing is in the way");
    drop(store.flushed(job.expect("something was written").run().expect("flush")));
    assert!(store.branch().is_some_and(|(_, job)| job.is_none()), "all of it is on the disk");
    drop(store.adopt(branch));
    assert_eq!(values(&store), "435");
}

#[test]
fn a_branch_with_a_copy_needs_no_flush_and_its_removals_reach_the_disk() {
    let base = Arc::new(MemoryBase::new());
    let mut store = StateStore::open(base.clone(), StateOptions::default()).expect("open");
    store.write(vec![mutation("old", Some("1"))], 1);
    let running = store.freeze_now().expect("a flush");
    store.write(vec![Mutation { creates: true, ..mutation("new", Some("2")) }], 2);

    let mut branch = store.branch_without_flush().expect("there is little to copy");
    branch.write(vec![mutation("new", None), mutation("old", None), mutation("last", Some("3"))], 3);
    drop(store.flushed(running.run().expect("flush")));
    assert!(store.freeze_now().is_none(), "the new key would stay on the disk");
    assert_eq!([store.get(b"new"), branch.get(b"new")], [Some(Bytes::from("2")), None]);

    drop(store.adopt(branch));
    let job = store.freeze_now().expect("flushes go on");
    drop(store.flushed(job.run().expect("flush")));
    let reopened = StateStore::open(base, StateOptions::default()).expect("open");
    assert_eq!(records(&reopened, b"a", b"z", false, usize::MAX), [("last".into(), "3".into())]);
}

#[test]
fn a_branch_can_write_into_a_tombstone_span() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    let key = |number: u64| format!("k{number}");
    let flushed = |store: &mut StateStore, job: Option<FlushJob>| {
        drop(store.flushed(job.expect("something was written").run().expect("flush")));
    };
    store.write((0..9).map(|number| mutation(&key(number), Some("v"))).collect(), 1);
    let job = store.freeze_now();
    flushed(&mut store, job);
    store.write((0..8).map(|number| mutation(&key(number), None)).collect(), 2);
    let first = |store: &StateStore| records(store, b"k", b"l", false, 1)[0].0.clone();
    assert_eq!(first(&store), key(8));
    assert!(store.tombstone_spans.borrow().first(b"k", b"l", false).is_some());
    let (mut branch, job) = store.branch().expect("nothing is in the way");
    branch.write(vec![mutation(&key(5), Some("v"))], 3);
    flushed(&mut store, job);
    drop(store.adopt(branch));
    assert_eq!(first(&store), key(5));
}

/// Otherwise, reclaimed and remaining records would alternate, and each change between them needs a new table.
#[test]
fn history_reclaimed_before_a_flush_is_not_written() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
    let all: Vec<Event> = (1..=6).map(|index| event(3 * index, "key")).collect();
    store.write_with_events(all[..2].to_vec(), Vec::new(), 1);
    let job = store.freeze_now().expect("a flush");
    drop(store.flushed(job.run().expect("flush")));
    let reclaimed = [&all[1], &all[2], &all[4]]
        .into_iter()
        .flat_map(|event| history_records(std::slice::from_ref(event)));
    store.write_with_events(all[2..].to_vec(), Vec::new(), 2);
    store.write(reclaimed.map(|record| Mutation::new(record.key, None)).collect(), 2);
    let told: Vec<_> = store.active.changes().map(|(key, value)| (key, value.is_some())).collect();
    let records = |event: &Event| {
        [
            oarlock_state::codec::event::history_record(event).0,
            oarlock_state::codec::event::version_record(event).expect("it is of kv").0,
        ]
    };
    let mut expected: Vec<_> = records(&all[1]).map(|key| (key, false)).into();
    expected.extend([&all[3], &all[5]].into_iter().flat_map(records).map(|key| (key, true)));
    expected.sort();
    assert_eq!(told, expected, "one removal, of what the disk has");
}

#[test]
fn a_scan_reads_nothing_that_heavy_entries_have_removed() -> StorageResult<()> {
    let base = Arc::new(FullDiskStore::default());
    let mut store = StateStore::open(base.clone(), options())?;
    let changes = |numbers: std::ops::Range<u64>, value| {
        numbers.map(|number| mutation(&format!("k{number}"), value)).collect()
    };
    store.write(changes(10..40, Some("value")), 1);
    for (index, removed) in [(2, 10..20), (3, 30..40)] {
        let (mut branch, flush) = store.branch().expect("no flush is in the way");
        branch.write_large(Vec::new(), None, changes(removed, None), index);
        drop(store.adopt(branch));
        drop(store.flushed(flush.expect("there were changes").run()?));
    }

    base.scans.store(0, Relaxed);
    assert_eq!(records(&store, b"k10", b"k19", false, 1), []);
    assert_eq!(records(&store, b"k30", b"k39", true, 1), []);
    assert_eq!(base.scans.load(Relaxed), 0);
    assert_eq!(records(&store, b"k", b"l", false, usize::MAX).len(), 10);
    Ok(())
}
