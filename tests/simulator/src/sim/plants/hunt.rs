//! Runs seeds with a deliberate bug until a check finds it.

use super::expected_checks::file_name;
use super::list::{HALF_ALIVE, MISTAKES, POOLS, SITES, ZOOKEEPER};
use super::{PlantedBug, all};
use crate::checks::Violation;
use crate::sim::faults::Profile;
use crate::sim::pools::has_pool;
use crate::sim::run::run;
use crate::sim::scenarios::{self, ScenarioResult};
use oarlock_state::planted_bugs;
use std::path::Path;
use std::time::Instant;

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
    planted_bugs::plant(all().find(|plant| plant.name == name).map_or("", |plant| plant.name));
}

/// Runs up to `seeds_max` seeds until one finds the bug. Returns `None` if none does.
///
/// If the bug has an expected check, a seed in which another check fails first does not count.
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
                    HALF_ALIVE => Profile::HalfAlive,
                    MISTAKES => Profile::Mistakes,
                    SITES => Profile::Sites,
                    ZOOKEEPER => Profile::ZooKeeper,
                    _ => Profile::Everything,
                };
                let violation = run(seed, profile, print).verdict.err()?;
                (violation.check.to_owned(), violation)
            }
        };
        if plant.expected_check().is_some_and(|check| !is_reported_by(check, &violation)) {
            return None;
        }
        let seconds = began.elapsed().as_secs_f64();
        Some(BugDiscovery { by, what: violation.what, seeds: number + 1, seconds })
    });
    planted_bugs::plant("");
    caught
}

/// Returns whether the check itself has reported a violation, and not other code under its name.
fn is_reported_by(check: &str, violation: &Violation) -> bool {
    violation.check == check && Path::new(violation.file).ends_with(file_name(check))
}
