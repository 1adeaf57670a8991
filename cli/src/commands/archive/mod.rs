//! archive: copies the cluster's log into a directory, and inspects, checks and restores such directories.

mod archiver;
mod follow;
mod freshness;
mod metrics;
mod progress;
mod report;
mod restore;
mod retention;
mod snapshots;
mod upkeep;

pub use report::gap_text;
pub use restore::restore;

use crate::args::{ArchiveVerb, CommonArgs};
use crate::error::{CommandError, ExitResult};
use crate::moment::Moment;
use oarlock_client::milliseconds::now_ms;
use oarlock_node::recovery::archive::{Archive, ArchiveError, ArchivePoint, OutOfReach, RestoreTarget};
use oarlock_types::time::CLOCK_STEP_MS;
use std::path::Path;
use std::process::ExitCode;

/// Runs a verb on archives.
pub async fn run(common: &CommonArgs, verb: ArchiveVerb) -> ExitResult {
    match verb {
        ArchiveVerb::Run(args) => archiver::run(common, args).await?,
        ArchiveVerb::Status { dir } => report::status(common, &dir)?,
        ArchiveVerb::Check { dir, deep } => report::check(common, &dir, deep)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Opens the archive in `dir` for reading.
pub fn open(dir: &Path) -> Result<Archive, CommandError> {
    if dir.is_file() {
        let file = dir.display();
        return Err(CommandError::Usage(format!(
            "{file} is a file, and an archive is a directory. To verify a backup, run: oarlock snapshot check {file}. \
             To get keys from it, run: oarlock restore PREFIX --backup {file}"
        )));
    }
    Archive::open(dir).map_err(|error| explain(error, None))
}

/// Converts an error of an archive. `at` is the moment that the user typed; all times are printed in its zone.
pub fn explain(error: ArchiveError, at: Option<&Moment>) -> CommandError {
    match error {
        ArchiveError::Unrestorable { target, reason, earlier, later } => {
            let target = match target {
                RestoreTarget::Time(time_ms) => moment(time_ms, at).to_string(),
                RestoreTarget::Revision(_) => target.to_string(),
            };
            let nearest = match (earlier.map(|point| shown(point, at)), later.map(|point| shown(point, at))) {
                (Some(earlier), Some(later)) => {
                    format!(". The nearest moments that can be restored are {earlier}, and {later}")
                }
                (Some(one), None) | (None, Some(one)) => {
                    format!(". The nearest moment that can be restored is {one}")
                }
                (None, None) => String::new(),
            };
            let message = format!("{target} cannot be restored: {reason}{nearest}");
            match reason {
                OutOfReach::File(_) => CommandError::Local(message),
                _ => CommandError::NotFound(message),
            }
        }
        ArchiveError::NotAnArchive(_) => CommandError::Usage(error.to_string()),
        ArchiveError::Restore(error) => super::snapshot_files::unusable(Path::new("the archive"), error),
        ArchiveError::Locked(_)
        | ArchiveError::File(_)
        | ArchiveError::Interrupted
        | ArchiveError::Storage(_) => CommandError::Local(error.to_string()),
    }
}

/// A time in the zone of `at`, or else in the local zone.
fn moment(time_ms: u64, at: Option<&Moment>) -> Moment {
    at.map_or_else(|| Moment::from_unix_ms(time_ms), |at| at.with_unix_ms(time_ms))
}

/// A moment of an archive, for a sentence.
fn shown(point: ArchivePoint, at: Option<&Moment>) -> String {
    format!("{} (revision {})", moment(point.time_ms, at).short(), point.revision)
}

/// Converts to milliseconds, or to the largest number if they do not fit.
fn whole_ms(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A duration for a sentence, such as `7days`.
fn duration_text(milliseconds: u64) -> String {
    const DAY_MS: u64 = 86_400_000;
    // The library would write 90 days as months, days and hours.
    match (milliseconds / DAY_MS, milliseconds % DAY_MS) {
        (days @ 2.., 0) => format!("{days}days"),
        _ => humantime::format_duration(std::time::Duration::from_millis(milliseconds)).to_string(),
    }
}

/// Time since a moment, in seconds; `None` if the moment is dated into the future by more than clocks usually differ.
fn age_seconds(point: ArchivePoint) -> Option<f64> {
    let now_ms = now_ms();
    (point.time_ms <= now_ms + CLOCK_STEP_MS).then(|| now_ms.saturating_sub(point.time_ms) as f64 / 1e3)
}
