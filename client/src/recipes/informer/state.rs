//! Records in an informer's memory, and their changes.

use super::{Decode, Delta};
use crate::error::Error;
use crate::types::{KeyValue, Token};
use crate::watch::WatchEvent;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item<T> {
    /// Key of the record.
    pub key: Bytes,
    /// The decoded value.
    pub value: T,
    /// Revision at which the key was created, after its latest deletion if there was one. This is the key's
    /// fencing token.
    pub create_revision: u64,
    /// Revision of the last change.
    pub mod_revision: u64,
    /// Number of changes since the key was created, from 1.
    pub version: u64,
    /// The session whose end removes the key; 0 for a persistent key.
    pub owner: u64,
}

impl<T> Item<T> {
    fn of(record: &KeyValue, value: T) -> Self {
        let KeyValue { key, create_revision, mod_revision, version, owner, .. } = record.clone();
        Self { key, value, create_revision, mod_revision, version, owner }
    }

    /// Returns the fencing token of the key. It changes when the key is deleted and created again.
    pub fn token(&self) -> Token {
        let record =
            KeyValue { key: self.key.clone(), create_revision: self.create_revision, ..KeyValue::default() };
        record.token()
    }
}

pub(super) type ItemMap<T> = BTreeMap<Bytes, Arc<Item<T>>>;

/// Records of an informer's range at one revision.
#[derive(Debug)]
pub struct Snapshot<T> {
    revision: u64,
    items: Arc<ItemMap<T>>,
}

impl<T> Clone for Snapshot<T> {
    fn clone(&self) -> Self {
        Self { revision: self.revision, items: self.items.clone() }
    }
}

impl<T> Snapshot<T> {
    /// Returns the revision of the records.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns a record by its key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&Arc<Item<T>>> {
        self.items.get(key.as_ref())
    }

    /// Returns the records in key order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Item<T>>> {
        self.items.values()
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

impl<T> IntoIterator for Snapshot<T> {
    type Item = Arc<Item<T>>;
    type IntoIter = std::vec::IntoIter<Arc<Item<T>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.items.values().cloned().collect::<Vec<_>>().into_iter()
    }
}

/// State of an informer. Invariant: `items` is the range at `revision`, except for values that could not be decoded.
pub(super) struct InformerState<T> {
    pub(super) items: Arc<ItemMap<T>>,
    /// The revision of the records; 0 before the first read.
    pub(super) revision: u64,
    /// Start of the latest read that proved the records to be current.
    pub(super) confirmed: Option<Instant>,
    /// Reason why the informer cannot be updated at the moment.
    pub(super) failure: Option<Error>,
    pub(super) undecodable: BTreeMap<Bytes, String>,
    /// Number of the client's recoveries and replacements when the records were read.
    origins: u32,
    /// Number of the client's recoveries and replacements when the next listing was read.
    pub(super) next_origins: u32,
}

impl<T> Default for InformerState<T> {
    fn default() -> Self {
        Self {
            items: Arc::default(),
            revision: 0,
            confirmed: None,
            failure: None,
            undecodable: BTreeMap::new(),
            origins: 0,
            next_origins: 0,
        }
    }
}

impl<T> InformerState<T> {
    pub(super) fn is_synced(&self) -> bool {
        self.revision > 0
    }

    pub(super) fn snapshot(&self) -> Snapshot<T> {
        Snapshot { revision: self.revision, items: self.items.clone() }
    }

    /// Replaces the records by the whole range at `revision`. Returns the differences.
    pub(super) fn replace(
        &mut self,
        revision: u64,
        records: &[KeyValue],
        decode: &Decode<T>,
    ) -> Vec<Delta<T>> {
        let present: std::collections::BTreeSet<&Bytes> = records.iter().map(|record| &record.key).collect();
        let gone = |key: &&Bytes| !present.contains(*key);
        let removed: Vec<Bytes> = self.items.keys().filter(gone).cloned().collect();
        self.undecodable.retain(|key, _| present.contains(key));
        let mut deltas = Vec::new();
        // In another cluster, equal revisions mean nothing. Members of release 0.4 show one only by a lower revision.
        let is_same_cluster = revision >= self.revision && self.origins == self.next_origins;
        self.origins = self.next_origins;
        for key in removed {
            if let Some(previous) = Arc::make_mut(&mut self.items).remove(&key) {
                deltas.push(Delta::Remove { previous, revision, cause: None, session: 0 });
            }
        }
        for record in records {
            let known = self.items.get(&record.key).filter(|_| is_same_cluster);
            if known.is_none_or(|known| known.mod_revision != record.mod_revision) {
                deltas.extend(self.upsert(record, decode));
            } else {
                self.undecodable.remove(&record.key);
            }
        }
        self.revision = revision;
        deltas
    }

