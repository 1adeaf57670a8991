//! snapshot: saves the state to a file, and checks and restores such files.

use super::snapshot_files;
use crate::args::{CommonArgs, SnapshotVerb};
use crate::error::CommandError;
use crate::moment::Moment;
use crate::output::{self, say};
use crate::stop::StopSignal;
use futures::TryStreamExt;
use indicatif::{ProgressBar, ProgressStyle};
use oarlock_client::milliseconds::now_ms;
use oarlock_client::site::timeline_of;
use oarlock_client::{Client, wire};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::slice;
use std::time::Duration;
use tempfile::NamedTempFile;

/// Time in which a member must show that it is up to date.
const CONFIRM_TIME: Duration = Duration::from_secs(3);

/// A snapshot that was received.
struct ReceivedSnapshot {
    info: wire::SnapshotInfo,
    /// True if a majority has confirmed that the member had all acknowledged writes.
    is_current: bool,
    /// The timeline of a failover that has replaced the history of the snapshot.
    replaced_by: Option<u64>,
}

impl ReceivedSnapshot {
    fn to_json(&self, file: &str, bytes: u64) -> Value {
        let wire::SnapshotInfo { revision, index, .. } = self.info;
        json!({ "file": file, "revision": revision, "index": index, "bytes": bytes, "current": self.is_current,
            "replaced_by_timeline": self.replaced_by })
    }

    fn warn_unless_current(&self) {
        if self.is_current {
            return;
        }
        if let Some(timeline) = self.replaced_by {
            eprintln!(
                "warning: this backup is of an abandoned history: a failover has begun timeline {timeline} at another \
                 site. It lacks all writes since then, and may have some that the failover has dropped. For the present \
                 data, save a backup at the site that leads; see `oarlock site status`"
            );
            return;
        }
        // Members before release 0.3 report no time.
        let stamp_ms = self.info.stamp_ms;
        let end = if stamp_ms == 0 {
            String::new()
        } else {
            let age = Duration::from_secs(now_ms().saturating_sub(stamp_ms) / 1000);
            let time = Moment::from_unix_ms(stamp_ms).rfc3339();
            format!(" Its state is from {time}, {} ago.", humantime::format_duration(age))
        };
        eprintln!(
            "warning: no endpoint has reached a leader, so this backup may lack the latest writes.{end} Other \
             members may have a newer state: compare their revisions in `oarlock status`"
        );
    }
}

