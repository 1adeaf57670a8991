//! The current number of keys in each interval of the key space.

use crate::codec::{RecordReader, RecordWriter};
use crate::keys;
use crate::read_cost::{MeteredView, record_cost};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::KeyRange;
use oarlock_types::event::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::ControlFlow;

/// Size at which an interval is split, as a multiple of the size of a new one.
const SPLIT_FACTOR: u64 = 2;
/// Size up to which a count scans an interval that waits for its split, as a multiple of the size of a new one.
const SCAN_FACTOR: u64 = 8;
/// Divisor of the size of a new interval, for the size at which one is merged into the previous one.
const MERGE_DIVISOR: u64 = 8;
/// Number of intervals that cost as much to add up as one record costs to scan.
const INTERVALS_PER_RECORD: usize = 64;

/// Adjacent intervals, from the empty key up to the keys that are not counted yet.
#[derive(Clone, Debug)]
pub(super) struct Intervals {
    /// Number of keys in a new interval.
    size: u64,
    /// Number of keys by the start of their interval. An interval ends where the next one starts.
    pub(super) counts: BTreeMap<Bytes, u64>,
    /// Start of the keys that are not counted yet, and end of the last interval. `None` when all are counted.
    uncounted: Option<Bytes>,
    /// Starts of the intervals that were too large after a change. They may have shrunk or been merged since.
    to_split: BTreeSet<Bytes>,
}

impl Intervals {
    pub(super) fn new(size: u64) -> Self {
        Self { size, counts: BTreeMap::new(), uncounted: Some(Bytes::new()), to_split: BTreeSet::new() }
    }

    /// Appends the intervals to a record.
    pub(super) fn write(&self, writer: &mut RecordWriter) {
        writer.flag(self.uncounted.is_some());
        if let Some(uncounted) = &self.uncounted {
            writer.bytes(uncounted);
        }
        for (start, count) in &self.counts {
            writer.bytes(start);
            writer.number(*count);
        }
    }

    /// Replaces the intervals by those in the rest of a record.
    pub(super) fn read(&mut self, reader: &mut RecordReader<'_>) {
        self.uncounted = reader.flag().then(|| reader.bytes());
        let next = || (!reader.is_at_end()).then(|| (reader.bytes(), reader.number()));
        self.counts = std::iter::from_fn(next).collect();
        let too_large = self.counts.iter().filter(|(_, count)| **count > SPLIT_FACTOR * self.size);
        self.to_split = too_large.map(|(start, _)| start.clone()).collect();
    }

    /// Counts a key that was created.
    pub(super) fn add(&mut self, key: &[u8]) {
        if self.is_counted(key) {
            self.grow(key, 1);
        }
    }

    /// Subtracts the keys of ascending removals, those of each interval at once.
    pub(super) fn remove_ascending(&mut self, mut removals: &[Event]) {
        while let Some(first) = removals.first().filter(|first| self.is_counted(&first.key)) {
            let next = self.counts.range::<Bytes, _>((Excluded(&first.key), Unbounded)).next();
            let end = next.map(|(start, _)| start).or(self.uncounted.as_ref());
            let within = removals.partition_point(|removal| end.is_none_or(|end| removal.key < end));
            self.remove(&first.key, within as u64);
            removals = &removals[within..];
        }
    }

    /// Subtracts removed keys from the interval that contains `key`.
    pub(super) fn remove(&mut self, key: &[u8], keys: u64) {
        if !self.is_counted(key) {
            return;
        }
        let Some((start, count)) = containing(&mut self.counts, key) else { return };
        // The count is too low only if the state is damaged, which the digest reveals.
        *count = count.saturating_sub(keys);
        if *count <= self.size / MERGE_DIVISOR && !start.is_empty() {
            let (start, count) = (start.clone(), *count);
            self.counts.remove(&start);
            self.grow(&start, count);
        }
    }

    fn is_counted(&self, key: &[u8]) -> bool {
        self.uncounted.as_deref().is_none_or(|uncounted| key < uncounted)
    }

    /// Adds to the count of the interval that contains `key`.
    fn grow(&mut self, key: &[u8], keys: u64) {
        let Some((start, count)) = containing(&mut self.counts, key) else { return };
        let most = SPLIT_FACTOR * self.size;
        if *count <= most && *count + keys > most {
            self.to_split.insert(start.clone());
        }
        *count += keys;
    }

