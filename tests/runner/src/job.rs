//! Runs one process: tests of one program, or a shell command.

use crate::program::{TestCase, TestProgram};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use std::fmt;
use std::io::{self, Read, Seek};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Seconds after which a hanging process is killed, so that the others still run and the report names it. The
/// longest job, the commands of the manual, takes 1,500 s on a slow machine.
const TIMEOUT_SECONDS: &str = "2400";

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
    /// Processor time of the job, with the servers that it has started and waited for.
    pub processor_time: Duration,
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
        let (output, processor_time, failure) = match self.execute(seed) {
            Ok((status, output, processor_time)) => (output, processor_time, failure_of(status)),
            Err(error) => (String::new(), Duration::ZERO, Some(error.to_string())),
        };
        let passes_skipped_tests = matches!(self, Self::Tests { .. });
        JobOutcome {
            name: self.to_string(),
            elapsed: started.elapsed(),
            processor_time,
            output,
            failure,
            passes_skipped_tests,
        }
    }

    /// Returns the exit status, the output and the processor time.
    fn execute(&self, seed: u64) -> io::Result<(ExitStatus, String, Duration)> {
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
        let mut child =
            command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?).spawn()?;
        let pid = Pid::from_raw(child.id().cast_signed());
        let processor_time = processor_time_at_exit(pid).unwrap_or_default();

        // A test that was killed has not stopped its servers. Until it is reaped, no other group can get its id.
        let _ = killpg(pid, Signal::SIGKILL);
        let status = child.wait()?;

        let mut output = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut output)?;
        Ok((status, String::from_utf8_lossy(&output).into_owned(), processor_time))
    }
}

fn failure_of(status: ExitStatus) -> Option<String> {
    match status.code() {
        Some(0) => None,
        Some(124) => Some(format!("stopped after {TIMEOUT_SECONDS} s")),
        _ => Some(status.to_string()),
    }
}

/// Waits until a child has exited, without reaping it. Returns the processor time of the descendants that it has reaped.
fn processor_time_at_exit(pid: Pid) -> Option<Duration> {
    waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT).ok()?;

    // `cutime` and `cstime` of proc_pid_stat(5), in hundredths of a second.
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = stat.rsplit_once(") ")?.1.split(' ').skip(13).take(2);
    let hundredths: u64 = fields.filter_map(|field| field.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(10 * hundredths))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_job_leaves_no_process() {
        let outcome = TestJob::Shell("sleep 3600 & echo $!; kill -9 $$").run(0);
        assert!(outcome.failure.is_some());

        // The command line of a process that has ended is empty until it is reaped.
        let command_line = format!("/proc/{}/cmdline", outcome.output.lines().next().expect("an id"));
        oarlock_wait::eventually_blocking("the process ends", || {
            std::fs::read(&command_line).unwrap_or_default().is_empty()
        });
    }
}
