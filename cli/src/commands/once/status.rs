//! Writes the [`JobStatus`] that doctor and the console show. A failure to write it never changes a run's result.

use super::OnceJob;
use crate::text::shell_word;
use oarlock_client::wire::ErrorCode;
use oarlock_client::{Error, compare, key, op};
use oarlock_proto::records::jobs::{JOBS_PREFIX, JobStatus, UnfinishedRun};
use std::time::Duration;

/// Time for which a problem counts, unless the job is expected to succeed regularly. The job may never run again.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// Time limit for writing a status.
const WRITE_TIME_MAX: Duration = Duration::from_secs(5);

/// News about a job.
#[derive(Clone, Debug)]
pub(super) enum JobEvent {
    /// A run begins. It may hang, or crash without another word.
    Started,
    Succeeded,
    /// A run has not done all its work. Contains a sentence without a full stop.
    Problem(String),
}

/// Notes an event in the job's status. `now_ms` is the cluster's time.
pub(super) async fn note(job: &OnceJob<'_>, event: &JobEvent, now_ms: u64) {
    let expects = job.args.expect_every.is_some();
    let key = format!("{JOBS_PREFIX}{}", job.name.rsplit_once('/').map_or(job.name, |(job, _)| job));
    let reason = match tokio::time::timeout(WRITE_TIME_MAX, write(job, &key, event, now_ms)).await {
        Ok(Ok(())) => return,
        // A user without this permission has not asked for monitoring, and must not get a mail for each run.
        Ok(Err(error)) if error.code() == Some(ErrorCode::PermissionDenied) && !expects => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the cluster does not answer".to_owned(),
    };
    eprintln!("warning: cannot write {}, so doctor does not know of this run: {reason}", shell_word(&key));
}

async fn write(job: &OnceJob<'_>, name: &str, event: &JobEvent, now_ms: u64) -> Result<(), Error> {
    let client = job.session.client();
    let run = UnfinishedRun { name: job.name.to_owned(), session: job.session.id() };
    // Runs of one job may end at the same time, on several hosts.
    loop {
        let stored = client.get(name.to_owned()).await?;
        let before = stored.as_ref().map(|stored| serde_json::from_slice(&stored.value).unwrap_or_default());
        let after = after_event(before.clone(), event, &run, job.args.expect_every, now_ms);
        if after == before {
            return Ok(());
        }

        let change = match after {
            Some(status) => {
                op::put(name.to_owned(), serde_json::to_vec(&status).expect("it has only text and numbers"))
            }
            None => op::delete(key(name.to_owned())),
        };
        let unchanged =
            compare::mod_revision(name.to_owned()).eq(stored.map_or(0, |stored| stored.mod_revision));
        if client.txn().when(unchanged).then(change).await?.succeeded {
            return Ok(());
        }
    }
}

/// Returns the status after an event; `None` if there is nothing to say about the job.
fn after_event(
    before: Option<JobStatus>,
    event: &JobEvent,
    run: &UnfinishedRun,
    expect_every: Option<Duration>,
    now_ms: u64,
) -> Option<JobStatus> {
    let later = |time: Duration| now_ms.saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    let before = before.unwrap_or_default();

    // A run that is skipped reports a problem while another one still runs. A success ends every problem, also a crash.
    let unfinished = match event {
        JobEvent::Started => Some(run.clone()),
        JobEvent::Succeeded => None,
        JobEvent::Problem(_) => before.unfinished.clone().filter(|unfinished| unfinished != run),
    };

    // Only a success moves the time at which the job is due. One without `--expect-every` ends the expectation.
    let still_due = before.due_unix_ms.or(expect_every.map(later));
    let (problem, due_unix_ms, at_unix_ms) = match event {
        JobEvent::Started if before.has_problem(now_ms) => (before.problem, still_due, before.at_unix_ms),
        JobEvent::Started => (String::new(), still_due, now_ms),
        JobEvent::Succeeded => (String::new(), Some(later(expect_every?)), now_ms),
        JobEvent::Problem(problem) => (problem.clone(), still_due, now_ms),
    };
    let expires_unix_ms = due_unix_ms.is_none().then(|| later(PROBLEM_LIFETIME));
    Some(JobStatus { problem, at_unix_ms, due_unix_ms, expires_unix_ms, unfinished })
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
            status = after_event(status, event, &run(), every, now_ms);
            let status = status.as_ref().expect("the job is expected");
            assert_eq!(
                (&*status.problem, status.due_unix_ms, status.expires_unix_ms),
                (problem, Some(due), None)
            );
        }
        assert_eq!(after_event(status, &JobEvent::Succeeded, &run(), None, 300), None);
    }

    #[test]
    fn the_problem_of_a_job_that_is_not_expected_ends_after_a_week() {
        let status =
            after_event(None, &JobEvent::Problem("no".into()), &run(), None, 0).expect("it has a problem");
        assert!(status.has_problem(604_799_999) && !status.has_problem(604_800_000));
    }
}
