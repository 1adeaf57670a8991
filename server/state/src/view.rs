//! The ordered map of bytes that the machine reads, and the mutations that it returns.

use crate::keys::Space;
use crate::record_head::RecordHead;
use bytes::Bytes;
use oarlock_types::event::Event;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// A consistent, ordered view of the state. Keys begin with the byte of their [space](crate::keys::Space).
///
/// A view cannot fail: if a store cannot read its disk, the call does not return.
pub trait View {
    /// Returns the value of `key`.
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// Visits the records of `[from, to)` in order (from the last to the first when `reverse`) until `visit` breaks.
    /// The visitor has to bound the work. It may call `get` on the view, but not `scan`: a view may sort its records
    /// before a scan.
    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    );

    /// Like [`get`](Self::get), but may omit the large value of a key or znode. A view that wraps another one passes the
    /// call on, or else all values are read.
    fn head(&self, key: &[u8]) -> Option<RecordHead> {
        self.get(key).map(RecordHead::from)
    }

    /// Like [`scan`](Self::scan), but may omit the large values of keys and znodes.
    fn scan_heads(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) {
        self.scan(from, to, reverse, &mut |key, record| visit(key, &record.clone().into()));
    }
}

/// Callback for the full key and the head of a record. Returns whether to continue.
pub type VisitHead<'v> = dyn FnMut(&[u8], &RecordHead) -> ControlFlow<()> + 'v;

/// Visits the records of a space in order, up to the first error.
pub(crate) fn try_scan<E>(
    view: &dyn View,
    space: Space,
    mut visit: impl FnMut(&[u8], &Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let mut result = Ok(());
    view.scan(&space.start(), &space.end(), false, &mut |key, value| {
        result = visit(key, value);
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    result
}

/// Returns the first key in `[from, to)`.
pub(crate) fn first_key(view: &dyn View, from: &[u8], to: &[u8]) -> Option<Bytes> {
    let mut first = None;
    view.scan(from, to, false, &mut |key, _| {
        first = Some(Bytes::copy_from_slice(key));
        ControlFlow::Break(())
    });
    first
}

/// A span of clients' keys from which one transaction has removed all records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClearedSpan {
    /// First full key.
    pub from: Bytes,
    /// First full key beyond the span.
    pub to: Bytes,
    /// Revision of the transaction.
    pub revision: oarlock_types::Revision,
    /// Positions of the removal's events among those of the entry. There is one for each record, in order.
    pub events: std::ops::Range<usize>,
}

impl ClearedSpan {
    /// Returns true if the full key is in the span.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from[..] <= *key && *key < self.to[..]
    }
}

/// One change of the map: the new value, or `None` to remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mutation {
    /// Full key, beginning with its space's byte.
    pub key: Bytes,
    /// New value; `None` removes the key.
    pub value: Option<Bytes>,
    /// True only if there was certainly no record with this key before. A store then need not write a tombstone when
    /// the record is removed.
    pub creates: bool,
}

impl Mutation {
    /// A change of a record that may have existed before.
    pub fn new(key: Bytes, value: Option<Bytes>) -> Self {
        Self { key, value, creates: false }
    }
}

/// The history records that follow from these events.
pub fn history_records(events: &[Event]) -> impl Iterator<Item = Mutation> {
    let records = events.iter().flat_map(|event| {
        std::iter::once(crate::codec::event::history_record(event))
            .chain(crate::codec::event::version_record(event))
    });
    records.map(|(key, value)| Mutation { key, value: Some(value), creates: true })
}

/// The reference view: a map in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryView {
    /// Records by full key.
    pub records: BTreeMap<Bytes, Bytes>,
}

impl MemoryView {
    /// Applies the mutations.
    pub fn write(&mut self, mutations: &[Mutation]) {
        mutations.iter().for_each(|mutation| self.set(mutation));
    }

    fn set(&mut self, mutation: &Mutation) {
        match &mutation.value {
            Some(value) => self.records.insert(mutation.key.clone(), value.clone()),
            None => self.records.remove(&mutation.key),
        };
    }
}

impl View for MemoryView {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.records.get(key).cloned()
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        if from >= to {
            return;
        }
        use std::ops::Bound::{Excluded, Included};
        let range = self.records.range::<[u8], _>((Included(from), Excluded(to)));
        let mut step = |(key, value): (&Bytes, &Bytes)| visit(key, value).is_break();
        if reverse {
            let _ = range.rev().any(&mut step);
        } else {
            let mut range = range;
            let _ = range.any(&mut step);
        }
    }
}
