//! Tests that compare the count index with counting by scan, and that limit the records which a count visits.

use super::CountIndexOptions;
use crate::machine::stepped_read::{RangeCounts, SteppedRead};
use crate::{Machine, MemoryView, View};
use bytes::Bytes;
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn, OpenSession, QueryReply, RangeQuery, RangeReply};
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, LogEntry, Proposal, ProposalId, Query, Rejection, Revision,
    SessionId, Term,
};
use std::cell::Cell;
use std::ops::ControlFlow;

/// A machine and its records.
struct TestState {
    machine: Machine,
    view: MemoryView,
    /// The index as it was last saved, perhaps many entries ago.
    saved: Option<Bytes>,
}

impl TestState {
    fn new(options: CountIndexOptions) -> Self {
        let view = MemoryView::default();
        let machine = Machine::load(&view).expect("an empty view is a fresh machine");
        Self { machine: machine.with_count_index(options, None), view, saved: None }
    }

    fn restart(&mut self, options: CountIndexOptions) {
        let machine = Machine::load(&self.view).expect("the state is whole");
        self.machine = machine.with_count_index(options, self.saved.as_ref());
    }

    fn save(&mut self) {
        self.saved = Some(self.machine.save_count_index());
    }

    /// Applies one entry with these commands.
    fn apply(&mut self, commands: impl IntoIterator<Item = Command>) {
        let proposals = commands.into_iter().map(|command| {
            let (id, caller) = (ProposalId::default(), Caller::Server);
            Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller, command }
        });
        let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals: proposals.collect() };
        let entry = LogEntry { index: self.machine.applied().next(), term: Term(1), body };
        let (applied, cleared) = self.machine.apply_large(&self.view, &entry, None);
        if let Some(span) = cleared {
            self.view.records.retain(|key, _| !span.contains(key));
        }
        self.view.take(&applied);
    }

    /// Creates the keys with these numbers, each at a revision of its own, and finishes the index.
    fn create(&mut self, numbers: impl Iterator<Item = u64>) {
        self.apply(numbers.map(|number| txn(vec![KvOp::Put(put(key(number)))])));
        self.machine.maintain_count_index(&self.view, usize::MAX);
    }

    /// Reads the first ten keys of a range. Returns the count, and the number of records that were visited.
    fn first_page(&self, range: KeyRange, revision: Revision) -> (u64, usize) {
        let query = RangeQuery { limit: 10, want_count: true, revision, ..RangeQuery::of(range) };
        let view = VisitCounter { view: &self.view, visited: Cell::new(0) };
        let mut read = SteppedRead::new(Caller::Server, Query::Range(query));
        let found =
            self.machine.continue_read(&view, &mut read, &mut RangeCounts::default(), &mut { usize::MAX });
        (range_reply(found.expect("it may").expect("one step is enough").reply).count, view.visited.get())
    }

    fn read_by_scan(&self, query: &RangeQuery) -> Result<RangeReply, Rejection> {
        self.machine.read(&self.view, &Query::Range(query.clone())).map(range_reply)
    }
}

/// A view that counts the records that are read.
struct VisitCounter<'v> {
    view: &'v MemoryView,
    visited: Cell<usize>,
}

impl View for VisitCounter<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.visited.set(self.visited.get() + 1);
        self.view.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        self.view.scan(from, to, reverse, &mut |key, value| {
            self.visited.set(self.visited.get() + 1);
            visit(key, value)
        });
    }
}

fn range_reply(reply: QueryReply) -> RangeReply {
    let QueryReply::Range(reply) = reply else { panic!("not a range: {reply:?}") };
    reply
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("{number:06}"))
}

fn span(start: u64, end: u64) -> KeyRange {
    KeyRange::Span { start: key(start), end: Some(key(end)) }
}

fn all() -> KeyRange {
    KeyRange::prefix(b"")
}

fn put(key: Bytes) -> KvPut {
    KvPut { key, ..KvPut::default() }
}

fn delete(range: KeyRange) -> KvOp {
    KvOp::Delete { range, want_previous: false, limit: 0 }
}

fn txn(then: Vec<KvOp>) -> Command {
    Command::Txn(KvTxn { then, ..KvTxn::default() })
}

/// Random changes and reads, with an index of tiny intervals and blocks.
struct RandomStory {
    seed: u64,
    draws: Cell<u64>,
    state: TestState,
    /// Reads that continue by a few records after each change, with the replies that a scan gave when they began.
    reads: Vec<(RangeQuery, SteppedRead, RangeReply)>,
    /// Numbers of counts that the index gave, at the current revision and at earlier ones.
    answered: (u64, u64),
}

impl RandomStory {
    fn new(seed: u64) -> Self {
        let state = TestState::new(CountIndexOptions::default());
        let mut story = Self { seed, draws: Cell::new(0), state, reads: Vec::new(), answered: (0, 0) };
        story.state.restart(story.options());
        story
    }

    fn below(&self, bound: u64) -> u64 {
        let draw = self.draws.replace(self.draws.get() + 1);
        xxhash_rust::xxh3::xxh3_64_with_seed(&draw.to_le_bytes(), self.seed) % bound
    }

