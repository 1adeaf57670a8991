//! Runs one process: tests of one program, or a shell command.

use crate::program::{TestCase, TestProgram};
use std::fmt;
use std::io::{self, Read, Seek};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Seconds after which a hanging process is killed, so that the others still run and the report names it.
const TIMEOUT_SECONDS: &str = "1500";

/// A process to run.
pub enum TestJob<'a> {
    /// Tests that are all ignored for the same reason, or not at all.
    Tests {
        program: &'a TestProgram,
        tests: Vec<&'a TestCase>,
    },
    Shell(&'a str),
}

/// Result of a job.
pub struct JobOutcome {
    pub name: String,
    pub elapsed: Duration,
    /// Standard output and standard error together.
    pub output: String,
    /// The reason, if the job has failed.
    pub failure: Option<String>,
    /// True if the counts in the output take skipped tests for passed, as Rust's test harness does.
    pub passes_skipped_tests: bool,
}

impl TestJob<'_> {
    /// Runs the job, with this seed for the arrangement of its members' threads.
    pub fn run(&self, seed: u64) -> JobOutcome {
        let started = Instant::now();
        let (output, failure) = match self.execute(seed) {
            Ok((status, output)) if status.success() => (output, None),
            Ok((status, output)) if status.code() == Some(124) => {
                (output, Some(format!("stopped after {TIMEOUT_SECONDS} s")))
            }
            Ok((status, output)) => (output, Some(status.to_string())),
            Err(error) => (String::new(), Some(error.to_string())),
        };
        let passes_skipped_tests = matches!(self, Self::Tests { .. });
        JobOutcome {
            name: self.to_string(),
            elapsed: started.elapsed(),
            output,
            failure,
            passes_skipped_tests,
        }
    }

    fn execute(&self, seed: u64) -> io::Result<(ExitStatus, String)> {
        // `timeout` gives the job a process group, and passes signals to all of it. `setpriv` sends it one when this
        // program ends, so that no server survives an interruption.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM", "timeout", "--kill-after=10", TIMEOUT_SECONDS]);
        command.env("TEST_SEED", seed.to_string());
        match self {
            Self::Shell(line) => command.args(["bash", "-c", line]),
            Self::Tests { program, tests } => {
                command.current_dir(&program.package).env("CARGO_MANIFEST_DIR", &program.package);
                command.arg(&program.executable);
                if tests[0].ignored.is_some() {
                    command.arg("--ignored").env(oarlock_skip::COUNTS_SKIPS, "1");
                }
                command.arg("--exact").args(tests.iter().map(|test| &test.name))
            }
        };

        // A pipe would stay open as long as any process that the job has left behind.
        let mut file = tempfile::tempfile()?;
        let status =
            command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?).status()?;
        let mut output = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut output)?;
        Ok((status, String::from_utf8_lossy(&output).into_owned()))
    }
}

impl fmt::Display for TestJob<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shell(line) => f.write_str(line),
            Self::Tests { program, tests } if tests.len() == 1 => {
                write!(f, "{} {}", program.name, tests[0].name)
            }
            Self::Tests { program, tests } => write!(f, "{} ({} tests)", program.name, tests.len()),
        }
    }
}
