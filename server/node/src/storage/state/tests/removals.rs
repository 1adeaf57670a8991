//! Compares the removal of ranges by a scan, on a store, with their removal key by key, on a map.

use super::*;
use oarlock_state::{Machine, RemovalScan};
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn, OpenSession, RangeQuery};
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope};
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, LogEntry, Proposal, ProposalId, ReleaseLevel, Term,
};

#[test]
fn a_scan_removes_a_range_as_its_single_keys_would_be() {
    let cleared: usize = (0..80).map(|seed| RemovalRun::new(seed).run()).sum();
    assert!(cleared > 200, "only {cleared} ranges were cleared");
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

    /// Returns the number of ranges that were cleared.
    fn run(&mut self) -> usize {
        self.apply(vec![Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN }], false);
        let mut cleared = 0;
        for _ in 0..150 {
            if self.scan.is_none() {
                self.scan = Some(RemovalScan::new(self.range()));
            }
            let most = self.chance.below(6) as usize;
            self.scan.as_mut().expect("it was just made").step(&self.store, most).expect("few keys");
            let commands = (0..=self.chance.below(4)).map(|_| self.command()).collect();
            let is_heavy = self.chance.below(3) == 0;
            cleared += usize::from(self.apply(commands, is_heavy));
            match self.chance.below(8) {
                0 => self.finish_flush(),
                1 if self.flush.is_none() => self.flush = self.store.freeze_now(),
                _ => {}
            }
            self.compare();
        }
        cleared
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

    fn command(&mut self) -> Command {
        let txn = |then| Command::Txn(KvTxn { then, ..KvTxn::default() });
        let delete = |range| txn(vec![KvOp::Delete { range, want_previous: false, limit: 0 }]);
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
            6..8 => delete(self.range()),
            8..13 => delete(self.scan.as_ref().expect("there is one").range().clone()),
            13..15 => delete(KeyRange::Key(self.key())),
            15..19 => {
                txn(vec![KvOp::Range(RangeQuery { reverse: id.get() == 1, ..RangeQuery::of(self.range()) })])
            }
            _ => txn((0..2).map(|_| self.put()).collect()),
        }
    }

    /// Applies an entry as a member does. Returns true if a range was cleared.
    fn apply(&mut self, commands: Vec<Command>, is_heavy: bool) -> bool {
        let proposals = commands.into_iter().map(|command| {
            let (id, caller) = (ProposalId::default(), Caller::Anonymous);
            Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller, command }
        });
        let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals: proposals.collect() };
        let entry = LogEntry { index: self.plain.applied().next(), term: Term(1), body };
        let expected = self.plain.apply(&self.map, &entry);
        self.map.take(&expected);
        let mut branch = None;
        let (applied, cleared) = if is_heavy {
            self.finish_flush();
            let (store, flush) = self.store.branch().expect("no flush is in the way");
            self.flush = flush;
            self.scanning.apply_large(branch.insert(store), &entry, self.scan.take())
        } else {
            (self.scanning.apply(&self.store, &entry), None)
        };
        assert_eq!((&applied.outcomes, &applied.events), (&expected.outcomes, &expected.events));
        assert_eq!(self.scanning.digest(), self.plain.digest());
        self.scan.take_if(|scan| scan.is_outdated_by(&applied.mutations));
        let is_cleared = cleared.is_some();
        match branch {
            Some(mut branch) => {
                branch.write_large(applied.events, cleared, applied.mutations, entry.index.get());
                drop(self.store.adopt(branch));
            }
            None => self.store.write_with_events(applied.events, applied.mutations, entry.index.get()),
        }
        is_cleared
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
        let (from, to) = keys::versions_span(&self.range());
        assert_eq!(records(&self.store, &from, &to, true, 9), records(&self.map, &from, &to, true, 9));
        if self.chance.below(4) == 0 {
            // Without known tombstone spans, the scan merges all layers.
            self.store.tombstone_spans.take();
            assert_eq!(everything(&self.store), everything(&self.map));
        }
    }
}
