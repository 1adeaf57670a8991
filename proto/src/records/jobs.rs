//! The status of a job of `oarlock once`. It exists only while the job runs, has a problem, or must succeed regularly.

use serde::{Deserialize, Serialize};

/// Prefix of the keys of all statuses. The rest is the name of the job's runs up to their last slash, without that.
pub const JOBS_PREFIX: &str = "/oarlock/jobs/";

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
}
