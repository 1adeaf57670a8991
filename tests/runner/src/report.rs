//! Prints the outcome of each job, and counts the tests.

use crate::job::JobOutcome;
use std::time::Duration;

/// Number of jobs in the list of the most expensive.
const MOST_EXPENSIVE: usize = 15;
/// Number of lines of a failed job that the summary repeats. A program that crashes gives the cause at its end.
const LAST_LINES: usize = 6;

/// Outcomes of a run so far.
#[derive(Default)]
pub struct TestReport {
    passed: usize,
    failed: usize,
    skipped: usize,
    /// The name and the last lines of each job that has failed.
    failed_jobs: Vec<String>,
    /// The processor time and the name of each job.
    times: Vec<(Duration, String)>,
}

impl TestReport {
    /// Counts the tests of a job, and prints its outcome. Of a job that has passed, only seeds and skipped tests are shown.
    pub fn add(&mut self, outcome: JobOutcome) {
        let JobOutcome { name, elapsed, processor_time, output, failure, passes_skipped_tests } = outcome;
        let times = format!("{:6.1} s {:6.1} s CPU", elapsed.as_secs_f64(), processor_time.as_secs_f64());

        let skips = output.lines().filter(|line| is_skip(line)).count();
        // A suite that prints no counts in the format of Rust's test harness counts as one test.
        let is_uncounted = !output.contains("test result: ") && failure.is_none() && skips == 0;
        let passed = count(&output, "passed;") + usize::from(is_uncounted);
        if skips > 0 && passes_skipped_tests {
            // Tests of one process share their servers, and only the first reports that one is missing. So none of them
            // is known to have run.
            self.skipped += passed;
        } else {
            self.passed += passed;
            self.skipped += skips;
        }

        if let Some(failure) = failure {
            // A program that crashes prints no counts.
            self.failed += count(&output, "failed;").max(1);
            println!("FAILED {times}  {name}: {failure}\n{output}");
            self.failed_jobs.push(format!("{name}\n{}", last_lines(&output)));
        } else {
            let verdict = if skips > 0 { "skipped" } else { "ok" };
            println!("{verdict:7}{times}  {name}");
            for line in output.lines().filter(|line| is_notable(line)) {
                println!("{:30}{line}", "");
            }
        }
        self.times.push((processor_time, name));
    }

    pub fn is_success(&self) -> bool {
        self.failed == 0 && self.passed + self.skipped > 0
    }

    pub fn print_most_expensive(&mut self) {
        self.times.sort_by(|one, other| other.cmp(one));
        let total: Duration = self.times.iter().map(|(time, _)| *time).sum();
        println!("\nThe most expensive, of {} s of processor time:", total.as_secs());
        for (time, name) in self.times.iter().take(MOST_EXPENSIVE) {
            println!("{:6} s  {name}", time.as_secs());
        }
    }

    pub fn print_summary(&self) {
        println!();
        for job in &self.failed_jobs {
            print!("error: failed: {job}");
        }
        if self.passed + self.failed + self.skipped == 0 {
            println!("error: no test of this set matches");
        }
        println!("{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped);
    }
}

/// Adds up the numbers before `word` in the closing lines of Rust's test harness.
fn count(output: &str, word: &str) -> usize {
    let number = |line: &str| line.split_once(word)?.0.split_whitespace().last()?.parse::<usize>().ok();
    output.lines().filter(|line| line.starts_with("test result: ")).filter_map(number).sum()
}

/// Returns the last lines that are not empty. They are indented, so that `.ci/run` does not count their tests again.
fn last_lines(output: &str) -> String {
    let lines: Vec<&str> = output.lines().filter(|line| !line.is_empty()).collect();
    let last = &lines[lines.len().saturating_sub(LAST_LINES)..];
    last.iter().map(|line| format!("    {line}\n")).collect()
}

/// Returns whether a line reports a skipped test. The report may follow a line that the test harness has begun.
fn is_skip(line: &str) -> bool {
    line.starts_with("skipped: ") || (line.starts_with("test ") && line.contains("skipped: "))
}

/// Returns whether a line reports a skipped test or a random seed.
fn is_notable(line: &str) -> bool {
    is_skip(line) || line.contains(" seed ") || line.contains(" seeds ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(output: &str, failure: Option<&str>) -> JobOutcome {
        let failure = failure.map(str::to_owned);
        JobOutcome {
            name: "job".into(),
            elapsed: Duration::ZERO,
            processor_time: Duration::ZERO,
            output: output.into(),
            failure,
            passes_skipped_tests: true,
        }
    }

    #[test]
    fn a_skipped_test_never_counts_as_passed() {
        let output = "test a ... skipped: fuse: a: no device\ntest result: ok. 3 passed; 0 failed\n";
        let mut report = TestReport::default();
        report.add(outcome(output, None));
        assert_eq!((report.passed, report.skipped), (0, 3));
        report.add(JobOutcome { passes_skipped_tests: false, ..outcome(output, None) });
        assert_eq!((report.passed, report.skipped), (3, 4));
    }

    #[test]
    fn a_crash_is_a_failure_and_a_run_without_tests_no_success() {
        let mut report = TestReport::default();
        assert!(!report.is_success());
        report.add(outcome("test result: ok. 12 passed; 0 failed; 1 ignored\n", None));
        assert!(report.is_success());
        report.add(outcome("running 3 tests\n", Some("signal: 11")));
        assert!(!report.is_success());
        report.add(outcome("test result: FAILED. 1 passed; 2 failed; 0 ignored\n", Some("exit status: 101")));
        assert_eq!((report.passed, report.failed), (13, 3));
        assert_eq!(report.failed_jobs[0], "job\n    running 3 tests\n");
    }
}
