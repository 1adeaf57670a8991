//! Storage of the replicated state: recent records in memory, above a store on disk.
//!
//! ```text
//! active overlay   latest changes; grows with every write
//! frozen overlay   being written to disk by a [`FlushJob`] in the background
//! base             a [`BaseStore`] on disk
//! ```
//!
//! A flush writes the frozen overlay and its applied index in one atomic batch. So the store on disk always contains
//! the state after a whole number of entries, and replaying the log from there gives the same state again. Values
//! that were overwritten between two flushes are never written.

mod branch;
mod cache;
mod merge;
mod overlay;
mod read;
mod scan_cache;
#[cfg(test)]
mod tests;
mod tombstone_spans;

use self::cache::ReadCache;
use self::overlay::{KeyOrder, Overlay};
use self::scan_cache::ScanCache;
use self::tombstone_spans::{BYTES_PER_TOMBSTONE, TOMBSTONES_MIN, TombstoneSpans};
use super::table_damage::give_up_if_caught;
use super::{BaseStore, StorageError, StorageResult};
use bytes::Bytes;
use oarlock_state::keys::Space;
use oarlock_state::{Mutation, View};
use oarlock_types::Event;
use std::any::Any;
use std::cell::RefCell;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// Key of the applied index in the base. It comes before all keys of the state, and scans never visit it.
pub(super) const APPLIED_KEY: &[u8] = b"\0applied";
/// Key of the saved index that counts keys. Like [`APPLIED_KEY`], it is not part of the state.
const COUNT_INDEX_KEY: &[u8] = b"\0counts";
/// Lower bound of the state's keys.
pub(super) const FIRST_KEY: &[u8] = &[1];
/// Upper bound of the state's keys, exclusive.
pub(super) const END_KEY: &[u8] = &[0xff];
/// Time for which [`FlushJob::run`] waits for free disk space. Merging tables temporarily needs as much space again as the
/// tables have.
const DISK_FULL_TIMEOUT: Duration = Duration::from_secs(10);
const DISK_FULL_PAUSE: Duration = Duration::from_millis(50);
/// Factor by which both overlays together may exceed the limit of one before writers must wait for the flush.
const OVERFULL_THRESHOLDS: usize = 4;

/// Limits for flushes and the cache, and the reaction to errors of the base.
#[derive(Clone, Copy, Debug)]
pub struct StateOptions {
    /// Size of the active overlay at which it should be flushed, in bytes.
    pub freeze_bytes: usize,
    /// Number of records in the active overlay at which it should be flushed.
    pub freeze_records: usize,
    /// Number of tombstones in the active overlay at which it should be flushed. Until they are on disk, the first
    /// scan of their range passes over them and the removed records.
    pub freeze_removals: usize,
    /// Size of the cache for recently read values, in bytes.
    pub cache_bytes: usize,
    /// Size of the cache for recently scanned records, in bytes.
    pub scan_cache_bytes: usize,
    /// Stops the member. A view has no way to report an error, and must not return a wrong result.
    pub on_failure: fn(&StorageError) -> !,
}

impl Default for StateOptions {
    fn default() -> Self {
        Self {
            freeze_bytes: 64 << 20,
            freeze_records: 400_000,
            freeze_removals: 16_384,
            cache_bytes: 128 << 20,
            scan_cache_bytes: 1 << 20,
            on_failure: panic_on_failure,
        }
    }
}

fn panic_on_failure(error: &StorageError) -> ! {
    panic!("{error}")
}

/// The replicated state: a writable [`View`], which is flushed to disk in the background.
pub struct StateStore {
    base: Arc<dyn BaseStore>,
    options: StateOptions,
    active: Overlay,
    active_order: RefCell<KeyOrder>,
    /// Records that are being flushed. Empty unless `flushing`.
    frozen: Arc<Overlay>,
    frozen_order: RefCell<KeyOrder>,
    flushing: bool,
    /// Number of the records in `active` while a branch has a copy of them.
    copied_records: Option<usize>,
    /// Current values from any layer.
    cache: RefCell<ReadCache>,
    scan_cache: ScanCache,
    tombstone_spans: RefCell<TombstoneSpans>,
    applied: u64,
    durable_applied: u64,
}

/// Writes a frozen overlay to disk. Run it on any thread, and pass the result to [`StateStore::flushed`]. If it is
/// dropped instead, the records remain readable, but no further flush can begin.
#[must_use = "the state is written when the job runs"]
pub struct FlushJob {
    base: Arc<dyn BaseStore>,
    overlay: Arc<Overlay>,
    applied: u64,
    count_index: Option<Bytes>,
}

/// Data that is no longer used. Freeing it takes long, so drop it on a thread that may block.
pub type DeferredDrop = Box<dyn Any + Send>;

/// Proof that a frozen overlay is durable.
#[derive(Debug)]
pub struct FlushDone {
    applied: u64,
}

