//! Jute, the encoding of ZooKeeper's messages and access lists.
//!
//! Numbers are big endian. A byte string, a text or a list begins with its length in four bytes, where -1 means null.

use bytes::{Buf, BufMut, Bytes};
use thiserror::Error;

/// Length of a null value.
const NULL: i32 = -1;

/// Error for a record that ends too early, or has an impossible length.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("a record is cut off, or has an impossible length")]
pub struct MalformedJute;

/// Reader of the fields of a record. Byte strings share the record's memory, so no length field causes an allocation.
#[derive(Clone, Debug)]
pub struct JuteReader(Bytes);

impl JuteReader {
    /// Begins to read a record.
    pub const fn new(record: Bytes) -> Self {
        Self(record)
    }

    /// Returns true if all bytes were read.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads a boolean.
    pub fn flag(&mut self) -> Result<bool, MalformedJute> {
        Ok(self.0.try_get_u8().map_err(|_| MalformedJute)? != 0)
    }

    /// Reads a number of 32 bits.
    pub fn int(&mut self) -> Result<i32, MalformedJute> {
        self.0.try_get_i32().map_err(|_| MalformedJute)
    }

    /// Reads a number of 64 bits.
    pub fn long(&mut self) -> Result<i64, MalformedJute> {
        self.0.try_get_i64().map_err(|_| MalformedJute)
    }

    /// Reads a byte string that may be null.
    pub fn nullable(&mut self) -> Result<Option<Bytes>, MalformedJute> {
        Ok(self.length()?.map(|length| self.0.split_to(length)))
    }

    /// Reads a byte string or a text. Null counts as empty, because some clients send empty texts that way.
    pub fn bytes(&mut self) -> Result<Bytes, MalformedJute> {
        Ok(self.nullable()?.unwrap_or_default())
    }

    /// Reads a list, each of whose items `item` reads. Null counts as empty.
    pub fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, MalformedJute>,
    ) -> Result<Vec<T>, MalformedJute> {
        let count = self.length()?.unwrap_or(0);
        (0..count).map(|_| item(self)).collect()
    }

    /// Reads a length that the rest of the record can hold; `None` for null.
    fn length(&mut self) -> Result<Option<usize>, MalformedJute> {
        let length = self.int()?;
        if length == NULL {
            return Ok(None);
        }
        usize::try_from(length).ok().filter(|length| *length <= self.0.len()).map(Some).ok_or(MalformedJute)
    }
}

/// Writes the length of a byte string or a list.
pub fn put_length(out: &mut impl BufMut, length: usize) {
    out.put_i32(i32::try_from(length).expect("the limits keep every record below 2 GiB"));
}

/// Writes a byte string or a text.
pub fn put_bytes(out: &mut impl BufMut, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.put_slice(bytes);
}

/// Writes a byte string that may be null.
pub fn put_nullable(out: &mut impl BufMut, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => put_bytes(out, bytes),
        None => out.put_i32(NULL),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_differs_from_empty() {
        let mut record = Vec::new();
        for value in [None, Some(&b""[..]), Some(b"ab")] {
            put_nullable(&mut record, value);
        }
        assert_eq!(record, b"\xff\xff\xff\xff\0\0\0\0\0\0\0\x02ab");
        let mut reader = JuteReader::new(record.into());
        assert_eq!(
            [(); 3].map(|()| reader.nullable()),
            [Ok(None), Ok(Some("".into())), Ok(Some("ab".into()))]
        );
        assert_eq!(reader.int(), Err(MalformedJute));
    }

    #[test]
    fn impossible_lengths_are_refused() {
        for record in [&b"\x7f\xff\xff\xffab"[..], b"\xff\xff\xff\xfeab", b"\0\0\0\x03ab", b"\0\0"] {
            let reader = || JuteReader::new(Bytes::from_static(record));
            assert_eq!(reader().bytes(), Err(MalformedJute));
            assert_eq!(reader().list(JuteReader::flag), Err(MalformedJute));
        }
    }
}
