//! Arguments of `archive`.

use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// Verbs of `archive`.
#[derive(Debug, Subcommand)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server's code knows archives"))]
pub enum ArchiveVerb {
    /// Copy every change of the cluster into a directory, until stopped.
    ///
    /// `oarlock snapshot restore DIR --at TIME` restores any moment from it. The archiver needs the role `backup`. It
    /// begins at the first endpoint, so name a follower first, and goes on at another member if that one fails.
    ///
    /// The archiver keeps trying if its disk is full or no member answers, except that it ends with exit code 6 if
    /// its directory does not exist yet. If no member has the next entry any more, it records a gap and saves a new
    /// snapshot. It also saves one if a file that the newest moment needs is missing or damaged.
    ///
    /// The exit code is 1 if another archiver writes to the directory, and 2 if the directory has the archive of
    /// another cluster. A cluster that was restored, or recovered with --force-new-cluster, needs a new directory.
    Run(ArchiveRunArgs),
    /// Show which moments an archive can restore, and its gaps.
    ///
    /// The exit code is 3 if it can restore none, and otherwise 4 if a file is missing or unusable. Does not read the files' contents; `oarlock archive check` does.
    Status {
        /// The archive's directory.
        dir: PathBuf,
    },
    /// Verify that no file of an archive is damaged, missing or from another archive.
    ///
    /// The exit code is 1 if one is. A gap that the archiver has recorded is listed, and is no error.
    Check {
        /// The archive's directory.
        dir: PathBuf,
        /// Also replay all changes in a temporary directory, and compare the result with the cluster's digests.
        ///
        /// Needs room in TMPDIR for the state and for the changes between two snapshots.
        #[arg(long)]
        deep: bool,
    },
}

/// Arguments of `archive run`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server's code knows archives"))]
pub struct ArchiveRunArgs {
    /// The archive's directory; it is created if it does not exist.
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// The minimum time for which moments stay restorable. Files that these moments do not need are deleted.
    /// [default: as at the last start, or 7d]
    #[arg(long, value_name = "TIME", value_parser = keep_time)]
    pub keep: Option<KeepTime>,
    /// Delete expired files at once, even if that shortens the archive by far more than usual, as a lower --keep
    /// does. Without this flag the archiver warns, and waits for up to a day.
    #[arg(long)]
    pub shorten: bool,
    /// Time between two snapshots.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = positive_time)]
    pub snapshot_every: Duration,
    /// Take a snapshot earlier after this much log, or as much as the last snapshot had if that is more. Limits the
    /// time of a restore.
    #[arg(long, value_name = "SIZE", default_value = "512MiB", value_parser = super::quota::size)]
    pub snapshot_after: u64,
    /// Time between two files of changes. The archive is about this much behind the cluster.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = positive_time)]
    pub file_every: Duration,
    /// Serve /metrics at HOST:PORT or :PORT. Off by default.
    #[arg(long, value_name = "ADDRESS", value_parser = super::listen)]
    pub metrics_listen: Option<String>,
}

/// Value of `--keep`.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server's code knows archives"))]
pub struct KeepTime {
    /// The time.
    pub time: Duration,
    /// False for a bare number. It means seconds here, but days or backups in other tools.
    pub has_unit: bool,
}

fn keep_time(word: &str) -> Result<KeepTime, String> {
    Ok(KeepTime { time: positive_time(word)?, has_unit: word.contains(char::is_alphabetic) })
}

/// Parses a duration that is not zero.
pub(super) fn positive_time(word: &str) -> Result<Duration, String> {
    match crate::text::time(word)? {
        Duration::ZERO => Err("the time must be longer than 0".to_owned()),
        time => Ok(time),
    }
}
