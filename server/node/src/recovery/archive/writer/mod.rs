//! Writer of an archive: turns the batches of a member's log, and its snapshots, into files.
//!
//! The writer has no clock and no connection. Entries and snapshots arrive independently, so that the log is followed
//! while a large snapshot is on its way. A snapshot gets its name only after all entries before it.

mod upkeep;

use super::clock::FileClock;
use super::file::{
    self, ArchiveFileKind as Kind, DigestMark, FileDescription, FileOrigin, PartialFile, TimelineFork,
};
use super::lock::ArchiveLock;
use super::{Archive, ArchiveError, ArchivePoint, ArchiveVerdict, FileProblem};
use crate::core::consensus::RawEntry;
use crate::storage::{StorageResult, io_error};
use oarlock_proto::v1::{AppliedState, LogBatch, LogRecord, SnapshotInfo};
use oarlock_types::site::Timeline;
use oarlock_types::time::CLOCK_STEP_MS;
use oarlock_types::{ClusterId, EntryStamp, Revision};
use prost::Message;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Size of the entries, before compression, at which a file is written.
const FILE_BYTES: usize = 8 << 20;

/// The writer's answer to a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The batch had new entries, or proved that there are none.
    Advanced,
    /// The batch had no news: the member is behind the archive, or reaches no quorum.
    Unchanged,
    /// The batch does not follow the archive's last entry, because a file could not be written. Ask again.
    OutOfStep,
    /// The member no longer has the next entry. Ask another one, or [record a gap](ArchiveWriter::record_gap).
    Gone,
    /// A failover has begun this timeline. Ask again from [`ArchiveWriter::next_index`].
    NewTimeline(u64),
    /// The member has not learned of a failover that the archive has. Ask another one.
    Superseded,
    /// The member's log does not continue the archive, for the given reason.
    OtherCluster(String),
}

/// Intervals of snapshots.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotPolicy {
    /// Time between two snapshots, in milliseconds.
    pub every_ms: u64,
    /// Size of the entries after which a snapshot is due earlier, unless the last snapshot was larger than that.
    pub after_bytes: u64,
}

/// Relation of a snapshot to the entries that the writer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotProgress {
    /// The writer has all entries up to the snapshot.
    Ready,
    /// Entries before the snapshot have not arrived yet.
    Ahead,
    /// The snapshot is of another timeline, or from before a gap or the last snapshot.
    Useless,
}

/// The end of an archive.
#[derive(Clone, Debug)]
struct ArchiveEnd {
    origin: FileOrigin,
    last_index: u64,
    point: ArchivePoint,
    last_entry_crc: Option<u32>,
    mark: Option<DigestMark>,
    clock: FileClock,
}

/// Fields of `Batch` in `log.proto` with the times. Decoding skips all others.
#[derive(Message)]
struct BatchStamp {
    #[prost(uint64, tag = "1")]
    stamp_ms: u64,
    #[prost(uint64, optional, tag = "3")]
    wall_ms: Option<u64>,
}

/// The only writer of an archive, as long as it exists.
pub struct ArchiveWriter {
    dir: PathBuf,
    lock: ArchiveLock,
    /// End of the files; `None` in an empty archive.
    durable: Option<ArchiveEnd>,
    /// End of the entries in `body`.
    received: Option<ArchiveEnd>,
    /// Entries that are in no file yet.
    body: Vec<u8>,
    /// Index after which the entries have no gap. An older snapshot is of no use.
    run_start: u64,
    /// The newest snapshot from which the entries lead to the end.
    snapshot: Option<FileDescription>,
    bytes_since_snapshot: u64,
    /// The newest idle file, which the next file makes needless.
    idle_file: Option<String>,
    /// Timeline and last index of each cluster id in the archive.
    timelines: BTreeMap<u64, (u64, u64)>,
    restorable: Option<ArchivePoint>,
    /// Result of the last verification.
    verdict: ArchiveVerdict,
    /// The retention that new files record.
    keep_ms: Option<u64>,
    /// Time in the newest name. Names must differ, and sort in the order of their creation.
    written_ms: u64,
}