    fn options(&self) -> CountIndexOptions {
        CountIndexOptions {
            interval_keys: [1, 2, 3, 8][self.below(4) as usize],
            block_changes: 1 + self.below(12) as usize,
            change_bytes: [0, 1_000, 1 << 20, 1 << 20][self.below(4) as usize],
        }
    }

    /// Returns one of a few hundred keys, among them prefixes and direct successors of others.
    fn key(&self) -> Bytes {
        (0..=self.below(4)).map(|_| [0, b'a', b'b', b'c', 0xff][self.below(5) as usize]).collect()
    }

    fn range(&self) -> KeyRange {
        match self.below(6) {
            0 => all(),
            1 => KeyRange::prefix(&self.key()),
            2 => KeyRange::Span { start: self.key(), end: None },
            _ => KeyRange::Span { start: self.key(), end: Some(self.key()) },
        }
    }

    fn operation(&self) -> KvOp {
        match self.below(100) {
            0 => delete(self.range()),
            1..20 => delete(KeyRange::Key(self.key())),
            // These fail at times, and undo the operations before them.
            20..25 => KvOp::Put(KvPut { if_absent: true, ..put(self.key()) }),
            25..40 => KvOp::Put(KvPut { owner: SessionId(1 + self.below(2)), ..put(self.key()) }),
            40..45 => KvOp::Put(KvPut { value: vec![0; 2_000].into(), ..put(self.key()) }),
            _ => KvOp::Put(put(self.key())),
        }
    }

    /// Returns a recent revision, which may be compacted.
    fn revision(&self) -> Revision {
        Revision(self.state.machine.revision().get().saturating_sub(self.below(60)))
    }

    fn command(&self) -> Command {
        let id = SessionId(1 + self.below(2));
        match self.below(50) {
            0 => Command::Compact { revision: self.revision() },
            1 => Command::CloseSession { session: id },
            2..8 => Command::OpenSession(OpenSession {
                id,
                secret: [0; 16],
                timeout_ms: 1_000,
                principal: String::new(),
                is_lease: false,
            }),
            _ => txn((0..=self.below(4)).map(|_| self.operation()).collect()),
        }
    }

    fn change(&mut self) {
        let budget = 1 + self.below(20) as usize;
        match self.below(100) {
            0 => self.state.restart(self.options()),
            1..3 => {
                self.state.save();
                self.state.restart(self.options());
            }
            3..10 => {
                let mutations = self.state.machine.reclaim(&self.state.view, budget);
                self.state.view.write(&mutations);
            }
            10..45 => self.state.machine.maintain_count_index(&self.state.view, budget),
            _ => self.state.apply((0..=self.below(3)).map(|_| self.command()).collect::<Vec<_>>()),
        }
    }

    /// Compares a count of the index with a scan, and begins a read in steps.
    fn begin_read(&mut self) {
        let now = self.state.machine.revision();
        let query = RangeQuery {
            revision: if self.below(3) == 0 { now } else { self.revision().max(Revision(1)) },
            limit: self.below(4),
            reverse: self.below(2) == 0,
            count_only: self.below(4) == 0,
            want_count: true,
            min_mod_revision: if self.below(4) == 0 { self.revision() } else { Revision(0) },
            ..RangeQuery::of(self.range())
        };
        let Ok(expected) = self.state.read_by_scan(&query) else { return };
        let TestState { machine, view, .. } = &self.state;
        if let Some(count) = machine.count_index.count(view, &query.range, query.revision, &mut 1) {
            assert_eq!(count, expected.count, "seed {}: {query:?}", self.seed);
            *if query.revision == now { &mut self.answered.0 } else { &mut self.answered.1 } += 1;
        }
        self.reads.push((query.clone(), SteppedRead::new(Caller::Server, Query::Range(query)), expected));
    }

    fn continue_reads(&mut self) {
        let (TestState { machine, view, .. }, seed) = (&self.state, self.seed);
        self.reads.retain_mut(|(query, read, expected)| {
            match machine.continue_read(view, read, &mut RangeCounts::default(), &mut 5) {
                Ok(None) => return true,
                Ok(Some(found)) => assert_eq!(range_reply(found.reply), *expected, "seed {seed}: {query:?}"),
                Err(rejection) => assert!(machine.compacted() > query.revision, "seed {seed}: {rejection}"),
            }
            false
        });
    }
}

#[test]
#[ignore = "takes long"]
fn the_index_agrees_with_a_scan() {
    let (mut present, mut past) = (0, 0);
    for seed in 0..60 {
        let mut story = RandomStory::new(seed);
        for _ in 0..500 {
            story.change();
            story.begin_read();
            story.continue_reads();
        }
        (present, past) = (present + story.answered.0, past + story.answered.1);
    }
    assert!(present > 1_000 && past > 1_000, "the index gave only {present} and {past} counts");
}

