//! Snapshots of the state for the doors, which send them to operators.

use oarlock_doors::port::snapshots::{SnapshotSource, StateSnapshot};
use oarlock_node::shell::runtime::Backup;
use oarlock_node::storage::StorageError;
use oarlock_node::storage::snapshot::SnapshotReader;
use oarlock_node::storage::stream::StreamError;
use oarlock_types::Revision;
use std::io::{self, Write};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Part of the memory limit for each backup that may run. A backup opens a database of its own, and buffers some MiB.
const LIMIT_BYTES_PER_BACKUP: usize = 96 << 20;

/// Takes a snapshot whenever a door asks for one.
pub(crate) struct MemberSnapshots {
    backup: Arc<Backup>,
    permits: Arc<Semaphore>,
}

impl MemberSnapshots {
    pub(crate) fn new(backup: Arc<Backup>, memory_limit_bytes: usize) -> Self {
        Self { backup, permits: Arc::new(Semaphore::new(memory_limit_bytes / LIMIT_BYTES_PER_BACKUP)) }
    }
}

struct TakenSnapshot {
    backup: Arc<Backup>,
    reader: SnapshotReader,
    revision: Revision,
    stamp_ms: u64,
    _permit: OwnedSemaphorePermit,
}

impl SnapshotSource for MemberSnapshots {
    fn snapshot(&self) -> io::Result<Box<dyn StateSnapshot>> {
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            return Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                "--memory-limit-bytes has no room for another backup; try again later",
            ));
        };
        let (reader, revision, stamp_ms) = self.backup.take()?;
        Ok(Box::new(TakenSnapshot {
            backup: self.backup.clone(),
            reader,
            revision,
            stamp_ms,
            _permit: permit,
        }))
    }
}

impl StateSnapshot for TakenSnapshot {
    fn revision(&self) -> Revision {
        self.revision
    }
    fn index(&self) -> u64 {
        self.reader.manifest().meta.index
    }
    fn cluster_id(&self) -> u64 {
        self.reader.manifest().meta.cluster_id
    }
    fn stamp_ms(&self) -> u64 {
        self.stamp_ms
    }
    fn bytes(&self) -> u64 {
        self.reader.manifest().size_bytes()
    }
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        self.reader.export(out).map_err(|error| match error {
            StreamError::Storage(StorageError::DamagedTable(_)) => {
                io::Error::new(io::ErrorKind::InvalidData, error.to_string())
            }
            // The export works on a copy of the state's small files.
            StreamError::Storage(error) if error.is_full() => self.backup.disk_full(),
            _ => io::Error::other(error.to_string()),
        })
    }
}
