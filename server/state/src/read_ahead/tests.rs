//! Tests that a view which reads ahead has the same records, and that it saves lookups without scanning much in vain.

use super::*;
use crate::keys::Space;
use crate::kv::KeyRecord;
use crate::machine::write_weight::WriteWeighing;
use crate::record_head::OmittedValue;
use crate::{Machine, MemoryView};
use oarlock_types::command::{KvOp, KvPut, KvTxn, OpenSession, QueryReply};
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockQuery, LockReply, LockSpec};
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, acl};
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, LogEntry, Proposal, ProposalId, Query, ReleaseLevel, SessionId,
    Term,
};

const SESSION: SessionId = SessionId(1);
const NAMES: usize = 1_000;
/// Value that a [`SeekCounter`] omits.
const OMITTED: &[u8] = b"omitted";

/// A view that counts the work of a store on disk, and that rejects a scan within a scan.
#[derive(Default)]
struct SeekCounter {
    view: MemoryView,
    /// Number of lookups and scans.
    seeks: Cell<usize>,
    /// Keys of the lookups.
    looked_up: RefCell<Vec<Bytes>>,
    /// Records plus KiB that scans have visited.
    scanned: Cell<usize>,
    is_scanning: Cell<bool>,
}

impl View for SeekCounter {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.seeks.set(self.seeks.get() + 1);
        self.looked_up.borrow_mut().push(Bytes::copy_from_slice(key));
        self.view.get(key)
    }

    /// A znode counts as large, although no byte of it is omitted.
    fn head(&self, key: &[u8]) -> Option<RecordHead> {
        let whole = RecordHead::from(self.get(key)?);
        let omitted = OmittedValue { length: 0, record_hash: whole.hash(key).to_le_bytes() };
        Some(RecordHead { omitted: (key[0] == Space::Tree.byte()).then_some(omitted), ..whole })
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        assert!(!self.is_scanning.replace(true), "a visitor scans");
        self.seeks.set(self.seeks.get() + 1);
        self.view.scan(from, to, reverse, &mut |key, value| {
            self.scanned.set(self.scanned.get() + record_cost(value.len()));
            visit(key, value)
        });
        self.is_scanning.set(false);
    }

    fn scan_heads(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) {
        let omitted = Some(OmittedValue { length: OMITTED.len() as u32, record_hash: [0; 16] });
        self.scan(from, to, reverse, &mut |key, value| {
            let head = if value == OMITTED {
                RecordHead { bytes: Bytes::new(), omitted }
            } else {
                value.clone().into()
            };
            visit(key, &head)
        });
    }
}

fn key(space: Space, number: u64) -> Bytes {
    space.key(&[format!("{number:06}").as_bytes()])
}

