//! Overlay: the latest changes of the state, in memory.

use super::merge::{Layer, LayerMerge};
use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use indexmap::map::Entry;
use oarlock_state::codec::event::{history_record, version_record};
use oarlock_state::keys::{self, Space};
use oarlock_state::{ClearedSpan, Mutation};
use oarlock_types::{Event, Revision};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::ops::RangeInclusive;

/// Estimated memory for a record in addition to its key and value, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 96;
/// Number of new records above which a sorted map is built anew instead of extended.
const REBUILD_RECORDS: usize = 1_024;

/// Recent records. The tombstone of a removed record hides it in the layers below.
///
/// Most records are read again by key, and rarely scanned before they are on disk. So they are in a hash map, and a
/// separate [`KeyOrder`] is only updated when a scan needs it. History is stored as the events that it follows from.
#[derive(Clone, Debug, Default)]
pub(super) struct Overlay {
    /// Records by full key, in the order of their first write.
    records: IndexMap<Bytes, OverlayRecord, RandomState>,
    /// Indexes of records for which [`affects_scans`](OverlayRecord::affects_scans) has changed, in the order of the
    /// changes. Without this list, scans would pass over all short-lived records, such as the former entries of a
    /// queue.
    scan_changes: Vec<u32>,
    /// Events in order, without gaps.
    events: Vec<Event>,
    /// Index of the first event of the last entry.
    latest: usize,
    /// A span that was cleared before any record in it was written. Its events stand for its tombstones and
    /// versions, and need no sorting.
    cleared: Option<ClearedSpan>,
    /// Number of history keys in `records`, most of which are tombstones of reclaimed history. They take precedence
    /// over the events.
    history_records: usize,
    /// Number of tombstones outside of history that hide a record in a lower layer. Each scan passes over both.
    hidden: usize,
    bytes: usize,
    /// Size of the events' keys and values.
    event_bytes: usize,
}

/// A record in an overlay.
#[derive(Clone, Debug)]
struct OverlayRecord {
    /// `None` is a tombstone, which hides the value of the layers below.
    value: Option<Bytes>,
    /// The layers below have no value for the key. Short-lived records, such as the outcome of a request or an entry
    /// in a queue, are never written to disk.
    is_new_key: bool,
}

impl OverlayRecord {
    /// Returns whether a scan must see the record, because it has a value or hides one.
    fn affects_scans(&self) -> bool {
        self.value.is_some() || !self.is_new_key
    }

    /// Returns whether the record hides one in a lower layer.
    fn hides(&self) -> bool {
        self.value.is_none() && !self.is_new_key
    }
}

impl Overlay {
    /// Reserves memory for this number of further records.
    pub(super) fn reserve(&mut self, records: usize) {
        self.records.reserve(records);
    }

    /// Writes a mutation.
    pub(super) fn put(&mut self, mutation: Mutation) {
        let Mutation { key, value, creates } = mutation;
        self.bytes += value_bytes(value.as_ref());
        match self.records.entry(key) {
            Entry::Occupied(mut entry) => {
                let index = entry.index() as u32;
                let slot = entry.get_mut();
                let (mattered, hid) = (slot.affects_scans(), slot.hides());
                let before = std::mem::replace(&mut slot.value, value);
                self.bytes -= value_bytes(before.as_ref());
                if slot.affects_scans() != mattered {
                    self.scan_changes.push(index);
                    self.bytes += size_of::<u32>();
                }
                if slot.hides() != hid && !keys::is_history(entry.key()) {
                    self.hidden = if hid { self.hidden - 1 } else { self.hidden + 1 };
                }
            }
            Entry::Vacant(vacant) => {
                self.bytes += vacant.key().len() + RECORD_OVERHEAD_BYTES;
                let is_past = keys::is_history(vacant.key());
                self.history_records += usize::from(is_past);
                let slot = OverlayRecord { is_new_key: creates && value.is_some(), value };
                self.hidden += usize::from(slot.hides() && !is_past);
                vacant.insert(slot);
            }
        }
    }

