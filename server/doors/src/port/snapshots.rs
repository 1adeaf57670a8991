//! Snapshots of the state, streamed to clients of the doors.

use bytes::Bytes;
use oarlock_types::Revision;
use std::io::{self, Write};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Source of snapshots of this member's state.
pub trait SnapshotSource: Send + Sync {
    /// Takes a snapshot of the current state. May take a while; called on a thread that may block.
    ///
    /// # Errors
    /// Fails if the disk fails, or if no snapshot can be taken now.
    fn snapshot(&self) -> io::Result<Box<dyn StateSnapshot>>;
}

/// Snapshot that can be written out.
pub trait StateSnapshot: Send {
    /// Revision of the state in the snapshot.
    fn revision(&self) -> Revision;
    /// Index of the last log entry that the snapshot includes.
    fn index(&self) -> u64;
    /// Id of the cluster, as the state has it.
    fn cluster_id(&self) -> u64;
    /// Time of the last write that the snapshot includes, in milliseconds since 1970.
    fn stamp_ms(&self) -> u64;
    /// Approximate number of bytes that will be written, for a progress bar.
    fn bytes(&self) -> u64;
    /// Writes the snapshot to `out`. Called on a thread that may block.
    ///
    /// # Errors
    /// Fails if the disk fails, or if `out` does, because the client is gone.
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()>;
}

/// Stream of messages to a client, as tonic sends it.
pub type Messages<M> = ReceiverStream<Result<M, Status>>;

/// Sender for the messages of a snapshot to one client.
pub struct SnapshotSender<M>(mpsc::Sender<Result<M, Status>>);

impl<M> SnapshotSender<M> {
    /// Sends a message. Blocks until the client has taken earlier ones.
    ///
    /// # Errors
    /// Fails if the client is gone.
    pub fn send(&self, message: M) -> io::Result<()> {
        self.0.blocking_send(Ok(message)).map_err(|_| client_gone())
    }

    /// Cuts a snapshot into chunks of `chunk_bytes`. `send` gets each full chunk, and the rest is returned.
    ///
    /// # Errors
    /// Fails if the disk or `send` does, or if the client is gone.
    pub fn split_into_chunks(
        &self,
        snapshot: &dyn StateSnapshot,
        chunk_bytes: usize,
        send: &mut dyn FnMut(Bytes) -> io::Result<()>,
    ) -> io::Result<Vec<u8>> {
        let is_client_gone = &|| self.0.is_closed();
        let mut chunker =
            Chunker { buffer: Vec::with_capacity(chunk_bytes), chunk_bytes, send, is_client_gone };
        snapshot.write_to(&mut chunker)?;
        Ok(chunker.buffer)
    }
}

fn client_gone() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the client is gone")
}

/// Takes a snapshot, and streams the messages that `write` makes from it. At most `waiting` messages wait for a slow
/// client; then `write` blocks. An error ends the stream with the status that `unreadable` makes from it.
///
/// # Errors
/// Fails if no snapshot can be taken.
pub async fn messages<M: Send + 'static>(
    source: Arc<dyn SnapshotSource>,
    waiting: usize,
    unreadable: fn(&io::Error) -> Status,
    write: impl FnOnce(&dyn StateSnapshot, &SnapshotSender<M>) -> io::Result<()> + Send + 'static,
) -> Result<Messages<M>, Status> {
    let opened = tokio::task::spawn_blocking(move || source.snapshot()).await;
    let snapshot = opened.map_err(io::Error::other).flatten().map_err(|error| unreadable(&error))?;
    let (sender, receiver) = mpsc::channel(waiting);
    tokio::task::spawn_blocking(move || {
        let outlet = SnapshotSender(sender);
        if let Err(error) = write(&*snapshot, &outlet) {
            // A client that is gone does not get the status.
            let _ = outlet.0.blocking_send(Err(unreadable(&error)));
        }
    });
    Ok(ReceiverStream::new(receiver))
}

struct Chunker<'a> {
    buffer: Vec<u8>,
    chunk_bytes: usize,
    send: &'a mut dyn FnMut(Bytes) -> io::Result<()>,
    is_client_gone: &'a dyn Fn() -> bool,
}

impl Write for Chunker<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(self.chunk_bytes - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        if self.buffer.len() == self.chunk_bytes {
            let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(self.chunk_bytes));
            (self.send)(full.into())?;
        }
        Ok(taken)
    }

    /// Sends nothing, because only the last chunk may be shorter than the others. Fails if the client is gone.
    fn flush(&mut self) -> io::Result<()> {
        if (self.is_client_gone)() { Err(client_gone()) } else { Ok(()) }
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    /// Source of a snapshot with this content, or of a disk error if there is none.
    pub struct Fixed(pub Option<Vec<u8>>);

    impl SnapshotSource for Fixed {
        fn snapshot(&self) -> io::Result<Box<dyn StateSnapshot>> {
            let content = self.0.clone().ok_or_else(|| io::Error::other("disk on fire"))?;
            Ok(Box::new(FixedSnapshot(content)))
        }
    }

    struct FixedSnapshot(Vec<u8>);

    impl StateSnapshot for FixedSnapshot {
        fn revision(&self) -> Revision {
            Revision(7)
        }
        fn index(&self) -> u64 {
            9
        }
        fn cluster_id(&self) -> u64 {
            3
        }
        fn stamp_ms(&self) -> u64 {
            1_000
        }
        fn bytes(&self) -> u64 {
            self.0.len() as u64
        }
        fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
            self.0.chunks(1000).try_for_each(|part| out.write_all(part))?;
            out.flush()
        }
    }
}
