//! The outbox in memory: its writes, and how far the cluster has them. No I/O.

use super::OfflineError;
use super::format::{OutboxHeader, OutboxRecord, RecordKind};
use crate::error::Error;
use crate::site::timeline_of;
use crate::types::KeyValue;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

/// Maximum total size of the queue entries in one transaction, unless there is only one.
const BATCH_BYTES_MAX: u64 = 256 * 1024;

/// Progress and problems of an offline store.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OfflineStatus {
    /// Id of the outbox, as in its keys and entries.
    pub outbox: String,
    /// Number of the last accepted write.
    pub accepted: u64,
    /// Number of the last write that is known to be in the cluster. A failover or a restart can lower it.
    pub sent: u64,
    /// Number of the last write that survives the loss of a site.
    pub covered: u64,
    /// Total size of the writes that are not covered.
    pub bytes: u64,
    /// Error of the last attempt to reach the cluster or to write there, if it failed.
    pub send_failure: Option<Error>,
    /// Number of the write that the cluster rejects, and that you can [discard](super::Offline::discard).
    pub rejected: Option<u64>,
    /// Reason why a prefetched range is not updated or not saved.
    pub cache_failure: Option<String>,
    /// Description of the damage to the outbox's file. Writes are refused until a [repair](super::Offline::repair).
    pub damage: Option<String>,
    /// Reason why the cluster's record of this outbox does not fit the folder. Writes are accepted, but not sent.
    pub mismatch: Option<String>,
    /// Latest writes found to be in neither the cluster nor the outbox: after a restore of the cluster from a backup,
    /// or because they are unreadable. The keys below `{root}/{outbox}/lost/` list all losses, also after a restart.
    pub lost: Option<RangeInclusive<u64>>,
}

/// Result of a [repair](super::Offline::repair).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxRepair {
    /// Numbers of the unreadable writes that the cluster does not have.
    pub skipped: Vec<u64>,
    /// Numbers of the unreadable writes that the cluster may have, or may still lose in a failover. Those that turn
    /// out to be missing are reported as [lost](OfflineStatus::lost).
    pub unknown: Vec<u64>,
    /// True if the file's header was unreadable. Writes after the last readable one may then be missing from the lists.
    pub is_header_lost: bool,
}

/// Keys that outboxes keep in the cluster.
#[derive(Clone)]
pub(super) struct OutboxKeys {
    /// Prefix of all keys, with its slash.
    root: String,
}

impl OutboxKeys {
    pub(super) fn new(root: &str) -> Result<Self, OfflineError> {
        match root.trim_end_matches('/') {
            "" => Err(OfflineError::Invalid("the root of an outbox must not be empty".into())),
            root => Ok(Self { root: format!("{root}/") }),
        }
    }

    pub(super) fn is_reserved(&self, key: &[u8]) -> bool {
        key.starts_with(self.root.as_bytes())
    }

    /// Returns a hash of the root that is never 0.
    pub(super) fn root_hash(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.root.as_bytes()).max(1)
    }

    pub(super) fn lost(&self, outbox: u64, first: u64) -> String {
        format!("{}{outbox:016x}/lost/{first:020}", self.root)
    }

    pub(super) fn last(&self, outbox: u64) -> String {
        format!("{}{outbox:016x}/last", self.root)
    }

    pub(super) fn conflicts(&self, outbox: u64) -> String {
        format!("{}{outbox:016x}/conflicts/", self.root)
    }

    pub(super) fn conflict(&self, outbox: u64, number: u64) -> String {
        format!("{}{number:020}", self.conflicts(outbox))
    }
}

/// Content of the key `last`: the last write of an outbox that the cluster has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SentPosition {
    pub(super) outbox: u64,
    pub(super) number: u64,
    pub(super) tag: u64,
    /// Revision of the key's last change; 0 if it does not exist.
    pub(super) revision: u64,
}

impl SentPosition {
    /// Reads the key; `None` if an outbox has not written its value.
    pub(super) fn of(header: &OutboxHeader, last: Option<&KeyValue>) -> Option<Self> {
        let outbox = header.id;
        let start = Self { outbox, number: header.covered_before_move, tag: 0, revision: 0 };
        let Some(last) = last else { return Some(start) };
        let text = last.text();
        let (number, tag) = text.split_once(' ')?;
        let (number, tag) = (number.parse().ok()?, u64::from_str_radix(tag, 16).ok()?);
        // A lower number is left from an earlier use of this root.
        let (number, tag) = if number < start.number { (start.number, 0) } else { (number, tag) };
        Some(Self { outbox, number, tag, revision: last.mod_revision })
    }

    pub(super) fn value(&self) -> String {
        format!("{} {:016x}", self.number, self.tag)
    }
}

struct KeptWrite {
    record: OutboxRecord,
    /// Revision at which the cluster had the write. Valid only up to `OutboxState::sent`.
    revision: u64,
}

