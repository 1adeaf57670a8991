//! The memory that each kind of change takes, from its execution until the store has it. The test `apply_memory`
//! compares these numbers with measurements.

use super::WriteWeight;
use crate::kv::range::REPLY_RECORD_BYTES;
use oarlock_types::size::RECORD_BYTES;
use oarlock_types::tree::subtree::RecordedZnode;

/// Memory of an event, with its places in the indexes of versions and counts.
const EVENT_BYTES: usize = 288;
/// Memory of a changed record, with its mutation and its places in indexes.
const CHANGE_BYTES: usize = 260;
/// Number of records that a change of a claim visits.
pub(in crate::machine) const CLAIM_COST: usize = 12;
/// Number of records that a change of a shard visits.
pub(in crate::machine) const SHARD_COST: usize = 3;
/// Number of records that adding or removing a znode visits.
pub(in crate::machine) const ZNODE_COST: usize = 3;
/// Cost of copying, hashing and storing a value again, as a multiple of reading it.
pub(super) const REWRITE_COST: usize = 3;

/// Returns the weight of some memory.
pub(super) fn memory(memory_bytes: usize) -> WriteWeight {
    WriteWeight { memory_bytes, ..WriteWeight::default() }
}

/// Returns the weight of changed records and events, each with a name of this length.
pub(super) fn changes(records: usize, events: usize, name_bytes: usize) -> WriteWeight {
    memory(records * (CHANGE_BYTES + name_bytes) + events * (EVENT_BYTES + 2 * name_bytes))
}

/// Returns the weight of removing a key together with its attachment.
pub(super) fn attached_key(key: &[u8]) -> WriteWeight {
    changes(2, 1, key.len())
}

/// Returns the weight of adding or removing a znode: its record, its counts, its name, its owner's or its time's note,
/// and the events of the znode and its parent.
pub(super) fn znode(path: &[u8]) -> WriteWeight {
    memory(changes(4, 2, path.len()).memory_bytes + size_of::<RecordedZnode>())
}

/// Returns the weight of changing the data or the access list of a znode.
pub(super) fn znode_change(path: &[u8]) -> WriteWeight {
    memory(changes(1, 1, path.len()).memory_bytes + size_of::<RecordedZnode>())
}

/// Returns the weight of adding or removing a claim for a lock, without its content: its record, its position, its
/// attachment, the lock's counts, and the events of the claim and its successor.
pub(super) fn claim(lock: &[u8]) -> WriteWeight {
    WriteWeight { cost: CLAIM_COST, ..changes(4, 2, lock.len()) }
}

/// Returns the weight of changing shards: the record and a role of each, with an event.
pub(super) fn shards(count: usize, pool: &[u8]) -> WriteWeight {
    WriteWeight { cost: SHARD_COST * count, ..changes(2 * count, count, pool.len()) }
}

/// Returns the weight of records in a reply, whose keys and values have `bytes` together.
pub(super) fn returned(records: usize, bytes: usize) -> WriteWeight {
    WriteWeight {
        reply_bytes: records * RECORD_BYTES + bytes,
        ..memory(records * REPLY_RECORD_BYTES + bytes)
    }
}
