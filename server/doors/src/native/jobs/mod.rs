//! The `Jobs` service: the records of runs that happen once, in the format of `oarlock once`.
//!
//! Only the holder of a run's lock writes its record, guarded by the lock's token. The record keeps that token, by
//! which both calls recognize a repetition. [`upkeep`] has the writes on which no result depends.

mod upkeep;

use super::composed::{header_at, if_unchanged, no_options, put, serve, to_json};
use super::convert::outcome::Out;
use super::convert::{Form, invalid};
use super::door::{NativeDoor, signed};
use super::errors;
use bytes::Bytes;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::core::request::{Consistency, WriteRequest};
use oarlock_proto::records::jobs::{JobRecord, JobState, KEEP_DEFAULT, RUNS_PREFIX};
use oarlock_proto::v1::begin_job_response::Decision;
use oarlock_proto::v1::end_job_request::Result as RunResult;
use oarlock_proto::v1::{self, jobs_server::Jobs, object_refusal::Reason};
use oarlock_types::command::{Guard, KeyValue, QueryReply, TokenScope};
use oarlock_types::level::Gate;
use oarlock_types::limits::NAME_BYTES_MAX;
use oarlock_types::lock::reply::ClaimState;
use oarlock_types::lock::{LockQuery, LockReply};
use oarlock_types::{Query, Rejection, Revision, SessionId};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

signed!(BeginJobResponse, EndJobResponse);

/// Implements the `Jobs` service.
pub struct JobService {
    door: Arc<NativeDoor>,
}

impl JobService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Jobs for JobService {
    async fn begin(
        &self,
        request: Request<v1::BeginJobRequest>,
    ) -> Result<Response<v1::BeginJobResponse>, Status> {
        serve(&self.door, Gate::ComposedCalls, request, begin).await
    }

    async fn end(&self, request: Request<v1::EndJobRequest>) -> Result<Response<v1::EndJobResponse>, Status> {
        serve(&self.door, Gate::ComposedCalls, request, end).await
    }
}

/// A validated `JobRun`.
struct RequestedRun {
    name: String,
    /// Key of the record, and name of the lock.
    key: Bytes,
    token: u64,
    attempts: Option<u32>,
    keep: Duration,
    expect_every: Option<Duration>,
}

/// The caller's hold of a run's lock.
struct RunLock {
    runner: String,
    session: SessionId,
    /// The leader's time of the grant. Only this time makes records expire, because a member's clock may be ahead.
    granted_ms: u64,
}

async fn begin(door: Arc<NativeDoor>, request: v1::BeginJobRequest) -> Out<v1::BeginJobResponse> {
    let run = door.valid(RequestedRun::of(request.run))?;
    if run.token == 0 {
        let (revision, _, record) = run.read(&door).await?;
        let record = record.filter(|record| !record.is_expired(now_ms()));
        let is_done = record.as_ref().is_some_and(|record| record.state == JobState::Done);
        return Ok(decided(revision, if is_done { Decision::Done } else { Decision::NotDone }, record));
    }

    let lock = run.read_lock(&door).await?;
    let (revision, record) = loop {
        let (revision, stored, previous) = run.read(&door).await?;
        let previous =
            previous.filter(|record| record.token == run.token || !record.is_expired(lock.granted_ms));
        let attempts_made = previous.as_ref().map_or(0, |record| record.attempt);
        match previous {
            Some(done) if done.state == JobState::Done => {
                return Ok(decided(revision, Decision::Done, Some(done)));
            }
            // An earlier copy of this call has counted the attempt.
            Some(own) if own.token == run.token && own.state == JobState::Started => break (revision, own),
            Some(last)
                if last.token == run.token || run.attempts.is_some_and(|limit| last.attempt >= limit) =>
            {
                return Ok(decided(revision, Decision::Exhausted, Some(last)));
            }
            Some(_) | None => {}
        }
        let started = run.record(JobState::Started, attempts_made.saturating_add(1), &lock);
        if let Some(revision) = run.write(&door, stored.as_ref(), &started).await? {
            break (revision, started);
        }
    };

    upkeep::note_status(&door, &run, &record, Some(lock.session)).await;
    Ok(decided(revision, Decision::Run, Some(record)))
}

fn decided(revision: Revision, decision: Decision, last: Option<JobRecord>) -> v1::BeginJobResponse {
    let (attempt, by, at_unix_ms) =
        last.map(|last| (last.attempt, last.by, last.at_unix_ms)).unwrap_or_default();
    v1::BeginJobResponse { header: header_at(revision), decision: decision.into(), attempt, by, at_unix_ms }
}

