//! Size of the history, which the storage quota counts.
//!
//! A current value is in the event that wrote it, and a small one also under its key. So the events alone contain keys and
//! history once. Above the compacted revision they have no garbage, and their files give their size. Below it, a scan
//! measures what is left. Outcomes, locks and pools outlast their events, so their files count, too.

use super::RocksBase;
use crate::storage::{BaseStore, StorageResult};
use bytes::Bytes;
use oarlock_state::codec::event;
use oarlock_state::keys::{self, Space};
use oarlock_types::Revision;
use rocksdb::Range;
use std::ops::ControlFlow;
use std::sync::PoisonError;

/// Bytes of events after which the search for a compaction asks again how well they compress.
const RATIO_EVERY_BYTES: u64 = 64 << 10;

impl RocksBase {
    /// Disk space of the events in `[from, to)`, with their garbage.
    fn event_file_bytes(&self, from: Revision, to: Revision) -> u64 {
        let from = keys::history(from, 0);
        let to = keys::history(to, 0);
        self.db.get_approximate_sizes_cf(self.state(), &[Range::new(&from, &to)]).iter().sum()
    }

    /// Disk space of all records in a space, with their garbage.
    fn space_file_bytes(&self, space: Space) -> u64 {
        let from = space.start();
        let to = space.end();
        self.db.get_approximate_sizes_cf(self.state(), &[Range::new(&from, &to)]).iter().sum()
    }

    pub(super) fn counted_history_bytes(&self) -> u64 {
        let (compacted, left_bytes) = *self.compacted_history.lock().unwrap_or_else(PoisonError::into_inner);
        // Compressed files may be smaller than their events.
        let below = left_bytes.min(self.event_file_bytes(Revision(0), compacted));
        let others = [Space::Dedup, Space::Locks, Space::Pools].map(|space| self.space_file_bytes(space));
        below + self.event_file_bytes(compacted, Revision(u64::MAX)) + others.iter().sum::<u64>()
    }

    /// Returns the revision of the last [measurement](Self::measure_history).
    pub fn measured_revision(&self) -> Revision {
        self.compacted_history.lock().unwrap_or_else(PoisonError::into_inner).0
    }

    /// Measures the events below a revision, so that their garbage no longer counts. Later writes must not add any.
    ///
    /// # Errors
    /// A table cannot be read, or the store is closing.
    pub fn measure_history(&self, compacted: Revision) -> StorageResult<()> {
        let file_bytes = self.event_file_bytes(Revision(0), compacted);
        let mut bytes = 0;
        self.scan_long(&keys::history(Revision(0), 0), &keys::history(compacted, 0), &mut |_, record| {
            bytes += record.len() as u64;
            if bytes < file_bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        *self.compacted_history.lock().unwrap_or_else(PoisonError::into_inner) = (compacted, bytes);
        Ok(())
    }

    /// Finds the first revision in `(compacted, last]` whose compaction frees `wanted_bytes` of disk space, or else
    /// the first one that frees most. Also returns the estimate of that space.
    ///
    /// # Errors
    /// A table cannot be read, or the store is closing.
    pub fn revision_freeing(
        &self,
        compacted: Revision,
        last: Revision,
        wanted_bytes: u64,
    ) -> StorageResult<(Revision, u64)> {
        let first = compacted.next();
        let mut best = compacted;
        let mut reached = compacted;
        let mut read_bytes = 0;
        let mut freed_bytes = 0;
        let mut check_at_bytes = wanted_bytes;
        // The removed events are assumed to compress like those that were read.
        let on_disk = |freed: u64, read: u64, reached: Revision| {
            let stored = self.event_file_bytes(first, reached.next()).min(read);
            (u128::from(freed) * u128::from(stored) / u128::from(read.max(1))) as u64
        };

        self.scan_long(&keys::history(first, 0), &keys::history(last.next(), 0), &mut |key, record| {
            let Some((revision, sub)) = keys::parse_history(key) else { return ControlFlow::Break(()) };
            let bytes = self.freed_by(revision, sub, record);
            reached = revision;
            read_bytes += record.len() as u64;
            if bytes > 0 {
                freed_bytes += bytes;
                best = revision;
            }

            if freed_bytes >= check_at_bytes {
                if on_disk(freed_bytes, read_bytes, reached) >= wanted_bytes {
                    return ControlFlow::Break(());
                }
                check_at_bytes = freed_bytes + RATIO_EVERY_BYTES;
            }
            ControlFlow::Continue(())
        })?;
        Ok((best, on_disk(freed_bytes, read_bytes, reached)))
    }

    /// Size of the records that a compaction removes because of an event. An unreadable record counts as none.
    fn freed_by(&self, revision: Revision, sub: u32, record: &[u8]) -> u64 {
        let event = event::decode(revision, sub, &Bytes::copy_from_slice(record));
        let superseded =
            event.previous.and_then(|(revision, sub)| self.get(&keys::history(revision, sub)).ok()?);
        let own_bytes = if event.value().is_none() { record.len() } else { 0 };
        (own_bytes + superseded.map_or(0, |record| record.len())) as u64
    }
}
