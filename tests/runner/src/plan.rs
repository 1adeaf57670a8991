//! Divides the tests of a set into jobs, and orders them.

use crate::job::TestJob;
use crate::program::TestProgram;
use crate::sets::{Sets, TestSet};
use std::collections::BTreeMap;

/// The jobs of one run.
#[derive(Default)]
pub struct TestPlan<'a> {
    /// Jobs that run beside each other, in the order of their starts.
    pub together: Vec<TestJob<'a>>,
    /// Jobs that run afterwards, one after another.
    pub alone: Vec<TestJob<'a>>,
    /// Number of tests that are left to the other set, by reason.
    pub left_out: BTreeMap<&'a str, usize>,
}

impl<'a> TestPlan<'a> {
    /// Plans the tests of `set`, and the shell `commands` beside them.
    ///
    /// # Errors
    /// A pattern matches no test. The test was probably renamed, and would silently move to the quick set.
    pub fn new(
        sets: &'a Sets,
        set: TestSet,
        programs: &'a [TestProgram],
        commands: &'a [String],
    ) -> Result<Self, String> {
        for pattern in sets.patterns() {
            let has_match =
                |program: &TestProgram| program.tests.iter().any(|test| pattern.matches(&program.name, test));
            if !programs.iter().any(has_match) {
                return Err(format!("tests/sets.toml names {:?}, which matches no test", pattern.0));
            }
        }

        let mut plan = Self::default();
        plan.together.extend(commands.iter().map(|command| TestJob::Shell(command)));
        for program in programs {
            plan.add(sets, set, program);
        }
        // Unit tests keep the processors busy, so they run before the end-to-end tests, which have timeouts.
        plan.together.sort_by_key(|job| match job {
            TestJob::Shell(_) => (0, false),
            TestJob::Tests { program, tests } => {
                (sets.start_order(&program.name, tests[0]), program.is_end_to_end())
            }
        });
        Ok(plan)
    }

    fn add(&mut self, sets: &'a Sets, set: TestSet, program: &'a TestProgram) {
        let mut in_one_process = Vec::new();
        for test in &program.tests {
            let own_job = TestJob::Tests { program, tests: vec![test] };
            match (set, sets.group_of(&program.name, test)) {
                (TestSet::Quick, Some(group)) => *self.left_out.entry(&group.reason).or_default() += 1,
                (TestSet::Rest, None) => {}
                (TestSet::Rest, Some(group)) if group.alone => self.alone.push(own_job),
                _ if program.is_end_to_end() => self.together.push(own_job),
                _ => in_one_process.push(test.as_str()),
            }
        }
        if !in_one_process.is_empty() {
            self.together.push(TestJob::Tests { program, tests: in_one_process });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETS: &str = r#"
        first = ["e2e_a long"]
        [[group]]
        reason = "time"
        alone = true
        tests = ["e2e_a db::timed"]
        [[group]]
        reason = "databases"
        tests = ["e2e_a db::", "unit slow"]
    "#;

    fn programs() -> Vec<TestProgram> {
        let program = |name: &str, tests: &[&str]| TestProgram {
            name: name.to_owned(),
            executable: name.into(),
            package: ".".into(),
            tests: tests.iter().map(ToString::to_string).collect(),
        };
        vec![program("e2e_a", &["db::one", "db::timed", "put", "long"]), program("unit", &["x", "slow", "y"])]
    }

    fn names(jobs: &[TestJob]) -> Vec<String> {
        jobs.iter().map(TestJob::to_string).collect()
    }

    #[test]
    fn each_test_runs_in_exactly_one_set() {
        let sets = toml::from_str(SETS).unwrap();
        let programs = programs();
        let quick = TestPlan::new(&sets, TestSet::Quick, &programs, &[]).unwrap();
        assert_eq!(names(&quick.together), ["e2e_a long", "unit (2 tests)", "e2e_a put"]);
        assert!(quick.alone.is_empty());
        assert_eq!(quick.left_out, BTreeMap::from([("databases", 2), ("time", 1)]));

        let commands = ["true".to_owned()];
        let rest = TestPlan::new(&sets, TestSet::Rest, &programs, &commands).unwrap();
        assert_eq!(names(&rest.together), ["true", "unit slow", "e2e_a db::one"]);
        assert_eq!(names(&rest.alone), ["e2e_a db::timed"]);
    }

    #[test]
    fn a_pattern_without_a_test_is_refused() {
        let sets = toml::from_str(&SETS.replace("unit slow", "unit renamed")).unwrap();
        let error = TestPlan::new(&sets, TestSet::Quick, &programs(), &[]).err().unwrap();
        assert!(error.contains("unit renamed"), "{error}");
    }
}
