//! The thread that syncs the log, so that the core need not wait for the disk.

use super::{MemberStartError, spawn_thread};
use crate::core::consensus::SyncJob;
use crate::core::io::CoreInput;
use crate::shell::handle::Handle;
use crossbeam::channel::{Receiver, Sender, TryRecvError, bounded};
use oarlock_base::fatal;
use std::thread::{self, JoinHandle, Thread};

/// Sender of jobs for the sync thread, which ends when this value is dropped.
pub(super) struct SyncThread {
    to_thread: Option<Sender<SyncJob>>,
    thread: Thread,
}

impl SyncThread {
    /// Starts a sync of the log. The core has at most one sync in progress, so the channel always has room.
    pub(super) fn submit(&self, job: SyncJob) {
        // The receiver is gone only if the member has ended.
        drop(self.to_thread.as_ref().map(|to_thread| to_thread.send(job)));
        self.thread.unpark();
    }
}

impl Drop for SyncThread {
    fn drop(&mut self) {
        self.to_thread = None;
        self.thread.unpark();
    }
}

/// Starts the thread, which runs until the core has ended.
///
/// # Errors
/// The system cannot start a thread.
pub(super) fn start(handle: Handle) -> Result<(SyncThread, JoinHandle<()>), MemberStartError> {
    let (to_thread, jobs) = bounded(1);
    let running = spawn_thread("oarlock-log", move || run(&jobs, &handle))?;
    let thread = running.thread().clone();
    Ok((SyncThread { to_thread: Some(to_thread), thread }, running))
}

/// Runs the jobs. Between two jobs, the thread parks instead of waiting in the channel. The channel would spin first,
/// and take the processor from the task that acknowledges the sync.
fn run(jobs: &Receiver<SyncJob>, handle: &Handle) {
    loop {
        match jobs.try_recv() {
            Ok(job) => match job.run() {
                Ok(done) => handle.mailbox().put_own(CoreInput::Synced(done)),
                Err(error) => fatal::stop(&error),
            },
            Err(TryRecvError::Empty) => thread::park(),
            Err(TryRecvError::Disconnected) => return,
        }
    }
}
