//! Background jobs that would delay the core: writing the state to disk, and creating and installing snapshots. They
//! run one after the other, so a snapshot is never created during a flush.
//!
//! A flush or an installation that finds the disk full is postponed, and other jobs pass it. The core hears nothing of it
//! until it has succeeded, so the log keeps its entries, and the overlay keeps its limit.

use super::space::Defragmenter;
use crate::core::io::CoreInput;
use crate::core::request::{MemberReply, MemberRequest};
use crate::shell::handle::Handle;
use crate::shell::lifecycle::BackgroundStores;
use crate::storage::disk::BackgroundRunner;
use crate::storage::records::StateMeta;
use crate::storage::snapshot::{SnapshotReader, TransferError};
use crate::storage::state::FlushJob;
use crate::storage::table_damage::{TABLE_DAMAGED, catch_damage};
use crate::storage::{BaseStore, StorageError, StorageResult, io_error};
use bytes::Bytes;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded};
use oarlock_base::fatal;
use oarlock_types::Caller;
use oarlock_types::Revision;
use prometheus_client::metrics::histogram::Histogram;
use slog::{Logger, info, warn};
use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Time limit for a snapshot that an operator has requested, before its data is read.
const BACKUP_TIME: Duration = Duration::from_secs(60);
/// Least pause before a postponed job is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Further pause, as a multiple of the duration of the failed attempt.
const RETRY_PAUSE_FACTOR: u32 = 4;
/// Free disk space that the installation of a snapshot waits for. It cannot stop halfway, and opens a database.
const INSTALL_BYTES: usize = 1 << 20;

/// A job for the background thread.
pub(super) enum BackgroundJob {
    /// Write a frozen overlay to disk. [`CoreInput::Flushed`] follows.
    Flush(FlushJob),
    /// Create a snapshot of the state on disk. [`CoreInput::Checkpointed`] follows.
    Checkpoint,
    /// Replace the state by a received snapshot. [`CoreInput::Installed`] follows.
    Install {
        /// Index of the snapshot.
        index: u64,
        /// Term of the snapshot.
        term: u64,
    },
    /// Delete the old state after an installation, because state and log match again.
    DeleteOldState,
    /// Free disk space, or stop doing so.
    RecoverDiskSpace {
        /// Disk space is low.
        is_short: bool,
    },
    /// Run other work that no write waits for, such as file operations of the log.
    Run(Box<dyn FnOnce() + Send>),
    /// End the thread.
    End,
}

/// Queue of the background thread. The core has at most one job of each kind in progress, and operators request few
/// snapshots, so the queue is never full.
#[derive(Clone)]
pub(super) struct BackgroundQueue {
    to_worker: Sender<BackgroundJob>,
    /// Requests for merges, which run beside this queue.
    pub(super) defragmenter: Defragmenter,
    snapshot_callers: SnapshotCallers,
    waits_for_space: Arc<AtomicBool>,
}

/// Callers that wait for the next snapshot; `None` once the worker has ended.
type SnapshotCallers = Arc<Mutex<Option<Vec<Sender<SnapshotResult>>>>>;

/// Metadata, revision and time of a new snapshot, or the reason why it could not be created.
type SnapshotResult = Result<(StateMeta, Revision, u64), SnapshotFailure>;

/// Reason why a snapshot could not be created.
#[derive(Clone)]
enum SnapshotFailure {
    DiskFull,
    Other(String),
}

impl From<&StorageError> for SnapshotFailure {
    fn from(error: &StorageError) -> Self {
        if error.is_full() { Self::DiskFull } else { Self::Other(error.to_string()) }
    }
}

/// Limit on the waiting jobs. The core requests one flush, checkpoint or installation at a time, and one snapshot per
/// member, so the limit is never reached. If it were, the core would have to wait.
const JOBS_MAX: usize = 1024;

/// Runs the jobs on the background thread.
pub(super) struct BackgroundWorker {
    jobs: Receiver<BackgroundJob>,
    snapshot_callers: SnapshotCallers,
    /// The job that waits for disk space, and the time of its next attempt.
    postponed: Option<(BackgroundJob, Instant)>,
    waits_for_space: Arc<AtomicBool>,
    handle: Handle,
    stores: Arc<BackgroundStores>,
    flush_seconds: Histogram,
    logger: Logger,
}

impl BackgroundQueue {
    /// Creates the queue, and the receiver from which a [`BackgroundWorker`] takes the jobs.
    pub(super) fn new() -> (Self, Receiver<BackgroundJob>) {
        let (to_worker, jobs) = bounded(JOBS_MAX);
        let snapshot_callers = Arc::new(Mutex::new(Some(Vec::new())));
        let defragmenter = Defragmenter::default();
        (Self { to_worker, defragmenter, snapshot_callers, waits_for_space: Arc::default() }, jobs)
    }

