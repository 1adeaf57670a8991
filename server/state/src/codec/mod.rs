//! Encoding of stored records.
//!
//! A record begins with one byte for its format. Numbers are little-endian base 128: seven bits per byte, and the high
//! bit says that more bytes follow. Byte strings are preceded by their length.
//!
//! Types that occur in records implement [`Codec`], most of them with a table of the macro `impl_codec`. Some are
//! written by hand: those for which a table would be less clear, and those that nearly every write stores, so that
//! their memory is allocated in the exact size.
//!
//! Only this crate writes these records. An unreadable record means that the store is damaged or was written by a later
//! release. In both cases the server must stop, and [`damaged`] is the only function that does this.

pub mod event;
pub(crate) mod outcome;
mod table;

use bytes::Bytes;
use oarlock_types::ids::{Index, MemberId, Revision, SessionId};
pub(crate) use table::{FieldCodec, FollowedByZero, RestOfRecord, impl_codec};

/// Stops the server because a stored record is unreadable.
///
/// # Panics
/// Always. A guess could make this member's state differ from the others'.
pub fn damaged(record: &'static str, what: impl std::fmt::Display) -> ! {
    panic!(
        "stored state cannot be read: {record}: {what}. If a later release has run on this data directory, \
         upgrade this member. Else the state is damaged: move the data directory aside, and run \
         `oarlock member replace NAME`"
    );
}

/// Writes the bytes of one record.
#[derive(Debug, Default)]
pub struct RecordWriter {
    bytes: Vec<u8>,
}

impl RecordWriter {
    /// Starts a record of this format, with room for `capacity` further bytes. An exact capacity saves an allocation.
    pub fn new(format: u8, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity + 1);
        bytes.push(format);
        Self { bytes }
    }

    /// Writes one byte.
    pub fn byte(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    /// Writes a boolean as one byte.
    pub fn flag(&mut self, flag: bool) {
        self.bytes.push(u8::from(flag));
    }

    /// Writes a number in one to ten bytes.
    pub fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.bytes.push(number as u8);
    }

    /// Writes a signed number. Small absolute values are short.
    pub fn signed(&mut self, number: i64) {
        self.number(((number << 1) ^ (number >> 63)) as u64);
    }

    /// Writes sixteen bytes, little endian.
    pub fn wide(&mut self, number: u128) {
        self.bytes.extend_from_slice(&number.to_le_bytes());
    }

    /// Writes the length and the bytes of a byte string.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes the length and the bytes of a text.
    pub fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    /// Writes bytes without their length. Only for the last field of a record, or a field of fixed size.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Number of bytes written so far.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether nothing was written, not even the format.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the record.
    pub fn finish(self) -> Bytes {
        Bytes::from(self.bytes)
    }
}

/// Number of bytes that a number takes. Helps to allocate a record in its exact size.
pub fn number_bytes(number: u64) -> usize {
    (64 - (number | 1).leading_zeros()).div_ceil(7) as usize
}

/// Reads the fields of a record. Byte strings share the memory of the record.
///
/// All methods panic through [`damaged`] if the record does not contain the expected field.
#[derive(Debug)]
pub struct RecordReader<'a> {
    name: &'static str,
    record: &'a Bytes,
    at: usize,
}

impl<'a> RecordReader<'a> {
    /// Starts reading a record, which must have this format. `name` appears in the panic message only.
    pub fn new(name: &'static str, format: u8, record: &'a Bytes) -> Self {
        let mut reader = Self { name, record, at: 0 };
        let found = reader.byte();
        if found != format {
            damaged(name, format_args!("format {found} instead of {format}"));
        }
        reader
    }

    /// Reads one byte.
    pub fn byte(&mut self) -> u8 {
        let Some(byte) = self.record.get(self.at) else { self.fail("ends too early") };
        self.at += 1;
        *byte
    }

    /// Reads a boolean.
    pub fn flag(&mut self) -> bool {
        match self.byte() {
            0 => false,
            1 => true,
            _ => self.fail("a flag is neither 0 nor 1"),
        }
    }

