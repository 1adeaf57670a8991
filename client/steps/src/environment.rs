//! Interface of protocols to Oarlock's keys and to the time.

use async_trait::async_trait;
use bytes::Bytes;
use oarlock_client::{Error, KeyValue, Token, wire};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Oarlock's keys and the time, as protocols use them. A process may die between any two calls, and other processes may
/// act in the meantime.
#[async_trait]
pub trait Environment: Send + Sync {
    /// Returns the time of day.
    fn now(&self) -> SystemTime;

    /// Waits until this time.
    async fn sleep_until(&self, time: SystemTime);

    /// Reads keys linearizably, all at one revision.
    async fn read(&self, spans: Vec<KeySpan>) -> Result<KeySnapshot, Error>;

    /// Executes one transaction.
    async fn write(&self, write: KeyWrite) -> Result<KeyWriteReply, Error>;

    /// Waits for this duration.
    async fn sleep(&self, time: Duration) {
        self.sleep_until(self.now() + time).await;
    }
}

/// Keys to read: a single key, or a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySpan {
    pub(crate) start: String,
    /// End of the range (exclusive); `None` for a single key.
    pub(crate) end: Option<String>,
    pub(crate) limit: Option<usize>,
    pub(crate) keys_only: bool,
}

/// Records that were read at one revision.
#[derive(Clone, Debug, Default)]
pub struct KeySnapshot {
    /// Id of the cluster that responded; 0 for reads within a transaction.
    pub cluster: u64,
    /// Records by their keys.
    pub records: BTreeMap<String, KeyValue>,
}

/// Transaction on keys. If all guards are current and all conditions are met, all changes happen atomically, at one
/// revision.
#[derive(Clone, Debug, Default)]
pub struct KeyWrite {
    /// Tokens that must be current. Otherwise the write is rejected as fenced.
    pub guards: Vec<Token>,
    /// Conditions that must be met.
    pub when: Vec<KeyCondition>,
    /// Changes that happen if all conditions are met.
    pub then: Vec<KeyChange>,
    /// Keys to read after the changes.
    pub read: Vec<KeySpan>,
    /// Keys to read if a condition is not met.
    pub otherwise: Vec<KeySpan>,
}

/// Condition on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyCondition {
    /// The key does not exist.
    Absent(String),
    /// The key exists.
    Present(String),
    /// The key was last changed at this revision. 0 means that the key does not exist.
    Unchanged(String, u64),
}

/// Change of a key or of several keys.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "programs construct the variants, so a box would break them")]
pub enum KeyChange {
    /// Sets a key.
    Put(String, Bytes),
    /// Sets a key that is deleted when the writer's session ends.
    PutOwned(String, Bytes),
    /// Deletes a key.
    Delete(String),
    /// Deletes all keys with this prefix, which must end with a slash.
    DeletePrefix(String),
    /// Operation of the application.
    Other(wire::Op),
}

/// Result of a write that was not rejected.
#[derive(Clone, Debug)]
pub enum KeyWriteReply {
    /// The changes have happened.
    Done {
        /// Revision of all changes.
        revision: u64,
        /// Result of reading [`KeyWrite::read`].
        read: KeySnapshot,
    },
    /// A condition was not met, and nothing was changed.
    ConditionFailed {
        /// Result of reading [`KeyWrite::otherwise`].
        read: KeySnapshot,
    },
}

impl KeySpan {
    /// Selects a single key.
    pub fn one(key: impl Into<String>) -> Self {
        Self { start: key.into(), end: None, limit: None, keys_only: false }
    }

    /// Selects the keys from `start` (inclusive) to `end` (exclusive).
    pub fn between(start: impl Into<String>, end: impl Into<String>) -> Self {
        Self { end: Some(end.into()), ..Self::one(start) }
    }

    /// Selects all keys with this prefix, which must end with a slash.
    pub fn below(prefix: &str) -> Self {
        Self::between(prefix, end_of_prefix(prefix))
    }

    /// Excludes this key and all keys before it.
    #[must_use]
    pub fn after(self, key: &str) -> Self {
        Self { start: format!("{key}\0").max(self.start), ..self }
    }

    /// Limits the selection to the first `limit` keys.
    #[must_use]
    pub fn limit(self, limit: usize) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Leaves out the values.
    #[must_use]
    pub fn keys_only(self) -> Self {
        Self { keys_only: true, ..self }
    }
}

impl KeySnapshot {
    /// Returns the record of a key, if it exists.
    pub fn get(&self, key: &str) -> Option<&KeyValue> {
        self.records.get(key)
    }

    /// Returns the revision of a key's last change; 0 if the key does not exist.
    pub fn revision_of(&self, key: &str) -> u64 {
        self.get(key).map_or(0, |record| record.mod_revision)
    }

    /// Returns the records with a prefix. The prefix is removed from their keys.
    pub fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a KeyValue)> {
        let from_prefix = self.records.range(prefix.to_owned()..);
        from_prefix.map_while(move |(key, record)| Some((key.strip_prefix(prefix)?, record)))
    }

    /// Returns the record with the lowest key.
    pub fn into_first(mut self) -> Option<KeyValue> {
        self.records.pop_first().map(|(_, record)| record)
    }
}

impl FromIterator<KeyValue> for KeySnapshot {
    fn from_iter<T: IntoIterator<Item = KeyValue>>(records: T) -> Self {
        let by_key = |record: KeyValue| (String::from_utf8_lossy(&record.key).into_owned(), record);
        Self { cluster: 0, records: records.into_iter().map(by_key).collect() }
    }
}

impl KeyCondition {
    /// Returns the key of the condition.
    pub fn key(&self) -> &str {
        match self {
            Self::Absent(key) | Self::Present(key) | Self::Unchanged(key, _) => key,
        }
    }

    /// Returns whether the condition is met by a key with this record.
    pub fn holds(&self, record: Option<&KeyValue>) -> bool {
        match self {
            Self::Absent(_) => record.is_none(),
            Self::Present(_) => record.is_some(),
            Self::Unchanged(_, revision) => record.map_or(0, |record| record.mod_revision) == *revision,
        }
    }
}

impl KeyWriteReply {
    /// Returns whether the changes have happened.
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Done { .. })
    }
}

/// Returns the end (exclusive) of the range of all keys with a prefix that ends with a slash.
pub fn end_of_prefix(prefix: &str) -> String {
    // In ASCII, the character after the slash is the zero.
    format!("{}0", prefix.trim_end_matches('/'))
}

/// Converts a time to microseconds since 1970.
pub fn micros(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// Converts microseconds since 1970 to a time.
pub fn time_of_micros(micros: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(micros)
}