    /// Adds the events of the next entry, which determine its history records.
    pub(super) fn add_events(&mut self, mut events: Vec<Event>) {
        let content_bytes: usize = events.iter().map(Event::content_bytes).sum();
        self.event_bytes += content_bytes;
        self.bytes += size_of_val(&events[..]) + content_bytes;
        self.latest = self.events.len();
        // A deletion may have a million events, so they are not copied.
        if self.events.is_empty() && events.len() > self.events.capacity() {
            self.events = events;
        } else {
            self.events.append(&mut events);
        }
    }

    /// Hides all records of the layers below in a span, and returns their number. The overlay must have the events of
    /// that entry and no others, and no records yet.
    pub(super) fn clear(&mut self, span: ClearedSpan) -> usize {
        assert!(self.records.is_empty() && self.cleared.is_none(), "only a new overlay can clear a span");
        assert_eq!(self.latest, 0, "the span's events are counted from the first one of its entry");
        let removed = span.events.len();
        self.hidden += removed;
        self.cleared = Some(span);
        removed
    }

    /// The part of `[from, to)` that lies in the cleared span. The layers below have nothing visible there.
    pub(super) fn cleared_part<'a>(&'a self, from: &'a [u8], to: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let span = self.cleared.as_ref()?;
        let begin = from.max(&span.from[..]);
        let end = to.min(&span.to[..]);
        (begin < end).then_some((begin, end))
    }

    /// The tombstones of the cleared span.
    fn cleared_layer(&self) -> Option<Layer<'_>> {
        let events = &self.events[self.cleared.as_ref()?.events.clone()];
        Some(Layer::new(events.iter().map(|event| (keys::kv(&event.key), None)), false))
    }

    /// The versions of the cleared span's keys in `[from, to)`.
    fn cleared_versions(&self, from: &[u8], to: &[u8], reverse: bool) -> Option<Layer<'_>> {
        let span = self.cleared.as_ref()?;
        let events = &self.events[span.events.clone()];
        let index =
            |bound: &[u8]| events.partition_point(|event| keys::version(&event.key, event.revision) < bound);
        Some(Layer::new(
            events[index(from)..index(to)].iter().filter_map(version_record).map(present),
            reverse,
        ))
    }

    /// The versions of the events from an index on, without those of the cleared span.
    fn unsorted_versions(&self, first: usize) -> impl Iterator<Item = (Bytes, Bytes)> {
        let cleared = self.cleared.as_ref().map_or(0..0, |span| span.events.clone());
        let before = &self.events[first.min(cleared.start)..cleared.start];
        let after = &self.events[first.max(cleared.end)..];
        before.iter().chain(after).filter_map(version_record)
    }

    /// Events of the last entry.
    pub(super) fn latest(&self) -> &[Event] {
        &self.events[self.latest..]
    }

    /// The value of a key in this layer: `None` if the layer has no record, `Some(None)` if the key is removed.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let is_past = keys::is_history(key);
        if (!is_past || self.history_records > 0)
            && let Some(slot) = self.records.get(key)
        {
            return Some(slot.value.clone());
        }
        if self.cleared.as_ref().is_some_and(|span| span.contains(key)) {
            return Some(None);
        }
        if is_past { self.history_value(key).map(Some) } else { None }
    }

    /// The value of a history key, computed from its event.
    fn history_value(&self, key: &[u8]) -> Option<Bytes> {
        if let Some(at) = keys::parse_history(key) {
            let index = self.events.binary_search_by_key(&at, |event| (event.revision, event.sub)).ok()?;
            return Some(history_record(&self.events[index]).1);
        }
        let (_, revision) = keys::parse_version(key)?;
        let of_revision = self.events[self.first_of(revision)..].iter();
        let mut versions =
            of_revision.take_while(|event| event.revision == revision).filter_map(version_record);
        versions.find(|(version, _)| version == key).map(|(_, value)| value)
    }

    /// Index of the first event at or after a revision.
    fn first_of(&self, revision: Revision) -> usize {
        self.events.partition_point(|event| event.revision < revision)
    }

    /// The records in `[from, to)`, in layers. Earlier layers take precedence. `order` must be up to date. They have no
    /// tombstones for the [cleared part](Self::cleared_part).
    pub(super) fn layers<'a>(
        &'a self,
        order: &'a KeyOrder,
        from: &'a [u8],
        to: &'a [u8],
        reverse: bool,
    ) -> impl Iterator<Item = Layer<'a>> {
        let span = (Included(from), Excluded(to));
        let spaces =
            order.spaces.range(spaces(from, to)).flat_map(move |(_, of)| of.indexes.range::<[u8], _>(span));
        let records = spaces.map(|(key, index)| {
            let (_, slot) = self.records.get_index(*index as usize).expect("nothing is ever taken out");
            (key.clone(), slot.value.clone())
        });
        let events = keys::overlaps_space(from, to, Space::History).then(|| {
            let index = |bound: &[u8]| {
                self.events.partition_point(|event| keys::history(event.revision, event.sub) < bound)
            };
            let events = self.events[index(from)..index(to)].iter();
            Layer::new(events.map(|event| present(history_record(event))), reverse)
        });
        let versions = keys::overlaps_space(from, to, Space::Versions).then(|| {
            let versions = order.versions.range::<[u8], _>(span);
            let sorted = Layer::new(versions.map(|(key, value)| (key.clone(), Some(value.clone()))), reverse);
            std::iter::once(sorted).chain(self.cleared_versions(from, to, reverse))
        });
        std::iter::once(Layer::new(records, reverse)).chain(events).chain(versions.into_iter().flatten())
    }

    /// Returns the changes that the layers below need, in order.
    pub(super) fn changes(&self) -> LayerMerge<'_> {
        let mut records: Vec<_> =
            self.records.iter().filter(|(key, slot)| self.must_be_flushed(key, slot)).collect();
        records.sort_unstable_by_key(|(key, _)| *key);
        let records = records.into_iter().map(|(key, slot)| (key.clone(), slot.value.clone()));
        let is_left =
            |(key, _): &(Bytes, Bytes)| self.history_records == 0 || !self.records.contains_key(key);
        let events = self.events.iter().map(history_record).filter(is_left).map(present);
        let mut versions: Vec<_> = self.events.iter().filter_map(version_record).filter(is_left).collect();
        versions.sort_unstable();
        let versions = versions.into_iter().map(present);
        let layers = [Layer::new(records, false), Layer::new(events, false), Layer::new(versions, false)];
        LayerMerge::new(layers.into_iter().chain(self.cleared_layer()), false)
    }

    /// Returns whether the layers below need the record. They do not if the key was created and removed in this
    /// overlay.
    fn must_be_flushed(&self, key: &[u8], slot: &OverlayRecord) -> bool {
        slot.value.is_some() || !(slot.is_new_key || self.is_reclaimed_here(key))
    }

    /// Returns whether a history key belongs to an event in this overlay, judged by its revision. The events of a
    /// revision are never split between overlays.
    fn is_reclaimed_here(&self, key: &[u8]) -> bool {
        let event = keys::parse_history(key).map(|(revision, _)| revision);
        let revision = event.or_else(|| keys::parse_version(key).map(|(_, revision)| revision));
        let first = self.events.first().map(|event| event.revision);
        first.is_some_and(|first| revision >= Some(first))
    }

    /// An empty overlay with as much reserved memory as this one used, up to `bytes_max`.
    pub(super) fn next(&self, bytes_max: usize) -> Self {
        Self {
            events: Vec::with_capacity(self.events.len().min(bytes_max / size_of::<Event>())),
            ..Self::default()
        }
    }

    /// Number of records.
    pub(super) fn len(&self) -> usize {
        self.records.len() + self.events.len()
    }

    /// Number of tombstones outside of history that hide a record in a lower layer.
    pub(super) fn hidden(&self) -> usize {
        self.hidden
    }

    /// Size of the events' keys and values, in bytes.
    pub(super) fn event_bytes(&self) -> usize {
        self.event_bytes
    }

    /// Returns whether the overlay has tombstones of reclaimed history.
    pub(super) fn has_history_removals(&self) -> bool {
        self.history_records > 0
    }

    /// Estimated memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The sorted keys of an overlay, as far as scans have needed them.
