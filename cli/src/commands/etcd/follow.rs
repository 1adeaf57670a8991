//! etcd follow: imports a running etcd, and passes on its changes until Oarlock has taken its place.

use super::advice::with_advice;
use super::connection::{ApiCallError, ApiCluster, CallResult};
use super::follower::{MovePair, replay_error};
use super::import::{ImportTarget, convert};
use super::queries::revision_of;
use super::spool::ChangeSpool;
use super::watch::ChangeFeed;
use crate::args::CommonArgs;
use crate::commands::scratch_directory::ScratchDirectory;
use crate::commands::scratch_state::ScratchState;
use crate::commands::snapshot::{check_new_file, directory, progress_bar};
use crate::error::CommandError;
use crate::stop::StopSignal;
use bytes::Bytes;
use futures::{StreamExt, stream};
use oarlock_proto::etcd::etcdserverpb::SnapshotResponse;
use oarlock_proto::methods::decode;
use oarlock_proto::unstable::migration::ProgressResponse;
use oarlock_proto::unstable::migration::progress_response::Phase;
use oarlock_state::etcd_move;
use oarlock_types::Revision;
use oarlock_types::etcd_move::{EtcdMove, EtcdMoveOp, EtcdMovePhase};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Pause before the next look at something that is expected to change.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Shortest pause between two updates of leases and compaction.
const UPKEEP_EVERY: Duration = Duration::from_secs(1);
/// An update of very many leases is followed by a pause this many times as long, to spare etcd.
const UPKEEP_PAUSE_FACTOR: u32 = 5;
/// Time between two warnings about a lasting failure, and between two reports of the lag.
const REPORT_EVERY: Duration = Duration::from_secs(15);
/// The remedy for a file that is not of this move.
const USE_ANOTHER_FILE: &str = "Do not restore this file, or both clusters may take writes. Delete it, and run `oarlock etcd follow` again";

/// The task that watches etcd into the spool. It ends only with an error.
type SpoolingTask = JoinHandle<Result<(), CommandError>>;

/// Follows etcd. `file` is created, unless an earlier run has done that.
pub(super) async fn run(common: &CommonArgs, etcd: ApiCluster, file: &Path) -> Result<(), CommandError> {
    let pair = MovePair { etcd, oarlock: ApiCluster::oarlock(common)? };
    let spool =
        ChangeSpool::create(directory(file)).map_err(|error| CommandError::local("write", file, error))?;
    let spool = Arc::new(spool);
    let (stop, _reloads) = StopSignal::listen_as_daemon()?;

    let following = async {
        let (progress, spooling) = if file.exists() {
            let of_file = move_of_file(file, &stop)?;
            // Once Oarlock has opened, there is no etcd to ask.
            if !pair.oarlock.progress().await.is_ok_and(|found| found.phase() == Phase::Opened) {
                check_same_etcd(&pair.etcd, file, of_file).await?;
            }

            eprintln!("{} exists, so this resumes the move", file.display());
            let progress =
                wait_for_oarlock(&pair.oarlock, file, |found| found.phase() != Phase::NoMove).await;
            if progress.phase() == Phase::Opened {
                return pair.check_still_replaces().await;
            }
            pair.check_source(&progress).await?;
            (progress, spawn_spooling(&pair.etcd, Revision(progress.revision), &spool))
        } else {
            begin(common, &pair, file, &spool, &stop).await?
        };
        pass_on(&pair, &progress, &spool, spooling).await
    };
    stop.run_unless_stopped("following etcd; the same command resumes", following).await?;
    eprintln!("Oarlock has taken etcd's place");
    Ok(())
}

/// Waits until the file exists, and checks that `follow` has written it for this etcd.
pub(super) async fn wait_for_file(etcd: &ApiCluster, file: &Path) -> Result<(), CommandError> {
    if !file.exists() {
        eprintln!("waiting until `oarlock etcd follow` has written {}", file.display());
    }
    while !file.exists() {
        sleep(LOOK_EVERY).await;
    }
    check_same_etcd(etcd, file, move_of_file(file, &StopSignal::listen()?)?).await
}

/// Reads the move with which a file of `follow` begins. Fails for any other file.
fn move_of_file(file: &Path, stop: &StopSignal) -> Result<EtcdMove, CommandError> {
    let unpacked = ScratchState::unpack(file, directory(file), stop);
    let (state, _) = unpacked
        .map_err(|error| if stop.is_requested() { error } else { with_advice(error, USE_ANOTHER_FILE) })?;
    match etcd_move::progress(&state.store) {
        Some(of_file) if etcd_move::is_unused_import(&state.store) => Ok(of_file),
        // A backup of a cluster that has followed etcd has a move, too.
        Some(_) | None => Err(CommandError::ConditionFailed(format!(
            "{} exists, but `follow` has not written it. {USE_ANOTHER_FILE}",
            file.display()
        ))),
    }
}

