//! A job's status for doctor, and the removal of expired records. Failures are ignored, because the caller may lack the
//! permissions, and no run's result depends on these writes.

use super::RequestedRun;
use crate::native::composed::{delete, if_unchanged, no_options, put, to_json, unconditional};
use crate::native::convert::outcome::Out;
use crate::native::door::NativeDoor;
use bytes::Bytes;
use oarlock_node::core::request::Consistency;
use oarlock_proto::records::jobs::{
    JOBS_PREFIX, JobEvent, JobRecord, JobState, JobStatus, RUNS_PREFIX, UnfinishedRun,
};
use oarlock_types::SessionId;
use oarlock_types::command::{KeyRange, KeyValue, KvOp, RangeQuery};
use std::time::{Duration, SystemTime};

/// Time for which each of the two tasks may delay a response.
const UPKEEP_TIME_MAX: Duration = Duration::from_secs(1);
/// Limits of a page of records.
const PAGE_RECORDS: u64 = 128;
const PAGE_BYTES: u64 = 128 * 1024;
/// The end of the year 9999. Later times cannot be printed.
const PRINTABLE_MS_MAX: u64 = 253_402_300_799_000;

/// Returns the news that the result of an attempt is for its job.
fn event_of(run: &RequestedRun, record: &JobRecord) -> JobEvent {
    let end = match record.state {
        JobState::Started => return JobEvent::Started,
        JobState::Done => return JobEvent::Succeeded,
        JobState::Failed { exit_code } => format!("failed with exit code {exit_code}"),
        JobState::Interrupted => "was interrupted".to_owned(),
    };
    let at = SystemTime::UNIX_EPOCH + Duration::from_millis(record.at_unix_ms.min(PRINTABLE_MS_MAX));
    let at = humantime::format_rfc3339_seconds(at);
    JobEvent::Problem(format!(
        "{}: attempt {} (by {} at {at}) {end}",
        run.name,
        record.attempt,
        record.by.escape_debug()
    ))
}

/// Notes a run's new record in the status of its job. A repeated call may no longer know the runner's session.
pub(super) async fn note_status(
    door: &NativeDoor,
    run: &RequestedRun,
    record: &JobRecord,
    session: Option<SessionId>,
) {
    let event = event_of(run, record);
    let this_run = UnfinishedRun { name: run.name.clone(), session: session.map_or(0, SessionId::get) };
    let job = run.name.rsplit_once('/').map_or(run.name.as_str(), |(job, _)| job);
    let key = Bytes::from(format!("{JOBS_PREFIX}{job}"));
    let write = async {
        // Runs of one job may end at the same time.
        loop {
            let (_, stored) = door.read_key(&key, Consistency::Serializable).await?;
            let before =
                stored.as_ref().map(|stored| serde_json::from_slice(&stored.value).unwrap_or_default());
            let after = JobStatus::after_event(
                before.clone(),
                &event,
                &this_run,
                run.expect_every,
                record.at_unix_ms,
            );
            if after == before {
                return Out::Ok(());
            }
            let change =
                after.map_or_else(|| delete(key.clone()), |status| put(key.clone(), to_json(&status)));
            let (_, reply) =
                door.write_txn(if_unchanged(&key, stored.as_ref(), vec![change]), &no_options()).await?;
            if reply.succeeded {
                return Ok(());
            }
        }
    };
    let _ = tokio::time::timeout(UPKEEP_TIME_MAX, write).await;
}

/// Deletes expired records of the run's job. One call in `n` reads the `n`th page, so the average cost hardly grows
/// with the records. A page that has expired records is free.
pub(super) async fn remove_expired(door: &NativeDoor, run: &RequestedRun, now_ms: u64) {
    let folder = run.name.rfind('/').map_or("", |slash| &run.name[..=slash]);
    let range = KeyRange::prefix(format!("{RUNS_PREFIX}{folder}").as_bytes());
    let mut query = RangeQuery { limit: PAGE_RECORDS, byte_budget: PAGE_BYTES, ..RangeQuery::of(range) };
    let mut pages_left = u32::MAX / rand::random_range(1..=u32::MAX);
    let is_expired = |stored: &&KeyValue| {
        serde_json::from_slice(&stored.value).is_ok_and(|record: JobRecord| record.is_expired(now_ms))
    };
    // The job may start again in the meantime.
    let removal = |stored: &KeyValue| {
        KvOp::Txn(if_unchanged(&stored.key, Some(stored), vec![delete(stored.key.clone())]))
    };

    let scan = async {
        while pages_left > 0 {
            let (_, page) = door.read_page(query.clone(), Consistency::Serializable).await?;
            let removals: Vec<KvOp> = page.records.iter().filter(is_expired).map(removal).collect();
            if removals.is_empty() {
                pages_left -= 1;
            } else {
                door.write_txn(unconditional(removals), &no_options()).await?;
            }
            let last = if page.more { page.records.last() } else { None };
            let Some(rest) = last.and_then(|last| query.range.after(last.key.clone(), false)) else { break };
            query.range = rest;
        }
        Out::Ok(())
    };
    let _ = tokio::time::timeout(UPKEEP_TIME_MAX, scan).await;
}
