//! Cache of recently read values. Most values that a transaction reads were read or written by an earlier one, and a
//! lookup here takes a tenth of the time of one in the base.
//!
//! The cache has two generations, which limits its size without a list of uses. A value that is read moves to the
//! young generation. When that reaches half of the size limit, it becomes the old generation, and the previous old
//! one is dropped.

use bytes::Bytes;
use foldhash::fast::RandomState;
use std::collections::HashMap;

/// Estimated memory for an entry in addition to its key and value, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 96;
/// Number of entries up to which a generation is freed at once, because that takes no time.
const FREED_AT_ONCE: usize = 1_024;

type Generation = HashMap<Bytes, Option<Bytes>, RandomState>;

/// Current values of some keys. `None` stands for a key that is known to be missing.
#[derive(Default)]
pub(super) struct ReadCache {
    young: Generation,
    young_bytes: usize,
    old: Generation,
    expired: Generation,
    bytes_max: usize,
}

impl ReadCache {
    /// Creates an empty cache of at most `bytes_max` bytes; 0 turns it off.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// The value of `key`, if it is cached.
    pub(super) fn get(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        if let Some(value) = self.young.get(key) {
            return Some(value.clone());
        }
        let (key, value) = self.old.remove_entry(key)?;
        self.put(key, value.clone());
        Some(value)
    }

    /// Size of the value of `key`; 0 unless it is cached.
    pub(super) fn value_bytes(&self, key: &[u8]) -> usize {
        self.young.get(key).or_else(|| self.old.get(key)).and_then(Option::as_ref).map_or(0, Bytes::len)
    }

    /// Adds a value that was read.
    pub(super) fn put(&mut self, key: Bytes, value: Option<Bytes>) {
        let bytes = key.len() + value.as_ref().map_or(0, Bytes::len) + ENTRY_OVERHEAD_BYTES;
        if bytes > self.bytes_max / 2 {
            return;
        }
        self.young_bytes += bytes;
        self.young.insert(key, value);
        if self.young_bytes > self.bytes_max / 2 {
            self.young_bytes = 0;
            let young = std::mem::take(&mut self.young);
            self.expired = std::mem::replace(&mut self.old, young);
            if self.expired.len() <= FREED_AT_ONCE {
                self.expired.clear();
            }
        }
    }

    /// Updates a cached value after a write. Other keys are not added, because most writes are history that is rarely
    /// read.
    pub(super) fn update_cached(&mut self, key: &[u8], value: Option<&Bytes>) {
        let known = self.young.get_mut(key).or_else(|| self.old.get_mut(key));
        match (known, value) {
            (Some(known), Some(value)) => {
                // Replacing a value by a larger one must count towards the size limit.
                if value.len() <= known.as_ref().map_or(0, Bytes::len) {
                    *known = Some(value.clone());
                } else {
                    self.grow(key, value);
                }
            }
            (Some(_), None) => self.forget(key),
            (None, _) => {}
        }
    }

    /// Returns the dropped generation. Freeing it takes long, and can be done on another thread.
    pub(super) fn take_expired(&mut self) -> impl Send + use<> {
        std::mem::take(&mut self.expired)
    }

    fn grow(&mut self, key: &[u8], value: &Bytes) {
        let known = self.young.remove_entry(key).or_else(|| self.old.remove_entry(key));
        if let Some((key, _)) = known {
            self.put(key, Some(value.clone()));
        }
    }

    fn forget(&mut self, key: &[u8]) {
        if self.young.remove(key).is_none() {
            self.old.remove(key);
        }
    }
}
