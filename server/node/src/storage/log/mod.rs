//! The Raft log: records that are appended to segment files, with one write and one sync for each batch.
//!
//! ```text
//! 0000000000000007-000000000001a2b3.log    header | record | record | … | end of segment
//! 0000000000000008-000000000001f000.log    header | record | record | zeros, or old data of a recycled file
//! spare-12                                 a prepared file for a later segment
//! ```
//!
//! * Later records win: an entry replaces all entries from its index on. So the truncation after a conflict needs no
//!   record of its own.
//! * The header of every segment repeats the hard state and the base, so the oldest segments can be deleted.
//! * After a snapshot, the log is reset by a segment whose header declares all earlier segments obsolete. One rename
//!   puts that segment in place.
//! * Records that are appended during a sync stay in memory until the next one begins. On some file systems, a write
//!   would wait for the running sync.
//! * Beginning a segment and giving up old ones takes several syncs. They are part of the next sync, so nobody else
//!   waits for them. Until then, the new segment has the name of a spare file, and a crash loses its records.
//! * The first error closes the log for good: after a failed sync, the contents of the disk are unknown.
//!
//! Modules in reading order: `record`, `segment`, `deferred`, `spares`, `entry_index`, `recovery`, `writer`, `room`, this
//! one.

mod deferred;
mod entry_index;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod record;
mod recovery;
mod room;
mod segment;
mod spares;
#[cfg(test)]
mod tests;
mod writer;

pub use recovery::TornTail;

use self::deferred::{DeferredStep, DeferredSteps};
use self::entry_index::{EntryIndex, EntryLocation, entry_bytes};
use self::record::LogRecordKind;
use self::segment::Segment;
use self::spares::{FileCreation, SpareFiles};
use super::disk::{Disk, RealDisk};
use super::{LogRoom, LogStore, StorageError, StorageResult, SyncWork, damaged, io_error};
use raft::eraftpb::{Entry, HardState};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Settings of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// Size of a segment file, in bytes. A larger record gets a larger segment.
    pub segment_bytes: u64,
    /// Size of the recent entries that are kept in memory, in bytes. Older ones are read from disk.
    pub window_bytes: usize,
    /// A random number that makes the checksums of new segments differ from those of any other log. So a client
    /// cannot store bytes that would pass as records. Must be drawn anew at every start.
    pub salt: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, window_bytes: 64 << 20, salt: 0 }
    }
}

/// A [`LogStore`] that uses files on a [`Disk`].
pub struct SegmentedLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: LogOptions,
    spares: SpareFiles,
    /// Oldest first. The last one is written to. Never empty once the log is open.
    segments: VecDeque<Segment>,
    entry_index: EntryIndex,
    base: (u64, u64),
    hard_state: HardState,
    /// Offset of the next write in the last segment.
    end: u64,
    /// Offset up to which the last segment is durable.
    durable: u64,
    /// The running sync: number of the segment, and the offset up to which it becomes durable.
    syncing: Option<(u64, u64)>,
    /// Records that were not written yet.
    buffer: Vec<u8>,
    /// Work for the next sync. It may rely on all records before it, so `buffer` must be written first.
    deferred: DeferredSteps,
    /// The step that gives the last segment its name.
    naming: Option<DeferredStep>,
    /// See [`LogRoom::Exhausted`].
    is_exhausted: bool,
    /// An operation has failed.
    failed: bool,
}

