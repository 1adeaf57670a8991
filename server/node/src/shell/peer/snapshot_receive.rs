//! Receives a snapshot: stages and verifies its files, and then informs consensus.

use super::frame::{FrameError, FrameReader, put_message};
use super::handshake::send;
use super::snapshot_send::CHUNK_TIMEOUT;
use super::transport::TransportContext;
use crate::storage::records::StateMeta;
use crate::storage::snapshot::{
    Manifest, Position, SnapshotFile, SnapshotReceiver, SnapshotStore, TransferError,
};
use oarlock_base::net::{ReadHalf, WriteHalf};
use oarlock_base::tasks::Tasks;
use oarlock_proto::unstable::peer::snapshot_frame::{Body, Chunk, Progress};
use oarlock_proto::unstable::peer::{SnapshotFrame, SnapshotManifest};
use oarlock_types::MemberId;
use slog::{Logger, info, warn};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Receives one snapshot on this connection. If the connection fails, the received part is kept, and the next
/// connection resumes the transfer.
pub(super) async fn run(
    shared: &TransportContext,
    from: MemberId,
    reader: &mut FrameReader<ReadHalf<'_>>,
    write: &mut WriteHalf<'_>,
    logger: &Logger,
) -> Result<(), FrameError> {
    // Two transfers at once would write into the same files. The sender tries again.
    let Ok(_alone) = shared.receiving.try_lock() else {
        return refuse(write, "another snapshot is being received".into()).await;
    };
    if !shared.inbox.accepts_snapshots() {
        return refuse(write, "another snapshot is being installed".into()).await;
    }
    let Some(Body::Manifest(manifest)) = next_frame(reader).await? else {
        return refuse(write, "a snapshot begins with its manifest".into()).await;
    };
    let message = manifest.raft_message.clone();
    let (index, term) = (manifest.index, manifest.term);
    info!(logger, "receiving a snapshot"; "index" => index, "files" => manifest.files.len());
    let exchange = shared.traffic.with(from);
    let inflow = SnapshotDownload {
        snapshots: &shared.snapshots,
        tasks: &shared.tasks,
        received: &exchange.received_bytes,
    };
    match inflow.run(manifest, reader, write).await? {
        Ok(_) => {
            info!(logger, "snapshot received and verified"; "index" => index);
            exchange.snapshots_received.fetch_add(1, Relaxed);
            shared.inbox.snapshot_staged(index, term, message);
            let complete = Progress { complete: true, ..Progress::default() };
            send_progress(write, complete).await
        }
        // With a full disk, the received part stays, and the sender tries again.
        Err(TransferError::Storage(error)) if !error.is_full() => shared.inbox.storage_failed(&error),
        Err(error) => {
            warn!(logger, "snapshot not received"; "index" => index, "sender" => %from, "error" => %error);
            refuse(write, error.to_string()).await
        }
    }
}

/// Transfer of one snapshot on one connection into the staging directory.
pub(super) struct SnapshotDownload<'a> {
    pub(super) snapshots: &'a Arc<SnapshotStore>,
    pub(super) tasks: &'a Tasks,
    /// Counts the received bytes.
    pub(super) received: &'a AtomicU64,
}

impl SnapshotDownload<'_> {
    /// Receives and stages the files in the manifest. The outer result reports errors of the connection, the inner
    /// one errors of the snapshot.
    pub(super) async fn run(
        &self,
        manifest: SnapshotManifest,
        reader: &mut FrameReader<ReadHalf<'_>>,
        write: &mut WriteHalf<'_>,
    ) -> Result<Result<Manifest, TransferError>, FrameError> {
        let snapshots = self.snapshots.clone();
        let manifest = manifest_of(manifest);
        let begun = self.tasks.blocking(move || snapshots.begin(manifest)).await;
        let mut receiver = match begun {
            Ok(receiver) => receiver,
            Err(error) => return Ok(Err(error)),
        };
        if let Some(Position { file, offset }) = receiver.position() {
            send_progress(write, Progress { file, offset, ..Progress::default() }).await?;
        }
        while receiver.position().is_some() {
            let Some(Body::Chunk(chunk)) = next_frame(reader).await? else {
                return Ok(Err(TransferError::Refused("it ended before its last chunk".into())));
            };
            self.received.fetch_add(chunk.data.len() as u64, Relaxed);
            receiver = match self.tasks.blocking(move || store(receiver, &chunk)).await {
                Ok(receiver) => receiver,
                Err(error) => return Ok(Err(error)),
            };
        }
        Ok(self.tasks.blocking(move || receiver.finish()).await)
    }
}

fn store(mut receiver: SnapshotReceiver, chunk: &Chunk) -> Result<SnapshotReceiver, TransferError> {
    let position = Position { file: chunk.file, offset: chunk.offset };
    receiver.write_chunk(position, &chunk.data, chunk.crc)?;
    Ok(receiver)
}

fn manifest_of(manifest: SnapshotManifest) -> Manifest {
    let files = manifest.files.into_iter();
    Manifest {
        meta: StateMeta {
            index: manifest.index,
            term: manifest.term,
            conf_state: manifest.conf_state.to_vec(),
            cluster_id: manifest.cluster_id,
        },
        files: files.map(|file| SnapshotFile { name: file.name, size: file.size, crc: file.crc }).collect(),
    }
}

pub(super) async fn next_frame(reader: &mut FrameReader<ReadHalf<'_>>) -> Result<Option<Body>, FrameError> {
    // A sender that stops sending must not block the next one.
    let silent = |_| FrameError::Silent(CHUNK_TIMEOUT.as_millis());
    let frame =
        tokio::time::timeout(CHUNK_TIMEOUT, reader.message::<SnapshotFrame>()).await.map_err(silent)??;
    Ok(frame.and_then(|frame| frame.body))
}

pub(super) async fn refuse(write: &mut WriteHalf<'_>, refused: String) -> Result<(), FrameError> {
    send_progress(write, Progress { refused, ..Progress::default() }).await
}

pub(super) async fn send_progress(write: &mut WriteHalf<'_>, progress: Progress) -> Result<(), FrameError> {
    let mut out = Vec::new();
    put_message(&mut out, &SnapshotFrame { body: Some(Body::Progress(progress)) });
    Ok(send(write, &out).await?)
}
