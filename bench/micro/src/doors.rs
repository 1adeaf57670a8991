//! Work that APIs and watches do for one client. Its cost must not grow with the number of other clients.

use super::apply::MemoryState;
use super::growth::Growth;
use super::{COUNT, KEYS, Run, key, proposal, put, write};
use bytes::Bytes;
use oarlock_doors::discovery::filter::Filter;
use oarlock_doors::discovery::table::ServiceTable;
use oarlock_node::core::request::{EventFilter, Origin, WatchSpec};
use oarlock_node::core::watch::MachineReader;
use oarlock_node::core::watch::hub::{Hub, HubOptions};
use oarlock_node::shell::handle::frame_bytes;
use oarlock_types::command::{KeyRange, KeyValue};
use oarlock_types::event::{EventUsers, Keyspace};
use oarlock_types::lock::{LockClaim, LockEvent, LockLoss, LockMode};
use oarlock_types::pool::{PoolEvent, ShardLossReason};
use oarlock_types::{Cause, Event, EventKind, Revision, SessionId};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::hint::black_box;

/// Pieces of work for one client, each with a limit for the growth of its cost.
pub const DOORS: [Growth; 5] = [
    Growth {
        name: "tell of a grant before so many waiters",
        prepare: grant_lock,
        few: 1_000,
        percent_max: 120,
    },
    Growth {
        name: "tell of a move among so many members",
        prepare: grant_shard,
        few: 1_000,
        percent_max: 120,
    },
    Growth {
        name: "come back to quiet keys after so many writes",
        prepare: come_back,
        few: 1_000,
        percent_max: 130,
    },
    Growth {
        name: "tell who reads beside so many who do not",
        prepare: silent_readers,
        few: 100,
        percent_max: 120,
    },
    Growth {
        name: "draw from a service of so many instances",
        prepare: select_instances,
        few: 1_000,
        percent_max: 130,
    },
];

const NAME: Bytes = Bytes::from_static(b"name");
/// Connection of the only client that reads its events.
const READER: u64 = 0;

fn hub(untaken_bytes: usize, revision: Revision) -> Hub {
    let options = HubOptions {
        recent_bytes: 1 << 20,
        first_credit: 1 << 30,
        unread_bytes: untaken_bytes,
        page_bytes: 1 << 20,
        progress_us: u64::MAX,
    };
    Hub::new(options, revision)
}

