//! Bytes that one step of each reader of the past takes from the store, if values were large.

use crate::filled::{FilledState, delete, names, txn};
use bytes::Bytes;
use oarlock_state::View;
use oarlock_state::machine::stepped_read::{RangeCounts, SteppedRead};
use oarlock_types::command::{KeyRange, KvOp, KvPut, RangeQuery};
use oarlock_types::{Caller, Query, ReleaseLevel};
use std::cell::Cell;
use std::ops::ControlFlow;

const KEYS: usize = 40;
const VALUE_BYTES: usize = 256 << 10;
const STEP_BYTES_MAX: usize = 6 << 20;

struct ByteCounter<'s>(&'s FilledState, Cell<usize>);

impl View for ByteCounter<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.records.get(key).inspect(|value| self.1.set(self.1.get() + value.len()))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        self.0.records.scan(from, to, reverse, &mut |key, value| {
            self.1.set(self.1.get() + value.len());
            visit(key, value)
        });
    }
}

fn put_each(state: &mut FilledState, keys: impl Iterator<Item = Bytes>, bytes: usize) {
    for key in keys {
        state.run(txn([KvOp::Put(KvPut { key, value: vec![0; bytes].into(), ..KvPut::default() })]));
    }
}

#[test]
fn the_search_for_a_watch_gives_up_among_large_values() {
    let mut state = FilledState::new(ReleaseLevel::KNOWN, 0, 0);
    let since = state.machine.revision().next();
    put_each(&mut state, names("/many", KEYS), VALUE_BYTES);
    put_each(&mut state, std::iter::repeat_n("/hot".into(), KEYS), VALUE_BYTES);

    for range in [KeyRange::prefix(b"/many"), KeyRange::Key("/hot".into())] {
        let view = ByteCounter(&state, Cell::new(0));
        let (first, reported) = state.machine.unchanged_until(&view, &range, since);
        let read = view.1.get();
        assert!(read < STEP_BYTES_MAX && reported > read / 2, "{reported} of {read} bytes for {range:?}");
        assert_eq!(first, since);
    }
}

#[test]
fn large_values_that_are_gone_are_read_in_steps() {
    let mut state = FilledState::new(ReleaseLevel::KNOWN, 0, 0);
    let changing = || names("/", 2 * KEYS).step_by(2);
    put_each(&mut state, names("/", 2 * KEYS), 1);
    put_each(&mut state, changing(), VALUE_BYTES);
    let earlier = state.clone();
    put_each(&mut state, changing(), VALUE_BYTES);
    put_each(&mut state, changing(), 1);
    state.run(txn([delete("/", 9)]));

    for (count_only, reverse) in [(false, false), (false, true), (true, false), (true, true)] {
        let revision = earlier.machine.revision();
        let all = RangeQuery::of(KeyRange::prefix(b"/"));
        let query = Query::Range(RangeQuery { keys_only: true, count_only, reverse, revision, ..all });
        let mut read = SteppedRead::new(Caller::Server, query.clone());
        let result = loop {
            let view = ByteCounter(&state, Cell::new(0));
            let step = state.machine.continue_read(&view, &mut read, &mut RangeCounts::default(), &mut 4_096);
            assert!(view.1.get() < STEP_BYTES_MAX, "{} bytes in a step of {query:?}", view.1.get());
            if let Some(result) = step.expect("it may") {
                break result;
            }
        };
        assert_eq!(Ok(result.reply), earlier.machine.read(&earlier, &query));
    }
}
