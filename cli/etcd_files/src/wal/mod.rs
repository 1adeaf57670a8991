//! Reads a member's write-ahead log (WAL), to find out whether a database lacks any of its writes.
//!
//! etcd acknowledges a write when it is in the log, and commits its database up to 100 ms later. The commit index in
//! the log can be behind an acknowledged write, too, so every entry counts.

pub mod alarms;
mod entry;
pub mod segment;

use crate::directory::numbered_files;
use crate::{EtcdDatabase, EtcdFileError, OpenEvent, Reporter, damaged, file};
use entry::EntryEffect;
use prost::Message;
use segment::SegmentReader;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, Read};
use std::path::Path;

pub const METADATA_RECORD: u64 = 1;
pub const ENTRY_RECORD: u64 = 2;
const HARD_STATE_RECORD: u64 = 3;
pub const CHECKSUM_RECORD: u64 = 4;
pub const SNAPSHOT_RECORD: u64 = 5;

/// `etcdserverpb.Metadata`, at the start of each segment.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct WalOwner {
    #[prost(uint64, tag = 1)]
    pub member_id: u64,
    #[prost(uint64, tag = 2)]
    pub cluster_id: u64,
}

/// `raftpb.Entry`.
#[derive(Message)]
pub struct EntryMessage {
    /// Zero for a request; other kinds change the members.
    #[prost(int32, tag = 1)]
    pub kind: i32,
    #[prost(uint64, tag = 3)]
    pub index: u64,
    #[prost(bytes = "vec", tag = 4)]
    pub data: Vec<u8>,
}

/// `walpb.Snapshot`.
#[derive(Message)]
struct SnapshotMessage {
    #[prost(uint64, tag = 1)]
    index: u64,
}

/// Summary of the part of a log that follows a database's consistent index.
#[derive(Debug, Default)]
pub struct WalTail {
    pub owner: WalOwner,
    /// Index of the last entry or Raft snapshot.
    pub last_index: u64,
    /// True if any entry that was read writes a key of the v2 API.
    pub has_v2_writes: bool,
    consistent_index: u64,
    /// Indexes and effects of the later entries that are not harmless, in order.
    effects: Vec<(u64, EntryEffect)>,
}

impl WalTail {
    /// Reads the segments that can have entries after the consistent index, or after the last Raft snapshot.
    pub fn read(
        directory: &Path,
        consistent_index: u64,
        snapshot_index: u64,
        report: Reporter<'_>,
    ) -> Result<Self, EtcdFileError> {
        let segments = numbered_files(directory, "wal")?;
        let start = consistent_index.min(snapshot_index);
        let segments = &segments[segments.iter().rposition(|segment| segment.index <= start).unwrap_or(0)..];
        if let Some(pair) = segments.windows(2).find(|pair| pair[1].sequence - pair[0].sequence != 1) {
            let reason = "the log segment before this one is missing. Copy the whole directory again";
            return Err(EtcdFileError::new(&pair[1].path, reason));
        }

        let mut tail = Self { consistent_index, ..Self::default() };
        if let Some(first) = segments.first() {
            tail.skip_to(first.index.saturating_sub(1));
        }
        let mut checksum = None;
        for segment in segments {
            report(OpenEvent::Reading(&segment.path));
            let read = file::open_regular(&segment.path).and_then(|file| {
                let length = file.metadata()?.len();
                tail.add_segment(SegmentReader::new(BufReader::new(file), length, &mut checksum))
            });
            read.map_err(|error| EtcdFileError::new(&segment.path, error))?;
        }
        Ok(tail)
    }

    pub fn add_segment(&mut self, mut segment: SegmentReader<'_, impl Read>) -> io::Result<()> {
        let mut has_metadata = false;
        while let Some((kind, data)) = segment.next_record()? {
            has_metadata |= kind == METADATA_RECORD;
            self.add_record(kind, &data)?;
        }
        if has_metadata { Ok(()) } else { Err(damaged("the log segment has no header")) }
    }

    pub fn add_record(&mut self, kind: u64, data: &[u8]) -> io::Result<()> {
        match kind {
            METADATA_RECORD => self.owner = WalOwner::decode(data).map_err(damaged)?,
            ENTRY_RECORD => self.add_entry(&EntryMessage::decode(data).map_err(damaged)?),
            SNAPSHOT_RECORD => self.skip_to(SnapshotMessage::decode(data).map_err(damaged)?.index),
            // No checksum covers the type. Only entries have data, so this finds an entry with a damaged type.
            HARD_STATE_RECORD if !EntryMessage::decode(data).map_err(damaged)?.data.is_empty() => {
                return Err(damaged("a record has the wrong type"));
            }
            HARD_STATE_RECORD | CHECKSUM_RECORD => {}
            _ => return Err(damaged(format_args!("a record has the unknown type {kind}"))),
        }
        Ok(())
    }

    fn add_entry(&mut self, entry: &EntryMessage) {
        // A new leader replaces uncommitted entries by appending others with the same indexes.
        self.effects.truncate(self.effects.partition_point(|(index, _)| *index < entry.index));
        self.skip_to(entry.index.saturating_sub(1));
        self.last_index = entry.index;

        let effect = if entry.kind == 0 { EntryEffect::of(&entry.data) } else { EntryEffect::Harmless };
        self.has_v2_writes |= effect == EntryEffect::V2Write;
        if entry.index > self.consistent_index && effect != EntryEffect::Harmless {
            self.effects.push((entry.index, effect));
        }
    }

    /// Notes that entries up to `index` have existed, even if this log does not have them.
    fn skip_to(&mut self, index: u64) {
        let known = self.last_index.max(self.consistent_index);
        if index > known {
            self.effects.push((known + 1, EntryEffect::Unknown));
        }
        self.last_index = self.last_index.max(index);
    }

    /// Returns the index of an entry that may be missing in the database, and what it changes.
    ///
    /// etcd 3.4 stores its consistent index only with some changes. Even after a clean stop, its log therefore has
    /// later entries that were refused, or whose effect the database has.
    pub fn missing_change(&self, database: &EtcdDatabase) -> Option<(u64, &'static str)> {
        let contents = database.contents();
        let leases: BTreeSet<i64> = contents.leases.iter().map(|lease| lease.id).collect();
        let mut missing_grants = BTreeMap::new();
        let mut is_frozen = database.is_frozen();

        for &(index, effect) in &self.effects {
            match effect {
                EntryEffect::Harmless | EntryEffect::V2Write => {}
                EntryEffect::Unknown => return Some((index, "any data")),
                // The alarm does not stop changes of users.
                EntryEffect::SetAuth { enabled } if enabled == contents.auth_enabled => {}
                EntryEffect::SetAuth { .. } | EntryEffect::Users => return Some((index, "users or roles")),
                EntryEffect::Unfreeze => is_frozen = false,
                // The entry precedes the alarm, and was stored with it; or follows it, and was refused.
                EntryEffect::Keys | EntryEffect::Grant(_) | EntryEffect::Revoke(_) if is_frozen => {}
                EntryEffect::Keys => return Some((index, "keys")),
                EntryEffect::Grant(id) if leases.contains(&id) => {}
                EntryEffect::Revoke(id) if leases.contains(&id) => return Some((index, "leases")),
                // A lease that comes and goes without keys leaves nothing.
                EntryEffect::Grant(id) => _ = missing_grants.insert(id, index),
                EntryEffect::Revoke(id) => _ = missing_grants.remove(&id),
            }
        }
        missing_grants.into_values().min().map(|index| (index, "leases"))
    }
}