impl SegmentedLog {
    /// Opens the log in the existing directory `dir`, or creates an empty one with base `(0, 0)`. Cuts off a torn
    /// write at the end, and returns its position.
    ///
    /// # Errors
    /// The log is damaged, or the disk returned an error.
    pub fn open(
        disk: Box<dyn Disk>,
        dir: &Path,
        options: LogOptions,
    ) -> StorageResult<(Self, Option<TornTail>)> {
        let names = disk.list(dir).map_err(|error| io_error("list", dir, error))?;
        let recovered = recovery::recover(&*disk, dir, &names, options.window_bytes)?;
        let mut log = Self {
            spares: SpareFiles::open(&*disk, dir, &names, options.segment_bytes)?,
            disk: Arc::from(disk),
            dir: dir.to_path_buf(),
            options,
            segments: recovered.segments,
            entry_index: recovered.entry_index,
            base: recovered.base,
            hard_state: recovered.hard_state,
            end: recovered.end,
            durable: recovered.end,
            syncing: None,
            buffer: Vec::new(),
            deferred: DeferredSteps::default(),
            naming: None,
            is_exhausted: false,
            failed: false,
        };
        for path in &recovered.obsolete {
            log.spares.recycle(&log.disk, path.clone(), 0, &mut log.deferred);
        }
        log.deferred.finish()?;
        if log.segments.is_empty() {
            log.spares.create_now(&*log.disk)?;
            log.begin_segment(true, 0)?;
        } else {
            log.secure_tail(recovered.unproven, recovered.torn.is_some())?;
        }
        if recovered.complete {
            log.begin_segment(false, 0)?;
        }
        log.recycle_through(log.base.0);
        log.deferred.finish()?;
        Ok((log, recovered.torn))
    }

    /// Runs an operation that writes. If it fails, the log is closed.
    fn guarded(&mut self, operation: impl FnOnce(&mut Self) -> StorageResult<()>) -> StorageResult<()> {
        if self.failed {
            return Err(StorageError::State(format!("the log {} has failed before", self.dir.display())));
        }
        self.failed = true;
        operation(self)?;
        self.failed = false;
        Ok(())
    }

    fn read_entry(&self, index: u64, slot: EntryLocation) -> StorageResult<Entry> {
        let position = self.segments.partition_point(|segment| segment.sequence < slot.sequence);
        let segment = &self.segments[position];
        let mut bytes = vec![0; slot.bytes as usize];
        let is_active = position + 1 == self.segments.len();
        match u64::from(slot.offset).checked_sub(self.end).filter(|_| is_active) {
            Some(start) => bytes.copy_from_slice(&self.buffer[start as usize..][..slot.bytes as usize]),
            None => segment.read(slot.offset.into(), &mut bytes)?,
        }
        match record::decode(segment.seed, &bytes) {
            Some((record, _)) if record.kind == LogRecordKind::Entry && record.index == index => {
                Ok(record.to_entry())
            }
            Some(_) | None => Err(damaged(
                &segment.path,
                slot.offset.into(),
                format!("entry {index} does not match its checksum"),
            )),
        }
    }
}

