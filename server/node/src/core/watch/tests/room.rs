//! Tests of watches on a member that is short of memory.

use super::{KEEP_ALL, NOTHING, TestHub, at, put, span, spec};
use crate::core::client_room::ClientRoom;
use crate::core::request::{Origin, WatchSpec};
use crate::core::watch::hub::HubOptions;
use crate::core::watch::{MachineReader, StateReader};
use oarlock_types::command::{KeyRange, KvOp, KvTxn, QueryReply};
use oarlock_types::{Command, Query, Rejection, Revision};
use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard};

const MIB: usize = 1 << 20;
const FROM_HISTORY: HubOptions = HubOptions { recent_bytes: 0, page_bytes: MIB, ..KEEP_ALL };

#[derive(Debug)]
pub(super) struct ScriptedRoom(Mutex<ScriptedRoomState>);

#[derive(Debug)]
pub(super) struct ScriptedRoomState {
    pub(super) unsent: usize,
    free_for_frames: usize,
    free_for_watches: usize,
}

impl ScriptedRoom {
    pub(super) fn state(&self) -> MutexGuard<'_, ScriptedRoomState> {
        self.0.lock().expect("no panic")
    }
}

fn take(free: &mut usize, bytes: usize) -> bool {
    free.checked_sub(bytes).map(|left| *free = left).is_some()
}

impl ClientRoom for ScriptedRoom {
    fn reserve_response(&self, _origin: Origin, bytes: usize) -> bool {
        take(&mut self.state().free_for_frames, bytes)
    }

    fn response_bytes(&self) -> usize {
        self.state().unsent
    }

    fn response_bytes_max(&self) -> usize {
        12 * MIB
    }

    fn reserve_standing(&self, _conn: u64, bytes: usize) -> bool {
        take(&mut self.state().free_for_watches, bytes)
    }

    fn release_standing(&self, _conn: u64, bytes: usize) {
        self.state().free_for_watches += bytes;
    }
}

struct QueryCounter<'s>(MachineReader<'s>, Cell<usize>);

impl StateReader for QueryCounter<'_> {
    fn read(&self, query: &Query) -> Result<QueryReply, Rejection> {
        self.1.set(self.1.get() + 1);
        self.0.read(query)
    }

    fn revision(&self) -> Revision {
        self.0.revision()
    }

    fn compacted(&self) -> Revision {
        self.0.compacted()
    }

    fn quiet_until(&self, _range: &KeyRange, since: Revision) -> (Revision, usize) {
        (since, 0)
    }
}

impl TestHub {
    pub(super) fn with_room(options: HubOptions) -> (Self, Arc<ScriptedRoom>) {
        let state = ScriptedRoomState { unsent: 0, free_for_frames: 1 << 30, free_for_watches: 1 << 30 };
        let room = Arc::new(ScriptedRoom(Mutex::new(state)));
        let world = Self::new(options);
        (Self { hub: world.hub.with_room(room.clone()), ..world }, room)
    }

    /// Lets the watches catch up, and returns how often they read the state.
    fn count_reads(&mut self) -> usize {
        let source = QueryCounter(self.state.source(), Cell::new(0));
        while self.hub.catch_up(MIB, &source, &mut self.out) {}
        source.1.get()
    }

    /// Deletes so many MiB in one revision, while the watches from 1 to `watches` want the previous records.
    fn delete_watched(&mut self, mebibytes: usize, watches: u64) {
        (0..mebibytes).for_each(|n| self.apply(vec![put(&format!("a{n}"), &"v".repeat(MIB))]));
        (1..=watches)
            .for_each(|tag| self.watch(tag, WatchSpec { want_previous: true, ..spec(span("a", "b"), 0) }));
        self.out.clear();
        let then = vec![KvOp::Delete { range: span("a", "b"), want_previous: false, limit: 0 }];
        self.apply(vec![Command::Txn(KvTxn { then, ..KvTxn::default() })]);
    }
}

