//! Replay of an archive's entries on one of its snapshots.
//!
//! Three threads share the work: one reads and decodes the files, the caller's applies the entries, and one writes the
//! state to disk. Wherever the archive has a member's digest, the replayed state is compared with it.

use super::chain::{ChainLink, ChainRun};
use super::{ArchiveError, ArchivePoint, FileProblem, StopCheck, file};
use crate::core::consensus::RawEntry;
use crate::recovery::restore::{self, RestoreError, TemporaryDir};
use crate::storage::records::StateMeta;
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::state::{FlushDone, StateOptions, StateStore};
use crate::storage::stream::StreamError;
use crate::storage::{StorageResult, snapshot};
use bytes::Bytes;
use oarlock_state::{AppliedEntry, Machine};
use oarlock_types::command::QueryReply;
use oarlock_types::time::TimeSpan;
use oarlock_types::{EntryBody, Event, LogEntry, Query, Rejection};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// Callback for each event of a replay, with the time of its entry in milliseconds since 1970.
pub(super) type EventVisitor<'a> = &'a mut dyn FnMut(&Event, u64);

/// The point at which a replay stops, unless its entries end before.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReplayEnd {
    /// After the last write of this span with at most this time.
    Time(u64, TimeSpan),
    /// After the write that made this revision.
    Revision(u64),
    /// After the entry with this index.
    Index(u64),
}

/// An entry on its way from the reading thread.
enum ReadEntry {
    Decoded(LogEntry),
    ConfChange(u64, RawEntry),
}

/// The state of a cluster at a moment of its archive.
pub struct ArchivedState {
    machine: Machine,
    store: StateStore,
    flush: Option<JoinHandle<StorageResult<FlushDone>>>,
    /// Entries without a time that wait for the next write. A replay to a time applies them only with that write, so
    /// that its result stays the same when the archive grows.
    deferred: Vec<ReadEntry>,
    /// The moment after a write that went beyond the wanted revision. That write was not applied.
    pub(super) beyond: Option<ArchivePoint>,
    /// Directory of the store, if the state owns it. The field is dropped after the store.
    pub(super) work_dir: Option<TemporaryDir>,
}

impl ArchivedState {
    /// Imports a snapshot of the archive in `dir` into the new directory `into`, and verifies its digest.
    pub(super) fn load(
        dir: &Path,
        snapshot: &ChainLink,
        into: &Path,
        is_stopped: StopCheck<'_>,
    ) -> Result<Self, ArchiveError> {
        let name = snapshot.file.name();
        let damaged =
            |how: &dyn std::fmt::Display| ArchiveError::File(FileProblem::damaged(name.clone(), how));
        let input = File::open(dir.join(&name)).map_err(|error| damaged(&error))?;
        let meta = match snapshot::import(&mut StoppableFile(BufReader::new(input), is_stopped), into) {
            Ok(manifest) => manifest.meta,
            Err(_) if is_stopped() => return Err(ArchiveError::Interrupted),
            Err(StreamError::Storage(error)) => return Err(error.into()),
            Err(error) => return Err(damaged(&error)),
        };
        if (meta.cluster_id, meta.index) != (snapshot.file.origin.cluster_id, snapshot.last_index) {
            return Err(damaged(&"it has another state than its description says"));
        }
        Self::open(into, &meta).map_err(|error| match error {
            RestoreError::Contradiction(what) => damaged(&what),
            other => other.into(),
        })
    }

    /// Imports a backup of `oarlock snapshot save` into the directory for temporary files, and verifies its digest.
    ///
    /// # Errors
    /// The backup is damaged, or the local disk failed.
    pub fn from_backup(input: &mut dyn Read) -> Result<Self, RestoreError> {
        let work_dir = TemporaryDir::temporary()?;
        let into = work_dir.path().join("import");
        let manifest = snapshot::import(input, &into)?;
        let mut state = Self::open(&into, &manifest.meta)?;
        state.work_dir = Some(work_dir);
        Ok(state)
    }

