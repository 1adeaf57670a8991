//! The cost of reading: one unit for each record, one for each KiB, and several for the start of a scan.

use crate::record_head::RecordHead;
use crate::view::{View, VisitHead};
use bytes::Bytes;
use oarlock_types::command::KeyRange;
use std::cell::Cell;
use std::ops::ControlFlow;

/// Number of bytes that cost as much to read as another record.
pub(crate) const BYTES_PER_UNIT: usize = 1_024;

/// Cost of starting a scan, which searches every layer of the store even if the range is empty.
pub(crate) const SEEK_COST: usize = 16;

/// Cost of sizes after which a search that is limited by a number of records ends, too: 4 MiB.
const SEARCH_COST_MAX: usize = 4_096;

/// Returns the cost of reading one record of this size.
pub(crate) const fn record_cost(bytes: usize) -> usize {
    1 + bytes / BYTES_PER_UNIT
}

/// Subtracts the cost of finding the start of a range from `left`. Call it after the read, so that even the smallest step
/// reads a record.
pub(crate) fn charge_seek(range: &KeyRange, left: &mut usize) {
    if matches!(range, KeyRange::Span { .. }) {
        *left = left.saturating_sub(SEEK_COST);
    }
}

/// A view that adds up the cost of the records' sizes, for readers that count only their number.
pub(crate) struct MeteredView<'v> {
    view: &'v dyn View,
    cost: Cell<usize>,
}

impl<'v> MeteredView<'v> {
    pub(crate) fn new(view: &'v dyn View) -> Self {
        Self { view, cost: Cell::new(0) }
    }

    /// Bytes of large records since the last charge.
    pub(crate) fn bytes(&self) -> usize {
        self.cost.get() * BYTES_PER_UNIT
    }

    /// Returns true if one search has read enough since the last charge.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.cost.get() >= SEARCH_COST_MAX
    }

    /// Subtracts the cost since the last call from `left`.
    pub(crate) fn charge(&self, left: &mut usize) {
        *left = left.saturating_sub(self.cost.take());
    }

    fn note(&self, key: &[u8], value: &Bytes) {
        self.cost.set(self.cost.get() + (key.len() + value.len()) / BYTES_PER_UNIT);
    }
}

impl View for MeteredView<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.view.get(key).inspect(|value| self.note(key, value))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        self.view.scan(from, to, reverse, &mut |key, value| {
            self.note(key, value);
            visit(key, value)
        });
    }

    fn head(&self, key: &[u8]) -> Option<RecordHead> {
        self.view.head(key).inspect(|head| self.note(key, &head.bytes))
    }

    fn scan_heads(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) {
        self.view.scan_heads(from, to, reverse, &mut |key, head| {
            self.note(key, &head.bytes);
            visit(key, head)
        });
    }
}
