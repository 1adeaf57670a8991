//! Flags that all verbs have which run a command.

use clap::Args;
use std::time::Duration;

/// Time limits of a command that runs under `oarlock`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args)]
pub struct CommandLimits {
    /// Time between SIGTERM and SIGKILL when oarlock stops the command [default: 5s; for a service 10s].
    ///
    /// Processes that the command leaves behind get this time to finish, before their SIGTERM. If the lock, lead or
    /// session is lost, the command is killed earlier.
    #[arg(long, value_name = "TIME", value_parser = crate::text::time)]
    pub grace: Option<Duration>,
    /// Stop the command after this time. Its exit code is then 124 [default: no limit].
    #[arg(long, value_name = "TIME", value_parser = time_above_zero)]
    pub max_time: Option<Duration>,
}

/// Parses a time for which 0 could be mistaken for "no limit".
pub(super) fn time_above_zero(word: &str) -> Result<Duration, String> {
    match crate::text::time(word)? {
        Duration::ZERO => Err("write a time above 0, or leave the flag out".into()),
        time => Ok(time),
    }
}
