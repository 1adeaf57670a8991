//! The key-value store: the current records, and how they change.

use crate::codec::{RecordReader, RecordWriter, damaged, number_bytes};
use crate::entry::bytes_arena::BytesArena;
use crate::entry::overlay::EntryOverlay;
use crate::entry::record_value::RecordSummary;
use crate::keys;
use crate::record_head::RecordHead;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{KeyRange, KeyValue, KvPut, Rejection};
use oarlock_types::event::{EventKind, Keyspace};
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::{DELETE_RANGE_KEYS_MAX, RANGE_BYTES_MAX, check_limit};
use oarlock_types::quota::QuotaAmounts;
use std::ops::ControlFlow;

pub(crate) mod branch_choice;
pub(crate) mod count_index;
pub(crate) mod key_history;
pub(crate) mod range;
pub(crate) mod removal_scan;
mod top_records;
pub(crate) mod txn;
pub(crate) mod update;
pub(crate) mod validate;
pub(crate) mod versions;

const FORMAT: u8 = 1;

/// The record of a key, without the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyRecord {
    pub(crate) create_revision: Revision,
    /// Revision and position of the event that made the record.
    pub(crate) changed: (Revision, u32),
    pub(crate) version: u64,
    pub(crate) owner: SessionId,
    pub(crate) value: Bytes,
}

impl KeyRecord {
    pub(crate) fn encode(&self) -> Bytes {
        let numbers = [
            self.create_revision.get(),
            self.changed.0.get(),
            u64::from(self.changed.1),
            self.version,
            self.owner.get(),
        ];
        let length = numbers.iter().copied().map(number_bytes).sum::<usize>() + self.value.len();
        let mut writer = RecordWriter::new(FORMAT, length);
        numbers.into_iter().for_each(|number| writer.number(number));
        writer.raw(&self.value);
        writer.finish()
    }

    pub(crate) fn decode(record: &Bytes) -> Self {
        let mut reader = RecordReader::new("key", FORMAT, record);
        let KeyHead { create_revision, changed, version, owner, .. } = KeyHead::read(&mut reader, 0);
        Self { create_revision, changed, version, owner, value: reader.rest() }
    }

    /// Returns the amounts that the key takes of a quota.
    pub(crate) fn quota_amounts(&self, key: &[u8]) -> QuotaAmounts {
        quota_amounts(key, self.value.len())
    }

    pub(crate) fn into_key_value(self, key: Bytes) -> KeyValue {
        KeyValue {
            key,
            value: self.value,
            create_revision: self.create_revision,
            mod_revision: self.changed.0,
            version: self.version,
            owner: self.owner,
        }
    }
}

/// The record of a key, with the length of its value instead of the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHead {
    pub(crate) create_revision: Revision,
    /// Revision and position of the event that made the record.
    pub(crate) changed: (Revision, u32),
    pub(crate) version: u64,
    pub(crate) owner: SessionId,
    pub(crate) value_bytes: usize,
}

impl KeyHead {
    pub(crate) fn decode(stored: &RecordHead) -> Self {
        Self::read(&mut RecordReader::new("key", FORMAT, &stored.bytes), stored.omitted_bytes())
    }

    /// Reads the fields before the value.
    #[inline]
    fn read(reader: &mut RecordReader<'_>, omitted_bytes: usize) -> Self {
        Self {
            create_revision: Revision(reader.number()),
            changed: (Revision(reader.number()), reader.number32()),
            version: reader.number(),
            owner: SessionId(reader.number()),
            value_bytes: reader.left() + omitted_bytes,
        }
    }

    /// Summarizes the record, whose encoding is `stored`.
    fn summary(&self, full: &[u8], stored: &RecordHead) -> RecordSummary {
        RecordSummary::new(full, stored, quota_amounts(&full[1..], self.value_bytes))
    }
}

fn quota_amounts(key: &[u8], value_bytes: usize) -> QuotaAmounts {
    QuotaAmounts { keys: 1, bytes: (key.len() + value_bytes) as u64, sessions: 0 }
}

/// The record of a key, without its value.
pub(crate) fn head(view: &dyn View, key: &[u8]) -> Option<KeyHead> {
    view.head(&keys::kv(key)).as_ref().map(KeyHead::decode)
}

/// The record of a key.
pub(crate) fn get(view: &dyn View, key: &[u8]) -> Option<KeyRecord> {
    view.get(&keys::kv(key)).map(|record| KeyRecord::decode(&record))
}

/// A key with its stored record, ready to be changed.
pub(crate) struct KeyEntry {
    /// The key, as a slice of `full`. A slice of the log entry would keep the whole entry in memory.
    key: Bytes,
    full: Bytes,
    stored: Option<RecordHead>,
    pub(crate) record: Option<KeyHead>,
}

impl KeyEntry {
    /// Reads the record of a key, if possible without a large value.
    pub(crate) fn look_up(view: &dyn View, key: &Bytes) -> Self {
        let full = keys::kv(key);
        let stored = view.head(&full);
        let record = stored.as_ref().map(KeyHead::decode);
        Self { key: full.slice(1..), full, stored, record }
    }

