//! Measures frequent reads of the state: of single records, of ranges for clients, and of events for watches.

use super::apply::MemoryState;
use super::{COUNT, KEYS, Run, key, keys, proposal, put, write};
use bytes::Bytes;
use oarlock_doors::etcd::kv::answer;
use oarlock_node::core::request::{Origin, WatchSpec};
use oarlock_node::core::watch::MachineReader;
use oarlock_node::core::watch::hub::{Hub, HubOptions};
use oarlock_node::storage::memory::MemoryBase;
use oarlock_node::storage::state::{StateOptions, StateStore};
use oarlock_state::{Mutation, View};
use oarlock_types::command::{KeyRange, QueryReply, RangeQuery};
use oarlock_types::event::Keyspace;
use oarlock_types::{Query, Revision};
use prost::Message;
use std::hint::black_box;
use std::sync::Arc;

pub(super) fn records() -> Run {
    let mut store =
        StateStore::open(Arc::new(MemoryBase::new()), StateOptions::default()).expect("an empty map");
    let value = Bytes::from_static(&[b'v'; 256]);
    let mutation = |key: Bytes| Mutation::new(oarlock_state::keys::kv(&key), Some(value.clone()));
    let all: Vec<Mutation> = (0..KEYS).map(key).map(mutation).collect();
    store.write(all, 1);
    let some: Vec<Mutation> = keys().map(mutation).collect();
    Box::new(move || {
        store.write(some.clone(), 1);
        for Mutation { key, .. } in &some {
            black_box(store.get(key)).expect("it was just written");
        }
    })
}

pub(super) fn range() -> Run {
    let MemoryState { machine, view } = MemoryState::new();
    let query = RangeQuery { limit: COUNT, ..RangeQuery::of(KeyRange::Span { start: key(0), end: None }) };
    let query = Query::Range(query);
    Box::new(move || {
        let Ok(QueryReply::Range(reply)) = machine.read(&view, &query) else {
            panic!("a read of keys is answered with keys");
        };
        assert_eq!(reply.records.len() as u64, COUNT);
        black_box(answer::range_reply(None, reply).encode_to_vec());
    })
}

/// Number of watches, a hundred on each connection.
const WATCHES: u64 = 10_000;

/// Returns the request of a watch: ten neighbouring keys for each of the first hundred watches, and one key for the
/// others.
fn spec(watch: u64) -> WatchSpec {
    let range = match watch.checked_sub(COUNT) {
        None => KeyRange::Span { start: key(10 * watch), end: Some(key(10 * watch + 10)) },
        Some(number) => KeyRange::Key(key(number)),
    };
    WatchSpec::of(Keyspace::Kv, range, Revision(0))
}

impl MemoryState {
    fn source(&self) -> MachineReader<'_> {
        MachineReader { machine: &self.machine, view: &self.view }
    }
}

pub(super) fn watches() -> Run {
    let state = MemoryState::new();
    let entry = state.entry(keys().map(|key| proposal(write(put(key)))).collect());
    let events = state.machine.clone().apply(&state.view, &entry).events;
    let options = HubOptions {
        recent_bytes: 1 << 20,
        first_credit: usize::MAX,
        unread_bytes: usize::MAX,
        page_bytes: 1 << 20,
        progress_us: u64::MAX,
    };
    let revision = state.machine.revision();
    let mut hub = Hub::new(options, revision);
    let mut frames = Vec::new();
    for number in 0..WATCHES {
        let origin = Origin { conn: number / 100, tag: number };
        hub.watch(origin, spec(number), &state.source(), &mut frames).expect("no two have one name");
    }
    Box::new(move || {
        frames.clear();
        hub.publish(&events, revision.next(), &state.source(), &mut frames);
        assert_eq!(frames.len() as u64, 2 * COUNT, "each key has a watch of its own and one with neighbours");
    })
}
