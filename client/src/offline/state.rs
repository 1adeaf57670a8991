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
    /// Reason why a prefetched range is not updated or not saved.
    pub cache_failure: Option<String>,
    /// Description of the damage to the outbox's file. Writes are refused until a [repair](super::Offline::repair).
    pub damage: Option<String>,
    /// Reason why the cluster's record of this outbox does not fit the folder. Writes are accepted, but not sent.
    pub mismatch: Option<String>,
    /// Writes that were covered, and that the cluster no longer has, for example after a restore from a backup.
    pub lost: Option<RangeInclusive<u64>>,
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
        let Some(last) = last else { return Some(Self { outbox, number: header.base, tag: 0, revision: 0 }) };
        let text = last.text();
        let (number, tag) = text.split_once(' ')?;
        let (number, tag) = (number.parse().ok()?, u64::from_str_radix(tag, 16).ok()?);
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
    /// All writes after `header.covered`, in order.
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
    lost: Option<RangeInclusive<u64>>,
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
    pub(super) fn unseen_write(&self, key: &[u8], revision: u64) -> Option<&OutboxRecord> {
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
                 left behind by a failover. If it belongs to a new cluster instead, repair the outbox"
            ))
        } else {
            None
        }
    }

    /// Records a position that fits. If it is lower than before, the writes behind it are sent again.
    pub(super) fn note_position(&mut self, position: SentPosition) {
        let covered = self.header.covered;
        if position.number < covered {
            self.lost = Some(position.number + 1..=covered);
        }
        let sent = position.number.max(covered);
        let arrived = (self.sent.min(sent) - covered) as usize..(sent - covered) as usize;
        self.writes.range_mut(arrived).for_each(|write| write.revision = position.revision);
        (self.sent, self.position, self.mismatch) = (sent, position, None);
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
        assert!(state.unseen_write(b"k", 39).is_some() && state.unseen_write(b"k", 40).is_none());
        state.forget(&at(1, 10));
        state.note_position(at(2, 20));
        assert_eq!((batch(&state), state.lost.clone()), (vec![3], None));
        assert_eq!(state.unseen_write(b"k", 99).map(|record| record.number), Some(4));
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
