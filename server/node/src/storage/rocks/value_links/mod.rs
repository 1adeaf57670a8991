//! Stores a large value once. The record of its key or znode becomes a link to the event that has written the value.
//!
//! | bytes of a link | contents |
//! | --- | --- |
//! | 0 | 0xFF, which is no record's format |
//! | 1..14 | full key of the event |
//! | 14..18 | length of the value, with which the event's record ends; little-endian |
//! | 18.. | the record without its value |
//!
//! Links exist only in the tables: readers of the store get the whole record. The state keeps an event for as long as a
//! record names it, and never changes one.

use super::RocksBase;
use crate::storage::{BaseStore, StorageError, StorageResult};
use bytes::Bytes;
use oarlock_state::digest::digest_of;
use oarlock_state::keys::{self, Space};
use oarlock_state::{PutValue, may_store_once};
use std::collections::HashMap;

/// Size from which a value is linked. Reading a link takes a second search, which would slow lists of smaller values.
const LINKED_BYTES_MIN: usize = 16 << 10;
const MARK: u8 = 0xff;
const EVENT_KEY_BYTES: usize = 13;

/// A stored record that lacks its value.
pub(super) struct ValueLink<'a> {
    pub(super) event_key: &'a [u8; EVENT_KEY_BYTES],
    value_bytes: usize,
    head: &'a [u8],
}

impl<'a> ValueLink<'a> {
    /// Returns `None` if the stored record is whole.
    pub(super) fn parse(key: &[u8], stored: &'a [u8]) -> Option<Self> {
        let (event_key, rest) = stored.strip_prefix(&[MARK])?.split_first_chunk()?;
        if !may_be_link(key) || event_key[0] != Space::History.byte() {
            return None;
        }
        let (length, head) = rest.split_first_chunk()?;
        Some(Self { event_key, value_bytes: u32::from_le_bytes(*length) as usize, head })
    }

    /// Returns the whole record; `None` if the event's record is too short.
    pub(super) fn complete(&self, event: &[u8]) -> Option<Bytes> {
        let value = &event[event.len().checked_sub(self.value_bytes)?..];
        Some([self.head, value].concat().into())
    }
}

/// Returns whether records under this key can be links.
fn may_be_link(key: &[u8]) -> bool {
    key.first().is_some_and(|space| [Space::Kv.byte(), Space::Tree.byte()].contains(space))
}

/// Turns the records of a batch into links. The batch is sorted, so its events come before its keys and znodes.
#[derive(Default)]
pub(super) struct BatchLinker {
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
        [&[MARK], &put.event_key[..], &length.to_le_bytes(), head].concat().into()
    }
}

impl RocksBase {
    /// Returns a linker if the stored release level allows links.
    pub(super) fn batch_linker(&self) -> StorageResult<Option<BatchLinker>> {
        match self.get(keys::COUNTERS)? {
            Some(counters) if may_store_once(&counters) => Ok(Some(BatchLinker::default())),
            // The previous release may yet have to read these tables.
            Some(_) | None => Ok(None),
        }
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