/// State that the program's calls and the sender share.
#[derive(Default)]
pub(super) struct OutboxState {
    pub(super) header: OutboxHeader,
    /// Writes after `header.covered`, in order.
    writes: VecDeque<KeptWrite>,
    /// Number of the latest of these writes for each key.
    latest: BTreeMap<Bytes, u64>,
    pub(super) bytes: u64,
    /// Number of the last write that need not be sent. Never below `header.covered`.
    pub(super) sent: u64,
    /// Latest position that fits this outbox.
    pub(super) position: SentPosition,
    pub(super) failure: Option<Error>,
    pub(super) damage: Option<String>,
    pub(super) mismatch: Option<String>,
    /// True if the mismatch may only be that of a member whose site a failover has left behind.
    pub(super) is_left_behind: bool,
    pub(super) is_header_lost: bool,
    /// True if the cluster has told its position since the folder was opened.
    is_position_known: bool,
    /// Number of the last write that the cluster rejected when it was sent alone.
    pub(super) last_rejected: Option<u64>,
    pub(super) lost: Option<RangeInclusive<u64>>,
}

impl OutboxState {
    pub(super) fn new(header: OutboxHeader, records: Vec<OutboxRecord>) -> Self {
        let mut state = Self { header, sent: header.covered, ..Self::default() };
        records.into_iter().for_each(|record| state.push(record));
        state
    }

    pub(super) fn push(&mut self, record: OutboxRecord) {
        if record.changes_key() {
            self.latest.insert(record.key.clone(), record.number);
        }
        self.header.accepted = record.number;
        self.bytes += record.size();
        self.writes.push_back(KeptWrite { record, revision: 0 });
    }

    /// Returns the writes after a number, which must be between the last covered and the last accepted one.
    pub(super) fn records_after(&self, number: u64) -> impl Iterator<Item = &OutboxRecord> {
        self.writes.range((number - self.header.covered) as usize..).map(|write| &write.record)
    }

    fn write(&self, number: u64) -> Option<&KeptWrite> {
        self.writes.get(usize::try_from(number.checked_sub(self.header.covered + 1)?).ok()?)
    }