impl ArchiveWriter {
    /// Locks the archive in `dir`, which is created if it does not exist. Also returns the known problems of its files.
    ///
    /// # Errors
    /// Another archiver has the lock, or the directory cannot be used.
    pub fn open(dir: &Path) -> Result<(Self, Vec<FileProblem>), ArchiveError> {
        let lock = ArchiveLock::acquire(dir)?;
        for name in super::file_names(dir)? {
            if name.starts_with('.') && name.ends_with(file::PARTIAL) {
                let path = dir.join(name);
                fs::remove_file(&path).map_err(|error| io_error("remove", &path, error))?;
            }
        }
        let archive = Archive::scan(dir)?;
        let mut timelines = BTreeMap::new();
        for file in &archive.files {
            let known = timelines.entry(file.origin.cluster_id).or_insert((file.origin.timeline, 0));
            known.1 = file.last_index.max(known.1);
        }
        let newest =
            archive.files.iter().max_by_key(|file| (file.origin.timeline, file.last_index, file.time_ms));
        let end = newest.map(|file| ArchiveEnd {
            origin: file.origin,
            last_index: file.last_index,
            point: ArchivePoint { time_ms: file.time_ms, revision: file.revision },
            last_entry_crc: file.last_entry_crc,
            mark: None,
            clock: file.clock.continued(),
        });
        let last_index = end.as_ref().map_or(0, |end| end.last_index);
        let run = archive.chain.runs.last().filter(|run| run.last_index == last_index);
        let snapshot =
            run.and_then(|run| run.snapshots.last()).map(|link| FileDescription::clone(&link.file));
        let since = snapshot.as_ref().map_or(last_index, |snapshot| snapshot.last_index);
        let entries = archive.chain.links.iter().filter(|link| link.last_index > since);
        let writer = Self {
            dir: dir.to_path_buf(),
            lock,
            durable: end.clone(),
            received: end,
            body: Vec::new(),
            run_start: since,
            snapshot,
            // The compressed size is a lower bound.
            bytes_since_snapshot: entries.map(|link| link.file.body_bytes).sum(),
            idle_file: newest.filter(|file| file.kind == Kind::Idle).map(|file| file.name()),
            timelines,
            restorable: archive.chain.runs.last().map(|run| run.range.to),
            verdict: ArchiveVerdict::Intact,
            keep_ms: archive.keep_ms(),
            written_ms: archive.files.iter().map(|file| file.written_ms).max().unwrap_or(0),
        };
        Ok((writer, archive.problems()))
    }

    /// Index of the next entry that the archive needs; 0 if it is empty.
    pub fn next_index(&self) -> u64 {
        self.received.as_ref().map_or(0, |end| end.last_index + 1)
    }

    /// The newest moment that can be restored.
    pub fn restorable(&self) -> Option<ArchivePoint> {
        match self.verdict {
            ArchiveVerdict::Intact | ArchiveVerdict::Incomplete(_) => self.restorable,
            ArchiveVerdict::Unusable(_) => None,
        }
    }

