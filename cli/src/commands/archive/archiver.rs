//! archive run: starts the archiver's tasks, and holds what they share.

use super::{explain, follow, metrics, progress, shown, snapshots};
use crate::args::{ArchiveRunArgs, CommonArgs};
use crate::error::CommandError;
use crate::stop::StopSignal;
use oarlock_client::Client;
use oarlock_client::milliseconds::now_ms;
use oarlock_node::archive::ArchiveWriter;
use std::fmt::Display;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, watch};

/// State that the tasks of an archiver share.
pub(super) struct Archiver {
    pub(super) args: ArchiveRunArgs,
    writer: Mutex<ArchiveWriter>,
    /// Client of the member that feeds the archive.
    pub(super) source: watch::Sender<Option<Client>>,
    /// Notified when a file could not be written, so that expired files are removed at once.
    pub(super) needs_room: Notify,
    /// Time of the newest moment that can be restored, or else of the start. Metrics read it without the writer, whose
    /// disk may hang.
    pub(super) newest_ms: AtomicU64,
    /// Time of the newest restorable moment, by the leader's clock.
    newest_seen_ms: AtomicU64,
    /// Number of gaps that this process has recorded.
    pub(super) gaps: AtomicU64,
}

impl Archiver {
    /// Runs `work` with the writer, which may block.
    pub(super) fn with_writer<T>(&self, work: impl FnOnce(&mut ArchiveWriter) -> T) -> T {
        tokio::task::block_in_place(|| {
            let mut writer = self.lock();
            let result = work(&mut writer);
            if let Some(newest) = writer.restorable() {
                // A leader whose clock is ahead must not make the archive look fresh after it has stopped.
                if self.newest_seen_ms.swap(newest.time_ms, Relaxed) != newest.time_ms {
                    self.newest_ms.store(newest.time_ms.min(now_ms()), Relaxed);
                }
            }
            result
        })
    }

    fn lock(&self) -> MutexGuard<'_, ArchiveWriter> {
        // A panic of any task ends the process.
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The sentence about a file that cannot be written.
    pub(super) fn write_failure(&self, error: impl Display) -> String {
        self.needs_room.notify_one();
        format!("{error}. {}", self.reach())
    }

    /// The sentence about the end of the archive.
    fn reach(&self) -> String {
        match self.with_writer(|writer| writer.restorable()) {
            Some(newest) => format!("The newest moment that can be restored is {}", shown(newest, None)),
            None => "No moment can be restored yet".to_owned(),
        }
    }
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
    let stop = StopSignal::listen()?;
    let listener = metrics::bind(args.metrics_listen.as_deref()).await?;
    // A wrong address or login must not leave a directory. An existing archive waits for its cluster instead.
    if !args.to.exists() {
        follow::probe(common).await?;
    }
    let (writer, problems) = ArchiveWriter::open(&args.to).map_err(|error| explain(error, None))?;
    problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
    let archiver = Arc::new(Archiver {
        args,
        newest_seen_ms: AtomicU64::new(0),
        newest_ms: AtomicU64::new(
            writer.restorable().map_or(u64::MAX, |newest| newest.time_ms).min(now_ms()),
        ),
        writer: Mutex::new(writer),
        source: watch::Sender::new(None),
        needs_room: Notify::new(),
        gaps: AtomicU64::new(0),
    });
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(snapshots::take_when_due(archiver.clone()));
    tasks.spawn(snapshots::expire_regularly(archiver.clone()));
    tasks.spawn(progress::report_regularly(archiver.clone()));
    if let Some(listener) = listener {
        tasks.spawn(metrics::serve(listener, archiver.clone()));
    }
    let ended = tokio::select! {
        error = follow::run(common, &archiver) => Err(error),
        _ = tasks.join_next() => Err(CommandError::Local("a task of the archiver has ended".to_owned())),
        () = stop.requested() => Ok(()),
    };
    tasks.shutdown().await;
    let flushed = archiver.with_writer(|writer| writer.flush(now_ms()));
    ended?;
    flushed.map_err(|error| CommandError::Local(archiver.write_failure(error)))?;
    progress::report(&archiver, true).await;
    eprintln!("stopped. {}", archiver.reach());
    Ok(())
}
