//! Sends a snapshot: first the manifest, then chunks from the position that the receiver requests. Always reports the
//! result to consensus.

use super::frame::{FrameError, FrameReader, HANDSHAKE_BYTES_MAX, put_message};
use super::handshake::{self, HandshakeError};
use super::throttle::Throttle;
use super::traffic::PeerTraffic;
use super::transport::TransportContext;
use crate::storage::StorageResult;
use crate::storage::snapshot::{Chunk, Position, SnapshotReader, TransferError};
use bytes::Bytes;
use oarlock_base::config::Url;
use oarlock_base::net::{ReadHalf, WriteHalf};
use oarlock_proto::unstable::peer::snapshot_frame::{Body, Chunk as ChunkFrame, Progress};
use oarlock_proto::unstable::peer::{SnapshotFrame, SnapshotManifest, handshake::Purpose, snapshot_manifest};
use oarlock_types::MemberId;
use slog::{Logger, info, warn};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::oneshot;

/// Size of the file data in one frame, in bytes. It is small enough that messages are not delayed on the network.
const CHUNK_BYTES: usize = 256 << 10;
/// Number of attempts. Each resumes where the previous one ended.
const ATTEMPTS: u32 = 5;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);
/// Least speed of the receiver's final check.
const CHECKED_BYTES_PER_SECOND: u64 = 4 << 20;
/// Timeout for one chunk.
pub(super) const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// A snapshot was not delivered.
#[derive(Debug, Error)]
enum SendError {
    #[error(transparent)]
    Connection(#[from] HandshakeError),
    #[error("receiver refuses: {0}")]
    Refused(String),
    #[error("receiver is silent for {} s or more", CHUNK_TIMEOUT.as_secs())]
    Silent,
    #[error("the snapshot does not pass its verification: {0}")]
    Unverified(String),
    #[error(transparent)]
    Transfer(#[from] TransferError),
}

impl From<FrameError> for SendError {
    fn from(error: FrameError) -> Self {
        Self::Connection(error.into())
    }
}

impl From<std::io::Error> for SendError {
    fn from(error: std::io::Error) -> Self {
        Self::Connection(error.into())
    }
}

/// Delivery of one snapshot to one peer.
pub(super) struct SnapshotDelivery {
    pub(super) shared: Arc<TransportContext>,
    pub(super) to: MemberId,
    pub(super) urls: Vec<Url>,
    pub(super) index: u64,
    pub(super) message: Bytes,
    pub(super) logger: Logger,
}

impl SnapshotDelivery {
    /// Sends the snapshot, resumes after failures, and reports the result.
    pub(super) async fn run(self) {
        let mut delivered = false;
        for attempt in 1..=ATTEMPTS {
            match self.attempt().await {
                Ok(bytes) => {
                    info!(self.logger, "snapshot delivered"; "index" => self.index, "bytes" => bytes);
                    delivered = true;
                    break;
                }
                Err(SendError::Transfer(TransferError::Storage(error))) => {
                    self.shared.inbox.storage_failed(&error)
                }
                Err(error) => {
                    warn!(self.logger, "snapshot not delivered"; "index" => self.index,
                        "attempt" => attempt, "of" => ATTEMPTS, "error" => %error);
                    if matches!(error, SendError::Transfer(TransferError::Gone(_))) {
                        break;
                    }
                }
            }
            tokio::time::sleep(ATTEMPT_PAUSE).await;
        }
        let outcomes = self.shared.traffic.with(self.to);
        let counter = if delivered { &outcomes.snapshots_sent } else { &outcomes.snapshots_failed };
        counter.fetch_add(1, Relaxed);
        self.shared.inbox.snapshot_sent(self.to, delivered);
    }

    /// Sends as much as possible on one connection. Returns the number of bytes sent from files.
    async fn attempt(&self) -> Result<u64, SendError> {
        let snapshots = self.shared.snapshots.clone();
        let index = self.index;
        let reader = self.shared.tasks.blocking(move || snapshots.reader(index)).await?;
        let reader = Arc::new(reader);
        let mut stream = self.shared.local.dialer.dial(&self.urls).await?;
        let (read, mut write) = stream.split();
        let mut replies = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
        self.shared.local.send_handshake(self.to, Purpose::Snapshot, &mut replies, &mut write).await?;
        let exchange = self.shared.traffic.with(self.to);
        SnapshotUpload { shared: &self.shared, exchange, reader, message: self.message.clone() }
            .run(&mut replies, &mut write)
            .await
    }
}

/// Sends a new snapshot to a member that has requested one on this connection.
pub(super) async fn serve(
    shared: &TransportContext,
    to: MemberId,
    replies: &mut FrameReader<ReadHalf<'_>>,
    write: &mut WriteHalf<'_>,
    logger: &Logger,
) -> Result<(), FrameError> {
    let inbox = shared.inbox.clone();
    let taken = shared.tasks.blocking(move || inbox.create_snapshot()).await;
    let outcome = match taken {
        Ok(reader) => {
            let index = reader.manifest().meta.index;
            info!(logger, "sending a snapshot to a member that asked for one"; "index" => index);
            let (reader, exchange) = (Arc::new(reader), shared.traffic.with(to));
            SnapshotUpload { shared, exchange, reader, message: Bytes::new() }.run(replies, write).await
        }
        Err(error) => Err(error.into()),
    };
    match outcome {
        Ok(_) => Ok(()),
        Err(SendError::Transfer(TransferError::Storage(error))) => shared.inbox.storage_failed(&error),
        Err(error) => {
            warn!(logger, "snapshot that was asked for not delivered"; "error" => %error);
            Ok(())
        }
    }
}

/// Transfer of one snapshot on one connection.
struct SnapshotUpload<'a> {
    shared: &'a TransportContext,
    exchange: Arc<PeerTraffic>,
    reader: Arc<SnapshotReader>,
    /// Raft message for the receiver; empty if the receiver installs the snapshot before its consensus starts.
    message: Bytes,
}

impl SnapshotUpload<'_> {
    /// Sends the manifest, and then chunks from the position that the receiver requests. Returns the number of bytes
    /// sent from files.
    async fn run(
        &self,
        replies: &mut FrameReader<ReadHalf<'_>>,
        write: &mut WriteHalf<'_>,
    ) -> Result<u64, SendError> {
        let manifest = SnapshotFrame { body: Some(Body::Manifest(self.manifest())) };
        send(write, &manifest).await?;
        let mut sent = 0;
        let mut throttle = Throttle::new(self.shared.options.snapshot_bytes_per_second);

        let check = Duration::from_secs(self.reader.manifest().size_bytes() / CHECKED_BYTES_PER_SECOND);
        let mut progress = read_progress(replies, CHUNK_TIMEOUT).await?;
        if !progress.complete {
            let from = Position { file: progress.file, offset: progress.offset };
            sent = self.stream_files(from, write, &mut throttle).await?;
            let verdict = read_progress(replies, CHUNK_TIMEOUT + check).await;
            if matches!(verdict, Err(SendError::Refused(_))) {
                self.reader.report_refusal();
            }
            progress = verdict?;
        }
        if progress.complete { Ok(sent) } else { Err(SendError::Refused("it is not complete".into())) }
    }

