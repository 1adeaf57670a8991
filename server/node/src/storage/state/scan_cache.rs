//! Cache of what scans have found in the base.
//!
//! Most scans repeat the same ranges: a registry, the waiters of a lock, the entries of a queue. In the base, each would
//! search all tables, copy every value, and pass over all removed records that no merge has dropped yet.
//!
//! Writes do not change the cache, because the overlays hide what is outdated in it. So it is valid until a flushed overlay
//! is dropped. It has only whole records, so that it serves scans with and without values.

use crate::storage::{BaseStore, NeedsValue, StorageResult};
use bytes::Bytes;
use oarlock_state::RecordHead;
use oarlock_state::view::VisitHead;
use oarlock_types::command::successor;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Number of scans of the base after which all spans are dropped, so that other ranges get their turn.
const MISSES_MAX: usize = if cfg!(test) { 32 } else { 4096 };
/// Size limit of a span's two ends, in bytes. Each miss adds at most one span, so all ends take at most 4 MiB.
const ENDS_BYTES_MAX: usize = 1024;
/// Bytes counted for a record besides its key and value. That is more than it takes, and limits the time to free them all.
const RECORD_OVERHEAD_BYTES: usize = 384;

/// Spans of keys, each with all records that the base has in it.
pub(super) struct ScanCache {
    bytes_max: usize,
    /// Never borrowed while a visitor runs.
    content: RefCell<CachedSpans>,
}

#[derive(Default)]
struct CachedSpans {
    /// Spans by their first key. They do not overlap.
    spans: BTreeMap<Bytes, Arc<CachedSpan>>,
    bytes: usize,
    misses: usize,
}

/// The records of `[from, to)`, in ascending order.
struct CachedSpan {
    from: Bytes,
    to: Bytes,
    records: Vec<(Bytes, RecordHead)>,
}

impl ScanCache {
    /// Creates a cache for `bytes_max` bytes of records. Spans without records are kept in any case.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, content: RefCell::default() }
    }

    /// Empties the cache. The result can be freed on another thread.
    pub(super) fn take(&mut self) -> impl Send + use<> {
        self.content.take()
    }

    /// Visits the base's records in `[from, to)`.
    pub(super) fn scan(
        &self,
        base: &dyn BaseStore,
        (from, to): (&[u8], &[u8]),
        reverse: bool,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitHead<'_>,
    ) -> StorageResult<()> {
        let mut previous: Option<Arc<CachedSpan>> = None;
        loop {
            let (from, to) = match &previous {
                None => (from, to),
                Some(span) if reverse => (from, &span.from[..]),
                Some(span) => (&span.to[..], to),
            };
            if from >= to {
                return Ok(());
            }

            // After a miss, the base gives all the rest: a new search behind each cached span could take longer.
            let Some(span) = self.content.borrow().first_in(from, to, reverse) else {
                return self.scan_base(base, (from, to), (from, to), reverse, needs_value, visit);
            };
            let gap = if reverse { (&span.to[..], to) } else { (from, &span.from[..]) };
            if gap.0 < gap.1 {
                return self.scan_base(base, (from, to), gap, reverse, needs_value, visit);
            }

            if span.visit(from, to, reverse, visit).is_break() {
                return Ok(());
            }
            previous = Some(span);
        }
    }

    /// Scans a range of the base, and caches its beginning: as much of `gap` as the scan reaches, and as fits.
    fn scan_base(
        &self,
        base: &dyn BaseStore,
        (from, to): (&[u8], &[u8]),
        gap: (&[u8], &[u8]),
        reverse: bool,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitHead<'_>,
    ) -> StorageResult<()> {
        let mut room = self.bytes_max.saturating_sub(self.content.borrow().bytes);
        let mut span = CachedSpan {
            from: Bytes::copy_from_slice(gap.0),
            to: Bytes::copy_from_slice(gap.1),
            records: Vec::new(),
        };

        let mut is_collecting = true;
        base.scan_heads((from, to), reverse, needs_value, &mut |key, bytes, omitted| {
            let head = RecordHead { bytes: Bytes::copy_from_slice(bytes), omitted };
            let flow = visit(key, &head);
            is_collecting = is_collecting && gap.0 <= key && key < gap.1;
            if !is_collecting {
                return flow;
            }

            match room.checked_sub(record_bytes(key, bytes)) {
                Some(left) if omitted.is_none() => {
                    room = left;
                    span.records.push((Bytes::copy_from_slice(key), head));
                    if flow.is_break() {
                        span.end_after(key, reverse);
                    }
                }
                Some(_) | None => {
                    is_collecting = false;
                    span.end_before(key, reverse);
                }
            }
            flow
        })?;

        if reverse {
            span.records.reverse();
        }
        self.content.borrow_mut().add(span);
        Ok(())
    }
}