impl std::fmt::Debug for FlushJob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FlushJob").field("applied", &self.applied).finish_non_exhaustive()
    }
}

impl FlushJob {
    /// Like [`attempt`](Self::attempt), but waits some seconds for free disk space.
    ///
    /// # Errors
    /// Errors of the base.
    pub fn run(self) -> StorageResult<FlushDone> {
        let begun = Instant::now();
        loop {
            match self.attempt() {
                Err(error) if error.is_full() && begun.elapsed() < DISK_FULL_TIMEOUT => {
                    thread::sleep(DISK_FULL_PAUSE)
                }
                result => return result,
            }
        }
    }

    /// Writes the overlay and its applied index in one batch, and waits until it is durable.
    ///
    /// # Errors
    /// Errors of the base. If the disk is [full](StorageError::is_full), the call may be repeated. Otherwise the member
    /// must stop.
    pub fn attempt(&self) -> StorageResult<FlushDone> {
        let applied = Bytes::copy_from_slice(&self.applied.to_be_bytes());
        let index = std::iter::once((Bytes::from_static(APPLIED_KEY), Some(applied)));
        if oarlock_state::planted("index_before_data") {
            self.base.write(&mut index.clone())?;
        }
        let counts = self.count_index.clone().map(|saved| (Bytes::from_static(COUNT_INDEX_KEY), Some(saved)));
        self.base.write(&mut index.chain(counts).chain(self.overlay.changes()))?;
        Ok(FlushDone { applied: self.applied })
    }

    /// Makes the flush store the index that counts keys, too.
    pub fn with_count_index(self, saved: Bytes) -> Self {
        Self { count_index: Some(saved), ..self }
    }

    /// Applied index that the flush makes durable.
    pub fn applied(&self) -> u64 {
        self.applied
    }
}

impl StateStore {
    /// Opens the state that `base` contains.
    ///
    /// # Errors
    /// Errors of the base, or an invalid applied index.
    pub fn open(base: Arc<dyn BaseStore>, options: StateOptions) -> StorageResult<Self> {
        let applied = read_applied(&*base)?;
        Ok(Self {
            base,
            options,
            active: Overlay::default(),
            active_order: RefCell::default(),
            frozen: Arc::default(),
            frozen_order: RefCell::default(),
            flushing: false,
            copied_records: None,
            cache: RefCell::new(ReadCache::new(options.cache_bytes)),
            scan_cache: ScanCache::new(options.scan_cache_bytes),
            tombstone_spans: RefCell::default(),
            applied,
            durable_applied: applied,
        })
    }

    /// Writes the changes of the entry `applied`: its mutations, and the history that follows from its events.
    pub fn write_with_events(&mut self, events: Vec<Event>, mutations: Vec<Mutation>, applied: u64) {
        self.active.add_events(events);
        self.write(mutations, applied);
    }

    /// Events of the last entry that was written by [`write_with_events`](Self::write_with_events). Empty after the
    /// next flush has begun.
    pub fn latest_events(&self) -> &[Event] {
        self.active.latest()
    }

    /// Writes the mutations of the entries up to `applied`, in memory only.
    pub fn write(&mut self, mutations: Vec<Mutation>, applied: u64) {
        assert!(applied >= self.applied, "entry {applied} is applied after entry {}", self.applied);
        let (cache, tombstone_spans) = (self.cache.get_mut(), self.tombstone_spans.get_mut());
        self.active.reserve(mutations.len());
        let mut large_removals = Vec::new();
        for mutation in mutations {
            if mutation.value.is_some() {
                tombstone_spans.split_at(&mutation.key);
            } else if mutation.key[0] == Space::Kv.byte() {
                // The delete of a single key has just read its value, unless scans can pass over it without reading it.
                let tombstones = cache.value_bytes(&mutation.key) / BYTES_PER_TOMBSTONE;
                if tombstones >= TOMBSTONES_MIN {
                    large_removals.push((mutation.key.clone(), tombstones));
                }
            }
            cache.update_cached(&mutation.key, mutation.value.as_ref());
            self.active.put(mutation);
        }
        self.applied = applied;

        for (key, tombstones) in large_removals {
            self.skip_from_now_on(&key, tombstones);
        }
    }

    /// Makes scans skip from a removed key to the next visible one. Otherwise one step of a list would read the values
    /// of any number of earlier deletes from disk, on the thread that answers keep-alives.
    fn skip_from_now_on(&mut self, removed: &[u8], tombstones: usize) {
        let space_end = [Space::Kv.byte() + 1];
        let mut next = space_end.to_vec();
        self.scan_heads(removed, &space_end, false, &mut |visible, _| {
            next = visible.to_vec();
            ControlFlow::Break(())
        });
        if *removed < *next {
            self.tombstone_spans.get_mut().add(removed, &next, tombstones);
        }
    }

