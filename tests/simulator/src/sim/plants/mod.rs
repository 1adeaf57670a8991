//! Deliberate bugs in the simulated servers. They prove that the simulator finds bugs.
//!
//! Random seeds find most of these bugs. A bug that needs rare circumstances has a scenario that creates them. The
//! check of each promise has its own file in [`checks`](crate::checks), for example `lock_fifo` for the order of a
//! lock's queue.

mod list;

use super::faults::Profile;
use super::pools::has_pool;
use super::run::run;
use super::scenarios::{self, ScenarioResult};
use bytes::Bytes;
pub use list::ALL;
use list::{MISTAKES, POOLS, SITES, ZOOKEEPER};
use oarlock_state::keys::Space;
use oarlock_state::planted_bugs;
use std::time::Instant;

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

/// Result of a successful search for a deliberate bug.
pub struct BugDiscovery {
    /// Check that found the bug, and the scenario if there was one.
    pub by: String,
    /// Violation that the check reported.
    pub what: String,
    /// Number of seeds until the bug was found.
    pub seeds: u64,
    /// Seconds until the bug was found.
    pub seconds: f64,
}

/// Activates a bug in the clusters of the current thread, and deactivates any other. An unknown name only deactivates.
pub fn plant(name: &str) {
    planted_bugs::plant(ALL.iter().find(|plant| plant.name == name).map_or("", |plant| plant.name));
}

/// Runs up to `seeds_max` seeds until one finds the bug. Returns `None` if none does.
pub fn hunt(plant: &PlantedBug, first_seed: u64, seeds_max: u64, print: bool) -> Option<BugDiscovery> {
    let began = Instant::now();
    let scenario = scenarios::all().find(|scenario| scenario.name == plant.scenario_name);
    planted_bugs::plant(plant.name);
    let caught = (0..seeds_max).find_map(|number| {
        let seed = first_seed + number;
        let (by, violation) = match scenario {
            Some(scenario) => match scenarios::run(scenario, seed, print) {
                ScenarioResult::Failed(violation) => {
                    (format!("{}, scenario {}", violation.check, scenario.name), violation)
                }
                ScenarioResult::Passed | ScenarioResult::Invalid(_) => return None,
            },
            None if plant.area == POOLS && !has_pool(seed) => return None,
            None => {
                let profile = match plant.area {
                    MISTAKES => Profile::Mistakes,
                    SITES => Profile::Sites,
                    ZOOKEEPER => Profile::ZooKeeper,
                    _ => Profile::Everything,
                };
                let violation = run(seed, profile, print).verdict.err()?;
                (violation.check.to_owned(), violation)
            }
        };
        let seconds = began.elapsed().as_secs_f64();
        Some(BugDiscovery { by, what: violation.what, seeds: number + 1, seconds })
    });
    planted_bugs::plant("");
    caught
}

/// Removes some records from a snapshot, for `snapshot_forgets_dedup` and `snapshot_forgets_users`.
pub(super) fn snapshot(mut records: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Bytes)> {
    let forgotten = [("snapshot_forgets_dedup", Space::Dedup), ("snapshot_forgets_users", Space::Auth)];
    for (name, space) in forgotten {
        if planted_bugs::planted(name) {
            records.retain(|(key, _)| key.first() != Some(&(space as u8)));
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_hunter_exists() {
        for plant in ALL.iter().filter(|plant| !plant.scenario_name.is_empty()) {
            assert!(scenarios::all().any(|scenario| scenario.name == plant.scenario_name), "{}", plant.name);
        }
    }
}
