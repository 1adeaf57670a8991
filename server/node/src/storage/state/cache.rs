//! Cache of recently read values. Most values that a transaction reads were read or written by an earlier one, and a
//! lookup here takes a tenth of the time of one in the base.
//!
//! A full cache makes room by the clock algorithm: a hand passes over the entries in turn, and drops those that were not
//! read since it last passed them. So a read only sets a flag, and needs no list of uses.

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;

/// Estimated memory for an entry in addition to its key and value, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 160;

struct CachedValue {
    value: Option<Bytes>,
    was_read: bool,
}

/// Current values of some keys. `None` stands for a key that is known to be missing.
#[derive(Default)]
pub(super) struct ReadCache {
    entries: IndexMap<Bytes, CachedValue, RandomState>,
    /// Index of the next entry that may be dropped.
    hand: usize,
    bytes: usize,
    bytes_max: usize,
}

impl ReadCache {
    /// Creates an empty cache of at most `bytes_max` bytes; 0 turns it off.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// The value of `key`, if it is cached.
    pub(super) fn get(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        let cached = self.entries.get_mut(key)?;
        cached.was_read = true;
        Some(cached.value.clone())
    }

    /// Size of the value of `key`; 0 unless it is cached.
    pub(super) fn value_bytes(&self, key: &[u8]) -> usize {
        self.entries.get(key).and_then(|cached| cached.value.as_ref()).map_or(0, Bytes::len)
    }

    /// Adds a value that was read, and is not cached.
    pub(super) fn put(&mut self, key: Bytes, value: Option<Bytes>) {
        let bytes = entry_bytes(&key, value.as_ref());
        if bytes > self.bytes_max / 2 {
            return;
        }
        self.shrink_to(self.bytes_max - bytes);
        self.bytes += bytes;
        let replaced = self.entries.insert(key, CachedValue { value, was_read: true });
        debug_assert!(replaced.is_none(), "the key was cached already");
    }

    /// Updates a cached value after a write. Other keys are not added, because most writes are history that is rarely
    /// read.
    pub(super) fn update_cached(&mut self, key: &[u8], value: Option<&Bytes>) {
        let Some((index, _, cached)) = self.entries.get_full_mut(key) else { return };
        let bytes = entry_bytes(key, value);
        if value.is_none() || bytes > self.bytes_max / 2 {
            return self.remove(index);
        }
        self.bytes = self.bytes + bytes - entry_bytes(key, cached.value.as_ref());
        cached.value = value.cloned();
        self.shrink_to(self.bytes_max);
    }

    fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes {
            if self.hand >= self.entries.len() {
                self.hand = 0;
            }
            if !std::mem::take(&mut self.entries[self.hand].was_read) {
                self.remove(self.hand);
            }
            // After a removal, this skips the newest entry, which has moved into the gap.
            self.hand += 1;
        }
    }

    fn remove(&mut self, index: usize) {
        let (key, cached) = self.entries.swap_remove_index(index).expect("the entry was just found");
        self.bytes -= entry_bytes(&key, cached.value.as_ref());

        // When large values displace many small ones, the empty table would take memory that nothing counts.
        if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }
}

fn entry_bytes(key: &[u8], value: Option<&Bytes>) -> usize {
    key.len() + value.map_or(0, Bytes::len) + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::fault_disk::TestRandom;

    const LIMIT: usize = 1 << 20;

    /// Reads a key as the store does, and returns whether it was cached.
    fn read(cache: &mut ReadCache, number: u64, value_bytes: usize) -> bool {
        let key = Bytes::from(number.to_string());
        let is_cached = cache.get(&key).is_some();
        if !is_cached {
            cache.put(key, Some(vec![0; value_bytes].into()));
        }
        is_cached
    }

    #[test]
    fn values_that_fit_are_read_from_disk_once() {
        let mut cache = ReadCache::new(LIMIT);
        let mut random = TestRandom(1);
        let mut misses = 0;
        for _ in 0..5_000 {
            let number = random.below(50);
            if !read(&mut cache, number, 20_000) {
                misses += 1;
            }
        }
        assert_eq!(misses, 50);
    }

    #[test]
    fn values_in_use_outlast_those_that_are_read_once() {
        let mut cache = ReadCache::new(LIMIT);
        let mut misses = 0;
        for number in 100..20_000 {
            read(&mut cache, number, 1_000);
            if !read(&mut cache, number % 100, 1_000) {
                misses += 1;
            }
        }
        assert!(misses <= 200, "{misses} misses of 100 keys");
    }

    #[test]
    fn large_values_get_the_memory_of_small_ones() {
        let mut cache = ReadCache::new(LIMIT);
        for number in 0..10_100 {
            read(&mut cache, number, if number < 10_000 { 1 } else { 100_000 });
        }
        assert!(cache.entries.capacity() < 100, "room for {} entries", cache.entries.capacity());
    }

    #[test]
    fn values_stay_current_and_within_the_limit() {
        for seed in 1..=20 {
            let mut random = TestRandom(seed);
            let mut cache = ReadCache::new(random.below(10_000) as usize);
            let mut stored: Vec<Option<Bytes>> = vec![None; 40];
            for step in 0..2_000 {
                let number = random.below(40) as usize;
                let key = Bytes::from(number.to_string());
                if random.below(3) == 0 {
                    let value = vec![step as u8; 1 << random.below(14)];
                    stored[number] = (random.below(4) > 0).then(|| value.into());
                    cache.update_cached(&key, stored[number].as_ref());
                } else if let Some(value) = cache.get(&key) {
                    assert_eq!(value, stored[number], "seed {seed}");
                } else {
                    cache.put(key, stored[number].clone());
                }

                let sizes = cache.entries.iter().map(|(key, cached)| entry_bytes(key, cached.value.as_ref()));
                assert_eq!(cache.bytes, sizes.sum::<usize>(), "seed {seed}");
                assert!(cache.bytes <= cache.bytes_max, "seed {seed}");
            }
        }
    }
}
