//! The journal's side of a step in a database.
//!
//! The receipt in the database keeps one step from being committed twice. A transaction that is rolled back leaves no
//! receipt, so this file keeps it from being committed after the handler has acted on its failure: by a later run, or
//! by a replica that was paused.

use super::run::{BegunStep, HandlerRun, RunStop};
use crate::failed::{Failed, Result};
use crate::records::{StepAction, StepAnswer, asked};
use oarlock_steps::{KeyCondition, KeyWrite, KeyWriteReply};
use std::sync::Arc;

const ENDED: &str = "this run of the handler has ended";
/// Number of attempts that determines the pause of a task that begins a step after its run has ended.
const ENDED_PAUSE: u32 = 8;

/// Step in a database that has begun. If this value is dropped while the step is in doubt, the run ends: the handler
/// could repeat it as a new step, and the next run learns the outcome from the receipt. Otherwise, a step without a
/// result counts as given up.
pub(crate) struct TransactionStep {
    run: Arc<HandlerRun>,
    step: u32,
    made: StepAction,
    /// Reason why the handler cannot know whether the step is committed; `None` if it knows.
    doubt: Option<String>,
}

impl HandlerRun {
    /// Returns whether this run is over, or is about to be stopped.
    fn has_ended(&self) -> bool {
        *self.is_over.borrow() || self.lock().stop.is_some()
    }

    /// Awaits `work`, or returns `None` when this run ends. The ledger never answers such a run, and a thread that waited
    /// for it would keep its database locked.
    async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut is_over = self.is_over.subscribe();
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = is_over.wait_for(|is_over| *is_over) => None,
        }
    }

    /// Returns the failure for a task that has outlived this run. Pauses first, because the task may try again for ever.
    pub(crate) async fn failure_after_end(&self) -> Failed {
        self.place.engine.runtime.pause(ENDED_PAUSE).await;
        Failed::again(ENDED)
    }

    /// Waits until the log contains everything that a transaction depends on.
    async fn transaction_barrier(&self, step: u32, made: &StepAction, is_attempt: bool) {
        let has_unlogged_result = self.job.journal().steps.values().any(|step| !step.is_added);
        if is_attempt || has_unlogged_result || !self.lock().dropped.is_empty() {
            self.barrier(step, made, is_attempt, false).await;
        } else {
            // The request has made no progress. A barrier would remove the reason why it waits.
            self.place.ledger.stored().await;
        }
    }
}

impl TransactionStep {
    /// Begins the handler's next step. Also returns its result as JSON, if the journal has that. Returns `None` if the
    /// run has ended.
    pub(crate) async fn begin(run: &Arc<HandlerRun>, name: &str) -> Option<(Self, Option<String>)> {
        if run.has_ended() {
            return None;
        }
        let made = StepAction {
            what: format!("a transaction: {name}"),
            hash: asked("a transaction", name),
            exact: None,
        };
        let BegunStep { step, known, attempt } = run.unless_ended(run.begin(&made)).await?;
        let mut begun = Self { run: run.clone(), step, made, doubt: None };
        begun.doubt();
        if let Some(StepAnswer::Result(result)) = known {
            return Some((begun, Some(result)));
        }

        let is_attempt = run.place.engine.is_interleaved && attempt.is_none();
        run.unless_ended(run.transaction_barrier(step, &begun.made, is_attempt)).await?;
        Some((begun, None))
    }

    /// Records that the handler waits to learn whether the step is committed.
    pub(crate) fn doubt(&mut self) {
        self.doubt = Some(format!("{}: the handler has not waited for its outcome", self.made.what));
    }

    /// Records that the handler learns whether the step is committed.
    pub(crate) fn settle(&mut self) {
        self.doubt = None;
    }

    /// Returns the name of the step, for a database that several services may use.
    pub(crate) fn receipt(&self) -> String {
        format!("{}:{}", self.run.place.engine.keys.pool(), self.run.id(self.step))
    }

    /// Checks that this replica still runs the request, and that the log has no result of this step. Another voter may
    /// have stored one whose receipt has expired since.
    ///
    /// Must be called while the transaction holds its new receipt: a successor then waits for that transaction, and sees
    /// its outcome.
    pub(crate) async fn check_owner(&mut self) -> Result<()> {
        let run = &self.run;
        let place = &run.place;
        let guards = place.engine.guards(&place.key, place.epoch);
        let has_no_result = KeyCondition::Absent(place.engine.keys.call(&run.id(self.step)));
        let check = KeyWrite { guards, when: vec![run.is_open(), has_no_result], ..KeyWrite::default() };
        let why = match place.engine.environment.write(check).await {
            Ok(KeyWriteReply::Done { .. }) if !run.has_ended() => return Ok(()),
            Ok(KeyWriteReply::Done { .. }) => ENDED.to_owned(),
            Ok(KeyWriteReply::ConditionFailed { .. }) => {
                run.halt(RunStop::Reload);
                ENDED.to_owned()
            }
            Err(error) => error.to_string(),
        };
        Err(self.fail(Failed::again(format!("{}: it cannot begin: {why}", self.made.what))))
    }

    /// Checks that no earlier run has given up this step, and gone on without it.
    pub(crate) fn check_not_dropped(&self) -> Result<()> {
        if !self.run.job.journal().is_dropped(self.step) {
            return Ok(());
        }
        let why = "an earlier run dropped it and began another step, so it may not be committed";
        Err(Failed::again(format!("{}: {why}", self.made.what)))
    }

    /// Records a failure, and returns it. A temporary one leaves the step in doubt.
    pub(crate) fn fail(&mut self, failed: Failed) -> Failed {
        self.doubt.clone_from(&failed.again);
        failed
    }

    /// Records the result of the step as JSON, unless the journal has it.
    pub(crate) async fn note_result(mut self, result: String) {
        if !self.run.job.is_answered(self.step) {
            let note = self.run.note(self.step, self.made.clone(), StepAnswer::Result(result));
            self.run.unless_ended(note).await;
        }
        self.settle();
    }
}

impl Drop for TransactionStep {
    fn drop(&mut self) {
        if let Some(reason) = self.doubt.take() {
            return self.run.halt(RunStop::Again(reason));
        }
        let is_marked = self.run.job.journal().is_dropped(self.step);
        if !is_marked && !self.run.job.is_answered(self.step) {
            self.run.lock().dropped.insert(self.step, self.made.clone());
        }
    }
}
