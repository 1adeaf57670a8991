//! Flags of `runbook`.

use super::lock::AcquireArgs;
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Verbs of `runbook`.
#[derive(Debug, Subcommand)]
pub enum RunbookVerb {
    /// Run the steps of a runbook, or resume its unfinished run.
    Run(RunbookRunArgs),
    /// Show the latest run of each runbook, or the steps of one.
    Status(RunbookStatusArgs),
}

/// Arguments of `runbook run`.
#[derive(Debug, Args)]
pub struct RunbookRunArgs {
    /// The runbook: a TOML file with a table `step` for each step. Commands run in its directory.
    pub file: PathBuf,
    /// Validate the runbook and run the checks of its steps, but change nothing.
    #[arg(long, visible_alias = "check")]
    pub dry_run: bool,
    /// Start a new run from the first step, although the last run is done or unfinished.
    #[arg(long)]
    pub again: bool,
    /// Leave out the step with this number, such as one that you have done by hand. May be repeated.
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    pub skip: Vec<usize>,
    /// The file that records the steps before a failover [default: the runbook's path with .state].
    #[arg(long, value_name = "FILE")]
    pub state_file: Option<PathBuf>,
    /// Options for the lock that the runner holds.
    #[command(flatten)]
    pub acquire: AcquireArgs,
}

/// Arguments of `runbook status`.
#[derive(Debug, Args)]
pub struct RunbookStatusArgs {
    /// The name of a runbook: by default that of its file, without .toml.
    pub name: Option<String>,
    /// Print metrics in Prometheus's text format, for the textfile collector of the node exporter.
    #[arg(long)]
    pub prometheus: bool,
}