#[test]
fn a_watch_without_room_reads_nothing_until_it_has_room_and_misses_nothing() {
    let (mut world, room) = TestHub::with_room(FROM_HISTORY);
    world.watch(1, spec(span("a", "b"), 0));
    world.watch(2, spec(span("b", "c"), 0));
    room.state().free_for_frames = 0;
    for key in ["a1", "a2"] {
        world.apply(vec![put(key, &"v".repeat(10_000))]);
    }
    world.apply(vec![put("b", "small")]);
    assert_eq!(world.count_reads(), 0);
    assert_eq!(world.texts(1), ["created 2"]);
    assert_eq!(world.texts(2), ["created 2", "4=b through 4"]);

    for expected in ["2=a1 through 2", "3=a2 through 4"] {
        room.state().free_for_frames = 11_000;
        assert_eq!(world.count_reads(), 1);
        assert_eq!(world.texts(1), [expected]);
    }
}

#[test]
fn a_large_revision_is_collected_only_with_room() {
    let (mut world, room) = TestHub::with_room(FROM_HISTORY);
    room.state().free_for_frames = 0;
    world.delete_watched(10, 2);
    world.catch_up();
    for tag in [1, 2] {
        assert_eq!(world.count_reads(), 0);
        assert!(world.out.is_empty());
        room.state().free_for_frames = 11 * MIB;
        world.catch_up();
        assert_eq!(world.out.len(), 1);
        assert_eq!(world.events(tag).len(), 10);
    }
}

#[test]
fn a_revision_that_cannot_fit_is_measured_once_and_ends_its_watches_as_compacted() {
    let (mut world, _room) = TestHub::with_room(FROM_HISTORY);
    world.delete_watched(40, 20);
    let reads = world.count_reads();
    assert!(reads < 40, "{reads} reads");
    (1..=20).for_each(|tag| assert_eq!(world.texts(tag), ["compacted 43"]));

    world.watch(21, spec(span("a", "b"), 42));
    world.catch_up();
    assert_eq!(world.events(21).len(), 40, "the keys alone fit");
}

#[test]
fn a_watch_needs_standing_memory_until_it_ends() {
    let (mut world, room) = TestHub::with_room(KEEP_ALL);
    room.state().free_for_watches = 1_000;
    (1..=2).for_each(|tag| world.watch(tag, spec(span("a", "b"), 0)));
    assert!(world.texts(2)[0].contains("--memory-limit-bytes"));
    assert!(world.hub.cancel(at(1)));
    world.watch(2, spec(span("a", "b"), 0));
    assert_eq!(world.texts(2), ["created 2"]);
}

#[test]
fn requests_for_progress_queue_nothing_for_a_client_that_does_not_read() {
    let mut world = TestHub::new(HubOptions { first_credit: 1, ..KEEP_ALL });
    world.watch(1, spec(span("a", "b"), 0));
    world.out.clear();
    (0..3).for_each(|_| world.hub.request_progress(1, &mut world.out));
    world.catch_up();
    assert_eq!(world.texts(1), NOTHING);
    world.hub.credit(1, MIB);
    world.catch_up();
    assert_eq!(world.texts(1), ["progress 1"]);
}

#[test]
fn equal_watches_search_the_history_together() {
    let mut world = TestHub::new(HubOptions { recent_bytes: 0, ..KEEP_ALL });
    for key in ["x"; 50].into_iter().chain(["b"]).chain(["x"; 50]).chain(["a", "x"]) {
        world.apply(vec![put(key, &"v".repeat(200))]);
    }
    for tag in 1..=100 {
        world.watch(tag, spec(span("a", "b"), 1));
    }
    world.watch(101, spec(span("a", "c"), 1));

    let source = QueryCounter(world.state.source(), Cell::new(0));
    while world.hub.catch_up(1 << 20, &source, &mut world.out) {}
    let queries = source.1.get();
    assert!(queries < 500, "{queries} queries");
    assert!((1..=100).all(|tag| world.events(tag).len() == 1));
    assert_eq!(world.events(101).len(), 2);
}
