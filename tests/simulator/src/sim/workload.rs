//! Random reads and writes of the clients. There are few keys, so that clients compete, and each written value is
//! unique.

use super::chance::Chance;
use crate::history::{delete, put, swap, value_of};
use bytes::Bytes;
use oarlock_node::core::request::Consistency;
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn, RangeQuery, Update};
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind};
use oarlock_types::{Command, Query, Revision, SessionId};

/// Number of keys that are used as registers.
const REGISTERS: u64 = 5;
/// Number of counters, and also of lists.
const OTHERS: u64 = 2;
/// Number of locks.
const LOCKS: u64 = 2;

/// Returns whether a key is judged as a register.
pub fn is_register(key: &[u8]) -> bool {
    key.starts_with(b"r/")
}

/// Returns a random register.
fn register(chance: &mut Chance) -> Bytes {
    format!("r/{}", chance.below(REGISTERS)).into()
}

/// Returns a random lock.
pub fn lock(chance: &mut Chance) -> Bytes {
    format!("lock/{}", chance.below(LOCKS)).into()
}

/// Returns the list with this number, to which writes append.
pub fn list(number: u64) -> Bytes {
    format!("l/{number}").into()
}

/// Number of lists.
pub const LISTS: u64 = OTHERS;

/// A kind of write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// Sets a register.
    Set,
    /// Sets a register if it has the expected value.
    Swap,
    /// Removes a register.
    Remove,
    /// Sets a register and another key in one transaction.
    Both,
    /// Increases a counter.
    Count,
    /// Appends to a list.
    Append,
    /// Sets a key that the session owns.
    Own,
    /// Creates a key whose name ends with the next number.
    Sequential,
    /// Raises a number to at least a given value.
    Raise,
    /// Changes the tree of znodes.
    Tree,
}

/// Relative frequency of each kind of write if all are enabled.
const WRITE_WEIGHTS: [(WriteKind, u64); 10] = [
    (WriteKind::Set, 4),
    (WriteKind::Swap, 3),
    (WriteKind::Remove, 1),
    (WriteKind::Both, 1),
    (WriteKind::Count, 1),
    (WriteKind::Append, 2),
    (WriteKind::Own, 2),
    (WriteKind::Sequential, 1),
    (WriteKind::Raise, 1),
    (WriteKind::Tree, 3),
];

/// Kinds of writes in one run.
#[derive(Clone, Debug)]
pub struct WriteMix {
    kinds: Vec<WriteKind>,
}

impl WriteMix {
    /// Draws the kinds of writes of a run: each kind with a probability of 75 %, or all kinds in one of four runs.
    pub fn draw(chance: &mut Chance) -> Self {
        let all = chance.one_in(4);
        let dishes = WRITE_WEIGHTS.iter().map(|(dish, _)| *dish);
        let some: Vec<WriteKind> = dishes.filter(|_| chance.permille(750) || all).collect();
        Self { kinds: if some.is_empty() { vec![WriteKind::Set] } else { some } }
    }

    fn pick(&self, chance: &mut Chance) -> WriteKind {
        let served = WRITE_WEIGHTS.iter().filter(|(dish, _)| self.kinds.contains(dish));
        let mut left = chance.below(served.clone().map(|(_, often)| often).sum());
        for (dish, often) in served {
            if left < *often {
                return *dish;
            }
            left -= often;
        }
        unreachable!("the number was below the sum")
    }
}

/// Returns a command that writes this number. If there is a session, it may own the key.
pub fn command(write_mix: &WriteMix, chance: &mut Chance, number: u64, session: SessionId) -> Command {
    match write_mix.pick(chance) {
        WriteKind::Tree => Command::Tree(tree(chance, number, session)),
        dish => Command::Txn(write(dish, chance, number, session)),
    }
}

