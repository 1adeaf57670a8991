//! Spans of the state in which every record is a tombstone. Scans skip them. Where many clients take the first
//! record, as the waiters of a lock or a queue do, each scan would otherwise pass over all former records.

use bytes::Bytes;
use oarlock_types::command::successor;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// Minimum number of consecutive tombstones for a span. For fewer, starting a scan after the span takes as long as
/// passing over it.
pub(super) const TOMBSTONES_MIN: usize = if cfg!(test) { 3 } else { 16 };
/// Bytes of a removed value that take as long to pass over as one tombstone.
pub(super) const BYTES_PER_TOMBSTONE: usize = if cfg!(test) { 16 } else { 512 };
/// Number of tombstones from which passing over them takes about a round.
const LARGE_SPAN_TOMBSTONES: usize = if cfg!(test) { 64 } else { 16_384 };
/// Number of spans at which the smaller half is dropped.
const SPANS_MAX: usize = if cfg!(test) { 32 } else { 4096 };
/// Size limit of a span's two ends, in bytes. Together, all spans use at most 4 MiB.
const ENDS_BYTES_MAX: usize = 1024;

/// Spans without visible records. They are valid for all layers together, so a flush does not change them. Only a new
/// record ends a span.
#[derive(Clone, Default)]
pub(super) struct TombstoneSpans {
    /// Spans by their first key. They neither overlap nor touch.
    spans: BTreeMap<Bytes, TombstoneSpan>,
}

#[derive(Clone)]
struct TombstoneSpan {
    end: Bytes,
    /// Estimated number of tombstones in the span. A large value counts as several.
    removed: usize,
    /// The span is large, or the end of a large one. A load that refills it in order leaves all its tombstones there.
    is_large: bool,
}

impl TombstoneSpans {
    /// First and last key of the span that a scan of `[from, to)` meets first.
    pub(super) fn first(&self, from: &[u8], to: &[u8], reverse: bool) -> Option<(Bytes, Bytes)> {
        let last = || self.spans.range::<[u8], _>((Unbounded, Excluded(to))).next_back();
        let next = || self.spans.range::<[u8], _>((Excluded(from), Excluded(to))).next();
        let found = if reverse { last() } else { self.containing(from).or_else(next) };
        let (begin, span) = found.filter(|(_, span)| span.end[..] > *from)?;
        Some((begin.clone(), span.end.clone()))
    }

    /// The span that contains a key.
    fn containing(&self, key: &[u8]) -> Option<(&Bytes, &TombstoneSpan)> {
        let before = self.spans.range::<[u8], _>((Unbounded, Included(key))).next_back();
        before.filter(|(_, span)| span.end[..] > *key)
    }

    /// Adds the tombstones that a scan of `[from, to)` has passed over.
    pub(super) fn add_scanned(
        &mut self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        mut scanned: ScannedTombstones,
    ) {
        scanned.end_run(None);
        for TombstoneRun { first, next, removed } in scanned.runs {
            if reverse {
                let (begin, end) = (next.map(|key| successor(&key)), first.map(|key| successor(&key)));
                self.add(begin.as_deref().unwrap_or(from), end.as_deref().unwrap_or(to), removed);
            } else {
                self.add(first.as_deref().unwrap_or(from), next.as_deref().unwrap_or(to), removed);
            }
        }
    }

    /// Adds a span without visible records, which has this number of tombstones.
    pub(super) fn add(&mut self, from: &[u8], to: &[u8], mut removed: usize) {
        let (mut begin, mut end) = (Bytes::copy_from_slice(from), Bytes::copy_from_slice(to));
        let mut is_large = false;
        // Merge all spans that touch the new one, beginning with the last.
        while let Some((other, span)) = self.spans.range::<[u8], _>((Unbounded, Included(to))).next_back()
            && span.end[..] >= *from
        {
            let other = other.clone();
            end = end.max(span.end.clone());
            removed += span.removed;
            is_large |= span.is_large;
            self.spans.remove(&other);
            begin = begin.min(other);
        }
        is_large |= removed >= LARGE_SPAN_TOMBSTONES;
        self.insert(begin, TombstoneSpan { end, removed, is_large });
    }

    /// Splits the span that contains `key`, because the key gets a value.
    pub(super) fn split_at(&mut self, key: &[u8]) {
        let Some((begin, span)) = self.containing(key) else { return };
        let begin = begin.clone();
        let TombstoneSpan { end, removed, is_large } = span.clone();
        self.spans.remove(&begin);

        // Half of the tombstones on each side is only an estimate. If the range gets new records often, both parts
        // are soon dropped, except for the end of a large span.
        let removed = removed / 2;
        let is_worth_it = removed >= TOMBSTONES_MIN;
        if is_worth_it && begin[..] < *key {
            self.insert(begin, TombstoneSpan { end: Bytes::copy_from_slice(key), removed, is_large: false });
        }
        if is_worth_it || is_large {
            let next = successor(key);
            if next < end {
                self.insert(next, TombstoneSpan { end, removed, is_large });
            }
        }
    }

