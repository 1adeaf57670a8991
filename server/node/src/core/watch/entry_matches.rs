//! Finds the watches that an entry concerns, before the entry becomes visible.
//!
//! An entry may have a million changes. They are matched with watches over several turns of the node, during which
//! all requests still see the state before the entry. Then all watches are notified at once, as for any other entry.

use super::hub::{DELIVERIES_PER_ENTRY, Hub};
use super::{StateReader, WatchId};
use oarlock_types::Event;
use std::collections::BTreeSet;

/// Watches that the next entry concerns, as far as its events were matched.
#[derive(Debug, Default)]
pub(super) struct EntryMatches {
    /// Number of matched events, from the first on.
    matched_events: usize,
    /// Watches, each with the index of an event that concerns it.
    matches: Vec<(WatchId, usize)>,
    /// Watches that became synced after some events were matched.
    added_meanwhile: BTreeSet<WatchId>,
}

impl Hub {
    /// Matches about `most` further events of the entry that is published next. Returns whether all are matched.
    /// `source` reads the state after the entry.
    pub fn match_events(&mut self, events: &[Event], most: usize, source: &dyn StateReader) -> bool {
        let EntryMatches { matched_events, mut matches, added_meanwhile } =
            std::mem::take(&mut self.entry_matches);
        let end = events.len().min(matched_events.saturating_add(most));
        for (at, event) in events.iter().enumerate().take(end).skip(matched_events) {
            let mut beyond = Vec::new();
            self.matcher.visit(event, source, &mut |group| {
                let room = DELIVERIES_PER_ENTRY - matches.len();
                matches.extend(group.iter().take(room).map(|id| (*id, at)));
                beyond.extend(group.iter().skip(room).copied());
            });
            beyond.into_iter().for_each(|id| self.fall_behind(id));
        }
        self.entry_matches = EntryMatches { matched_events: end, matches, added_meanwhile };
        end == events.len()
    }

    /// Matches the remaining events. Returns the watches to notify, each with the indexes of the events that concern
    /// it.
    pub(super) fn take_matches(
        &mut self,
        events: &[Event],
        source: &dyn StateReader,
    ) -> Vec<(WatchId, usize)> {
        self.match_events(events, usize::MAX, source);
        let EntryMatches { matches, added_meanwhile, .. } = std::mem::take(&mut self.entry_matches);
        added_meanwhile.into_iter().for_each(|id| self.fall_behind(id));
        matches
    }

    /// Makes the matcher find this watch from the next event on.
    pub(super) fn add_to_matcher(&mut self, id: WatchId) {
        if let Some(watch) = self.watches.get(&id) {
            self.matcher.insert(&watch.spec, id);
        }
        if self.entry_matches.matched_events > 0 {
            self.entry_matches.added_meanwhile.insert(id);
        }
    }
}
