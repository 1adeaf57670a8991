//! Number of messages with entries that a leader sends to a follower without an acknowledgement.
//!
//! A follower with a slow disk acknowledges late, but should get and apply new entries at once. In a sync of 0.4 s, a
//! leader can create thousands of small entries. The raft crate limits only the number of messages, and a high limit
//! would let a follower that catches up be sent gigabytes. So a follower gets the wide window only while the entries
//! that it lacks are recent and small.

use super::Replica;
use std::cmp::Reverse;
use std::collections::VecDeque;

/// Limit on unacknowledged messages in the wide window.
const WIDE_MESSAGES: usize = 8192;

/// The newest entries of this leader, as many as fit into the wide window.
#[derive(Debug, Default)]
pub(super) struct RecentEntries {
    /// Index and size in bytes of each entry, oldest first.
    sizes: VecDeque<(u64, usize)>,
    bytes: usize,
}

impl RecentEntries {
    /// Adds the entry that was just proposed. A follower with the wide window may lack `bytes_max` bytes.
    pub(super) fn add(&mut self, index: u64, bytes: usize, bytes_max: usize) {
        self.sizes.push_back((index, bytes));
        self.bytes += bytes;
        while self.sizes.len() > WIDE_MESSAGES || self.bytes > bytes_max {
            self.bytes -= self.sizes.pop_front().map_or(0, |(_, bytes)| bytes);
        }
    }

    /// Returns whether all entries after `matched` are among the recent ones.
    pub(super) fn include_all_after(&self, matched: u64) -> bool {
        self.sizes.front().is_some_and(|(first, _)| *first <= matched + 1)
    }
}

impl Replica {
    /// Chooses the window of each follower. Must be called at each tick.
    pub(super) fn resize_send_windows(&mut self) {
        if !self.leads() {
            self.recent_entries = RecentEntries::default();
            return;
        }
        let narrow = self.narrow_window();
        self.raw.store().decay_entry_bytes();
        for (_, progress) in self.raw.raft.mut_prs().iter_mut() {
            let is_close = self.recent_entries.include_all_after(progress.matched);
            progress.ins.set_cap(if is_close { WIDE_MESSAGES } else { narrow });
        }
    }

    /// Limit on unacknowledged messages to a follower that lacks much. It shrinks while entries are large.
    pub(super) fn narrow_window(&self) -> usize {
        self.options.inflight_messages(self.raw.store().entry_bytes())
    }

    /// Begins a round of reads from the log, and serves the followers that exceeded the limit of the last one. Voters
    /// come first, and those that lack least, so that members that catch up delay no commit.
    pub(super) fn resume_sending(&mut self) {
        if !self.raw.store().begin_round() || !self.leads() {
            return;
        }
        let (raft, last) = (&self.raw.raft, self.raw.raft.raft_log.last_index());
        let voters = raft.prs().conf().voters();
        let behind =
            raft.prs().iter().filter(|(node, progress)| **node != raft.id && progress.next_idx <= last);
        let mut behind: Vec<_> = behind
            .map(|(node, progress)| (!voters.contains(*node), Reverse(progress.next_idx), *node))
            .collect();
        behind.sort_unstable();
        for (_, _, node) in behind {
            self.send_missing_entries(node);
        }
    }

    /// Sends at least one message to a follower, and more until it has everything, or its window or the read limit of
    /// this round is used up.
    pub(super) fn send_missing_entries(&mut self, node: u64) {
        let raft = &mut self.raw.raft;
        let next_index = |raft: &raft::Raft<_>| raft.prs().get(node).map(|progress| progress.next_idx);
        while let Some(before) = next_index(raft) {
            raft.send_append(node);
            if next_index(raft).is_none_or(|next| next == before || next > raft.raft_log.last_index()) {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wide_window_is_limited_in_entries_and_in_bytes() {
        let mut recent = RecentEntries::default();
        assert!(!recent.include_all_after(5), "the sizes of earlier entries are unknown");
        (1..=10_000).for_each(|index| recent.add(index, 100, 16 << 20));
        assert!(recent.include_all_after(10_000 - 8192));
        assert!(!recent.include_all_after(10_000 - 8193));
        (10_001..=10_020).for_each(|index| recent.add(index, 1 << 20, 16 << 20));
        assert!(recent.include_all_after(10_004));
        assert!(!recent.include_all_after(10_003));
    }
}