    /// Takes a batch of a stream that began at [`next_index`](Self::next_index). Writes a file if enough entries wait.
    ///
    /// # Errors
    /// A file cannot be written. The entries that waited are dropped: ask again from the next index.
    pub fn accept(&mut self, batch: LogBatch, now_ms: u64) -> StorageResult<BatchOutcome> {
        let state = batch.state.clone().unwrap_or_default();
        let Some(end) = self.received.as_mut() else {
            let (archive_id, timeline) = (rand::random(), Timeline::of(Revision(state.revision)).0);
            let origin = FileOrigin { archive_id, cluster_id: state.cluster_id, timeline, fork: None };
            self.begin_run(Kind::Start, origin, state.index + 1, &state, now_ms)?;
            return Ok(BatchOutcome::Advanced);
        };
        if state.cluster_id != end.origin.cluster_id {
            let origin = end.origin;
            return self.change_timeline(origin, &state, now_ms);
        }
        if batch.first_index != end.last_index + 1 {
            return Ok(BatchOutcome::OutOfStep);
        }
        if let Some(reason) = contradiction(end, &batch, &state) {
            return Ok(BatchOutcome::OtherCluster(reason));
        }
        if batch.oldest_index != 0 {
            return Ok(BatchOutcome::Gone);
        }
        let before = (end.last_index, end.point.time_ms);
        for entry in batch.entries.into_iter().map(raw_entry) {
            file::append_entry(&mut self.body, &entry);
            (end.last_index, end.last_entry_crc) = (end.last_index + 1, Some(file::entry_checksum(&entry)));
            if entry.is_normal() {
                // An entry that cannot be decoded is archived as it is, and reported by a replay.
                let BatchStamp { stamp_ms, wall_ms } = BatchStamp::decode(entry.data).unwrap_or_default();
                let stamp = EntryStamp { log_ms: stamp_ms, wall_ms };
                end.point.time_ms = end.clock.follow(end.last_index, stamp, end.point.time_ms);
            }
        }
        if end.last_index == state.index {
            let digest = state.digest.iter().map(|byte| format!("{byte:02x}")).collect();
            end.mark = Some(DigestMark { index: state.index, digest });
            // A member's clock that is ahead must not make the archive look complete up to a time in the future.
            let time_ms = batch.complete_at_ms.min(now_ms);
            end.point = end.point.later(ArchivePoint { time_ms, revision: state.revision });
        }
        let has_news = end.last_index > before.0 || batch.complete_at_ms != 0;
        if self.body.len() >= FILE_BYTES {
            self.flush(now_ms)?;
        }
        Ok(if has_news { BatchOutcome::Advanced } else { BatchOutcome::Unchanged })
    }

    /// Goes on with the timeline of `state`, if it descends from a timeline of the archive.
    fn change_timeline(
        &mut self,
        old: FileOrigin,
        state: &AppliedState,
        now_ms: u64,
    ) -> StorageResult<BatchOutcome> {
        self.flush(now_ms)?;
        let timeline = Timeline::of(Revision(state.revision)).0;
        let parent =
            state.ended.iter().rev().find_map(|cut| Some((cut, *self.timelines.get(&cut.cluster_id)?)));
        if self.timelines.contains_key(&state.cluster_id) || (parent.is_some() && timeline <= old.timeline) {
            return Ok(BatchOutcome::Superseded);
        }
        let Some((cut, (parent, parent_end))) = parent else {
            let (ours, theirs) = (ClusterId(old.cluster_id), ClusterId(state.cluster_id));
            let reason = format!("the archive is of cluster {ours}, and the member of cluster {theirs}");
            return Ok(BatchOutcome::OtherCluster(reason));
        };
        let fork = TimelineFork {
            timeline: parent,
            index: cut.index,
            revision: cut.revision,
            time_ms: cut.stamp_ms,
        };
        let origin = FileOrigin { cluster_id: state.cluster_id, timeline, fork: Some(fork), ..old };
        let last_index = parent_end.min(cut.index);
        // The old end is no lower bound: it may lie in what the failover has discarded.
        let end = ArchiveEnd {
            origin,
            last_index,
            point: ArchivePoint::default(),
            last_entry_crc: None,
            mark: None,
            clock: FileClock::default(),
        };
        (self.durable, self.received) = (Some(end.clone()), Some(end));
        (self.run_start, self.idle_file) = (last_index, None);
        self.snapshot = self
            .snapshot
            .take()
            .filter(|snapshot| snapshot.origin.timeline == parent && snapshot.last_index <= last_index);
        Ok(BatchOutcome::NewTimeline(timeline))
    }