#[derive(Debug, Default)]
pub(super) struct KeyOrder {
    /// Sorted keys by their first byte, which identifies the key space. Some small spaces are scanned all the time,
    /// others hardly ever.
    spaces: BTreeMap<u8, SortedKeys>,
    versions: BTreeMap<Bytes, Bytes>,
    /// Number of events whose versions are included.
    events: usize,
}

/// Sorted keys of one key space, with the indexes of their records. Contains only records that affect scans.
#[derive(Debug, Default)]
struct SortedKeys {
    indexes: BTreeMap<Bytes, u32>,
    /// Records that will be added to `indexes`.
    new: Vec<(Bytes, u32)>,
    seen: SortProgress,
}

/// Number of an overlay's records and changes that were processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SortProgress {
    records: usize,
    toggled: usize,
}

impl SortProgress {
    fn all(overlay: &Overlay) -> Self {
        Self { records: overlay.records.len(), toggled: overlay.scan_changes.len() }
    }
}

/// The first bytes of all keys in `[from, to)`.
fn spaces(from: &[u8], to: &[u8]) -> RangeInclusive<u8> {
    let first = |bound: &[u8]| bound.first().copied().unwrap_or(0);
    // `to` is exclusive. If it is the first key of a space, the range does not include that space.
    first(from)..=if to.len() > 1 { first(to) } else { first(to).saturating_sub(1).max(first(from)) }
}

