//! archive run: starts the archiver's tasks, and holds what they share.

use super::freshness::ArchiveFreshness;
use super::retention::ArchiveRetention;
use super::upkeep::ArchiveUpkeep;
use super::{explain, follow, metrics, progress, shown, snapshots};
use crate::args::{ArchiveRunArgs, CommonArgs};
use crate::error::CommandError;
use crate::output::human_bytes;
use crate::stop::StopSignal;
use futures::FutureExt;
use oarlock_client::Client;
use oarlock_client::milliseconds::now_ms;
use oarlock_node::recovery::archive::ArchiveWriter;
use oarlock_node::storage::StorageError;
use std::fmt::Display;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::watch;

/// State that the tasks of an archiver share.
pub(super) struct Archiver {
    pub(super) args: ArchiveRunArgs,
    writer: Mutex<ArchiveWriter>,
    /// Client of the member that feeds the archive.
    pub(super) source: watch::Sender<Option<Client>>,
    /// The archive's age. Metrics read it without the writer, whose disk may hang.
    freshness: Mutex<ArchiveFreshness>,
    /// Latest time from a member that continues this archive; 0 until one has.
    pub(super) member_time_ms: AtomicU64,
    /// Size of the last snapshot that a member has announced, or else of the archive's newest one.
    pub(super) snapshot_bytes: AtomicU64,
    /// Number of gaps that this process has recorded.
    pub(super) gaps: AtomicU64,
}

impl Archiver {
    /// Runs `work` with the writer, which may block.
    pub(super) fn with_writer<T>(&self, work: impl FnOnce(&mut ArchiveWriter) -> T) -> T {
        tokio::task::block_in_place(|| {
            let mut writer = lock(&self.writer);
            let result = work(&mut writer);
            lock(&self.freshness).update(writer.restorable());
            result
        })
    }

    /// Time since the newest moment that can be restored.
    pub(super) fn age_ms(&self) -> u64 {
        lock(&self.freshness).age_ms()
    }

    /// The sentences about a file that cannot be written.
    pub(super) fn write_failure(&self, error: &StorageError) -> String {
        let failure = format!("{error}. {}", self.reach());
        if !error.is_full() {
            return failure;
        }
        let snapshot = match self.snapshot_bytes.load(Relaxed) {
            0 => "a snapshot".to_owned(),
            bytes => format!("about {} more", human_bytes(bytes)),
        };
        format!(
            "{failure}. Old files expire only after a newer snapshot, so the disk needs room for the waiting changes \
             and for {snapshot}. Enlarge it, or restart the archiver with a lower --keep and --shorten, or with a \
             directory on another disk"
        )
    }

    /// The sentence about the end of the archive.
    fn reach(&self) -> String {
        match self.with_writer(|writer| writer.restorable()) {
            Some(newest) => format!("The newest moment that can be restored is {}", shown(newest, None)),
            None => "The newest changes cannot be restored from this archive".to_owned(),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic of any task ends the process.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Prints messages, but the same failure only once until something has succeeded.
#[derive(Default)]
pub(super) struct FailureLog(std::collections::BTreeSet<String>);

impl FailureLog {
    /// Prints `message`, unless a failure of `subject` was printed already.
    pub(super) fn note(&mut self, subject: &str, message: impl Display) {
        if self.0.insert(subject.to_owned()) {
            eprintln!("{message}");
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Archives until a signal, or until no member can ever feed this archive.
pub async fn run(common: &CommonArgs, args: ArchiveRunArgs) -> Result<(), CommandError> {
    let (stop, _reloads) = StopSignal::listen_as_daemon()?;
    let listener = crate::metrics::bind(args.metrics_listen.as_deref()).await?;
    // A wrong address or login must not leave a directory. An existing archive waits for its cluster instead.
    if !args.to.exists() {
        follow::probe(common).await?;
    }
    let (mut writer, problems) = ArchiveWriter::open(&args.to).map_err(|error| explain(error, None))?;
    let retention = ArchiveRetention::announce(&args, writer.keep_ms());
    writer.set_keep_ms(retention.keep_ms(Instant::now()));
    problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
    let archiver = Arc::new(Archiver {
        args,
        freshness: Mutex::new(ArchiveFreshness::new(writer.restorable())),
        snapshot_bytes: AtomicU64::new(writer.snapshot_bytes().unwrap_or(0)),
        writer: Mutex::new(writer),
        source: watch::Sender::new(None),
        member_time_ms: AtomicU64::new(0),
        gaps: AtomicU64::new(0),
    });
    let mut upkeep = ArchiveUpkeep::new(archiver.clone(), retention);
    // No age is reported before the files that are there have been verified.
    upkeep.verify()?;
    let upkeep = Arc::new(tokio::sync::Mutex::new(upkeep));
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(snapshots::take_when_due(archiver.clone()).map(task_ended));
    tasks.spawn(progress::report_regularly(archiver.clone()).map(task_ended));
    let mut running_upkeep = upkeep.clone().lock_owned().await;
    tasks.spawn(async move { running_upkeep.run().await });
    if let Some(listener) = listener {
        let archiver = archiver.clone();
        tasks.spawn(crate::metrics::serve(listener, move || metrics::collect(&archiver)).map(task_ended));
    }
    let ended = tokio::select! {
        error = follow::run(common, &archiver) => Err(error),
        Some(ended) = tasks.join_next() => Err(ended.unwrap_or_else(|_| task_ended(()))),
        () = stop.requested() => Ok(()),
    };
    tasks.shutdown().await;
    let flushed = archiver.with_writer(|writer| writer.flush(now_ms()));
    ended?;
    upkeep.lock().await.verify()?;
    flushed.map_err(|error| CommandError::Local(archiver.write_failure(&error)))?;
    progress::sign_off(&archiver).await;
    eprintln!("stopped. {}", archiver.reach());
    Ok(())
}

fn task_ended((): ()) -> CommandError {
    CommandError::Local("a task of the archiver has ended".to_owned())
}
