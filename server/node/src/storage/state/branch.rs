//! Branches of a state store: another thread writes to the branch, while the original remains readable.

use super::cache::ReadCache;
use super::read::current_order;
use super::scan_cache::ScanCache;
use super::tombstone_spans::TOMBSTONES_MIN;
use super::{DeferredDrop, END_KEY, FIRST_KEY, FlushJob, Overlay, StateStore};
use bytes::Bytes;
use oarlock_state::keys::Space;
use oarlock_state::{ClearedSpan, Mutation, View};
use oarlock_types::Event;
use oarlock_types::command::successor;
use std::cell::RefCell;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Number of recent records and events that can be copied within a round.
const COPIED_RECORDS_MAX: usize = 1 << 16;

impl StateStore {
    /// Creates a branch, which can be written on another thread and then passed to [`adopt`](Self::adopt). Until
    /// then, this store can be read, but must not be written. Returns `None` while a running flush prevents it; try
    /// again after the flush. The returned job is like that of [`freeze_now`](Self::freeze_now).
    pub fn branch(&mut self) -> Option<(Self, Option<FlushJob>)> {
        let job = if self.active.len() > 0 { Some(self.freeze_now()?) } else { None };
        Some((self.branch_with(Overlay::default()), job))
    }

    /// Creates a [branch](Self::branch) with a copy of the recent records, so it neither waits for a flush nor causes one.
    /// Its entry must not clear a span. Returns `None` if there is too much to copy.
    pub fn branch_without_flush(&mut self) -> Option<Self> {
        if self.active.len() > COPIED_RECORDS_MAX || self.active.bytes() >= self.options.freeze_bytes {
            return None;
        }
        self.copied_records = Some(self.active.len());
        Some(self.branch_with(self.active.clone()))
    }

    fn branch_with(&self, active: Overlay) -> Self {
        Self {
            base: Arc::clone(&self.base),
            options: self.options,
            active,
            active_order: RefCell::default(),
            frozen: Arc::clone(&self.frozen),
            frozen_order: RefCell::default(),
            flushing: self.flushing,
            copied_records: None,
            cache: RefCell::new(ReadCache::new(self.options.cache_bytes)),
            scan_cache: ScanCache::new(0),
            tombstone_spans: self.tombstone_spans.clone(),
            applied: self.applied,
            durable_applied: self.durable_applied,
        }
    }

    /// Writes the changes of the only entry of a branch, as [`apply_large`](oarlock_state::Machine::apply_large) returns
    /// them. Also sorts the records, so that the next scan need not do it.
    pub fn write_large(
        &mut self,
        events: Vec<Event>,
        cleared: Option<ClearedSpan>,
        mutations: Vec<Mutation>,
        applied: u64,
    ) {
        self.active.add_events(events);
        if let Some(span) = cleared {
            let removed = self.active.clear(span.clone());
            self.tombstone_spans.get_mut().add(&span.from, &span.to, removed);
            self.cache.replace(ReadCache::new(self.options.cache_bytes));
        }

        let removals =
            mutations.iter().filter(|change| change.value.is_none() && change.key[0] == Space::Kv.byte());
        let removed = removals.map(|change| change.key.clone()).collect();
        self.write(mutations, applied);
        drop(current_order(&self.active_order, &self.active, FIRST_KEY, END_KEY));
        self.find_tombstone_spans(removed);
    }

    /// Scans over removed keys, so that later scans skip them. The first scan reads all their old values from disk in
    /// one step, which must not happen on the thread that answers keep-alives.
    fn find_tombstone_spans(&self, mut removed: Vec<Bytes>) {
        removed.sort_unstable();
        let mut rest = &removed[..];
        while rest.len() >= TOMBSTONES_MIN {
            let mut passed = rest.len();
            self.scan_heads(&rest[0], &successor(&rest[passed - 1]), false, &mut |visible, _| {
                passed = rest.partition_point(|key| key[..] < *visible);
                ControlFlow::Break(())
            });
            // Scattered removals make no span, so not each of them is worth a scan.
            rest = &rest[passed.max(TOMBSTONES_MIN)..];
        }
    }

    /// Replaces this store's content by that of its branch. Returns unused data for dropping.
    ///
    /// # Panics
    /// This store was written since the branch was created.
    pub fn adopt(&mut self, branch: Self) -> DeferredDrop {
        let records_at_branch = self.copied_records.take().unwrap_or(0);
        assert_eq!(
            self.active.len(),
            records_at_branch,
            "a state that somebody else goes on with was written"
        );
        let Self { active, active_order, frozen, frozen_order, cache, tombstone_spans, applied, .. } = branch;
        assert!(applied >= self.applied, "entry {applied} is applied after entry {}", self.applied);
        let old_active = std::mem::replace(&mut self.active, active);
        let old_order = std::mem::replace(&mut self.active_order, active_order);
        self.applied = applied;
        self.tombstone_spans = tombstone_spans;
        // The branch's cache has the current values, the old one does not.
        let cache = self.cache.replace(cache.into_inner());
        Box::new((old_active, old_order, frozen, frozen_order, cache))
    }
}
