//! The records that an entry changed, found by key and, from the first scan on, in order.

use crate::entry::record_value::RecordValue;
use bytes::Bytes;
use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of cells of the smallest index. A power of two, like all sizes of the index.
const CELLS_MIN: usize = 16;

/// A record that this entry changed, even if the change was undone.
pub(crate) struct ChangedRecord {
    pub(crate) key: Bytes,
    /// The value before the entry.
    pub(crate) old: RecordValue,
    pub(crate) new: RecordValue,
    /// True for a history record, which follows from an event and was added only because the history was read.
    pub(crate) is_derived: bool,
    /// True if the undo list of the present proposal has the record's earlier value.
    is_saved: bool,
}

impl ChangedRecord {
    pub(crate) fn new(key: Bytes, old: RecordValue, new: RecordValue) -> Self {
        Self { key, old, new, is_derived: false, is_saved: false }
    }

    /// Creates a history record that has no value yet.
    pub(crate) fn derived(key: Bytes) -> Self {
        Self { is_derived: true, ..Self::new(key, RecordValue::Absent, RecordValue::Absent) }
    }
}

/// The changed records, in the order of their first change.
///
/// Most entries only look records up by key, and a sorted tree would cost more than everything else that such an entry
/// needs. So keys are hashed, and sorted only for the first scan.
pub(crate) struct ChangedRecords {
    records: Vec<ChangedRecord>,
    /// Cells of the hash index. A cell contains the lower half of a key's hash, and the record's number plus one. A
    /// cell of zero is empty, and at least one is always empty. A record lies between the cell that its hash points to
    /// and the next empty one.
    cells: Vec<u64>,
    /// Seed of the hashes. Clients do not know the seed, so they cannot send keys that all collide. It is equal on all
    /// replicas, so that all take the same time.
    seed: u64,
    /// Record numbers by key, for the records that were added before the last sort.
    sorted: BTreeMap<Bytes, u32>,
}

impl ChangedRecords {
    pub(crate) fn new(seed: u64) -> Self {
        Self { records: Vec::new(), cells: vec![0; CELLS_MIN], seed, sorted: BTreeMap::new() }
    }

    /// Returns the number of a key's record.
    pub(crate) fn find(&self, key: &[u8]) -> Option<u32> {
        let hash = self.hash(key);
        let mut at = self.cell(hash);
        while self.cells[at] != 0 {
            let (of, number) = (self.cells[at] >> 32, self.cells[at] as u32 - 1);
            if of == hash && self.records[number as usize].key == key {
                return Some(number);
            }
            at = self.cell(at as u64 + 1);
        }
        None
    }

    /// Adds a record under a key that has none.
    pub(crate) fn add(&mut self, record: ChangedRecord) -> u32 {
        self.make_room(1);
        let number = self.records.len() as u32;
        self.insert_into_index(self.hash(&record.key), number);
        self.records.push(record);
        number
    }

    /// Makes space for more records at once.
    pub(crate) fn reserve(&mut self, further: usize) {
        // Without spare room, the proposal's outcome would double the list.
        self.records.reserve(further + further / 8);
        self.make_room(further);
    }

    /// Grows the index so that at most half of the cells are taken.
    fn make_room(&mut self, further: usize) {
        let needed = 2 * (self.records.len() + further);
        if needed <= self.cells.len() {
            return;
        }
        let cells = vec![0; needed.next_power_of_two()];
        for cell in std::mem::replace(&mut self.cells, cells) {
            if cell != 0 {
                self.insert_into_index(cell >> 32, cell as u32 - 1);
            }
        }
    }

    fn insert_into_index(&mut self, hash: u64, number: u32) {
        let mut at = self.cell(hash);
        while self.cells[at] != 0 {
            at = self.cell(at as u64 + 1);
        }
        self.cells[at] = hash << 32 | u64::from(number + 1);
    }

    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed) >> 32
    }

    fn cell(&self, number: u64) -> usize {
        number as usize & (self.cells.len() - 1)
    }

    pub(crate) fn get(&self, number: u32) -> &ChangedRecord {
        &self.records[number as usize]
    }

    /// Replaces the value of a record. Returns the previous value.
    pub(crate) fn replace(&mut self, number: u32, new: RecordValue) -> RecordValue {
        std::mem::replace(&mut self.records[number as usize].new, new)
    }

    /// Notes whether the undo list has a record's earlier value. Returns the previous note.
    pub(crate) fn set_saved(&mut self, number: u32, is_saved: bool) -> bool {
        std::mem::replace(&mut self.records[number as usize].is_saved, is_saved)
    }

    /// Returns the number that the next record will get.
    pub(crate) fn end(&self) -> u32 {
        self.records.len() as u32
    }

    /// Returns the records from this number on, without history records.
    pub(crate) fn from(&self, number: u32) -> impl Iterator<Item = &ChangedRecord> {
        self.records[number as usize..].iter().filter(|record| !record.is_derived)
    }

    /// Resets the records from this number on to the values that they had before the entry.
    pub(crate) fn restore(&mut self, number: u32) {
        for record in self.records[number as usize..].iter_mut().filter(|record| !record.is_derived) {
            record.new.clone_from(&record.old);
        }
    }

    /// Returns true if [`range`](Self::range) may be called.
    pub(crate) fn is_sorted(&self) -> bool {
        self.sorted.len() == self.records.len()
    }

    /// Sorts the keys added since the last sort.
    pub(crate) fn sort(&mut self) {
        let sorted = self.sorted.len();
        let numbers =
            |from: usize| self.records[from..].iter().map(|record| record.key.clone()).zip(from as u32..);
        // Building a new tree is faster than adding many keys to the old one.
        if 2 * sorted < self.records.len() {
            self.sorted = numbers(0).collect();
        } else {
            self.sorted.extend(numbers(sorted));
        }
    }

    /// The numbers of the records with keys in `[from, to)`, in order. The range must not be inverted.
    pub(crate) fn range(&self, from: &[u8], to: &[u8]) -> btree_map::Range<'_, Bytes, u32> {
        assert!(self.is_sorted(), "keys are sorted before anybody scans");
        self.sorted.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)))
    }

    /// The records, in the order of their first change.
    pub(crate) fn into_records(self) -> Vec<ChangedRecord> {
        self.records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &str) -> ChangedRecord {
        ChangedRecord::derived(Bytes::copy_from_slice(key.as_bytes()))
    }

    #[test]
    fn every_key_is_found_under_its_number() {
        let mut records = ChangedRecords::new(3);
        for number in 0..5_000_u32 {
            let key = format!("key {number}");
            assert_eq!(records.find(key.as_bytes()), None);
            assert_eq!(records.add(record(&key)), number);
            // Sorts once after few new records, and once after many.
            if [2_500, 2_600, 4_000].contains(&number) {
                records.sort();
                assert_eq!(records.range(b"", b"z").count() as u32, number + 1);
            }
            if number == 1_000 {
                records.reserve(3_000);
            }
        }
        records.sort();
        for number in 0..5_000_u32 {
            let key = format!("key {number}");
            assert_eq!(records.find(key.as_bytes()), Some(number));
            assert_eq!(records.get(number).key, key);
        }
        let found: Vec<u32> = records.range(b"key 4999", b"key 5").map(|(_, number)| *number).collect();
        assert_eq!(found, [4_999]);
        assert_eq!(records.range(b"", b"z").count(), 5_000);
    }
}