fn event(keyspace: Keyspace, key: Bytes, kind: EventKind, revision: Revision) -> Event {
    let (cause, session) = (Cause::Request, SessionId(1));
    Event {
        keyspace,
        revision,
        sub: 0,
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

/// Measures the events of a lock that passes from its holder to the first waiter, while every waiter watches its own
/// claim.
fn grant_lock(waiters: u64) -> Run {
    let claim = |session| LockClaim { session: SessionId(session), request: 1 };
    let token = Revision(1);
    let lost = LockEvent::Lost { claim: claim(1), token, loss: LockLoss::Released, withheld_until_ms: 0 };
    let (mode, metadata) = (LockMode::Exclusive, Bytes::new());
    let granted = LockEvent::Granted { claim: claim(2), ticket: token, priority: 0, mode, metadata };
    let events = [lost, granted].map(|what| EventKind::Lock(Box::new(what)));
    publish(Keyspace::Lock, (1..=waiters).map(|number| EventFilter::Claim(claim(number))), events)
}

/// Measures the events of a shard that moves from one member of a pool to another, while every member watches its own
/// shards.
fn grant_shard(members: u64) -> Run {
    let (shard, instance) = (Bytes::from_static(b"0"), |number: u64| Bytes::from(format!("i{number}")));
    let (epoch, loss) = (Revision(1), ShardLossReason::Moved);
    let lost =
        PoolEvent::Lost { shard: shard.clone(), instance: instance(1), epoch, loss, withheld_until_ms: 0 };
    let granted = PoolEvent::Granted { shard, instance: instance(2), session: SessionId(2), epoch };
    let events = [lost, granted].map(|what| EventKind::Pool(Box::new(what)));
    publish(Keyspace::Pool, (1..=members).map(|number| EventFilter::Member(instance(number))), events)
}

/// Returns a run that publishes two events, each of which concerns a single watch. Every watch has its own connection.
fn publish(keyspace: Keyspace, concerns: impl Iterator<Item = EventFilter>, kinds: [EventKind; 2]) -> Run {
    let state = MemoryState::new();
    let revision = state.machine.revision();
    let (mut hub, mut frames) = (hub(usize::MAX, revision), Vec::new());
    for (conn, concern) in (1..).zip(concerns) {
        let source = MachineReader { machine: &state.machine, view: &state.view };
        let spec = WatchSpec { concern, ..WatchSpec::of(keyspace, KeyRange::Key(NAME), Revision(0)) };
        hub.watch(Origin { conn, tag: 1 }, spec, &source, &mut frames).expect("a new name");
    }
    let next = revision.next();
    let events = kinds.map(|kind| event(keyspace, NAME, kind, next));
    Box::new(move || {
        frames.clear();
        let source = MachineReader { machine: &state.machine, view: &state.view };
        hub.publish(&events, next, &source, &mut frames);
        assert_eq!(frames.len(), 2, "nobody else is told");
    })
}

/// Measures how a client that reconnects watches keys that have not changed meanwhile, after `writes` writes to other
/// keys.
fn come_back(writes: u64) -> Run {
    let mut state = MemoryState::new();
    let start = state.machine.revision().next();
    for _ in (0..writes).step_by(COUNT as usize) {
        state.apply((KEYS - COUNT..KEYS).map(|number| proposal(write(put(key(number))))).collect());
    }
    let (mut hub, mut frames) = (hub(usize::MAX, state.machine.revision()), Vec::new());
    Box::new(move || {
        let source = MachineReader { machine: &state.machine, view: &state.view };
        for tag in 1..=COUNT {
            let spec = WatchSpec::of(Keyspace::Kv, KeyRange::Key(key(tag)), start);
            hub.watch(Origin { conn: READER, tag }, spec, &source, &mut frames).expect("a new name");
        }
        while hub.catch_up(usize::MAX, &source, &mut frames) {}
        assert_eq!(frames.len() as u64, COUNT, "each has begun, and has missed nothing");
        frames.clear();
        assert!((1..=COUNT).all(|tag| hub.cancel(Origin { conn: READER, tag })));
    })
}

/// Measures an event for a client that reads, while `silent` other clients watch the same key without reading. The
/// memory for their unread events is used up.
fn silent_readers(silent: u64) -> Run {
    let state = MemoryState::new();
    let revision = state.machine.revision();
    let next = revision.next();
    let (mut hub, mut frames) = (hub(0, revision), Vec::new());
    for conn in READER..=READER + silent {
        let source = MachineReader { machine: &state.machine, view: &state.view };
        let spec = WatchSpec::of(Keyspace::Kv, KeyRange::Key(NAME), Revision(0));
        hub.watch(Origin { conn, tag: 1 }, spec, &source, &mut frames).expect("a new name");
    }
    let value = Bytes::from_static(&[b'v'; 1 << 10]);
    let kind = EventKind::Put { value, create_revision: next, version: 1, owner: SessionId(0) };
    let events = [event(Keyspace::Kv, NAME, kind, next)];
    let mut run = move || {
        frames.clear();
        let source = MachineReader { machine: &state.machine, view: &state.view };
        hub.publish(&events, next, &source, &mut frames);
        let read = frames.iter().filter(|(to, _)| to.conn == READER);
        let bytes: usize = read.map(|(_, frame)| frame_bytes(frame)).sum();
        assert!(bytes > 0, "whoever reads is told");
        hub.credit(READER, bytes);
        frames.len()
    };
    // Run until each of the other clients has got all events that it may get without reading.
    while run() > 1 {}
    Box::new(move || assert_eq!(run(), 1))
}

/// Measures the selection of instances of a service: five for an HTTP response, and the addresses for a DNS response.
fn select_instances(instances: u64) -> Run {
    let record = |number: u64| {
        let address = std::net::Ipv4Addr::from(0x0a00_0000 + number as u32);
        KeyValue {
            key: format!("/oarlock/services/web/i{number}").into(),
            value: format!(r#"{{"address":"{address}","port":80,"weight":{}}}"#, 1 + number % 100).into(),
            create_revision: Revision(2),
            mod_revision: Revision(2),
            version: 1,
            owner: SessionId(1),
        }
    };
    let (all, _) = ServiceTable::of(Revision(2), (0..instances).map(record)).service("web");
    let filter = Filter::default();
    let mut chance = StdRng::seed_from_u64(1);
    // The first request after a change prepares the list that all later requests use.
    assert_eq!(all.roster(&filter).v4().len() as u64, instances);
    Box::new(move || {
        for _ in 0..100 {
            let roster = all.roster(&filter);
            assert_eq!(black_box(roster.sample().best(None, 5, &mut chance)).len(), 5);
            assert_eq!(black_box(roster.v4().nearest(None, 32, &mut chance)).0.len(), 32);
        }
    })
}
