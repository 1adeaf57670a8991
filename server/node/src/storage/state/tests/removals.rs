//! Compares the removal of ranges by a scan, on a store, with their removal key by key, on a map.

use super::*;
use oarlock_state::{AppliedEntry, ClearedSpan, Machine, RemovalScan};
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, Guard, IdempotencyKey, KeyRange, KvOp, KvPut, KvTxn, OpenSession,
    QueryReply, RangeQuery, TokenScope,
};
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope};
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, LogEntry, Proposal, ProposalId, Query, ReleaseLevel, Term,
};

#[test]
fn a_scan_removes_a_range_as_its_single_keys_would_be() {
    let mut cleared = ClearedCounts::default();
    (0..80).for_each(|seed| RemovalRun::new(seed).run(&mut cleared));
    let ClearedCounts { all, beside_other_changes, with_written_keys, copies } = cleared;
    assert!(copies > 30, "{cleared:?}");
    assert!(all > 250 && beside_other_changes > 30 && with_written_keys > 80, "{cleared:?}");
}

#[test]
fn a_scan_of_a_cleared_span_reads_nothing_below_it() {
    let mut store = StateStore::open(Arc::new(MemoryBase::new()), StateOptions::default()).expect("open");
    let write = |store: &mut StateStore, names: &[&str], index| {
        store.write(names.iter().map(|name| mutation(name, Some("v"))).collect(), index);
    };
    let assert_keys = |store: &StateStore| {
        store.tombstone_spans.take();
        for (reverse, expected) in [(false, ["k1", "k4", "k9"]), (true, ["k9", "k4", "k1"])] {
            let found = records(store, b"k", b"l", reverse, usize::MAX);
            assert_eq!(Vec::from_iter(found.into_iter().map(|(key, _)| key)), expected);
        }
    };
    write(&mut store, &["k1", "k3", "k5", "k9"], 1);

    // This span has no events, and so no tombstones that could hide the records below it.
    let span = ClearedSpan { from: "k2".into(), to: "k8".into(), revision: Revision(2), events: 0..0 };
    let (mut branch, flush) = store.branch().expect("no flush is in the way");
    branch.write_large(Vec::new(), Some(span), Vec::new(), 2);
    drop(store.adopt(branch));
    write(&mut store, &["k4"], 3);
    assert_keys(&store);

    drop(store.flushed(flush.expect("something was written").run().expect("flush")));
    assert_keys(&store);
    let _flush = store.freeze_now().expect("the span is frozen");
    assert_keys(&store);
}

/// Numbers of the ranges that a scan has cleared.
#[derive(Debug, Default)]
struct ClearedCounts {
    /// Heavy entries that could clear nothing, and got a copy of the recent records.
    copies: usize,
    all: usize,
    /// The same transaction has changed other keys.
    beside_other_changes: usize,
    /// Some keys were written behind the scan, and so have mutations of their own.
    with_written_keys: usize,
}

impl ClearedCounts {
    fn add(&mut self, span: &ClearedSpan, applied: &AppliedEntry) {
        let of_revision = applied.events.iter().filter(|event| event.revision == span.revision).count();
        let is_removal = |mutation: &Mutation| span.contains(&mutation.key) && mutation.value.is_none();
        self.all += 1;
        self.beside_other_changes += usize::from(of_revision > span.events.len());
        self.with_written_keys += usize::from(applied.mutations.iter().any(is_removal));
    }
}

fn proposal(command: Command) -> Proposal {
    let id = ProposalId::default();
    Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller: Caller::Anonymous, command }
}

fn delete(range: KeyRange) -> KvOp {
    KvOp::Delete { range, want_previous: false, limit: 0 }
}

/// Two replicas that apply the same entries.
struct RemovalRun {
    chance: TestRandom,
    plain: Machine,
    map: MemoryView,
    scanning: Machine,
    store: StateStore,
    flush: Option<FlushJob>,
    scan: Option<RemovalScan>,
}

