//! The archiver's task that takes snapshots.

use super::archiver::{Archiver, FailureLog};
use crate::output::human_bytes;
use futures::TryStreamExt;
use oarlock_client::Client;
use oarlock_client::milliseconds::now_ms;
use oarlock_node::recovery::archive::{SnapshotPolicy, SnapshotProgress};
use oarlock_node::storage::StorageError;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

/// Time between two looks at the writer.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// First and longest pause after a snapshot has failed. Each attempt costs the member a copy of its state.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));
/// Time in which a member must send the next part of a snapshot. The first part waits for a flush of its state.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(120);

/// Takes a snapshot whenever the archive needs one.
pub(super) async fn take_when_due(archiver: Arc<Archiver>) {
    let every_ms = super::whole_ms(archiver.args.snapshot_every);
    let policy = SnapshotPolicy { every_ms, after_bytes: archiver.args.snapshot_after };
    let (mut failures, mut pause) = (FailureLog::default(), RETRY_PAUSES.0);
    let mut sources = archiver.source.subscribe();
    loop {
        sleep(CHECK_INTERVAL).await;
        let source = sources.borrow_and_update().clone();
        let Some(client) =
            source.filter(|_| archiver.with_writer(|writer| writer.wants_snapshot(policy, now_ms())))
        else {
            continue;
        };
        // The member that the log has left may hang in the middle of its snapshot.
        let has_moved =
            |source: &Option<Client>| source.as_ref().is_some_and(|new| new.endpoint() != client.endpoint());
        let taken = tokio::select! {
            taken = take(&archiver, &client) => taken,
            () = async { drop(sources.wait_for(has_moved).await) } => continue,
        };
        match taken {
            Ok(()) => (failures, pause) = (FailureLog::default(), RETRY_PAUSES.0),
            Err(reason) => {
                failures.note("snapshot", format_args!("cannot add a snapshot, and trying again: {reason}"));
                sleep(pause).await;
                pause = (pause * 2).min(RETRY_PAUSES.1);
            }
        }
    }
}

async fn take(archiver: &Archiver, client: &Client) -> Result<(), String> {
    let outdated = || "the member's state is older than the archive".to_owned();
    let unwritable = |error: StorageError| archiver.write_failure(&error);
    let client = client.with_deadline(CHUNK_TIMEOUT);
    let mut chunks = std::pin::pin!(client.snapshot().await.map_err(|error| error.to_string())?);
    let (mut begun, mut bytes) = (None, 0);
    loop {
        let chunk = timeout(CHUNK_TIMEOUT, chunks.try_next()).await.map_err(|_| "the member is silent")?;
        let Some(chunk) = chunk.map_err(|error| error.to_string())? else { break };
        if let Some(info) = chunk.info {
            archiver.snapshot_bytes.store(info.total_bytes, Relaxed);
            if archiver.with_writer(|writer| writer.snapshot_progress(&info)) == SnapshotProgress::Useless {
                return Err(outdated());
            }
            begun = Some((
                archiver.with_writer(|writer| writer.begin_snapshot(&info)).map_err(unwritable)?,
                info,
            ));
        }
        let (file, _) = begun.as_mut().ok_or("the member did not describe it")?;
        if crc32fast::hash(&chunk.data) != chunk.crc {
            return Err("a part was damaged on its way".to_owned());
        }
        block_in_place(|| file.write(&chunk.data)).map_err(unwritable)?;
        bytes += chunk.data.len() as u64;
    }
    let (file, info) = begun.ok_or("the member sent nothing")?;
    block_in_place(|| file.sync()).map_err(unwritable)?;
    while archiver.with_writer(|writer| writer.snapshot_progress(&info)) == SnapshotProgress::Ahead {
        sleep(CHECK_INTERVAL).await;
    }
    let finished = archiver.with_writer(|writer| {
        let is_ready = writer.snapshot_progress(&info) == SnapshotProgress::Ready;
        is_ready.then(|| writer.finish_snapshot(file, &info, now_ms()))
    });
    let name = finished.ok_or_else(outdated)?.map_err(unwritable)?;
    eprintln!("saved {name}: revision {}, {}", info.revision, human_bytes(bytes));
    Ok(())
}