    /// Sends the files from this position on, but the last chunk only after all blocks are verified.
    async fn stream_files(
        &self,
        mut position: Position,
        write: &mut WriteHalf<'_>,
        throttle: &mut Throttle,
    ) -> Result<u64, SendError> {
        let reader = &self.reader;
        let mut verification = Some(self.begin_verification());
        let last_file = reader.manifest().files.iter().rposition(|file| file.size > 0);

        let mut sent = 0;
        while let Some(size) = reader.manifest().files.get(position.file as usize).map(|file| file.size) {
            if position.offset >= size {
                position = Position { file: position.file + 1, offset: 0 };
                continue;
            }

            let mut most = CHUNK_BYTES;
            let is_last = Some(position.file as usize) == last_file && position.offset + most as u64 >= size;
            if let Some(result) = verification.as_mut().filter(|result| is_last || !result.is_empty()) {
                match tokio::time::timeout(CHUNK_TIMEOUT / 4, result).await {
                    Ok(Ok(Ok(()))) => verification = None,
                    Ok(Ok(Err(error))) => return Err(SendError::Unverified(error.to_string())),
                    // A single byte keeps the receiver from timing out.
                    Err(_) if position.offset + 1 < size => most = 1,
                    Ok(Err(_)) | Err(_) => return Err(SendError::Unverified("it has no result".into())),
                }
            }

            let source = reader.clone();
            let chunk: Chunk = self.shared.tasks.blocking(move || source.chunk(position, most)).await?;
            throttle.admit(chunk.data.len()).await;
            let length = chunk.data.len() as u64;
            let body = ChunkFrame {
                file: position.file,
                offset: position.offset,
                data: chunk.data.into(),
                crc: chunk.crc,
            };
            send(write, &SnapshotFrame { body: Some(Body::Chunk(body)) }).await?;
            self.exchange.snapshot_bytes.fetch_add(length, Relaxed);
            position.offset += length;
            sent += length;
        }
        Ok(sent)
    }

    /// Verifies the snapshot on another thread, until the result is dropped.
    fn begin_verification(&self) -> oneshot::Receiver<StorageResult<()>> {
        let (sender, result) = oneshot::channel();
        let reader = self.reader.clone();
        tokio::task::spawn_blocking(move || {
            let verified = reader.verify(|| !sender.is_closed());
            drop(sender.send(verified));
        });
        result
    }

    fn manifest(&self) -> SnapshotManifest {
        let manifest = self.reader.manifest();
        let files = manifest.files.iter().map(|file| snapshot_manifest::FileEntry {
            name: file.name.clone(),
            size: file.size,
            crc: file.crc,
        });
        SnapshotManifest {
            index: manifest.meta.index,
            term: manifest.meta.term,
            conf_state: manifest.meta.conf_state.clone().into(),
            cluster_id: manifest.meta.cluster_id,
            files: files.collect(),
            raft_message: self.message.clone(),
        }
    }
}

async fn send(write: &mut WriteHalf<'_>, frame: &SnapshotFrame) -> Result<(), SendError> {
    let mut out = Vec::new();
    put_message(&mut out, frame);
    let written = tokio::time::timeout(CHUNK_TIMEOUT, handshake::send(write, &out)).await;
    Ok(written.map_err(|_| SendError::Silent)??)
}

async fn read_progress(
    replies: &mut FrameReader<ReadHalf<'_>>,
    timeout: Duration,
) -> Result<Progress, SendError> {
    let frame = tokio::time::timeout(timeout, replies.message::<SnapshotFrame>()).await;
    match frame.map_err(|_| SendError::Silent)?? {
        Some(SnapshotFrame { body: Some(Body::Progress(progress)) }) if progress.refused.is_empty() => {
            Ok(progress)
        }
        Some(SnapshotFrame { body: Some(Body::Progress(progress)) }) => {
            Err(SendError::Refused(progress.refused))
        }
        Some(_) => Err(SendError::Refused("it answers with something else than its progress".into())),
        None => Err(HandshakeError::Closed.into()),
    }
}