/// Runs a verb on snapshots.
pub async fn run(common: &CommonArgs, verb: SnapshotVerb) -> Result<ExitCode, CommandError> {
    match verb {
        SnapshotVerb::Save { file } if file.as_os_str() == "-" => save_to_stdout(common).await?,
        SnapshotVerb::Save { file } => save(common, &file).await?,
        SnapshotVerb::Check { file } => snapshot_files::check(common, &file)?,
        SnapshotVerb::Restore(args) => snapshot_files::restore(common, *args)?,
        SnapshotVerb::Salvage(args) => snapshot_files::salvage(common, &args)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Saves a snapshot, unless interrupted.
async fn save(common: &CommonArgs, file: &Path) -> Result<(), CommandError> {
    // This comes first, because even the check makes a file that an interrupt must not leave behind.
    let stop = StopSignal::listen_without_exit()?;
    check_new_file(file)?;

    // A member may fail in the middle, for example at a damaged table.
    let endpoints = own_endpoints(common).await?;
    let mut untried = endpoints.iter();
    let saved = loop {
        let mut unfinished = UnfinishedSnapshot::beside(file)?;
        let received = tokio::select! {
            received = receive(common, &mut untried, |data| unfinished.write(data)) => received,
            () = stop.requested() => return Err(stopped(file)),
        };
        match received {
            Ok(saved) => break unfinished.finish(file).map(|()| saved)?,
            Err(error) => allow_next_endpoint(error, &untried)?,
        }
    };

    let size = std::fs::metadata(file).map_or(0, |meta| meta.len());
    if common.is_json() {
        output::print_json(&saved.to_json(&file.display().to_string(), size));
    } else {
        say!("saved {}: revision {}, {}", file.display(), saved.info.revision, output::human_bytes(size));
    }
    saved.warn_unless_current();
    Ok(())
}

/// Writes a snapshot to standard output. Unlike with other results, a reader that goes away is an error, because
/// the backup is then incomplete.
async fn save_to_stdout(common: &CommonArgs) -> Result<(), CommandError> {
    let mut out = io::stdout();
    if out.is_terminal() {
        let message = "a snapshot cannot be written to a terminal; redirect the output, or name a file";
        return Err(CommandError::Usage(message.into()));
    }

    let mut size = 0;
    let endpoints = own_endpoints(common).await?;
    let mut untried = endpoints.iter();
    let saved = loop {
        let write = |data: &[u8]| {
            size += data.len() as u64;
            let written = out.write_all(data).and_then(|()| out.flush());
            written.map_err(|error| {
                CommandError::Local(format!("the snapshot is incomplete: cannot write it: {error}"))
            })
        };
        match receive(common, &mut untried, write).await {
            Ok(saved) => break saved,
            Err(error) if size == 0 => allow_next_endpoint(error, &untried)?,
            // The reader has a part of this snapshot already.
            Err(error) => return Err(error),
        }
    };

    // Scripts read the last line.
    saved.warn_unless_current();
    if common.is_json() {
        eprintln!("{}", saved.to_json("-", size));
    } else {
        eprintln!(
            "saved to standard output: revision {}, {}",
            saved.info.revision,
            output::human_bytes(size)
        );
    }
    Ok(())
}

/// Turns an error into a warning if another endpoint may succeed.
fn allow_next_endpoint(error: CommandError, untried: &slice::Iter<'_, String>) -> Result<(), CommandError> {
    let is_members_fault =
        |error: &oarlock_client::Error| error.is_passing() || error.code() == Some(wire::ErrorCode::NoSpace);
    match error {
        CommandError::Client(error) if is_members_fault(&error) && untried.len() > 0 => {
            eprintln!("warning: trying the next endpoint after this error: {error}");
            Ok(())
        }
        other => Err(other),
    }
}

/// Receives the snapshot, and passes each checked chunk to `write`.
async fn receive(
    common: &CommonArgs,
    untried: &mut slice::Iter<'_, String>,
    mut write: impl FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<ReceivedSnapshot, CommandError> {
    let current = current_member(common, untried).await?;
    let is_current = current.is_some();
    // Without a majority, a backup is needed all the more.
    let client = match current {
        Some(client) => client,
        None => common.connect().await?,
    };

    let mut chunks = std::pin::pin!(client.snapshot().await?);
    let bar = progress_bar(0);
    let mut info = None;
    while let Some(chunk) = chunks.try_next().await? {
        if let Some(first) = chunk.info {
            bar.set_length(first.total_bytes);
            info = Some(first);
        }
        if crc32fast::hash(&chunk.data) != chunk.crc {
            let message = "a chunk was damaged on its way; save it again".to_owned();
            return Err(CommandError::Local(message));
        }
        write(&chunk.data)?;
        bar.inc(chunk.data.len() as u64);
    }
    bar.finish_and_clear();

    let info = info.unwrap_or_default();
    let replaced_by = if is_current { None } else { later_timeline(&client, info.revision).await };
    Ok(ReceivedSnapshot { info, is_current, replaced_by })
}

/// Returns the latest timeline that a member knows of, if it is later than that of `revision`.
async fn later_timeline(client: &Client, revision: u64) -> Option<u64> {
    let statuses = client.with_deadline(CONFIRM_TIME).site_statuses().await.ok()?;
    let known =
        statuses.iter().flat_map(|status| [Some(status.timeline), status.successor, status.told_timeline]);
    known.flatten().max().filter(|latest| *latest > timeline_of(revision))
}

/// Returns the endpoints to try. A backup of another cluster must not pass for one of this.
pub(super) async fn own_endpoints(common: &CommonArgs) -> Result<Vec<String>, CommandError> {
    Ok(common.builder()?.connect_lazy(common.endpoints.clone())?.own_endpoints().await?)
}

/// Connects to the next endpoint that has all acknowledged writes. Without a majority none can show that.
async fn current_member(
    common: &CommonArgs,
    untried: &mut slice::Iter<'_, String>,
) -> Result<Option<Client>, CommandError> {
    for endpoint in untried {
        let client = common.builder()?.discover(false).connect_lazy([endpoint])?;
        // A linearizable read waits until the member has applied all that was committed.
        match client.with_deadline(CONFIRM_TIME).members().await {
            Err(error) if error.is_passing() => {}
            // The request for the snapshot tells best why a caller is refused.
            Ok(_) | Err(_) => return Ok(Some(client)),
        }
    }
    Ok(None)
}

/// Checks that a file is new and can be written, before the long work that makes it.
pub(super) fn check_new_file(file: &Path) -> Result<(), CommandError> {
    if file.symlink_metadata().is_ok() {
        return Err(exists(file));
    }
    UnfinishedSnapshot::beside(file).map(drop)
}

pub(super) fn exists(file: &Path) -> CommandError {
    CommandError::Usage(format!("{} exists already; name another file", file.display()))
}

fn stopped(file: &Path) -> CommandError {
    CommandError::Local(format!("interrupted; {} was not made", file.display()))
}

/// The temporary file of a snapshot that is being saved. Only its owner can read it, because it contains
/// everybody's data, password hashes included. It has a unique name beside its final place, and is deleted
/// when dropped, so that an interrupted save never looks like a snapshot.
pub(super) struct UnfinishedSnapshot(pub(super) NamedTempFile);

impl UnfinishedSnapshot {
    pub(super) fn beside(file: &Path) -> Result<Self, CommandError> {
        let directory = directory(file);
        let mut name = file.file_name().unwrap_or_default().to_os_string();
        name.push(".");
        let made = tempfile::Builder::new().prefix(&name).suffix(".partial").tempfile_in(directory);
        made.map(Self).map_err(|error| CommandError::local("write", file, error))
    }

    fn write(&mut self, data: &[u8]) -> Result<(), CommandError> {
        self.0.write_all(data).map_err(|error| CommandError::local("write", self.0.path(), error))
    }

    /// Makes the file durable under its final name, which must still be free.
    pub(super) fn finish(self, file: &Path) -> Result<(), CommandError> {
        let wrong = |error: io::Error| CommandError::local("write", file, error);
        self.0.as_file().sync_all().map_err(wrong)?;
        match self.0.persist_noclobber(file) {
            Ok(_open) => {}
            Err(refused) if refused.error.kind() == ErrorKind::AlreadyExists => return Err(exists(file)),
            // This file system has neither links nor a way to rename without replacing.
            Err(refused) if file.symlink_metadata().is_err() => {
                refused.file.persist(file).map_err(|refused| wrong(refused.error))?;
            }
            Err(refused) => return Err(wrong(refused.error)),
        }
        File::open(directory(file)).and_then(|directory| directory.sync_all()).map_err(wrong)
    }
}

pub(super) fn directory(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Creates a progress bar for `length` bytes.
pub(super) fn progress_bar(length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}")
        .expect("the template is well-formed");
    ProgressBar::new(length).with_style(style)
}