/// Scans for a few records, and looks up another one from within the visitor.
fn scan_few(view: &dyn View, span: (&[u8], &[u8]), reverse: bool, other: &[u8]) -> Vec<[Option<Bytes>; 3]> {
    let mut found = Vec::new();
    view.scan(span.0, span.1, reverse, &mut |key, value| {
        found.push([Some(Bytes::copy_from_slice(key)), Some(value.clone()), view.get(other)]);
        if found.len() < 5 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    found
}

#[test]
fn any_reads_find_the_records_of_the_view_below() {
    const SPACES: [Space; 3] = [Space::Kv, Space::Locks, Space::Pools];
    const KEYS: u64 = 600;
    for seed in 0..20 {
        let mut draws = 0_u64;
        let mut below = |bound: u64| {
            draws += 1;
            xxhash_rust::xxh3::xxh3_64_with_seed(&draws.to_le_bytes(), seed) % bound
        };
        let mut stored = SeekCounter::default();
        for _ in 0..below(3 * KEYS) {
            let key = key(SPACES[below(3) as usize], below(KEYS));
            let value = match below(10) {
                0 => OMITTED.into(),
                1 => key.repeat(1_000).into(),
                _ => key.clone(),
            };
            stored.view.records.insert(key, value);
        }

        let view = ReadAheadView::new(&stored);
        let mut positions = [0; 6];
        for _ in 0..1_000 {
            // Two streams in each space, which mostly ascend.
            let stream = below(6) as usize;
            let number = if below(30) == 0 { below(KEYS) } else { positions[stream] + below(3) };
            positions[stream] = number;
            let space = SPACES[stream / 2];
            let from = key(space, number);
            assert_eq!(view.get(&from), stored.view.get(&from), "seed {seed}");

            let to = key(space, (number + below(40)).saturating_sub(2));
            let other = key(space, number + below(100));
            let reverse = below(2) == 0;
            let expected = scan_few(&stored.view, (&from, &to), reverse, &other);
            assert_eq!(scan_few(&view, (&from, &to), reverse, &other), expected, "seed {seed}");
        }
    }
}

#[test]
fn scans_that_save_nothing_stay_rare() {
    const LOOKUPS: u64 = 500;
    // The wanted records lie far apart, or between large ones.
    for (others, other_bytes) in [(60, 1), (1, 100_000)] {
        let mut stored = SeekCounter::default();
        let other = Bytes::from(vec![0; other_bytes]);
        let wanted = |number: u64| key(Space::Kv, number * (others + 1));
        stored.view.records.extend((0..LOOKUPS * (others + 1)).map(|at| (key(Space::Kv, at), other.clone())));
        stored.view.records.extend((0..LOOKUPS).map(|number| (wanted(number), Bytes::new())));

        let view = ReadAheadView::new(&stored);
        assert!((0..LOOKUPS).all(|number| view.get(&wanted(number)) == Some(Bytes::new())));
        assert!(stored.scanned.get() < 2 * LOOKUPS as usize, "{} were scanned", stored.scanned.get());
    }
}

fn proposal(command: Command) -> Proposal {
    let id = ProposalId::default();
    Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller: Caller::Server, command }
}

/// Applies commands that must be accepted. Returns the number of their events.
fn run(machine: &mut Machine, stored: &mut SeekCounter, commands: impl Iterator<Item = Command>) -> usize {
    let body =
        EntryBody::Proposals { stamp: EntryStamp::single(1), proposals: commands.map(proposal).collect() };
    let applied = machine.apply(stored, &LogEntry { index: machine.applied().next(), term: Term(1), body });
    assert!(applied.outcomes.iter().all(|(_, outcome)| outcome.is_ok()), "{:?}", applied.outcomes[0]);
    stored.view.take(&applied);
    applied.events.len()
}

fn put(key: Bytes) -> Command {
    let put = KvOp::Put(KvPut { key, owner: SESSION, ..KvPut::default() });
    Command::Txn(KvTxn { then: vec![put], ..KvTxn::default() })
}

fn create(path: Bytes) -> Command {
    Command::Tree(TreeOp::Create(CreateZnode {
        path,
        data: "data".into(),
        is_null: false,
        acl: Bytes::from_static(acl::READ_ONLY),
        kind: ZnodeKind::Ephemeral(SESSION),
        sequential: false,
        want_stat: false,
    }))
}

fn acquire(name: Bytes) -> Command {
    Command::Lock(LockOp::Acquire(Acquire {
        locks: vec![LockSpec { name, kind: LockKind::Mutex, mode: LockMode::Exclusive }],
        claim: LockClaim { session: SESSION, request: 1 },
        wait: false,
        metadata: Bytes::new(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    }))
}

fn open_session() -> (Machine, SeekCounter) {
    let mut stored = SeekCounter::default();
    let mut machine = Machine::load(&stored).expect("an empty view is a fresh machine");
    let open = OpenSession {
        id: SESSION,
        secret: [0; 16],
        timeout_ms: 9_000,
        principal: String::new(),
        is_lease: false,
    };
    let start = [Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN }, Command::OpenSession(open)];
    run(&mut machine, &mut stored, start.into_iter());
    (machine, stored)
}

/// Returns a state whose session has [`NAMES`] keys, znodes or locks.
fn full_session(attach: fn(Bytes) -> Command) -> (Machine, SeekCounter) {
    let (mut machine, mut stored) = open_session();
    run(&mut machine, &mut stored, (0..NAMES).map(|number| attach(format!("/{number:04}").into())));
    (machine, stored)
}

#[test]
fn the_claims_of_a_session_are_listed_with_few_seeks() {
    let (machine, stored) = full_session(acquire);
    for request in [None, Some(1)] {
        stored.seeks.set(0);
        let reply = machine.read(&stored, &Query::Lock(LockQuery::OfSession { session: SESSION, request }));
        let Ok(QueryReply::Lock(LockReply::OfSession { claims, more: false })) = reply else {
            panic!("{reply:?}")
        };
        let names = (0..NAMES).map(|number| format!("/{number:04}"));
        assert!(claims.iter().map(|(name, _)| name.clone()).eq(names));
        assert!(stored.seeks.get() < NAMES / 10, "{} seeks", stored.seeks.get());
    }
}

#[test]
fn the_end_of_a_session_and_its_weighing_need_few_seeks() {
    // The weighing of a lock scans for its claims, which may be many.
    let kinds = [(put as fn(Bytes) -> Command, 1, 0), (create, 2, 0), (acquire, 1, NAMES)];
    for (kind, (attach, events_each, weighing_scans)) in kinds.into_iter().enumerate() {
        let (mut machine, mut stored) = full_session(attach);
        let close = Command::CloseSession { session: SESSION };
        let mut weighing = WriteWeighing::new(&proposal(close.clone()));
        stored.seeks.set(0);
        while machine.continue_weighing(&stored, &mut weighing, &mut 512).is_none() {}
        let seeks = stored.seeks.take();
        assert!(seeks < weighing_scans + NAMES / 10, "kind {kind}: {seeks} seeks to weigh");

        assert_eq!(run(&mut machine, &mut stored, [close].into_iter()), events_each * NAMES);
        assert!(stored.seeks.get() < NAMES / 10, "kind {kind}: {} seeks", stored.seeks.get());
        assert_eq!(machine.check(&stored.view), Ok(()));
    }
}

#[test]
fn the_end_of_a_session_with_many_large_claims_for_one_lock_needs_few_seeks() {
    const CLAIMS: usize = 5_000;
    let wait = |number: usize| {
        let Command::Lock(LockOp::Acquire(claim)) = acquire("one".into()) else { unreachable!() };
        // Concurrent requests arrive in another order than they were numbered.
        let request = 1 + (number * 389 % CLAIMS) as u64;
        Command::Lock(LockOp::Acquire(Acquire {
            claim: LockClaim { session: SESSION, request },
            wait: true,
            metadata: vec![0; 4_096].into(),
            ..claim
        }))
    };
    let (mut machine, mut stored) = open_session();
    run(&mut machine, &mut stored, (0..CLAIMS).map(wait));

    stored.seeks.set(0);
    let close = Command::CloseSession { session: SESSION };
    assert_eq!(run(&mut machine, &mut stored, [close].into_iter()), CLAIMS);
    assert!(stored.seeks.get() < CLAIMS / 10, "{} seeks", stored.seeks.get());
}

#[test]
fn a_bulk_load_needs_few_seeks_and_has_the_results_of_single_lookups() {
    let name = |number: usize| Bytes::from(format!("{number:06}"));
    let load = |numbers: &[usize]| {
        let put = |number: &usize| KvOp::Put(KvPut { key: name(*number), ..KvPut::default() });
        Command::Txn(KvTxn { then: numbers.iter().map(put).collect(), ..KvTxn::default() })
    };
    let ascending: Vec<usize> = (0..NAMES).collect();
    // Nothing is read ahead for keys in another order.
    let descending: Vec<usize> = (0..NAMES).rev().collect();

    let [(sorted, sorted_seeks), (single, single_seeks)] = [ascending, descending].map(|numbers| {
        let (mut machine, mut stored) = open_session();
        // A third of the keys exist and belong to the session. As many follow the last one.
        run(&mut machine, &mut stored, (0..2 * NAMES).step_by(3).map(|number| put(name(number))));
        stored.seeks.take();
        stored.scanned.take();
        assert_eq!(run(&mut machine, &mut stored, [load(&numbers)].into_iter()), NAMES);
        assert!(stored.scanned.get() <= NAMES.div_ceil(3), "no scan passes the last key");

        let version = |number| {
            KeyRecord::decode(&stored.view.get(&keys::kv(&name(number))).expect("it was put")).version
        };
        ((0..NAMES).map(version).collect::<Vec<_>>(), stored.seeks.get())
    });
    assert_eq!(sorted, single);
    assert!(sorted_seeks + 9 * NAMES / 10 < single_seeks, "{sorted_seeks} and {single_seeks}");
}

#[test]
fn a_write_looks_up_no_record_that_it_knows() {
    let (mut machine, mut stored) = open_session();
    let mut lookups = |command, prefix: Bytes| {
        stored.looked_up.take();
        run(&mut machine, &mut stored, [command].into_iter());
        stored.looked_up.take().iter().filter(|key| key.starts_with(&prefix)).count()
    };

    assert_eq!(lookups(acquire("lock".into()), Space::Locks.key(&[b"hlock"])), 0, "the new holder");
    let Command::Lock(LockOp::Acquire(first)) = acquire("lock".into()) else { unreachable!() };
    let second = Acquire { claim: LockClaim { session: SESSION, request: 2 }, wait: true, ..first };
    let wait = Command::Lock(LockOp::Acquire(second));
    assert_eq!(lookups(wait, Space::Locks.key(&[b"qlock"])), 0, "the new waiter");

    for (record, expected) in [(Space::Tree.key(&[b"/znode"]), 1), (Space::Children.key(&[b"/\0znode"]), 0)] {
        lookups(create("/znode".into()), Bytes::new());
        let delete = Command::Tree(TreeOp::Delete { path: "/znode".into(), version: 0 });
        assert_eq!(lookups(delete, record.clone()), expected, "{record:?}");
    }
}
