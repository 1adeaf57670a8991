//! Run of a handler: replays the results in its journal, and then executes new steps.
//!
//! If the run must end because the key was lost or the log differs, the handler gets no error: its current step never
//! returns, and the handler is dropped there.

use super::engine::ReplicaEngine;
use super::job::{RequestJob, call_id};
use super::ledger::{KeyLedger, LedgerRefusal};
use super::rules::ReplicaRule;
use crate::call::CallId;
use crate::context::Ctx;
use crate::failed::Failed;
use crate::json_text::JsonText;
use crate::records::{AttemptRecord, HandlerMismatch, StepAction, StepAnswer};
use futures::FutureExt;
use futures::future::{self, BoxFuture, poll_fn};
use futures::task::AtomicWaker;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use tokio::sync::watch;

/// Handler function, from JSON to JSON.
pub(crate) type HandlerFunction =
    Arc<dyn Fn(Ctx, String) -> BoxFuture<'static, Result<String, Failed>> + Send + Sync>;

/// Context of a run: its replica, key and ledger.
#[derive(Clone)]
pub(crate) struct RunContext {
    pub(crate) engine: Arc<ReplicaEngine>,
    pub(crate) key: String,
    pub(crate) epoch: u64,
    pub(crate) ledger: Arc<KeyLedger>,
}

pub(crate) struct HandlerRun {
    pub(super) place: RunContext,
    pub(super) job: Arc<RequestJob>,
    /// Version of the handler.
    pub(super) version: u32,
    inner: Mutex<RunProgress>,
    stopped: AtomicWaker,
    /// True when the handler is no longer polled. Tasks that it has spawned may still use its context.
    pub(super) is_over: watch::Sender<bool>,
}

#[derive(Default)]
pub(super) struct RunProgress {
    /// Number of the next step.
    pub(super) next: u32,
    /// Number of random numbers that were drawn.
    pub(super) draws: u64,
    pub(super) clock: u64,
    /// Changes of the state that other requests cannot see yet.
    pub(super) writes: BTreeMap<String, Option<JsonText>>,
    /// Values of the state that were read since the last step.
    pub(super) reads: BTreeMap<String, Option<JsonText>>,
    /// Backends that store responses for this request, each with one of its calls.
    pub(super) calls: BTreeMap<String, CallId>,
    /// Transactions that the handler has given up since its last barrier.
    pub(super) dropped: BTreeSet<u32>,
    pub(super) stop: Option<RunStop>,
}

/// Reason why a run ends early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RunStop {
    /// The steps of the handler do not match its journal.
    Misfit(HandlerMismatch),
    /// The request must be read again from the log.
    Reload,
    /// The key belongs to another replica.
    Fenced,
    /// Temporary problem. The handler is to run again.
    Again(String),
    /// The state is too large for a key. Contains its size in bytes.
    TooLarge(usize),
}

/// Step that has begun.
pub(crate) struct BegunStep {
    pub(crate) step: u32,
    /// Result of the step, if it was executed before.
    pub(crate) known: Option<StepAnswer>,
    /// Attempt of an earlier run. If it is undone, it may be for another action.
    pub(crate) attempt: Option<AttemptRecord>,
}

/// End of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunOutcome {
    /// The reply is in the ledger.
    Ended,
    /// The request's record has changed in the log, for example because it is set aside, and must be read again.
    Changed,
    /// The log differs from what the run knows.
    Refused(LedgerRefusal),
}

/// Notes the end of a run when it is dropped.
struct RunEnd<'a>(&'a watch::Sender<bool>);