/// Returns whether `dir` exists and contains a log.
///
/// # Errors
/// The directory cannot be read.
pub fn exists(dir: &Path) -> StorageResult<bool> {
    match RealDisk::default().list(dir) {
        Ok(names) => Ok(names.iter().any(|name| segment::sequence_of(name).is_some())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(io_error("list", dir, error)),
    }
}

/// Lists the names of the segments that are no longer written to, oldest first.
///
/// # Errors
/// The directory cannot be read.
pub fn closed_segments(disk: &dyn Disk, dir: &Path) -> StorageResult<Vec<PathBuf>> {
    let mut names = disk.list(dir).map_err(|error| io_error("list", dir, error))?;
    names.retain(|name| segment::sequence_of(name).is_some());
    names.pop();
    Ok(names)
}

/// Checks the checksums of a closed segment, and returns its size in bytes.
///
/// # Errors
/// The segment is damaged or cannot be read. Beside an open log, that is also the result for a segment that the log is
/// giving up, whose name is gone soon after.
pub fn check_segment(disk: &dyn Disk, dir: &Path, name: &Path) -> StorageResult<u64> {
    recovery::check_closed(disk, dir, name)
}

/// The segment that is written to.
fn active(segments: &mut VecDeque<Segment>) -> &mut Segment {
    segments.back_mut().expect("an open log has a segment: open() begins one")
}

impl LogStore for SegmentedLog {
    fn base(&self) -> (u64, u64) {
        self.base
    }

    fn last_index(&self) -> u64 {
        self.entry_index.next_index() - 1
    }

    fn term(&self, index: u64) -> StorageResult<Option<u64>> {
        if index == self.base.0 {
            return Ok(Some(self.base.1));
        }
        Ok(self.entry_index.location(index).map(|slot| slot.term))
    }

    fn entries(&self, low: u64, high: u64, bytes_max: u64) -> StorageResult<Vec<Entry>> {
        assert!(
            low > self.base.0 && high <= self.entry_index.next_index(),
            "entries [{low}, {high}) are not held; the log has {} to {}",
            self.first_index(),
            self.last_index()
        );
        let mut entries = Vec::new();
        let mut bytes = 0;
        for index in low..high {
            let entry = match (self.entry_index.recent(index), self.entry_index.location(index)) {
                (Some(entry), _) => Cow::Borrowed(entry),
                (None, Some(slot)) => Cow::Owned(self.read_entry(index, slot)?),
                (None, None) => unreachable!("the range was checked above"),
            };
            bytes += entry_bytes(&entry) as u64;
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.into_owned());
        }
        Ok(entries)
    }

    fn hard_state(&self) -> HardState {
        self.hard_state.clone()
    }

    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> StorageResult<()> {
        self.append_owned(entries.to_vec(), hard_state)
    }

    fn append_owned(&mut self, entries: Vec<Entry>, hard_state: Option<&HardState>) -> StorageResult<()> {
        if let Some(first) = entries.first() {
            assert!(
                self.base.0 < first.index && first.index <= self.entry_index.next_index(),
                "entry {} does not follow on a log of {} to {}",
                first.index,
                self.first_index(),
                self.last_index()
            );
        }
        self.guarded(|log| log.write_batch(entries, hard_state))
    }

    fn reserve(&mut self, entry_bytes: &mut dyn Iterator<Item = usize>) -> bool {
        let has_room = self.reserve_files(entry_bytes);
        self.is_exhausted |= !has_room;
        has_room
    }

    fn reserve_segment(&mut self) -> bool {
        let has_room = self.spares.reserve_usual(&*self.disk, 1, FileCreation::Allowed);
        self.is_exhausted &= !has_room;
        has_room
    }

    fn room(&self) -> LogRoom {
        if self.is_exhausted {
            LogRoom::Exhausted
        } else if self.bytes_left() + self.spares.size_bytes() < self.options.segment_bytes / 2 {
            LogRoom::Scarce
        } else {
            LogRoom::Ample
        }
    }

    fn begin_sync(&mut self) -> SyncWork {
        if let Err(error) = self.guarded(Self::write_pending) {
            return Box::new(move || Err(error));
        }
        let active = active(&mut self.segments);
        self.syncing = Some((active.sequence, self.end));
        let sync = active.sync_work();
        if self.deferred.is_empty() {
            return sync;
        }
        let mut deferred = self.deferred.clone();
        Box::new(move || deferred.finish().and_then(|()| sync()))
    }

    fn has_deferred_work(&self) -> bool {
        !self.deferred.is_empty()
    }

    fn end_sync(&mut self) {
        self.deferred.forget_done();
        let Some((sequence, end)) = self.syncing.take() else { return };
        if sequence == active(&mut self.segments).sequence {
            self.durable = self.durable.max(end);
        }
    }

    fn sync(&mut self) -> StorageResult<()> {
        self.guarded(Self::sync_active)
    }

    fn truncate_front(&mut self, index: u64) -> StorageResult<()> {
        assert!(index <= self.last_index(), "cannot forget entry {index}, the log ends before");
        let active_sequence = active(&mut self.segments).sequence;
        let mut base = None;
        for segment in &self.segments {
            if segment.sequence == active_sequence || !self.is_below(segment.sequence, index) {
                break;
            }
            base = self.entry_index.last_within(segment.sequence).or(base);
        }
        let Some(base) = base else {
            return Ok(());
        };
        let term = self.term(base)?.expect("the last entry of a segment is held");
        self.guarded(|log| log.move_base((base, term)))
    }

    fn reset(&mut self, index: u64, term: u64, hard_state: &HardState) -> StorageResult<()> {
        self.guarded(|log| log.restart(index, term, hard_state))
    }

    fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.capacity).sum::<u64>() + self.spares.size_bytes()
    }

    fn last_excess_index(&self, bytes_max: u64) -> u64 {
        // Removed segments become spare files, which need room, too.
        let mut bytes = self.spares.size_bytes_max();
        let newest_excess = self.segments.iter().rev().find(|segment| {
            bytes += segment.capacity;
            bytes > bytes_max
        });
        newest_excess.and_then(|segment| self.entry_index.last_within(segment.sequence)).unwrap_or(0)
    }
}
