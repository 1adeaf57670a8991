//! The file `tests/sets.toml`, which says when each test runs.

use crate::program::TestCase;
use serde::Deserialize;
use std::error::Error;
use std::path::Path;

/// A set of tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TestSet {
    /// The tests of `make test` and `cargo test`: all that are not marked with `#[ignore]`.
    Quick,
    /// The ignored tests that CI runs many at once.
    Rest,
    /// The ignored tests that CI runs while nothing else does.
    Quiet,
    /// The ignored tests for which CI has no time.
    Long,
    /// The four sets above together, for `make quick`, which builds only some of the programs.
    All,
    /// The tests of `make bounds`.
    Bounds,
}

/// The way in which a test runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestSchedule {
    /// In the quick set.
    Quick,
    /// Beside other tests.
    Together,
    /// While nothing else runs.
    Alone,
    /// In the set of `make bounds`, while nothing else runs.
    Bounds,
    /// Only by the target of make that its reason names.
    OwnTarget,
}

/// Contents of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sets {
    /// Tests that start before the others, in this order.
    pub first: Vec<TestPattern>,
    /// Ignored tests that are left to the set [`Long`](TestSet::Long).
    pub long: Vec<TestPattern>,
    /// Reasons of the ignored tests that run beside each other.
    together: Vec<String>,
    /// Reasons of the ignored tests that run one after another.
    alone: Vec<String>,
}

/// `PROGRAM` for all tests of a program, or `PROGRAM PREFIX` for those whose names begin with the prefix.
#[derive(Deserialize)]
pub struct TestPattern(pub String);

impl TestPattern {
    pub fn matches(&self, program: &str, test: &str) -> bool {
        let (name, prefix) = self.0.split_once(' ').unwrap_or((&self.0, ""));
        name == program && test.starts_with(prefix)
    }
}

impl Sets {
    pub fn read(path: &Path) -> Result<Self, Box<dyn Error>> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(toml::from_str(&text).map_err(|error| format!("{}: {error}", path.display()))?)
    }

    /// Returns the way in which a test runs.
    ///
    /// # Errors
    /// The test is ignored for an unknown reason, so that nothing would ever run it.
    pub fn schedule(&self, test: &TestCase) -> Result<TestSchedule, String> {
        match &test.ignored {
            None => Ok(TestSchedule::Quick),
            Some(reason) if self.together.contains(reason) => Ok(TestSchedule::Together),
            Some(reason) if self.alone.contains(reason) => Ok(TestSchedule::Alone),
            Some(reason) if reason.ends_with("make bounds") => Ok(TestSchedule::Bounds),
            Some(reason) if reason.contains(": make ") => Ok(TestSchedule::OwnTarget),
            Some(reason) => {
                Err(format!("{} is ignored for {reason:?}, which tests/sets.toml lacks", test.name))
            }
        }
    }

    /// Returns the set to which a test belongs, or `None` if only its own target runs it.
    pub fn set_of(&self, program: &str, test: &str, schedule: TestSchedule) -> Option<TestSet> {
        let is_long = self.long.iter().any(|pattern| pattern.matches(program, test));
        match schedule {
            TestSchedule::Quick => Some(TestSet::Quick),
            TestSchedule::Together | TestSchedule::Alone if is_long => Some(TestSet::Long),
            TestSchedule::Together => Some(TestSet::Rest),
            TestSchedule::Alone => Some(TestSet::Quiet),
            TestSchedule::Bounds => Some(TestSet::Bounds),
            TestSchedule::OwnTarget => None,
        }
    }

    /// Returns the position of a test in the order of starts.
    pub fn start_order(&self, program: &str, test: &str) -> usize {
        self.first.iter().position(|pattern| pattern.matches(program, test)).unwrap_or(self.first.len())
    }
}
