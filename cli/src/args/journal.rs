//! Flags of `journal`, which compares databases that exchange messages, and repairs them.

use crate::moment::Moment;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// Verbs of `journal`.
#[derive(Debug, Subcommand)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub enum JournalVerb {
    /// Show each database's newest mark, its lag, and the time that it has lost.
    Status(JournalFileArgs),
    /// Find broken, dangling and disagreeing references between databases. Changes nothing.
    ///
    /// Exit code 4 means that there are findings, and 7 that a database or a listener could not be compared.
    Check(JournalCheckArgs),
    /// Repair the references between databases, for example after a failover.
    ///
    /// Exit code 4 means that findings remain, and 7 that a database or a listener could not be compared. It is safe to
    /// interrupt and to repeat this command.
    Reconcile {
        /// Flags of the comparison.
        #[command(flatten)]
        check: JournalCheckArgs,
        /// Timeout for a relay that sends nothing. The repairs then stay in the outbox.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = crate::text::time)]
        wait: Duration,
    },
}

/// Arguments of all verbs of `journal`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct JournalFileArgs {
    /// The agent's configuration file, with the databases and the table [journal].
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Leave out losses that were over before this time, such as '10m ago'.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    pub since: Option<Moment>,
}

/// Arguments of `journal check` and `journal reconcile`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct JournalCheckArgs {
    /// File and time.
    #[command(flatten)]
    pub file: JournalFileArgs,
    /// Compare all kept messages, and not only those since the first database stopped.
    #[arg(long)]
    pub all: bool,
    /// Accept that an outbox without any rows has really lost them all.
    #[arg(long)]
    pub allow_empty: bool,
}
