//! Scheduled jobs that run on one of the replicas that start them.
//!
//! A run has the name `JOB/SLOT`, which all replicas must compute alike. So the slot is the scheduled time, and not the
//! moment of the call. `oarlock once JOB/SLOT` shares the run, lists it, and lets doctor report its failure.
//!
//! ```no_run
//! # async fn example(client: oarlock_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let writer = client.clone();
//! let ran = client.once("report", "2027-01-04").run(async |run| writer.put("/report", "sent").guard(run.guard()).await);
//! if ran.await?.is_none() {
//!     println!("another replica has sent the report");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Failure model
//! The work and the record of its success are two steps. If a process dies between them, the next one repeats the
//! work, unless [`attempts`](OnceBuilder::attempts) forbids it.

mod fallback;
// Shared with the command line. It is not part of the API.
#[doc(hidden)]
pub mod records;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::lock::{Hold, Lost};
use crate::milliseconds::whole_ms;
use crate::recipes::common::{retry_temporary_errors, while_alive};
use crate::release_level::RecipeProtocol;
use crate::rpc;
use crate::session::{Session, SessionBuilder};
use crate::shutdown::{WorkPermit, as_running_work};
use crate::types::Token;
use oarlock_proto::records::jobs::{JobState, KEEP_DEFAULT, RUNS_PREFIX};
use oarlock_proto::v1::{self, begin_job_response::Decision, end_job_request};
use std::sync::Arc;
use std::time::Duration;

/// Time limit for closing the session of a run. The session goes on trying after it.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

impl Client {
    /// Returns the run of a job for one slot, such as a date: `client.once("report", "2027-01-04").run(report).await?`.
    pub fn once(&self, job: &str, slot: &str) -> OnceBuilder {
        let host = std::env::var("HOSTNAME").map_or_else(|_| String::new(), |host| format!(" on {host}"));
        OnceBuilder {
            client: self.clone(),
            session: self.session(),
            name: format!("{job}/{slot}"),
            by: format!("process {}{host}", std::process::id()),
            attempts: None,
            keep: KEEP_DEFAULT,
            expect_every: None,
        }
    }
}

/// Builder of a run. Created by [`Client::once`].
#[must_use = "nothing happens until `run` is awaited"]
pub struct OnceBuilder {
    client: Client,
    session: SessionBuilder,
    name: String,
    by: String,
    attempts: Option<u32>,
    keep: Duration,
    expect_every: Option<Duration>,
}

/// Reason why a run has not succeeded, or why its success is not recorded.
#[derive(Debug, thiserror::Error)]
pub enum OnceError<E> {
    /// The work has returned this error. The next call makes another attempt, if one is left.
    #[error("{0}")]
    Failed(E),
    /// No attempt has succeeded, and none is left.
    #[error("the run has not succeeded in {attempts} attempts, and none is left")]
    Exhausted {
        /// Number of attempts that were made.
        attempts: u32,
    },
    /// The cluster has rejected a request, the run's lock is lost, or the client [shuts down](Error::is_shutdown).
    #[error(transparent)]
    Client(#[from] Error),
}

/// Attempt of a run in this process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct OnceRun {
    hold: Arc<Hold>,
    attempt: u32,
}

impl OnceRun {
    /// Returns the number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns the fencing token as a guard for a write; see [`Hold::guard`].
    pub fn guard(&self) -> Token {
        self.hold.guard()
    }

    /// Returns the fencing token, for a resource outside of the cluster.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the run's lock may be lost.
    pub fn token(&self) -> Result<Token> {
        self.hold.token()
    }

    /// Completes when the client shuts down. Finish the work, or return an error to leave it to another replica.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.hold.stopping()
    }

    /// Completes when the run's lock may be lost. The work itself is dropped then; this is for work that it has spawned.
    pub async fn lost(&self) -> Lost {
        self.hold.lost().await
    }
}

/// Run whose lock this process holds.
struct LockedRun {
    session: Session,
    run: OnceRun,
    /// Token with which the run began. A failover gives the lock another one.
    token: u64,
    protocol: RecipeProtocol,
    decision: Decision,
    /// The lock's permit, so that a copy of the run that the program keeps does not delay a shutdown.
    _permit: Option<WorkPermit>,
}

