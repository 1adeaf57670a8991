//! The stored record of a job of `oarlock once`, and the removal of expired records.

use crate::child;
use crate::error::CommandError;
use crate::output::escaped_line;
use crate::text::shell_word;
use futures::TryStreamExt;
use oarlock_client::wire::ErrorCode;
use oarlock_client::{Client, Error, KeyValue, compare, key, op, prefix};
use oarlock_proto::records::jobs::{JOBS_PREFIX, JobStatus};
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// Prefix of the keys of all records.
pub(super) const PREFIX: &str = "/oarlock/once/";
/// Number of records that a run reads on average to find the expired ones.
const SCANNED_PER_RUN: u64 = 1000;
/// Time limit for removing expired records. Later runs remove the rest.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(10);
const CONCURRENT_REMOVALS: usize = 32;
/// The end of the year 9999. Later times cannot be printed.
const PRINTABLE_MS_MAX: u64 = 253_402_300_799_000;

/// State of a job's last attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "state")]
pub(super) enum JobState {
    /// The command runs, or its runner has died or lost the lock.
    Started,
    /// The command ended with exit code 0.
    Done,
    /// The command ended with another exit code.
    Failed { exit_code: u8 },
    /// The runner got a signal, and stopped the command.
    Interrupted,
}

/// Value of a job's key. Times are the cluster's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JobRecord {
    #[serde(flatten)]
    pub state: JobState,
    /// True if processes that the command had left running were stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cut_off: bool,
    /// Number of the last attempt, from 1.
    pub attempt: u32,
    /// The runner of that attempt.
    pub by: String,
    pub at_unix_ms: u64,
    /// `None` if the record is kept for ever.
    pub expires_unix_ms: Option<u64>,
}

impl JobRecord {
    pub fn new(state: JobState, attempt: u32, by: String, now_ms: u64, keep: Duration) -> Self {
        let expires_unix_ms = u64::try_from(keep.as_millis()).ok().and_then(|keep| now_ms.checked_add(keep));
        Self { state, cut_off: false, attempt, by, at_unix_ms: now_ms, expires_unix_ms }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("text and numbers become JSON")
    }

    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_unix_ms.is_some_and(|expires| expires <= now_ms)
    }

    /// Returns the time at which this record was written, as text.
    pub fn time(&self) -> String {
        let at = SystemTime::UNIX_EPOCH + Duration::from_millis(self.at_unix_ms.min(PRINTABLE_MS_MAX));
        humantime::format_rfc3339_seconds(at).to_string()
    }

    /// Says who wrote this record, and when.
    pub fn author(&self) -> String {
        format!("by {} at {}", escaped_line(self.by.as_bytes()), self.time())
    }

    /// Says how an attempt ended that did not succeed, to the next holder of the lock.
    pub fn describe_failure(&self) -> String {
        let end = match self.state {
            JobState::Failed { exit_code: child::TIME_LIMIT_CODE } => {
                format!("failed with exit code {}, as at a time limit", child::TIME_LIMIT_CODE)
            }
            JobState::Failed { exit_code } => match child::signal_of(exit_code) {
                Some(signal) => format!("failed with exit code {exit_code} ({signal})"),
                None => format!("failed with exit code {exit_code}"),
            },
            JobState::Interrupted => "was interrupted".to_owned(),
            JobState::Started | JobState::Done => "crashed or lost its lock".to_owned(),
        };
        format!("attempt {} ({}) {end}", self.attempt, self.author())
    }
}

/// Reads the record of a job; `None` if there is none, or if it has expired.
pub(super) async fn read(client: &Client, key: &str, now_ms: u64) -> Result<Option<JobRecord>, CommandError> {
    let Some(stored) = client.get(key.to_owned()).await? else { return Ok(None) };
    let record: JobRecord = serde_json::from_slice(&stored.value).map_err(|error| {
        CommandError::ConditionFailed(format!(
            "the key {key} is not a record of `oarlock once` ({error}). To run the job, type: oarlock delete {}",
            shell_word(key)
        ))
    })?;
    Ok(Some(record).filter(|record| !record.is_expired(now_ms)))
}

/// Deletes expired records and statuses. A failure is only printed, because the job's result does not depend on it.
pub(super) async fn remove_expired(client: &Client, run: &str, now_ms: u64) {
    let is_old_record =
        |value: &[u8]| serde_json::from_slice(value).is_ok_and(|one: JobRecord| one.is_expired(now_ms));
    let is_old_status = |value: &[u8]| {
        serde_json::from_slice(value)
            .is_ok_and(|one: JobStatus| one.expires_unix_ms.is_some_and(|end| end <= now_ms))
    };
    let removal = async {
        remove_permitted(client, PREFIX, run, &is_old_record).await;
        remove_permitted(client, JOBS_PREFIX, run, &is_old_status).await;
    };
    let _ = tokio::time::timeout(REMOVAL_TIME_MAX, removal).await;
}

/// Scans the widest folder on the way from `root` to this run that the user may use. Nobody else may clean it up.
async fn remove_permitted(client: &Client, root: &str, run: &str, is_expired: &dyn Fn(&[u8]) -> bool) {
    let folders = run.match_indices('/').map(|(slash, _)| &run[..=slash]);
    for folder in std::iter::once("").chain(folders) {
        match scan(client, &format!("{root}{folder}"), is_expired).await {
            Ok(()) => return,
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {}
            Err(error) => return eprintln!("cannot remove expired records below {root}: {error}"),
        }
    }
}

async fn scan(client: &Client, folder: &str, is_expired: &dyn Fn(&[u8]) -> bool) -> Result<(), Error> {
    // With many records, only some runs read them all. So the average cost of a run does not grow.
    let count = client.range(prefix(folder.to_owned())).count().await?;
    if count == 0 || rand::random_range(0..count) >= SCANNED_PER_RUN {
        return Ok(());
    }
    let remove_if_expired = |stored: KeyValue| async move {
        if is_expired(&stored.value) {
            // The job may have started again in the meantime.
            let unchanged = compare::mod_revision(stored.key.clone()).eq(stored.mod_revision);
            client.txn().when(unchanged).then(op::delete(key(stored.key))).await?;
        }
        Ok(())
    };
    client
        .range(prefix(folder.to_owned()))
        .stream()
        .try_for_each_concurrent(CONCURRENT_REMOVALS, remove_if_expired)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_stored_as_readable_json() {
        let state = JobState::Failed { exit_code: 3 };
        let record = JobRecord::new(state, 2, "a".into(), 1000, Duration::from_secs(1));
        let stored = r#"{"state":"failed","exit_code":3,"attempt":2,"by":"a","at_unix_ms":1000,"expires_unix_ms":2000}"#;
        assert_eq!(record.to_json(), stored);
        assert_eq!(serde_json::from_str::<JobRecord>(stored).expect("well-formed"), record);
        assert!(!record.is_expired(1999) && record.is_expired(2000));
    }

    #[test]
    fn times_beyond_all_calendars_do_no_harm() {
        let record = JobRecord::new(JobState::Done, 1, "a\n".into(), u64::MAX, Duration::MAX);
        assert!(!record.is_expired(u64::MAX));
        assert_eq!(record.author(), r"by a\n at 9999-12-31T23:59:59Z");
    }
}
