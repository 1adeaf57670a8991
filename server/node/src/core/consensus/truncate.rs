//! Truncation of the log's beginning.

use super::Replica;
use crate::storage::StorageResult;
use raft::ProgressState;

/// Limits that decide how many entries are truncated.
#[derive(Clone, Copy, Debug)]
pub(super) struct TruncationLimits {
    /// Last entry whose effects are durable in the state.
    pub(super) durable: u64,
    /// Last entry that every active follower has, or gets with a snapshot.
    followers: u64,
    /// Last entry that an archiver has.
    archived: u64,
    /// Number of durable entries to keep for followers that were briefly absent.
    pub(super) keep: u64,
    /// Size of the log, in bytes.
    bytes: u64,
    /// Log size in bytes above which fewer entries are kept.
    bytes_max: u64,
    /// Last entry that does not fit into that size.
    last_excess_index: u64,
    /// The disk is nearly full, so fewer entries are kept in any case.
    keeps_minimal_log: bool,
}

impl TruncationLimits {
    /// Index of the last entry to truncate.
    fn truncate_to(self) -> u64 {
        let without_tail = self.durable.saturating_sub(self.keep);
        let replicated = self.durable.min(self.followers);
        // Truncate only the entries that exceed the limit. Members that were briefly absent need the rest, and after a large
        // cut the log would have to fill new files with zeros instead of reusing old ones.
        let within_size = without_tail.max(replicated.min(self.last_excess_index));

        if self.bytes > self.bytes_max.saturating_mul(4) {
            // A follower can get a snapshot, while a full disk would stop the member.
            self.durable
        } else if self.keeps_minimal_log {
            without_tail.max(replicated)
        } else if self.bytes > self.bytes_max {
            // There is no room for the entries that an archiver lacks.
            within_size
        } else {
            within_size.min(self.archived)
        }
    }
}

impl Replica {
    /// Reports that the effects of all entries up to `index` are durable in the state. Truncates the log up to there,
    /// except for the newest entries, which are kept for slow followers.
    ///
    /// # Errors
    /// The disk failed. The member must stop.
    pub fn durable_to(&mut self, index: u64) -> StorageResult<()> {
        let log = self.log();
        let lengths = TruncationLimits {
            durable: index.min(self.raw.raft.raft_log.applied).min(log.last_index()),
            followers: self.held_by_followers(),
            archived: self.archived.filter(|archived| *archived >= log.base().0).unwrap_or(u64::MAX),
            keep: self.options.catch_up_entries,
            bytes: log.size_bytes(),
            bytes_max: self.options.catch_up_bytes,
            last_excess_index: log.last_excess_index(self.options.catch_up_bytes),
            keeps_minimal_log: self.keeps_minimal_log,
        };
        let lengths = super::planted_bugs::lengths(lengths, self.raw.raft.raft_log.applied);
        let has_room = log.size_bytes() <= self.options.site_log_bytes && !self.keeps_minimal_log;
        let forget_to = lengths.truncate_to().min(if has_room { self.held_by_sites } else { u64::MAX });
        if forget_to > log.base().0 {
            self.raw.mut_store().log.truncate_front(forget_to)?;
        }
        Ok(())
    }

    /// Like [`durable_to`](Self::durable_to), but keeps no entries for followers that are absent.
    ///
    /// # Errors
    /// The disk failed. The member must stop.
    pub fn release_log(&mut self, durable: u64) -> StorageResult<()> {
        let kept = std::mem::take(&mut self.options.catch_up_entries);
        let truncated = self.durable_to(durable.min(self.held_by_followers()));
        self.options.catch_up_entries = kept;
        truncated
    }

    /// Sets whether truncation keeps only entries that active followers lack.
    pub fn keep_minimal_log(&mut self, keeps_little: bool) {
        self.keeps_minimal_log = keeps_little;
    }

    /// Keeps the entries after `index` for members at other sites, as long as the log has room for them.
    pub fn keep_log_for_sites(&mut self, index: u64) {
        self.held_by_sites = index;
    }

    /// Sets the number of durable entries to keep.
    pub fn keep_entries(&mut self, entries: u64) {
        self.options.catch_up_entries = entries;
    }

    /// Last entry that every active follower has. A follower that receives a snapshot continues after it. Only a
    /// leader knows this; on other members no follower depends on the log.
    fn held_by_followers(&self) -> u64 {
        if !self.leads() {
            return u64::MAX;
        }
        let others =
            self.raw.raft.prs().iter().filter(|(id, _)| **id != self.raw.raft.id && self.is_active(**id));
        let held = others.map(|(_, progress)| match progress.state {
            ProgressState::Snapshot => progress.pending_snapshot,
            ProgressState::Probe | ProgressState::Replicate => progress.matched,
        });
        held.min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::TruncationLimits;

    const SMALL: TruncationLimits = TruncationLimits {
        durable: 1000,
        followers: 950,
        archived: u64::MAX,
        keep: 100,
        bytes: 10,
        bytes_max: 10,
        last_excess_index: 0,
        keeps_minimal_log: false,
    };

    #[test]
    fn a_tail_is_kept() {
        assert_eq!(SMALL.truncate_to(), 900);
        assert_eq!(TruncationLimits { durable: 50, ..SMALL }.truncate_to(), 0);
    }

    #[test]
    fn a_large_log_keeps_what_active_followers_lack() {
        let large = TruncationLimits { bytes: 11, last_excess_index: 1100, ..SMALL };
        assert_eq!(large.truncate_to(), 950);
        assert_eq!(TruncationLimits { keeps_minimal_log: true, ..SMALL }.truncate_to(), 950);
        assert_eq!(TruncationLimits { followers: u64::MAX, ..large }.truncate_to(), 1000);
        assert_eq!(
            TruncationLimits { followers: 3, ..large }.truncate_to(),
            900,
            "followers that far behind get a snapshot"
        );
    }

    #[test]
    fn a_full_log_loses_only_its_excess() {
        for bytes in [10, 11] {
            assert_eq!(TruncationLimits { bytes, last_excess_index: 920, ..SMALL }.truncate_to(), 920);
        }
    }

    #[test]
    fn an_archiver_is_waited_for_while_there_is_room() {
        let behind = TruncationLimits { archived: 300, ..SMALL };
        assert_eq!(behind.truncate_to(), 300);
        assert_eq!(TruncationLimits { last_excess_index: 920, ..behind }.truncate_to(), 300);
        assert_eq!(TruncationLimits { bytes: 11, last_excess_index: 920, ..behind }.truncate_to(), 920);
        assert_eq!(TruncationLimits { keeps_minimal_log: true, ..behind }.truncate_to(), 950);
    }

    #[test]
    fn a_huge_log_keeps_nothing_that_is_durable() {
        assert_eq!(TruncationLimits { bytes: 41, ..SMALL }.truncate_to(), 1000);
    }
}
