//! Rules about the jobs of `oarlock once`.

use super::finding;
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::{ClusterFacts, JobFacts};
use crate::wording::{counted, duration};

pub(super) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let jobs = &facts.records.jobs;
    let read_ms = facts.now_ms.saturating_sub(facts.records.age_ms);
    overdue(jobs, read_ms).into_iter().chain(failing(jobs, facts.now_ms)).collect()
}

fn overdue(jobs: &[JobFacts], read_ms: u64) -> Option<Finding> {
    let due_times = jobs.iter().filter_map(|job| Some((job, job.due_ms?)));
    let late: Vec<_> = due_times.filter(|(_, due_ms)| *due_ms < read_ms).collect();
    let (latest, due_ms) = late.iter().min_by_key(|(_, due_ms)| due_ms)?;

    let lasted_ms = read_ms - due_ms;
    let says = format!("{} should have succeeded {} ago.", name(latest), duration(lasted_ms));
    let overdue = finding(
        Code::JobOverdue,
        "jobs",
        with_others(says, late.len()),
        "The job fails, hangs, or is not started on any host.",
        "Look at `oarlock once --list`, and at the crontabs. For a job that you have retired, delete its key below \
         /oarlock/jobs/.",
    );
    Some(Finding { lasted_ms, ..overdue })
}

fn failing(jobs: &[JobFacts], now_ms: u64) -> Option<Finding> {
    let is_current = |job: &&JobFacts| job.expires_ms.is_none_or(|expires_ms| now_ms < expires_ms);
    let troubled: Vec<_> = jobs.iter().filter(|job| job.problem.is_some()).filter(is_current).collect();
    let first = troubled.first()?;

    let says = format!("{} has a problem: {}.", name(first), first.problem.as_deref()?);
    Some(finding(
        Code::JobFailing,
        "jobs",
        with_others(says, troubled.len()),
        "The job's work is not done, or not completely.",
        "Look at `oarlock once --list`, and at the job's output. The next success ends this finding.",
    ))
}

fn name(job: &JobFacts) -> String {
    job.name.as_ref().map_or_else(|| "A job".to_owned(), |name| format!("The job {name}"))
}

fn with_others(sentence: String, count: usize) -> String {
    match count {
        1 => sentence,
        _ => format!(
            "{sentence} This finding also concerns {}.",
            counted(count as u64 - 1, "other job", "other jobs")
        ),
    }
}
