//! The removal of a large range in two parts, of which only the short second one delays other writes.
//!
//! 1. A [`RemovalScan`] visits the keys, and gets the memory for their events. It can run in steps between other
//!    entries, before the removal is in the log.
//! 2. The removal makes the events from that list, and [clears](ClearedSpan) the range without a mutation for each key.
//!    Only the keys that were written after their visit are read again, and removed one by one.
//!
//! **Invariant:** replies, events and the new state are exactly those of [`delete`](super::delete). So each member may
//! choose the way for itself.

use crate::digest::DigestSum;
use crate::entry::bytes_arena::BytesArena;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::kv::{self, KeyEntry, KeyHead};
use crate::read_cost::record_cost;
use crate::view::{ClearedSpan, Mutation, View};
use bytes::Bytes;
use oarlock_types::command::{Command, KeyRange, KvOp, KvTxn, Rejection};
use oarlock_types::event::{Event, EventKind, Keyspace};
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::DELETE_RANGE_KEYS_MAX;
use std::collections::BTreeSet;
use std::mem::MaybeUninit;
use std::ops::ControlFlow;

/// Memory for the written keys at which a scan is given up, in bytes. Reading so many again would save nothing.
const WRITTEN_BYTES_MAX: usize = 8 << 20;
/// Memory of a written key beyond its length, in bytes.
const WRITTEN_OVERHEAD_BYTES: usize = 64;
/// Number of events whose memory costs as much to get as one record costs to scan.
const EVENTS_PER_RECORD: usize = 4;

/// The keys of a range, as far as they were visited. It must [follow](Self::follow) every entry that is applied.
#[derive(Debug)]
pub struct RemovalScan {
    range: KeyRange,
    /// First full key of the range, and the first one beyond it.
    span: keys::StoredSpan,
    /// First full key that is not visited yet; `None` when the scan is complete.
    next: Option<Bytes>,
    /// The visited keys in order, in blocks of [`kv::BLOCK_RECORDS`].
    blocks: Vec<Vec<ScannedKey>>,
    count: usize,
    /// Number of visited keys that belong to a session.
    owned: usize,
    /// Keys that were created, changed or removed behind the scan. Their entries in `blocks` are outdated.
    written: BTreeSet<Bytes>,
    written_bytes: usize,
    /// An empty list with the capacity for the events of the removal.
    events: Vec<Event>,
    /// Number of places in `events` whose memory the system has provided.
    prepared_events: usize,
}

/// A visited key, with the facts about its record that its removal needs.
#[derive(Debug)]
struct ScannedKey {
    key: Bytes,
    changed: (Revision, u32),
    owner: SessionId,
    /// The record's part of the digest, as bytes because the alignment of `u128` would enlarge the list.
    hash: [u8; 16],
}

impl RemovalScan {
    /// Returns the first range that a command may remove as a whole, without returning its records.
    pub fn range_of(command: &Command) -> Option<&KeyRange> {
        let Command::Txn(txn) = command else { return None };
        first_removed_range(txn)
    }

    /// Returns the range of an operation that a scan can execute.
    pub(crate) fn range_of_operation(op: &KvOp) -> Option<&KeyRange> {
        match op {
            KvOp::Delete { range: range @ KeyRange::Span { .. }, want_previous: false, limit: 0 } => {
                Some(range)
            }
            _ => None,
        }
    }

    /// Creates a scan that has visited no key yet.
    pub fn new(range: KeyRange) -> Self {
        let span = keys::kv_span(&range);
        Self {
            range,
            next: Some(span.0.clone()),
            span,
            blocks: Vec::new(),
            count: 0,
            owned: 0,
            written: BTreeSet::new(),
            written_bytes: 0,
            events: Vec::new(),
            prepared_events: 0,
        }
    }

