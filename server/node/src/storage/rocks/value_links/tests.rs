//! Tests of links: a state machine writes the same entries to RocksDB and to a store in memory, which has no links.

use super::*;
use crate::consensus::RawEntry;
use crate::log_format::encode_batch;
use crate::storage::VisitRecord;
use crate::storage::fault_disk::TestRandom;
use crate::storage::memory::MemoryBase;
use crate::storage::rocks::RocksOptions;
use crate::storage::state::{StateOptions, StateStore};
use oarlock_state::Machine;
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn};
use oarlock_types::tree::op::ANY_VERSION;
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind};
use oarlock_types::{Caller, Command, EntryStamp, Proposal, ProposalId, ReleaseLevel, SessionId};
use std::ops::ControlFlow;
use std::sync::Arc;
use tempfile::TempDir;

type Records = Vec<(Bytes, Bytes)>;

struct TwinStores {
    rocks: Arc<RocksBase>,
    memory: Arc<MemoryBase>,
    stores: [StateStore; 2],
    machine: Machine,
    _dir: TempDir,
}

impl TwinStores {
    fn at(level: ReleaseLevel) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let rocks = Arc::new(RocksBase::create(dir.path(), &RocksOptions::default()).expect("created"));
        let memory = Arc::new(MemoryBase::new());
        let options = StateOptions { cache_bytes: 0, scan_cache_bytes: 0, ..StateOptions::default() };
        let bases: [Arc<dyn BaseStore>; 2] = [rocks.clone(), memory.clone()];
        let mut stores = bases.map(|base| StateStore::open(base, options).expect("opened"));
        stores.iter_mut().for_each(|store| store.write(Machine::bootstrap(&[], Bytes::new(), 1), 1));

        let machine = Machine::load(&stores[0]).expect("founded");
        let mut twins = Self { rocks, memory, stores, machine, _dir: dir };
        twins.apply(Command::RaiseReleaseLevel { level });
        twins.flush();
        twins
    }

    /// Applies a command to the state in RocksDB, and writes the changes to both stores.
    fn apply(&mut self, command: Command) {
        let proposal = Proposal {
            id: ProposalId::default(),
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: Caller::Server,
            command,
        };
        let index = self.machine.applied().get() + 1;
        let data = encode_batch(EntryStamp { log_ms: index, wall_ms: None }, &[proposal]);
        let entry = RawEntry { term: 1, kind: 0, data }.decode(index, &Bytes::new()).expect("valid");
        let applied = self.machine.apply(&self.stores[0], &entry);
        for store in &mut self.stores {
            store.write_with_events(applied.events.clone(), applied.mutations.clone(), index);
        }
    }

    fn reclaim(&mut self, events: usize) {
        let mutations = self.machine.reclaim(&self.stores[0], events);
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

    fn is_link(&self, key: &[u8]) -> bool {
        let stored = self.rocks.stored_record(key).expect("readable");
        stored.is_some_and(|stored| ValueLink::parse(key, &stored).is_some())
    }

    /// Compares all ways to read. Returns the number of links.
    fn compare(&self) -> usize {
        let all = |base: &dyn BaseStore, reverse| collect(|visit| base.scan(&[1], &[0xff], reverse, visit));
        let mut expected = all(&*self.memory, false);
        assert!(all(&*self.rocks, false) == expected);
        assert!(all(&*self.rocks, true) == all(&*self.memory, true));
        assert!(expected.iter().all(|(key, value)| self.rocks.get(key).unwrap().as_ref() == Some(value)));

        expected.retain(|(key, _)| !keys::is_history(key));
        assert!(collect(|visit| self.rocks.scan_without_history(visit)) == expected);
        expected.iter().filter(|(key, _)| self.is_link(key)).count()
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
    let range = KeyRange::Key(Bytes::copy_from_slice(key.as_bytes()));
    KvOp::Delete { range, want_previous: false, limit: 0 }
}

/// Returns one of few values, so that keys have equal ones, and one value is the end of another, or looks like a link.
fn random_value(random: &mut TestRandom) -> Bytes {
    let length = [30, LINKED_BYTES_MIN - 9, LINKED_BYTES_MIN - 1, LINKED_BYTES_MIN, 40_000];
    let length = length[random.below(5) as usize];
    [[0, 0], [MARK, b'h']][random.below(2) as usize].repeat(length)[..length].to_vec().into()
}

fn random_kv_op(random: &mut TestRandom) -> KvOp {
    let key = format!("/{}", random.below(5));
    match random.below(6) {
        0 => delete(&key),
        1 => KvOp::Put(KvPut { keep_value: true, ..put_op(&key, Bytes::new()) }),
        _ => KvOp::Put(put_op(&key, random_value(random))),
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
        _ => TreeOp::Create(CreateZnode {
            path,
            data,
            is_null: false,
            acl,
            kind: ZnodeKind::Persistent,
            sequential: false,
            want_stat: false,
        }),
    }
}

#[test]
fn readers_get_whole_records_whatever_is_written_and_reclaimed() {
    for seed in 1..=4 {
        let mut random = TestRandom(seed);
        let mut twins = TwinStores::at(ReleaseLevel::KNOWN);
        let mut links = 0;
        for _ in 0..400 {
            let count = 1 + random.below(3);
            match random.below(20) {
                0..=6 => twins.apply(txn((0..count).map(|_| random_kv_op(&mut random)).collect())),
                7..=14 => {
                    let ops = (0..count).map(|_| random_tree_op(&mut random)).collect();
                    twins.apply(Command::Tree(TreeOp::Multi(ops)));
                }
                15 => twins.apply(Command::Compact { revision: twins.machine.revision() }),
                16..=17 => twins.reclaim(1 + random.below(40) as usize),
                _ => {
                    twins.flush();
                    links += twins.compare();
                }
            }
        }

        twins.remove_history();
        twins.rocks.merge_overlapping().expect("merged");
        twins.compare();
        assert!(links > 30, "seed {seed} has compared {links} links");
        assert_eq!(twins.machine.check(&twins.stores[0]), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_previous_release_finds_no_link() {
    let mut twins = TwinStores::at(ReleaseLevel(4));
    twins.apply(put("a", 1));
    twins.flush();
    assert_eq!(twins.compare(), 0);
}

#[test]
fn a_link_is_pinned() {
    let mut twins = TwinStores::at(ReleaseLevel::KNOWN);
    twins.apply(put("a", 1));
    twins.flush();
    let stored = twins.rocks.stored_record(b"ka").expect("readable").expect("present");
    assert_eq!(*stored, *b"\xffh\0\0\0\0\0\0\0\x02\0\0\0\0\0\x40\0\0\x01\x02\x02\0\x01\0");
}

#[test]
fn scans_outlast_the_events_of_their_links() {
    for is_of_one_moment in [false, true] {
        let mut twins = TwinStores::at(ReleaseLevel::KNOWN);
        ["a", "b", "c"].into_iter().for_each(|key| twins.apply(put(key, 1)));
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
