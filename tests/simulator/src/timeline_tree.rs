//! Applied entries of a cluster with several sites, as a tree with one branch for each timeline.

use crate::history::Time;
use oarlock_types::MemberId;
use oarlock_types::site::SiteRecord;
use std::collections::BTreeMap;

/// Position of an entry in the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreePosition {
    /// Timeline whose leader proposed the entry.
    pub timeline: u64,
    /// Index of the entry.
    pub index: u64,
}

impl TreePosition {
    /// Position of the state with which a cluster is founded.
    pub const ROOT: Self = Self { timeline: 0, index: 1 };

    /// Returns the position of the entry with this term and index. The terms of a timeline begin at its number × 2^32.
    pub const fn of(term: u64, index: u64) -> Self {
        Self { timeline: term >> 32, index }
    }
}

/// An applied entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TreeEntry {
    /// Digest of the state after the entry.
    pub digest: u128,
    /// Revision of the state after the entry.
    pub revision: u64,
    /// Time at which the first member applied the entry.
    pub applied_at: Time,
}

/// The entry `Failover` of a timeline.
#[derive(Clone, Debug, Default)]
pub struct AppliedFailover {
    /// Index of the entry.
    pub index: u64,
    /// Time at which the first member applied the entry.
    pub applied_at: Time,
    /// Members that took over.
    pub voters: Vec<MemberId>,
    /// Length of the pause that was ordered.
    pub pause: Time,
    /// Site record after the entry.
    pub record: SiteRecord,
}

/// Entries that the leaders of one timeline have proposed.
#[derive(Clone, Debug)]
pub struct TimelineBranch {
    /// Entry before the first one; `None` for the first timeline.
    pub parent: Option<TreePosition>,
    /// The entries, without gaps.
    pub entries: Vec<TreeEntry>,
    /// Beginning of the timeline; `None` for the first timeline, and until the entry is applied.
    pub failover: Option<AppliedFailover>,
    /// Index of the entry that recorded a later timeline.
    pub succeeded_at: Option<u64>,
}

impl TimelineBranch {
    /// Returns the index of the first entry.
    pub fn first_index(&self) -> u64 {
        self.parent.map_or(TreePosition::ROOT.index, |parent| parent.index + 1)
    }

    /// Returns the index after the last entry.
    pub fn end_index(&self) -> u64 {
        self.first_index() + self.entries.len() as u64
    }
}

/// Entries that any member has applied.
#[derive(Clone, Debug)]
pub struct TimelineTree {
    /// Branches by timeline.
    pub branches: BTreeMap<u64, TimelineBranch>,
}

impl Default for TimelineTree {
    fn default() -> Self {
        let entries = vec![TreeEntry { revision: 1, ..TreeEntry::default() }];
        let first = TimelineBranch { parent: None, entries, failover: None, succeeded_at: None };
        Self { branches: [(0, first)].into() }
    }
}

impl TimelineTree {
    /// Returns the entry at a position, if a member has applied it.
    pub fn get(&self, position: TreePosition) -> Option<&TreeEntry> {
        let branch = self.branches.get(&position.timeline)?;
        branch.entries.get(position.index.checked_sub(branch.first_index())? as usize)
    }

    /// Returns whether the history that ends at `head` contains an entry.
    pub fn contains(&self, head: TreePosition, entry: TreePosition) -> bool {
        self.path(head).any(|end| end.timeline == entry.timeline && entry.index <= end.index)
    }

    /// Returns the first entry with at least this revision in the history of a timeline.
    pub fn first_with(&self, timeline: u64, revision: u64) -> Option<TreePosition> {
        let head = TreePosition { timeline, index: self.branches.get(&timeline)?.end_index() - 1 };
        let in_branch = |end: TreePosition| {
            let branch = &self.branches[&end.timeline];
            let before = branch.entries.partition_point(|entry| entry.revision < revision);
            let index = branch.first_index() + before as u64;
            (index <= end.index).then_some(TreePosition { index, ..end })
        };
        self.path(head).map_while(in_branch).last()
    }

    /// Returns the entries of a timeline that changed the revision, each with the new revision.
    pub fn revisions(&self, timeline: u64) -> impl Iterator<Item = (TreePosition, u64)> {
        let branch = &self.branches[&timeline];
        let mut last = branch.parent.and_then(|parent| self.get(parent)).map_or(0, |entry| entry.revision);
        (branch.first_index()..).zip(&branch.entries).filter_map(move |(index, entry)| {
            let is_new = std::mem::replace(&mut last, entry.revision) != entry.revision;
            is_new.then_some((TreePosition { timeline, index }, entry.revision))
        })
    }

    /// Returns the position of each failover, with its description, by rising timeline.
    pub fn failovers(&self) -> impl Iterator<Item = (TreePosition, &AppliedFailover)> {
        self.branches.iter().filter_map(|(timeline, branch)| {
            let failover = branch.failover.as_ref()?;
            Some((TreePosition { timeline: *timeline, index: failover.index }, failover))
        })
    }

    /// Returns the last entry of each timeline in the history that ends at `head`, newest first.
    fn path(&self, head: TreePosition) -> impl Iterator<Item = TreePosition> {
        std::iter::successors(Some(head), |end| self.branches.get(&end.timeline)?.parent)
    }
}

#[cfg(test)]
impl TimelineTree {
    /// Returns a tree whose first timeline has the revisions 1 to 5 at the same indexes and times. Timeline 1 keeps
    /// three entries, is begun by member 7 at time 10, and has these revisions.
    pub(crate) fn sample(revisions: &[u64]) -> Self {
        let entry = |revision: u64| TreeEntry { digest: 0, revision, applied_at: revision };
        let old = TimelineBranch {
            parent: None,
            entries: (1..=5).map(entry).collect(),
            failover: None,
            succeeded_at: None,
        };
        let failover =
            AppliedFailover { index: 4, applied_at: 10, voters: vec![MemberId(7)], ..Default::default() };
        let new = TimelineBranch {
            parent: Some(TreePosition { timeline: 0, index: 3 }),
            entries: revisions.iter().copied().map(entry).collect(),
            failover: Some(failover),
            succeeded_at: None,
        };
        Self { branches: [(0, old), (1, new)].into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_ends_where_the_next_timeline_branches_off() {
        let tree = TimelineTree::sample(&[100, 100, 101]);
        let at = |timeline, index| TreePosition { timeline, index };
        assert!(tree.contains(at(1, 5), at(0, 3)) && tree.contains(at(1, 5), at(1, 4)));
        assert!(!tree.contains(at(1, 5), at(0, 4)) && !tree.contains(at(0, 5), at(1, 4)));
        let found = [2, 4, 101, 102].map(|revision| tree.first_with(1, revision));
        assert_eq!(found, [Some(at(0, 2)), Some(at(1, 4)), Some(at(1, 6)), None]);
        assert_eq!(tree.revisions(1).collect::<Vec<_>>(), [(at(1, 4), 100), (at(1, 6), 101)]);
    }
}