    pub(super) fn written_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.latest.keys()
    }

    /// Returns the latest write of a key, unless a cache at this revision has its outcome.
    pub(super) fn pending_write(&self, key: &[u8], revision: u64) -> Option<&OutboxRecord> {
        let write = self.write(*self.latest.get(key)?)?;
        (write.record.number > self.sent || write.revision > revision).then_some(&write.record)
    }

    /// Returns the writes for the next transaction: up to `most` queue entries, or one other write. A transaction must
    /// not change a key twice. Until a repair, nothing overtakes an unreadable write.
    pub(super) fn next_batch(&self, most: usize) -> Vec<OutboxRecord> {
        let mut unsent = self.records_after(self.sent);
        let is_held =
            |record: &OutboxRecord| record.kind() == RecordKind::Unreadable && self.damage.is_some();
        let Some(first) = unsent.next().filter(|first| !is_held(first)) else { return Vec::new() };
        let (mut batch, mut bytes) = (vec![first.clone()], first.size());
        for record in unsent.take(most - 1) {
            bytes += record.size();
            if [first, record].iter().any(|one| one.kind() != RecordKind::Enqueue) || bytes > BATCH_BYTES_MAX
            {
                break;
            }
            batch.push(record.clone());
        }
        batch
    }

    /// Explains why a position that was read at a revision cannot be this outbox's.
    pub(super) fn find_mismatch(&self, position: &SentPosition, read_at: u64) -> Option<String> {
        let (header, number) = (&self.header, position.number);
        let tag = match self.write(number) {
            Some(write) => write.record.tag,
            None if number == header.covered => header.covered_tag,
            None => 0,
        };
        let (timeline, known) = (timeline_of(read_at), timeline_of(header.covered_revision));
        if number > header.accepted || (tag != 0 && position.tag != 0 && tag != position.tag) {
            Some(format!(
                "the cluster has a write {number} of this outbox that this folder did not make: the folder was \
                 copied, or restored from a backup. Nothing is sent until you repair the outbox"
            ))
        } else if number < header.covered && timeline < known {
            Some(format!(
                "the member is in timeline {timeline}, but this outbox has written in timeline {known}: its site was \
                 left behind by a failover. Connect to the other site. Only if this is a new cluster, \
                 repair the outbox for a new cluster"
            ))
        } else {
            None
        }
    }

    /// Records a position that fits. If it is lower than before, the later writes are sent again.
    pub(super) fn note_position(&mut self, position: SentPosition) {
        let covered = self.header.covered;
        if position.number < covered {
            self.lost = Some(position.number + 1..=covered);
        }
        let sent = position.number.max(covered);
        let arrived = (self.sent.min(sent) - covered) as usize..(sent - covered) as usize;
        self.writes.range_mut(arrived).for_each(|write| write.revision = position.revision);
        (self.sent, self.position, self.mismatch) = (sent, position, None);
        (self.is_position_known, self.is_left_behind) = (true, false);
    }

    /// Returns the number of the write that holds up the others because the cluster rejects it.
    pub(super) fn rejected(&self) -> Option<u64> {
        let is_rejection = self.failure.as_ref().is_some_and(|error| !error.is_passing());
        self.last_rejected.filter(|number| is_rejection && *number == self.sent + 1)
    }

    /// Replaces the kept write that has the same number.
    pub(super) fn replace(&mut self, record: OutboxRecord) {
        let kept = &mut self.writes[(record.number - self.header.covered - 1) as usize].record;
        self.bytes = self.bytes - kept.size() + record.size();
        *kept = record;
        let changes = self.writes.iter().map(|write| &write.record).filter(|record| record.changes_key());
        self.latest.clear();
        self.latest.extend(changes.map(|record| (record.key.clone(), record.number)));
    }

    /// Sorts the unreadable writes by what is known of their arrival.
    pub(super) fn unreadable(&self) -> OutboxRepair {
        let is_known = self.is_position_known && self.mismatch.is_none();
        let (skipped, unknown) = self
            .records_after(self.header.covered)
            .filter(|record| record.kind() == RecordKind::Unreadable)
            .map(|record| record.number)
            .partition(|number| is_known && *number > self.sent);
        OutboxRepair { skipped, unknown, is_header_lost: self.is_header_lost }
    }

    /// Drops the writes up to a position that is covered.
    pub(super) fn forget(&mut self, covered: &SentPosition) {
        while let Some(KeptWrite { record, .. }) =
            self.writes.pop_front_if(|write| write.record.number <= covered.number)
        {
            self.bytes -= record.size();
            if self.latest.get(&record.key) == Some(&record.number) {
                self.latest.remove(&record.key);
            }
            self.header.covered = record.number;
            (self.header.covered_tag, self.header.covered_revision) = (record.tag, covered.revision);
        }
        self.sent = self.sent.max(self.header.covered);
    }

    pub(super) fn status(&self) -> OfflineStatus {
        OfflineStatus {
            outbox: format!("{:016x}", self.header.id),
            accepted: self.header.accepted,
            sent: self.sent,
            covered: self.header.covered,
            bytes: self.bytes,
            send_failure: self.failure.clone(),
            rejected: self.rejected(),
            cache_failure: None,
            damage: self.damage.clone(),
            mismatch: self.mismatch.clone(),
            lost: self.lost.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::first_revision_of;

    /// Creates an outbox whose writes have their numbers as tags.
    fn outbox(kinds: &[RecordKind]) -> OutboxState {
        let record = |(kind, number): (&RecordKind, u64)| OutboxRecord {
            number,
            tag: number,
            ..OutboxRecord::new(*kind, "k".into(), number.to_string().into())
        };
        OutboxState::new(OutboxHeader::default(), kinds.iter().zip(1..).map(record).collect())
    }

    fn at(number: u64, revision: u64) -> SentPosition {
        SentPosition { outbox: 0, number, tag: number, revision }
    }

    fn batch(state: &OutboxState) -> Vec<u64> {
        state.next_batch(10).iter().map(|record| record.number).collect()
    }

    #[test]
    fn a_rewound_position_makes_writes_pending_again() {
        let mut state = outbox(&[RecordKind::Enqueue, RecordKind::Enqueue, RecordKind::Put, RecordKind::Put]);
        assert_eq!(batch(&state), [1, 2]);
        state.note_position(at(4, 40));
        assert!(batch(&state).is_empty());
        assert!(state.pending_write(b"k", 39).is_some() && state.pending_write(b"k", 40).is_none());
        state.forget(&at(1, 10));
        state.note_position(at(2, 20));
        assert_eq!((batch(&state), state.lost.clone()), (vec![3], None));
        assert_eq!(state.pending_write(b"k", 99).map(|record| record.number), Some(4));
    }

    #[test]
    fn a_position_below_the_covered_one_is_an_abandoned_site_or_a_loss() {
        let (mut state, failover) = (outbox(&[RecordKind::Put; 4]), first_revision_of(1));
        state.forget(&at(3, failover + 5));
        assert!(state.find_mismatch(&at(1, 10), 50).is_some_and(|why| why.contains("left behind")));
        assert_eq!(state.find_mismatch(&at(1, 10), first_revision_of(257)), None);
        state.note_position(at(1, 10));
        assert_eq!((batch(&state), state.lost.clone()), (vec![4], Some(2..=3)));
    }

    #[test]
    fn a_write_of_another_folder_is_a_mismatch() {
        let mut state = outbox(&[RecordKind::Put; 3]);
        state.forget(&at(2, 20));
        for number in [2, 3] {
            assert_eq!(state.find_mismatch(&at(number, 30), 30), None);
            assert!(state.find_mismatch(&SentPosition { tag: 99, ..at(number, 30) }, 30).is_some());
        }
        assert!(state.find_mismatch(&at(4, 30), 30).is_some());
    }
}
