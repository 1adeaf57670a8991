//! snapshot check, restore, salvage: read and make snapshot files with the server's code.

use super::snapshot::{UnfinishedSnapshot, exists, progress_bar};
use crate::args::{CommonArgs, RestoreArgs, SalvageArgs};
use crate::error::CommandError;
use crate::moment::Moment;
use crate::output::{self, say};
use crate::stop::StopSignal;
use crate::text::shell_word;
use oarlock_node::recovery::restore::{
    self, RestoreError, RestoreOptions, RestoredState, SalvageError, SalvageOptions, SalvageReport,
    SnapshotSummary,
};
use oarlock_node::storage::stream::StreamError;
use oarlock_state::LineageChoice;
use oarlock_types::site::Timeline;
use oarlock_types::{ClusterId, Revision};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Checks a file, and prints what is in it.
pub fn check(common: &CommonArgs, file: &Path) -> Result<(), CommandError> {
    if file.is_dir() {
        let dir = file.display();
        return Err(CommandError::Usage(format!(
            "{dir} is a directory; for an archive, run: oarlock archive check {dir}"
        )));
    }
    let summary = read(file, &StopSignal::listen()?, restore::check)?;
    print(common, &summary, file, "OK, the snapshot is intact");
    Ok(())
}

/// Creates a data directory from a snapshot file or an archive.
pub fn restore(common: &CommonArgs, args: RestoreArgs) -> Result<(), CommandError> {
    let RestoreArgs {
        file,
        at,
        revision,
        above,
        data_dir,
        name,
        initial_cluster,
        initial_cluster_token,
        continues,
        ..
    } = args;
    let pause_ms = args.pause.map(|pause| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX));
    let lineage = lineage_choice(args.lineage.as_deref())?;
    let plan = RestoreOptions {
        data_dir,
        name,
        initial_cluster,
        initial_cluster_token,
        above,
        pause_ms,
        lineage,
        continues,
    };
    if let Some(urls) = args.initial_advertise_peer_urls {
        check_peer_urls(&plan, &urls)?;
    }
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
        let (summary, restored) =
            read(&file, &StopSignal::listen()?, |input| restore::restore(input, &plan))?;
        if common.is_json() {
            output::print_json(&with_identity(summary_json(&summary, &plan.data_dir), &restored));
        } else {
            print(common, &summary, &plan.data_dir, "restored the snapshot");
        }
        if restored.is_dated {
            eprintln!("the date of the start will raise that revision");
        }
        restored
    };

    if restored.dropped_keys > 0 {
        eprintln!(
            "keys that have ended with their sessions: {}. Their owners must write them again",
            restored.dropped_keys
        );
    }
    if !restored.is_dated && !continues {
        warn_of_other_restores(&plan, Timeline::of(Revision(restored.revision)));
    }
    restored.notes.iter().for_each(|note| eprintln!("{note}"));
    print_next_steps(&plan, at.as_ref(), restored.cluster_id);
    Ok(())
}

/// Makes a backup from a stopped member's directory, and prints what the backup lacks.
pub fn salvage(common: &CommonArgs, args: &SalvageArgs) -> Result<(), CommandError> {
    if args.to.symlink_metadata().is_ok() {
        return Err(exists(&args.to));
    }
    let stop = StopSignal::listen()?;
    let options = SalvageOptions {
        data_dir: &args.dir,
        before_index: args.before_index,
        include_uncommitted: args.include_uncommitted,
        is_stopped: &|| stop.is_requested(),
    };

    let mut unfinished = UnfinishedSnapshot::beside(&args.to)?;
    let report = restore::salvage(options, &mut unfinished.0).map_err(|error| match error {
        SalvageError::Unusable(why) => CommandError::Usage(format!("{}: {why}", args.dir.display())),
        other => CommandError::Local(other.to_string()),
    })?;
    unfinished.finish(&args.to)?;

    print_salvaged(common, &report, &args.to);
    if report.uncommitted > 0 {
        eprintln!("warning: included entries that may never have been committed: {}", report.uncommitted);
    }
    eprintln!(
        "Next, run `oarlock snapshot restore` with this file for every member. Give it --pause, because dropped \
         commands may have granted locks"
    );
    Ok(())
}

fn print_salvaged(common: &CommonArgs, report: &SalvageReport, file: &Path) {
    let SalvageReport { summary, uncommitted, dropped, emptied } = report;
    if common.is_json() {
        let emptied =
            emptied.iter().map(|one| json!({ "session": output::session_id(one.session), "keys": one.keys }));
        return output::print_json(&json!({
            "path": file.display().to_string(), "revision": summary.revision, "index": summary.index,
            "bytes": summary.bytes, "uncommitted": uncommitted, "dropped": dropped, "emptied": Vec::from_iter(emptied),
        }));
    }

    for one in dropped {
        let user = one.user.as_ref().map(|user| format!(" by user {user}")).unwrap_or_default();
        let doubt = if one.committed { "" } else { " (perhaps not committed)" };
        let what = format!("{}{user} {}{doubt}", one.command, json!(one.names));
        say!("dropped from entry {}: {}", one.index, output::escaped_line(what.as_bytes()));
    }
    for one in emptied {
        say!("deleted {} keys of session {}, which the entry ends", one.keys, one.session);
    }
    print(common, summary, file, "salvaged");
}

