//! The removal of a large range in two parts, of which only the short second one delays other writes.
//!
//! 1. A [`RemovalScan`] visits the keys. It can run in steps between other entries, before the removal is in the log.
//! 2. The removal makes the events from that list, and [clears](ClearedSpan) the range without a mutation for each key.
//!
//! **Invariant:** replies, events and the new state are exactly those of [`delete`](super::delete). So each member may
//! choose the way for itself.

use crate::digest::DigestSum;
use crate::entry::bytes_arena::BytesArena;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::kv::{self, KeyRecord, validate};
use crate::read_cost::record_cost;
use crate::view::{ClearedSpan, Mutation, View};
use bytes::Bytes;
use oarlock_types::command::{Command, KeyRange, KvOp, KvOpReply, KvTxn, Rejection, TxnReply};
use oarlock_types::event::{EventKind, Keyspace};
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::DELETE_RANGE_KEYS_MAX;
use std::ops::ControlFlow;

/// The keys of a range, as far as they were visited. It must be dropped when a key of the range changes.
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
    /// The part of the digest that the visited records make up.
    sum: DigestSum,
}

/// A visited key, with the fields of its record that its removal needs.
#[derive(Debug)]
struct ScannedKey {
    key: Bytes,
    changed: (Revision, u32),
    owner: SessionId,
}

impl RemovalScan {
    /// Returns the range that a command removes, if it does nothing else, and returns no records.
    pub fn range_of(command: &Command) -> Option<&KeyRange> {
        let Command::Txn(KvTxn { compare, then, .. }) = command else { return None };
        match (&compare[..], &then[..]) {
            ([], [KvOp::Delete { range: range @ KeyRange::Span { .. }, want_previous: false, limit: 0 }]) => {
                Some(range)
            }
            _ => None,
        }
    }

    /// Creates a scan that has visited no key yet.
    pub fn new(range: KeyRange) -> Self {
        let span = keys::kv_span(&range);
        let next = Some(span.0.clone());
        Self { range, span, next, blocks: Vec::new(), count: 0, sum: DigestSum::default() }
    }

    /// The range of the scan.
    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    /// Returns true if one of the mutations is in the range.
    pub fn is_outdated_by(&self, mutations: &[Mutation]) -> bool {
        mutations.iter().any(|mutation| (&self.span.0..&self.span.1).contains(&&mutation.key))
    }

    /// Visits further keys, up to `most` in records plus KiB. Returns the number of all keys once the scan is complete.
    ///
    /// # Errors
    /// The range has more keys than one write may remove.
    pub fn step(&mut self, view: &dyn View, most: usize) -> Result<Option<usize>, Rejection> {
        let mut cost = 0;
        if let Some(from) = self.next.take() {
            let mut arena = BytesArena::default();
            view.scan(&from, &self.span.1.clone(), false, &mut |full, stored| {
                if cost >= most || self.count > DELETE_RANGE_KEYS_MAX {
                    self.next = Some(Bytes::copy_from_slice(full));
                    return ControlFlow::Break(());
                }
                let KeyRecord { changed, owner, .. } = KeyRecord::decode(stored);
                cost += record_cost(full.len() + stored.len());
                self.sum.add(full, stored);
                self.push(ScannedKey { key: arena.copy(&full[1..]), changed, owner });
                ControlFlow::Continue(())
            });
        }
        kv::check_count(self.count)?;
        Ok(self.next.is_none().then_some(self.count))
    }

    fn push(&mut self, key: ScannedKey) {
        if self.count.is_multiple_of(kv::BLOCK_RECORDS) {
            self.blocks.push(Vec::with_capacity(kv::BLOCK_RECORDS));
        }
        self.blocks.last_mut().expect("the first key has added one").push(key);
        self.count += 1;
    }

    /// Returns true if the entry has not touched the range so far, so that the scan may execute the removal.
    pub(crate) fn is_current_in(&self, overlay: &EntryOverlay<'_>) -> bool {
        self.span.0 < self.span.1 && !overlay.has_changed(&self.span.0, &self.span.1)
    }

    /// Completes the scan, and executes the transaction that removes its range.
    pub(crate) fn execute(
        mut self,
        overlay: &mut EntryOverlay<'_>,
        txn: &KvTxn,
    ) -> Result<TxnReply, Rejection> {
        validate::check(txn, overlay.counters.level)?;
        self.step(overlay.before_entry(), usize::MAX)?;
        let owned = self.blocks.iter().flatten().filter(|key| key.owner != SessionId(0)).count();
        overlay.reserve(owned, self.count);
        for ScannedKey { key, changed, owner } in self.blocks.into_iter().flatten() {
            let at = overlay.change();
            overlay.detach(owner, Keyspace::Kv, &key);
            overlay.record(at, Keyspace::Kv, key, EventKind::Delete, Some(changed));
        }
        if self.count > 0 {
            let (from, to) = self.span;
            overlay.clear(ClearedSpan { from, to, revision: overlay.revision() }, self.sum);
        }
        let removed = KvOpReply::Delete { deleted: self.count as u64, previous: Vec::new() };
        Ok(TxnReply { succeeded: true, results: vec![removed] })
    }
}