    fn open(imported: &Path, meta: &StateMeta) -> Result<Self, RestoreError> {
        let base = Arc::new(RocksBase::open(&imported.join("state"), &RocksOptions::default())?);
        let machine = restore::load_verified(base.clone(), meta)?;
        let store = StateStore::open(base, StateOptions::default())?;
        Ok(Self { machine, store, flush: None, deferred: Vec::new(), beyond: None, work_dir: None })
    }

    /// Id of the cluster that had this state.
    pub fn cluster_id(&self) -> u64 {
        self.machine.cluster_id()
    }

    /// Revision of the state.
    pub fn revision(&self) -> u64 {
        self.machine.revision().get()
    }

    /// Time of the last write, in milliseconds since 1970.
    pub fn stamp_ms(&self) -> u64 {
        self.machine.wall_ms()
    }

    /// Answers a query, without checking permissions.
    ///
    /// # Errors
    /// The state rejects the query.
    pub fn read(&self, query: &Query) -> Result<QueryReply, Rejection> {
        self.machine.read(&self.store, query)
    }

    pub(super) fn point(&self) -> ArchivePoint {
        ArchivePoint { time_ms: self.stamp_ms(), revision: self.revision() }
    }

    pub(super) fn digest(&self) -> u128 {
        self.machine.digest_without_secrets()
    }

    /// Applies the entries of `run` that follow the state, up to `end`.
    pub(super) fn replay(
        &mut self,
        dir: &Path,
        run: &ChainRun,
        end: ReplayEnd,
        is_stopped: StopCheck<'_>,
        visit: EventVisitor<'_>,
    ) -> Result<(), ArchiveError> {
        if self.has_reached(end) {
            return Ok(());
        }
        let mut next = self.machine.applied().get() + 1;
        let (sender, receiver) = crossbeam::channel::bounded(1);
        thread::scope(|scope| {
            scope.spawn(move || {
                for link in &run.entries {
                    if link.last_index >= next {
                        // The receiver is gone when the replay has ended.
                        let Ok(()) = sender.send((link, read(dir, link, next))) else { return };
                        next = link.last_index + 1;
                    }
                }
            });
            for (link, entries) in receiver {
                for entry in entries? {
                    if is_stopped() {
                        return Err(ArchiveError::Interrupted);
                    }
                    if self.step(link, entry, end, visit)?.is_break() {
                        return Ok(());
                    }
                }
            }
            Ok(())
        })
    }

    fn has_reached(&self, end: ReplayEnd) -> bool {
        match end {
            ReplayEnd::Time(..) => false,
            ReplayEnd::Revision(revision) => self.revision() >= revision || self.beyond.is_some(),
            ReplayEnd::Index(index) => self.machine.applied().get() >= index,
        }
    }

