//! Header blocks (HPACK, RFC 7541). The decoder has the dynamic table that the blocks of a connection build up. The
//! encoder uses no table, because `h2` sends headers on the same connection and has the only table for that direction.

use super::huffman;
use bytes::Bytes;
use std::collections::VecDeque;

/// Maximum size of the dynamic table, unless a server asks for another one.
pub(super) const TABLE_BYTES: usize = 4096;
/// Size of a table entry in addition to its name and value (RFC 7541, 4.1).
const ENTRY_BYTES: usize = 32;

/// Static table (RFC 7541, appendix A).
#[rustfmt::skip]
const FIXED: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"), (":path", "/index.html"),
    (":scheme", "http"), (":scheme", "https"), (":status", "200"), (":status", "204"), (":status", "206"),
    (":status", "304"), (":status", "400"), (":status", "404"), (":status", "500"), ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"), ("accept-language", ""), ("accept-ranges", ""), ("accept", ""),
    ("access-control-allow-origin", ""), ("age", ""), ("allow", ""), ("authorization", ""), ("cache-control", ""),
    ("content-disposition", ""), ("content-encoding", ""), ("content-language", ""), ("content-length", ""),
    ("content-location", ""), ("content-range", ""), ("content-type", ""), ("cookie", ""), ("date", ""), ("etag", ""),
    ("expect", ""), ("expires", ""), ("from", ""), ("host", ""), ("if-match", ""), ("if-modified-since", ""),
    ("if-none-match", ""), ("if-range", ""), ("if-unmodified-since", ""), ("last-modified", ""), ("link", ""),
    ("location", ""), ("max-forwards", ""), ("proxy-authenticate", ""), ("proxy-authorization", ""), ("range", ""),
    ("referer", ""), ("refresh", ""), ("retry-after", ""), ("server", ""), ("set-cookie", ""),
    ("strict-transport-security", ""), ("transfer-encoding", ""), ("user-agent", ""), ("vary", ""), ("via", ""),
    ("www-authenticate", ""),
];

/// Header with its name and value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) name: Bytes,
    pub(super) value: Bytes,
}

impl Field {
    /// Size of the header, as limits for tables and lists of headers count it.
    pub(super) fn bytes(&self) -> usize {
        self.name.len() + self.value.len() + ENTRY_BYTES
    }
}

/// Error for a block that cannot be decoded. The connection must end, because later blocks build on this one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

/// Decoder for the header blocks of one connection. It needs all of them, in order.
#[derive(Debug)]
pub(super) struct Decoder {
    /// Dynamic table, with the newest entry first.
    table: VecDeque<Field>,
    bytes: usize,
    bytes_max: usize,
    changes: u64,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { table: VecDeque::new(), bytes: 0, bytes_max: TABLE_BYTES, changes: 0 }
    }
}

impl Decoder {
    /// Number of changes to the dynamic table. Until the next change, equal blocks have equal headers.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Size of the entries in the dynamic table, counted anew.
    #[cfg(any(test, fuzzing))]
    pub(super) fn table_bytes(&self) -> usize {
        self.table.iter().map(Field::bytes).sum()
    }

    /// Decodes a block, and calls `each` for each of its headers, in order.
    pub(super) fn decode(&mut self, mut block: &[u8], mut each: impl FnMut(Field)) -> Result<(), Malformed> {
        let mut is_first = true;
        while let Some(&kind) = block.first() {
            let field = match kind {
                0x80.. => self.entry(number(&mut block, 7)?)?,
                0x40.. => {
                    let field = self.literal(&mut block, 6)?;
                    self.add(field.clone());
                    field
                }
                0x20.. if is_first => {
                    self.resize(number(&mut block, 5)?)?;
                    continue;
                }
                0x20.. => return Err(Malformed),
                _ => self.literal(&mut block, 4)?,
            };
            is_first = false;
            each(field);
        }
        Ok(())
    }

    fn entry(&self, index: usize) -> Result<Field, Malformed> {
        let index = index.checked_sub(1).ok_or(Malformed)?;
        if let Some((name, value)) = FIXED.get(index) {
            return Ok(Field {
                name: Bytes::from_static(name.as_bytes()),
                value: Bytes::from_static(value.as_bytes()),
            });
        }
        self.table.get(index - FIXED.len()).cloned().ok_or(Malformed)
    }

    /// Decodes a header whose value is in the block. Its name is in the block, too, or in a table.
    fn literal(&self, block: &mut &[u8], bits: u32) -> Result<Field, Malformed> {
        let name = match number(block, bits)? {
            0 => text(block)?,
            index => self.entry(index)?.name,
        };
        Ok(Field { name, value: text(block)? })
    }

    fn add(&mut self, field: Field) {
        self.changes += 1;
        self.make_room(field.bytes());
        if field.bytes() <= self.bytes_max {
            self.bytes += field.bytes();
            self.table.push_front(field);
        }
    }

    fn resize(&mut self, bytes_max: usize) -> Result<(), Malformed> {
        if bytes_max > TABLE_BYTES {
            return Err(Malformed);
        }
        self.changes += 1;
        self.bytes_max = bytes_max;
        self.make_room(0);
        Ok(())
    }

    fn make_room(&mut self, bytes: usize) {
        while self.bytes + bytes > self.bytes_max
            && let Some(oldest) = self.table.pop_back()
        {
            self.bytes -= oldest.bytes();
        }
    }
}