    /// The range of the scan.
    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    /// Notes the keys that an entry has written behind the scan. Returns false if they are too many by now, and the
    /// scan should be dropped.
    pub fn follow(&mut self, mutations: &[Mutation]) -> bool {
        let visited = &self.span.0..self.next.as_ref().unwrap_or(&self.span.1);
        for mutation in mutations.iter().filter(|mutation| visited.contains(&&mutation.key)) {
            if self.written.insert(Bytes::copy_from_slice(&mutation.key[1..])) {
                self.written_bytes += mutation.key.len() + WRITTEN_OVERHEAD_BYTES;
            }
        }
        self.written_bytes <= WRITTEN_BYTES_MAX
    }

    /// Visits further keys, up to `most` in records plus KiB. Returns the number of visited keys once the scan is
    /// complete.
    ///
    /// # Errors
    /// The scan has visited more keys than one write may remove.
    pub fn step(&mut self, view: &dyn View, most: usize) -> Result<Option<usize>, Rejection> {
        self.visit(view, most, DELETE_RANGE_KEYS_MAX);
        kv::check_count(self.count)?;
        Ok(self.next.is_none().then_some(self.count))
    }

    /// Visits further keys until they have cost `cost_max`, or until the scan has more than `count_max`.
    fn visit(&mut self, view: &dyn View, cost_max: usize, count_max: usize) {
        let Some(from) = self.next.take() else { return };
        let mut cost = 0;
        let mut arena = BytesArena::default();
        view.scan_heads(&from, &self.span.1.clone(), false, &mut |full, stored| {
            if cost >= cost_max || self.count > count_max {
                self.next = Some(Bytes::copy_from_slice(full));
                return ControlFlow::Break(());
            }
            let KeyHead { changed, owner, .. } = KeyHead::decode(stored);
            let hash = stored.hash(full).to_le_bytes();
            cost += record_cost(full.len() + stored.bytes.len());
            self.push(ScannedKey { key: arena.copy(&full[1..]), changed, owner, hash });
            ControlFlow::Continue(())
        });
    }

    fn push(&mut self, key: ScannedKey) {
        if self.count.is_multiple_of(kv::BLOCK_RECORDS) {
            self.blocks.push(Vec::with_capacity(self.count.clamp(1, kv::BLOCK_RECORDS)));
        }
        self.count += 1;
        self.owned += usize::from(key.owner != SessionId(0));
        self.blocks.last_mut().expect("the first key has added one").push(key);
    }

    /// Gets a part of the memory for the events of a complete scan, at the cost of `most` records. Returns true if none
    /// is missing. The system provides a page only at the first write to it, which takes longer than making its events.
    pub fn prepare_events(&mut self, most: usize) -> bool {
        // The spare places are for written keys, and for the entry's other events.
        self.events.reserve_exact(self.count + self.count / 4);
        let until = self.count.min(self.prepared_events + most * EVENTS_PER_RECORD);
        self.events.spare_capacity_mut()[self.prepared_events..until].fill_with(MaybeUninit::zeroed);
        self.prepared_events = until;
        until == self.count
    }

    /// Completes the scan, and removes its range in the open transaction. Returns the number of removed keys.
    pub(crate) fn execute(mut self, overlay: &mut EntryOverlay<'_>) -> Result<u64, Rejection> {
        // The scan reads the state before the entry, so the entry's own changes count as written behind it.
        let changed = overlay.changed_keys(&self.span);
        self.written.extend(changed.iter().map(|full| full.slice(1..)));

        // Any written key may be gone. With more keys than both limits together, the range certainly has too many.
        self.visit(overlay.before_entry(), usize::MAX, DELETE_RANGE_KEYS_MAX + self.written.len());
        check_count(self.count.saturating_sub(self.written.len()))?;
        assert!(self.next.is_none(), "only too many keys end the last visit");

        overlay.offer_event_list(std::mem::take(&mut self.events));
        overlay.reserve(self.owned + self.written.len(), self.count + self.written.len());
        let first_event = overlay.event_count();
        let sum = remove_keys(overlay, self.blocks.into_iter().flatten(), self.written);
        let events = first_event..overlay.event_count();
        let removed = events.len();
        check_count(removed)?;

        // This comes last, because it hides the records of the written keys, too.
        if removed > 0 {
            let (from, to) = self.span;
            overlay.clear(ClearedSpan { from, to, revision: overlay.revision(), events }, sum);
        }
        Ok(removed as u64)
    }
}

