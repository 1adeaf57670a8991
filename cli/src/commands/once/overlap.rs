//! Keeps the runs of one job from overlapping.
//!
//! The runs `sync/12:00` and `sync/12:01` share the lock `/oarlock/once/sync/`. No run has that name, because it ends
//! with a slash, and a permission for the prefix of the runs covers it. Only the holder of a run's own lock asks for
//! it, so the two locks cannot deadlock.

use super::record::PREFIX;
use super::status::{self, JobEvent};
use super::{ClusterClock, OnceJob};
use crate::args::OverlapPolicy;
use crate::error::CommandError;
use crate::output::escaped_line;
use oarlock_client::lock::Hold;

/// Decision whether a run may start.
pub(super) enum RunAdmission {
    /// The run starts. It has the job's lock, unless runs may overlap.
    Start(Option<Hold>),
    /// The run is left out, for this reason.
    Skip(String),
}

/// Returns the job to which a run belongs: its name up to and including the last slash.
pub(super) fn job_of(name: &str) -> Option<&str> {
    name.rfind('/').map(|slash| &name[..=slash])
}

/// Waits for other runs of the job, or skips this one, as `--overlap` says.
pub(super) async fn admit(job: &OnceJob<'_>, clock: &ClusterClock) -> Result<RunAdmission, CommandError> {
    let policy = job.args.overlap;
    if policy == OverlapPolicy::Allow {
        return Ok(RunAdmission::Start(None));
    }
    let lock_name = format!("{PREFIX}{}", job_of(job.name).expect("the name was checked"));
    // The metadata tells others which run holds the lock.
    let mut options = job.args.acquire.clone();
    options.metadata = Some(job.name.to_owned());

    let lock = job.session.mutex(lock_name.clone());
    let lock = lock.metadata(job.name.to_owned()).lock_delay(options.lock_delay());
    let attempt = async { Ok(lock.try_acquire().await?) };
    let busy = match job.stop.run_unless_stopped("looking for other runs", attempt).await? {
        Ok(hold) => return Ok(RunAdmission::Start(Some(hold))),
        Err(busy) => busy,
    };

    let obstacle = match busy.holders.first() {
        // An earlier attempt of this run has lost the run's lock, and is about to release this one.
        Some(holder) if holder.metadata == job.name.as_bytes() => None,
        Some(holder) => Some(format!("{} is still running", escaped_line(&holder.metadata))),
        None => Some("another run had not finished".to_owned()),
    };
    if let Some(reason) = obstacle {
        let fate = if policy == OverlapPolicy::Skip { "was skipped" } else { "had to wait" };
        let problem = JobEvent::Problem(format!("{} {fate}, because {reason}", job.name));
        status::note(job, &problem, clock.now_ms()).await;
        if policy == OverlapPolicy::Skip {
            return Ok(RunAdmission::Skip(reason));
        }
    }
    job.acquire(&lock_name, &options).await.map(|hold| RunAdmission::Start(Some(hold)))
}
