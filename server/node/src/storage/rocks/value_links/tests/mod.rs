//! Tests of links: two replicas apply the same entries, one on RocksDB, and one on a store in memory, which has no links.

mod heads;

use super::*;
use crate::core::consensus::RawEntry;
use crate::core::log_format::encode_batch;
use crate::storage::VisitRecord;
use crate::storage::fault_disk::TestRandom;
use crate::storage::memory::MemoryBase;
use crate::storage::rocks::RocksOptions;
use crate::storage::state::{StateOptions, StateStore};
use oarlock_state::{Machine, View};
use oarlock_types::command::{
    CommandResult, Compare, CompareOp, CompareTarget, KeyRange, KvOp, KvPut, KvTxn, RangeQuery, Update,
};
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope};
use oarlock_types::tree::op::ANY_VERSION;
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, acl};
use oarlock_types::{
    Caller, Command, EntryStamp, Proposal, ProposalId, ReleaseLevel, RequestId, Revision, SessionId,
};
use std::ops::ControlFlow;
use std::sync::Arc;
use tempfile::TempDir;

type Records = Vec<(Bytes, Bytes)>;

/// The level that writes links without a hash.
const UNHASHED: ReleaseLevel = Gate::ValuesStoredOnce.level();

struct TwinStores {
    rocks: Arc<RocksBase>,
    memory: Arc<MemoryBase>,
    stores: [StateStore; 2],
    /// The machine on RocksDB.
    machine: Machine,
    in_memory: Machine,
    _dir: TempDir,
}

impl TwinStores {
    fn at(level: ReleaseLevel) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let rocks = Arc::new(RocksBase::create(dir.path(), &RocksOptions::default()).expect("created"));
        let memory = Arc::new(MemoryBase::new());
        let options = StateOptions { cache_bytes: 0, ..StateOptions::default() };
        let bases: [Arc<dyn BaseStore>; 2] = [rocks.clone(), memory.clone()];
        let mut stores = bases.map(|base| StateStore::open(base, options).expect("opened"));
        stores.iter_mut().for_each(|store| store.write(Machine::bootstrap(&[], Bytes::new(), 1), 1));

        let machine = Machine::load(&stores[0]).expect("founded");
        let mut twins = Self { rocks, memory, stores, in_memory: machine.clone(), machine, _dir: dir };
        twins.apply(Command::RaiseReleaseLevel { level });
        twins.flush();
        twins
    }

    /// Returns false if the command is rejected.
    fn apply(&mut self, command: Command) -> bool {
        self.execute(command, None).is_ok()
    }

    /// Applies a command on both replicas, and compares the results.
    fn execute(&mut self, command: Command, request: Option<RequestId>) -> CommandResult {
        let proposal = Proposal {
            id: ProposalId::default(),
            request,
            idempotency: None,
            guards: Vec::new(),
            caller: Caller::Server,
            command,
        };
        let index = self.machine.applied().get() + 1;
        let data = encode_batch(EntryStamp { log_ms: index, wall_ms: None }, &[proposal]);
        let entry = RawEntry { term: 1, kind: 0, data }.decode(index, &Bytes::new()).expect("valid");
        let applied = self.machine.apply(&self.stores[0], &entry);
        assert!(applied == self.in_memory.apply(&self.stores[1], &entry), "entry {index} has two results");
        assert_eq!(self.machine.digest(), self.in_memory.digest());
        for store in &mut self.stores {
            store.write_with_events(applied.events.clone(), applied.mutations.clone(), index);
        }
        applied.outcomes[0].1.clone()
    }

    fn reclaim(&mut self, events: usize) {
        let mutations = self.machine.reclaim(&self.stores[0], events);
        assert!(mutations == self.in_memory.reclaim(&self.stores[1], events));
        for store in &mut self.stores {
            store.write(mutations.clone(), self.machine.applied().get());
        }
    }

    fn remove_history(&mut self) {
        self.apply(Command::Compact { revision: self.machine.revision() });
        self.reclaim(usize::MAX);
        while !self.machine.is_reclaimed() {
            self.reclaim(usize::MAX);
        }
        self.flush();
    }

    fn flush(&mut self) {
        for store in &mut self.stores {
            if let Some(job) = store.freeze_now() {
                drop(store.flushed(job.run().expect("written")));
            }
        }
    }

    /// Returns the first byte of a key's link; `None` if it has none.
    fn link_mark(&self, key: &[u8]) -> Option<u8> {
        let stored = self.rocks.stored_record(key).expect("readable")?;
        ValueLink::parse(key, &stored).map(|_| stored[0])
    }

    /// Compares the heads in RocksDB, below the changes that are not flushed yet, with the whole records.
    fn compare_heads(&self) {
        let [linked, whole] = &self.stores;
        for reverse in [false, true] {
            let mut found = Vec::new();
            linked.scan_heads(b"k", b"u", reverse, &mut |key, head| {
                found.push((Bytes::copy_from_slice(key), head.clone()));
                ControlFlow::Continue(())
            });
            found.reverse();

            whole.scan(b"k", b"u", reverse, &mut |key, record| {
                let (found_key, scanned) = found.pop().expect("a head for each record");
                assert_eq!(found_key, key);
                for head in [scanned, linked.head(key).expect("present")] {
                    assert!(record.starts_with(&head.bytes));
                    assert_eq!(head.bytes.len() + head.omitted_bytes(), record.len());
                    assert_eq!(head.hash(key), digest_of(key, record));
                }
                ControlFlow::Continue(())
            });
            assert!(found.is_empty());
        }
    }

    /// Compares all ways to read whole records. Returns the first byte of each link.
    fn compare(&self) -> Vec<u8> {
        let all = |base: &dyn BaseStore, reverse| collect(|visit| base.scan(&[1], &[0xff], reverse, visit));
        let mut expected = all(&*self.memory, false);
        assert!(all(&*self.rocks, false) == expected);
        assert!(all(&*self.rocks, true) == all(&*self.memory, true));
        assert!(expected.iter().all(|(key, value)| self.rocks.get(key).unwrap().as_ref() == Some(value)));

        expected.retain(|(key, _)| !keys::is_history(key));
        assert!(collect(|visit| self.rocks.scan_without_history(visit)) == expected);
        expected.iter().filter_map(|(key, _)| self.link_mark(key)).collect()
    }
}

