//! Run of a handler: replays the results in its journal, and then executes new steps.
//!
//! If the run must end because the key was lost or the log differs, the handler gets no error: its current step never
//! returns, and the handler is dropped there.

use super::engine::ReplicaEngine;
use super::job::{JournalStep, RequestJob, call_id};
use super::ledger::{KeyLedger, LedgerEntry};
use super::rules::ReplicaRule;
use crate::call::CallId;
use crate::context::Ctx;
use crate::failed::Failed;
use crate::json_text::JsonText;
use crate::records::{self, AttemptRecord, CallRecord, HandlerMismatch, StepAction, StepAnswer};
use futures::FutureExt;
use futures::future::{self, BoxFuture, poll_fn};
use futures::task::AtomicWaker;
use oarlock_steps::{KeyChange, KeyCondition};
use std::collections::BTreeMap;
use std::mem::take;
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
    /// True if each step waits until the log contains everything that the step depends on.
    pub(crate) waits_for_log: bool,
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
    pub(super) dropped: BTreeMap<u32, StepAction>,
    pub(super) stop: Option<RunStop>,
}

/// Reason why a run ends early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RunStop {
    /// The steps of the handler do not match its journal.
    Misfit(HandlerMismatch),
    /// The request must be read again from the log.
    Reload,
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
    /// Record that was written before the call was sent.
    pub(crate) attempt: Option<AttemptRecord>,
}

/// End of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunOutcome {
    /// The result is in the ledger.
    Ended,
    Reload,
}

/// Notes the end of a run when it is dropped.
struct RunEnd<'a>(&'a watch::Sender<bool>);