#[test]
fn a_count_visits_only_the_ends_of_its_range() {
    const KEYS: u64 = 40_000;
    // Two intervals of twice the size of a new one, and one page of keys with their versions.
    const VISITED_MAX: usize = 3_000;
    let mut state = TestState::new(CountIndexOptions::default());
    state.create((0..KEYS).map(|number| number * 7_919 % KEYS * 2));
    let earlier = state.machine.revision();
    // Every interval changes.
    state.create((0..KEYS / 4).map(|number| number * 8 + 1));
    state.apply([txn(vec![delete(span(30_000, 40_000))])]);
    for (range, revision, expected) in [
        (all(), Revision(0), 43_750),
        (all(), earlier, KEYS),
        (span(10_000, 70_000), Revision(0), 31_250),
        (span(10_000, 70_000), earlier, 30_000),
    ] {
        let (count, visited) = state.first_page(range.clone(), revision);
        assert_eq!(count, expected, "{range:?} at {revision}");
        assert!(visited < VISITED_MAX, "{visited} records for {range:?} at {revision}");
    }
}

#[test]
fn a_cleared_range_leaves_right_counts_now_and_before() {
    // The removals fit into the log of changes, or replace it.
    for change_bytes in [1 << 20, 3_000] {
        let mut state =
            TestState::new(CountIndexOptions { interval_keys: 16, block_changes: 10, change_bytes });
        state.create(0..1_000);
        let earlier = state.machine.revision();
        let create = |number| KvOp::Put(put(key(number)));
        state.apply([txn(vec![create(1_000), delete(span(105, 707)), create(1_001)])]);

        let TestState { machine, view, .. } = &state;
        let count = |range, at| machine.count_index.count(view, &range, at, &mut 1);
        assert_eq!(count(all(), machine.revision()), Some(400));
        assert_eq!(count(span(50, 800), machine.revision()), Some(148));
        assert_eq!(count(span(50, 800), earlier), (change_bytes > 3_000).then_some(750));
        assert!(machine.count_index.intervals.counts.len() < 30, "the empty intervals are merged");
    }
}

#[test]
fn a_saved_index_answers_at_once_but_only_for_its_own_records() {
    let mut state = TestState::new(CountIndexOptions::default());
    state.create(0..10_000);
    state.save();
    state.restart(CountIndexOptions::default());
    assert!(!state.machine.count_index_needs_maintenance());
    let (count, visited) = state.first_page(all(), Revision(0));
    assert!(count == 10_000 && visited < 1_500, "{visited} records for a count of {count}");

    // As a release does that knows no index.
    state.apply([txn(vec![delete(span(5_000, 5_001))])]);
    state.restart(CountIndexOptions::default());
    assert_eq!(state.first_page(all(), Revision(0)).0, 9_999);

    state.saved = Some(Bytes::from_static(b"of a later release"));
    state.restart(CountIndexOptions::default());
    assert_eq!(state.first_page(all(), Revision(0)).0, 9_999);
}

#[test]
fn without_a_saved_index_it_is_built_in_short_steps() {
    const KEYS: u64 = 10_000;
    let mut state = TestState::new(CountIndexOptions::default());
    state.create(0..KEYS);
    state.restart(CountIndexOptions::default());
    let query = RangeQuery { limit: 10, want_count: true, ..RangeQuery::of(all()) };
    let mut read = SteppedRead::new(Caller::Server, Query::Range(query));
    let mut step = |state: &TestState, mut left| {
        state
            .machine
            .continue_read(&state.view, &mut read, &mut RangeCounts::default(), &mut left)
            .expect("it may")
    };
    while state.machine.count_index_needs_maintenance() {
        assert!(step(&state, 100).is_none(), "the read scans in the meantime");
        let view = VisitCounter { view: &state.view, visited: Cell::new(0) };
        state.machine.maintain_count_index(&view, 1_000);
        assert!(view.visited.get() < 1_600, "{} records in one step", view.visited.get());
    }
    let found = step(&state, 2_000).expect("the read that has begun uses the index");
    assert_eq!(range_reply(found.reply).count, KEYS);
}

#[test]
fn memory_is_limited_and_freed() {
    let options = CountIndexOptions { interval_keys: 16, block_changes: 10, change_bytes: 3_000 };
    let mut state = TestState::new(options);
    state.create(0..2_000);
    let index = &state.machine.count_index;
    assert!((2_000..=3_000).contains(&index.changes.full_bytes), "{}", index.changes.full_bytes);
    assert!(index.intervals.counts.len() > 100);
    assert_eq!(
        state.first_page(all(), Revision(1_001)).0,
        1_000,
        "a scan counts where changes are forgotten"
    );
    // One key of each interval stays.
    state.apply(
        (0..2_000)
            .rev()
            .filter(|number| number % 16 != 0)
            .map(|number| txn(vec![delete(KeyRange::Key(key(number)))])),
    );
    state.apply([Command::Compact { revision: state.machine.revision() }]);
    let index = &state.machine.count_index;
    assert_eq!(index.changes.full_bytes, 0);
    assert!(index.intervals.counts.len() <= 125 / 2, "{} intervals", index.intervals.counts.len());
}
