//! Runs one process: tests of one program, or a shell command.

use crate::program::TestProgram;
use std::fmt;
use std::io::{self, Read, Seek};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Seconds after which a hanging process is killed, so that the others still run and the report names it.
const TIMEOUT_SECONDS: &str = "1500";

/// A process to run.
pub enum TestJob<'a> {
    Tests { program: &'a TestProgram, tests: Vec<&'a str> },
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
}

impl TestJob<'_> {
    pub fn run(&self) -> JobOutcome {
        let started = Instant::now();
        let (output, failure) = match self.execute() {
            Ok((status, output)) if status.success() => (output, None),
            Ok((status, output)) if status.code() == Some(124) => {
                (output, Some(format!("stopped after {TIMEOUT_SECONDS} s")))
            }
            Ok((status, output)) => (output, Some(status.to_string())),
            Err(error) => (String::new(), Some(error.to_string())),
        };
        JobOutcome { name: self.to_string(), elapsed: started.elapsed(), output, failure }
    }

    fn execute(&self) -> io::Result<(ExitStatus, String)> {
        // `timeout` gives the job a process group, and passes signals to all of it. `setpriv` sends it one when this
        // program ends, so that no server survives an interruption.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM", "timeout", "--kill-after=10", TIMEOUT_SECONDS]);
        match self {
            Self::Shell(line) => command.args(["bash", "-c", line]),
            Self::Tests { program, tests } => {
                command.current_dir(&program.package).env("CARGO_MANIFEST_DIR", &program.package);
                command.arg(&program.executable).arg("--exact").args(tests)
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
            Self::Tests { program, tests } if tests.len() == 1 => write!(f, "{} {}", program.name, tests[0]),
            Self::Tests { program, tests } => write!(f, "{} ({} tests)", program.name, tests.len()),
        }
    }
}