impl Drop for RunEnd<'_> {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl HandlerRun {
    /// Runs a request until it ends, or until its record must be read again.
    pub(crate) async fn run(place: RunContext, job: RequestJob) -> RunOutcome {
        assert!(job.record.aside.is_none(), "a request that is set aside runs only after a retry");
        let job = Arc::new(job);
        let (version, work) = match Self::new(place.clone(), job.clone(), 0).choose_version().await {
            Ok(chosen) => chosen,
            Err(outcome) => return outcome,
        };

        for attempt in 1.. {
            let run = Arc::new(Self::new(place.clone(), job.clone(), version));
            let again = match run.clone().follow(&work).await {
                Err(RunStop::Misfit(mismatch)) => return run.end_with_mismatch(mismatch).await,
                Err(RunStop::Reload) => return RunOutcome::Refused(LedgerRefusal::Basis),
                Err(RunStop::Fenced) => return RunOutcome::Refused(LedgerRefusal::Epoch),
                Err(RunStop::TooLarge(length)) => {
                    return run.complete(Err(Failed::too_large("the state of this key", length))).await;
                }
                Err(RunStop::Again(reason)) | Ok(Err(Failed { again: Some(reason), .. })) => reason,
                Ok(result) => return run.complete(result).await,
            };
            run.wait_to_retry(attempt, &again).await;
        }
        unreachable!("attempts never run out")
    }

    fn new(place: RunContext, job: Arc<RequestJob>, version: u32) -> Self {
        let inner = RunProgress { clock: job.record.at, ..RunProgress::default() };
        Self {
            place,
            job,
            version,
            inner: Mutex::new(inner),
            stopped: AtomicWaker::new(),
            is_over: watch::Sender::new(false),
        }
    }

    /// Polls the handler until it returns or the run is stopped.
    async fn follow(self: Arc<Self>, work: &HandlerFunction) -> Result<Result<String, Failed>, RunStop> {
        let _end = RunEnd(&self.is_over);
        let body = self.job.record.body.clone();
        // The handler itself is responsible for data that it shares with others, also after a panic.
        let begun = AssertUnwindSafe(async { work(Ctx::new(self.clone()), body).await });
        let mut work = Box::pin(begun.catch_unwind());
        poll_fn(|context| {
            self.stopped.register(context.waker());
            let polled = work.as_mut().poll(context);
            if let Some(stop) = self.lock().stop.clone() {
                return Poll::Ready(Err(stop));
            }
            polled.map(|ended| Ok(ended.unwrap_or_else(|panic| Err(Failed::panicked(&*panic)))))
        })
        .await
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, RunProgress> {
        // Nothing panics while this lock is held.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn halt(&self, stop: RunStop) {
        self.lock().stop.get_or_insert(stop);
        self.stopped.wake();
    }

    /// Ends the run. This future never returns: it waits until it is dropped.
    pub(super) async fn stop<T>(&self, stop: RunStop) -> T {
        self.halt(stop);
        future::pending().await
    }

    pub(super) fn id(&self, step: u32) -> CallId {
        call_id(&self.place.engine.name, &self.place.key, &self.job.id, step)
    }

    /// Begins the next step, and compares it with the journal.
    pub(crate) async fn begin(&self, made: &StepAction) -> BegunStep {
        // A run may have been halted by an error that its handler has ignored.
        if self.lock().stop.is_some() {
            return future::pending().await;
        }

        let step = {
            let mut inner = self.lock();
            inner.next += 1;
            inner.next - 1
        };

        if let Some(recorded) = self.recorded_action(step) {
            self.expect_action(step, &recorded, made).await;
        }

        let (outcome, attempt) = {
            let journal = self.job.journal();
            let attempt = journal.attempts.get(&step).map(|attempt| attempt.record.clone());
            (journal.outcomes.get(&step).cloned(), attempt)
        };
        let mut inner = self.lock();
        if attempt.is_some() && self.place.engine.is_interleaved {
            // The changes of this part of the handler have taken effect already.
            inner.writes.clear();
            inner.reads.clear();
        }
        inner.clock = inner.clock.max(outcome.as_ref().map_or(0, |record| record.at));
        BegunStep { step, known: outcome.map(|record| record.answer), attempt }
    }

    /// Returns the action that every run must make as this step, if the journal has one.
    ///
    /// A call that is undone had no effect, so another action may take its place. That does not hold if requests are
    /// interleaved, because the handler's changes of the state have taken effect with the attempt.
    pub(super) fn recorded_action(&self, step: u32) -> Option<StepAction> {
        let journal = self.job.journal();
        if let Some(outcome) = journal.outcomes.get(&step) {
            return Some(outcome.made.clone());
        }

        let attempt = &journal.attempts.get(&step)?.record;
        let has_changed_state =
            self.place.engine.is_interleaved && ReplicaRule::InterleavedAttemptBinds.holds();
        (!attempt.undone || has_changed_state).then(|| attempt.made.clone())
    }

    /// Ends the run unless the handler's action is the recorded one.
    pub(super) async fn expect_action(&self, step: u32, recorded: &StepAction, made: &StepAction) {
        if !recorded.is_repeated_by(made) {
            self.stop_at_mismatch(step, recorded.what.clone(), made).await
        }
    }

    /// Ends the run because the handler makes another action than `journal` describes. This future never returns.
    pub(super) async fn stop_at_mismatch<T>(&self, step: u32, journal: String, made: &StepAction) -> T {
        let handler = made.what.clone();
        self.stop(RunStop::Misfit(HandlerMismatch { step, journal, handler, version: self.version })).await
    }
}
