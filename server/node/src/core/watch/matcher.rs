//! Search for the watches that an event concerns.

use super::intervals::{IntervalTree, SpanEnd};
use super::lookup_map::LookupMap;
use super::participants::FilteredWatches;
use super::{StateReader, WatchId};
use crate::core::request::WatchSpec;
use bytes::Bytes;
use oarlock_types::Event;
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
use std::collections::BTreeSet;

/// Synced watches, indexed by what they watch. Those of single keys are in a map, those of spans in an
/// [`IntervalTree`], those of selected events of a lock or pool in [`FilteredWatches`]. Watches of the same key or span
/// form a group.
#[derive(Debug, Default)]
pub struct Matcher {
    /// Indexed by the number of the keyspace.
    by_keyspace: [KeyspaceWatches; Keyspace::ALL.len()],
    filtered: FilteredWatches,
}

#[derive(Debug, Default)]
struct KeyspaceWatches {
    /// Watches by key.
    keys: LookupMap<BTreeSet<WatchId>>,
    spans: IntervalTree,
}

impl Matcher {
    /// Adds a watch.
    pub fn insert(&mut self, spec: &WatchSpec, watch: WatchId) {
        if self.filtered.insert(spec, watch) {
            return;
        }
        let side = &mut self.by_keyspace[spec.keyspace as usize];
        match &spec.range {
            KeyRange::Key(key) => {
                side.keys.get_or_insert_with(key.clone(), BTreeSet::new).insert(watch);
            }
            KeyRange::Span { start, end } => side.spans.insert(start.clone(), end_of(end), watch),
        }
    }

    /// Removes a watch.
    pub fn remove(&mut self, spec: &WatchSpec, watch: WatchId) {
        if self.filtered.remove(spec, watch) {
            return;
        }
        let side = &mut self.by_keyspace[spec.keyspace as usize];
        match &spec.range {
            KeyRange::Key(key) => {
                if let Some(watches) = side.keys.get_mut(key) {
                    watches.remove(&watch);
                    if watches.is_empty() {
                        side.keys.remove(key);
                    }
                }
            }
            KeyRange::Span { start, end } => side.spans.remove(start, &end_of(end), watch),
        }
    }

    /// Calls `show` with each group of watches that an event concerns. `source` reads the state after the event.
    pub fn visit(&self, event: &Event, source: &dyn StateReader, show: &mut dyn FnMut(&BTreeSet<WatchId>)) {
        let side = &self.by_keyspace[event.keyspace as usize];
        if let Some(watches) = side.keys.get(&event.key) {
            show(watches);
        }
        side.spans.visit(&event.key, show);
        self.filtered.visit(event, source, show);
    }
}

fn end_of(end: &Option<Bytes>) -> SpanEnd {
    end.as_ref().map_or(SpanEnd::Unbounded, |end| SpanEnd::Before(end.clone()))
}

/// Returns whether a range contains a key.
pub fn range_contains(range: &KeyRange, key: &[u8]) -> bool {
    match range {
        KeyRange::Key(only) => only.as_ref() == key,
        KeyRange::Span { start, end } => {
            start.as_ref() <= key && end.as_ref().is_none_or(|end| key < end.as_ref())
        }
    }
}