    /// Begins a flush if the active overlay has reached a limit and no flush is running.
    pub fn maybe_freeze(&mut self) -> Option<FlushJob> {
        let due = self.active.bytes() >= self.options.freeze_bytes
            || self.active.len() >= self.options.freeze_records
            || self.active.hidden() >= self.options.freeze_removals;
        if due { self.freeze_now() } else { None }
    }

    /// Begins a flush of everything written so far, unless one is running, everything is durable, or a branch has a copy.
    pub fn freeze_now(&mut self) -> Option<FlushJob> {
        // The copy takes its new keys for absent on disk, so it would not write their removal.
        if self.copied_records.is_some() {
            return None;
        }
        if self.flushing || (self.active.len() == 0 && self.applied == self.durable_applied) {
            return None;
        }
        let next = self.active.next(self.options.freeze_bytes);
        self.frozen = Arc::new(std::mem::replace(&mut self.active, next));
        self.frozen_order.replace(self.active_order.take());
        self.flushing = true;
        let overlay = Arc::clone(&self.frozen);
        Some(FlushJob { base: Arc::clone(&self.base), overlay, applied: self.applied, count_index: None })
    }

    /// Reports that a flush is done. Returns the flushed data for dropping.
    pub fn flushed(&mut self, done: FlushDone) -> DeferredDrop {
        assert!(self.flushing && done.applied >= self.durable_applied, "the flush belongs to another state");
        self.flushing = false;
        self.durable_applied = done.applied;
        let overlay = std::mem::take(&mut self.frozen);
        Box::new((overlay, self.frozen_order.take(), self.scan_cache.take()))
    }

    /// Index of the last entry whose mutations were written.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Index of the last entry whose effects survive a power failure.
    pub fn durable_applied(&self) -> u64 {
        self.durable_applied
    }

    /// Size of the records that are not on disk yet, in bytes.
    pub fn overlay_bytes(&self) -> usize {
        self.active.bytes() + self.frozen.bytes()
    }

    /// Returns whether writers must wait for the running flush, because the overlays are too large.
    pub fn is_overfull(&self) -> bool {
        self.is_flush_late() && self.overlay_bytes() >= OVERFULL_THRESHOLDS * self.options.freeze_bytes
    }

    /// Returns whether a flush is still running although the active overlay is large enough for the next one.
    pub fn is_flush_late(&self) -> bool {
        self.flushing && self.active.bytes() >= self.options.freeze_bytes
    }

    /// Size of the events on disk and in memory, in bytes. They contain each current and each retained value once.
    pub fn history_bytes(&self) -> u64 {
        let stored = self.base.history_bytes();
        // The base has the frozen events some time before the flush is reported.
        let is_written =
            self.flushing && read_applied(&*self.base).is_ok_and(|index| index > self.durable_applied);
        let frozen = if is_written { 0 } else { self.frozen.event_bytes() };
        stored + (frozen + self.active.event_bytes()) as u64
    }

    /// Returns whether removals of compacted history have yet to reach the disk.
    pub fn has_unflushed_history_removals(&self) -> bool {
        self.active.has_history_removals() || self.frozen.has_history_removals()
    }

    /// Returns whether a flush is running.
    pub fn is_flushing(&self) -> bool {
        self.flushing
    }

    /// Sorts up to `most` of the records that the next scan of a space would have to sort first, in each overlay.
    /// Returns true if none are left.
    pub fn sort_step(&mut self, space: Space, most: usize) -> bool {
        let is_active_sorted = self.active_order.get_mut().update_some(&self.active, space, most);
        let is_frozen_sorted = self.frozen_order.get_mut().update_some(&self.frozen, space, most);
        is_active_sorted && is_frozen_sorted
    }

    /// The last index of key counts that a flush has stored.
    pub fn saved_count_index(&self) -> Option<Bytes> {
        self.value_or_stop(self.base.get(COUNT_INDEX_KEY))
    }

    /// The store on disk.
    pub fn base(&self) -> &Arc<dyn BaseStore> {
        &self.base
    }

    fn value_or_stop<T>(&self, result: StorageResult<T>) -> T {
        match result {
            Ok(value) => value,
            Err(error) => (self.options.on_failure)(&give_up_if_caught(error)),
        }
    }
}

/// The applied index that a base contains; 0 before the first flush.
pub(super) fn read_applied(base: &dyn BaseStore) -> StorageResult<u64> {
    let Some(bytes) = base.get(APPLIED_KEY)? else {
        return Ok(0);
    };
    let bytes: [u8; 8] = bytes[..].try_into().map_err(|_| {
        StorageError::State(format!(
            "its applied index has {} bytes instead of 8; the store is damaged",
            bytes.len()
        ))
    })?;
    Ok(u64::from_be_bytes(bytes))
}
