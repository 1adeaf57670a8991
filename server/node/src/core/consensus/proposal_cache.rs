//! Cache of this leader's own proposals, so that it need not decode them again when their entries are committed.

use oarlock_types::{EntryStamp, Proposal};
use std::collections::VecDeque;

/// Proposals of this leader's uncommitted entries, oldest first. The limit on uncommitted entries bounds its size.
#[derive(Debug, Default)]
pub(super) struct ProposalCache {
    entries: VecDeque<CachedEntry>,
}

#[derive(Debug)]
struct CachedEntry {
    /// Index and term, which together identify an entry.
    position: (u64, u64),
    stamp: EntryStamp,
    proposals: Vec<Proposal>,
}

impl ProposalCache {
    /// Adds the proposals of the entry that was just written at `position`.
    pub(super) fn add(&mut self, position: (u64, u64), stamp: EntryStamp, proposals: Vec<Proposal>) {
        self.entries.push_back(CachedEntry { position, stamp, proposals });
    }

    /// Removes and returns timestamp and proposals of an entry, if it is in the cache. Earlier entries are dropped.
    pub(super) fn take(&mut self, position: (u64, u64)) -> Option<(EntryStamp, Vec<Proposal>)> {
        while self.entries.front().is_some_and(|first| first.position.0 < position.0) {
            self.entries.pop_front();
        }
        let cached = self.entries.pop_front_if(|first| first.position == position)?;
        Some((cached.stamp, cached.proposals))
    }

    /// Drops everything. Called when this member has lost leadership: other members then decide which entries remain
    /// in the log.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_of_another_term_is_not_found() {
        let mut cache = ProposalCache::default();
        for (index, stamp) in [(5, 50), (6, 60), (7, 70)] {
            cache.add((index, 2), EntryStamp::single(stamp), Vec::new());
        }
        assert_eq!(cache.take((4, 1)), None);
        assert_eq!(
            cache.take((6, 2)),
            Some((EntryStamp::single(60), Vec::new())),
            "entry 5 was never taken, so it is dropped"
        );
        assert_eq!(cache.take((7, 3)), None);
        assert_eq!(cache.take((8, 2)), None);
        assert!(cache.entries.is_empty());
    }
}
