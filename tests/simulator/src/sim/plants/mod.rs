//! Deliberate bugs in the simulated servers. They prove that the simulator finds bugs.
//!
//! Random seeds find most of these bugs. A bug that needs rare circumstances has a scenario that creates them. The
//! check of each promise has its own file in [`checks`](crate::checks), for example `lock_fifo` for the order of a
//! lock's queue.
//!
//! Only the feature `plant` can activate a bug. The lists are compiled without it, so that the usual tests check them.

mod expected_checks;
#[cfg(feature = "plant")]
mod hunt;
mod list;
mod outputs;

use bytes::Bytes;
#[cfg(feature = "plant")]
pub use hunt::{BugDiscovery, hunt, plant};
use oarlock_state::keys::Space;
use oarlock_state::planted;
pub(super) use outputs::{apply_note, is_lost, log_note, watch_frames};

/// A deliberate bug.
pub struct PlantedBug {
    /// Name, as in `planted("skip_sync")` in the code of the servers.
    pub name: &'static str,
    /// Part of the server with the bug.
    pub area: &'static str,
    /// Effect of the bug.
    pub what: &'static str,
    /// Scenario that finds the bug; empty if random seeds do.
    pub scenario_name: &'static str,
}

impl PlantedBug {
    /// Returns the check that must find the bug, or `None` if any check may.
    pub fn expected_check(&self) -> Option<&'static str> {
        expected_checks::BUG_BY_CHECK.iter().find(|(_, bug)| *bug == self.name).map(|(check, _)| *check)
    }
}

/// Returns all deliberate bugs.
pub fn all() -> impl Iterator<Item = &'static PlantedBug> {
    list::ALL.iter().chain(outputs::ALL)
}

/// Removes some records from a snapshot, for `snapshot_forgets_dedup` and `snapshot_forgets_users`.
pub(super) fn snapshot(mut records: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Bytes)> {
    let forgotten = [("snapshot_forgets_dedup", Space::Dedup), ("snapshot_forgets_users", Space::Auth)];
    for (name, space) in forgotten {
        if planted(name) {
            records.retain(|(key, _)| key.first() != Some(&(space as u8)));
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::scenarios;

    #[test]
    fn every_hunter_exists() {
        for plant in all().filter(|plant| !plant.scenario_name.is_empty()) {
            assert!(scenarios::all().any(|scenario| scenario.name == plant.scenario_name), "{}", plant.name);
        }
    }
}
