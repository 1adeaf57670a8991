//! A view that serves lookups of ascending keys from short scans.
//!
//! The end of a session looks up several records for each of its keys, znodes and locks, in the order of their names.
//! So does a bulk load for each of its puts. On disk, a lookup searches every table and passes through the read cache, so
//! it costs ten times as much as the next record of a scan.
//!
//! The wanted records may also lie far apart, or between large ones. So each stream of lookups pays for its scans with
//! the lookups that they have saved, and reads single records while it cannot.

#[cfg(test)]
mod tests;

use crate::entry::bytes_arena::BytesArena;
use crate::keys::{self, StoredSpan};
use crate::read_cost::{SEEK_COST, record_cost};
use crate::record_head::RecordHead;
use crate::view::{View, VisitHead};
use bytes::Bytes;
use oarlock_types::command::successor;
use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;

/// Number of names from which reading ahead is worth a try.
pub(crate) const READ_AHEAD_NAMES_MIN: usize = 128;
/// Number of streams. The records of locks need the most: one for each of their kinds.
const STREAMS_MAX: usize = 16;
/// Credit for a lookup that a scan has saved. Like all costs, it is in scanned records plus KiB.
const HIT_CREDIT: isize = 8;
/// Credit from which a stream scans.
const CREDIT_MIN: isize = 32;
/// Highest credit, and so the size of the longest scan.
const CREDIT_MAX: isize = 512;

/// A view with the same records as another one, which must not change in the meantime.
pub(crate) struct ReadAheadView<'v> {
    view: &'v dyn View,
    /// The only records that are read ahead; `None` for all.
    span: Option<StoredSpan>,
    streams: RefCell<Vec<LookupStream>>,
    /// True while a visitor runs, which must not cause another scan.
    is_scanning: Cell<bool>,
}

/// A sequence of ascending lookups in one space, with the result of its last scan.
struct LookupStream {
    from: Bytes,
    to: Bytes,
    /// The complete list of the records of `[from, to)`, in order.
    records: Vec<(Bytes, RecordHead)>,
    credit: isize,
}

impl<'v> ReadAheadView<'v> {
    pub(crate) fn new(view: &'v dyn View) -> Self {
        Self { view, span: None, streams: RefCell::default(), is_scanning: Cell::new(false) }
    }

    /// Reads ahead only in a span of one space. That suits keys which may not exist: a scan beyond the last one could pass
    /// any number of deleted records before it finds another.
    pub(crate) fn within(view: &'v dyn View, span: StoredSpan) -> Self {
        Self { span: Some(span), ..Self::new(view) }
    }

    /// Passes the records that were read ahead from `key` on to `read`, with the first key beyond them. Returns `None`
    /// if the caller must ask the view below: `key` was not read ahead, or `read` has found too little.
    fn read<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[(Bytes, RecordHead)], &[u8]) -> Option<T>,
    ) -> Option<T> {
        // Lookups in the history follow no order.
        if key.is_empty() || keys::is_history(key) || self.is_scanning.get() {
            return None;
        }
        let space_end = [key[0] + 1];
        let end = match &self.span {
            Some((from, to)) => (from[..] <= *key && *key < to[..]).then_some(&to[..])?,
            None => &space_end,
        };

        let mut streams = self.streams.borrow_mut();
        let stream = stream_of(&mut streams, key)?;
        if *key >= stream.to[..] && stream.credit >= CREDIT_MIN {
            stream.scan_from(self.view, key, end);
        }

        let first = stream.records.partition_point(|(other, _)| other[..] < *key);
        let found = if *key < stream.to[..] { read(&stream.records[first..], &stream.to) } else { None };
        // A miss earns a little, so that the stream tries again later.
        stream.credit = CREDIT_MAX.min(stream.credit + if found.is_some() { HIT_CREDIT } else { 1 });
        found
    }

    /// Returns the head of a record, or that there is none, if its key was read ahead.
    fn known_head(&self, key: &[u8]) -> Option<Option<RecordHead>> {
        self.read(key, |records, _| {
            Some(records.first().filter(|(first, _)| first == key).map(|(_, head)| head.clone()))
        })
    }

    /// Returns the records of a span in the order of a scan, if all of it was read ahead. They are copies, because a
    /// visitor's lookups may replace them.
    fn known_span(&self, from: &[u8], to: &[u8], reverse: bool) -> Option<Vec<(Bytes, RecordHead)>> {
        let mut span = self.read(from, |records, beyond| {
            (to <= beyond).then(|| records[..records.partition_point(|(key, _)| key[..] < *to)].to_vec())
        })?;
        if reverse {
            span.reverse();
        }
        Some(span)
    }

    /// Runs a scan of the view below.
    fn scan_below(&self, scan: impl FnOnce()) {
        self.is_scanning.set(true);
        scan();
        self.is_scanning.set(false);
    }
}

/// Finds the stream that a lookup continues, which is the nearest one before it, or begins a new one.
fn stream_of<'s>(streams: &'s mut Vec<LookupStream>, key: &[u8]) -> Option<&'s mut LookupStream> {
    let is_before = |stream: &LookupStream| stream.from[0] == key[0] && stream.from[..] <= *key;
    if streams.len() < STREAMS_MAX && !streams.iter().any(is_before) {
        let from = Bytes::copy_from_slice(key);
        streams.push(LookupStream { to: from.clone(), from, records: Vec::new(), credit: CREDIT_MIN });
    }
    streams.iter_mut().filter(|stream| is_before(stream)).max_by(|one, other| one.from.cmp(&other.from))
}

impl LookupStream {
    /// Replaces the records by those from `key` on, until the credit is used up or `end` is reached.
    fn scan_from(&mut self, view: &dyn View, key: &[u8], end: &[u8]) {
        self.from = Bytes::copy_from_slice(key);
        self.to = Bytes::copy_from_slice(end);
        self.records.clear();

        let mut arena = BytesArena::default();
        view.scan_heads(key, end, false, &mut |full, stored| {
            self.records.push((arena.copy(full), stored.clone()));
            self.credit = self.credit.saturating_sub_unsigned(record_cost(full.len() + stored.bytes.len()));
            if self.credit > 0 {
                return ControlFlow::Continue(());
            }
            self.to = successor(full);
            ControlFlow::Break(())
        });
        self.credit -= SEEK_COST as isize;
    }
}

impl View for ReadAheadView<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        match self.known_head(key) {
            Some(head) => head.map(|head| head.read_whole(self.view, key)),
            None => self.view.get(key),
        }
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        let Some(span) = self.known_span(from, to, reverse) else {
            return self.scan_below(|| self.view.scan(from, to, reverse, visit));
        };
        let _ = span.iter().try_for_each(|(key, head)| visit(key, &head.read_whole(self.view, key)));
    }

    fn head(&self, key: &[u8]) -> Option<RecordHead> {
        self.known_head(key).unwrap_or_else(|| self.view.head(key))
    }

    fn scan_heads(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) {
        let Some(span) = self.known_span(from, to, reverse) else {
            return self.scan_below(|| self.view.scan_heads(from, to, reverse, visit));
        };
        let _ = span.iter().try_for_each(|(key, head)| visit(key, head));
    }
}