fn collect(scan: impl FnOnce(&mut VisitRecord<'_>) -> StorageResult<()>) -> Records {
    let mut records = Records::new();
    let scanned = scan(&mut |key, value| {
        records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    });
    scanned.expect("readable");
    records
}

fn put_op(key: &str, value: Bytes) -> KvPut {
    KvPut {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value,
        owner: SessionId(0),
        want_previous: false,
        keep_value: false,
        keep_owner: false,
        if_absent: false,
    }
}

fn txn(then: Vec<KvOp>) -> Command {
    Command::Txn(KvTxn { then, ..KvTxn::default() })
}

fn put(key: &str, byte: u8) -> Command {
    txn(vec![KvOp::Put(put_op(key, vec![byte; LINKED_BYTES_MIN].into()))])
}

fn delete(key: &str) -> KvOp {
    KvOp::Delete { range: single(key), want_previous: false, limit: 0 }
}

fn single(key: &str) -> KeyRange {
    KeyRange::Key(Bytes::copy_from_slice(key.as_bytes()))
}

fn create(path: Bytes, data: Bytes) -> TreeOp {
    TreeOp::Create(CreateZnode {
        path,
        data,
        is_null: false,
        acl: Bytes::from_static(acl::OPEN),
        kind: ZnodeKind::Persistent,
        sequential: false,
        want_stat: false,
    })
}

/// Returns one of few values, so that keys have equal ones, and one value is the end of another, or looks like a link.
fn random_value(random: &mut TestRandom) -> Bytes {
    let length = [30, LINKED_BYTES_MIN - 9, LINKED_BYTES_MIN - 1, LINKED_BYTES_MIN, 40_000];
    let length = length[random.below(5) as usize];
    [[0, 0], [MARK, b'h'], [HASHED_MARK, b'h']][random.below(3) as usize].repeat(length)[..length]
        .to_vec()
        .into()
}

fn random_range(random: &mut TestRandom) -> KeyRange {
    let start = format!("/{}", random.below(12));
    let end = format!("{start}~");
    if random.below(2) == 0 {
        single(&start)
    } else {
        KeyRange::Span { start: start.into(), end: Some(end.into()) }
    }
}

fn random_kv_op(random: &mut TestRandom, revision: Revision) -> KvOp {
    let key = format!("/{}", random.below(12));
    let want_previous = random.below(2) == 0;
    match random.below(10) {
        0 => KvOp::Delete { range: random_range(random), want_previous, limit: 0 },
        1 => KvOp::Put(KvPut { keep_value: true, want_previous, ..put_op(&key, Bytes::new()) }),
        2 => KvOp::Update { key: key.into(), update: Update::Append("x".into()) },
        3 | 4 => KvOp::Range(RangeQuery {
            keys_only: random.below(2) == 0,
            revision: Revision(revision.get().saturating_sub(random.below(3))),
            ..RangeQuery::of(KeyRange::prefix(b"/"))
        }),
        5 => {
            let targets = [CompareTarget::Version(1), CompareTarget::Value(random_value(random))];
            let target = targets[random.below(2) as usize].clone();
            let compare = vec![Compare { range: random_range(random), target, op: CompareOp::Greater }];
            KvOp::Txn(KvTxn { compare, ..KvTxn::default() })
        }
        _ => KvOp::Put(KvPut { want_previous, ..put_op(&key, random_value(random)) }),
    }
}

fn random_tree_op(random: &mut TestRandom) -> TreeOp {
    let path = Bytes::from(format!("/{}", random.below(5)));
    let data = random_value(random);
    let acl = Bytes::from(vec![b'a'; 1 + random.below(30) as usize]);
    match random.below(7) {
        0 => TreeOp::Delete { path, version: ANY_VERSION },
        1 => TreeOp::SetAcl { path, acl, version: ANY_VERSION },
        2..=4 => TreeOp::SetData { path, data, is_null: random.below(8) == 0, version: ANY_VERSION },
        _ => create(path, data),
    }
}

#[test]
fn replicas_with_and_without_links_agree_whatever_is_written_and_reclaimed() {
    for seed in 1..=4 {
        let mut random = TestRandom(seed);
        let mut twins = TwinStores::at(UNHASHED);
        // Quotas count the lengths of the replaced values.
        for of in [QuotaScope::Prefix("/".into()), QuotaScope::Znodes("/".into())] {
            let limits = QuotaLimits { keys: Some(100), ..QuotaLimits::default() };
            assert!(twins.apply(Command::Quota(QuotaOp::Set { of, limits })));
        }

        let mut mixed_states = 0;
        for step in 0..400 {
            let count = 1 + random.below(3);
            let revision = twins.machine.revision();
            match random.below(20) {
                _ if step == 100 => {
                    assert!(twins.apply(Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN }))
                }
                0..=7 => {
                    _ = twins.apply(txn((0..count).map(|_| random_kv_op(&mut random, revision)).collect()))
                }
                8..=14 => {
                    let ops = (0..count).map(|_| random_tree_op(&mut random)).collect();
                    twins.apply(Command::Tree(TreeOp::Multi(ops)));
                }
                15 => _ = twins.apply(Command::Compact { revision }),
                16..=17 => twins.reclaim(1 + random.below(40) as usize),
                _ => {
                    twins.compare_heads();
                    twins.flush();
                    let marks = twins.compare();
                    mixed_states += usize::from(marks.contains(&MARK) && marks.contains(&HASHED_MARK));
                }
            }
        }

        twins.remove_history();
        twins.rocks.merge_overlapping().expect("merged");
        twins.compare();
        assert!(mixed_states > 0, "seed {seed} never had both kinds of links");
        assert_eq!(twins.machine.check(&twins.stores[0]), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_release_finds_only_links_that_it_knows() {
    for (level, marks) in [(4, &[][..]), (5, &[MARK]), (6, &[HASHED_MARK])] {
        let mut twins = TwinStores::at(ReleaseLevel(level));
        twins.apply(put("a", 1));
        twins.flush();
        assert_eq!(twins.compare(), marks, "level {level}");
    }
}

#[test]
fn links_are_pinned() {
    let event_and_length = b"h\0\0\0\0\0\0\0\x02\0\0\0\0\0\x40\0\0";
    let head = b"\x01\x02\x02\0\x01\0";
    let hash = digest_of(b"ka", &[&head[..], &[1; LINKED_BYTES_MIN]].concat()).to_le_bytes();
    for (level, mark, hash) in [(UNHASHED, 0xff, &[][..]), (ReleaseLevel::KNOWN, 0xfe, &hash)] {
        let mut twins = TwinStores::at(level);
        twins.apply(put("a", 1));
        twins.flush();
        let stored = twins.rocks.stored_record(b"ka").expect("readable").expect("present");
        assert_eq!(*stored, [&[mark][..], event_and_length, hash, head].concat());
    }
}

#[test]
fn scans_outlast_the_events_of_their_links() {
    for is_of_one_moment in [false, true] {
        let mut twins = TwinStores::at(ReleaseLevel::KNOWN);
        ["a", "b", "c"].into_iter().for_each(|key| assert!(twins.apply(put(key, 1))));
        twins.flush();

        let rocks = Arc::clone(&twins.rocks);
        let mut found = Vec::new();
        let visit = &mut |key: &[u8], record: &[u8]| {
            if key == b"ka" {
                twins.apply(txn(vec![delete("b")]));
                twins.apply(put("c", 2));
                twins.remove_history();
            }
            if may_be_link(key) {
                found.push((key[1], record[LINKED_BYTES_MIN]));
            }
            ControlFlow::Continue(())
        };
        if is_of_one_moment {
            rocks.scan_without_history(visit).expect("readable");
            assert_eq!(found, [(b'a', 1), (b'b', 1), (b'c', 1)]);
        } else {
            rocks.scan(b"k", b"l", false, visit).expect("readable");
            assert_eq!(found, [(b'a', 1), (b'c', 2)]);
        }
    }
}

#[test]
fn a_link_without_its_event_is_an_error() {
    let mut twins = TwinStores::at(ReleaseLevel::KNOWN);
    twins.apply(put("a", 1));
    twins.flush();
    let event_key = keys::history(twins.machine.revision(), 0);
    twins.rocks.write(&mut std::iter::once((event_key, None))).expect("written");

    let ignore = &mut |_: &[u8], _: &[u8]| ControlFlow::Continue(());
    let results = [
        twins.rocks.get(b"ka").map(drop),
        twins.rocks.scan(b"k", b"l", false, ignore),
        twins.rocks.scan_without_history(ignore),
    ];
    for result in results {
        assert!(result.unwrap_err().to_string().contains("the value of revision 2 is missing"));
    }
}