async fn check_same_etcd(etcd: &ApiCluster, file: &Path, of_file: EtcdMove) -> Result<(), CommandError> {
    let found = etcd.header().await?.cluster_id;
    if found == of_file.etcd_cluster_id {
        return Ok(());
    }
    Err(CommandError::ConditionFailed(format!(
        "{} is of the cluster {:x}, and --etcd-endpoints names the cluster {found:x}. {USE_ANOTHER_FILE}",
        file.display(),
        of_file.etcd_cluster_id
    )))
}

/// Imports etcd, and waits until Oarlock runs with the result.
async fn begin(
    common: &CommonArgs,
    pair: &MovePair,
    file: &Path,
    spool: &Arc<ChangeSpool>,
    stop: &StopSignal,
) -> Result<(ProgressResponse, SpoolingTask), CommandError> {
    check_new_file(file)?;
    if pair.etcd.auth_status().await?.is_none() {
        eprintln!(
            "warning: this version of etcd does not show that a password has changed. Change none until the switch"
        );
    }

    // Checksum and watch come before the snapshot, so that no change falls between them.
    let users_checksum = pair.etcd.users_checksum().await?;
    let header = pair.etcd.header().await?;
    let spooling = spawn_spooling(&pair.etcd, revision_of(header.revision), spool);

    let scratch = ScratchDirectory::create(directory(file))?;
    let saved = [scratch.path().join("etcd.db")];
    save_snapshot(&pair.etcd, &saved[0]).await?;
    let database = super::open(&saved, scratch.path())?;
    // The open file stays readable, and not even a kill leaves it behind.
    drop(scratch);

    let revision = database.contents().revision;
    if revision < revision_of(header.revision) {
        return Err(CommandError::Local(
            "the snapshot is of a member that lags; run the command again".into(),
        ));
    }
    let etcd_cluster_id = header.cluster_id;
    let following = EtcdMove { etcd_cluster_id, users_checksum, attempt: 0, phase: EtcdMovePhase::Following };
    convert(common, &database, ImportTarget::File(file), Some(following), stop)?;
    drop(database);

    // The cluster of an earlier try may still run at these addresses.
    let has_this_import = |found: &ProgressResponse| {
        found.phase() != Phase::Opened
            && found.etcd_cluster_id == etcd_cluster_id
            && found.users_checksum == users_checksum
            && found.revision >= revision.get()
    };
    Ok((wait_for_oarlock(&pair.oarlock, file, has_this_import).await, spooling))
}

async fn save_snapshot(etcd: &ApiCluster, path: &Path) -> Result<(), CommandError> {
    eprintln!("saving a snapshot of etcd");
    let unwritable = |error| CommandError::local("write", path, error);
    let mut file = std::fs::File::create_new(path).map_err(unwritable)?;
    let request = stream::iter([Bytes::new()]).boxed();
    let mut chunks = etcd.open_stream("/etcdserverpb.Maintenance/Snapshot", request, false).await?;

    let bar = progress_bar(0);
    while let Some(message) = chunks.next().await {
        let chunk: SnapshotResponse = message.and_then(decode).map_err(|status| etcd.failure(&status))?;
        file.write_all(&chunk.blob).map_err(unwritable)?;
        bar.inc(chunk.blob.len() as u64);
        bar.set_length(bar.position() + chunk.remaining_bytes);
    }
    bar.finish_and_clear();
    Ok(())
}

/// Waits through all errors, because another cluster with other users may run at these addresses until the restore.
async fn wait_for_oarlock(
    oarlock: &ApiCluster,
    file: &Path,
    is_expected: impl Fn(&ProgressResponse) -> bool,
) -> ProgressResponse {
    eprintln!(
        "waiting for Oarlock at {}, whose members must run with `oarlock snapshot restore {} --continue`",
        oarlock.urls.join(","),
        file.display()
    );
    let mut reported = Instant::now();
    loop {
        let reason = match oarlock.progress().await {
            Ok(progress) if is_expected(&progress) => return progress,
            Ok(_) => "the cluster there has other data".to_owned(),
            Err(failure) => CommandError::from(failure).to_string(),
        };
        if reported.elapsed() >= REPORT_EVERY {
            eprintln!("still waiting: {reason}");
            reported = Instant::now();
        }
        sleep(UPKEEP_EVERY).await;
    }
}