    pub(super) fn needs_maintenance(&self) -> bool {
        self.uncounted.is_some() || !self.to_split.is_empty()
    }

    /// Makes new intervals until about `budget` records were read.
    pub(super) fn maintain(&mut self, view: &dyn View, mut budget: usize) {
        while budget > 0 {
            if let Some(start) = self.to_split.pop_first() {
                self.split(view, start, &mut budget);
            } else if let Some(start) = self.uncounted.clone() {
                let (count, next) = self.first_interval(view, &start, &mut budget);
                self.counts.insert(start, count);
                self.uncounted = next;
            } else {
                return;
            }
        }
    }

    /// Splits a new interval off the beginning of the one at `start`, if that is still too large.
    fn split(&mut self, view: &dyn View, start: Bytes, budget: &mut usize) {
        let Some(&count) = self.counts.get(&start).filter(|count| **count > SPLIT_FACTOR * self.size) else {
            return;
        };
        // The interval has more keys than a new one takes, so `next` lies within it.
        let (first, Some(next)) = self.first_interval(view, &start, budget) else { return };
        self.counts.insert(start, first);
        self.counts.insert(next.clone(), 0);
        self.grow(&next, count - first);
    }

    /// Scans the keys of a new interval at `start`. Returns their number, and the key after them. An interval of large
    /// records gets fewer keys, so that the scan stays short.
    fn first_interval(&self, view: &dyn View, start: &Bytes, budget: &mut usize) -> (u64, Option<Bytes>) {
        let (from, to) = keys::kv_span(&KeyRange::Span { start: start.clone(), end: None });
        let (mut count, mut cost, mut next) = (0, 0, None);
        view.scan_heads(&from, &to, false, &mut |full, head| {
            if cost as u64 >= self.size {
                next = Some(Bytes::copy_from_slice(&full[1..]));
                return ControlFlow::Break(());
            }
            count += 1;
            cost += record_cost(head.bytes.len());
            ControlFlow::Continue(())
        });
        *budget = budget.saturating_sub(cost);
        (count, next)
    }

    /// Counts the keys of `[start, end)`: adds up the whole intervals in it, and scans its two ends. `None` if it
    /// contains no whole interval, if some of its keys are not counted yet, or if an end has too many keys to scan.
    pub(super) fn count(
        &self,
        view: &dyn View,
        start: &Bytes,
        end: Option<&Bytes>,
        left: &mut usize,
    ) -> Option<u64> {
        if self.uncounted.as_ref().is_some_and(|uncounted| end.is_none_or(|end| end > uncounted)) {
            return None;
        }
        let (_, head_keys) = self.counts.range::<Bytes, _>(..=start).next_back()?;
        let (first, _) = self.counts.range::<Bytes, _>((Excluded(start), Unbounded)).next()?;
        let (last, tail_keys) =
            self.counts.range::<Bytes, _>((Unbounded, end.map_or(Unbounded, Excluded))).next_back()?;
        if first >= last || *head_keys.max(tail_keys) > SCAN_FACTOR * self.size {
            return None;
        }
        let whole = self.counts.range::<Bytes, _>((Included(first), Excluded(last)));
        let (intervals, between) =
            whole.fold((0, 0), |(intervals, sum), (_, count)| (intervals + 1, sum + count));
        let view = &MeteredView::new(view);
        let ends = scan_count(view, start, Some(first)) + scan_count(view, last, end);
        *left = left.saturating_sub(ends as usize + intervals / INTERVALS_PER_RECORD);
        view.charge(left);
        Some(between + ends)
    }
}

/// Finds the start and the count of the interval that contains a key.
fn containing<'c>(counts: &'c mut BTreeMap<Bytes, u64>, key: &[u8]) -> Option<(&'c Bytes, &'c mut u64)> {
    counts.range_mut::<[u8], _>((Unbounded, Included(key))).next_back()
}

/// Counts the keys of `[start, end)` by visiting them.
fn scan_count(view: &dyn View, start: &Bytes, end: Option<&Bytes>) -> u64 {
    let (from, to) = keys::kv_span(&KeyRange::Span { start: start.clone(), end: end.cloned() });
    let mut count = 0;
    view.scan_heads(&from, &to, false, &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    });
    count
}
