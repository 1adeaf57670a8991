//! Reasons why a request waits, stored where other processes can read them.
//!
//! Each failed attempt is written to the process's own log messages. A reason is stored in Oarlock only after it has
//! lasted for some time, and is updated rarely.

use super::job::WaitState;
use super::rules::ReplicaRule;
use super::run::{HandlerRun, RunStop};
use crate::message::shortened_to;
use crate::records::{self, AttemptRecord, CallRecord, StepAnswer, UnknownStep, WaitRecord};
use oarlock_steps::{KeyChange, KeyCondition, KeySpan, KeyWrite};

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
        self.store_reason(reason, None, None).await;
        self.place.engine.runtime.pause(attempt).await;
    }

    /// Reports that this voter waits for others, and pauses.
    ///
    /// The others may be waiting for an operator. That reason must stay, because voters before release 0.6 store it once.
    pub(super) async fn wait_for_majority(&self, attempt: u32, reason: &str) {
        self.report(&format!("{reason}. It is tried again"));

        let engine = &self.place.engine;
        let name = engine.keys.wait(&self.place.key, &self.job.id);
        let seen = engine.until_done(|| engine.environment.read(vec![KeySpan::one(name.clone())])).await;
        let stored = seen.get(&name).and_then(|found| records::read::<WaitRecord>(&found.value));
        if stored.is_none_or(|stored| stored.unknown.is_none()) {
            let revision = seen.revision_of(&name);
            self.store_reason(reason, None, Some(KeyCondition::Unchanged(name, revision))).await;
        }
        engine.runtime.pause(attempt).await;
    }

    /// Waits before a call is tried again. Ends the run instead if the journal has the call's outcome by then, so that
    /// the next run takes it from there.
    pub(super) async fn wait_to_retry_call(&self, step: u32, attempt: u32, reason: &str) {
        self.wait_to_retry(attempt, reason).await;

        let engine = &self.place.engine;
        let wanted = vec![KeySpan::one(engine.keys.call(&self.id(step))).keys_only()];
        if !engine.until_done(|| engine.environment.read(wanted.clone())).await.records.is_empty() {
            self.stop(RunStop::Reload).await
        }
    }

    /// Records that the request makes progress, so that its next reason to wait is stored without the usual interval.
    /// Returns the change that removes the last reason, if the log may have one.
    pub(super) fn end_wait(&self) -> Option<KeyChange> {
        let engine = &self.place.engine;
        let wait = &mut self.job.journal().wait;
        *wait = WaitState { is_stored: wait.is_stored, ..WaitState::default() };

        // If replicas vote, another one may have written the record.
        let may_be_stored = wait.is_stored || engine.voter.is_some();
        may_be_stored.then(|| KeyChange::Delete(engine.keys.wait(&self.place.key, &self.job.id)))
    }

    /// Reports that an operator must enter the outcome of a call, and pauses.
    pub(super) async fn wait_for_operator(&self, attempt: u32, reason: &str, unknown: UnknownStep) {
        if attempt == 1 {
            self.report(&format!("{reason}. It waits until somebody says what became of this call"));
        }

        // A late write of this request may have removed or replaced the record.
        let engine = &self.place.engine;
        let name = engine.keys.wait(&self.place.key, &self.job.id);
        let seen = engine.until_done(|| engine.environment.read(vec![KeySpan::one(name.clone())])).await;
        self.job.journal().wait.stored = seen.get(&name).and_then(|found| records::read(&found.value));

        self.store_reason(reason, Some(unknown), None).await;
        engine.runtime.pause(attempt).await;
    }

    /// Stores the reason why the request waits, if that is due and `condition` holds.
    async fn store_reason(
        &self,
        reason: &str,
        unknown: Option<UnknownStep>,
        condition: Option<KeyCondition>,
    ) {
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

        let mut when = vec![self.is_open()];
        when.extend(condition);

        // An operator may have entered the outcome since this run has looked for it.
        if let Some(unknown) = &record.unknown
            && ReplicaRule::SettledIsNotListed.holds()
        {
            when.push(KeyCondition::Absent(engine.keys.call(&self.id(unknown.step))));
        }

        // A late write must not list a call as unknown that an operator has let the replica send again.
        if let Some(unknown) = record.unknown.as_ref().filter(|unknown| !unknown.has_shim) {
            let attempt = engine.keys.attempt(&self.id(unknown.step));
            let revision = self.job.journal().attempt_revision(unknown.step);
            when.extend(revision.map(|revision| KeyCondition::Unchanged(attempt, revision)));
        }

        let name = engine.keys.wait(&self.place.key, &self.job.id);
        let write = KeyWrite {
            guards: engine.guards(&self.place.key, self.place.epoch),
            when,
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
        let call = engine.keys.call(&self.id(step));
        let attempt = engine.keys.attempt(&self.id(step));
        let wanted = vec![KeySpan::one(call.clone()), KeySpan::one(attempt.clone())];
        let seen = engine.until_done(|| engine.environment.read(wanted.clone())).await;

        if let Some(found) = seen.get(&call) {
            let outcome: CallRecord = self.parse_or_reload(Some(&found.value)).await;
            return Some(self.take_outcome(step, outcome));
        }

        let attempt = seen.get(&attempt).and_then(|found| records::read::<AttemptRecord>(&found.value));
        if attempt.is_none_or(|attempt| attempt.undone) {
            // The call was not executed, and has to be sent now.
            return self.stop(RunStop::Reload).await;
        }
        None
    }
}