    /// Returns the key with its value, from the view in which it was looked up.
    fn previous(&self, view: &dyn View) -> Option<KeyValue> {
        let whole = self.stored.as_ref()?.read_whole(view, &self.full);
        Some(KeyRecord::decode(&whole).into_key_value(self.key.clone()))
    }

    /// Sets the value and the owner of the key, and makes an event.
    pub(crate) fn write(self, overlay: &mut EntryOverlay<'_>, value: Bytes, owner: SessionId) {
        let at = overlay.change();
        let before = self.record.as_ref();
        let record = KeyRecord {
            create_revision: before.map_or(at.0, |record| record.create_revision),
            changed: at,
            version: before.map_or(1, |record| record.version + 1),
            owner,
            value,
        };
        self.store(overlay, record);
    }

    /// Removes the key, which must exist, and makes the event of the position `at`.
    pub(crate) fn remove(self, overlay: &mut EntryOverlay<'_>, at: (Revision, u32)) {
        let (record, stored) = self.record.zip(self.stored).expect("the caller has seen the record");
        KeyToRemove::new(self.full, &stored, &record).remove(overlay, at);
    }

    /// Replaces the record of the key, and makes the event that the new record names.
    #[inline]
    pub(crate) fn store(self, overlay: &mut EntryOverlay<'_>, record: KeyRecord) {
        let KeyRecord { changed: at, owner, .. } = record;
        let before = self.record.as_ref();
        let owner_before = before.map_or(SessionId(0), |record| record.owner);
        if owner_before != owner {
            overlay.detach(owner_before, Keyspace::Kv, &self.key);
            overlay.attach(owner, Keyspace::Kv, &self.key);
        }
        let stored = record.encode();
        let kind = EventKind::Put {
            value: stored.slice(stored.len() - record.value.len()..),
            create_revision: record.create_revision,
            version: record.version,
            owner,
        };
        let old = before.zip(self.stored.as_ref()).map(|(record, stored)| record.summary(&self.full, stored));
        overlay.replace_data(self.full, old, Some(stored));
        let previous = self.record.map(|record| record.changed);
        overlay.record(at, Keyspace::Kv, self.key, kind, previous);
    }
}

/// A key that is about to be removed, without its value.
struct KeyToRemove {
    full: Bytes,
    summary: RecordSummary,
    changed: (Revision, u32),
    owner: SessionId,
}

impl KeyToRemove {
    fn new(full: Bytes, stored: &RecordHead, record: &KeyHead) -> Self {
        Self { summary: record.summary(&full, stored), full, changed: record.changed, owner: record.owner }
    }

    /// Removes the key, and makes an event.
    fn remove(self, overlay: &mut EntryOverlay<'_>, at: (Revision, u32)) {
        let key = self.full.slice(1..);
        overlay.detach(self.owner, Keyspace::Kv, &key);
        overlay.replace_data(self.full, Some(self.summary), None);
        overlay.record(at, Keyspace::Kv, key, EventKind::Delete, Some(self.changed));
    }
}

/// Sets a key. Returns the previous record if the request asks for it.
pub(crate) fn put(overlay: &mut EntryOverlay<'_>, put: &KvPut) -> Result<Option<KeyValue>, Rejection> {
    let found = KeyEntry::look_up(overlay, &put.key);
    if put.if_absent && found.record.is_some() {
        return Err(Rejection::KeyExists { key: put.key.clone() });
    }
    // The owner is checked before the key, as in etcd.
    let owner = if put.keep_owner { put.owner } else { existing_owner(overlay, put.owner)? };
    let kept = match (&found.record, put.keep_value || put.keep_owner) {
        (None, true) => return Err(Rejection::KeyNotFound { key: put.key.clone() }),
        (record, _) => record.as_ref(),
    };
    let previous = if put.keep_value || put.want_previous { found.previous(overlay) } else { None };
    let value = match &previous {
        Some(previous) if put.keep_value => previous.value.clone(),
        Some(_) | None => put.value.clone(),
    };
    let owner = match kept {
        Some(record) if put.keep_owner => record.owner,
        Some(_) | None => owner,
    };
    found.write(overlay, value, owner);
    Ok(if put.want_previous { previous } else { None })
}

/// Returns the owner if its session exists.
pub(crate) fn existing_owner(overlay: &EntryOverlay<'_>, owner: SessionId) -> Result<SessionId, Rejection> {
    let lives = owner == SessionId(0) || overlay.session_exists(owner);
    let lives = lives || !crate::planted_bugs::checks_owner();
    if !lives {
        return Err(Rejection::SessionNotFound { session: owner });
    }
    Ok(owner)
}

/// Removes the keys of a range, in key order, at most `limit` of them unless that is zero. Returns their number, and
/// the records if the request asks for them.
pub(crate) fn delete(
    overlay: &mut EntryOverlay<'_>,
    range: &KeyRange,
    want_previous: bool,
    limit: u64,
) -> Result<(u64, Vec<KeyValue>), Rejection> {
    let mut found = FoundKeys { want_previous, ..FoundKeys::default() };
    found.search(overlay, range, limit);
    check_count(found.count)?;
    check_limit("bytes of the removed records to return", found.previous_bytes, RANGE_BYTES_MAX as usize)?;

    overlay.reserve(found.count + found.owned, found.count);
    for key in found.blocks.into_iter().flatten() {
        let at = overlay.change();
        key.remove(overlay, at);
    }
    Ok((found.count as u64, found.previous))
}