impl KeyOrder {
    /// Returns whether the order contains all changes of the overlay in `[from, to)`.
    pub(super) fn is_current(&self, overlay: &Overlay, from: &[u8], to: &[u8]) -> bool {
        spaces(from, to).all(|space| self.seen(space) == SortProgress::all(overlay))
            && (self.events == overlay.events.len() || !keys::overlaps_space(from, to, Space::Versions))
    }

    fn seen(&self, space: u8) -> SortProgress {
        self.spaces.get(&space).map_or_else(SortProgress::default, |of| of.seen)
    }

    /// Adds new records in `[from, to)`, and removes those that no longer affect scans.
    pub(super) fn update(&mut self, overlay: &Overlay, from: &[u8], to: &[u8]) {
        self.update_spaces(overlay, spaces(from, to), SortProgress::all(overlay));
        if keys::overlaps_space(from, to, Space::Versions) {
            merge_into(&mut self.versions, &mut overlay.unsorted_versions(self.events).collect());
            self.events = overlay.events.len();
        }
    }

    /// Processes up to `most` new records, and as many changes, for one space. Returns true if none are left.
    pub(super) fn update_some(&mut self, overlay: &Overlay, space: Space, most: usize) -> bool {
        let (seen, all) = (self.seen(space.byte()), SortProgress::all(overlay));
        let until = SortProgress {
            records: all.records.min(seen.records + most),
            toggled: all.toggled.min(seen.toggled + most),
        };
        self.update_spaces(overlay, space.byte()..=space.byte(), until);
        until == all
    }

    fn update_spaces(&mut self, overlay: &Overlay, asked: RangeInclusive<u8>, until: SortProgress) {
        let least = |part: fn(SortProgress) -> usize| {
            asked.clone().map(|space| part(self.seen(space))).min().unwrap_or_default()
        };
        let new = least(|seen| seen.records)..until.records;
        let toggled = &overlay.scan_changes[least(|seen| seen.toggled)..until.toggled];
        for index in new.chain(toggled.iter().map(|index| *index as usize)) {
            let (key, slot) = overlay.records.get_index(index).expect("nothing is ever taken out");
            let space = key.first().copied().unwrap_or(0);
            if !asked.contains(&space) {
                continue;
            }
            // A record may be processed twice, because only its current value counts.
            let of = self.spaces.entry(space).or_default();
            if slot.affects_scans() {
                of.new.push((key.clone(), index as u32));
            } else {
                of.indexes.remove(key);
            }
        }
        for space in asked {
            let of = self.spaces.entry(space).or_default();
            merge_into(&mut of.indexes, &mut of.new);
            of.seen = until;
        }
    }
}

/// Moves new records into a sorted map. If there are many, building a new map is faster than adding them one by one.
fn merge_into<V>(tree: &mut BTreeMap<Bytes, V>, new: &mut Vec<(Bytes, V)>) {
    if new.len() > tree.len().max(REBUILD_RECORDS) {
        tree.append(&mut std::mem::take(new).into_iter().collect());
    } else {
        tree.extend(new.drain(..));
    }
}

fn present((key, value): (Bytes, Bytes)) -> (Bytes, Option<Bytes>) {
    (key, Some(value))
}

fn value_bytes(value: Option<&Bytes>) -> usize {
    value.map_or(0, Bytes::len)
}
