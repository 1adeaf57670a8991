//! Tests of watches for members and routing clients of a pool.

use super::{TestHub, at};
use crate::core::request::{EventFilter, WatchSpec};
use bytes::Bytes;
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
use oarlock_types::pool::{PoolEvent, PoolJoin, PoolOp, PoolPolicy, ShardSet};
use oarlock_types::{Command, EventKind, Revision, SessionId};

const POOL: Bytes = Bytes::from_static(b"p");
const SHARD: Bytes = Bytes::from_static(b"a");
const NOTHING: [&str; 0] = [];

/// The instance that belongs to a session.
fn instance(session: u64) -> Bytes {
    Bytes::from(format!("i{session}"))
}

fn joining(session: u64) -> PoolOp {
    let join = PoolJoin {
        instance: instance(session),
        session: SessionId(session),
        zone: String::new(),
        capacity: 1,
        address: String::new(),
        metadata: Bytes::new(),
    };
    PoolOp::Join { pool: POOL, join }
}

fn moving(session: u64) -> PoolOp {
    PoolOp::Move { pool: POOL, shard: SHARD, to: instance(session) }
}

fn pause() -> PoolOp {
    PoolOp::Pause { pool: POOL, for_ms: 1_000, reason: String::new() }
}

/// A watch of the pool with this filter.
fn spec(concern: EventFilter, start: Revision) -> WatchSpec {
    WatchSpec { concern, ..WatchSpec::of(Keyspace::Pool, KeyRange::Key(POOL), start) }
}

/// A watch of the events for the instance of a session.
fn own(session: u64, start: Revision) -> WatchSpec {
    spec(EventFilter::Member(instance(session)), start)
}

impl TestHub {
    /// A pool with one shard, which has no owner, and three members.
    fn pooled() -> Self {
        let mut world = Self::with_sessions(3);
        let shards = vec![(SHARD, 1)];
        world.pool(PoolOp::Create { pool: POOL, shards: ShardSet::Named, policy: PoolPolicy::default() });
        world.pool(PoolOp::AddShards { pool: POOL, shards });
        for session in 1..=3 {
            world.pool(joining(session));
        }
        world
    }

    fn pool(&mut self, op: PoolOp) {
        self.apply(vec![Command::Pool(op)]);
    }

    /// Events that a watch of the pool got since the last call.
    fn pool_events(&mut self, tag: u64) -> Vec<String> {
        self.events(tag).iter().map(|event| event_text(&event.kind)).collect()
    }
}

fn event_text(kind: &EventKind) -> String {
    let EventKind::Pool(event) = kind else { panic!("{kind:?} is of no pool") };
    let text = String::from_utf8_lossy;
    match &**event {
        PoolEvent::Granted { instance, .. } => format!("granted {}", text(instance)),
        PoolEvent::Preparing { to, .. } => format!("prepares {}", text(to)),
        PoolEvent::MoveCancelled { to, .. } => format!("not to {}", text(to)),
        PoolEvent::ShardTuned { load, .. } => format!("load {load}"),
        PoolEvent::Paused { .. } => "paused".to_owned(),
        other => panic!("{other:?} was not asked for"),
    }
}

/// Grants the shard, reports its load, and starts to move it twice.
fn grant_and_move_shard(world: &mut TestHub) {
    world.pool(moving(1));
    let loads = vec![(SHARD, 50)];
    world.pool(PoolOp::Report { pool: POOL, instance: instance(1), session: SessionId(1), loads });
    world.pool(moving(2));
    world.pool(moving(3));
}

#[test]
fn a_member_gets_only_events_of_its_own_shards() {
    let mut world = TestHub::pooled();
    for tag in 1..=3 {
        world.watch(tag, own(tag, Revision(0)));
    }
    world.watch(8, spec(EventFilter::Routes, Revision(0)));
    world.watch(9, spec(EventFilter::Everything, Revision(0)));
    grant_and_move_shard(&mut world);
    assert_eq!(world.pool_events(1), ["granted i1", "prepares i2", "not to i2", "prepares i3"]);
    assert_eq!(world.pool_events(2), ["prepares i2", "not to i2"]);
    assert_eq!(world.pool_events(3), ["prepares i3"]);
    assert_eq!(world.pool_events(8), ["granted i1"], "whoever keeps routes hears of owners");
    let all = ["granted i1", "load 50", "prepares i2", "not to i2", "prepares i3"];
    assert_eq!(world.pool_events(9), all, "whoever follows the pool hears everything");
    world.pool(pause());
    for tag in [1, 2, 3, 9] {
        assert_eq!(world.pool_events(tag), ["paused"], "it concerns them all");
    }
    assert_eq!(world.pool_events(8), NOTHING);
}

#[test]
fn a_member_gets_missed_events_after_reconnecting() {
    let mut world = TestHub::pooled();
    let start = world.hub.through.next();
    grant_and_move_shard(&mut world);
    world.hub.recent.reset(world.hub.through);
    for tag in [2, 3] {
        world.watch(tag, own(tag, start));
    }
    world.catch_up();
    assert_eq!(world.pool_events(2), ["prepares i2", "not to i2"]);
    assert_eq!(
        world.pool_events(3),
        ["not to i2", "prepares i3"],
        "who owned the shard is not known any more"
    );
    assert!(world.hub.cancel(at(2)));
    assert_eq!(world.pool_events(2), NOTHING);
    world.pool(pause());
    assert_eq!((world.pool_events(2).len(), world.pool_events(3).len()), (0, 1), "one has stopped listening");
}
