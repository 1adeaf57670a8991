//! A queue of etcd's changes in a file. It keeps them while Oarlock is away, because etcd goes on compacting.

use bytes::Bytes;
use oarlock_node::core::log_format::{etcd_move_from_proto, etcd_move_to_proto};
use oarlock_types::etcd_move::{EtcdChange, EtcdMoveOp};
use prost::Message;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;
use tokio::sync::Notify;

/// Bytes from which a read takes no further record.
const READ_BYTES: u64 = 1 << 20;
/// Size of the length before each record.
const LENGTH_BYTES: usize = size_of::<usize>();

/// The queue, for one writer and one reader. Its file has no name, and vanishes with the process.
pub(super) struct ChangeSpool {
    file: File,
    /// Offsets of the records that were not taken yet.
    unread: Mutex<Range<u64>>,
    added: Notify,
}

impl ChangeSpool {
    pub(super) fn create(within: &Path) -> io::Result<Self> {
        Ok(Self { file: tempfile::tempfile_in(within)?, unread: Mutex::new(0..0), added: Notify::new() })
    }

    /// Appends whole revisions.
    pub(super) fn add(&self, changes: Vec<EtcdChange>) -> io::Result<()> {
        let message = etcd_move_to_proto(&EtcdMoveOp::Replay(changes));
        let mut record = message.encoded_len().to_ne_bytes().to_vec();
        message.encode(&mut record)?;

        let mut unread = self.unread.lock().expect("no code panics with it");
        // The file grows only while the reader is behind.
        if unread.is_empty() {
            *unread = 0..0;
        }
        self.file.write_all_at(&record, unread.end)?;
        unread.end += record.len() as u64;
        self.added.notify_one();
        Ok(())
    }

    /// Waits for changes, and takes the oldest whole revisions.
    pub(super) async fn take(&self) -> io::Result<Vec<EtcdChange>> {
        loop {
            let changes = self.take_present()?;
            if !changes.is_empty() {
                return Ok(changes);
            }
            self.added.notified().await;
        }
    }

    fn take_present(&self) -> io::Result<Vec<EtcdChange>> {
        let mut unread = self.unread.lock().expect("no code panics with it");
        let end = unread.end.min(unread.start + READ_BYTES);
        let mut changes = Vec::new();
        while unread.start < end {
            let mut length = [0; LENGTH_BYTES];
            self.file.read_exact_at(&mut length, unread.start)?;
            let mut record = vec![0; usize::from_ne_bytes(length)];
            self.file.read_exact_at(&mut record, unread.start + LENGTH_BYTES as u64)?;
            unread.start += (LENGTH_BYTES + record.len()) as u64;

            match etcd_move_from_proto(Message::decode(Bytes::from(record))?) {
                Ok(EtcdMoveOp::Replay(read)) => changes.extend(read),
                _ => return Err(io::Error::other("the file is damaged")),
            }
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::Revision;

    #[tokio::test]
    async fn changes_come_back_in_order_and_their_space_is_used_again() {
        let spool = ChangeSpool::create(&std::env::temp_dir()).expect("made");
        let change =
            |revision| EtcdChange::Delete { key: vec![7; 400_000].into(), revision: Revision(revision) };
        for _ in 0..3 {
            (2..7).for_each(|revision| spool.add(vec![change(revision)]).expect("written"));
            assert!(spool.take().await.expect("read") == [2, 3, 4].map(change));
            assert!(spool.take().await.expect("read") == [5, 6].map(change));
        }
        assert!(spool.file.metadata().expect("it exists").len() < 2_100_000);
    }
}
