//! Reads and writes of keys.

use super::TopRecords;
use crate::ids::{Revision, SessionId};
use bytes::Bytes;

/// A transaction: compares keys, then executes one of two branches. It is atomic, and all its changes share one
/// revision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KvTxn {
    /// Comparisons. If all hold, `then` is executed, and else `otherwise`.
    pub compare: Vec<Compare>,
    /// Operations to execute in order if all comparisons hold.
    pub then: Vec<KvOp>,
    /// Operations to execute in order if a comparison fails.
    pub otherwise: Vec<KvOp>,
}

impl KvTxn {
    /// Returns whether the transaction is accepted although the disk is nearly full: no branch may put anything.
    pub fn is_allowed_when_full(&self) -> bool {
        self.then.iter().chain(&self.otherwise).all(|op| match op {
            KvOp::Range(_) | KvOp::Delete { .. } => true,
            KvOp::Txn(txn) => txn.is_allowed_when_full(),
            KvOp::Put(_) | KvOp::Update { .. } | KvOp::PutSequential { .. } => false,
        })
    }
}

/// A comparison of keys. Every key of a range must satisfy it. An absent single key compares as version 0, create and
/// mod revision 0 and no owner; a comparison of its value fails (as in etcd).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// Keys to compare.
    pub range: KeyRange,
    /// The field to compare, and the value to compare it with.
    pub target: CompareTarget,
    /// Comparison operator.
    pub op: CompareOp,
}

/// The field on the left side of a comparison, with the value on its right side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// Number of changes since the creation; 0 for an absent key.
    Version(u64),
    /// Revision of the creation; 0 for an absent key.
    CreateRevision(Revision),
    /// Revision of the last change; 0 for an absent key.
    ModRevision(Revision),
    /// Bytes of the value.
    Value(Bytes),
    /// Owner session; 0 if there is none.
    Owner(SessionId),
    /// Number of keys in the range.
    Count(u64),
}

/// Comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareOp {
    /// The field equals the value.
    Equal,
    /// The field differs from the value.
    NotEqual,
    /// The field is greater than the value.
    Greater,
    /// The field is less than the value.
    Less,
}

/// A single key, or the keys of `[start, end)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    /// A single key.
    Key(Bytes),
    /// The keys from `start` to before `end`.
    Span {
        /// First key.
        start: Bytes,
        /// First key after the range; `None` for a range without an end.
        end: Option<Bytes>,
    },
}

impl KeyRange {
    /// The keys that begin with a prefix. An empty prefix stands for all keys.
    pub fn prefix(prefix: &[u8]) -> Self {
        let end = prefix.iter().rposition(|byte| *byte != 0xff).map(|last| {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            Bytes::from(end)
        });
        Self::Span { start: Bytes::copy_from_slice(prefix), end }
    }

    /// Returns true if the key is in this range.
    pub fn includes(&self, key: &Bytes) -> bool {
        match self {
            Self::Key(only) => key == only,
            Self::Span { start, end } => key >= start && end.as_ref().is_none_or(|end| key < end),
        }
    }

    /// Returns the rest of this range for a read that ended with the key `last`, in the direction of reading. `None`
    /// for a single key.
    pub fn after(&self, last: Bytes, reverse: bool) -> Option<Self> {
        match self {
            Self::Key(_) => None,
            Self::Span { start, .. } if reverse => Some(Self::Span { start: start.clone(), end: Some(last) }),
            Self::Span { end, .. } => Some(Self::Span { start: successor(&last), end: end.clone() }),
        }
    }
}

/// Returns the first key after `key`.
pub fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum KvOp {
    /// Read keys.
    Range(RangeQuery),
    /// Set a key.
    Put(KvPut),
    /// Delete keys.
    Delete {
        /// Keys to delete.
        range: KeyRange,
        /// Return the deleted records.
        want_previous: bool,
        /// Maximum number of keys to delete, from the first one on; zero for all. Needs [`Gate::DeleteLimit`].
        ///
        /// [`Gate::DeleteLimit`]: crate::level::Gate::DeleteLimit
        limit: u64,
    },
    /// Execute a nested transaction.
    Txn(KvTxn),
    /// Compute a value from the current one.
    Update {
        /// The key.
        key: Bytes,
        /// The computation.
        update: Update,
    },
    /// Put a key that consists of `prefix` and the next number of that prefix. The number has 20 decimal digits (64
    /// bits).
    PutSequential {
        /// Prefix of the key.
        prefix: Bytes,
        /// The value.
        value: Bytes,
        /// Owner session; zero for a persistent key.
        owner: SessionId,
    },
}

