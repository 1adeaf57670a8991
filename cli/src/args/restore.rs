//! Flags of `restore`, which puts the keys below a prefix back to an earlier state.

use crate::moment::Moment;
use clap::{ArgGroup, Args};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `restore`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("past").required(true).args(["at", "revision"])))]
pub struct PrefixRestoreArgs {
    /// Restore the keys that begin with this prefix.
    pub prefix: String,
    /// The time to go back to, such as 10:41, 'yesterday 23:10', 2026-03-01T10:41Z or '10m ago'.
    ///
    /// A time without a zone is local, and one without a date is today's.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    pub at: Option<Moment>,
    /// The revision to go back to.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub revision: Option<u64>,
    /// Read the earlier keys from this archive instead of the cluster's history.
    #[arg(long, value_name = "DIR")]
    pub archive: Option<PathBuf>,
    /// Accept the archive of another cluster, such as the one that this cluster was restored from.
    #[arg(long, requires = "archive")]
    pub other_cluster: bool,
    /// Only bring back deleted keys; change no key that exists.
    #[arg(long)]
    pub only_deleted: bool,
    /// Do not delete keys that were created since.
    #[arg(long)]
    pub keep_new: bool,
    /// Also restore keys that had a time to live or a session, and give them this time to live.
    #[arg(long, value_name = "TIME", value_parser = crate::text::time)]
    pub ttl: Option<Duration>,
    /// Show what would change, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}
