//! Sends a snapshot of the state as a file, for backups.

use super::errors::{self, status};
use crate::port::snapshots::{self, Messages, SnapshotSource};
use bytes::Bytes;
use oarlock_node::core::request::Refusal;
use oarlock_proto::v1::{self, SnapshotChunk, SnapshotInfo};
use std::io;
use std::sync::Arc;
use tonic::Status;

/// Size of a chunk in bytes.
const CHUNK_BYTES: usize = 256 * 1024;
/// Number of chunks that wait for a slow client.
const CHUNKS_WAITING: usize = 4;

/// Sends information about the snapshot, then the file in chunks with a checksum each. An error ends the
/// stream.
///
/// # Errors
/// The source cannot create a snapshot.
pub async fn chunks(
    source: Arc<dyn SnapshotSource>,
    version: String,
) -> Result<Messages<SnapshotChunk>, Status> {
    snapshots::messages(source, CHUNKS_WAITING, unreadable, move |snapshot, outlet| {
        let info = SnapshotInfo {
            revision: snapshot.revision().get(),
            index: snapshot.index(),
            total_bytes: snapshot.bytes(),
            version,
            cluster_id: snapshot.cluster_id(),
            stamp_ms: snapshot.stamp_ms(),
        };
        outlet.send(SnapshotChunk { info: Some(info), ..SnapshotChunk::default() })?;
        let rest =
            outlet.split_into_chunks(snapshot, CHUNK_BYTES, &mut |chunk| outlet.send(checked(chunk)))?;
        if rest.is_empty() { Ok(()) } else { outlet.send(checked(rest.into())) }
    })
    .await
}

fn checked(data: Bytes) -> SnapshotChunk {
    SnapshotChunk { info: None, crc: crc32fast::hash(&data), data }
}

fn unreadable(error: &io::Error) -> Status {
    if error.kind() == io::ErrorKind::InvalidData {
        return status(errors::plain(&Refusal::damaged_table()));
    }
    if error.kind() == io::ErrorKind::ResourceBusy {
        return errors::unavailable(&error.to_string());
    }
    if error.kind() == io::ErrorKind::StorageFull {
        return status(v1::Error {
            code: v1::ErrorCode::NoSpace.into(),
            certainty: v1::Certainty::NotProposed.into(),
            message: error.to_string(),
            ..v1::Error::default()
        });
    }
    status(errors::internal(format!("the snapshot could not be read: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::port::snapshots::testing::Fixed;
    use futures::StreamExt;

    #[tokio::test]
    async fn a_snapshot_travels_in_checked_chunks() {
        let content: Vec<u8> = (0..CHUNK_BYTES + 10).map(|n| n as u8).collect();
        let source = Arc::new(Fixed(Some(content.clone())));
        let stream = chunks(source, "1.0".into()).await.expect("readable");
        let sent: Vec<_> = stream.map(|chunk| chunk.expect("readable")).collect().await;
        assert_eq!(sent.len(), 3);
        let info = sent[0].info.as_ref().expect("comes first");
        assert_eq!((info.revision, info.index, info.total_bytes), (7, 9, content.len() as u64));
        let received: Vec<u8> = sent.iter().flat_map(|chunk| chunk.data.to_vec()).collect();
        assert_eq!(received, content);
        assert!(sent[1..].iter().all(|chunk| chunk.crc == crc32fast::hash(&chunk.data)));
    }

    #[tokio::test]
    async fn a_snapshot_that_cannot_be_had_says_why() {
        let status = chunks(Arc::new(Fixed(None)), "1.0".into()).await.expect_err("no disk");
        assert!(status.message().contains("disk on fire"));
    }
}