    fn step(
        &mut self,
        link: &ChainLink,
        entry: ReadEntry,
        end: ReplayEnd,
        visit: EventVisitor<'_>,
    ) -> Result<ControlFlow<()>, ArchiveError> {
        if let ReplayEnd::Time(time_ms, span) = end {
            let ReadEntry::Decoded(LogEntry { index, body: EntryBody::Proposals { stamp, .. }, .. }) = &entry
            else {
                self.deferred.push(entry);
                return Ok(ControlFlow::Continue(()));
            };
            if !span.is_reached(index.get(), stamp.date_ms(), time_ms) {
                return Ok(ControlFlow::Break(()));
            }
            for earlier in std::mem::take(&mut self.deferred) {
                self.apply(link, earlier, end, visit)?;
            }
        }
        self.apply(link, entry, end, visit)?;
        Ok(if self.has_reached(end) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn apply(
        &mut self,
        link: &ChainLink,
        entry: ReadEntry,
        end: ReplayEnd,
        visit: EventVisitor<'_>,
    ) -> Result<(), ArchiveError> {
        let entry = match entry {
            ReadEntry::Decoded(entry) => entry,
            ReadEntry::ConfChange(index, raw) => raw
                .decode(index, self.machine.conf_state())
                .map_err(|error| FileProblem::damaged(link.file.name(), error))?,
        };
        let mut applied = self.machine.apply(&self.store, &entry);
        if let Some(mark) = link.file.mark.as_ref().filter(|mark| mark.index == entry.index.get())
            && mark.digest != format!("{:032x}", self.digest())
        {
            let how = format!("after entry {}, the replayed state differs from the member's", mark.index);
            return Err(FileProblem::damaged(link.file.name(), how).into());
        }
        if let ReplayEnd::Revision(revision) = end
            && applied.revision.get() > revision
        {
            applied = self.apply_until(entry, &applied, revision)?;
            if applied.revision.get() > revision {
                self.beyond = Some(self.point());
                self.machine = Machine::load(&self.store).map_err(RestoreError::from)?;
                return Ok(());
            }
        }
        applied.events.iter().for_each(|event| visit(event, self.machine.wall_ms()));
        self.store.write_with_events(applied.events, applied.mutations, applied.index.get());
        Ok(self.flush_in_background()?)
    }

    /// Applies an entry again, but only its proposals up to the first that reaches `revision`. `whole` is the result of
    /// the whole entry, which was not written.
    fn apply_until(
        &mut self,
        mut entry: LogEntry,
        whole: &AppliedEntry,
        revision: u64,
    ) -> Result<AppliedEntry, RestoreError> {
        let reaches = |(_, outcome): &(_, oarlock_types::CommandResult)| {
            outcome.as_ref().is_ok_and(|reply| reply.revision.get() >= revision)
        };
        if let EntryBody::Proposals { proposals, .. } = &mut entry.body
            && let Some(last) = whole.outcomes.iter().position(reaches)
        {
            proposals.truncate(last + 1);
        }
        self.machine = Machine::load(&self.store)?;
        Ok(self.machine.apply(&self.store, &entry))
    }

    fn flush_in_background(&mut self) -> StorageResult<()> {
        if self.store.is_overfull() || self.flush.as_ref().is_some_and(JoinHandle::is_finished) {
            self.wait_for_flush()?;
        }
        if let Some(job) = self.store.maybe_freeze() {
            self.flush = Some(thread::spawn(move || job.run()));
        }
        Ok(())
    }

    fn wait_for_flush(&mut self) -> StorageResult<()> {
        if let Some(flush) = self.flush.take() {
            let done = flush.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            let written = self.store.flushed(done);
            thread::spawn(move || drop(written));
        }
        Ok(())
    }

    /// Writes the whole state to disk, and closes it.
    pub(super) fn close(mut self) -> StorageResult<StateMeta> {
        self.wait_for_flush()?;
        if let Some(job) = self.store.freeze_now() {
            drop(self.store.flushed(job.run()?));
        }
        Ok(StateMeta {
            index: self.machine.applied().get(),
            term: self.machine.applied_term().get(),
            conf_state: self.machine.conf_state().to_vec(),
            cluster_id: self.machine.cluster_id(),
        })
    }
}

impl Drop for ArchivedState {
    fn drop(&mut self) {
        // The directory must not be removed while a flush creates files in it. Nobody needs the flush's result.
        let _ = self.flush.take().map(JoinHandle::join);
    }
}

/// Reads and decodes the entries of a link, from the index `first` on.
fn read(dir: &Path, link: &ChainLink, first: u64) -> Result<Vec<ReadEntry>, FileProblem> {
    let name = link.file.name();
    let entries = file::read_entries(&dir.join(&name), &link.file);
    let entries = entries.map_err(|error| FileProblem::damaged(name.clone(), error))?;
    let wanted = (link.file.first_index..=link.last_index).zip(entries).filter(|(index, _)| *index >= first);
    let decode = |(index, raw): (u64, RawEntry)| {
        if !raw.is_normal() {
            return Ok(ReadEntry::ConfChange(index, raw));
        }
        let entry = raw.decode(index, &Bytes::new());
        entry.map(ReadEntry::Decoded).map_err(|error| FileProblem::damaged(name.clone(), error))
    };
    wanted.map(decode).collect()
}

/// A file whose reads fail once the caller has asked to stop.
struct StoppableFile<'a>(BufReader<File>, StopCheck<'a>);

impl Read for StoppableFile<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1() { Err(io::Error::other("interrupted")) } else { self.0.read(buffer) }
    }
}
