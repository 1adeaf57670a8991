//! Stores a large value once. The record of its key or znode becomes a link to the event that has written the value.
//!
//! | bytes | part of a link |
//! | --- | --- |
//! | 1 | 0xFE, or 0xFF in a link without a hash; neither is a record's format |
//! | 13 | full key of the event |
//! | 4 | length of the value, with which the event's record ends; little-endian |
//! | 16 | hash of the whole record, as in the digest; little-endian. Only after 0xFE |
//! | the rest | the record without its value |
//!
//! Links exist only in the tables: readers of the store get the whole record, or its [head](RecordHead) if they ask for
//! that and the link has a hash. The state keeps an event for as long as a record names it, and never changes one.

use super::RocksBase;
use crate::storage::{BaseStore, StorageError, StorageResult};
use bytes::Bytes;
use oarlock_state::digest::digest_of;
use oarlock_state::keys::{self, Space};
use oarlock_state::{OmittedValue, PutValue, RecordHead, stored_level};
use oarlock_types::level::Gate;
use std::collections::HashMap;

/// Size from which a value is linked. Reading a link takes a second search, which would slow lists of smaller values.
const LINKED_BYTES_MIN: usize = 16 << 10;
/// First byte of a link without a hash, which only release level 5 writes.
const MARK: u8 = 0xff;
/// First byte of a link with a hash.
const HASHED_MARK: u8 = 0xfe;
const EVENT_KEY_BYTES: usize = 13;

/// A stored record that lacks its value.
pub(super) struct ValueLink<'a> {
    pub(super) event_key: &'a [u8; EVENT_KEY_BYTES],
    value_bytes: u32,
    record_hash: Option<&'a [u8; 16]>,
    /// The record without its value.
    pub(super) head: &'a [u8],
}

impl<'a> ValueLink<'a> {
    /// Returns `None` if the stored record is whole.
    pub(super) fn parse(key: &[u8], stored: &'a [u8]) -> Option<Self> {
        let [mark @ (MARK | HASHED_MARK), rest @ ..] = stored else { return None };
        let (event_key, rest) = rest.split_first_chunk()?;
        if !may_be_link(key) || event_key[0] != Space::History.byte() {
            return None;
        }

        let (length, rest) = rest.split_first_chunk()?;
        let (record_hash, head) = match *mark {
            HASHED_MARK => rest.split_first_chunk().map(|(hash, head)| (Some(hash), head))?,
            _ => (None, rest),
        };
        Some(Self { event_key, value_bytes: u32::from_le_bytes(*length), record_hash, head })
    }

    /// Describes the value for a reader that does not need it. `None` if the link has no hash, so that the value must be
    /// read.
    pub(super) fn omitted_value(&self) -> Option<OmittedValue> {
        Some(OmittedValue { length: self.value_bytes, record_hash: *self.record_hash? })
    }

    /// Returns false if the link has another hash than this whole record.
    pub(super) fn matches(&self, key: &[u8], record: &[u8]) -> bool {
        self.record_hash.is_none_or(|hash| *hash == digest_of(key, record).to_le_bytes())
    }

    /// Returns the whole record; `None` if the event's record is too short.
    pub(super) fn complete(&self, event: &[u8]) -> Option<Bytes> {
        let value = &event[event.len().checked_sub(self.value_bytes as usize)?..];
        Some([self.head, value].concat().into())
    }
}

/// Returns whether records under this key can be links.
fn may_be_link(key: &[u8]) -> bool {
    key.first().is_some_and(|space| [Space::Kv.byte(), Space::Tree.byte()].contains(space))
}

/// Turns the records of a batch into links. The batch is sorted, so its events come before its keys and znodes.
pub(super) struct BatchLinker {
    /// True if links get the hash of their record.
    writes_hashes: bool,
    /// Hashes of the large puts so far, by the key of their event.
    puts: HashMap<Bytes, u128>,
}

impl BatchLinker {
    /// Returns what is to be stored for the next record of the batch.
    pub(super) fn stored_form(&mut self, key: &Bytes, record: Bytes) -> Bytes {
        if record.len() < LINKED_BYTES_MIN {
            return record;
        }
        let hash = |put: &PutValue| digest_of(&put.record_key, &put.value);
        if let Some(put) = PutValue::of_event(key, &record) {
            self.puts.insert(key.clone(), hash(&put));
            return record;
        }

        // An event of an earlier batch is not searched for. Only a change of a znode's ACL names one.
        let Some(put) = PutValue::of_record(key, &record) else { return record };
        if self.puts.get(&put.event_key).is_none_or(|of_event| *of_event != hash(&put)) {
            return record;
        }
        let length = u32::try_from(put.value.len()).expect("limits keep values below 4 GiB");
        let head = &record[..record.len() - put.value.len()];
        let (mark, record_hash) = if self.writes_hashes {
            (HASHED_MARK, &digest_of(key, &record).to_le_bytes()[..])
        } else {
            (MARK, &[][..])
        };
        [&[mark], &put.event_key[..], &length.to_le_bytes(), record_hash, head].concat().into()
    }
}

impl RocksBase {
    /// Returns a linker if the stored release level allows links.
    pub(super) fn batch_linker(&self) -> StorageResult<Option<BatchLinker>> {
        // The level in the tables counts, not the applied one: until it is there, the previous release may yet have to
        // read them.
        let Some(counters) = self.get(keys::COUNTERS)? else { return Ok(None) };
        let level = stored_level(&counters);
        let linker = BatchLinker { writes_hashes: level.allows(Gate::HashedLinks), puts: HashMap::new() };
        Ok(level.allows(Gate::ValuesStoredOnce).then_some(linker))
    }

    /// Like [`whole_record`](Self::whole_record), but does not follow a link that has a hash.
    pub(super) fn record_head(&self, key: &[u8], stored: &[u8]) -> StorageResult<Option<RecordHead>> {
        if let Some(link) = ValueLink::parse(key, stored)
            && let Some(omitted) = link.omitted_value()
        {
            return Ok(Some(RecordHead { bytes: Bytes::copy_from_slice(link.head), omitted: Some(omitted) }));
        }
        Ok(self.whole_record(key, stored)?.map(RecordHead::from))
    }

    /// Returns the whole record for what was found under a key. If a later batch has removed the linked event since, returns
    /// the key's present record, or `None` if it has none.
    pub(super) fn whole_record(&self, key: &[u8], stored: &[u8]) -> StorageResult<Option<Bytes>> {
        let Some(link) = ValueLink::parse(key, stored) else {
            return Ok(Some(Bytes::copy_from_slice(stored)));
        };
        if let Some(event) = self.stored_record(link.event_key)? {
            return link.complete(&event).map(Some).ok_or_else(|| self.broken_link(&link));
        }

        // The batch that has removed the event, or an earlier one, has also replaced the link.
        match self.stored_record(key)? {
            Some(present) if *present == *stored => Err(self.broken_link(&link)),
            Some(present) => self.whole_record(key, &present),
            None => Ok(None),
        }
    }

    pub(super) fn broken_link(&self, link: &ValueLink<'_>) -> StorageError {
        let (revision, _) = keys::parse_history(link.event_key).unwrap_or_default();
        StorageError::State(format!(
            "{}: the value of revision {revision} is missing; the store is damaged",
            self.path.display()
        ))
    }
}

#[cfg(test)]
mod tests;
