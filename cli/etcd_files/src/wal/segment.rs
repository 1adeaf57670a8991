//! Reads the records of one file of the log.
//!
//! A frame has a little-endian `u64` with the record's length in its low 56 bits, a `walpb.Record`, and padding to a
//! multiple of eight bytes. Zeros follow the last frame. A record's CRC-32C covers all data since the log began.
//!
//! A torn last record is refused like any damage: it shows that etcd has crashed while it took writes.

use super::CHECKSUM_RECORD;
use crate::{cut_off, damaged};
use std::io::{self, Read};

// Protobuf keys of the fields of `walpb.Record`, which etcd writes in this order.
const KIND_FIELD: u8 = 0x08;
const CHECKSUM_FIELD: u8 = 0x10;
const DATA_FIELD: u8 = 0x1a;

/// Upper bound for the bytes of a record before its data.
const RECORD_HEAD_BYTES: u64 = 32;

/// Reader of one segment.
pub struct SegmentReader<'a, R> {
    input: R,
    length: u64,
    offset: u64,
    /// Checksum of the log so far; `None` before the first segment that is read.
    checksum: &'a mut Option<u32>,
}

impl<'a, R: Read> SegmentReader<'a, R> {
    pub fn new(input: R, length: u64, checksum: &'a mut Option<u32>) -> Self {
        Self { input, length, offset: 0, checksum }
    }

    /// Returns the type and the data of the next record.
    pub fn next_record(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        let start = self.offset;
        if start == self.length {
            return Ok(None);
        }
        let mut frame = Vec::new();
        self.append(&mut frame, 8)?;
        let length = u64::from_le_bytes(frame.try_into().expect("eight bytes were read")) & (u64::MAX >> 8);
        let invalid = |detail: &str| damaged(format_args!("the record at byte {start} {detail}"));
        let mut head = Vec::new();
        if length == 0 {
            self.append(&mut head, RECORD_HEAD_BYTES.min(self.length - self.offset))?;
            return if head.iter().all(|byte| *byte == 0) { Ok(None) } else { Err(invalid("has no length")) };
        }

        // The record repeats the length. Comparing both first keeps a damaged one from costing memory.
        self.append(&mut head, length.min(RECORD_HEAD_BYTES))?;
        let unread = length - head.len() as u64;
        let mut rest = head.as_slice();
        let kind = take_field(&mut rest, KIND_FIELD).ok_or_else(|| invalid("has no type"))?;
        let stored = take_field(&mut rest, CHECKSUM_FIELD).ok_or_else(|| invalid("has no checksum"))?;
        if take_field(&mut rest, DATA_FIELD).unwrap_or(0) != rest.len() as u64 + unread {
            return Err(invalid("has a wrong length"));
        }

        let mut data = rest.to_vec();
        self.append(&mut data, unread)?;
        self.append(&mut Vec::new(), length.next_multiple_of(8) - length)?;

        // A segment begins with the checksum of all earlier ones.
        let initial = if kind == CHECKSUM_RECORD { stored as u32 } else { 0 };
        let checksum = crc32c(self.checksum.unwrap_or(initial), &data);
        if u64::from(checksum) != stored {
            return Err(invalid("has a wrong checksum"));
        }
        *self.checksum = Some(checksum);
        Ok(Some((kind, data)))
    }

    fn append(&mut self, buffer: &mut Vec<u8>, count: u64) -> io::Result<()> {
        if count > self.length - self.offset {
            return Err(cut_off("it ends inside a record"));
        }
        self.offset += count;

        let present = buffer.len();
        buffer.resize(present + count as usize, 0);
        self.input.read_exact(&mut buffer[present..])
    }
}

/// Removes a protobuf key and the varint after it from the input.
fn take_field(input: &mut &[u8], key: u8) -> Option<u64> {
    let mut rest = input.strip_prefix(&[key])?;
    let number = prost::encoding::decode_varint(&mut rest).ok()?;
    *input = rest;
    Some(number)
}

/// Remainders of each byte for the Castagnoli polynomial, which `crc32fast` does not offer.
static CRC_TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < table.len() {
        let mut remainder = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            remainder = (remainder >> 1) ^ ((remainder & 1) * 0x82F6_3B78);
            bit += 1;
        }
        table[byte] = remainder;
        byte += 1;
    }
    table
};

/// Extends a CRC-32C by more data.
pub fn crc32c(previous: u32, data: &[u8]) -> u32 {
    !data.iter().fold(!previous, |crc, byte| CRC_TABLE[usize::from(crc as u8 ^ byte)] ^ (crc >> 8))
}