async fn end(door: Arc<NativeDoor>, request: v1::EndJobRequest) -> Out<v1::EndJobResponse> {
    let state = match (request.result(), u8::try_from(request.exit_code.max(1))) {
        (RunResult::Done, _) => JobState::Done,
        (RunResult::Interrupted, _) => JobState::Interrupted,
        (RunResult::Failed, Ok(exit_code)) => JobState::Failed { exit_code },
        (RunResult::Failed, Err(_)) => return Err(door.malformed("the exit code is above 255")),
        (RunResult::Unspecified, _) => return Err(door.malformed("the result is missing")),
    };
    let run = door.valid(RequestedRun::of(request.run))?;
    if run.token == 0 {
        return Err(door.malformed("the token is 0; use that of the run's lock"));
    }

    let (revision, record, lock) = loop {
        let (revision, stored, record) = run.read(&door).await?;
        let was_deleted = record.is_none();
        let attempt = match record.filter(|record| record.token == run.token) {
            // An earlier copy of this call has recorded the result. The lock may be gone.
            Some(own) if own.state != JobState::Started => break (revision, own, None),
            Some(own) => Some(own.attempt),
            // An operator has deleted the record during the run, or it has expired. The result still counts.
            None => was_deleted.then_some(1),
        };
        let lock = run.read_lock(&door).await?;
        let Some(attempt) = attempt else {
            return Err(door.malformed("no attempt has begun with this token; call Begin first"));
        };
        let ended = run.record(state, attempt, &lock);
        if let Some(revision) = run.write(&door, stored.as_ref(), &ended).await? {
            break (revision, ended, Some(lock));
        }
    };

    upkeep::note_status(&door, &run, &record, lock.as_ref().map(|lock| lock.session)).await;
    if let Some(lock) = lock {
        upkeep::remove_expired(&door, &run, lock.granted_ms).await;
    }
    Ok(v1::EndJobResponse { header: header_at(revision) })
}

impl RequestedRun {
    fn of(run: Option<v1::JobRun>) -> Form<Self> {
        let run = run.unwrap_or_default();
        let limit = NAME_BYTES_MAX - RUNS_PREFIX.len();
        // A name whose slot is missing would run only the first time.
        if !(1..=limit).contains(&run.name.len()) || run.name.ends_with('/') {
            return Err(invalid(format!(
                "the name of a run must have 1 to {limit} bytes and no slash at its end, such as report/2026-12-22"
            )));
        }
        let duration = |ms: u64| (ms > 0).then(|| Duration::from_millis(ms));
        Ok(Self {
            key: format!("{RUNS_PREFIX}{}", run.name).into(),
            name: run.name,
            token: run.token,
            attempts: (run.attempts > 0).then_some(run.attempts),
            keep: duration(run.keep_ms).unwrap_or(KEEP_DEFAULT),
            expect_every: duration(run.expect_every_ms),
        })
    }

    fn guard(&self) -> Guard {
        Guard { scope: TokenScope::Lock(self.key.clone()), token: Revision(self.token) }
    }

    /// Reads the run's key, and the record in it.
    async fn read(&self, door: &NativeDoor) -> Out<(Revision, Option<KeyValue>, Option<JobRecord>)> {
        let (revision, stored) = door.read_key(&self.key, Consistency::Linearizable).await?;
        let record = stored.as_ref().map(|stored| serde_json::from_slice(&stored.value)).transpose();
        let reason = "it is not the record of a run; delete the key to run the job";
        let record =
            record.map_err(|_| errors::rejection(&Rejection::BadValue { key: self.key.clone(), reason }))?;
        Ok((revision, stored, record))
    }

    /// Reads the caller's hold. Fails with `FENCED` if the token is not current.
    async fn read_lock(&self, door: &NativeDoor) -> Out<RunLock> {
        let query = Query::Lock(LockQuery::Describe { name: self.key.clone(), skip: 0, limit: 0 });
        let holders = match door.query(query, Consistency::Linearizable).await {
            Ok((_, QueryReply::Lock(LockReply::Described(lock)))) => lock.holders,
            Ok(_) => return Err(errors::internal("a question for a lock was answered with something else")),
            Err(error) if error.object.as_ref().is_some_and(|lock| lock.reason() == Reason::NobodyHolds) => {
                Vec::new()
            }
            Err(error) => return Err(error),
        };
        let Guard { scope, token } = self.guard();
        let own = holders.into_iter().find_map(|holder| match holder.state {
            ClaimState::Holding { token: held, granted_ms } if held == token => {
                let runner = String::from_utf8_lossy(&holder.metadata).into_owned();
                Some(RunLock { runner, session: holder.claim.session, granted_ms })
            }
            _ => None,
        });
        own.ok_or_else(|| errors::rejection(&Rejection::Fenced { scope, token }))
    }

    fn record(&self, state: JobState, attempt: u32, lock: &RunLock) -> JobRecord {
        let now_ms = now_ms().max(lock.granted_ms);
        JobRecord {
            token: self.token,
            ..JobRecord::new(state, attempt, lock.runner.clone(), now_ms, self.keep)
        }
    }

    /// Writes the record, unless the key has changed since it was read. Returns the revision of the write.
    async fn write(
        &self,
        door: &NativeDoor,
        read: Option<&KeyValue>,
        record: &JobRecord,
    ) -> Out<Option<Revision>> {
        let txn = if_unchanged(&self.key, read, vec![put(self.key.clone(), to_json(record))]);
        let (header, reply) =
            door.write_txn(txn, &WriteRequest { guards: vec![self.guard()], ..no_options() }).await?;
        Ok(reply.succeeded.then_some(Revision(header.revision)))
    }
}
