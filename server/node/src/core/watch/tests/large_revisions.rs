//! Tests with very many changes or very many watches: nothing may have to wait until all are notified.

use super::{KEEP_ALL, NOTHING, TestHub, at, put, span, spec};
use crate::core::request::{Origin, Refusal, WatchFrame, WatchSpec};
use crate::core::watch::hub::{AddressedFrame, DELIVERIES_PER_ENTRY, HubOptions};
use bytes::Bytes;
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn};
use oarlock_types::{Command, Revision};
use std::collections::BTreeSet;

const KEYS: usize = 5_000;

fn all() -> KeyRange {
    span("a", "b")
}

fn removal() -> Command {
    let then = vec![KvOp::Delete { range: all(), want_previous: false, limit: 0 }];
    Command::Txn(KvTxn { then, ..KvTxn::default() })
}

impl TestHub {
    fn with_keys() -> Self {
        let mut world = Self::new(HubOptions { page_bytes: 1 << 20, ..KEEP_ALL });
        for thousand in 0..KEYS / 1_000 {
            let key = |n: usize| Bytes::from(format!("a{thousand}-{n}"));
            let put = |n| KvOp::Put(KvPut { key: key(n), ..KvPut::default() });
            let then = (0..1_000).map(put).collect();
            world.apply(vec![Command::Txn(KvTxn { then, ..KvTxn::default() })]);
        }
        world
    }

    /// Removes all keys in one revision, and returns that revision.
    fn remove_all(&mut self) -> Revision {
        self.apply(vec![removal()]);
        self.hub.through
    }

    /// Removes all keys, drops the events from memory, and starts two watches at the removal.
    fn with_two_watches_behind() -> (Self, Revision) {
        let mut world = Self::with_keys();
        let removed = world.remove_all();
        world.apply(vec![put("a", "x")]);
        world.hub.recent.reset(world.hub.through);
        for tag in [1, 2] {
            world.watch(tag, WatchSpec { want_previous: true, ..spec(all(), removed.get()) });
        }
        world.out.clear();
        (world, removed)
    }

    /// Lets watches that are behind catch up for one turn.
    fn step(&mut self) -> bool {
        self.hub.catch_up(1, &self.state.source(), &mut self.out)
    }

    /// Checks that a watch got the removal in a single frame, and each event once.
    fn check_removal_frame(&mut self, tag: u64, removed: Revision, later: usize) {
        let frames = self.frames(tag);
        let Some(WatchFrame::Events { events, through, .. }) = frames.first() else {
            panic!("watch {tag} was told {} frames", frames.len());
        };
        assert_eq!((events.len(), *through, frames.len()), (KEYS, removed, 1 + later), "watch {tag}");
        let subs: BTreeSet<u32> = events.iter().map(|event| event.sub).collect();
        assert_eq!(subs.len(), KEYS, "each change once");
    }
}

#[test]
fn very_many_changes_are_read_in_parts_and_delivered_in_one_frame() {
    let (mut world, removed) = TestHub::with_two_watches_behind();
    world.watch(3, spec(KeyRange::Key(Bytes::from_static(b"c")), removed.get()));
    world.out.clear();
    let mut steps = 1;
    while world.step() {
        steps += 1;
    }
    assert!(steps > 8, "two read two parts each, and what came later, in {steps} steps");
    let has_previous = |(_, frame): &(Origin, WatchFrame)| match frame {
        WatchFrame::Events { events, previous, .. } => events.len() == previous.len(),
        _ => false,
    };
    assert!(world.out.iter().all(has_previous));
    for tag in [1, 2] {
        world.check_removal_frame(tag, removed, 1);
    }
    assert_eq!(world.texts(3), NOTHING);
}

#[test]
fn a_cancelled_watch_does_not_delay_others() {
    let (mut world, removed) = TestHub::with_two_watches_behind();
    assert!(world.step() && world.step());
    assert!(world.hub.cancel(at(1)));
    world.catch_up();
    assert_eq!(world.texts(1), NOTHING);
    world.check_removal_frame(2, removed, 1);
}

/// The waiting watches are in no other queue, so nothing else would start them.
#[test]
fn a_watch_cancelled_at_its_turn_passes_the_turn_on() {
    let (mut world, removed) = TestHub::with_two_watches_behind();
    for tag in [3, 4] {
        world.watch(tag, spec(all(), removed.get()));
    }
    while world.out.iter().all(|(to, frame)| *to != at(1) || !matches!(frame, WatchFrame::Events { .. })) {
        assert!(world.step(), "the first one is told");
    }
    assert!(world.hub.cancel(at(2)));
    world.catch_up();
    for tag in [3, 4] {
        let told =
            |(to, frame): &&AddressedFrame| *to == at(tag) && matches!(frame, WatchFrame::Events { .. });
        assert_eq!(world.out.iter().filter(told).count(), 2, "watch {tag}");
    }
}

