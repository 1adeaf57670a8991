//! Runs every directed scenario under a few seeds.

use oarlock_simulator::sim::scenarios::{all, tally};
use std::time::Instant;

/// Number of seeds for each scenario. `sim --scenario all` runs twenty.
const SEEDS: u64 = 2;

#[test]
#[ignore = "needs an optimized build"]
fn scenarios_come_about_and_keep_every_promise() {
    let mut wrong = Vec::new();
    let mut slowest = (0, "");
    for scenario in all() {
        let began = Instant::now();
        let tally = tally(scenario, 0..SEEDS, false);
        slowest = slowest.max((began.elapsed().as_millis(), scenario.name));
        if !tally.is_fine() {
            wrong.push(format!("{}: {}", scenario.name, tally.verdict()));
        }
    }
    println!("{} scenarios, the slowest {slowest:?} ms", all().count());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
