//! Flags of `once`.

use super::limits::CommandLimits;
use super::lock::AcquireArgs;
use clap::{Args, ValueEnum};
use std::time::Duration;

/// Arguments of `once`.
#[derive(Debug, Args)]
#[command(
    override_usage = "oarlock once [OPTIONS] <NAME> -- <COMMAND>...\n       oarlock once --list [PREFIX]"
)]
pub struct OnceArgs {
    /// Name of this run, the same on all hosts, such as report/2026-12-22.
    ///
    /// Its record is the key /oarlock/once/NAME. Delete that key to let the job run again.
    #[arg(required_unless_present = "list")]
    pub name: Option<String>,
    /// List the recorded runs, failed ones first. With a name, list only those that begin with it.
    #[arg(long, conflicts_with_all = ["command", "attempts", "overlap", "retry_after", "expect_every"])]
    pub list: bool,
    /// Behavior while another run of the same job is running.
    ///
    /// Runs belong to the same job if their names are equal up to the last slash, as sync/12:00 and sync/12:01 are. A
    /// run with `allow` neither waits nor keeps others waiting.
    #[arg(long, value_enum, default_value = "allow")]
    pub overlap: OverlapPolicy,
    /// After a failed attempt, the next host waits this long before it starts the command again.
    ///
    /// Each start of `oarlock once` makes at most one attempt. After a crash, the time counts from the attempt's start.
    #[arg(long, value_name = "TIME", value_parser = crate::text::time)]
    pub retry_after: Option<Duration>,
    /// Print only failures and warnings, so that cron sends no mail when all is well.
    #[arg(long, short)]
    pub quiet: bool,
    /// Start the command at most this often, on all hosts together [default: no limit].
    ///
    /// After a failure or a crash, the next host starts the command again. With 1, it is never repeated.
    /// When no attempt is left, the exit code is 4.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub attempts: Option<u32>,
    /// Doctor and the alerts report the job if it has not succeeded for this long, such as 26h for a daily one.
    ///
    /// The job is the name up to its last slash. To retire it, delete the key /oarlock/jobs/JOB.
    #[arg(long, value_name = "TIME", value_parser = super::limits::time_above_zero)]
    pub expect_every: Option<Duration>,
    /// Retention time of the run's record: a time, or `forever`. After that, the job can run again.
    #[arg(long, default_value = "90days", value_parser = retention)]
    pub keep: Duration,
    /// Options for the lock that is held while the command runs.
    #[command(flatten)]
    pub acquire: AcquireArgs,
    /// Time limits of the command.
    #[command(flatten)]
    pub limits: CommandLimits,
    /// The command. The job is done when it ends with exit code 0.
    ///
    /// The command gets the number of the attempt in OARLOCK_ATTEMPT, the fencing token in OARLOCK_TOKEN, and
    /// a value for --guard in OARLOCK_GUARD.
    #[arg(last = true)]
    pub command: Vec<String>,
}

/// Behavior of a run while another run of its job is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OverlapPolicy {
    /// Run at the same time.
    Allow,
    /// Wait until the other run has ended.
    Wait,
    /// Run nothing, print a warning, and exit with 0.
    Skip,
}

fn retention(word: &str) -> Result<Duration, String> {
    if word == "forever" {
        return Ok(Duration::MAX);
    }
    if word.parse::<u64>().is_ok_and(|seconds| seconds > 0) {
        crate::output::warn_early(&format!(
            "--keep {word} means {word} seconds, after which the job can run again. For days, write {word}d"
        ));
    }
    let time = crate::text::time(word).ok().filter(|time| !time.is_zero());
    time.ok_or_else(|| "write a time above 0, such as 12h or 7days, or `forever`".into())
}
