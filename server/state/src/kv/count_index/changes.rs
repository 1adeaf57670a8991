//! The latest creations and removals of keys, from which follows how much a range has grown since a revision.
//!
//! Changes are kept in blocks. A full block is sorted by key and has running sums, so its part of the answer takes two
//! binary searches. Only the newest block and the one that contains the revision are read change by change.

use super::CountIndexOptions;
use oarlock_types::event::Event;
use oarlock_types::ids::Revision;
use std::collections::VecDeque;
use std::sync::Arc;

/// Size of the keys at which a block is full even if it has few changes, in bytes.
const BLOCK_KEY_BYTES: usize = 256 << 10;
/// Number of changes that cost as much to compare as one record costs to scan.
const CHANGES_PER_RECORD: usize = 32;

/// All creations and removals of keys after a revision.
#[derive(Clone, Debug)]
pub(super) struct ChangeLog {
    options: CountIndexOptions,
    /// Revision after which no change is missing.
    complete_after: Revision,
    /// Full blocks, oldest first. They are shared, because a heavy entry is applied to a copy of the machine.
    full: VecDeque<Arc<ChangeBlock>>,
    /// Memory of the full blocks, in bytes.
    pub(super) full_bytes: usize,
    newest: ChangeBlock,
}

/// Consecutive changes.
#[derive(Clone, Debug, Default)]
struct ChangeBlock {
    /// The keys of all changes, one after the other.
    keys: Vec<u8>,
    changes: Vec<KeyChange>,
    first_revision: Revision,
    last_revision: Revision,
}

/// The creation or removal of a key.
#[derive(Clone, Copy, Debug)]
struct KeyChange {
    revision: Revision,
    /// Start and end of the key in the block's keys.
    key: (u32, u32),
    /// 1 for a creation, -1 for a removal.
    growth: i32,
    /// In a full block, the sum of the growth of this change and all before it.
    running_sum: i32,
}

impl ChangeLog {
    /// Creates a log that gets all changes after `revision`.
    pub(super) fn new(options: CountIndexOptions, revision: Revision) -> Self {
        Self {
            options,
            complete_after: revision,
            full: VecDeque::new(),
            full_bytes: 0,
            newest: ChangeBlock::default(),
        }
    }

    /// Adds the next change, and forgets the oldest ones if the memory is used up.
    pub(super) fn push(&mut self, revision: Revision, key: &[u8], growth: i32) {
        self.newest.push(revision, key, growth);
        if self.newest.changes.len() < self.options.block_changes && self.newest.keys.len() < BLOCK_KEY_BYTES
        {
            return;
        }
        let block = std::mem::take(&mut self.newest).into_sorted();
        self.full_bytes += block.bytes();
        self.full.push_back(Arc::new(block));
        while self.full_bytes > self.options.change_bytes {
            self.forget_oldest();
        }
    }

    /// Adds the removals of one revision. If they alone would use up the memory, forgets them and all earlier changes.
    pub(super) fn push_removals(&mut self, removals: &[Event]) {
        let mut bytes = 0;
        for removal in removals {
            bytes += removal.key.len() + size_of::<KeyChange>();
            if bytes > self.options.change_bytes {
                *self = Self::new(self.options, removal.revision);
                return;
            }
        }
        removals.iter().for_each(|removal| self.push(removal.revision, &removal.key, -1));
    }

    /// Forgets the full blocks that have no change after `revision`.
    pub(super) fn forget_through(&mut self, revision: Revision) {
        while self.full.front().is_some_and(|block| block.last_revision <= revision) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some(block) = self.full.pop_front() {
            self.full_bytes -= block.bytes();
            self.complete_after = block.last_revision;
        }
    }

    /// Returns true if all changes after the revision `at` are known.
    pub(super) fn reaches(&self, at: Revision) -> bool {
        at >= self.complete_after
    }

    /// Returns the creations minus the removals in `[start, end)` after a revision that the log reaches. The range must
    /// not end before it starts. Subtracts the cost, as a number of records, from `left`.
    pub(super) fn growth_since(
        &self,
        at: Revision,
        start: &[u8],
        end: Option<&[u8]>,
        left: &mut usize,
    ) -> i64 {
        let mut growth = self.newest.growth_since(at, start, end, left);
        for block in self.full.iter().rev().take_while(|block| block.last_revision > at) {
            growth += if block.first_revision > at {
                *left = left.saturating_sub(1);
                block.growth_before(end) - block.growth_before(Some(start))
            } else {
                block.growth_since(at, start, end, left)
            };
        }
        growth
    }
}

impl ChangeBlock {
    fn push(&mut self, revision: Revision, key: &[u8], growth: i32) {
        if self.changes.is_empty() {
            self.first_revision = revision;
        }
        self.last_revision = revision;
        let start = self.keys.len() as u32;
        self.keys.extend_from_slice(key);
        self.changes.push(KeyChange {
            revision,
            key: (start, self.keys.len() as u32),
            growth,
            running_sum: 0,
        });
    }

    /// Sorts the changes by key, and computes their running sums.
    fn into_sorted(mut self) -> Self {
        self.changes.sort_unstable_by_key(|change| change.key(&self.keys));
        let mut sum = 0;
        for change in &mut self.changes {
            sum += change.growth;
            change.running_sum = sum;
        }
        self.keys.shrink_to_fit();
        self.changes.shrink_to_fit();
        self
    }

    fn bytes(&self) -> usize {
        self.keys.len() + size_of_val(&self.changes[..])
    }

    /// Returns the growth of all keys before `end`. The block must be sorted.
    fn growth_before(&self, end: Option<&[u8]>) -> i64 {
        let before =
            self.changes.partition_point(|change| end.is_none_or(|end| change.key(&self.keys) < end));
        self.changes[..before].last().map_or(0, |change| change.running_sum.into())
    }

    /// Returns the growth of `[start, end)` after a revision, by reading all changes.
    fn growth_since(&self, at: Revision, start: &[u8], end: Option<&[u8]>, left: &mut usize) -> i64 {
        if self.last_revision <= at {
            return 0;
        }
        *left = left.saturating_sub(self.changes.len() / CHANGES_PER_RECORD);
        let is_within = |key: &[u8]| key >= start && end.is_none_or(|end| key < end);
        let later =
            self.changes.iter().filter(|change| change.revision > at && is_within(change.key(&self.keys)));
        later.map(|change| i64::from(change.growth)).sum()
    }
}

impl KeyChange {
    fn key<'k>(&self, keys: &'k [u8]) -> &'k [u8] {
        &keys[self.key.0 as usize..self.key.1 as usize]
    }
}
