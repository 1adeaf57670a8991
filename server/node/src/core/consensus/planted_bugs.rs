//! Planted bugs of consensus: see `oarlock_state::planted_bugs`.

use super::log_view::LogView;
use super::truncate::TruncationLimits;
use crate::storage::SyncWork;
use oarlock_state::planted;
use raft::eraftpb::HardState;
use raft::{Config, Raft, ReadOnlyOption, StateRole};

/// Configuration with the bug `lease_reads`: a leader answers reads without asking a quorum.
pub(super) fn config(config: Config) -> Config {
    if planted("lease_reads") {
        return Config { read_only_option: ReadOnlyOption::LeaseBased, ..config };
    }
    config
}

/// Hard state with the bug `forget_votes`: the vote is not made durable.
pub(super) fn hard_state(hard_state: Option<HardState>) -> Option<HardState> {
    if planted("forget_votes") {
        return hard_state.map(|state| HardState { vote: 0, ..state });
    }
    hard_state
}

/// Sync of the log, with one of two bugs. `skip_sync`: the log is not synced. `term_before_entries`: the hard state is
/// synced, but the entries are not.
pub(super) fn sync(work: SyncWork) -> SyncWork {
    if planted("skip_sync") || planted("term_before_entries") { Box::new(|| Ok(())) } else { work }
}

/// Applies the bug `count_own_disk_early`: a leader counts itself among the members that have an entry on disk as soon
/// as it has written the entry.
pub(super) fn count_own_disk(raft: &mut Raft<LogView>) {
    if planted("count_own_disk_early") && raft.state == StateRole::Leader {
        let (id, last) = (raft.id, raft.raft_log.last_index());
        if let Some(own) = raft.mut_prs().get_mut(id) {
            own.maybe_update(last);
        }
    }
}

/// Limits with the bug `truncate_above_flushed`: the log is truncated before the state is on disk.
pub(super) fn lengths(mut lengths: TruncationLimits, applied: u64) -> TruncationLimits {
    if planted("truncate_above_flushed") {
        (lengths.durable, lengths.keep) = (applied, 0);
    }
    lengths
}