fn byte(block: &mut &[u8]) -> Result<u8, Malformed> {
    let (first, rest) = block.split_first().ok_or(Malformed)?;
    *block = rest;
    Ok(*first)
}

/// Decodes a number that begins in the last `bits` bits of the first byte (RFC 7541, 5.1).
fn number(block: &mut &[u8], bits: u32) -> Result<usize, Malformed> {
    let most = (1 << bits) - 1;
    let mut number = usize::from(byte(block)?) & most;
    if number < most {
        return Ok(number);
    }
    // Four more bytes are enough for every number that a valid block can have.
    for shift in [0, 7, 14, 21] {
        let next = byte(block)?;
        number += usize::from(next & 0x7f) << shift;
        if next < 0x80 {
            return Ok(number);
        }
    }
    Err(Malformed)
}

fn text(block: &mut &[u8]) -> Result<Bytes, Malformed> {
    let is_coded = block.first().is_some_and(|first| *first >= 0x80);
    let length = number(block, 7)?;
    let (text, rest) = block.split_at_checked(length).ok_or(Malformed)?;
    *block = rest;
    if is_coded {
        huffman::decode(text).map(Bytes::from).ok_or(Malformed)
    } else {
        Ok(Bytes::copy_from_slice(text))
    }
}

/// Appends a header to a block. It can be decoded with any table.
pub(super) fn put(block: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    block.push(0);
    for text in [name, value] {
        put_length(block, text.len());
        block.extend_from_slice(text);
    }
}

fn put_length(block: &mut Vec<u8>, length: usize) {
    let Some(mut rest) = length.checked_sub(0x7f) else {
        block.push(length as u8);
        return;
    };
    block.push(0x7f);
    while rest >= 0x80 {
        block.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    block.push(rest as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(decoder: &mut Decoder, block: &[u8]) -> Result<Vec<(String, String)>, Malformed> {
        let mut fields = Vec::new();
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        decoder.decode(block, |field| fields.push((text(&field.name), text(&field.value))))?;
        Ok(fields)
    }

    fn pairs(fields: &[(&str, &str)]) -> Result<Vec<(String, String)>, Malformed> {
        Ok(fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    /// Example C.4 of RFC 7541: requests of a client that uses the Huffman code.
    #[test]
    fn blocks_build_on_those_before() {
        let mut decoder = Decoder::default();
        let first = [
            0x82, 0x86, 0x84, 0x41, 0x8c, 0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4,
            0xff,
        ];
        let common =
            [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "www.example.com")];
        assert_eq!(decode(&mut decoder, &first), pairs(&common));
        assert_eq!((decoder.bytes, decoder.changes()), (57, 1));
        let second = [0x82, 0x86, 0x84, 0xbe, 0x58, 0x86, 0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf];
        assert_eq!(
            decode(&mut decoder, &second),
            pairs(&[&common[..], &[("cache-control", "no-cache")]].concat())
        );
        assert_eq!(decoder.bytes, 110);
        assert_eq!(decode(&mut decoder, &[0xbe]), pairs(&[("cache-control", "no-cache")]));
        assert_eq!(decoder.changes(), 2, "the last block added nothing");
    }

    #[test]
    fn the_table_keeps_its_size() {
        let mut decoder = Decoder::default();
        let add = |value: &str| {
            let mut block = vec![0x40];
            put_length(&mut block, 1);
            block.push(b'a');
            put_length(&mut block, value.len());
            block.extend_from_slice(value.as_bytes());
            block
        };
        let long = "x".repeat(2_000);
        for _ in 0..3 {
            decode(&mut decoder, &add(&long)).expect("good");
        }
        assert_eq!((decoder.table.len(), decoder.bytes), (2, 2 * 2_033));
        decode(&mut decoder, &add(&"x".repeat(5_000))).expect("good");
        assert_eq!((decoder.table.len(), decoder.bytes), (0, 0), "what never fits empties it");
        decode(&mut decoder, &add("b")).expect("good");
        assert_eq!(decode(&mut decoder, &[0x20, 0xbe]), Err(Malformed), "it was made empty");
        assert_eq!(
            decode(&mut decoder, &[0x3f, 0xe1, 0x1f, 0x82]),
            pairs(&[(":method", "GET")]),
            "4096 again"
        );
    }

    #[test]
    fn what_is_encoded_is_decoded() {
        let mut block = Vec::new();
        let long = "v".repeat(70_000);
        let fields =
            [("grpc-message", "no%20lease"), ("a", ""), ("b", &"c".repeat(127)), ("d", long.as_str())];
        fields.iter().for_each(|(name, value)| put(&mut block, name.as_bytes(), value.as_bytes()));
        let mut decoder = Decoder::default();
        assert_eq!(decode(&mut decoder, &block), pairs(&fields));
        assert_eq!(decoder.changes(), 0);
    }

    #[test]
    fn what_is_no_block_is_refused() {
        for block in [
            &[0x80][..],                                 // no table has an entry 0
            &[0xbe],                                     // the dynamic table is empty
            &[0x82, 0x20],       // the size of the table may change only at the beginning
            &[0x3f, 0xe2, 0x1f], // 4097 bytes are more than the maximum
            &[0x00, 0x05, b'a'], // ends within the name
            &[0x00, 0x01, b'a'], // has no value
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01], // a number that is too long
            &[0x00, 0x81, 0x00, 0x00], // an invalid Huffman code
        ] {
            assert_eq!(decode(&mut Decoder::default(), block), Err(Malformed), "{block:x?}");
        }
    }
}
