//! The thread that applies heavy entries.

use super::{MemberStartError, spawn_thread};
use crate::core::apply_job::ApplyJob;
use crate::core::io::CoreInput;
use crate::shell::handle::Handle;
use crate::storage::table_damage::{DamageAlarm, catch_damage};
use crossbeam::channel::{Receiver, Sender, bounded};
use std::sync::Arc;
use std::thread::JoinHandle;

/// Starts the thread, which runs until the core has ended. Returns the channel for its jobs; the core has one at a
/// time.
///
/// # Errors
/// The system cannot start a thread.
pub(super) fn start(
    handle: Handle,
    alarm: Arc<DamageAlarm>,
) -> Result<(Sender<Box<ApplyJob>>, JoinHandle<()>), MemberStartError> {
    let (to_thread, jobs) = bounded(1);
    let thread = spawn_thread("oarlock-apply", move || run(&jobs, &handle, &alarm))?;
    Ok((to_thread, thread))
}

fn run(jobs: &Receiver<Box<ApplyJob>>, handle: &Handle, alarm: &DamageAlarm) {
    while let Ok(job) = jobs.recv() {
        match catch_damage(|| job.run()) {
            Ok(done) => handle.mailbox().put_own(CoreInput::Applied(done)),
            // The core applies nothing more without this result.
            Err(_) => alarm.demand_restart(),
        }
    }
}
