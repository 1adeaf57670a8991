//! Micro-benchmarks of a member. Each piece of work is written once and measured twice: in time by `benches/time.rs`,
//! and in instructions by `tests/instructions.rs`, which fails when a piece takes far more than before. The number of
//! instructions does not depend on the machine's speed and load.
//!
//! A piece can be run any number of times and costs the same each time, because its data does not grow.
//! Pieces that are measured with different amounts of data are in [`growth`].

mod apply;
pub mod doors;
pub mod growth;
mod log;
mod member;
mod serve;

use bytes::Bytes;
use oarlock_types::command::{KvOp, KvPut, KvTxn};
use oarlock_types::{Caller, Command, Proposal, ProposalId};

/// Function that runs a piece of work once.
pub type Run = Box<dyn FnMut()>;

/// Runs a piece of work `times` times. Instructions are counted within this function, which is found by its
/// name, so it must be neither renamed nor inlined.
#[inline(never)]
pub fn work(run: &mut Run, times: u64) {
    (0..times).for_each(|_| run());
}

/// A piece of work: its name, and the function that prepares it.
pub type Piece = (&'static str, fn() -> Run);

/// Pieces of work that are measured with a fixed amount of data.
pub const ALL: [Piece; 14] = [
    ("apply 100 puts", apply::puts),
    ("apply 100 puts exactly once", apply::exactly_once_puts),
    ("apply 100 compare-and-sets", apply::compare_and_sets),
    ("apply 100 grants of a lock", apply::grants),
    ("apply 100 expiries of sessions with a key", apply::expiries),
    ("apply a deletion of 5,000 keys", growth::deletion),
    ("encode an entry of 100 puts", log::encode),
    ("decode an entry of 100 puts", log::decode),
    ("append 100 entries to the log", log::append),
    ("write and read 100 records of the state", serve::records),
    ("answer a range of 100 keys to an etcd client", serve::range),
    ("match 100 events against 10,000 watches", serve::watches),
    ("take 100 puts through a member", member::puts),
    ("take 100 linearizable reads through a member", member::reads),
];

/// Size of the value in [`LARGE_PUT`].
pub const LARGE_VALUE_BYTES: usize = 100_000;
/// The piece of work whose copies are counted.
pub const LARGE_PUT: Piece = ("take a put of 100 kB through a member", member::large_put);

/// Number of items that one run puts, reads or ends.
const COUNT: u64 = 100;
/// Number of keys in the state.
const KEYS: u64 = 1_000;

/// Returns the keys of a run, spread over all keys.
fn keys() -> impl Iterator<Item = Bytes> {
    (0..COUNT).map(|count| key(count * (KEYS / COUNT)))
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("/micro/{number:08}"))
}

/// Returns a put of 256 bytes.
fn put(key: Bytes) -> KvPut {
    KvPut { key, value: Bytes::from_static(&[b'v'; 256]), ..KvPut::default() }
}

fn write(put: KvPut) -> Command {
    Command::Txn(KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() })
}

fn proposal(command: Command) -> Proposal {
    Proposal {
        id: ProposalId::default(),
        request: None,
        idempotency: None,
        guards: Vec::new(),
        caller: Caller::Anonymous,
        command,
    }
}
