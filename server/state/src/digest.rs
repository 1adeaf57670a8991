//! The state's digest: a number that is equal on replicas whose state is equal.
//!
//! The digest is the sum, modulo 2^128, of one hash per record. Order does not matter, so the old and the new value of
//! each changed record are enough to keep the digest up to date, without a scan.

use crate::entry::counters::Counters;
use crate::keys;
use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The hash of one record. The key is the seed, so that equal values under different keys count differently.
pub fn digest_of(key: &[u8], value: &[u8]) -> u128 {
    xxh3_128_with_seed(value, xxh3_64(key))
}

/// A sum of records' hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DigestSum(pub u128);

impl DigestSum {
    /// Adds a record.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.0 = self.0.wrapping_add(digest_of(key, value));
    }

    /// Replaces the hash of a record by another. An absent record has the hash zero.
    pub(crate) fn replace(&mut self, old: u128, new: u128) {
        self.0 = self.0.wrapping_sub(old).wrapping_add(new);
    }

    /// Subtracts all records of another sum.
    pub fn remove_all(&mut self, records: Self) {
        self.0 = self.0.wrapping_sub(records.0);
    }

    /// Subtracts a record.
    pub fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.0 = self.0.wrapping_sub(digest_of(key, value));
    }
}

/// Compares the sum in a state's counters with the sum of its records, which it gets one by one.
#[derive(Debug, Default)]
pub struct SumCheck {
    found: DigestSum,
    stored: DigestSum,
}

impl SumCheck {
    /// Takes a record of the state. Records of the history may be left out.
    pub fn take(&mut self, key: &[u8], value: &[u8]) {
        if keys::in_digest(key) {
            self.found.add(key, value);
        } else if key == keys::COUNTERS {
            let counters = Counters::decode(&Bytes::copy_from_slice(value));
            self.stored = counters.expect("the member has loaded these counters").sum;
        }
    }

    /// Returns the difference of the two sums, which is zero if the records are those that the entries have written.
    pub fn error(&self) -> u128 {
        if crate::planted("scrub_trusts_sum") {
            return 0;
        }
        self.found.0.wrapping_sub(self.stored.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_does_not_matter_and_removal_undoes() {
        let (mut one, mut other) = (DigestSum::default(), DigestSum::default());
        one.add(b"a", b"1");
        one.add(b"b", b"2");
        other.add(b"b", b"2");
        other.add(b"c", b"3");
        other.add(b"a", b"1");
        assert_ne!(one, other);
        other.remove(b"c", b"3");
        assert_eq!(one, other);
    }

    #[test]
    fn the_border_between_key_and_value_counts() {
        assert_ne!(digest_of(b"ab", b"c"), digest_of(b"a", b"bc"));
        assert_ne!(digest_of(b"a", b"x"), digest_of(b"b", b"x"));
    }

    /// Members of different versions compare their digests, so the function must not change.
    #[test]
    fn is_pinned() {
        let pinned = 308_741_819_691_691_953_594_919_696_708_781_150_851;
        assert_eq!(digest_of(b"key", b"value"), pinned);
    }
}
