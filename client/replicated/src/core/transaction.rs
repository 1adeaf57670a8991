//! The journal's side of a step in a database.
//!
//! The receipt in the database keeps one step from being committed twice. A transaction that is rolled back leaves no
//! receipt, so this file keeps it from being committed after the handler has acted on its failure: by a later run, or
//! by a replica that was paused.

use super::rules::ReplicaRule;
use super::run::{BegunStep, HandlerRun, RunStop};
use crate::failed::{Failed, Result};
use crate::records::{self, AttemptRecord, StepAction, StepAnswer, asked};
use oarlock_steps::{KeyCondition, KeyWrite, KeyWriteReply};
use std::sync::Arc;

const ENDED: &str = "this run of the handler has ended";
/// Number of attempts that determines the pause of a task that begins a step after its run has ended.
const ENDED_PAUSE: u32 = 8;
/// Maximum size of a result in the journal, in bytes: the servers' default limit for a request, minus some space for the
/// rest of the write.
const STORED_RESULT_BYTES_MAX: usize = 2 * 1024 * 1024 - 32 * 1024;

/// Step in a database that has begun. If this value is dropped while the step is in doubt, the run ends: the handler
/// could repeat it as a new step, and the next run learns the outcome from the receipt. Otherwise, a step without a
/// result counts as given up.
pub(crate) struct TransactionStep {
    run: Arc<HandlerRun>,
    step: u32,
    made: StepAction,
    /// Reason why the handler cannot know whether the step is committed; `None` if it knows.
    doubt: Option<String>,
    is_committed: bool,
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

    /// Waits until the log contains the attempt of a transaction, and everything that the transaction depends on.
    async fn transaction_barrier(&self, step: u32, made: &StepAction, attempt: Option<AttemptRecord>) {
        // The attempt of a transaction is never marked as undone, so it is not written again. Only the marks of
        // transactions that were given up may still have to be.
        let is_recorded = attempt.as_ref().is_some_and(|attempt| !attempt.undone);
        if (is_recorded && self.lock().dropped.is_empty()) || !ReplicaRule::TransactionFirst.holds() {
            return self.place.ledger.stored().await;
        }

        // The receipt makes the step safe to repeat, so a move of the slot need not wait for it.
        drop(self.wait_for_permit().await);

        let dropped = attempt.is_some_and(|attempt| attempt.dropped);
        self.barrier(step, AttemptRecord { dropped, ..AttemptRecord::new(made.clone()) }).await;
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
        let mut begun = Self { run: run.clone(), step, made, doubt: None, is_committed: false };
        begun.doubt();
        if let Some(StepAnswer::Result(result)) = known {
            return Some((begun, Some(result)));
        }

        run.unless_ended(run.transaction_barrier(step, &begun.made, attempt)).await?;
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

    /// Checks that the journal can take a result. Must be called before the commit, which cannot be taken back.
    pub(crate) fn check_size(&self, result: &str) -> Result<()> {
        let stored = records::write(&self.made).len() + records::write(&result).len();
        if stored > STORED_RESULT_BYTES_MAX {
            let limit = format!("{STORED_RESULT_BYTES_MAX} is the limit");
            let why = format!("the result of a step would have {stored} bytes in the journal, and {limit}");
            return Err(Failed::new(500, why));
        }
        Ok(())
    }

    /// Stores the result of a committed step as JSON, unless the journal has it. An error means that the handler must
    /// not go on with this result, and that its run ends.
    pub(crate) async fn note_result(mut self, result: String) -> Result<()> {
        self.is_committed = true;

        // A release before 0.6 may have committed a result that is too large. Then only the receipt has it.
        if !self.run.job.is_answered(self.step) && self.check_size(&result).is_ok() {
            let own = StepAnswer::Result(result);
            let stored = self.run.unless_ended(self.run.note(self.step, &self.made, own.clone())).await;
            if stored.flatten() != Some(own) {
                let why = format!("{}: the journal does not have the result of this run", self.made.what);
                return Err(self.fail(Failed::again(why)));
            }
        }
        self.settle();
        Ok(())
    }
}

impl Drop for TransactionStep {
    fn drop(&mut self) {
        if let Some(reason) = self.doubt.take() {
            return self.run.halt(RunStop::Again(reason));
        }
        let is_marked = self.run.job.journal().is_dropped(self.step);
        if !is_marked && !self.is_committed && !self.run.job.is_answered(self.step) {
            self.run.lock().dropped.insert(self.step);
        }
    }
}
