//! Begins and ends runs below release level 6, with the reads and writes of `oarlock once`.

use super::OnceBuilder;
use super::records::{self, ClusterClock};
use crate::error::{Error, Result};
use crate::lock::Hold;
use crate::milliseconds::now_ms;
use crate::recipes::common::retry_temporary_errors;
use crate::session::Session;
use oarlock_proto::records::jobs::{JobEvent, JobRecord, JobState};
use oarlock_proto::v1::begin_job_response::Decision;

impl OnceBuilder {
    pub(super) async fn is_done_by_keys(&self) -> Result<bool> {
        Ok(self.read(now_ms()).await?.is_some_and(|record| record.state == JobState::Done))
    }

    /// Decides whether this process runs the job, and counts its attempt. Also returns the number of the last attempt.
    pub(super) async fn begin_by_keys(&self, session: &Session, hold: &Hold) -> Result<(Decision, u32)> {
        let clock = self.clock(hold).await?;
        let previous = retry_temporary_errors(|| self.read(clock.now_ms())).await?;
        let attempts = previous.as_ref().map_or(0, |previous| previous.attempt);
        if previous.is_some_and(|previous| previous.state == JobState::Done) {
            return Ok((Decision::Done, attempts));
        }
        if self.attempts.is_some_and(|limit| attempts >= limit) {
            return Ok((Decision::Exhausted, attempts));
        }

        let attempt = attempts.saturating_add(1);
        self.write(session, hold, JobState::Started, attempt, &clock).await?;
        self.note(session, &JobEvent::Started, &clock).await;
        Ok((Decision::Run, attempt))
    }

    pub(super) async fn end_by_keys(
        &self,
        session: &Session,
        hold: &Hold,
        state: JobState,
        attempt: u32,
    ) -> Result<()> {
        let clock = self.clock(hold).await?;
        self.write(session, hold, state, attempt, &clock).await?;

        let event = match state {
            JobState::Done => JobEvent::Succeeded,
            _ => JobEvent::Problem(format!(
                "{}: attempt {attempt} (by {}) has not succeeded",
                self.name, self.by
            )),
        };
        self.note(session, &event, &clock).await;
        // A later run removes the records that this one cannot.
        let _ = records::remove_expired(&self.client, &self.name, clock.now_ms()).await;
        Ok(())
    }

    async fn clock(&self, hold: &Hold) -> Result<ClusterClock> {
        let key = self.key();
        retry_temporary_errors(|| ClusterClock::read(&self.client, &key, hold)).await
    }

    async fn read(&self, now_ms: u64) -> Result<Option<JobRecord>> {
        let key = self.key();
        let record = records::read(&self.client, &key, now_ms).await?;
        record.map_err(|error| Error::Invalid {
            message: format!("the key {key} is not the record of a run: {error}"),
        })
    }

    async fn write(
        &self,
        session: &Session,
        hold: &Hold,
        state: JobState,
        attempt: u32,
        clock: &ClusterClock,
    ) -> Result<()> {
        let key = self.key();
        let record = JobRecord::new(state, attempt, self.by.clone(), clock.now_ms(), self.keep);
        retry_temporary_errors(|| records::write(session, &key, hold, Some(&record))).await
    }

    async fn note(&self, session: &Session, event: &JobEvent, clock: &ClusterClock) {
        if let Err(error) =
            records::note_status(session, &self.name, event, self.expect_every, clock.now_ms()).await
        {
            log::warn!("doctor does not know of the run {}: {error}", self.name);
        }
    }
}
