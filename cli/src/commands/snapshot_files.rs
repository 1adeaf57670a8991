//! snapshot check, restore: read snapshot files with the server's code.

use super::snapshot::progress_bar;
use crate::args::{CommonArgs, RestoreArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use oarlock_node::restore::{self, RestoreError, RestoreOptions, SnapshotSummary};
use serde_json::json;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Checks a file, and prints what is in it.
pub fn check(common: &CommonArgs, file: &Path) -> Result<(), CommandError> {
    if file.is_dir() {
        let dir = file.display();
        return Err(CommandError::Usage(format!(
            "{dir} is a directory; for an archive, run: oarlock archive check {dir}"
        )));
    }
    let summary = read(file, restore::check)?;
    print(common, &summary, file);
    Ok(())
}

/// Creates a data directory from a snapshot file or an archive.
pub fn restore(common: &CommonArgs, args: RestoreArgs) -> Result<(), CommandError> {
    let RestoreArgs { file, at, revision, above, data_dir, name, initial_cluster, initial_cluster_token } =
        args;
    let plan =
        RestoreOptions { data_dir: data_dir.clone(), name, initial_cluster, initial_cluster_token, above };
    let has_target = at.is_some() || revision.is_some();
    if has_target && (file.is_file() || file.as_os_str() == "-") {
        let file = file.display();
        let message =
            format!("--at and --revision need the directory of an archive, and {file} is a single snapshot");
        return Err(CommandError::Usage(message));
    }
    let restored = if has_target || file.is_dir() {
        super::archive::restore(common, &file, at.as_ref(), revision, &plan)?
    } else {
        let (summary, restored) = read(&file, |input| restore::restore(input, &plan))?;
        print(common, &summary, &data_dir);
        restored
    };
    if restored.dropped_keys > 0 {
        eprintln!(
            "keys that have ended with their sessions: {}. Their owners must write them again",
            restored.dropped_keys
        );
    }
    eprintln!("start the member with --data-dir {} and the same flags", data_dir.display());
    Ok(())
}

/// Reads a file, or standard input for `-`, with the server's code, and shows the progress.
fn read<T>(
    file: &Path,
    work: impl FnOnce(&mut dyn Read) -> Result<T, RestoreError>,
) -> Result<T, CommandError> {
    let (input, bar): (Box<dyn Read>, _) = if file.as_os_str() == "-" {
        (Box::new(io::stdin()), indicatif::ProgressBar::hidden())
    } else {
        let size = std::fs::metadata(file).map_err(|error| CommandError::local("read", file, error))?.len();
        let input = File::open(file).map_err(|error| CommandError::local("open", file, error))?;
        (Box::new(input), progress_bar(size))
    };
    let input = Interruptible { input, stop: StopSignal::listen()? };
    let summary = work(&mut bar.wrap_read(input)).map_err(|error| unusable(file, error))?;
    bar.finish_and_clear();
    Ok(summary)
}

/// Converts an error of the restore or check of `file`.
pub(super) fn unusable(file: &Path, error: RestoreError) -> CommandError {
    use RestoreError::{Contradiction, NotAMember, Occupied, Settings, Snapshot, State, Storage};
    match error {
        Settings(_)
        | NotAMember { .. }
        | Occupied(_)
        | RestoreError::TimelineTooHigh(_)
        | RestoreError::NoTimelines => CommandError::Usage(error.to_string()),
        Snapshot(_) | State(_) | Contradiction(_) => {
            CommandError::Local(format!("{}: {error}", file.display()))
        }
        Storage(_) => CommandError::Local(error.to_string()),
    }
}

/// A file that cannot be read any more after an interrupt, so that its reader cleans up. After a second
/// interrupt the process ends at once.
struct Interruptible<R> {
    input: R,
    stop: StopSignal,
}

impl<R: Read> Read for Interruptible<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.stop.is_requested() {
            return Err(io::Error::other("interrupted"));
        }
        self.input.read(buffer)
    }
}

fn print(common: &CommonArgs, summary: &SnapshotSummary, place: &Path) {
    let SnapshotSummary { revision, index, bytes } = summary;
    if common.is_json() {
        let place = place.display().to_string();
        output::print_json(&json!({ "path": place, "revision": revision, "index": index, "bytes": bytes }));
    } else {
        say!(
            "{}: OK, the snapshot is intact; revision {revision}, index {index}, {}",
            place.display(),
            output::human_bytes(*bytes)
        );
    }
}