/// Number of records in one block of a list of keys to remove. A single list of a million records would be copied each
/// time it grows.
const BLOCK_RECORDS: usize = 4_096;

/// The keys that a delete has found.
#[derive(Default)]
struct FoundKeys {
    blocks: Vec<Vec<KeyToRemove>>,
    count: usize,
    /// Number of keys that belong to a session.
    owned: usize,
    want_previous: bool,
    /// The records to return, up to the first one that does not fit into a reply.
    previous: Vec<KeyValue>,
    previous_bytes: usize,
}

impl FoundKeys {
    fn search(&mut self, view: &dyn View, range: &KeyRange, limit: u64) {
        if let KeyRange::Key(key) = range {
            let full = keys::kv(key);
            if let Some(stored) = view.head(&full) {
                self.add(view, full, &stored);
            }
            return;
        }

        let (from, to) = keys::kv_span(range);
        let mut arena = BytesArena::default();
        view.scan_heads(&from, &to, false, &mut |full, stored| {
            self.add(view, arena.copy(full), stored);
            let is_last = self.count > DELETE_RANGE_KEYS_MAX || self.count as u64 == limit;
            if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
    }

    fn add(&mut self, view: &dyn View, full: Bytes, stored: &RecordHead) {
        let key = KeyToRemove::new(full, stored, &KeyHead::decode(stored));
        if self.want_previous && self.previous_bytes as u64 <= RANGE_BYTES_MAX {
            let record = KeyRecord::decode(&stored.read_whole(view, &key.full));
            let previous = record.into_key_value(key.full.slice(1..));
            self.previous_bytes += previous.key.len() + previous.value.len();
            self.previous.push(previous);
        }

        if self.count.is_multiple_of(BLOCK_RECORDS) {
            self.blocks.push(Vec::with_capacity(self.count.clamp(1, BLOCK_RECORDS)));
        }
        self.count += 1;
        self.owned += usize::from(key.owner != SessionId(0));
        self.blocks.last_mut().expect("the first key has added one").push(key);
    }
}

/// Rejects the removal of too many keys at once.
pub(crate) fn check_count(keys: usize) -> Result<(), Rejection> {
    let limit = DELETE_RANGE_KEYS_MAX as u64;
    if keys as u64 > limit {
        let what = "number of keys to delete at once";
        return Err(Rejection::TooLarge { what, size: keys as u64, limit });
    }
    Ok(())
}

/// Removes a key because its session ended.
pub(crate) fn remove_attached(overlay: &mut EntryOverlay<'_>, session: SessionId, key: &Bytes) {
    let found = KeyEntry::look_up(overlay, key);
    if found.record.as_ref().is_none_or(|record| record.owner != session) {
        damaged("attached key", format_args!("{key:?} is not of session {session}"));
    }
    let at = overlay.change();
    found.remove(overlay, at);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryView;
    use crate::entry::counters::Counters;

    #[test]
    fn the_record_is_pinned() {
        let record = KeyRecord {
            create_revision: Revision(2),
            changed: (Revision(300), 1),
            version: 3,
            owner: SessionId(7),
            value: Bytes::from_static(b"v"),
        };
        assert_eq!(record.encode(), [1, 2, 0xac, 2, 1, 3, 7, b'v'].as_slice());
        assert_eq!(KeyRecord::decode(&record.encode()), record);
    }

    #[test]
    fn a_long_range_goes_in_order_and_with_its_values() {
        let key = |number: usize| Bytes::from(format!("{number:08}"));
        let mut view = MemoryView::default();
        let keys = 2 * BLOCK_RECORDS + 1;
        for number in 0..keys {
            let revision = Revision(2 + number as u64);
            let record = KeyRecord {
                create_revision: revision,
                changed: (revision, 0),
                version: 1,
                owner: SessionId(0),
                value: key(number).slice(4..),
            };
            view.records.insert(keys::kv(&key(number)), record.encode());
        }
        for (limit, expected) in [(0, keys), (BLOCK_RECORDS, BLOCK_RECORDS), (keys + 1, keys)] {
            let mut overlay = EntryOverlay::new(&view, Counters::FRESH);
            let removed = delete(&mut overlay, &KeyRange::prefix(b""), true, limit as u64);
            let (count, previous) = removed.expect("they are not too many");
            assert_eq!((count as usize, previous.len()), (expected, expected));
            let finished = overlay.finish();
            for (number, (record, event)) in previous.iter().zip(&finished.events).enumerate() {
                assert_eq!((&record.key, &record.value), (&key(number), &key(number).slice(4..)));
                assert_eq!((&event.key, event.sub as usize), (&key(number), number));
                assert_eq!(event.previous, Some((record.mod_revision, 0)));
            }
            assert_eq!((finished.events.len(), finished.mutations.len()), (expected, expected));
        }
    }
}