impl OnceBuilder {
    /// Limits the attempts of all replicas together; at least 1, with which the work is never repeated. Default: no limit.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = Some(attempts.max(1));
        self
    }

    /// Sets how long the cluster remembers the run. After that, it can happen again. Default: 90 days.
    pub fn keep(mut self, keep: Duration) -> Self {
        self.keep = keep;
        self
    }

    /// Lets doctor and the alerts report the job if no run succeeds for this long. Default: never.
    pub fn expect_every(mut self, interval: Duration) -> Self {
        self.expect_every = Some(interval);
        self
    }

    /// Sets the name of this process in the list of runs. Default: its id, and the variable `HOSTNAME`.
    pub fn by(mut self, name: impl Into<String>) -> Self {
        self.by = name.into();
        self
    }

    /// Sets the timeout of the session, which is the time until another replica takes over after a crash. Default: 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.session = self.session.timeout(timeout);
        self
    }

    /// Runs `work` and returns its value, or returns `None` if the run has succeeded before. Waits while another process
    /// runs it, and through an outage. Makes at most one attempt. If the run's lock may be lost, the work is dropped at
    /// its next `await`.
    ///
    /// # Errors
    /// See [`OnceError`].
    pub async fn run<F, Fut, T, E>(self, work: F) -> std::result::Result<Option<T>, OnceError<E>>
    where
        F: FnOnce(OnceRun) -> Fut,
        Fut: Future<Output = std::result::Result<T, E>>,
    {
        let Some(locked) = self.lock().await? else { return Ok(None) };
        let outcome = match locked.decision {
            Decision::Run => self.attempt(&locked, work).await.map(Some),
            Decision::Done => Ok(None),
            Decision::Exhausted | Decision::NotDone | Decision::Unspecified => {
                Err(OnceError::Exhausted { attempts: locked.run.attempt })
            }
        };

        // Closing releases the lock, even if the program has kept a copy of the run.
        let _ = tokio::time::timeout(CLOSE_TIME_MAX, locked.session.clone().close()).await;
        outcome
    }

    async fn attempt<F, Fut, T, E>(&self, locked: &LockedRun, work: F) -> std::result::Result<T, OnceError<E>>
    where
        F: FnOnce(OnceRun) -> Fut,
        Fut: Future<Output = std::result::Result<T, E>>,
    {
        let outcome = tokio::select! {
            biased;
            lost = locked.run.lost() => return Err(Error::NotHeld { what: self.key(), cause: lost.to_string() }.into()),
            outcome = as_running_work(work(locked.run.clone())) => outcome,
        };

        let state = match &outcome {
            Ok(_) => JobState::Done,
            Err(_) if self.client.is_stopping() => JobState::Interrupted,
            Err(_) => JobState::Failed { exit_code: 1 },
        };
        let recorded = while_alive(&locked.session, self.end(locked, state)).await;
        // The work's own error says more than that it could not be recorded.
        let value = outcome.map_err(OnceError::Failed)?;
        recorded?;
        Ok(value)
    }

    /// Waits for the run's lock, and begins the run. Returns `None` if it was done before, which needs no lock.
    async fn lock(&self) -> Result<Option<LockedRun>> {
        // A slot from an empty variable would run on the first day only.
        if self.name.ends_with('/') {
            return Err(Error::Invalid {
                message: format!("the run {:?} has no slot; is the date missing?", self.name),
            });
        }

        let lifecycle = &self.client.inner.lifecycle;
        loop {
            if lifecycle.unless_stopping(retry_temporary_errors(|| self.is_done())).await? {
                return Ok(None);
            }
            let session = self.session.clone().open_when_available().await?;
            match while_alive(&session, self.begin(&session)).await {
                // The work has not begun, so another session can try again.
                Err(Error::SessionLost { .. } | Error::NotHeld { .. }) => {}
                Err(error) if error.is_fenced() => {}
                begun => return begun.map(Some),
            }
        }
    }

    async fn is_done(&self) -> Result<bool> {
        match self.client.recipe_protocol().await? {
            RecipeProtocol::Calls => Ok(self.send_begin(0).await?.decision() == Decision::Done),
            RecipeProtocol::Fallback => self.is_done_by_keys().await,
        }
    }

    async fn begin(&self, session: &Session) -> Result<LockedRun> {
        // A run is new work, even if running work asks for it.
        let lock = session.mutex(self.key()).metadata(self.by.clone());
        let mut hold = self.client.inner.lifecycle.unless_stopping(lock.acquire()).await?;
        let token = hold.guard().revision;
        let protocol = retry_temporary_errors(|| self.client.recipe_protocol()).await?;
        let (decision, attempt) = match protocol {
            RecipeProtocol::Calls => {
                let begun = retry_temporary_errors(|| self.send_begin(token)).await?;
                (begun.decision(), begun.attempt)
            }
            RecipeProtocol::Fallback => self.begin_by_keys(session, &hold).await?,
        };
        let _permit = hold.permit.take();
        let run = OnceRun { hold: Arc::new(hold), attempt };
        Ok(LockedRun { session: session.clone(), run, token, protocol, decision, _permit })
    }

    async fn send_begin(&self, token: u64) -> Result<v1::BeginJobResponse> {
        let request = v1::BeginJobRequest { run: Some(self.settings(token)) };
        self.client.call(true, |connection| rpc::begin_job(connection, request.clone())).await
    }

    /// Records the result, also after an outage, because the job would otherwise run again.
    async fn end(&self, locked: &LockedRun, state: JobState) -> Result<()> {
        if locked.protocol == RecipeProtocol::Fallback {
            return self.end_by_keys(&locked.session, &locked.run.hold, state, locked.run.attempt).await;
        }

        let result = match state {
            JobState::Done => end_job_request::Result::Done,
            JobState::Failed { .. } => end_job_request::Result::Failed,
            JobState::Interrupted | JobState::Started => end_job_request::Result::Interrupted,
        };
        let request =
            v1::EndJobRequest { run: Some(self.settings(locked.token)), result: result.into(), exit_code: 0 };
        let send = |connection| rpc::end_job(connection, request.clone());
        retry_temporary_errors(|| self.client.call(true, &send)).await.map(drop)
    }

    fn settings(&self, token: u64) -> v1::JobRun {
        v1::JobRun {
            name: self.name.clone(),
            token,
            attempts: self.attempts.unwrap_or(0),
            keep_ms: whole_ms(self.keep).max(1),
            expect_every_ms: self.expect_every.map_or(0, whole_ms),
        }
    }

    /// Returns the key of the run's record, which is also the name of its lock.
    fn key(&self) -> String {
        format!("{RUNS_PREFIX}{}", self.name)
    }
}
