//! Recovery of the log at start-up: reads the valid records, and decides whether the rest is a torn write or damage.
//!
//! The readable part of a segment ends at the first invalid record. The reason follows from the records and segments
//! after it:
//!
//! * If another segment follows, this one was completed and synced, so it is damaged.
//! * If a later record was written when the invalid one was already durable, the segment is damaged.
//! * Otherwise the invalid record belongs to a write that was never synced, and hence never acknowledged. This torn
//!   write is cut off.
//!
//! One case cannot be recognized from the log alone: the last write before the stop was synced, nothing was written
//! after it, and it was damaged later. It looks like a torn write. The damage is found if the commit index of the
//! remaining hard state already includes the lost entries. The caller also compares the applied index of the state
//! with the end of the log.

use super::entry_index::{EntryIndex, EntryLocation};
use super::record::{self, ALIGNMENT, EMPTY_RECORD_BYTES, LogRecord, LogRecordKind};
use super::segment::{SEGMENT_HEADER_BYTES, Segment, SegmentHeader, sequence_of};
use crate::storage::disk::Disk;
use crate::storage::{StorageResult, damaged, io_error};
use raft::eraftpb::HardState;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};

/// An unfinished write at the end of the log, which was cut off. It was never acknowledged. Callers should log it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// Path of the segment.
    pub path: PathBuf,
    /// Offset at which the readable part ends.
    pub offset: u64,
}

/// Contents of the log, as read from disk.
pub(super) struct RecoveredLog {
    /// Segments in use, oldest first; empty for a new log.
    pub(super) segments: VecDeque<Segment>,
    /// Segments before a reset, which are no longer needed.
    pub(super) obsolete: Vec<PathBuf>,
    pub(super) entry_index: EntryIndex,
    pub(super) base: (u64, u64),
    pub(super) hard_state: HardState,
    /// Offset after the last record of the last segment.
    pub(super) end: u64,
    /// Offset in the last segment after which no record proves that the bytes are durable.
    pub(super) unproven: u64,
    /// The last segment has an end record.
    pub(super) complete: bool,
    pub(super) torn: Option<TornTail>,
}

/// Reads the log in `dir`, whose files are `names`. Does not change the disk.
pub(super) fn recover(
    disk: &dyn Disk,
    dir: &Path,
    names: &[PathBuf],
    window_bytes: usize,
) -> StorageResult<RecoveredLog> {
    let mut recovered = RecoveredLog {
        segments: VecDeque::new(),
        obsolete: Vec::new(),
        entry_index: EntryIndex::new(1, window_bytes),
        base: (0, 0),
        hard_state: HardState::default(),
        end: 0,
        unproven: 0,
        complete: false,
        torn: None,
    };
    let live = open_live(disk, dir, names, &mut recovered.obsolete)?;
    let last = live.len().saturating_sub(1);
    for (position, (head, segment)) in live.into_iter().enumerate() {
        recovered.replay(&head, &segment, position == last)?;
        recovered.segments.push_back(segment);
    }
    recovered.apply_base(dir)?;
    Ok(recovered)
}

/// Opens the segments from the last reset on, oldest first. Earlier ones are added to `void`.
fn open_live(
    disk: &dyn Disk,
    dir: &Path,
    names: &[PathBuf],
    obsolete: &mut Vec<PathBuf>,
) -> StorageResult<VecDeque<(SegmentHeader, Segment)>> {
    let mut found: Vec<(u64, &PathBuf)> =
        names.iter().filter_map(|name| Some((sequence_of(name)?, name))).collect();
    found.sort_unstable();
    let mut live: VecDeque<(SegmentHeader, Segment)> = VecDeque::new();
    for (sequence, name) in found.into_iter().rev() {
        let path = dir.join(name);
        if live.front().is_some_and(|(head, _)| head.reset) {
            obsolete.push(path);
            continue;
        }
        if let Some((newer, segment)) = live.front()
            && newer.sequence != sequence + 1
        {
            let what =
                format!("segment {} of the log, which comes before this one, is missing", newer.sequence - 1);
            return Err(damaged(&segment.path, 0, what));
        }
        live.push_front(open_segment(disk, path, name)?);
    }
    obsolete.reverse();
    Ok(live)
}

fn open_segment(disk: &dyn Disk, path: PathBuf, name: &Path) -> StorageResult<(SegmentHeader, Segment)> {
    let file = disk.open(&path).map_err(|error| io_error("open", &path, error))?;
    let length = file.len().map_err(|error| io_error("measure", &path, error))?;
    if length < SEGMENT_HEADER_BYTES as u64 {
        return Err(damaged(&path, length, "the segment is shorter than its head"));
    }
    let mut bytes = [0; SEGMENT_HEADER_BYTES];
    file.read_at(0, &mut bytes).map_err(|error| io_error("read", &path, error))?;
    let head = SegmentHeader::decode(&bytes, &path)?;
    if Path::new(&head.file_name()) != name {
        return Err(damaged(&path, 0, format!("its head belongs to a file named {}", head.file_name())));
    }
    let segment = Segment::new(path, file, &head)?;
    Ok((head, segment))
}