    /// Records that no member has the next entries, and goes on after the `state` of one. Returns the first and the
    /// last missing index.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn record_gap(&mut self, state: &AppliedState, now_ms: u64) -> StorageResult<(u64, u64)> {
        self.flush(now_ms)?;
        let first_index = self.next_index();
        if let Some(origin) = self.durable.as_ref().map(|end| end.origin) {
            self.begin_run(Kind::Gap, origin, first_index, state, now_ms)?;
        }
        Ok((first_index, state.index))
    }

    /// Writes a start or gap file, after which the entries follow `state` and need a snapshot.
    fn begin_run(
        &mut self,
        kind: Kind,
        origin: FileOrigin,
        first_index: u64,
        state: &AppliedState,
        now_ms: u64,
    ) -> StorageResult<()> {
        let point = ArchivePoint { time_ms: state.stamp_ms, revision: state.revision };
        let end = ArchiveEnd {
            origin,
            last_index: state.index,
            point,
            last_entry_crc: None,
            mark: None,
            clock: FileClock::default(),
        };
        let description = self.describe(kind, first_index, &end, now_ms);
        file::write(&self.dir, description, &[])?;
        (self.run_start, self.snapshot, self.idle_file) = (state.index, None, None);
        self.reach(end);
        Ok(())
    }

    /// Writes the entries that wait into a file, or else an idle file if time has passed.
    ///
    /// # Errors
    /// The file cannot be written. The entries are dropped: ask again from the [next index](Self::next_index).
    pub fn flush(&mut self, now_ms: u64) -> StorageResult<()> {
        let (Some(durable), Some(end)) = (self.durable.clone(), self.received.clone()) else { return Ok(()) };
        let body = std::mem::take(&mut self.body);
        if body.is_empty() && end.point.time_ms <= durable.point.time_ms {
            return Ok(());
        }
        let (kind, compressed) =
            if body.is_empty() { (Kind::Idle, Vec::new()) } else { (Kind::Entries, file::compress(&body)) };
        let description = self.describe(kind, durable.last_index + 1, &end, now_ms);
        let written = file::write(&self.dir, description, &compressed);
        let written = written.inspect_err(|_| self.received = Some(durable))?;
        let idle_file = (kind == Kind::Idle).then(|| written.name());
        if let Some(needless) = std::mem::replace(&mut self.idle_file, idle_file) {
            // An idle file that stays does no harm, and expires with the others.
            let _ = fs::remove_file(self.dir.join(needless));
        }
        self.bytes_since_snapshot += body.len() as u64;
        self.reach(end);
        Ok(())
    }

    /// Notes that the files reach `end`.
    fn reach(&mut self, mut end: ArchiveEnd) {
        end.clock = end.clock.continued();
        if self.snapshot.is_some() {
            self.restorable = Some(end.point);
        }
        self.timelines.insert(end.origin.cluster_id, (end.origin.timeline, end.last_index));
        (self.durable, self.received) = (Some(end.clone()), Some(end));
    }

    fn describe(&mut self, kind: Kind, first_index: u64, end: &ArchiveEnd, now_ms: u64) -> FileDescription {
        // After a clock that was ahead was corrected, the names follow it again.
        let was_ahead = self.written_ms > now_ms + CLOCK_STEP_MS;
        self.written_ms = if was_ahead { now_ms } else { now_ms.max(self.written_ms + 1) };
        FileDescription {
            format: file::FORMAT,
            kind,
            origin: end.origin,
            first_index,
            last_index: end.last_index,
            revision: end.point.revision,
            time_ms: end.point.time_ms,
            written_ms: self.written_ms,
            mark: end.mark.clone().filter(|mark| mark.index >= first_index),
            last_entry_crc: end.last_entry_crc,
            snapshot: self.snapshot.as_ref().map(FileDescription::name),
            keep_ms: self.keep_ms,
            clock: end.clock.clone(),
            body_bytes: 0,
            body_crc: 0,
        }
    }

    /// Returns true if the archive needs a snapshot: its first, one after a gap or a failover, or a regular one.
    pub fn wants_snapshot(&self, policy: SnapshotPolicy, now_ms: u64) -> bool {
        let Some(end) = &self.received else { return false };
        let Some(last) = self.snapshot.as_ref().filter(|last| last.origin.timeline == end.origin.timeline)
        else {
            return true;
        };
        let is_due = now_ms >= last.written_ms.saturating_add(policy.every_ms)
            || last.written_ms > now_ms + CLOCK_STEP_MS
            || self.bytes_since_snapshot >= policy.after_bytes.max(last.body_bytes);
        is_due && end.last_index > last.last_index
    }

    /// Says whether a snapshot can be added now, later or never.
    pub fn snapshot_progress(&self, info: &SnapshotInfo) -> SnapshotProgress {
        let is_old = info.index < self.run_start
            || self.snapshot.as_ref().is_some_and(|last| last.last_index >= info.index);
        match &self.received {
            Some(end) if end.origin.cluster_id == info.cluster_id && !is_old => {
                if end.last_index >= info.index { SnapshotProgress::Ready } else { SnapshotProgress::Ahead }
            }
            Some(_) | None => SnapshotProgress::Useless,
        }
    }

    /// Creates the file for a snapshot.
    ///
    /// # Errors
    /// The disk is full, or has failed.
    pub fn begin_snapshot(&self, info: &SnapshotInfo) -> StorageResult<PartialFile> {
        let prefix = file::name_prefix(Timeline::of(Revision(info.revision)).0, info.index);
        PartialFile::create(&self.dir, &format!("{prefix}snapshot"))
    }

    /// Adds a complete snapshot that is [`Ready`](SnapshotProgress::Ready). Returns the name of its file.
    ///
    /// # Errors
    /// See [`flush`](Self::flush).
    pub fn finish_snapshot(
        &mut self,
        file: PartialFile,
        info: &SnapshotInfo,
        now_ms: u64,
    ) -> StorageResult<String> {
        assert_eq!(
            self.snapshot_progress(info),
            SnapshotProgress::Ready,
            "the entries before it are archived"
        );
        self.flush(now_ms)?;
        let end = self.durable.clone().expect("a ready snapshot follows a start file");
        let point = ArchivePoint { time_ms: info.stamp_ms, revision: info.revision };
        let own =
            ArchiveEnd { last_index: info.index, point, last_entry_crc: None, mark: None, ..end.clone() };
        let description = self.describe(Kind::Snapshot, info.index + 1, &own, now_ms);
        let written = file.finish(description)?;
        let name = written.name();
        (self.snapshot, self.bytes_since_snapshot) = (Some(written), 0);
        self.restorable = Some(if info.index == end.last_index { end.point.later(point) } else { end.point });
        Ok(name)
    }
}

/// Finds a sign that the batch is of another cluster with the same id, such as one that was founded anew with the same
/// flags.
fn contradiction(end: &ArchiveEnd, batch: &LogBatch, state: &AppliedState) -> Option<String> {
    let last = end.last_index;
    let previous_crc = batch.previous.clone().map(|entry| file::entry_checksum(&raw_entry(entry)));
    if batch.complete_at_ms != 0 && state.index < last {
        Some(format!("the archive has entry {last}, and the cluster's log ends with entry {}", state.index))
    } else if state.index >= last && state.revision < end.point.revision {
        let (ours, theirs) = (end.point.revision, state.revision);
        Some(format!("the archive has revision {ours}, and the cluster only revision {theirs}"))
    } else if previous_crc.zip(end.last_entry_crc).is_some_and(|(theirs, ours)| theirs != ours) {
        Some(format!("the archive and the cluster have different entries at index {last}"))
    } else {
        None
    }
}

fn raw_entry(record: LogRecord) -> RawEntry {
    RawEntry { term: record.term, kind: record.kind, data: record.data }
}