/// Returns a change of the tree, which has two levels and few names, so that parents are created and removed often.
fn tree(chance: &mut Chance, number: u64, session: SessionId) -> TreeOp {
    let parent = format!("/t{}", chance.below(3));
    let path: Bytes = if chance.one_in(3) { parent } else { format!("{parent}/n{}", chance.below(3)) }.into();
    match chance.below(6) {
        0..3 => {
            let kind = if session.get() > 0 && chance.one_in(2) {
                ZnodeKind::Ephemeral(session)
            } else {
                ZnodeKind::Persistent
            };
            let acl = Bytes::from_static(b"open");
            TreeOp::Create(CreateZnode {
                path,
                data: value_of(number),
                is_null: false,
                acl,
                kind,
                sequential: chance.one_in(3),
                want_stat: false,
            })
        }
        3 | 4 => TreeOp::SetData { path, data: value_of(number), is_null: false, version: -1 },
        _ => TreeOp::Delete { path, version: -1 },
    }
}

fn write(dish: WriteKind, chance: &mut Chance, number: u64, session: SessionId) -> KvTxn {
    let value = value_of(number);
    match dish {
        WriteKind::Set => put(&register(chance), value),
        WriteKind::Swap => {
            let expected =
                (!chance.one_in(4)).then(|| value_of(number.saturating_sub(chance.between(1, 12))));
            swap(&register(chance), expected, value)
        }
        WriteKind::Remove => delete(&register(chance)),
        WriteKind::Both => {
            both(put(&register(chance), value.clone()), put(&format!("m/{}", chance.below(3)).into(), value))
        }
        WriteKind::Count => update(format!("c/{}", chance.below(OTHERS)), Update::Add(1)),
        WriteKind::Append => append(&list(chance.below(LISTS)), number),
        WriteKind::Own => owned(format!("e/{}", chance.below(8)), value, session),
        WriteKind::Sequential => sequential(value, session),
        WriteKind::Raise | WriteKind::Tree => {
            update(format!("x/{}", chance.below(OTHERS)), Update::Max(number as i64))
        }
    }
}

fn both(one: KvTxn, other: KvTxn) -> KvTxn {
    KvTxn { then: one.then.into_iter().chain(other.then).collect(), ..KvTxn::default() }
}

fn update(key: String, update: Update) -> KvTxn {
    KvTxn { then: vec![KvOp::Update { key: key.into(), update }], ..KvTxn::default() }
}

/// Returns a transaction that appends a number to a list.
pub fn append(key: &Bytes, number: u64) -> KvTxn {
    let update = Update::Append(format!("v{number},").into());
    KvTxn { then: vec![KvOp::Update { key: key.clone(), update }], ..KvTxn::default() }
}

/// Returns a transaction that sets a key owned by a session.
fn owned(key: String, value: Bytes, owner: SessionId) -> KvTxn {
    let put = KvPut { key: key.into(), value, owner, want_previous: true, ..KvPut::default() };
    KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() }
}

fn sequential(value: Bytes, owner: SessionId) -> KvTxn {
    let prefix = Bytes::from_static(b"q/");
    KvTxn { then: vec![KvOp::PutSequential { prefix, value, owner }], ..KvTxn::default() }
}

/// Returns a transaction that acquires a lock: it creates the lock's key, owned by a session.
pub fn acquire(key: &Bytes, number: u64, owner: SessionId) -> KvTxn {
    let mut txn = swap(key, None, value_of(number));
    if let Some(KvOp::Put(put)) = txn.then.first_mut() {
        put.owner = owner;
    }
    txn
}

/// Returns the key that a lock protects.
pub fn protected(lock: &Bytes) -> Bytes {
    [b"g/", &lock[..]].concat().into()
}

/// Returns a random read with a random consistency. `known` is a revision that the reader has seen.
pub fn read(chance: &mut Chance, known: u64) -> (Query, Consistency) {
    let range = if chance.one_in(4) {
        KeyRange::Span { start: Bytes::from_static(b"r/"), end: Some(Bytes::from_static(b"r0")) }
    } else {
        KeyRange::Key(register(chance))
    };
    let mut query = RangeQuery { want_count: true, ..RangeQuery::of(range) };
    if known > 2 && chance.one_in(8) {
        query.revision = Revision(known - chance.below(known.min(40)));
    }
    let consistency = match chance.below(8) {
        0 => Consistency::Serializable,
        1 => Consistency::Bounded { max_ms: 500 },
        _ => Consistency::Linearizable,
    };
    (Query::Range(query), consistency)
}
