//! Format of the outbox's file, and its parser.
//!
//! ```text
//! header   "oarlock outbox 1", seven numbers, checksum             80 bytes, overwritten in place
//! record   length (4), its checksum (4), checksum (8), protobuf    appended, one for each write
//! ```
//!
//! Numbers are little-endian. A record's checksums include its offset, so that the parser can search for the next
//! record behind damage, and does not mistake a value's content for one.
//!
//! The header names the last accepted write, and is updated only after that record is synced. So unreadable bytes are
//! damage if an accepted write is missing, and otherwise a torn write that nobody was told of.

use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const MAGIC: &[u8; 16] = b"oarlock outbox 1";
pub(super) const HEADER_BYTES: usize = 80;
/// Size of a record's length and checksums.
const FRAME_BYTES: usize = 16;
/// Size of the smallest record, which has only an id and a number.
const RECORD_BYTES_MIN: usize = FRAME_BYTES + 11;

/// Start of the file. It lies within one sector, which a disk writes completely or not at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct OutboxHeader {
    /// Random id of the outbox. A new folder gets a new one, so its numbers never meet those of a lost folder.
    pub(super) id: u64,
    /// Hash of the prefix of the outbox's keys in the cluster; 0 if unknown.
    pub(super) root: u64,
    /// Number of the last write that was covered under an earlier id or root.
    pub(super) covered_before_move: u64,
    /// Number of the last covered write. Records up to it are obsolete.
    pub(super) covered: u64,
    /// Tag of that write.
    pub(super) covered_tag: u64,
    /// Revision at which the cluster had that write.
    pub(super) covered_revision: u64,
    /// Number of the last accepted write. After a crash, the file may have later ones.
    pub(super) accepted: u64,
}

impl OutboxHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Self { id, root, covered_before_move, covered, covered_tag, covered_revision, accepted } = *self;
        let mut bytes = MAGIC.to_vec();
        bytes.extend(
            [id, root, covered_before_move, covered, covered_tag, covered_revision, accepted]
                .map(u64::to_le_bytes)
                .concat(),
        );
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    fn decode(file: &[u8]) -> Option<Self> {
        let fields = checked_header(file)?.strip_prefix(MAGIC)?;
        let fields: [[u8; 8]; 7] = fields.as_chunks().0.try_into().ok()?;
        let [id, root, covered_before_move, covered, covered_tag, covered_revision, accepted] =
            fields.map(u64::from_le_bytes);
        Some(Self { id, root, covered_before_move, covered, covered_tag, covered_revision, accepted })
    }
}

/// Returns the header without its checksum, if that is right.
fn checked_header(file: &[u8]) -> Option<&[u8]> {
    let (fields, checksum) = file.get(..HEADER_BYTES)?.split_last_chunk()?;
    (xxh3_64(fields) == u64::from_le_bytes(*checksum)).then_some(fields)
}

/// Returns whether the file has an intact header of another version of the format.
pub(super) fn is_other_version(file: &[u8]) -> bool {
    checked_header(file).is_some_and(|fields| !fields.starts_with(MAGIC))
}

/// Operation of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum RecordKind {
    /// Placeholder for a write that damage has destroyed.
    Unreadable = 0,
    Enqueue = 1,
    Put = 2,
    Delete = 3,
    Cas = 4,
    /// Placeholder for a write that the cluster rejected and the program gave up.
    Discarded = 5,
}

/// Write in the outbox.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct OutboxRecord {
    /// Id of the outbox, for the case that the header is damaged.
    #[prost(fixed64, tag = "1")]
    pub(super) outbox: u64,
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
    /// Random number that tells this write from the one with the same number in a copy of the folder; 0 if unknown.
    #[prost(fixed64, tag = "3")]
    pub(super) tag: u64,
    #[prost(enumeration = "RecordKind", tag = "4")]
    pub(super) kind: i32,
    /// Key, or path of the queue.
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) value: Bytes,
    /// Value that a conditional write expects.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub(super) expected: Option<Bytes>,
}

impl OutboxRecord {
    /// Creates a write that has no number yet.
    pub(super) fn new(kind: RecordKind, key: Bytes, value: Bytes) -> Self {
        Self { tag: rand::random_range(1..=u64::MAX), kind: kind.into(), key, value, ..Self::default() }
    }

    /// Returns whether the write sets or removes its key.
    pub(super) fn changes_key(&self) -> bool {
        matches!(self.kind(), RecordKind::Put | RecordKind::Delete | RecordKind::Cas)
    }

    /// Returns the value of the key after the write.
    pub(super) fn new_value(&self) -> Option<Bytes> {
        (self.kind() != RecordKind::Delete).then(|| self.value.clone())
    }

