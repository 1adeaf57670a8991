//! Writing of records into the last segment, and creation of new segments.

use super::entry_index::EntryLocation;
use super::record::{self, EMPTY_RECORD_BYTES, RecordEncoder};
use super::segment::{SEGMENT_HEADER_BYTES, Segment, SegmentHeader};
use super::{SegmentedLog, active, spares};
use crate::storage::{StorageResult, io_error};
use raft::eraftpb::{Entry, HardState};

/// Size of a page in the system's cache, or a divisor of it.
const PAGE_BYTES: u64 = 4096;
/// Size of the buffered records above which they are written although a sync is running.
const BUFFER_BYTES_MAX: usize = 8 << 20;

impl SegmentedLog {
    /// Makes sure that the recovered records are durable, and that nothing after them can ever be read.
    ///
    /// The previous process may have ended after a failed sync. The system may then consider pages clean that it
    /// never wrote. So the part that no record proves durable is written again. The process may also have ended
    /// before it synced the directory.
    pub(super) fn secure_tail(&mut self, unproven: u64, torn: bool) -> StorageResult<()> {
        let end = self.end;
        let active = active(&mut self.segments);
        let mut bytes = vec![0; end.saturating_sub(unproven) as usize];
        active.read(unproven, &mut bytes)?;
        active.write(unproven, &bytes)?;
        if torn {
            active.zero_from(end)?;
        }
        active.sync()?;
        self.disk.sync_dir(&self.dir).map_err(|error| io_error("sync", &self.dir, error))
    }

    /// Begins a new segment, which the deferred steps make durable. Earlier steps must complete the previous one.
    pub(super) fn begin_segment(&mut self, reset: bool, record_bytes: usize) -> StorageResult<()> {
        let head = SegmentHeader {
            sequence: self.segments.back().map_or(0, |segment| segment.sequence) + 1,
            salt: self.options.salt,
            reset,
            next_index: self.entry_index.next_index(),
            base: self.base,
            hard_state: self.hard_state.clone(),
        };
        let bytes = self.segment_bytes_for(record_bytes as u64);
        let (spare, file) = self.spares.take(&*self.disk, bytes)?;
        let mut segment = Segment::new(spare, file, &head)?;
        let mut first_bytes = head.encode().to_vec();
        append_zeros(&mut first_bytes, 0, segment.capacity);
        segment.write(0, &first_bytes)?;
        self.deferred.push(segment.sync_work());
        let spare = std::mem::replace(&mut segment.path, self.dir.join(head.file_name()));
        let rename = spares::move_work(&self.disk, &self.dir, spare, Some(segment.path.clone()));
        self.naming = Some(self.deferred.push(rename));
        self.segments.push_back(segment);
        (self.end, self.durable) = (SEGMENT_HEADER_BYTES as u64, SEGMENT_HEADER_BYTES as u64);
        Ok(())
    }

    /// Completes the current segment, and begins a new one with room for a record of `record_bytes`.
    fn roll(&mut self, record_bytes: usize) -> StorageResult<()> {
        let next_index = self.entry_index.next_index();
        self.encoder().end(next_index, &mut self.buffer);
        self.write_buffer(false)?;
        // The disk is a whole segment behind. Waiting limits the data that is not synced.
        if self.naming.as_ref().is_some_and(|naming| !naming.is_done()) {
            self.deferred.finish()?;
        }
        self.deferred.push(active(&mut self.segments).sync_work());
        self.begin_segment(false, record_bytes)
    }

    /// Begins a new segment if a record of `record_bytes` and an end record do not fit into the current one.
    fn make_room(&mut self, record_bytes: usize) -> StorageResult<()> {
        if record_bytes as u64 > self.bytes_left() { self.roll(record_bytes) } else { Ok(()) }
    }

