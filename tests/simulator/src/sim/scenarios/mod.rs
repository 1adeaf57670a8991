//! Directed schedules that recreate the circumstances of bugs in other systems.
//!
//! In a random run, such circumstances are rare. A scenario creates them, and counts as invalid if it could not. The
//! usual checks judge the result. The seed decides everything else: delays, thresholds, load, and victims.
//!
//! Modules: `scenario_world` (the steps of which scenarios consist), `single_replica` (a state machine without a
//! cluster), and one for each group of scenarios. Those with several sites are in [`sites`](super::sites).

mod accidents;
mod apply_lag;
mod durability;
mod locks;
mod long_faults;
mod membership;
mod reads;
mod restores;
pub mod scenario_world;
mod sessions;
mod single_replica;
mod slow_members;
mod snapshots;
mod tenants;
mod transactions;
mod watches;

use self::scenario_world::{ScenarioEnd, ScenarioStepResult, ScenarioWorld};
use super::client::ClientKind;
use super::thresholds::Thresholds;
use crate::checks::Violation;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A directed schedule.
pub struct Scenario {
    /// Name.
    pub name: &'static str,
    /// Project and issue in which the bug is described.
    pub source: &'static str,
    /// Circumstances that the scenario brings about.
    pub recreates: &'static str,
    /// Check that would find the bug.
    pub judged_by: &'static str,
    /// Members and clients.
    pub participants: ScenarioSetup,
    /// The steps of the scenario.
    pub script: fn(&mut ScenarioWorld) -> ScenarioStepResult,
}

/// Members and clients of a scenario.
#[derive(Clone, Copy)]
pub struct ScenarioSetup {
    /// Number of members at the start.
    pub members: u64,
    /// Numbers of clients of each kind that act randomly during the scenario.
    pub load: &'static [(ClientKind, usize)],
    /// Sets the thresholds that the circumstances need. The seed determines the others.
    pub tune: fn(&mut Thresholds),
}

/// Setup with three members, and no clients besides the scenario.
const ALONE: ScenarioSetup = ScenarioSetup { members: 3, load: &[], tune: |_| () };

/// Setup with three members, and some clients of each kind.
const LOADED: ScenarioSetup = ScenarioSetup {
    members: 3,
    load: &[(ClientKind::Session, 3), (ClientKind::Raw, 1), (ClientKind::Watcher, 1)],
    tune: |_| (),
};

/// Makes the log keep nothing for followers that lag behind, so that they need a snapshot.
fn short_log(thresholds: &mut Thresholds) {
    (thresholds.catch_up_entries, thresholds.freeze_records, thresholds.segment_bytes) = (0, 20, 4096);
}

/// Makes the log keep all entries, so that no follower needs a snapshot.
fn long_log(thresholds: &mut Thresholds) {
    thresholds.catch_up_entries = 10_000;
}

/// Returns all scenarios, by group.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    let groups: [&[Scenario]; 15] = [
        &durability::ALL,
        &reads::ALL,
        &membership::ALL,
        &snapshots::ALL,
        &watches::ALL,
        &sessions::ALL,
        &locks::ALL,
        &apply_lag::ALL,
        &long_faults::ALL,
        &transactions::ALL,
        &slow_members::ALL,
        &tenants::ALL,
        &restores::ALL,
        &accidents::ALL,
        &super::sites::scenarios::ALL,
    ];
    groups.into_iter().flatten()
}

/// Result of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScenarioResult {
    /// The circumstances came about, and every promise was kept.
    Passed,
    /// The circumstances did not come about, so the run proves nothing.
    Invalid(String),
    /// A promise was broken.
    Failed(Violation),
}