    /// Returns the size in the file.
    pub(super) fn size(&self) -> u64 {
        (FRAME_BYTES + self.encoded_len()) as u64
    }

    /// Returns the record's bytes for an offset in the file.
    pub(super) fn frame(&self, offset: u64) -> Vec<u8> {
        let body = self.encode_to_vec();
        let length = (body.len() as u32).to_le_bytes();
        let checksum = xxh3_64_with_seed(&body, offset).to_le_bytes();
        [&length[..], &length_checksum(length, offset), &checksum, &body].concat()
    }

    /// Reads the record at an offset. Also returns the offset of its end.
    fn at(file: &[u8], offset: usize) -> Option<(Self, usize)> {
        let (length, rest) = file.get(offset..)?.split_first_chunk()?;
        let rest = rest.strip_prefix(&length_checksum(*length, offset as u64))?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
        if xxh3_64_with_seed(body, offset as u64) != u64::from_le_bytes(*checksum) {
            return None;
        }
        Some((Self::decode(body).ok()?, offset + FRAME_BYTES + body.len()))
    }
}

fn length_checksum(length: [u8; 4], offset: u64) -> [u8; 4] {
    (xxh3_64_with_seed(&length, offset) as u32).to_le_bytes()
}

/// Returns a whole file.
pub(super) fn encode_file<'r>(
    header: &OutboxHeader,
    records: impl Iterator<Item = &'r OutboxRecord>,
) -> Vec<u8> {
    let mut file = header.encode();
    for record in records {
        file.extend(record.frame(file.len() as u64));
    }
    file
}

/// Content of a file.
#[derive(Debug)]
pub(super) struct ParsedOutbox {
    pub(super) header: OutboxHeader,
    /// Writes after `header.covered`, up to `header.accepted`, with placeholders for the unreadable ones.
    pub(super) records: Vec<OutboxRecord>,
    /// Offset behind the last readable record.
    pub(super) end: u64,
    /// Description of the damage, if something that was accepted is unreadable.
    pub(super) damage: Option<String>,
    /// True if `header` was derived from the records.
    pub(super) is_header_lost: bool,
}

