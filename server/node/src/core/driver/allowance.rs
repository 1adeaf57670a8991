//! The allowance: memory that applying one write may take. A heavier write is refused before the log.
//!
//! Members report a fixed part of their limit, never their free memory. The majority decides, so one small member does
//! not make the cluster refuse what the others can do.

use super::RaftDriver;
use oarlock_types::MemberId;

/// Number of heavy writes that can meet in an entry: the leader's own, and a forwarded one.
const HEAVY_WRITES_PER_ENTRY: usize = 2;

impl RaftDriver {
    /// Notes another member's memory for applying. Zero comes from a release that has no limit.
    pub(super) fn note_applying_bytes(&mut self, member: MemberId, bytes: u64) {
        let bytes = if bytes == 0 { usize::MAX } else { bytes as usize };
        self.applying_bytes.insert(member, bytes);
        self.update_allowance();
    }

    /// Computes the allowance. A voter that has not reported counts like this member.
    pub(super) fn update_allowance(&mut self) {
        let own = self.options.applying_bytes;
        let voters = self.cluster.members.iter().filter(|member| !member.learner);
        let mut limits: Vec<usize> =
            voters.map(|voter| self.applying_bytes.get(&voter.node).copied().unwrap_or(own)).collect();
        limits.sort_unstable();
        let of_majority = limits.get(limits.len().saturating_sub(1) / 2).copied().unwrap_or(own);
        self.writes.allowance = of_majority / HEAVY_WRITES_PER_ENTRY;
    }
}