fn lineage_choice(flag: Option<&str>) -> Result<LineageChoice, CommandError> {
    match flag {
        None => Ok(LineageChoice::Keep),
        Some("new") => Ok(LineageChoice::New),
        Some(text) => text.parse().map(LineageChoice::Given).map_err(|why| {
            CommandError::Usage(format!(
                "--lineage takes `new`, or the lineage from `oarlock status -o json`: {why}"
            ))
        }),
    }
}

/// Checks that etcd's flag for the member's own peer URLs agrees with `--initial-cluster`, which alone counts.
fn check_peer_urls(plan: &RestoreOptions, urls: &str) -> Result<(), CommandError> {
    let members = crate::text::list(&plan.initial_cluster);
    let is_listed = |url: &String| members.contains(&format!("{}={url}", plan.name));
    match crate::text::list(urls).into_iter().find(|url| !is_listed(url)) {
        Some(url) => Err(CommandError::Usage(format!(
            "--initial-advertise-peer-urls has {url}, but --initial-cluster lacks {}={url}",
            plan.name
        ))),
        None => Ok(()),
    }
}

/// Says how to order this restore and others of the same cluster, which the date does not do.
fn warn_of_other_restores(plan: &RestoreOptions, timeline: Timeline) {
    eprintln!("warning: this data begins at the same fencing token in every restore.");
    if timeline == Timeline(0) {
        eprintln!("Restore it only once, and save a new backup as soon as the cluster runs");
        return;
    }
    if plan.above.is_none() {
        eprintln!(
            "If you have restored any backup of its cluster before, delete the new directory, and restore again with \
             --above and the timeline of that cluster."
        );
    }
    eprintln!("Give the next restore --above {}, or this cluster's timeline by then", timeline.get());
}

fn print_next_steps(plan: &RestoreOptions, at: Option<&Moment>, cluster_id: u64) {
    let own = format!("{}=", plan.name);
    if crate::text::list(&plan.initial_cluster).iter().any(|member| !member.starts_with(&own)) {
        eprintln!(
            "the new cluster has the id {}; the other members must get the same",
            ClusterId(cluster_id)
        );
        if let Some(at) = at {
            eprintln!(
                "restore them with --at {}, because a relative or local time means another moment on each machine",
                at.rfc3339()
            );
        }
    }
    let data_dir = shell_word(&plan.data_dir.to_string_lossy());
    if std::fs::metadata(&plan.data_dir).is_ok_and(|metadata| metadata.uid() == 0) {
        eprintln!(
            "the files belong to root; if the member runs as oarlock, run: chown -R oarlock: {data_dir}"
        );
    }
    eprintln!("start the member with --data-dir {data_dir} and the same flags");
}

/// Reads a file, or standard input for `-`, with the server's code, and shows the progress.
pub(super) fn read<T>(
    file: &Path,
    stop: &StopSignal,
    work: impl FnOnce(&mut dyn Read) -> Result<T, RestoreError>,
) -> Result<T, CommandError> {
    let (input, bar): (Box<dyn Read>, _) = if file.as_os_str() == "-" {
        (Box::new(io::stdin()), indicatif::ProgressBar::hidden())
    } else {
        let size = std::fs::metadata(file).map_err(|error| CommandError::local("read", file, error))?.len();
        let input = File::open(file).map_err(|error| CommandError::local("open", file, error))?;
        (Box::new(input), progress_bar(size))
    };
    let input = Interruptible { input, stop };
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
        | RestoreError::NoImport
        | RestoreError::MustContinue
        | RestoreError::NoTimelines => CommandError::Usage(error.to_string()),
        Snapshot(StreamError::Foreign { .. }) => CommandError::Local(format!(
            "{}: {error}. Convert a snapshot of etcd with `oarlock etcd import`; see docs/from-etcd.md (installed in /usr/share/doc/oarlock)",
            file.display()
        )),
        Snapshot(_) | State(_) | Contradiction(_) => {
            CommandError::Local(format!("{}: {error}", file.display()))
        }
        Storage(_) => CommandError::Local(error.to_string()),
    }
}

/// A file that cannot be read any more after an interrupt, so that its reader cleans up. After a second
/// interrupt the process ends at once.
struct Interruptible<'a, R> {
    input: R,
    stop: &'a StopSignal,
}

impl<R: Read> Read for Interruptible<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.stop.is_requested() {
            return Err(io::Error::other("interrupted"));
        }
        self.input.read(buffer)
    }
}

/// Adds the id and the lineage of the new cluster to the result of a restore, as `oarlock status` writes them.
pub(super) fn with_identity(mut result: Value, restored: &RestoredState) -> Value {
    result["cluster_id"] = json!(format!("{:x}", restored.cluster_id));
    result["lineage"] = json!(restored.lineage.map(|lineage| lineage.to_string()));
    result
}

fn summary_json(SnapshotSummary { revision, index, bytes }: &SnapshotSummary, place: &Path) -> Value {
    json!({ "path": place.display().to_string(), "revision": revision, "index": index, "bytes": bytes })
}

fn print(common: &CommonArgs, summary: &SnapshotSummary, place: &Path, outcome: &str) {
    let SnapshotSummary { revision, index, bytes } = summary;
    if common.is_json() {
        output::print_json(&summary_json(summary, place));
    } else {
        say!(
            "{}: {outcome}; revision {revision}, index {index}, {}",
            place.display(),
            output::human_bytes(*bytes)
        );
    }
}
