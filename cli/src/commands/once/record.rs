//! The stored record of a job of `oarlock once`, as the command line shows it.

use crate::child;
use crate::error::CommandError;
use crate::output::escaped_line;
use crate::text::shell_word;
use oarlock_client::Client;
use oarlock_client::once::records;
pub(super) use oarlock_proto::records::jobs::{JobRecord, JobState, RUNS_PREFIX as PREFIX};
use std::time::{Duration, SystemTime};

/// The end of the year 9999. Later times cannot be printed.
const PRINTABLE_MS_MAX: u64 = 253_402_300_799_000;

/// Texts about a record, for people.
pub(super) trait JobRecordText {
    /// Returns the time at which this record was written.
    fn time(&self) -> String;

    /// Says who wrote this record, and when.
    fn author(&self) -> String;

    /// Says how an attempt ended that did not succeed, to the next holder of the lock.
    fn describe_failure(&self) -> String;
}

impl JobRecordText for JobRecord {
    fn time(&self) -> String {
        let at = SystemTime::UNIX_EPOCH + Duration::from_millis(self.at_unix_ms.min(PRINTABLE_MS_MAX));
        humantime::format_rfc3339_seconds(at).to_string()
    }

    fn author(&self) -> String {
        format!("by {} at {}", escaped_line(self.by.as_bytes()), self.time())
    }

    fn describe_failure(&self) -> String {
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
    records::read(client, key, now_ms).await?.map_err(|error| {
        CommandError::ConditionFailed(format!(
            "the key {key} is not a record of `oarlock once` ({error}). To run the job, type: oarlock delete {}",
            shell_word(key)
        ))
    })
}

/// Deletes expired records and statuses. A failure is only printed, because the job's result does not depend on it.
pub(super) async fn remove_expired(client: &Client, run: &str, now_ms: u64) {
    if let Err(error) = records::remove_expired(client, run, now_ms).await {
        eprintln!("cannot remove expired records: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_stored_as_readable_json() {
        let state = JobState::Failed { exit_code: 3 };
        let record = JobRecord::new(state, 2, "a".into(), 1000, Duration::from_secs(1));
        let stored = r#"{"state":"failed","exit_code":3,"attempt":2,"by":"a","at_unix_ms":1000,"expires_unix_ms":2000}"#;
        assert_eq!(serde_json::to_string(&record).expect("text and numbers"), stored);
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