    /// Returns true while a job is postponed because the disk is full.
    pub(super) fn waits_for_space(&self) -> bool {
        self.waits_for_space.load(Relaxed)
    }

    /// Returns a function that runs the log's file operations on the background thread.
    pub(super) fn helper(&self) -> BackgroundRunner {
        let background = self.clone();
        Arc::new(move |job| background.submit(BackgroundJob::Run(job)))
    }

    pub(super) fn submit(&self, job: BackgroundJob) {
        // The worker has stopped only if the member has ended, and then the job is not needed.
        let _ = self.to_worker.send(job);
    }
}

impl BackgroundWorker {
    pub(super) fn new(
        background: &BackgroundQueue,
        jobs: Receiver<BackgroundJob>,
        handle: Handle,
        stores: Arc<BackgroundStores>,
        flush_seconds: Histogram,
        logger: Logger,
    ) -> Self {
        let snapshot_callers = background.snapshot_callers.clone();
        let waits_for_space = background.waits_for_space.clone();
        Self {
            jobs,
            snapshot_callers,
            postponed: None,
            waits_for_space,
            handle,
            stores,
            flush_seconds,
            logger,
        }
    }

    /// Runs jobs until it gets [`BackgroundJob::End`].
    pub(super) fn run(mut self) {
        while let Some(job) = self.next_job() {
            match self.perform(job) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return self.stores.base.end_long_work(),
                // RocksDB takes no more writes after a merge has met the damage.
                Err(StorageError::DamagedTable(_)) => self.stores.base.alarm().demand_restart(),
                Err(error) => fatal::stop(&error),
            }
            if self.postponed.is_none() && self.waits_for_space.swap(false, Relaxed) {
                info!(self.logger, "the disk has space again, and the state is written");
            }
        }
    }

    fn next_job(&mut self) -> Option<BackgroundJob> {
        let Some((_, due)) = self.postponed else { return self.jobs.recv().ok() };
        if Instant::now() < due {
            match self.jobs.recv_deadline(due) {
                Err(RecvTimeoutError::Timeout) => {}
                received => return received.ok(),
            }
        }
        self.postponed.take().map(|(job, _)| job)
    }

    /// Keeps a job whose attempt, begun at this time, has found the disk full.
    fn postpone(&mut self, job: BackgroundJob, begun: Instant, error: &StorageError) {
        assert!(self.postponed.is_none(), "the core requests one flush or installation at a time");
        self.postponed = Some((job, Instant::now() + RETRY_PAUSE + begun.elapsed() * RETRY_PAUSE_FACTOR));
        if !self.waits_for_space.swap(true, Relaxed) {
            warn!(self.logger, "the disk is full, and the state is written later"; "error" => %error);
        }
        // A snapshot would wait for this job.
        self.answer_snapshot_callers(&Err(SnapshotFailure::DiskFull));
    }

    fn answer_snapshot_callers(&self, result: &SnapshotResult) {
        for caller in lock(&self.snapshot_callers).iter_mut().flat_map(std::mem::take) {
            // The receiver is gone if the caller has given up.
            let _ = caller.send(result.clone());
        }
    }

    fn perform(&mut self, job: BackgroundJob) -> StorageResult<ControlFlow<()>> {
        let begun = Instant::now();
        match job {
            BackgroundJob::End => {
                // The member cannot exit or restart while their threads wait.
                *lock(&self.snapshot_callers) = None;
                return Ok(ControlFlow::Break(()));
            }
            BackgroundJob::Flush(flush) => match flush.attempt() {
                Ok(done) => {
                    self.flush_seconds.observe(begun.elapsed().as_secs_f64());
                    self.handle.mailbox().put_own(CoreInput::Flushed(done));
                }
                Err(error) if error.is_full() => self.postpone(BackgroundJob::Flush(flush), begun, &error),
                Err(error) => return Err(error),
            },
            BackgroundJob::Checkpoint => {
                let input = self.checkpoint();
                self.handle.mailbox().put_own(input);
            }
            BackgroundJob::Install { index, term } => {
                // A postponed flush belongs to the old state, and must never reach the new one.
                self.postponed = None;
                if let Err(error) = self.probe_install_space()
                    && error.is_full()
                {
                    self.postpone(job, begun, &error);
                    return Ok(ControlFlow::Continue(()));
                }

                info!(self.logger, "installing a snapshot"; "index" => index);
                self.stores.install(index, term)?;
                let base = self.stores.base.clone();
                self.handle.mailbox().put_own(CoreInput::Installed { index, base });
            }
            BackgroundJob::RecoverDiskSpace { is_short } => {
                if let Err(error) = self.stores.base.set_low_space(is_short) {
                    warn!(self.logger, "the state's tables are merged as before"; "error" => %error);
                }
                if is_short {
                    self.stores.snapshots.remove_unread_snapshots()?;
                }
            }
            BackgroundJob::DeleteOldState => self.stores.snapshots.install_done()?,
            BackgroundJob::Run(job) => job(),
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Writes and removes a file of the size that an installation needs. Not every file system reports its free space.
    fn probe_install_space(&self) -> StorageResult<()> {
        let path = self.stores.dir.root().join("space-probe");
        let written = fs::write(&path, vec![0; INSTALL_BYTES]);
        // The next probe removes what remains.
        let _ = fs::remove_file(&path);
        written.map_err(|error| io_error("write", &path, error))
    }

    /// Creates a snapshot. If that fails, for example because the disk is full, only the requests for a snapshot fail.
    fn checkpoint(&self) -> CoreInput {
        let begun = Instant::now();
        let taken = catch_damage(|| self.stores.checkpoint()).and_then(|taken| taken);
        self.answer_snapshot_callers(&taken.as_ref().map(Clone::clone).map_err(SnapshotFailure::from));
        match taken {
            Ok((meta, ..)) => {
                info!(self.logger, "took a snapshot"; "index" => meta.index,
                    "ms" => begun.elapsed().as_millis() as u64);
                CoreInput::Checkpointed {
                    index: meta.index,
                    term: meta.term,
                    conf_state: meta.conf_state.into(),
                }
            }
            Err(error) => {
                warn!(self.logger, "cannot take a snapshot"; "error" => %error);
                CoreInput::Checkpointed { index: 0, term: 0, conf_state: Bytes::new() }
            }
        }
    }
}

/// Creates snapshots for operators and for other members.
pub struct Backup {
    handle: Handle,
    stores: Arc<BackgroundStores>,
    background: BackgroundQueue,
}

impl Backup {
    pub(super) fn new(handle: Handle, stores: Arc<BackgroundStores>, background: BackgroundQueue) -> Self {
        Self { handle, stores, background }
    }

    /// Creates a snapshot that includes everything applied before the call. Blocks. Also returns its revision, and
    /// the time of its last write in milliseconds since 1970.
    ///
    /// # Errors
    /// The disk failed, or the member is stopping. A damaged table gives [`io::ErrorKind::InvalidData`], and a full
    /// disk [`io::ErrorKind::StorageFull`].
    pub fn take(&self) -> io::Result<(SnapshotReader, Revision, u64)> {
        if self.stores.base.alarm().is_confirmed() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, TABLE_DAMAGED));
        }
        if self.background.waits_for_space() {
            return Err(self.disk_full());
        }

        let applied =
            match futures::executor::block_on(self.handle.call_as(&Caller::Server, MemberRequest::Status)) {
                Ok(MemberReply::Status(status)) => status.applied,
                Ok(_) => return Err(io::Error::other("the member does not tell its status")),
                Err(refusal) => return Err(io::Error::other(refusal.to_string())),
            };

        let begun = Instant::now();
        loop {
            let (meta, revision, stamp_ms) = self.take_next()?;
            // A snapshot that another caller requested earlier may be too old.
            if meta.index >= applied {
                match self.stores.snapshots.reader(meta.index) {
                    Ok(reader) => return Ok((reader, revision, stamp_ms)),
                    // The snapshot was removed at once, to free disk space.
                    Err(TransferError::Gone(_)) => {}
                    Err(error) => return Err(io::Error::other(error.to_string())),
                }
            }
            if begun.elapsed() > BACKUP_TIME {
                return Err(io::Error::other("the state was not flushed in time; try again"));
            }
        }
    }

    fn take_next(&self) -> io::Result<(StateMeta, Revision, u64)> {
        let (sender, receiver) = bounded(1);
        match &mut *lock(&self.background.snapshot_callers) {
            Some(callers) => callers.push(sender),
            None => return Err(io::Error::other("the member is stopping")),
        }
        self.handle.mailbox().put_own(CoreInput::Checkpoint);
        let taken = receiver.recv_timeout(BACKUP_TIME);
        let taken = taken
            .map_err(|_| io::Error::other("no snapshot was taken in time, or the member is stopping"))?;
        taken.map_err(|failure| match failure {
            SnapshotFailure::DiskFull => self.disk_full(),
            SnapshotFailure::Other(reason) => io::Error::other(reason),
        })
    }

    /// Returns the error of a backup that has found no disk space.
    pub fn disk_full(&self) -> io::Error {
        let name = &self.handle.local_member().name;
        let message = format!(
            "member {name}'s disk is full, and a backup needs free space; add space, or use another member"
        );
        io::Error::new(io::ErrorKind::StorageFull, message)
    }
}

fn lock<T>(waiting: &Mutex<T>) -> MutexGuard<'_, T> {
    waiting.lock().expect("no code panics while it holds this")
}
