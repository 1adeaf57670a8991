//! Requests a snapshot from another member, for a member whose own state is damaged.

use super::frame::{FRAME_BYTES_MAX, FrameReader, HANDSHAKE_BYTES_MAX};
use super::handshake::{HandshakeError, HandshakeIdentity};
use super::snapshot_receive::{SnapshotDownload, next_frame, refuse, send_progress};
use crate::storage::snapshot::{Manifest, SnapshotStore, TransferError};
use oarlock_base::config::Url;
use oarlock_base::tasks::Tasks;
use oarlock_proto::unstable::peer::handshake::Purpose;
use oarlock_proto::unstable::peer::snapshot_frame::{Body, Progress};
use oarlock_types::MemberId;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use thiserror::Error;

/// Error of a request for a snapshot.
#[derive(Debug, Error)]
pub enum FetchError {
    /// The connection failed.
    #[error(transparent)]
    Connection(#[from] HandshakeError),
    /// The transfer failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The snapshot is too old.
    #[error("its state is at entry {index}, and entry {least} is needed")]
    TooOld {
        /// Index of the snapshot.
        index: u64,
        /// Index that is needed.
        least: u64,
    },
}

/// Requests a new snapshot from the member at `urls`, and stages it. A snapshot before entry `least` is refused.
///
/// # Errors
/// See [`FetchError`]. The received part is kept, and the next call resumes the transfer.
pub async fn fetch(
    local: &HandshakeIdentity,
    member: MemberId,
    urls: &[Url],
    least: u64,
    snapshots: &Arc<SnapshotStore>,
    tasks: &Tasks,
) -> Result<Manifest, FetchError> {
    let mut stream = local.dialer.dial(urls).await.map_err(HandshakeError::from)?;
    let (read, mut write) = stream.split();
    let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
    local.send_handshake(member, Purpose::Fetch, &mut reader, &mut write).await?;
    reader.set_limit(FRAME_BYTES_MAX);
    let Some(Body::Manifest(manifest)) = next_frame(&mut reader).await.map_err(HandshakeError::from)? else {
        return Err(HandshakeError::Closed.into());
    };
    let index = manifest.index;
    if index < least {
        let error = FetchError::TooOld { index, least };
        refuse(&mut write, error.to_string()).await.map_err(HandshakeError::from)?;
        return Err(error);
    }
    let inflow = SnapshotDownload { snapshots, tasks, received: &AtomicU64::new(0) };
    let manifest = inflow.run(manifest, &mut reader, &mut write).await.map_err(HandshakeError::from)??;
    let complete = Progress { complete: true, ..Progress::default() };
    send_progress(&mut write, complete).await.map_err(HandshakeError::from)?;
    Ok(manifest)
}