impl RemovalRun {
    fn new(seed: u64) -> Self {
        let map = MemoryView::default();
        let plain = Machine::load(&map).expect("an empty view is a fresh machine");
        let store = StateStore::open(Arc::new(MemoryBase::new()), options()).expect("open");
        Self { chance: TestRandom(seed), scanning: plain.clone(), plain, map, store, flush: None, scan: None }
    }

    fn run(&mut self, cleared: &mut ClearedCounts) {
        self.apply(vec![proposal(Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN })], false, cleared);
        for _ in 0..150 {
            if self.scan.is_none() {
                self.scan = Some(RemovalScan::new(self.range()));
            }
            let most = self.chance.below(6) as usize;
            let scan = self.scan.as_mut().expect("it was just made");
            if scan.step(&self.store, most).expect("few keys").is_some() {
                scan.prepare_events(most);
            }
            let proposals = (0..=self.chance.below(4)).map(|_| self.proposal()).collect();
            let is_heavy = self.chance.below(3) == 0;
            self.apply(proposals, is_heavy, cleared);
            match self.chance.below(8) {
                0 => self.finish_flush(),
                1 if self.flush.is_none() => self.flush = self.store.freeze_now(),
                _ => {}
            }
            self.compare();
        }
        assert_eq!(self.scanning.check(&self.store), Ok(()));
    }

    fn key(&mut self) -> Bytes {
        format!("{:02}", self.chance.below(40)).into()
    }

    fn range(&mut self) -> KeyRange {
        let end = (self.chance.below(8) > 0).then(|| self.key());
        KeyRange::Span { start: self.key(), end }
    }

    fn put(&mut self) -> KvOp {
        let owner = SessionId(self.chance.below(12).saturating_sub(9));
        let if_absent = self.chance.below(12) == 0;
        KvOp::Put(KvPut { key: self.key(), value: self.key(), owner, if_absent, ..KvPut::default() })
    }

    fn scanned_range(&self) -> KeyRange {
        self.scan.as_ref().expect("there is one").range().clone()
    }

    /// Returns a read of the present or of a recent revision.
    fn read(&mut self) -> KvOp {
        let recent = Revision(self.plain.revision().get().saturating_sub(self.chance.below(3)));
        let revision = if self.chance.below(2) == 0 { recent } else { Revision(0) };
        KvOp::Range(RangeQuery {
            reverse: self.chance.below(2) == 0,
            revision,
            ..RangeQuery::of(self.range())
        })
    }

    /// Returns a transaction that may remove the scanned range among other operations, in any branch.
    fn mixed_txn(&mut self, depth: usize) -> KvTxn {
        let range = if self.chance.below(4) == 0 { self.range() } else { KeyRange::Key(self.key()) };
        let compare = Compare { range, target: CompareTarget::Version(0), op: CompareOp::Equal };
        let [then, otherwise] = [4, 2].map(|most| {
            let operations = (0..=self.chance.below(most)).map(|_| match self.chance.below(10) {
                0..4 => delete(self.scanned_range()),
                4 => delete(self.range()),
                5 => delete(KeyRange::Key(self.key())),
                6 if depth == 0 => KvOp::Txn(self.mixed_txn(depth + 1)),
                7 => self.read(),
                _ => self.put(),
            });
            operations.collect()
        });
        KvTxn { compare: vec![compare], then, otherwise }
    }

    /// Returns a proposal, some with a guard or with an idempotency key. Both are from few, so that some are rejected or
    /// repeated.
    fn proposal(&mut self) -> Proposal {
        let mut proposal = proposal(self.command());
        if self.chance.below(8) == 0 {
            let key = self.key();
            let query = Query::Range(RangeQuery::of(KeyRange::Key(key.clone())));
            let Ok(QueryReply::Range(found)) = self.plain.read(&self.map, &query) else {
                panic!("a key can be read");
            };
            let token = found.records.first().map_or(Revision(1), |record| record.create_revision);
            proposal.guards.push(Guard { scope: TokenScope::Key(key), token });
        }
        if self.chance.below(8) == 0 {
            proposal.idempotency =
                Some(IdempotencyKey { key: self.key(), retain_ms: 1_000, not_after_ms: 0, checksum: 0 });
        }
        proposal
    }

    fn command(&mut self) -> Command {
        let txn = |then| Command::Txn(KvTxn { then, ..KvTxn::default() });
        let id = SessionId(1 + self.chance.below(2));
        match self.chance.below(40) {
            0 => Command::CloseSession { session: id },
            1..5 => Command::OpenSession(OpenSession {
                id,
                secret: [0; 16],
                timeout_ms: 1_000,
                principal: String::new(),
                is_lease: false,
            }),
            5 => {
                let of = QuotaScope::Prefix("1".into());
                let limits = QuotaLimits { keys: Some(8), ..QuotaLimits::default() };
                Command::Quota(if id.get() == 1 {
                    QuotaOp::Set { of, limits }
                } else {
                    QuotaOp::Remove { of }
                })
            }
            6 => txn(vec![delete(self.range())]),
            7..9 => txn(vec![delete(self.scanned_range())]),
            9..15 => Command::Txn(self.mixed_txn(0)),
            15..17 => txn(vec![delete(KeyRange::Key(self.key()))]),
            17..20 => txn(vec![self.read()]),
            _ => txn((0..2).map(|_| self.put()).collect()),
        }
    }

    /// Applies an entry as a member does.
    fn apply(&mut self, proposals: Vec<Proposal>, is_heavy: bool, counts: &mut ClearedCounts) {
        let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals };
        let entry = LogEntry { index: self.plain.applied().next(), term: Term(1), body };
        let expected = self.plain.apply(&self.map, &entry);
        self.map.take(&expected);
        let mut branch = None;
        let (applied, cleared) = if is_heavy {
            let copy =
                if self.scanning.may_clear_span(&entry) { None } else { self.store.branch_without_flush() };
            counts.copies += usize::from(copy.is_some());
            let store = copy.unwrap_or_else(|| {
                self.finish_flush();
                let (store, flush) = self.store.branch().expect("no flush is in the way");
                self.flush = flush;
                store
            });
            self.scanning.apply_large(branch.insert(store), &entry, self.scan.take())
        } else {
            (self.scanning.apply(&self.store, &entry), None)
        };
        assert_eq!((&applied.outcomes, &applied.events), (&expected.outcomes, &expected.events));
        assert_eq!(self.scanning.digest(), self.plain.digest());
        self.scan.take_if(|scan| !scan.follow(&applied.mutations));
        if let Some(span) = &cleared {
            counts.add(span, &applied);
        }
        match branch {
            Some(mut branch) => {
                branch.write_large(applied.events, cleared, applied.mutations, entry.index.get());
                drop(self.store.adopt(branch));
            }
            None => self.store.write_with_events(applied.events, applied.mutations, entry.index.get()),
        }
    }

    fn finish_flush(&mut self) {
        if let Some(job) = self.flush.take() {
            drop(self.store.flushed(job.run().expect("flush")));
        }
    }

    fn compare(&mut self) {
        let (from, to) = keys::kv_span(&self.range());
        assert_eq!(self.store.get(&from), self.map.get(&from));
        assert_eq!(records(&self.store, &from, &to, true, 9), records(&self.map, &from, &to, true, 9));
        assert_eq!(records(&self.store, &from, &to, false, 9), records(&self.map, &from, &to, false, 9));
        let (from, to) = keys::versions_span(&self.range());
        assert_eq!(records(&self.store, &from, &to, true, 9), records(&self.map, &from, &to, true, 9));
        if self.chance.below(4) == 0 {
            // Without known tombstone spans, the scan merges all layers.
            self.store.tombstone_spans.take();
            assert_eq!(everything(&self.store), everything(&self.map));
        }
    }
}
