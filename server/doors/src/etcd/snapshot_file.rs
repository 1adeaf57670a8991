//! Backup of a member's state as a file, for `Maintenance.Snapshot`.
//!
//! `oarlock snapshot restore` reads the file. After the content it has what etcd's clients check: zeros up to a
//! multiple of 512 bytes, and the SHA-256 of everything before.

use super::door::to_i64;
use crate::port::snapshots::{self, Messages, SnapshotSender, SnapshotSource};
use bytes::Bytes;
use oarlock_proto::etcd::etcdserverpb::{ResponseHeader, SnapshotResponse};
use ring::digest::{Context, SHA256};
use std::io;
use std::sync::Arc;
use tonic::Status;

/// Size of a sector in bytes. etcd's clients expect a whole number of sectors before the checksum.
const SECTOR_BYTES: usize = 512;
/// Bytes of one message, which are a whole number of sectors, too.
const CHUNK_BYTES: usize = 128 * SECTOR_BYTES;
/// Maximum number of messages that wait for a slow client.
const CHUNKS_WAITING: usize = 8;

/// Returns the file as a stream of messages. An error ends the stream.
///
/// # Errors
/// The snapshot cannot be taken.
pub(super) async fn chunks(
    source: Arc<dyn SnapshotSource>,
    header: ResponseHeader,
    version: String,
) -> Result<Messages<SnapshotResponse>, Status> {
    snapshots::messages(source, CHUNKS_WAITING, unreadable, move |snapshot, outlet| {
        let header = ResponseHeader { revision: to_i64(snapshot.revision().get()), ..header };
        let (hash, left) = (Context::new(&SHA256), snapshot.bytes());
        let mut parts = FileParts { hash, left, header: Some(header), version, outlet };
        let mut rest = outlet.split_into_chunks(snapshot, CHUNK_BYTES, &mut |chunk| parts.send(chunk))?;
        rest.resize(rest.len().next_multiple_of(SECTOR_BYTES), 0);
        // The size was an estimate until here. From now on it is exact.
        parts.left = rest.len() as u64;
        if !rest.is_empty() {
            parts.send(rest.into())?;
        }
        let sum = parts.hash.clone().finish();
        parts.send(Bytes::copy_from_slice(sum.as_ref()))
    })
    .await
}

/// Sends the parts of a file, and computes its checksum.
struct FileParts<'a> {
    hash: Context,
    /// Approximate number of bytes that are still to be sent.
    left: u64,
    /// Header of the first message.
    header: Option<ResponseHeader>,
    version: String,
    outlet: &'a SnapshotSender<SnapshotResponse>,
}

impl FileParts<'_> {
    fn send(&mut self, blob: Bytes) -> io::Result<()> {
        self.hash.update(&blob);
        self.left = self.left.saturating_sub(blob.len() as u64);
        self.outlet.send(SnapshotResponse {
            header: self.header.take(),
            remaining_bytes: self.left,
            blob,
            version: self.version.clone(),
        })
    }
}

fn unreadable(error: &io::Error) -> Status {
    if error.kind() == io::ErrorKind::ResourceBusy {
        return Status::unavailable(format!("etcdserver: {error}"));
    }
    if error.kind() == io::ErrorKind::StorageFull {
        return Status::resource_exhausted(format!("etcdserver: {error}"));
    }
    Status::internal(format!("etcdserver: the state could not be read: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::port::snapshots::testing::Fixed;
    use futures::StreamExt;

    #[tokio::test]
    async fn the_file_has_the_length_and_the_checksum_that_etcds_clients_look_for() {
        for length in [0, 1, 511, 512, 513, CHUNK_BYTES, CHUNK_BYTES + 1000] {
            let content: Vec<u8> = (0..length).map(|n| n as u8).collect();
            let source = Arc::new(Fixed(Some(content.clone())));
            let stream = chunks(source, ResponseHeader::default(), "3.6.0".into()).await.expect("readable");
            let sent: Vec<_> = stream.map(|chunk| chunk.expect("readable")).collect().await;
            let header = sent[0].header.as_ref().expect("comes first");
            assert_eq!(header.revision, 7);
            assert_eq!(sent.last().map(|last| last.remaining_bytes), Some(0));
            assert!(sent.iter().all(|chunk| chunk.version == "3.6.0"));
            let file: Vec<u8> = sent.iter().flat_map(|chunk| chunk.blob.to_vec()).collect();
            assert_eq!(file.len() % 512, 32, "{length}");
            let (before, sum) = file.split_at(file.len() - 32);
            assert_eq!(ring::digest::digest(&SHA256, before).as_ref(), sum);
            assert!(before.starts_with(&content));
        }
    }
}
