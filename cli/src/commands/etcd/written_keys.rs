//! A filter that spares an import the search for keys that it has not written.
//!
//! The import looks up each key before it writes it. The store would ask all its unmerged tables, so the time for a new key
//! would grow with the data.

use bytes::Bytes;
use oarlock_state::{Mutation, View};
use std::hash::{DefaultHasher, Hasher};
use std::ops::ControlFlow;

/// Size of the filter. After a million keys, 3 % of the new ones are searched for in vain.
const FILTER_BYTES: usize = 8 << 20;

/// Bloom filter of the keys that were written to a store. A key whose bit is not set was never written.
pub(super) struct WrittenKeys(Vec<u8>);

/// A store that began empty, with the filter of all its writes.
pub(super) struct FilteredView<'v> {
    pub(super) store: &'v dyn View,
    pub(super) written: &'v WrittenKeys,
}

impl WrittenKeys {
    pub(super) fn new() -> Self {
        Self(vec![0; FILTER_BYTES])
    }

    pub(super) fn add(&mut self, mutations: &[Mutation]) {
        for (index, mask) in mutations.iter().map(|mutation| bit_of(&mutation.key)) {
            self.0[index] |= mask;
        }
    }
}

/// Returns the index of a key's byte in the filter, and the mask of its bit.
fn bit_of(key: &[u8]) -> (usize, u8) {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    let hash = hasher.finish() as usize;
    (hash / 8 % FILTER_BYTES, 1 << (hash % 8))
}

impl View for FilteredView<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let (index, mask) = bit_of(key);
        if self.written.0[index] & mask == 0 { None } else { self.store.get(key) }
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        self.store.scan(from, to, reverse, visit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_state::MemoryView;

    #[test]
    fn the_store_is_asked_for_all_written_keys_and_hardly_any_others() {
        let put = |number: u32| Mutation::new(number.to_string().into(), Some(Bytes::new()));
        let all: Vec<Mutation> = (0..20_000).map(put).collect();
        let (known, others) = all.split_at(10_000);
        let mut store = MemoryView::default();
        store.write(&all);
        let mut written = WrittenKeys::new();
        written.add(known);

        let view = FilteredView { store: &store, written: &written };
        let found = |mutations: &[Mutation]| mutations.iter().filter_map(|each| view.get(&each.key)).count();
        assert_eq!(found(known), known.len());
        assert!(found(others) < 20);
    }
}
