//! The values that an entry keeps of the records that it changes.
//!
//! A small entry can remove gigabytes of keys or znodes. So it keeps only a summary of each, and reads the stored state
//! again if the change is undone.

use crate::digest::digest_of;
use crate::record_head::RecordHead;
use bytes::Bytes;
use oarlock_types::quota::QuotaAmounts;

/// The value of a changed record, before or after the change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordValue {
    /// The record does not exist.
    Absent,
    /// The record has this value.
    Whole(Bytes),
    /// The record has the value that the state below the entry has.
    Stored(RecordSummary),
}

impl RecordValue {
    /// Returns the value, if it is kept.
    pub(crate) fn whole(&self) -> Option<&Bytes> {
        match self {
            Self::Whole(value) => Some(value),
            Self::Absent | Self::Stored(_) => None,
        }
    }

    /// Returns the record's part of the digest.
    pub(crate) fn hash(&self, key: &[u8]) -> u128 {
        match self {
            Self::Absent => 0,
            Self::Whole(value) => digest_of(key, value),
            Self::Stored(summary) => u128::from_le_bytes(summary.hash),
        }
    }

    /// Returns the amounts that the record takes of a quota. `of_whole` computes them for a value that is kept.
    pub(crate) fn amounts(&self, of_whole: impl FnOnce(&Bytes) -> QuotaAmounts) -> QuotaAmounts {
        match self {
            Self::Absent => QuotaAmounts::default(),
            Self::Whole(value) => of_whole(value),
            Self::Stored(summary) => QuotaAmounts { keys: summary.keys, bytes: summary.bytes, sessions: 0 },
        }
    }
}

impl From<Option<Bytes>> for RecordValue {
    fn from(value: Option<Bytes>) -> Self {
        value.map_or(Self::Absent, Self::Whole)
    }
}

/// The facts that digest and quotas need about a replaced key, znode or claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordSummary {
    /// The record's hash, as bytes because the alignment of `u128` would enlarge every changed record.
    hash: [u8; 16],
    keys: u64,
    bytes: u64,
}

impl RecordSummary {
    pub(crate) fn new(full: &[u8], stored: &RecordHead, amounts: QuotaAmounts) -> Self {
        Self { hash: stored.hash(full).to_le_bytes(), keys: amounts.keys, bytes: amounts.bytes }
    }
}