/// A client that stops reading gets its events when it reads again, and others do not wait for it.
#[test]
fn a_silent_client_does_not_keep_its_turn() {
    let mut world = TestHub::with_keys();
    let removed = world.remove_all();
    world.hub.recent.reset(world.hub.through);
    let origins = [1, 2, 3].map(|conn| Origin { conn, tag: 1 });
    for origin in origins {
        let watched =
            world.hub.watch(origin, spec(all(), removed.get()), &world.state.source(), &mut world.out);
        watched.expect("a new name");
    }
    // All watches reach the removal; only then does the second connection run out of credit.
    assert!(world.step() && world.step() && world.step());
    world.hub.connections.spend(2, KEEP_ALL.first_credit);
    world.out.clear();
    world.catch_up();
    let told = |world: &TestHub| world.out.iter().map(|(to, _)| to.conn).collect::<Vec<_>>();
    assert_eq!(told(&world), [1, 3]);
    world.hub.credit(2, KEEP_ALL.first_credit);
    world.catch_up();
    assert_eq!(told(&world), [1, 3, 2]);
}

#[test]
fn watches_get_very_many_changes_one_after_the_other() {
    let mut world = TestHub::with_keys();
    for tag in 1..=4 {
        world.watch(tag, spec(all(), 0));
    }
    world.out.clear();
    let removed = world.remove_all();
    assert!(world.out.is_empty(), "others have their turn first");
    world.catch_up();
    for tag in 1..=4 {
        world.check_removal_frame(tag, removed, 0);
    }
}

/// Checks that no watch is notified until all events are matched. Meanwhile, watches can begin and end.
#[test]
fn an_entry_with_very_many_changes_is_matched_in_turns() {
    let mut world = TestHub::with_keys();
    for tag in [1, 2] {
        world.watch(tag, spec(all(), 0));
    }
    let applied = world.apply_quietly(vec![removal()]);
    let mut turns = 1;
    while !world.hub.match_events(&applied.events, 1_000, &world.state.source()) {
        turns += 1;
        if turns == 3 {
            world.watch(3, spec(all(), 0));
            assert!(world.hub.cancel(at(2)));
        }
        world.catch_up();
        assert!(world.out.iter().all(|(_, frame)| matches!(frame, WatchFrame::Created { .. })));
    }
    assert_eq!(turns, 5);
    world.out.clear();
    world.hub.publish(&applied.events, applied.revision, &world.state.source(), &mut world.out);
    world.catch_up();
    for tag in [1, 3] {
        world.check_removal_frame(tag, applied.revision, 0);
    }
    assert!(world.out.is_empty());
}

/// Checking a span with many keys for changes takes long, even if little is read afterwards.
#[test]
fn looks_at_many_keys_take_turns() {
    let mut world = TestHub::with_keys();
    world.apply(vec![put("c", "x")]);
    world.hub.recent.reset(world.hub.through);
    for tag in 0..100 {
        world.watch(tag, spec(all(), world.hub.through.get()));
    }
    assert!(world.hub.catch_up(1 << 20, &world.state.source(), &mut world.out));
    assert!(world.hub.queue.len() > 80, "{} are left", world.hub.queue.len());
}

#[test]
fn very_many_watches_of_one_key_are_notified_in_turns() {
    let watches = DELIVERIES_PER_ENTRY as u64 + 1_000;
    let mut world = TestHub::new(KEEP_ALL);
    for conn in 0..watches {
        let (origin, key) = (Origin { conn, tag: 1 }, KeyRange::Key(Bytes::from_static(b"a")));
        world.hub.watch(origin, spec(key, 0), &world.state.source(), &mut world.out).expect("a new name");
    }
    world.out.clear();
    world.apply(vec![put("a", "x")]);
    assert_eq!(world.out.len(), DELIVERIES_PER_ENTRY);
    world.catch_up();
    let told: BTreeSet<u64> = world.out.iter().map(|(to, _)| to.conn).collect();
    assert_eq!((told.len() as u64, world.out.len() as u64), (watches, watches), "each once");
}

/// Users lost their permissions, so their watches get nothing more, even those reviewed last.
#[test]
fn very_many_watches_are_reviewed_in_turns() {
    let watches = 40_000;
    let mut world = TestHub::new(KEEP_ALL);
    for conn in 0..watches {
        let (origin, key) = (Origin { conn, tag: 1 }, KeyRange::Key(Bytes::from(format!("a{conn}"))));
        world.hub.watch(origin, spec(key, 0), &world.state.source(), &mut world.out).expect("a new name");
    }
    world.out.clear();
    let verdict = |origin: Origin, _: &WatchSpec| {
        if origin.conn.is_multiple_of(2) { Ok(()) } else { Err(Refusal::ShuttingDown) }
    };
    world.hub.begin_review();
    let mut turns = 0;
    while world.hub.has_unreviewed() {
        assert!(world.step(), "those who are behind wait for it");
        world.hub.review(&verdict, &mut world.out);
        turns += 1;
    }
    assert_eq!((turns, world.out.len() as u64, world.hub.len() as u64), (3, watches / 2, watches / 2));
}
