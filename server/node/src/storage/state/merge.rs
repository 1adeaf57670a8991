//! Merges the records of several layers in memory with those of the base.

use super::tombstone_spans::ScannedTombstones;
use bytes::Bytes;
use oarlock_state::RecordHead;
use oarlock_state::view::VisitHead;
use std::cmp::Ordering;
use std::ops::ControlFlow;

/// A key and its value; `None` is a tombstone.
pub(super) type LayerRecord = (Bytes, Option<Bytes>);

/// The sorted records of a layer.
pub(super) struct Layer<'a> {
    rest: Box<dyn Iterator<Item = LayerRecord> + 'a>,
    next: Option<LayerRecord>,
}

impl<'a> Layer<'a> {
    /// `records` must be in ascending order. If `reverse` is set, they are read from the end.
    pub(super) fn new(records: impl DoubleEndedIterator<Item = LayerRecord> + 'a, reverse: bool) -> Self {
        let mut rest: Box<dyn Iterator<Item = LayerRecord> + 'a> =
            if reverse { Box::new(records.rev()) } else { Box::new(records) };
        let next = rest.next();
        Self { rest, next }
    }

    fn advance(&mut self) -> Option<LayerRecord> {
        std::mem::replace(&mut self.next, self.rest.next())
    }
}

/// Iterates over the records of several layers in the order of the scan. If several layers have the same key, the
/// earliest layer takes precedence.
pub(super) struct LayerMerge<'a> {
    layers: Vec<Layer<'a>>,
    reverse: bool,
    /// Tombstones that were passed over.
    pub(super) tombstones: ScannedTombstones,
}

impl<'a> LayerMerge<'a> {
    /// Merges these layers, all of which must have the direction `reverse`.
    pub(super) fn new(layers: impl Iterator<Item = Layer<'a>>, reverse: bool) -> Self {
        let layers = layers.filter(|layer| layer.next.is_some()).collect();
        Self { layers, reverse, tombstones: ScannedTombstones::default() }
    }

    /// Visits the records before a record of the base, and then that record, unless a layer has overwritten or
    /// removed it.
    pub(super) fn visit_through(
        &mut self,
        key: &[u8],
        head: &RecordHead,
        visit: &mut VisitHead<'_>,
    ) -> ControlFlow<()> {
        while let Some(recent) = self.peek() {
            let order = self.compare(recent, key);
            if order == Ordering::Greater {
                break;
            }
            self.visit_next(visit)?;
            if order == Ordering::Equal {
                return ControlFlow::Continue(());
            }
        }
        self.tombstones.shown(key);
        visit(key, head)
    }

    /// Visits the remaining records after the last one of the base.
    pub(super) fn visit_rest(&mut self, visit: &mut VisitHead<'_>) -> ControlFlow<()> {
        while self.peek().is_some() {
            self.visit_next(visit)?;
        }
        ControlFlow::Continue(())
    }

    fn visit_next(&mut self, visit: &mut VisitHead<'_>) -> ControlFlow<()> {
        match self.next() {
            Some((key, Some(value))) => {
                self.tombstones.shown(&key);
                visit(&key, &value.into())
            }
            Some((key, None)) => {
                self.tombstones.removed(key);
                ControlFlow::Continue(())
            }
            None => ControlFlow::Continue(()),
        }
    }

    fn peek(&self) -> Option<&[u8]> {
        self.first().map(|(_, key)| key)
    }

    /// The next key, and the index of its layer. For equal keys, the earliest layer.
    fn first(&self) -> Option<(usize, &[u8])> {
        let nexts = self.layers.iter().enumerate();
        let nexts = nexts.filter_map(|(at, layer)| layer.next.as_ref().map(|(key, _)| (at, &key[..])));
        nexts.min_by(|(_, one), (_, other)| self.compare(one, other))
    }

    /// Compares two keys in the direction of the scan.
    fn compare(&self, one: &[u8], other: &[u8]) -> Ordering {
        if self.reverse { other.cmp(one) } else { one.cmp(other) }
    }
}

impl Iterator for LayerMerge<'_> {
    type Item = LayerRecord;

    fn next(&mut self) -> Option<LayerRecord> {
        let (first, _) = self.first()?;
        let next = self.layers[first].advance();
        for layer in &mut self.layers[first + 1..] {
            if let (Some((key, _)), Some((hidden, _))) = (&next, &layer.next)
                && key == hidden
            {
                layer.advance();
            }
        }
        next
    }
}