    /// Reads a number.
    pub fn number(&mut self) -> u64 {
        let mut number = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte();
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                self.fail("a number has more than 64 bits");
            }
            number |= bits << shift;
            if byte < 0x80 {
                return number;
            }
        }
        self.fail("a number has no end")
    }

    /// Reads a number of 32 bits.
    pub fn number32(&mut self) -> u32 {
        match u32::try_from(self.number()) {
            Ok(number) => number,
            Err(_) => self.fail("a number has more than 32 bits"),
        }
    }

    /// Reads a signed number.
    pub fn signed(&mut self) -> i64 {
        let number = self.number();
        (number >> 1) as i64 ^ -((number & 1) as i64)
    }

    /// Reads sixteen bytes.
    pub fn wide(&mut self) -> u128 {
        u128::from_le_bytes(self.array())
    }

    /// Reads a fixed number of bytes.
    pub fn array<const N: usize>(&mut self) -> [u8; N] {
        let Some(bytes) = self.record[self.at..].first_chunk::<N>() else { self.fail("ends too early") };
        self.at += N;
        *bytes
    }

    /// Reads a byte string with its length.
    pub fn bytes(&mut self) -> Bytes {
        let length = self.number();
        if length > self.left() as u64 {
            self.fail("a byte string is longer than the record");
        }
        let start = self.at;
        self.at += length as usize;
        self.record.slice(start..self.at)
    }

    /// Reads a text with its length.
    pub fn text(&mut self) -> String {
        match String::from_utf8(self.bytes().to_vec()) {
            Ok(text) => text,
            Err(_) => self.fail("a text is not UTF-8"),
        }
    }

    /// Reads the rest of the record as a text.
    pub fn rest_of_text(&mut self) -> String {
        match String::from_utf8(self.rest().to_vec()) {
            Ok(text) => text,
            Err(_) => self.fail("a text is not UTF-8"),
        }
    }

    /// Reads the rest of the record.
    pub fn rest(&mut self) -> Bytes {
        let rest = self.record.slice(self.at..);
        self.at = self.record.len();
        rest
    }

    /// Number of bytes that are left.
    pub(crate) fn left(&self) -> usize {
        self.record.len() - self.at
    }

    /// Returns whether the whole record was read.
    pub fn is_at_end(&self) -> bool {
        self.at == self.record.len()
    }

    /// Checks that the whole record was read.
    pub fn end(&self) {
        if !self.is_at_end() {
            self.fail("is longer than expected");
        }
    }

    /// Stops the server because this record is invalid.
    pub fn fail(&self, what: &str) -> ! {
        damaged(self.name, format_args!("{what} (at byte {} of {})", self.at, self.record.len()))
    }
}

/// A type with a fixed encoding. The encoding must never change, because it is stored and counts in the digest.
pub trait Codec: Sized {
    /// Appends the value to a record.
    fn write(&self, writer: &mut RecordWriter);