    /// Writes the buffered records. `is_end` is false if the segment's end record is among them.
    fn write_buffer(&mut self, is_end: bool) -> StorageResult<()> {
        let length = self.buffer.len();
        let active = active(&mut self.segments);
        if is_end {
            append_zeros(&mut self.buffer, self.end, active.capacity);
        }
        active.write(self.end, &self.buffer)?;
        self.end += length as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Writes the buffered records, if there are any.
    pub(super) fn write_pending(&mut self) -> StorageResult<()> {
        if self.buffer.is_empty() { Ok(()) } else { self.write_buffer(true) }
    }

    pub(super) fn sync_active(&mut self) -> StorageResult<()> {
        self.write_pending()?;
        self.deferred.finish()?;
        active(&mut self.segments).sync()?;
        self.durable = self.end;
        Ok(())
    }

    fn encoder(&mut self) -> RecordEncoder {
        let durable = u32::try_from(self.durable).expect("segments are smaller than 4 GiB");
        RecordEncoder { seed: active(&mut self.segments).seed, durable }
    }

    fn buffer_entry(&mut self, entry: Entry) -> StorageResult<()> {
        let bytes = record::entry_record_bytes(&entry);
        self.make_room(bytes)?;
        let offset = self.end + self.buffer.len() as u64;
        let encoder = self.encoder();
        encoder.entry(&entry, &mut self.buffer);
        let slot = EntryLocation {
            term: entry.term,
            sequence: active(&mut self.segments).sequence,
            offset: u32::try_from(offset).expect("segments are smaller than 4 GiB"),
            bytes: u32::try_from(bytes).expect("limits keep entries below 4 GiB"),
        };
        self.entry_index.put(entry, slot);
        Ok(())
    }

    pub(super) fn write_batch(
        &mut self,
        entries: Vec<Entry>,
        hard_state: Option<&HardState>,
    ) -> StorageResult<()> {
        for entry in entries {
            self.buffer_entry(entry)?;
        }
        if let Some(state) = hard_state {
            self.make_room(record::hard_state_record_bytes())?;
            self.encoder().hard_state(state, &mut self.buffer);
            self.hard_state = state.clone();
        }
        if self.syncing.is_none() || self.buffer.len() > BUFFER_BYTES_MAX {
            self.write_pending()?;
        }
        if self.end > self.options.segment_bytes / 4 {
            self.spares.create_in_background(&*self.disk);
        }
        Ok(())
    }

    /// Stores the new base, and then recycles the segments before it.
    pub(super) fn move_base(&mut self, base: (u64, u64)) -> StorageResult<()> {
        self.make_room(EMPTY_RECORD_BYTES)?;
        self.encoder().base(base, &mut self.buffer);
        self.base = base;
        self.deferred.push(active(&mut self.segments).sync_work());
        self.entry_index.drop_to(base.0);
        self.recycle_through(base.0);
        Ok(())
    }

    /// Recycles the oldest segments if all their entries are at or below `index`. Each removal is durable before the
    /// next one, so that a crash cannot leave a gap.
    pub(super) fn recycle_through(&mut self, index: u64) {
        while self.segments.len() > 1 && self.is_below(self.segments[0].sequence, index) {
            self.recycle_oldest();
        }
    }

    fn recycle_oldest(&mut self) {
        if let Some(segment) = self.segments.pop_front() {
            self.spares.recycle(&self.disk, segment.path, segment.capacity, &mut self.deferred);
        }
    }

    pub(super) fn is_below(&self, sequence: u64, index: u64) -> bool {
        self.entry_index.last_within(sequence).is_none_or(|last| last <= index)
    }

    pub(super) fn restart(&mut self, index: u64, term: u64, hard_state: &HardState) -> StorageResult<()> {
        if !self.deferred.is_empty() {
            self.sync_active()?;
        }
        self.buffer.clear();
        self.syncing = None;
        self.entry_index.restart(index + 1);
        self.base = (index, term);
        self.hard_state = hard_state.clone();
        self.begin_segment(true, 0)?;
        while self.segments.len() > 1 {
            self.recycle_oldest();
        }
        self.deferred.finish()
    }
}

/// Appends zeros to records that are written at `offset`. They mark the end of the records, whatever a recycled file
/// contained before. They also fill the page: for a partial page, the system would first have to read the rest from
/// disk.
fn append_zeros(records: &mut Vec<u8>, offset: u64, capacity: u64) {
    let end = offset + records.len() as u64;
    let page_end = (end + EMPTY_RECORD_BYTES as u64).next_multiple_of(PAGE_BYTES).min(capacity);
    records.resize((page_end - offset) as usize, 0);
}
