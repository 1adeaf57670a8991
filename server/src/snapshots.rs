//! Snapshots of the state for the doors, which send them to operators.

use oarlock_doors::port::snapshots::{SnapshotSource, StateSnapshot};
use oarlock_node::runtime::Backup;
use oarlock_node::storage::StorageError;
use oarlock_node::storage::snapshot::SnapshotReader;
use oarlock_node::storage::stream::StreamError;
use oarlock_types::Revision;
use std::io::{self, Write};
use std::sync::Arc;

/// Takes a snapshot whenever a door asks for one.
pub(crate) struct MemberSnapshots(pub(crate) Arc<Backup>);

struct TakenSnapshot {
    reader: SnapshotReader,
    revision: Revision,
    stamp_ms: u64,
}

impl SnapshotSource for MemberSnapshots {
    fn snapshot(&self) -> io::Result<Box<dyn StateSnapshot>> {
        let (reader, revision, stamp_ms) = self.0.take()?;
        Ok(Box::new(TakenSnapshot { reader, revision, stamp_ms }))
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
            _ => io::Error::other(error.to_string()),
        })
    }
}