impl CachedSpans {
    /// Returns the span that a scan of `[from, to)` meets first.
    fn first_in(&self, from: &[u8], to: &[u8], reverse: bool) -> Option<Arc<CachedSpan>> {
        let last_start = if reverse { Excluded(to) } else { Included(from) };
        let before = self.spans.range::<[u8], _>((Unbounded, last_start)).next_back();
        let later = || self.spans.range::<[u8], _>((Included(from), Excluded(to))).next();
        before.filter(|(_, span)| span.to[..] > *from).or_else(later).map(|(_, span)| Arc::clone(span))
    }

    fn add(&mut self, span: CachedSpan) {
        self.misses += 1;
        if self.misses > MISSES_MAX {
            *self = Self::default();
        }

        let is_useful = span.from < span.to && span.from.len() + span.to.len() <= ENDS_BYTES_MAX;
        // The visitor may have scanned the same range.
        if is_useful && self.first_in(&span.from, &span.to, false).is_none() {
            self.bytes +=
                span.records.iter().map(|(key, head)| record_bytes(key, &head.bytes)).sum::<usize>();
            self.spans.insert(span.from.clone(), Arc::new(span));
        }
    }
}

impl CachedSpan {
    fn visit(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) -> ControlFlow<()> {
        let index = |bound: &[u8]| self.records.partition_point(|(key, _)| key[..] < *bound);
        let mut records = self.records[index(from)..index(to)].iter();
        let step = |(key, head): &(Bytes, RecordHead)| visit(key, head);
        if reverse { records.rev().try_for_each(step) } else { records.try_for_each(step) }
    }

    /// Makes `key` the last key of the span, in the direction of the scan.
    fn end_after(&mut self, key: &[u8], reverse: bool) {
        if reverse {
            self.from = Bytes::copy_from_slice(key);
        } else {
            self.to = successor(key);
        }
    }

    /// Makes `key` the first key beyond the span, in the direction of the scan.
    fn end_before(&mut self, key: &[u8], reverse: bool) {
        if reverse {
            self.from = successor(key);
        } else {
            self.to = Bytes::copy_from_slice(key);
        }
    }
}

fn record_bytes(key: &[u8], value: &[u8]) -> usize {
    key.len() + value.len() + RECORD_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::fault_disk::TestRandom;
    use crate::storage::memory::MemoryBase;
    use std::collections::BTreeSet;

    /// Draws from few keys, many of which are the direct successors of others.
    fn key(random: &mut TestRandom) -> Bytes {
        (0..=random.below(4)).map(|_| random.below(3) as u8).collect()
    }

    #[test]
    fn any_scans_see_the_base_and_keep_to_the_limits() -> StorageResult<()> {
        for seed in 0..200 {
            let mut random = TestRandom(seed);
            let keys: BTreeSet<Bytes> = (0..random.below(80)).map(|_| key(&mut random)).collect();
            let base = MemoryBase::new();
            base.write(&mut keys.iter().map(|key| (key.clone(), Some(key.clone()))))?;
            let cache = ScanCache::new(random.below(50) as usize * RECORD_OVERHEAD_BYTES);

            for _ in 0..100 {
                let mut ends = [key(&mut random), key(&mut random)];
                ends.sort();
                let [from, to] = ends;
                let reverse = random.below(2) == 0;
                let limit = 1 + random.below(20) as usize;

                let mut found = Vec::new();
                cache.scan(&base, (&from, &to), reverse, &|_| true, &mut |key, head| {
                    assert_eq!(key, head.bytes);
                    found.push(head.bytes.clone());
                    if found.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                })?;

                let mut expected: Vec<Bytes> = keys.range(from..to).cloned().collect();
                if reverse {
                    expected.reverse();
                }
                expected.truncate(limit);
                assert_eq!(found, expected, "seed {seed}");
                let content = cache.content.borrow();
                assert!(
                    content.bytes <= cache.bytes_max && content.spans.len() <= MISSES_MAX + 1,
                    "seed {seed}"
                );
            }
        }
        Ok(())
    }
}
