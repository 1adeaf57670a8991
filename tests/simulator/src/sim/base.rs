//! Simulates the base store of a member's state, on a machine that may lose power.
//!
//! The layer above is the unchanged production store, and the layer below, `storage::memory::MemoryBase`, has the
//! records. This layer adds the effect of a power cut: a batch that was being written is stored completely or not at
//! all.

use super::chance::Chance;
use bytes::Bytes;
use oarlock_node::storage::memory::MemoryBase;
use oarlock_node::storage::{BaseStore, StorageError, StorageResult, VisitRecord};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

type Batch = Vec<(Bytes, Option<Bytes>)>;

/// Base store that can lose power. Clones share the records.
#[derive(Clone)]
pub struct SimBase {
    parts: Arc<Mutex<Parts>>,
}

struct Parts {
    /// Records as readers see them.
    held: Arc<MemoryBase>,
    /// Batch that was being written during the power cut.
    doubtful: Option<Batch>,
    /// Number of writes until the power cut.
    power: Option<u64>,
}

impl Default for SimBase {
    fn default() -> Self {
        Self::holding(&[])
    }
}

impl SimBase {
    /// Creates a store that contains these records.
    pub fn holding(records: &[(Bytes, Bytes)]) -> Self {
        let held = Arc::new(MemoryBase::default());
        let mut batch = records.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
        held.write(&mut batch).expect("records come in order");
        Self { parts: Arc::new(Mutex::new(Parts { held, doubtful: None, power: None })) }
    }

    /// Returns all records as readers see them.
    pub fn records(&self) -> Vec<(Bytes, Bytes)> {
        records(&self.lock().held)
    }

    /// Cuts the power after this number of further writes.
    pub fn arm(&self, writes: u64) {
        self.lock().power = Some(writes);
    }

    /// Returns the store after the crash.
    pub fn after_crash(&self, chance: &mut Chance) -> Self {
        let parts = self.lock();
        let after = Self::holding(&records(&parts.held));
        if let Some(batch) = parts.doubtful.as_ref().filter(|_| chance.one_in(2)) {
            write(&after.lock().held, batch).expect("it was in order");
        }
        after
    }

    fn lock(&self) -> MutexGuard<'_, Parts> {
        self.parts.lock().expect("the simulator has one thread and ends at a panic")
    }
}

fn write(base: &MemoryBase, batch: &Batch) -> StorageResult<()> {
    base.write(&mut batch.iter().cloned())
}

fn records(base: &MemoryBase) -> Vec<(Bytes, Bytes)> {
    let mut all = Vec::new();
    base.scan(&[], &[0xff; 8], false, &mut |key, value| {
        all.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })
    .expect("a map can be read");
    all
}

impl BaseStore for SimBase {
    fn get(&self, key: &[u8]) -> StorageResult<Option<Bytes>> {
        self.lock().held.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitRecord<'_>) -> StorageResult<()> {
        // The visitor may read other records, so the lock must be free.
        let held = self.lock().held.clone();
        held.scan(from, to, reverse, visit)
    }

    fn write(&self, batch: &mut oarlock_node::storage::WriteBatch<'_>) -> StorageResult<()> {
        let mut parts = self.lock();
        let batch: Batch = batch.collect();
        match &mut parts.power {
            Some(0) => {
                parts.doubtful.get_or_insert(batch);
                return Err(StorageError::State("the power is gone".into()));
            }
            Some(left) => *left -= 1,
            None => {}
        }
        write(&parts.held, &batch)
    }

    /// Does nothing: the simulator copies [`records`](Self::records) instead.
    fn checkpoint(&self, _into: &Path) -> StorageResult<()> {
        Ok(())
    }

    fn size_bytes(&self) -> u64 {
        self.lock().held.size_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(base: &SimBase, key: &'static [u8]) {
        base.write(&mut [(Bytes::from(key), Some(Bytes::from("v")))].into_iter()).expect("no trouble");
    }

    #[test]
    fn a_batch_on_its_way_at_a_power_cut_is_there_whole_or_not_at_all() {
        let mut lengths = std::collections::BTreeSet::new();
        for seed in 0..64 {
            let base = SimBase::default();
            put(&base, b"a");
            base.arm(1);
            put(&base, b"b");
            let mut batch = ["c", "d"].into_iter().map(|key| (Bytes::from(key), Some(Bytes::from("v"))));
            assert!(base.write(&mut batch).is_err());
            assert!(base.write(&mut [(Bytes::from("e"), None)].into_iter()).is_err(), "the power stays away");
            assert_eq!(base.records().len(), 2);
            lengths.insert(base.after_crash(&mut Chance::new(seed)).records().len());
        }
        assert_eq!(lengths.into_iter().collect::<Vec<_>>(), [2, 4]);
    }
}
