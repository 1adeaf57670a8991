//! Divides the tests of a set into jobs, and orders them.

use crate::job::TestJob;
use crate::program::{TestCase, TestProgram};
use crate::sets::{Sets, TestSchedule, TestSet};
use std::collections::BTreeMap;

/// The jobs of one run.
#[derive(Default)]
pub struct TestPlan<'a> {
    /// Jobs that run beside each other, in the order of their starts.
    pub together: Vec<TestJob<'a>>,
    /// Jobs that run afterwards, one after another.
    pub alone: Vec<TestJob<'a>>,
    /// Number of tests that are left to another target of make, by reason.
    pub left_out: BTreeMap<&'a str, usize>,
}

impl<'a> TestPlan<'a> {
    /// Plans the tests of `set`, and the shell `commands` beside them.
    ///
    /// # Errors
    /// A test is ignored for an unknown reason, or a pattern matches no test, which was probably renamed.
    pub fn new(
        sets: &'a Sets,
        set: TestSet,
        programs: &'a [TestProgram],
        commands: &'a [String],
    ) -> Result<Self, String> {
        // Only this set is sure to get all programs.
        let patterns = if set == TestSet::Rest { vec![&sets.first, &sets.long] } else { Vec::new() };
        for pattern in patterns.into_iter().flatten() {
            let has_match = |program: &TestProgram| {
                program.tests.iter().any(|test| pattern.matches(&program.name, &test.name))
            };
            if !programs.iter().any(has_match) {
                return Err(format!("tests/sets.toml names {:?}, which matches no test", pattern.0));
            }
        }

        let mut plan = Self::default();
        plan.together.extend(commands.iter().map(|command| TestJob::Shell(command)));
        for program in programs {
            plan.add(sets, set, program)?;
        }
        // A process of unit tests takes longer than an end-to-end test, so it starts earlier.
        plan.together.sort_by_key(|job| match job {
            TestJob::Shell(_) => (0, false),
            TestJob::Tests { program, tests } => {
                (sets.start_order(&program.name, &tests[0].name), program.is_end_to_end())
            }
        });
        Ok(plan)
    }

    fn add(&mut self, sets: &Sets, set: TestSet, program: &'a TestProgram) -> Result<(), String> {
        let mut sharing_a_process: BTreeMap<&str, Vec<&TestCase>> = BTreeMap::new();
        for test in &program.tests {
            let reason = test.ignored.as_deref().unwrap_or_default();
            let own_job = TestJob::Tests { program, tests: vec![test] };
            let schedule = sets.schedule(test)?;
            let own_set = sets.set_of(&program.name, &test.name, schedule);
            let is_due = match set {
                TestSet::All => !matches!(own_set, None | Some(TestSet::Bounds)),
                _ => own_set == Some(set),
            };

            if !is_due {
                if matches!(set, TestSet::Quick | TestSet::All) {
                    *self.left_out.entry(reason).or_default() += 1;
                }
            } else if matches!(schedule, TestSchedule::Alone | TestSchedule::Bounds) {
                self.alone.push(own_job);
            } else if program.is_end_to_end() {
                self.together.push(own_job);
            } else {
                sharing_a_process.entry(reason).or_default().push(test);
            }
        }
        self.together.extend(sharing_a_process.into_values().map(|tests| TestJob::Tests { program, tests }));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETS: &str = r#"
        first = ["e2e_a long"]
        long = ["e2e_a db::rare"]
        together = ["databases"]
        alone = ["time"]
    "#;

    fn programs() -> Vec<TestProgram> {
        let test = |line: &&str| match line.split_once(' ') {
            Some((name, reason)) => TestCase { name: name.into(), ignored: Some(reason.into()) },
            None => TestCase { name: line.to_string(), ignored: None },
        };
        let program = |name: &str, tests: &[&str]| TestProgram {
            name: name.to_owned(),
            executable: name.into(),
            package: ".".into(),
            tests: tests.iter().map(test).collect(),
        };
        vec![
            program(
                "e2e_a",
                &[
                    "db::one databases",
                    "db::timed time",
                    "db::rare databases",
                    "db::rare_timed time",
                    "put",
                    "long",
                    "soak hours: make soak",
                ],
            ),
            program("unit", &["x", "slow databases", "y", "huge make bounds"]),
        ]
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
        let left_out = [("databases", 3), ("time", 2), ("hours: make soak", 1), ("make bounds", 1)];
        assert_eq!(quick.left_out, BTreeMap::from(left_out));

        let commands = ["true".to_owned()];
        let rest = TestPlan::new(&sets, TestSet::Rest, &programs, &commands).unwrap();
        assert_eq!(names(&rest.together), ["true", "unit slow", "e2e_a db::one"]);
        assert!(rest.alone.is_empty());

        let quiet = TestPlan::new(&sets, TestSet::Quiet, &programs, &[]).unwrap();
        assert!(quiet.together.is_empty());
        assert_eq!(names(&quiet.alone), ["e2e_a db::timed"]);

        let long = TestPlan::new(&sets, TestSet::Long, &programs, &[]).unwrap();
        assert_eq!(names(&long.together), ["e2e_a db::rare"]);
        assert_eq!(names(&long.alone), ["e2e_a db::rare_timed"]);

        let bounds = TestPlan::new(&sets, TestSet::Bounds, &programs, &[]).unwrap();
        assert!(bounds.together.is_empty());
        assert_eq!(names(&bounds.alone), ["unit huge"]);
    }

    #[test]
    fn a_test_that_nothing_would_run_is_refused() {
        let sets = toml::from_str(&SETS.replace("time", "clocks")).unwrap();
        let error = TestPlan::new(&sets, TestSet::Quick, &programs(), &[]).err().unwrap();
        assert!(error.contains("db::timed is ignored"), "{error}");
    }

    #[test]
    fn a_pattern_without_a_test_is_refused() {
        let sets = toml::from_str(&SETS.replace("e2e_a long", "unit renamed")).unwrap();
        let error = TestPlan::new(&sets, TestSet::Rest, &programs(), &[]).err().unwrap();
        assert!(error.contains("unit renamed"), "{error}");
    }
}