    /// Applies one change.
    pub(super) fn apply(&mut self, event: &WatchEvent, decode: &Decode<T>) -> Option<Delta<T>> {
        let revision = event.record.mod_revision;
        self.revision = self.revision.max(revision);
        if !event.deleted {
            return self.upsert(&event.record, decode);
        }
        self.undecodable.remove(&event.record.key);
        let previous = Arc::make_mut(&mut self.items).remove(&event.record.key)?;
        Some(Delta::Remove { previous, revision, cause: Some(event.cause), session: event.session })
    }

    fn upsert(&mut self, record: &KeyValue, decode: &Decode<T>) -> Option<Delta<T>> {
        let value = match decode(record) {
            Ok(value) => value,
            Err(why) => {
                self.undecodable.insert(record.key.clone(), why);
                return None;
            }
        };
        self.undecodable.remove(&record.key);
        let item = Arc::new(Item::of(record, value));
        let previous = Arc::make_mut(&mut self.items).insert(record.key.clone(), item.clone());
        Some(Delta::Upsert { item, previous })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::v1::watch_event::Cause;

    fn record(key: &str, value: &str, revision: u64) -> KeyValue {
        KeyValue {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            owner: 0,
        }
    }

    fn number(record: &KeyValue) -> Result<i64, String> {
        record.text().parse().map_err(|_| format!("{} is no number", record.text()))
    }

    fn event(record: KeyValue, deleted: bool) -> WatchEvent {
        let (user, session_owner) = (None, None);
        WatchEvent { record, deleted, previous: None, cause: Cause::Request, session: 0, user, session_owner }
    }

    fn delivered(deltas: &[Delta<i64>]) -> Vec<String> {
        let tell = |delta: &Delta<i64>| match delta {
            Delta::Upsert { item, previous } => {
                format!("{:?}={} was {:?}", item.key, item.value, previous.as_ref().map(|p| p.value))
            }
            Delta::Remove { previous, revision, .. } => format!("{:?} gone at {revision}", previous.key),
        };
        deltas.iter().map(tell).collect()
    }

    #[test]
    fn a_new_listing_returns_only_the_differences() {
        let mut state = InformerState::default();
        let first = state.replace(5, &[record("a", "1", 3), record("b", "2", 4)], &number);
        assert_eq!(delivered(&first), [r#"b"a"=1 was None"#, r#"b"b"=2 was None"#]);
        let second = state.replace(9, &[record("b", "3", 8), record("c", "4", 9)], &number);
        assert_eq!(delivered(&second), [r#"b"a" gone at 9"#, r#"b"b"=3 was Some(2)"#, r#"b"c"=4 was None"#]);
        assert!(state.replace(11, &[record("b", "3", 8), record("c", "4", 9)], &number).is_empty());
        assert_eq!(state.revision, 11);
        let other = state.replace(3, &[record("c", "5", 9)], &number);
        assert_eq!(delivered(&other), [r#"b"b" gone at 3"#, r#"b"c"=5 was Some(4)"#], "another cluster");
    }

    #[test]
    fn a_value_that_cannot_be_decoded_replaces_nothing() {
        let mut state = InformerState::default();
        state.replace(5, &[record("a", "1", 3)], &number);
        let mut bad = record("a", "x", 6);
        bad.create_revision = 3;
        assert!(state.apply(&event(bad, false), &number).is_none());
        assert_eq!(state.items["a".as_bytes()].value, 1);
        assert_eq!(state.undecodable["a".as_bytes()], "x is no number");
        assert!(state.apply(&event(record("a", "2", 7), false), &number).is_some());
        assert!(state.undecodable.is_empty());
        assert_eq!((state.items["a".as_bytes()].value, state.revision), (2, 7));
    }

    #[test]
    fn a_snapshot_does_not_change_under_its_reader() {
        let mut state = InformerState::default();
        state.replace(5, &[record("a", "1", 3)], &number);
        let before = state.snapshot();
        let gone = state.apply(&event(record("a", "", 6), true), &number);
        assert!(matches!(gone, Some(Delta::Remove { cause: Some(Cause::Request), revision: 6, .. })));
        assert_eq!((before.len(), before.revision()), (1, 5));
        assert!(state.snapshot().is_empty());
        assert!(state.apply(&event(record("a", "", 7), true), &number).is_none(), "it was not there");
    }
}
