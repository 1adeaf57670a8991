//! Members whose applying lags. A new leader answers no keep-alive before it has applied all earlier entries, so such a
//! member neither takes over, nor is it chosen as a successor.

use crate::core::consensus::NotProposed;
use crate::core::driver::RaftDriver;
use crate::core::io::Now;
use oarlock_types::MemberId;

/// Commit indexes at the last two ticks.
#[derive(Debug, Default)]
pub(super) struct RecentCommits {
    at_last_tick: u64,
    a_tick_earlier: u64,
}

impl RaftDriver {
    /// Notes the commit index. Must be called at each tick.
    pub(in crate::core::driver) fn note_commit_index(&mut self, now: Now) {
        let commits = &mut self.takeover.commits;
        commits.a_tick_earlier = commits.at_last_tick;
        commits.at_last_tick = self.replica.committed_index();

        // The leader learns of the lag from pings, which only a member in use sends.
        if self.has_overdue_entries() {
            self.note_in_use(now);
        }
    }

    /// Returns whether a committed entry has waited for more than a tick.
    pub(super) fn has_overdue_entries(&self) -> bool {
        self.applied < self.takeover.commits.a_tick_earlier
    }

    /// Transfers the leadership to a voter that could answer keep-alives at once. Returns `None` if only lagging voters
    /// are left.
    pub(in crate::core::driver) fn hand_over_without_lag(
        &mut self,
        now: Now,
    ) -> Option<Result<MemberId, NotProposed>> {
        let voters = self.replica.successors_of(self.options.node).into_iter();
        let (lagging, others): (Vec<_>, Vec<_>) =
            voters.partition(|voter| self.has_reported_lag(now, *voter));
        if lagging.is_empty() {
            return Some(self.replica.abdicate());
        }
        others.into_iter().find(|to| self.replica.transfer_leader(*to).is_ok()).map(Ok)
    }

    /// Returns whether a follower has recently reported that its applying lags.
    fn has_reported_lag(&self, now: Now, follower: MemberId) -> bool {
        let last = self.takeover.received.get(&follower);
        last.is_some_and(|(at_us, ping)| ping.state_waits && now.mono_us < at_us + self.options.election_us())
    }
}
