//! Flags of `restore`, which puts the keys below a prefix back to an earlier state.

use crate::commands::bulk_write::OwnRecords;
use crate::moment::Moment;
use clap::{ArgGroup, Args};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `restore`.
#[derive(Debug, Args)]
#[command(override_usage = "oarlock restore [OPTIONS] <PREFIX> <--at|--revision|--undo|--backup>")]
#[command(group(ArgGroup::new("past").required(true).args(["at", "revision", "undo", "backup"])))]
#[command(group(ArgGroup::new("files").args(["archive", "backup"])))]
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
    /// Undo only the changes of this revision, or of those from FIRST to LAST. Keys that have changed since stay.
    #[arg(long, value_name = "FIRST[-LAST]", value_parser = revisions, conflicts_with = "archive")]
    pub undo: Option<RangeInclusive<u64>>,
    /// Go back to the keys in this file of `oarlock snapshot save`.
    #[arg(long, value_name = "FILE")]
    pub backup: Option<PathBuf>,
    /// Read the earlier keys from this archive instead of the cluster's history.
    #[arg(long, value_name = "DIR")]
    pub archive: Option<PathBuf>,
    /// Accept the archive or backup of another cluster, such as the one that this cluster was restored from.
    #[arg(long, requires = "files")]
    pub other_cluster: bool,
    /// Leave out the keys that begin with this prefix. Repeat the flag for several.
    #[arg(long, value_name = "PREFIX")]
    pub exclude: Vec<String>,
    /// Also restore queues and the keys below /oarlock/, /atomic/ and /shims/. Finished work may then run again.
    ///
    /// Without this flag they are restored only if PREFIX names them.
    #[arg(long)]
    pub all_keys: bool,
    /// Only bring back deleted keys; change no key that exists.
    #[arg(long)]
    pub only_deleted: bool,
    /// Do not delete keys that were created since.
    #[arg(long)]
    pub keep_new: bool,
    /// Also restore keys that had a time to live or a session, and give them this time to live.
    #[arg(long, value_name = "TIME", value_parser = super::archive::positive_time)]
    pub ttl: Option<Duration>,
    /// Show what would change, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

impl PrefixRestoreArgs {
    /// Returns those of Oarlock's own records that are restored.
    pub fn own_records(&self) -> OwnRecords {
        if self.all_keys { OwnRecords::All } else { OwnRecords::Named }
    }
}

/// Parses a revision, or a range such as `31-35`. Revision 1 is the empty state, and has no changes.
fn revisions(word: &str) -> Result<RangeInclusive<u64>, String> {
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    match (first.parse(), last.parse()) {
        (Ok(first @ 2..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("write a revision above 1, such as 31, or a range, such as 31-35".to_owned()),
    }
}
