//! A segment: one file of the log, with its name and header.
//!
//! A segment is prepared under the name of a spare file: its header is written and synced before the file is renamed.
//! So every file with a segment's name has a complete header, and an invalid header means damage.

use super::record::{number32, number64};
use crate::storage::disk::DiskFile;
use crate::storage::{COUNTER_MAX, StorageError, StorageResult, SyncWork, damaged, io_error};
use raft::eraftpb::HardState;
use std::path::{Path, PathBuf};

/// Size of a segment's header; the records follow.
pub(super) const SEGMENT_HEADER_BYTES: usize = 128;
const MAGIC: &[u8; 8] = b"OARLOCKL";
const FORMAT: u32 = 1;
const SUFFIX: &str = ".log";
const CRC_AT: usize = 12;

/// Header of a segment. It contains everything that is needed to read the log from here on.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SegmentHeader {
    /// Number of the segment in this log, from 1.
    pub(super) sequence: u64,
    /// Random number from the start of the process; part of the seed.
    pub(super) salt: u64,
    /// The log begins with this segment, because the log is new or was reset after a snapshot. Earlier segments are
    /// obsolete.
    pub(super) reset: bool,
    /// Index after the last entry of the previous segment.
    pub(super) next_index: u64,
    /// Index and term of the entry just before the first one in the log.
    pub(super) base: (u64, u64),
    /// The hard state at the beginning of the segment.
    pub(super) hard_state: HardState,
}

impl SegmentHeader {
    /// File name of the segment.
    pub(super) fn file_name(&self) -> String {
        format!("{:016x}-{:016x}{SUFFIX}", self.sequence, self.next_index)
    }

    /// Seed for the checksums of this segment's records.
    pub(super) fn seed(&self) -> u32 {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[8..].copy_from_slice(&self.salt.to_le_bytes());
        crc32fast::hash(&bytes)
    }

    /// Encodes the header.
    pub(super) fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT.to_le_bytes());
        let numbers = [
            self.sequence,
            self.salt,
            u64::from(self.reset),
            self.next_index,
            self.base.0,
            self.base.1,
            self.hard_state.term,
            self.hard_state.vote,
            self.hard_state.commit,
        ];
        for (place, number) in bytes[16..].chunks_exact_mut(8).zip(numbers) {
            place.copy_from_slice(&number.to_le_bytes());
        }
        let crc = crc32fast::hash(&bytes);
        bytes[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a header. `path` is only used in errors.
    pub(super) fn decode(bytes: &[u8; SEGMENT_HEADER_BYTES], path: &Path) -> StorageResult<Self> {
        let mut unsigned = *bytes;
        unsigned[CRC_AT..CRC_AT + 4].fill(0);
        if &bytes[..8] != MAGIC || crc32fast::hash(&unsigned) != number32(bytes, CRC_AT) {
            return Err(damaged(path, 0, "the segment's head does not match its checksum"));
        }
        let format = number32(bytes, 8);
        if format != FORMAT {
            return Err(StorageError::WrongDirectory {
                path: path.to_path_buf(),
                what: format!("holds a log of format {format}, and this release reads {FORMAT}"),
                advice: "Run the release that wrote it",
            });
        }
        let number = |position: usize| number64(bytes, 16 + 8 * position);
        let header = Self {
            sequence: number(0),
            salt: number(1),
            reset: number(2) != 0,
            next_index: number(3),
            base: (number(4), number(5)),
            hard_state: HardState { term: number(6), vote: number(7), commit: number(8) },
        };
        if ![header.sequence, header.next_index].iter().all(|counter| (1..=COUNTER_MAX).contains(counter)) {
            return Err(damaged(path, 0, "the segment's head has an impossible number"));
        }
        Ok(header)
    }
}

/// Sequence number in a segment's file name; `None` for other files.
pub(super) fn sequence_of(name: &Path) -> Option<u64> {
    let (sequence, next_index) = name.to_str()?.strip_suffix(SUFFIX)?.split_once('-')?;
    u64::from_str_radix(next_index, 16).ok()?;
    u64::from_str_radix(sequence, 16).ok()
}

/// An open segment.
pub(super) struct Segment {
    /// Path of the file.
    pub(super) path: PathBuf,
    /// The open file.
    pub(super) file: Box<dyn DiskFile>,
    /// Number of the segment in this log.
    pub(super) sequence: u64,
    /// Seed for the checksums of its records.
    pub(super) seed: u32,
    /// Size of the file, in bytes.
    pub(super) capacity: u64,
}

impl Segment {
    /// Creates a segment from an open file and its header.
    pub(super) fn new(path: PathBuf, file: Box<dyn DiskFile>, head: &SegmentHeader) -> StorageResult<Self> {
        let capacity = file.len().map_err(|error| io_error("measure", &path, error))?;
        Ok(Self { path, file, sequence: head.sequence, seed: head.seed(), capacity })
    }

    /// Reads `buffer.len()` bytes at `offset`.
    pub(super) fn read(&self, offset: u64, buffer: &mut [u8]) -> StorageResult<()> {
        self.file.read_at(offset, buffer).map_err(|error| io_error("read", &self.path, error))
    }

    /// Writes `data` at `offset`.
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> StorageResult<()> {
        self.file.write_at(offset, data).map_err(|error| io_error("write", &self.path, error))
    }

    /// Makes everything written to the segment durable.
    pub(super) fn sync(&mut self) -> StorageResult<()> {
        sync(&mut *self.file, &self.path)
    }

    /// Returns a function that syncs the segment on another thread.
    pub(super) fn sync_work(&self) -> SyncWork {
        let (mut file, path) = (self.file.second_handle(), self.path.clone());
        Box::new(move || sync(&mut *file, &path))
    }

    /// Writes zeros over `[from, capacity)`.
    pub(super) fn zero_from(&mut self, from: u64) -> StorageResult<()> {
        let mut offset = from;
        while offset < self.capacity {
            let length = ZEROS.len().min((self.capacity - offset) as usize);
            self.write(offset, &ZEROS[..length])?;
            offset += length as u64;
        }
        Ok(())
    }
}

fn sync(file: &mut dyn DiskFile, path: &Path) -> StorageResult<()> {
    let synced = file.sync();
    let synced = if oarlock_state::planted("ignore_sync_error") { Ok(()) } else { synced };
    synced.map_err(|error| io_error("sync", path, error))
}

/// Zeros for writing, one mebibyte at a time.
pub(super) static ZEROS: &[u8; 1 << 20] = &ALIGNED_ZEROS.0;

static ALIGNED_ZEROS: Aligned = Aligned([0; 1 << 20]);

/// Aligned as direct writes require.
#[repr(align(4096))]
struct Aligned([u8; 1 << 20]);
