//! The records of `oarlock once` and of the `Jobs` service: one for each run, and a status for each job that runs, has a
//! problem, or must succeed regularly.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Prefix of the keys of all statuses. The rest is the name of the job's runs up to their last slash, without that.
pub const JOBS_PREFIX: &str = "/oarlock/jobs/";
/// Prefix of the keys and locks of all runs.
pub const RUNS_PREFIX: &str = "/oarlock/once/";
/// Default retention time of a run's record.
pub const KEEP_DEFAULT: Duration = Duration::from_secs(90 * 24 * 3600);
/// Time for which a problem counts, unless the job is expected to succeed regularly. The job may never run again.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// State of a run's last attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "state")]
pub enum JobState {
    /// The work goes on, or its runner has died or lost the lock.
    Started,
    /// The work has succeeded.
    Done,
    /// The work has failed.
    Failed {
        /// Exit code of the command; 1 for a function.
        exit_code: u8,
    },
    /// The runner was asked to stop, and has stopped the work.
    Interrupted,
}

/// Value of a run's key. Times are the cluster's, in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRecord {
    /// State of the last attempt.
    #[serde(flatten)]
    pub state: JobState,
    /// True if processes that the command had left running were stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cut_off: bool,
    /// Number of the last attempt, from 1.
    pub attempt: u32,
    /// The runner of that attempt, which is the metadata of its lock.
    pub by: String,
    /// Time at which the record was written.
    pub at_unix_ms: u64,
    /// `None` if the record is kept for ever.
    pub expires_unix_ms: Option<u64>,
    /// Token of the runner's lock; zero unless the `Jobs` service has written the record.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub token: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl JobRecord {
    /// Creates a record that is written now, and kept for `keep`.
    pub fn new(state: JobState, attempt: u32, by: String, now_ms: u64, keep: Duration) -> Self {
        let expires_unix_ms = u64::try_from(keep.as_millis()).ok().and_then(|keep| now_ms.checked_add(keep));
        Self { state, cut_off: false, attempt, by, at_unix_ms: now_ms, expires_unix_ms, token: 0 }
    }

    /// Returns true if the record no longer counts, so that the run can happen again.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_unix_ms.is_some_and(|expires| expires <= now_ms)
    }
}

/// News about a job.
#[derive(Clone, Debug)]
pub enum JobEvent {
    /// A run begins. It may hang, or crash without another word.
    Started,
    /// A run has succeeded.
    Succeeded,
    /// A run has not done all its work. Contains a sentence without a full stop.
    Problem(String),
}

/// Value of a job's key. Times are the cluster's, in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobStatus {
    /// The latest problem since the last success, as a sentence without a full stop; empty if there was none.
    pub problem: String,
    /// Time of the latest change.
    pub at_unix_ms: u64,
    /// Time by which the job must have succeeded again.
    pub due_unix_ms: Option<u64>,
    /// Time after which the status does not count, and may be deleted; `None` for a job that is due at some time.
    pub expires_unix_ms: Option<u64>,
    /// The latest run, until it has reported its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<UnfinishedRun>,
}

/// A run that has begun. It has crashed if its session no longer exists, which only readers can notice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedRun {
    /// Name of the run.
    pub name: String,
    /// Session of its runner.
    pub session: u64,
}

impl UnfinishedRun {
    /// Returns the job's problem once the session has ended.
    pub fn crash(&self) -> String {
        format!("{} has crashed or lost its lock", self.name)
    }
}

impl JobStatus {
    /// Returns whether the job has a problem that counts at this time.
    pub fn has_problem(&self, now_ms: u64) -> bool {
        !self.problem.is_empty() && self.expires_unix_ms.is_none_or(|expires| now_ms < expires)
    }

    /// Returns whether the job should have succeeded before this time.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.due_unix_ms.is_some_and(|due| due < now_ms)
    }

    /// Returns the status after an event; `None` if there is nothing to say about the job.
    pub fn after_event(
        before: Option<Self>,
        event: &JobEvent,
        run: &UnfinishedRun,
        expect_every: Option<Duration>,
        now_ms: u64,
    ) -> Option<Self> {
        let later =
            |time: Duration| now_ms.saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let before = before.unwrap_or_default();

        // A run that is skipped reports a problem while another one still runs. A success ends every problem, also a crash.
        let unfinished = match event {
            JobEvent::Started => Some(run.clone()),
            JobEvent::Succeeded => None,
            JobEvent::Problem(_) => before.unfinished.clone().filter(|unfinished| unfinished != run),
        };

        // Only a success moves the time at which the job is due. One without `expect_every` ends the expectation.
        let still_due = before.due_unix_ms.or(expect_every.map(later));
        let (problem, due_unix_ms, at_unix_ms) = match event {
            JobEvent::Started if before.has_problem(now_ms) => (before.problem, still_due, before.at_unix_ms),
            JobEvent::Started => (String::new(), still_due, now_ms),
            JobEvent::Succeeded => (String::new(), Some(later(expect_every?)), now_ms),
            JobEvent::Problem(problem) => (problem.clone(), still_due, now_ms),
        };
        let expires_unix_ms = due_unix_ms.is_none().then(|| later(PROBLEM_LIFETIME));
        Some(Self { problem, at_unix_ms, due_unix_ms, expires_unix_ms, unfinished })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run() -> UnfinishedRun {
        UnfinishedRun { name: "job/1".into(), session: 7 }
    }

    #[test]
    fn only_a_success_postpones_the_time_at_which_a_job_is_due() {
        let every = Some(Duration::from_millis(100));
        let failed = JobEvent::Problem("it failed".into());
        let mut status = None;
        for (event, now_ms, problem, due) in [
            (&JobEvent::Started, 10, "", 110),
            (&failed, 20, "it failed", 110),
            (&JobEvent::Started, 200, "it failed", 110),
            (&JobEvent::Succeeded, 210, "", 310),
        ] {
            status = JobStatus::after_event(status, event, &run(), every, now_ms);
            let status = status.as_ref().expect("the job is expected");
            assert_eq!(
                (&*status.problem, status.due_unix_ms, status.expires_unix_ms),
                (problem, Some(due), None)
            );
        }
        assert_eq!(JobStatus::after_event(status, &JobEvent::Succeeded, &run(), None, 300), None);
    }

    #[test]
    fn the_problem_of_a_job_that_is_not_expected_ends_after_a_week() {
        let status = JobStatus::after_event(None, &JobEvent::Problem("no".into()), &run(), None, 0)
            .expect("it has a problem");
        assert!(status.has_problem(604_799_999) && !status.has_problem(604_800_000));
    }
}