/// Runs a scenario under a seed.
///
/// A panic counts as a violation, because it would stop the member.
pub fn run(scenario: &Scenario, seed: u64, print: bool) -> ScenarioResult {
    let mut played = ScenarioWorld::new(scenario.participants, seed, print);
    let play = || {
        (scenario.script)(&mut played)?;
        if played.world.sites.is_some() {
            // The checks of the recovery assume a single timeline.
            return Ok(());
        }
        played.world.recover().map_err(ScenarioEnd::Wrong)
    };
    match std::panic::catch_unwind(std::panic::AssertUnwindSafe(play)) {
        Ok(Ok(())) => ScenarioResult::Passed,
        Ok(Err(ScenarioEnd::Invalid(what))) => ScenarioResult::Invalid(what),
        Ok(Err(ScenarioEnd::Wrong(violation))) => ScenarioResult::Failed(violation),
        Err(reason) => {
            let text = reason.downcast_ref::<String>().map(String::as_str);
            let text = text.or(reason.downcast_ref::<&str>().copied()).unwrap_or("no message");
            ScenarioResult::Failed(Violation::new("panic", text))
        }
    }
}

/// Runs a scenario under several seeds, two at a time.
pub fn tally(scenario: &Scenario, seeds: std::ops::Range<u64>, print: bool) -> SeedResults {
    let next = AtomicU64::new(seeds.start);
    let tally = Mutex::new(SeedResults::default());
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Relaxed);
                    if seed >= seeds.end {
                        break;
                    }
                    let verdict = run(scenario, seed, print);
                    tally.lock().expect("no run panics while it holds the tally").add(seed, verdict);
                }
            });
        }
    });
    tally.into_inner().expect("the threads are done")
}

/// Results of a scenario under several seeds.
#[derive(Clone, Debug, Default)]
pub struct SeedResults {
    /// Number of runs.
    pub runs: u64,
    /// Seeds of runs in which the circumstances did not come about, with the reason.
    pub invalid: Vec<(u64, String)>,
    /// Seeds of runs in which a promise was broken.
    pub failed: Vec<(u64, Violation)>,
}

impl SeedResults {
    /// Adds the result of a run.
    pub fn add(&mut self, seed: u64, verdict: ScenarioResult) {
        self.runs += 1;
        match verdict {
            ScenarioResult::Passed => {}
            ScenarioResult::Invalid(why) => self.invalid.push((seed, why)),
            ScenarioResult::Failed(violation) => self.failed.push((seed, violation)),
        }
    }

    /// Describes the results in a word or two, for tables.
    pub fn verdict(&self) -> String {
        match (self.failed.first(), self.invalid.len()) {
            (Some((seed, violation)), _) => format!("FAILED, seed {seed}: {violation}"),
            (None, 0) => "kept".to_owned(),
            (None, some) => format!("INVALID, {some} times: {}", self.invalid[0].1),
        }
    }

    /// Returns whether the circumstances came about and every promise was kept in all runs.
    pub fn is_fine(&self) -> bool {
        self.failed.is_empty() && self.invalid.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_every_row_is_filled() {
        let mut names: Vec<&str> = all().map(|scenario| scenario.name).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        assert!(all().all(|s| !s.source.is_empty() && !s.recreates.is_empty() && !s.judged_by.is_empty()));
    }

    #[test]
    fn circumstances_that_did_not_come_about_are_not_a_success() {
        let script: fn(&mut ScenarioWorld) -> ScenarioStepResult =
            |scenario| scenario.happened("nothing", false);
        let scenario =
            Scenario { name: "n", source: "s", recreates: "r", judged_by: "j", participants: ALONE, script };
        let verdict = run(&scenario, 1, false);
        assert!(matches!(verdict, ScenarioResult::Invalid(_)), "{verdict:?}");
        let mut tally = SeedResults::default();
        tally.add(1, verdict);
        assert!(!tally.is_fine() && tally.verdict().starts_with("INVALID"));
    }

    #[test]
    fn a_panic_is_a_failure() {
        let script: fn(&mut ScenarioWorld) -> ScenarioStepResult = |_| panic!("a bug");
        let scenario =
            Scenario { name: "n", source: "s", recreates: "r", judged_by: "j", participants: ALONE, script };
        assert_eq!(run(&scenario, 1, false), ScenarioResult::Failed(Violation::new("panic", "a bug")));
    }
}