/// Checks all records of a segment that another one follows. Returns its size in bytes.
pub(super) fn check_closed(disk: &dyn Disk, dir: &Path, name: &Path) -> StorageResult<u64> {
    let (_, segment) = open_segment(disk, dir.join(name), name)?;
    let mut bytes = vec![0; segment.capacity as usize];
    segment.read(0, &mut bytes)?;
    let mut offset = SEGMENT_HEADER_BYTES;
    while let Some((record, length)) = record::decode(segment.seed, &bytes[offset..]) {
        if record.kind == LogRecordKind::End {
            return Ok(segment.capacity);
        }
        offset += length;
    }
    Err(damaged(&segment.path, offset as u64, "a record does not match its checksum"))
}

impl RecoveredLog {
    fn replay(&mut self, head: &SegmentHeader, segment: &Segment, is_last: bool) -> StorageResult<()> {
        self.begin_segment(head, segment)?;
        let mut bytes = vec![0; segment.capacity as usize];
        segment.read(0, &mut bytes)?;
        let mut offset = SEGMENT_HEADER_BYTES;
        (self.complete, self.unproven) = (false, SEGMENT_HEADER_BYTES as u64);
        while !self.complete
            && let Some((record, length)) = record::decode(segment.seed, &bytes[offset..])
        {
            self.replay_record(record, segment, offset, length)?;
            self.unproven = record.durable.into();
            offset += length;
        }
        self.end = offset as u64;
        if !self.complete {
            if !is_last {
                let what = "a record does not match its checksum although later ones were written after it";
                return Err(damaged(&segment.path, self.end, what));
            }
            self.check_tail(segment, &bytes, offset)?;
        }
        Ok(())
    }

    fn begin_segment(&mut self, head: &SegmentHeader, segment: &Segment) -> StorageResult<()> {
        if self.segments.is_empty() {
            self.entry_index.restart(head.next_index);
        } else if self.entry_index.next_index() != head.next_index {
            let what = format!(
                "it begins with entry {} but the segment before ends before entry {}",
                head.next_index,
                self.entry_index.next_index()
            );
            return Err(damaged(&segment.path, 0, what));
        }
        self.base = head.base;
        self.hard_state = head.hard_state.clone();
        Ok(())
    }

    fn replay_record(
        &mut self,
        record: LogRecord<'_>,
        segment: &Segment,
        offset: usize,
        length: usize,
    ) -> StorageResult<()> {
        match record.kind {
            LogRecordKind::Entry => {
                if record.index == 0 || record.index > self.entry_index.next_index() {
                    let what =
                        format!("entry {} follows entry {}", record.index, self.entry_index.next_index() - 1);
                    return Err(damaged(&segment.path, offset as u64, what));
                }
                let slot = EntryLocation {
                    term: record.term,
                    sequence: segment.sequence,
                    offset: offset as u32,
                    bytes: length as u32,
                };
                self.entry_index.put(record.to_entry(), slot);
            }
            LogRecordKind::HardState => self.hard_state = record.to_hard_state(),
            LogRecordKind::Base => self.base = (record.index, record.term),
            LogRecordKind::End => self.complete = true,
        }
        Ok(())
    }

    /// Decides whether the invalid rest of the last segment is unused space, a torn write or damage.
    fn check_tail(&mut self, segment: &Segment, bytes: &[u8], end: usize) -> StorageResult<()> {
        let unwritten = bytes[end..].iter().take(EMPTY_RECORD_BYTES).all(|byte| *byte == 0);
        let mut found_later = false;
        let mut offset = end + ALIGNMENT;
        while offset + EMPTY_RECORD_BYTES <= bytes.len() {
            match record::decode(segment.seed, &bytes[offset..]) {
                Some((later, _)) if later.durable as usize > end => {
                    let what = format!(
                        "a record does not match its checksum but was durable when the one at byte {offset} was written"
                    );
                    return Err(damaged(&segment.path, end as u64, what));
                }
                Some((_, length)) => {
                    found_later = true;
                    offset += length;
                }
                None => offset += ALIGNMENT,
            }
        }
        if found_later || !unwritten {
            self.torn = Some(TornTail { path: segment.path.clone(), offset: end as u64 });
        }
        Ok(())
    }

    /// Removes the entries up to the base, and checks that none is missing after it.
    fn apply_base(&mut self, dir: &Path) -> StorageResult<()> {
        let (base, _) = self.base;
        let last = self.entry_index.next_index() - 1;
        let first = self.entry_index.first_index();
        // Segments are removed only after the base is durable. So a gap is damage, even if no entry follows it.
        if last < base || first > base + 1 {
            let what = format!("it holds entries {first} to {last}, which do not follow on its base {base}");
            return Err(damaged(dir, 0, what));
        }
        self.entry_index.drop_to(base);
        if self.hard_state.commit > last {
            let what = format!(
                "entries up to {} are known to be committed but the log ends with entry {last}",
                self.hard_state.commit
            );
            return Err(damaged(dir, 0, what));
        }
        Ok(())
    }
}
