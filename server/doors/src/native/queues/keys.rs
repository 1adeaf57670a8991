//! The keys of a queue, and the operations on the keys of one item.

use crate::native::composed::{cut_text, delete, put};
use crate::native::convert::{Form, invalid};
use bytes::Bytes;
use oarlock_types::SessionId;
use oarlock_types::command::{KeyRange, KeyValue, KvOp, RangeQuery, Update, successor};
use oarlock_types::limits::KEY_BYTES_MAX;

/// Longest path. The rest of a key is for the part and the id.
const PATH_BYTES_MAX: usize = KEY_BYTES_MAX - 64;
const REASON_BYTES_MAX: usize = 4096;
const ATTEMPTS_DEFAULT: u32 = 3;
/// Limits of a page of a search.
const PAGE_KEYS: u64 = 128;
const PAGE_BYTES: u64 = 64 * 1024;

/// The middle of a key `PATH/PART/ID`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueuePart {
    Items,
    Claims,
    Attempts,
    Pauses,
    Delayed,
    Dead,
    Reasons,
}

impl QueuePart {
    const fn folder(self) -> &'static str {
        match self {
            Self::Items => "items/",
            Self::Claims => "claims/",
            Self::Attempts => "attempts/",
            Self::Pauses => "holds/",
            Self::Delayed => "delayed/",
            Self::Dead => "dead/",
            Self::Reasons => "reasons/",
        }
    }
}

/// The keys of one queue.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QueueKeys {
    /// The path, with one slash at its end.
    prefix: String,
}

impl QueueKeys {
    pub fn new(path: &str) -> Form<Self> {
        if path.len() > PATH_BYTES_MAX {
            let size = path.len();
            return Err(invalid(format!(
                "the path has {size} bytes, and at most {PATH_BYTES_MAX} are allowed"
            )));
        }
        Ok(Self { prefix: format!("{}/", path.trim_end_matches('/')) })
    }

    pub fn key(&self, part: QueuePart, id: &str) -> Bytes {
        format!("{}{}{id}", self.prefix, part.folder()).into()
    }

    /// Returns the id in a key; `None` if the key belongs to another part, or the id is no text.
    pub fn id<'k>(&self, part: QueuePart, key: &'k [u8]) -> Option<&'k str> {
        std::str::from_utf8(self.raw_id(part, key)?).ok().filter(|id| !id.is_empty())
    }

    pub fn raw_id<'k>(&self, part: QueuePart, key: &'k [u8]) -> Option<&'k [u8]> {
        key.strip_prefix(self.prefix.as_bytes())?.strip_prefix(part.folder().as_bytes())
    }

    pub fn all(&self) -> KeyRange {
        KeyRange::prefix(self.prefix.as_bytes())
    }

    /// Returns the query for a page of a part, after an id. Only claims and pauses are read with their values.
    pub fn page(&self, part: QueuePart, after: &[u8]) -> RangeQuery {
        let folder = self.key(part, "");
        let mut range = KeyRange::prefix(&folder);
        if let KeyRange::Span { start, .. } = &mut range {
            *start = successor(&[&folder, after].concat());
        }
        let keys_only = !matches!(part, QueuePart::Claims | QueuePart::Pauses);
        RangeQuery { limit: PAGE_KEYS, byte_budget: PAGE_BYTES, keys_only, ..RangeQuery::of(range) }
    }

    /// Adds an item behind all others of its priority.
    pub fn append(&self, priority: u8, value: Bytes) -> KvOp {
        let prefix = self.key(QueuePart::Items, &format!("{priority:03}-"));
        KvOp::PutSequential { prefix, value, owner: SessionId(0) }
    }

    pub fn add_attempts(&self, id: &str, count: i64) -> KvOp {
        KvOp::Update { key: self.key(QueuePart::Attempts, id), update: Update::Add(count) }
    }

    /// Ends a claim as if it had not been made.
    pub fn release(&self, id: &str) -> Vec<KvOp> {
        vec![self.add_attempts(id, -1), delete(self.key(QueuePart::Claims, id))]
    }

    /// Removes a claimed item.
    pub fn remove(&self, id: &str) -> Vec<KvOp> {
        let parts = [QueuePart::Claims, QueuePart::Attempts, QueuePart::Reasons, QueuePart::Items];
        parts.map(|part| delete(self.key(part, id))).into()
    }

    /// Ends a claim, and keeps the reason.
    pub fn fail(&self, id: &str, reason: &str) -> Vec<KvOp> {
        let reason = cut_text(reason, REASON_BYTES_MAX).to_owned();
        vec![put(self.key(QueuePart::Reasons, id), reason), delete(self.key(QueuePart::Claims, id))]
    }

    /// Sets a claimed item aside. An item that somebody has deleted does not come back.
    pub fn bury(&self, id: &str, item: Option<KeyValue>, reason: &str) -> Vec<KvOp> {
        let Some(item) = item else { return self.remove(id) };
        let mut ops = self.fail(id, reason);
        ops.extend([put(self.key(QueuePart::Dead, id), item.value), delete(item.key)]);
        ops
    }
}

/// Returns the id of a delayed item. Such ids sort by their time.
pub fn delayed_id(due_ms: u64, priority: u8, random: u64) -> String {
    format!("{due_ms:020}-{priority:03}-{random:016x}")
}

/// Returns the due time and the priority in the id of a delayed item.
pub fn parse_delayed(id: &str) -> Option<(u64, u8)> {
    let mut parts = id.split('-');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Returns the number in a key; zero if there is none.
pub fn number_in(record: Option<&KeyValue>) -> u64 {
    record.and_then(|record| std::str::from_utf8(&record.value).ok()?.parse().ok()).unwrap_or(0)
}

/// Returns the number of attempts that the field of a request stands for.
pub fn attempts_allowed(field: u32) -> u64 {
    u64::from(if field == 0 { ATTEMPTS_DEFAULT } else { field })
}