fn spawn_spooling(etcd: &ApiCluster, after: Revision, spool: &Arc<ChangeSpool>) -> SpoolingTask {
    let mut feed = ChangeFeed::after(etcd, after);
    let spool = spool.clone();
    tokio::spawn(async move {
        let mut retries = EndlessRetries::default();
        loop {
            match feed.next().await {
                Ok(changes) => spool.add(changes).map_err(spool_error)?,
                Err(failure) => retries.pause_after(failure).await.map_err(replay_error)?,
            }
        }
    })
}

fn spool_error(error: std::io::Error) -> CommandError {
    CommandError::Local(format!("cannot keep etcd's changes in a temporary file: {error}"))
}

/// Keeps Oarlock up to date until it opens.
async fn pass_on(
    pair: &MovePair,
    progress: &ProgressResponse,
    spool: &ChangeSpool,
    spooling: SpoolingTask,
) -> Result<(), CommandError> {
    eprintln!("following etcd from revision {}", progress.revision);
    let has_opened = async || pair.oarlock.progress().await.is_ok_and(|now| now.phase() == Phase::Opened);
    let opening = async {
        while !has_opened().await {
            sleep(LOOK_EVERY).await;
        }
    };
    let failed = tokio::select! {
        () = opening => return Ok(()),
        failed = spooling => failed.expect("the task neither panics nor is aborted"),
        failed = replay_spool(pair, spool, Revision(progress.revision)) => failed,
        failed = keep_up(pair, progress) => failed,
        failed = report_lag(pair) => failed,
    };

    // An open cluster rejects all further steps.
    if has_opened().await { Ok(()) } else { failed }
}

async fn replay_spool(
    pair: &MovePair,
    spool: &ChangeSpool,
    mut applied: Revision,
) -> Result<(), CommandError> {
    let mut retries = EndlessRetries::default();
    loop {
        let changes = spool.take().await.map_err(spool_error)?;
        while let Err(failure) = pair.replay(&changes, &mut applied).await {
            retries.pause_after(failure).await.map_err(replay_error)?;
        }
    }
}

/// Follows the changes without events: leases, compactions and users.
async fn keep_up(pair: &MovePair, progress: &ProgressResponse) -> Result<(), CommandError> {
    let mut retries = EndlessRetries::default();
    let mut compacted = Revision(1);
    loop {
        let began = Instant::now();
        let round = async {
            pair.update_leases().await?;
            let oldest = pair.etcd.oldest_revision(compacted).await?;
            if oldest > compacted {
                compacted = pair.step(&EtcdMoveOp::Compact(oldest)).await?.min(oldest);
            }
            pair.etcd.users_checksum().await
        };
        match round.await {
            Ok(checksum) => {
                pair.unseal_if_users_differ(progress, checksum).await?;
                sleep((began.elapsed() * UPKEEP_PAUSE_FACTOR).clamp(UPKEEP_EVERY, REPORT_EVERY)).await;
            }
            Err(failure) => retries.pause_after(failure).await?,
        }
    }
}

/// Says when Oarlock has caught up, and while it is behind by more than a second.
async fn report_lag(pair: &MovePair) -> Result<(), CommandError> {
    let mut is_caught_up = false;
    let mut reported = Instant::now();
    loop {
        let target = pair.etcd.revision().await;
        sleep(UPKEEP_EVERY).await;
        let (Ok(target), Ok(own)) = (target, pair.oarlock.revision().await) else {
            // The other loops report the outage, and this one its end.
            is_caught_up = false;
            continue;
        };

        if own >= target {
            if !is_caught_up {
                eprintln!(
                    "caught up at revision {own}. Let this run; next are `oarlock etcd verify` and `switch`"
                );
            }
            is_caught_up = true;
            reported = Instant::now();
        } else if reported.elapsed() >= REPORT_EVERY {
            eprintln!("Oarlock is {} revisions behind", target.get() - own.get());
            is_caught_up = false;
            reported = Instant::now();
        }
    }
}

/// Retries through an outage of any length, with a warning now and then.
#[derive(Default)]
struct EndlessRetries {
    warned: Option<Instant>,
}

impl EndlessRetries {
    /// Waits before the next attempt, or returns a failure that no attempt would cure.
    async fn pause_after(&mut self, failure: ApiCallError) -> CallResult<()> {
        if !failure.is_passing() {
            return Err(failure);
        }
        if self.warned.is_none_or(|warned| warned.elapsed() >= REPORT_EVERY) {
            eprintln!("warning: {failure}; trying again");
            self.warned = Some(Instant::now());
        }
        sleep(LOOK_EVERY).await;
        Ok(())
    }
}
