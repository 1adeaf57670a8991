//! A hash map that the deterministic core may use.

use bytes::Bytes;
use std::collections::HashMap;

/// Values by a name that a client chooses. The hash function is random, so that no client can make names collide. The map
/// cannot be iterated, so its random order never shows.
#[derive(Debug)]
pub(super) struct LookupMap<V>(HashMap<Bytes, V>);

impl<V> Default for LookupMap<V> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<V> LookupMap<V> {
    pub(super) fn get(&self, name: &[u8]) -> Option<&V> {
        self.0.get(name)
    }

    pub(super) fn get_mut(&mut self, name: &[u8]) -> Option<&mut V> {
        self.0.get_mut(name)
    }

    pub(super) fn get_or_insert_with(&mut self, name: Bytes, create: impl FnOnce() -> V) -> &mut V {
        self.0.entry(name).or_insert_with(create)
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        self.0.remove(name);
    }
}
