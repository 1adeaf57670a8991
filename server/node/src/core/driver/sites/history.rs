//! Recent positions of the log. Both lists have a limit, and err on the safe side beyond it.

use crate::core::sites::SitePosition;
use std::collections::VecDeque;

const POSITIONS_MAX: usize = 1_024;
const TIMES_MAX: usize = 4_096;

/// Positions that this member has applied, from the last one whose commit is known on its disk.
#[derive(Debug, Default)]
pub(super) struct AppliedPositions(VecDeque<SitePosition>);

impl AppliedPositions {
    pub(super) fn add(&mut self, position: SitePosition, durable_commit: u64) {
        if self.0.len() >= POSITIONS_MAX {
            self.0.pop_back();
        }
        self.0.push_back(position);
        while self.0.get(1).is_some_and(|next| next.index <= durable_commit) {
            self.0.pop_front();
        }
    }

    /// The last position up to this index.
    pub(super) fn up_to(&self, index: u64) -> SitePosition {
        let count = self.0.partition_point(|position| position.index <= index);
        count.checked_sub(1).map_or_else(SitePosition::default, |last| self.0[last])
    }

    pub(super) fn newest(&self) -> SitePosition {
        self.0.back().copied().unwrap_or_default()
    }
}

/// The leader's commit index at earlier times, in microseconds on its monotonic clock.
#[derive(Debug, Default)]
pub(super) struct CommitTimes(VecDeque<(u64, u64)>);

impl CommitTimes {
    pub(super) fn add(&mut self, committed: u64, now_us: u64) {
        self.0.pop_back_if(|(last, _)| *last == committed);
        if self.0.len() >= TIMES_MAX {
            let mut keeps = false;
            self.0.retain(|_| {
                keeps = !keeps;
                keeps
            });
        }
        self.0.push_back((committed, now_us));
    }

    /// The last time at which nothing beyond this index was committed.
    pub(super) fn last_time_within(&self, index: u64) -> Option<u64> {
        let count = self.0.partition_point(|(committed, _)| *committed <= index);
        Some(self.0[count.checked_sub(1)?].1)
    }

    /// Forgets the times that no site needs, because all know more than this index.
    pub(super) fn forget_before(&mut self, index: u64) {
        while self.0.get(1).is_some_and(|(committed, _)| *committed <= index) {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::Revision;

    #[test]
    fn a_position_counts_once_its_commit_is_durable() {
        let at = |index| SitePosition { index, revision: Revision(10 * index) };
        let mut positions = AppliedPositions::default();
        (1..=5_000).for_each(|index| positions.add(at(index), 3));
        assert_eq!((positions.up_to(3), positions.up_to(500)), (at(3), at(500)));
        assert!(positions.up_to(4_000) <= at(4_000) && positions.0.len() == POSITIONS_MAX);
        assert_eq!((positions.up_to(5_000), positions.newest()), (at(5_000), at(5_000)));
    }

    #[test]
    fn the_lag_is_never_too_small_however_long_a_site_is_away() {
        let mut times = CommitTimes::default();
        (1..=100_000).for_each(|step| times.add(step, 50 * step));
        assert!(times.0.len() <= TIMES_MAX);
        for index in [1, 777, 50_000, 100_000] {
            assert!(times.last_time_within(index).is_some_and(|time| time <= 50 * index), "{index}");
        }
        times.add(100_000, 9_000_000);
        assert_eq!((times.last_time_within(100_000), times.last_time_within(0)), (Some(9_000_000), None));
    }
}