/// A request to set a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvPut {
    /// The key; must not be empty.
    pub key: Bytes,
    /// The value; may be empty.
    pub value: Bytes,
    /// Owner session, whose end deletes the key; zero for a persistent key.
    pub owner: SessionId,
    /// Return the previous record.
    pub want_previous: bool,
    /// Keep the value and change only the owner; the key must exist.
    pub keep_value: bool,
    /// Keep the owner and change only the value; the key must exist.
    pub keep_owner: bool,
    /// Reject the request with [`Rejection::KeyExists`](crate::Rejection::KeyExists) if the key exists.
    pub if_absent: bool,
}

/// A computation on the current value. Numbers are decimal text, so that every client and every shell can read them. An
/// absent key counts as 0 or as empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// Add to a signed 64-bit number. Overflow is rejected.
    Add(i64),
    /// Raise a signed 64-bit number to this value if it is lower.
    Max(i64),
    /// Lower a signed 64-bit number to this value if it is higher.
    Min(i64),
    /// Append bytes.
    Append(Bytes),
}

/// A read of keys: a query of its own, or an operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeQuery {
    /// Keys to read.
    pub range: KeyRange,
    /// Revision to read at; zero for the current one.
    pub revision: Revision,
    /// Maximum number of records; zero for no limit.
    pub limit: u64,
    /// Maximum bytes of keys and values. At least one record is always returned. Zero stands for
    /// [`limits::RANGE_BYTES_MAX`](crate::limits::RANGE_BYTES_MAX).
    pub byte_budget: u64,
    /// Reject the transaction if its result cannot contain all records of this read. For callers that need all of them,
    /// and cannot read the rest later because the state may have changed. Only for reads in transactions.
    pub whole: bool,
    /// Return only these records, and all of them. Only for reads without a `limit` in transactions that write. The state
    /// ignores this while [`Gate::SortedReads`](crate::Gate::SortedReads) is closed, so the caller must sort and cut, too.
    pub top: Option<TopRecords>,
    /// Read from the last key to the first.
    pub reverse: bool,
    /// Leave out the values.
    pub keys_only: bool,
    /// Return only the number of keys in the whole range, whatever the limit.
    pub count_only: bool,
    /// Count the whole range, too, which costs a walk over its keys.
    pub want_count: bool,
    /// Return only records changed at or after this revision; zero for all.
    pub min_mod_revision: Revision,
    /// Return only records changed at or before this revision; zero for all.
    pub max_mod_revision: Revision,
    /// Return only records created at or after this revision; zero for all.
    pub min_create_revision: Revision,
    /// Return only records created at or before this revision; zero for all.
    pub max_create_revision: Revision,
}

impl RangeQuery {
    /// A read of all records of these keys at the current revision.
    pub fn of(range: KeyRange) -> Self {
        let zero = Revision(0);
        Self {
            range,
            revision: zero,
            limit: 0,
            byte_budget: 0,
            whole: false,
            top: None,
            reverse: false,
            keys_only: false,
            count_only: false,
            want_count: false,
            min_mod_revision: zero,
            max_mod_revision: zero,
            min_create_revision: zero,
            max_create_revision: zero,
        }
    }

    /// Returns whether the read selects records by their revisions.
    pub fn has_filters(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        bounds.iter().any(|bound| *bound != Revision(0))
    }
}

/// A key with its value and revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value; empty in a read of keys only.
    pub value: Bytes,
    /// Revision that created the key; its fencing token. A key that was deleted and created again has a new one.
    pub create_revision: Revision,
    /// Revision of the last change.
    pub mod_revision: Revision,
    /// Number of changes since the creation, from 1.
    pub version: u64,
    /// Owner session; zero for a persistent key.
    pub owner: SessionId,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(start: &'static str, end: Option<&'static str>) -> KeyRange {
        KeyRange::Span { start: Bytes::from(start), end: end.map(Bytes::from) }
    }

    #[test]
    fn the_next_page_begins_right_after_the_last_key() {
        let last = Bytes::from("b");
        assert_eq!(span("a", Some("z")).after(last.clone(), false), Some(span("b\0", Some("z"))));
        assert_eq!(span("a", None).after(last.clone(), false), Some(span("b\0", None)));
        assert_eq!(span("a", Some("z")).after(last.clone(), true), Some(span("a", Some("b"))));
        assert_eq!(KeyRange::Key(last.clone()).after(last, false), None);
    }
}
