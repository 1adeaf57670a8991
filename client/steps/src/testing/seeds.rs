//! Runs a simulation with many seeds. With all rules, every property must hold; without a rule, a property must be
//! violated.

use std::fmt::Debug;

/// Maximum number of lines of a log that are shown.
const STORY_LINES: usize = 100;

/// Log of a run. Its lines are stored only when a failed run is repeated to show them.
#[derive(Debug, Default)]
pub struct RunStory {
    lines: Option<Vec<String>>,
}

impl RunStory {
    /// Adds a line, if the log is stored.
    pub fn tell(&mut self, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(line());
        }
    }
}

/// One run of a simulated protocol. A seed determines its course.
pub trait Simulation: Sized {
    /// Parameters of a run.
    type Scenario: Copy + Debug;

    /// Creates a run that has not begun.
    fn new(seed: u64, scenario: Self::Scenario) -> Self;

    /// Runs the simulation to its end.
    ///
    /// # Errors
    /// The property that was violated, and how.
    fn run(&mut self) -> Result<(), String>;

    /// Returns the log of the run.
    fn story(&mut self) -> &mut RunStory;
}

/// Rules that tests can leave out. The macro [`switchable!`](crate::switchable) implements this trait.
pub trait LeaveOut: Sized {
    /// Leaves out exactly these rules on this thread.
    fn leave_out(rules: &[Self]);
}

/// Environment variable with the number of seeds for each scenario that must hold, for longer searches.
const SEEDS_VARIABLE: &str = "PROTOCOL_SEEDS";
/// Environment variable with the first of these seeds, so that a search can try new ones.
const FIRST_SEED_VARIABLE: &str = "PROTOCOL_FIRST_SEED";

/// Runs a scenario with seeds from 0 up, with all rules. The environment variable `PROTOCOL_SEEDS` overrides the number
/// of seeds, and `PROTOCOL_FIRST_SEED` the first one.
///
/// # Panics
/// Panics if a property is violated. The message contains the seed and the end of the run's log.
#[track_caller]
pub fn assert_holds<S: Simulation>(seeds: u64, scenario: S::Scenario) {
    let number = |variable: &str| {
        let value = std::env::var(variable).ok()?;
        Some(value.parse::<u64>().unwrap_or_else(|_| panic!("{variable} must be a number")))
    };
    let first = number(FIRST_SEED_VARIABLE).unwrap_or(0);
    for seed in first..first + number(SEEDS_VARIABLE).unwrap_or(seeds) {
        if let Err(violation) = S::new(seed, scenario).run() {
            let mut again = S::new(seed, scenario);
            again.story().lines = Some(Vec::new());
            let _ = again.run();
            let lines = again.story().lines.take().unwrap_or_default();
            let last = &lines[lines.len().saturating_sub(STORY_LINES)..];
            panic!("{scenario:?}, seed {seed}: {violation}\n{}", last.join("\n"));
        }
    }
}

/// Runs a scenario without these rules until a property is violated whose name begins with `property`.
///
/// # Panics
/// Panics if no seed up to the maximum leads to a violation of this property.
#[track_caller]
pub fn assert_caught<S: Simulation, R: LeaveOut + Debug>(
    seeds: u64,
    rules: &[R],
    scenario: S::Scenario,
    property: &str,
) {
    R::leave_out(rules);
    let violates =
        |seed| S::new(seed, scenario).run().is_err_and(|violation| violation.starts_with(property));
    let is_caught = (0..seeds).any(violates);
    R::leave_out(&[]);
    assert!(is_caught, "no run notices that {rules:?} is missing, or a defect of {scenario:?}");
}