    fn insert(&mut self, begin: Bytes, span: TombstoneSpan) {
        if begin.len() + span.end.len() > ENDS_BYTES_MAX {
            return;
        }
        if self.spans.len() >= SPANS_MAX {
            let mut sizes: Vec<usize> = self.spans.values().map(|span| span.removed).collect();
            let (_, &mut median, _) = sizes.select_nth_unstable(SPANS_MAX / 2);
            self.spans.retain(|_, span| span.removed > median);
        }
        self.spans.insert(begin, span);
    }
}

/// Tombstones that a scan passes over.
#[derive(Debug, Default)]
pub(super) struct ScannedTombstones {
    /// Runs of tombstones that are long enough for a span.
    runs: Vec<TombstoneRun>,
    /// First tombstone of the current run. `None` if the run begins at the start of the scan.
    first: Option<Bytes>,
    removed: usize,
    has_shown: bool,
}

/// Consecutive tombstones without a visible record between them.
#[derive(Debug)]
struct TombstoneRun {
    /// The first tombstone; `None` if no visible record comes before it.
    first: Option<Bytes>,
    /// The next visible record, if any.
    next: Option<Bytes>,
    removed: usize,
}

impl ScannedTombstones {
    /// Reports that the scan passes over a tombstone.
    pub(super) fn removed(&mut self, key: Bytes) {
        if self.removed == 0 && self.has_shown {
            self.first = Some(key);
        }
        self.removed += 1;
    }

    /// Reports that the scan reaches a visible record.
    pub(super) fn shown(&mut self, key: &[u8]) {
        self.end_run(Some(key));
        self.has_shown = true;
    }

    fn end_run(&mut self, next: Option<&[u8]>) {
        let removed = std::mem::take(&mut self.removed);
        let first = self.first.take();
        if removed >= TOMBSTONES_MIN && self.runs.len() < SPANS_MAX {
            let next = next.map(Bytes::copy_from_slice);
            self.runs.push(TombstoneRun { first, next, removed });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(spans: &TombstoneSpans) -> Vec<(&str, &str)> {
        let text = |bytes| std::str::from_utf8(bytes).expect("the tests use text");
        spans.spans.iter().map(|(begin, span)| (text(&begin[..]), text(&span.end[..]))).collect()
    }

    #[test]
    fn spans_that_touch_are_merged() {
        let mut spans = TombstoneSpans::default();
        for (from, to) in [("b", "d"), ("h", "k"), ("d", "e"), ("a", "b"), ("m", "n"), ("i", "j")] {
            spans.add(from.as_bytes(), to.as_bytes(), 9);
        }
        assert_eq!(all(&spans), [("a", "e"), ("h", "k"), ("m", "n")]);
        let first = |from: &str, to: &str, reverse| {
            let found = spans.first(from.as_bytes(), to.as_bytes(), reverse);
            found.map(|(begin, _)| begin)
        };
        assert_eq!((first("c", "z", false), first("e", "z", false)), (Some("a".into()), Some("h".into())));
        assert_eq!((first("a", "m", true), first("k", "m", true)), (Some("h".into()), None));
        spans.add(b"c", b"i", 9);
        assert_eq!(all(&spans), [("a", "k"), ("m", "n")]);
    }

    #[test]
    fn a_new_record_splits_a_span() {
        let mut spans = TombstoneSpans::default();
        spans.add(b"b", b"f", 8 * TOMBSTONES_MIN);
        for key in ["a", "f", "d", "b"] {
            spans.split_at(key.as_bytes());
        }
        assert_eq!(all(&spans), [("b\0", "d"), ("d\0", "f")]);
        for key in ["da", "db", "dc"] {
            spans.split_at(key.as_bytes());
        }
        let left = [("b\0", "d"), ("d\0", "da"), ("da\0", "db")];
        assert_eq!(all(&spans), left, "what is behind them is not worth it any more");
    }

    #[test]
    fn the_rest_of_a_large_span_outlasts_a_load_that_refills_it_in_order() {
        let mut spans = TombstoneSpans::default();
        spans.add(b"k", b"l", LARGE_SPAN_TOMBSTONES);
        for number in 0..1_000 {
            spans.split_at(format!("k{number:04}").as_bytes());
        }
        assert_eq!(all(&spans).last(), Some(&("k0999\0", "l")));
        assert!(spans.spans.len() < 10, "{:?}", all(&spans));
    }

    #[test]
    fn memory_is_bounded() {
        let mut spans = TombstoneSpans::default();
        spans.add(&[b'a'; ENDS_BYTES_MAX], b"b", 9);
        assert_eq!(spans.spans.len(), 0);
        spans.add(b"a", b"c", 4 * TOMBSTONES_MIN);
        spans.split_at(&[b'b'; ENDS_BYTES_MAX]);
        assert_eq!(spans.spans.len(), 0, "both parts would end at a long key");
        for number in 0..3 * SPANS_MAX {
            spans.add(format!("{number:08}a").as_bytes(), format!("{number:08}b").as_bytes(), 9);
            assert!(spans.spans.len() <= SPANS_MAX);
        }
    }
}