/// Reads all that is readable in a file. `new_id` is for a file in which no id is readable.
pub(super) fn parse(file: &[u8], new_id: u64) -> ParsedOutbox {
    let (mut readable, mut offset, mut end) = (Vec::new(), HEADER_BYTES, HEADER_BYTES);
    let mut first_offset = None;
    while offset < file.len() {
        match OutboxRecord::at(file, offset) {
            Some((record, next)) => {
                first_offset.get_or_insert(offset);
                readable.push(record);
                (offset, end) = (next, next);
            }
            None => offset += 1,
        }
    }
    let stored = OutboxHeader::decode(file);
    let mut header = stored.unwrap_or_else(|| {
        let (id, first) = readable.first().map_or((new_id, 1), |first| (first.outbox, first.number));
        // As many writes as fit before the first readable one get placeholders. The cluster knows which of them it has.
        let destroyed = first_offset.map_or(0, |offset| (offset - HEADER_BYTES) / RECORD_BYTES_MIN) as u64;
        OutboxHeader { id, covered: first.saturating_sub(1 + destroyed), ..OutboxHeader::default() }
    });
    let (mut records, mut missing, mut last) = (Vec::new(), Vec::new(), header.covered);
    let placeholder = |number| OutboxRecord { outbox: header.id, number, ..OutboxRecord::default() };
    for record in readable {
        if record.outbox == header.id && record.number > last {
            missing.extend(last + 1..record.number);
            records.extend((last + 1..record.number).map(placeholder));
            last = record.number;
            records.push(record);
        }
    }
    missing.extend(last + 1..=header.accepted);
    records.extend((last + 1..=header.accepted).map(placeholder));
    header.accepted = header.accepted.max(last);
    let damage = match (stored, &missing[..]) {
        (None, _) => Some("its header is unreadable".to_owned()),
        (Some(_), []) => None,
        (Some(_), [only]) => Some(format!("write {only} is unreadable")),
        (Some(_), [first, .., last]) => {
            Some(format!("{} of the writes {first} to {last} are unreadable", missing.len()))
        }
    };
    ParsedOutbox { header, records, end: end as u64, damage, is_header_lost: stored.is_none() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use std::ops::Range;

    const SEEDS: u64 = 3_000;

    /// Random file, with the position of each record.
    struct SampleOutbox {
        header: OutboxHeader,
        records: Vec<(OutboxRecord, Range<usize>)>,
        file: Vec<u8>,
    }

    impl SampleOutbox {
        fn new(random: &mut StdRng) -> Self {
            let (first, count) = (random.random_range(1..300), random.random_range(1..8));
            let covered = first - 1 + random.random_range(0..count);
            let header = OutboxHeader { id: 7, covered, accepted: first + count - 1, ..Default::default() };
            let (mut file, mut records) = (header.encode(), Vec::new());
            for number in first..first + count {
                let length = random.random_range(0..80);
                let value = match random.random_range(0..3) {
                    0 => vec![0; length],
                    1 => (0..length).map(|_| random.random()).collect(),
                    // A value may look like a later record.
                    _ => OutboxRecord { outbox: 7, number: 999, ..Default::default() }
                        .frame(HEADER_BYTES as u64),
                };
                let write = OutboxRecord::new(RecordKind::Put, "k".into(), value.into());
                let (record, start) = (OutboxRecord { outbox: 7, number, tag: number, ..write }, file.len());
                file.extend(record.frame(start as u64));
                records.push((record, start..file.len()));
            }
            Self { header, records, file }
        }

        fn kept(&self) -> impl Iterator<Item = &(OutboxRecord, Range<usize>)> {
            self.records.iter().filter(|(record, _)| record.number > self.header.covered)
        }
    }

    fn spoil(file: &mut Vec<u8>, random: &mut StdRng) {
        let start = random.random_range(0..file.len());
        let end = file.len().min(start + random.random_range(1..100));
        match random.random_range(0..5) {
            0 => file[start] ^= 1 << random.random_range(0..8),
            1 => file[start..end].fill(0),
            2 => random.fill(&mut file[start..end]),
            3 => file.truncate(start.max(1)),
            _ => drop(file.splice(start..start, *b"\r")),
        }
    }

    #[test]
    fn damage_is_reported_and_costs_only_the_records_that_it_touches() {
        let mut damaged = 0;
        for seed in 0..SEEDS {
            let random = &mut StdRng::seed_from_u64(seed);
            let sample = SampleOutbox::new(random);
            let mut file = sample.file.clone();
            (0..random.random_range(0..3)).for_each(|_| spoil(&mut file, random));
            let is_intact = |at: &Range<usize>| file.get(at.clone()) == sample.file.get(at.clone());
            let parsed = parse(&file, 8);

            let is_whole = is_intact(&(0..HEADER_BYTES)) && sample.kept().all(|(_, at)| is_intact(at));
            assert_eq!(parsed.damage.is_none(), is_whole, "seed {seed}: {parsed:?}");
            damaged += u64::from(!is_whole);
            for (record, at) in sample.kept() {
                assert_eq!(parsed.records.contains(record), is_intact(at), "seed {seed}: {record:?}");
            }
            let is_real = |found: &OutboxRecord| sample.records.iter().any(|(record, _)| record == found);
            assert!(parsed.records.iter().all(|found| is_real(found) || found.tag == 0), "seed {seed}");
            let numbers = parsed.records.iter().map(|record| record.number);
            assert!(numbers.eq(parsed.header.covered + 1..=parsed.header.accepted), "seed {seed}");

            let repaired = parse(&encode_file(&parsed.header, parsed.records.iter()), 9);
            assert_eq!((repaired.damage, repaired.records), (None, parsed.records), "seed {seed}");
        }
        assert!((SEEDS / 4..SEEDS * 3 / 4).contains(&damaged), "{damaged} files were damaged");
    }

    #[test]
    fn a_torn_last_record_is_no_damage() {
        for seed in 0..SEEDS {
            let random = &mut StdRng::seed_from_u64(seed);
            let sample = SampleOutbox::new(random);
            let mut expected: Vec<_> = sample.kept().map(|(record, _)| record.clone()).collect();
            let next = OutboxRecord { number: sample.header.accepted + 1, ..expected[0].clone() };
            let whole = next.frame(sample.file.len() as u64);
            let mut tail = whole.clone();
            spoil(&mut tail, random);
            let parsed = parse(&[&sample.file[..], &tail].concat(), 8);

            // The crash may also have come between the record's sync and the update of the header.
            let is_complete = tail.starts_with(&whole);
            expected.extend(is_complete.then_some(next));
            let end = sample.file.len() + if is_complete { whole.len() } else { 0 };
            assert_eq!(
                (parsed.damage, parsed.records, parsed.end),
                (None, expected, end as u64),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn another_version_is_not_taken_for_damage() {
        let mut file = OutboxHeader::default().encode();
        assert!(!is_other_version(&file));
        file[MAGIC.len() - 1] = b'2';
        assert!(!is_other_version(&file), "the checksum is wrong");
        let checksum = xxh3_64(&file[..HEADER_BYTES - 8]).to_le_bytes();
        file[HEADER_BYTES - 8..].copy_from_slice(&checksum);
        assert!(is_other_version(&file));
    }
}
