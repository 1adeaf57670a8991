//! Reads of keys and znodes without their large values.
//!
//! The record of a key or znode ends with its value. Most writes need only the fields before it, the value's length for
//! quotas, and the record's hash for the digest. A store that keeps these apart from a large value need not read it.
//!
//! **Invariant:** each store decides for itself which values it omits. So an omission may change the cost of a command,
//! but never its result.

use crate::codec::damaged;
use crate::digest::digest_of;
use crate::view::View;
use bytes::Bytes;
use std::ops::ControlFlow;

/// A record whose value may be omitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHead {
    /// The whole record, or the part before an omitted value. That part decodes as a record with an empty value.
    pub bytes: Bytes,
    /// `None` if the record is whole.
    pub omitted: Option<OmittedValue>,
}

/// The facts that a store keeps about a value that it has not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OmittedValue {
    /// Length of the value, in bytes.
    pub length: u32,
    /// [Hash](digest_of) of the whole record, little-endian. The alignment of `u128` would enlarge every head.
    pub record_hash: [u8; 16],
}

impl RecordHead {
    /// Length of the omitted value; 0 if the record is whole.
    pub fn omitted_bytes(&self) -> usize {
        self.omitted.map_or(0, |omitted| omitted.length as usize)
    }

    /// Returns the part of the digest that the whole record has under its full key.
    pub fn hash(&self, full: &[u8]) -> u128 {
        match self.omitted {
            Some(omitted) => u128::from_le_bytes(omitted.record_hash),
            None => digest_of(full, &self.bytes),
        }
    }

    /// Returns the whole record. `view` must be the one that has returned the head, without a change of the record since.
    pub(crate) fn read_whole(&self, view: &dyn View, full: &[u8]) -> Bytes {
        if self.omitted.is_none() {
            return self.bytes.clone();
        }
        view.get(full).unwrap_or_else(|| damaged("record", "only its head exists"))
    }
}

impl From<Bytes> for RecordHead {
    fn from(whole: Bytes) -> Self {
        Self { bytes: whole, omitted: None }
    }
}

/// A view in which any key or znode may have an empty value. It is for readers that use neither values nor their lengths.
pub(crate) struct ValuelessView<'v>(pub(crate) &'v dyn View);

impl View for ValuelessView<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.head(key).map(|head| head.bytes)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        self.0.scan_heads(from, to, reverse, &mut |key, head| visit(key, &head.bytes));
    }
}