    /// Reads a value that [`Codec::write`] wrote. Stops the server if the bytes are invalid.
    fn read(reader: &mut RecordReader<'_>) -> Self;

    /// Encodes a record that contains only this value. `capacity` is as for [`RecordWriter::new`].
    fn to_record(&self, format: u8, capacity: usize) -> Bytes {
        let mut writer = RecordWriter::new(format, capacity);
        self.write(&mut writer);
        writer.finish()
    }

    /// Decodes a record that contains only this value. `name` appears in the panic message only.
    fn of_record(name: &'static str, format: u8, record: &Bytes) -> Self {
        let mut reader = RecordReader::new(name, format, record);
        let value = Self::read(&mut reader);
        reader.end();
        value
    }
}

impl_codec! { struct Index(number) }
impl_codec! { struct MemberId(number) }
impl_codec! { struct Revision(number) }
impl_codec! { struct SessionId(number) }

/// Implements [`Codec`] for types that the writer and the reader have methods for.
macro_rules! plain {
    ($($type:ty: $method:ident($value:ident => $written:expr)),+ $(,)?) => {
        $(impl Codec for $type {
            fn write(&self, writer: &mut RecordWriter) {
                let $value = self;
                writer.$method($written);
            }

            fn read(reader: &mut RecordReader<'_>) -> Self {
                reader.$method()
            }
        })+
    };
}

plain! {
    bool: flag(flag => *flag),
    u64: number(number => *number),
    u128: wide(number => *number),
    Bytes: bytes(bytes => bytes),
    String: text(text => text),
}

impl Codec for u32 {
    fn write(&self, writer: &mut RecordWriter) {
        writer.number(u64::from(*self));
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        reader.number32()
    }
}

impl Codec for i32 {
    fn write(&self, writer: &mut RecordWriter) {
        writer.signed(i64::from(*self));
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        match Self::try_from(reader.signed()) {
            Ok(number) => number,
            Err(_) => reader.fail("a signed number has more than 32 bits"),
        }
    }
}

impl<const N: usize> Codec for [u8; N] {
    fn write(&self, writer: &mut RecordWriter) {
        writer.raw(self);
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        reader.array()
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn write(&self, writer: &mut RecordWriter) {
        self.0.write(writer);
        self.1.write(writer);
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        (A::read(reader), B::read(reader))
    }
}

/// Encodes an optional value like a list of zero or one value.
impl<T: Codec> Codec for Option<T> {
    fn write(&self, writer: &mut RecordWriter) {
        writer.flag(self.is_some());
        if let Some(value) = self {
            value.write(writer);
        }
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        reader.flag().then(|| T::read(reader))
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn write(&self, writer: &mut RecordWriter) {
        writer.number(self.len() as u64);
        self.iter().for_each(|value| value.write(writer));
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        let count = reader.number();
        // Each value takes at least one byte. A damaged count must not cause a huge allocation.
        if count > reader.left() as u64 {
            reader.fail("a list is longer than the record");
        }
        (0..count).map(|_| T::read(reader)).collect()
    }
}

impl<T: Codec> Codec for Box<T> {
    fn write(&self, writer: &mut RecordWriter) {
        T::write(self, writer);
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        Self::new(T::read(reader))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read() {
        let mut writer = RecordWriter::new(7, 0);
        let numbers = [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX];
        let signed = [0, -1, 1, i64::MIN, i64::MAX];
        numbers.iter().for_each(|number| writer.number(*number));
        signed.iter().for_each(|number| writer.signed(*number));
        writer.wide(u128::MAX - 5);
        writer.text("name");
        writer.flag(true);
        writer.bytes(b"");
        writer.raw(b"rest");
        let record = writer.finish();
        let mut reader = RecordReader::new("test", 7, &record);
        for number in numbers {
            let before = reader.at;
            assert_eq!(reader.number(), number);
            assert_eq!(reader.at - before, number_bytes(number));
        }
        signed.iter().for_each(|number| assert_eq!(reader.signed(), *number));
        assert_eq!(reader.wide(), u128::MAX - 5);
        assert_eq!(reader.text(), "name");
        assert!(reader.flag());
        assert_eq!(reader.bytes(), Bytes::new());
        assert_eq!(reader.rest(), Bytes::from_static(b"rest"));
        reader.end();
    }

    #[test]
    #[should_panic(expected = "a list is longer than the record")]
    fn a_count_beyond_the_record_stops_the_node() {
        Vec::<u64>::of_record("test", 1, &Bytes::from_static(&[1, 200, 1]));
    }

    #[test]
    #[should_panic(expected = "stored state cannot be read: test: ends too early (at byte 1 of 1)")]
    fn a_short_record_stops_the_node() {
        let record = Bytes::from_static(&[1]);
        RecordReader::new("test", 1, &record).number();
    }

    #[test]
    #[should_panic(expected = "format 2 instead of 1")]
    fn a_later_format_stops_the_node() {
        RecordReader::new("test", 1, &Bytes::from_static(&[2]));
    }

    #[test]
    #[should_panic(expected = "longer than the record")]
    fn a_length_beyond_the_record_stops_the_node() {
        RecordReader::new("test", 1, &Bytes::from_static(&[1, 200, 1])).bytes();
    }
}
