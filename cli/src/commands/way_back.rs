//! Checks that the ways back to etcd and to ZooKeeper share.

use crate::error::CommandError;
use oarlock_state::Machine;
use oarlock_types::command::FreezeCause;
use serde::{Deserialize, Serialize};

/// A cluster of Oarlock at one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OarlockPosition {
    pub(super) cluster_id: u64,
    pub(super) revision: u64,
}

/// Returns a line for each kind of object that a snapshot has at least once.
pub(super) fn describe_counts(counts: &[(&str, u64)]) -> Vec<String> {
    counts.iter().filter(|(_, count)| *count > 0).map(|(what, count)| format!("{what}: {count}")).collect()
}

/// Fails if the export to `server` would lose something that the operator has not given up.
pub(super) fn check_dropped(server: &str, dropped: &[String], may_drop: bool) -> Result<(), CommandError> {
    if dropped.is_empty() || may_drop {
        return Ok(());
    }
    Err(CommandError::ConditionFailed(format!(
        "{server} cannot hold all of this snapshot. To leave out the following, add --drop-unsupported:\n  {}",
        dropped.join("\n  ")
    )))
}

/// Warns if the cluster could take writes after the snapshot was saved.
pub(super) fn warn_unless_frozen(machine: &Machine, freeze_command: &str) {
    if machine.freeze() != Some(FreezeCause::Alarm) {
        eprintln!(
            "warning: Oarlock was not frozen, so this file may lack its last writes. That is fine for a rehearsal. For \
             the move, run `{freeze_command}`, and save a new snapshot"
        );
    }
}
