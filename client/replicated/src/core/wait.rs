//! Reasons why a request waits, stored where other processes can read them.
//!
//! Each failed attempt is written to the process's own log messages. A reason is stored in Oarlock only after it has
//! lasted for some time, and is updated rarely.

use super::job::{JournalStep, parse};
use super::run::{HandlerRun, RunStop};
use crate::message::shortened_to;
use crate::records::{self, AttemptRecord, BODY_BYTES_MAX, CallRecord, StepAnswer, UnknownStep, WaitRecord};
use oarlock_steps::{KeyChange, KeySpan, KeyWrite};

/// Minimum waiting time before a reason is stored.
const STORE_AFTER_MICROS: u64 = 1_000_000;
/// Minimum interval between changes of the stored reason.
const STORE_EVERY_MICROS: u64 = 60 * 1_000_000;
/// Maximum length of a stored reason, in characters.
const REASON_MAX: usize = 1000;

impl HandlerRun {
    /// Reports a problem of this request.
    pub(super) fn report(&self, what: &str) {
        let (key, id) = (&self.place.key, &self.job.id);
        self.place.engine.runtime.report(format!("request {id:?} of {key:?}: {what}"));
    }

    /// Reports why the request waits, and pauses before the next attempt.
    pub(super) async fn wait_to_retry(&self, attempt: u32, reason: &str) {
        self.report(&format!("{reason}. It is tried again"));

        // A request may fail for longer than databases keep their receipts, and services their idempotency keys. The
        // next replica would then repeat the last step.
        if self.has_unlogged_effect() {
            self.store_results().await;
        }

        self.store_reason(reason, None).await;
        self.place.engine.runtime.pause(attempt).await;
    }

    /// Waits before a call is tried again. Ends the run instead if other voters have stored its response: the shim then
    /// forgets that, and this voter would repeat the call alone for ever.
    pub(super) async fn wait_to_retry_call(&self, step: u32, attempt: u32, reason: &str) {
        self.wait_to_retry(attempt, reason).await;

        let engine = &self.place.engine;
        if engine.voter.is_some() {
            let call = engine.keys.call(&self.id(step));
            let wanted = vec![KeySpan::one(call.clone()).keys_only()];
            let seen = engine.until_done(|| engine.environment.read(wanted.clone())).await;
            if seen.get(&call).is_some() {
                self.stop(RunStop::Reload).await
            }
        }
    }

    /// Returns whether a step has succeeded, and its result must be stored because only this process has it.
    fn has_unlogged_effect(&self) -> bool {
        let is_voter = self.place.engine.voter.is_some();
        let journal = self.job.journal();
        journal.steps.values().filter(|step| !step.is_added).any(|step| match &step.record.answer {
            // The server may refuse a larger record, which would block the request.
            StepAnswer::Result(_) => records::write(&step.record).len() <= BODY_BYTES_MAX,
            // Voters rely on their shims. An error may be why the request fails, so the next replica asks again.
            StepAnswer::Response(response) => !is_voter && response.status < 400,
            StepAnswer::Unknown(_) | StepAnswer::Refused(_) => false,
        })
    }

    /// Reports that an operator must enter the outcome of a call, and pauses.
    pub(super) async fn wait_for_operator(&self, attempt: u32, reason: &str, unknown: UnknownStep) {
        if attempt == 1 {
            self.report(&format!("{reason}. It waits until somebody says what became of this call"));
        }
        // A late write of this request may have removed the record.
        let (engine, name) = (&self.place.engine, self.place.engine.keys.wait(&self.place.key, &self.job.id));
        let seen = engine.until_done(|| engine.environment.read(vec![KeySpan::one(name.clone())])).await;
        if seen.get(&name).is_none() {
            self.job.journal().wait.stored = None;
        }
        self.store_reason(reason, Some(unknown)).await;
        engine.runtime.pause(attempt).await;
    }

    /// Stores the reason why the request waits, if that is due.
    async fn store_reason(&self, reason: &str, unknown: Option<UnknownStep>) {
        let engine = &self.place.engine;
        let now = engine.now();
        let record = {
            let wait = &mut self.job.journal().wait;
            let since = *wait.since.get_or_insert(now);
            let record = WaitRecord { since, reason: shortened_to(reason, REASON_MAX), unknown };
            let is_known = match (&wait.stored, &record.unknown) {
                (Some(stored), None) => stored.unknown.is_none() && stored.reason == record.reason,
                // The text of the reason may differ each time.
                (Some(stored), unknown) => stored.unknown == *unknown,
                (None, _) => false,
            };
            let has_lasted = now.saturating_sub(since) >= STORE_AFTER_MICROS
                && now.saturating_sub(wait.stored_at) >= STORE_EVERY_MICROS;
            if is_known || (record.unknown.is_none() && !has_lasted) {
                return;
            }
            (wait.stored_at, wait.is_stored, wait.stored) = (now, true, Some(record.clone()));
            record
        };
        let name = engine.keys.wait(&self.place.key, &self.job.id);
        let write = KeyWrite {
            guards: engine.guards(&self.place.key, self.place.epoch),
            when: vec![self.is_open()],
            then: vec![KeyChange::Put(name, records::write(&record))],
            ..KeyWrite::default()
        };
        // If the request was ended in the meantime, its lane will notice that.
        if engine.environment.write(write).await.is_err() {
            self.job.journal().wait.stored = None;
        }
    }

    /// Returns the outcome of an unknown call that an operator has entered, if there is one.
    pub(super) async fn operator_answer(&self, step: u32) -> Option<StepAnswer> {
        let engine = &self.place.engine;
        let (call, attempt) = (engine.keys.call(&self.id(step)), engine.keys.attempt(&self.id(step)));
        let wanted = vec![KeySpan::one(call.clone()), KeySpan::one(attempt.clone())];
        let seen = engine.until_done(|| engine.environment.read(wanted.clone())).await;
        if let Some(found) = seen.get(&call) {
            let Ok(record) = parse::<CallRecord>(&call, &found.value) else {
                return self.stop(RunStop::Reload).await;
            };
            let (answer, at) = (record.answer.clone(), record.at);
            self.job.journal().steps.insert(step, JournalStep { record, is_added: true });
            let mut inner = self.lock();
            inner.clock = inner.clock.max(at);
            return Some(answer);
        }
        let noted = seen.get(&attempt).and_then(|found| parse::<AttemptRecord>(&attempt, &found.value).ok());
        if noted.is_none_or(|attempt| attempt.undone) {
            // The call was not executed, and has to be sent now.
            return self.stop(RunStop::Reload).await;
        }
        None
    }
}