fn first_removed_range(txn: &KvTxn) -> Option<&KeyRange> {
    txn.then.iter().chain(&txn.otherwise).find_map(|op| match op {
        KvOp::Txn(inner) => first_removed_range(inner),
        _ => RemovalScan::range_of_operation(op),
    })
}

/// Rejects too many keys with the number that [`kv::delete`] names, which stops at the first key too many.
fn check_count(keys: usize) -> Result<(), Rejection> {
    kv::check_count(keys.min(DELETE_RANGE_KEYS_MAX + 1))
}

/// Makes the events of the scanned keys, and removes the written ones, together in order. Returns the part of the
/// digest that the scanned keys make up; the written ones have mutations, which the overlay counts.
fn remove_keys(
    overlay: &mut EntryOverlay<'_>,
    scanned: impl Iterator<Item = ScannedKey>,
    written: BTreeSet<Bytes>,
) -> DigestSum {
    let mut sum = DigestSum::default();
    let mut written = written.into_iter().peekable();
    for ScannedKey { key, changed, owner, hash } in scanned {
        while let Some(earlier) = written.next_if(|other| *other < key) {
            remove_if_present(overlay, &earlier);
        }
        // An outdated entry is skipped. Its key is removed before the next one.
        if written.peek() == Some(&key) {
            continue;
        }

        let at = overlay.change();
        sum.replace(0, u128::from_le_bytes(hash));
        overlay.detach(owner, Keyspace::Kv, &key);
        overlay.record(at, Keyspace::Kv, key, EventKind::Delete, Some(changed));
    }
    written.for_each(|later| remove_if_present(overlay, &later));
    sum
}

fn remove_if_present(overlay: &mut EntryOverlay<'_>, key: &Bytes) {
    let found = KeyEntry::look_up(overlay, key);
    if found.record.is_some() {
        let at = overlay.change();
        found.remove(overlay, at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryView;
    use crate::entry::counters::Counters;
    use crate::kv::KeyRecord;

    fn put(key: &str) -> Mutation {
        let record = KeyRecord {
            create_revision: Revision(1),
            changed: (Revision(1), 0),
            version: 1,
            owner: SessionId(0),
            value: Bytes::new(),
        };
        Mutation::new(keys::kv(key.as_bytes()), Some(record.encode()))
    }

    #[test]
    fn only_many_writes_behind_a_scan_end_it() {
        let mut view = MemoryView::default();
        view.write(&[put("k1"), put("k3")]);
        let mut scan = RemovalScan::new(KeyRange::prefix(b"k"));
        assert_eq!(scan.step(&view, 1), Ok(None));

        let many = |prefix: &str| -> Vec<Mutation> {
            (0..WRITTEN_BYTES_MAX / 1_000).map(|number| put(&format!("{prefix}{number:01000}"))).collect()
        };
        assert!(scan.follow(&many("a")) && scan.follow(&many("k4")));
        assert!(!scan.follow(&many("k2")));
    }

    #[test]
    #[ignore = "takes long"]
    fn writes_behind_a_scan_count_towards_the_limit() {
        let all = KeyRange::prefix(b"");
        let mut view = MemoryView::default();
        (0..DELETE_RANGE_KEYS_MAX).for_each(|number| view.write(&[put(&format!("{number:07}"))]));

        let too_many = kv::check_count(DELETE_RANGE_KEYS_MAX + 1).map(|()| 0);
        let removal = |key: &str| Mutation { value: None, ..put(key) };
        for (mutations, expected) in
            [([put("a"), put("b")], too_many), ([removal("0000000"), removal("a")], Ok(1_000_000))]
        {
            let mut scan = RemovalScan::new(all.clone());
            // The second scan stops at the first key too many.
            assert_eq!(scan.step(&view, usize::MAX).is_ok(), expected.is_err());
            view.write(&mutations);
            assert!(scan.follow(&mutations));
            assert_eq!(scan.execute(&mut EntryOverlay::new(&view, Counters::FRESH)), expected);
        }
    }
}
