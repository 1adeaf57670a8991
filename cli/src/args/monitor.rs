//! Flags of `monitor`.

use clap::Subcommand;

/// Verbs of `monitor`.
#[derive(Debug, Subcommand)]
pub enum MonitorVerb {
    /// Show the summary of each site, its rules, and the runs that they propose.
    ///
    /// Agents with a table `[monitor]` publish the summaries. Without a leader, this shows the last ones.
    Status,
}