impl Drop for RunEnd<'_> {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl HandlerRun {
    /// Runs a request until it ends.
    pub(crate) async fn run(place: RunContext, job: Arc<RequestJob>) -> RunOutcome {
        let Some((version, work)) = place.engine.handler(&job.record.handler, job.record.version) else {
            let handler = format!("there is no handler {:?} any more", job.record.handler);
            let journal = format!("a request to {:?}", job.record.handler);
            return Self::new(place, job, 0).set_aside(HandlerMismatch {
                step: 0,
                journal,
                handler,
                version: 0,
            });
        };
        for attempt in 1.. {
            let run = Arc::new(Self::new(place.clone(), job.clone(), version));
            let again = match run.clone().follow(&work).await {
                Err(RunStop::Misfit(aside)) => return run.set_aside(aside),
                Err(RunStop::Reload) => return RunOutcome::Reload,
                Err(RunStop::TooLarge(length)) => {
                    run.complete(Err(Failed::too_large("the state of this key", length)));
                    return RunOutcome::Ended;
                }
                Err(RunStop::Again(reason)) | Ok(Err(Failed { again: Some(reason), .. })) => reason,
                Ok(result) => {
                    run.complete(result);
                    return RunOutcome::Ended;
                }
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
        let (known, attempt) = {
            let journal = self.job.journal();
            (journal.steps.get(&step).map(|step| step.record.clone()), journal.attempts.get(&step).cloned())
        };
        let before =
            known.as_ref().map(|record| &record.made).or(attempt.as_ref().map(|attempt| &attempt.made));
        let differs = |before: &&StepAction| {
            before.hash != made.hash || (before.exact.is_some() && before.exact != made.exact)
        };
        if let Some(before) = before.filter(differs) {
            let (journal, handler) = (before.what.clone(), made.what.clone());
            return self
                .stop(RunStop::Misfit(HandlerMismatch { step, journal, handler, version: self.version }))
                .await;
        }
        let mut inner = self.lock();
        if attempt.is_some() && self.place.engine.is_interleaved {
            // The changes of this part of the handler have taken effect already.
            inner.writes.clear();
            inner.reads.clear();
        }
        inner.clock = inner.clock.max(known.as_ref().map_or(0, |record| record.at));
        BegunStep { step, known: known.map(|record| record.answer), attempt }
    }

    /// Waits until the log contains everything that the next call or commit depends on. If `is_attempt` is set, also
    /// records the attempt in the log. `once` means that the call may not be repeated.
    pub(crate) async fn barrier(&self, step: u32, made: &StepAction, is_attempt: bool, once: bool) {
        let engine = &self.place.engine;
        let mut entry = self.unlogged();
        entry.then.extend(self.mark_dropped_steps());
        if is_attempt {
            let key = engine.keys.attempt(&self.id(step));
            let mut record = AttemptRecord { once, ..AttemptRecord::new(made.clone()) };
            if engine.is_interleaved {
                let mut inner = self.lock();
                entry.writes = take(&mut inner.writes);
                record.reads = take(&mut inner.reads);
            }
            if !ReplicaRule::Reads.holds() {
                record.reads.clear();
            }
            entry.when.push(KeyCondition::Absent(key.clone()));
            entry.then.push(KeyChange::Put(key, records::write(&record)));
            self.job.journal().attempts.insert(step, record);
        }
        if !entry.then.is_empty() {
            entry.when.push(self.is_open());
            if let Err(length) = self.place.ledger.add(entry) {
                return self.stop(RunStop::TooLarge(length)).await;
            }
        }
        if ReplicaRule::Barrier.holds() {
            self.place.ledger.stored().await;
        }
    }

    /// Returns the changes that forbid later runs to commit the transactions that this one has given up. The next step
    /// may be their replacement.
    fn mark_dropped_steps(&self) -> Vec<KeyChange> {
        let dropped = take(&mut self.lock().dropped);
        let mut changes = Vec::new();
        for (step, made) in dropped {
            let mut journal = self.job.journal();
            let record = journal.attempts.entry(step).or_insert_with(|| AttemptRecord::new(made));
            record.dropped = true;
            changes
                .push(KeyChange::Put(self.place.engine.keys.attempt(&self.id(step)), records::write(record)));
        }
        changes
    }

    /// Records another attempt of a call that was not executed before, according to an operator.
    pub(super) async fn attempt_again(&self, step: u32, record: AttemptRecord) {
        let change = KeyChange::Put(self.place.engine.keys.attempt(&self.id(step)), records::write(&record));
        self.job.journal().attempts.insert(step, record);
        let entry = LedgerEntry { when: vec![self.is_open()], then: vec![change], ..LedgerEntry::default() };
        self.place.ledger.add(entry).expect("it leaves the state alone");
        self.place.ledger.stored().await;
    }

    /// Returns an entry with the results that are not in the log yet. The entry also removes the record that the
    /// request waits.
    pub(super) fn unlogged(&self) -> LedgerEntry {
        let mut entry = LedgerEntry::default();
        let journal = &mut *self.job.journal();
        journal.wait.since = None;
        if journal.wait.stored.take().is_some() {
            entry.then.push(KeyChange::Delete(self.place.engine.keys.wait(&self.place.key, &self.job.id)));
        }
        for (step, known) in &mut journal.steps {
            if !known.is_added {
                known.is_added = true;
                // The request has made progress, so its next reason to wait is stored without the usual interval.
                journal.wait.stored_at = 0;
                let key = self.place.engine.keys.call(&self.id(*step));
                entry.when.push(KeyCondition::Absent(key.clone()));
                entry.then.push(KeyChange::Put(key, records::write(&known.record)));
            }
        }
        entry
    }

    /// Returns the condition that the request has not changed since it was read.
    pub(super) fn is_open(&self) -> KeyCondition {
        KeyCondition::Unchanged(
            self.place.engine.keys.request(&self.place.key, &self.job.id),
            self.job.revision,
        )
    }

    /// Records the result of a step. It is written to the log with the next entry, or at once if necessary.
    pub(crate) async fn note(&self, step: u32, made: StepAction, answer: StepAnswer) {
        let is_voter = self.place.engine.voter.is_some();
        // Clocks of replicas differ. If replicas vote, the handler's clock does not advance during a request.
        let at = if is_voter { self.job.record.at } else { self.place.engine.now() };
        let record = CallRecord { made, answer, at, version: self.version };
        self.job.journal().steps.insert(step, JournalStep { record, is_added: false });
        {
            let mut inner = self.lock();
            inner.clock = inner.clock.max(at);
        }
        if !ReplicaRule::AcknowledgeLast.holds() {
            let calls = self.lock().calls.clone();
            calls.into_iter().for_each(|(backend, id)| self.place.engine.runtime.acknowledge(&backend, id));
        }
        // Replicas that vote rely on the shims to store responses.
        if self.place.waits_for_log && !is_voter {
            self.store_results().await;
        }
    }

    /// Writes the results that are not in the log yet, and waits for that.
    pub(super) async fn store_results(&self) {
        let mut entry = self.unlogged();
        entry.when.push(self.is_open());
        self.place.ledger.add(entry).expect("it leaves the state alone");
        self.place.ledger.stored().await;
    }
}
