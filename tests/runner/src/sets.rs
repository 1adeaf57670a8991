//! The file `tests/sets.toml`, which says when each test runs.

use serde::Deserialize;
use std::error::Error;
use std::path::Path;

/// A set of tests. Each test is in exactly one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TestSet {
    /// The tests of `make test`: all that no group names.
    Quick,
    /// The tests that `make test-all` adds.
    Rest,
}

/// Contents of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sets {
    /// Tests that start before the others, in this order.
    pub first: Vec<TestPattern>,
    #[serde(rename = "group")]
    pub groups: Vec<TestGroup>,
}

/// Tests that `make test` leaves out for the same reason.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TestGroup {
    pub reason: String,
    /// True if nothing else may run beside one of these tests.
    #[serde(default)]
    pub alone: bool,
    pub tests: Vec<TestPattern>,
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

    /// Returns the first group that names the test.
    pub fn group_of(&self, program: &str, test: &str) -> Option<&TestGroup> {
        self.groups.iter().find(|group| group.tests.iter().any(|pattern| pattern.matches(program, test)))
    }

    /// Returns the position of a test in the order of starts.
    pub fn start_order(&self, program: &str, test: &str) -> usize {
        self.first.iter().position(|pattern| pattern.matches(program, test)).unwrap_or(self.first.len())
    }

    pub fn patterns(&self) -> impl Iterator<Item = &TestPattern> {
        self.first.iter().chain(self.groups.iter().flat_map(|group| &group.tests))
    }
}
