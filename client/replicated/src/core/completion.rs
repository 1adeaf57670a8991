//! Ends a run of a handler: stores the reply, or sets the request aside for another version of the handler.

use super::job::JobResult;
use super::ledger::{FinishedRequest, LedgerEntry};
use super::rules::ReplicaRule;
use super::run::{HandlerRun, RunOutcome};
use super::vote::ReplicaBallot;
use crate::failed::Failed;
use crate::json_text::JsonText;
use crate::message::shortened;
use crate::records::{
    self, BODY_BYTES_MAX, HandlerMismatch, HandlerReply, RequestRecord, StepAction, StepAnswer, VoteRecord,
    WaitRecord,
};
use oarlock_steps::{KeyChange, KeyCondition};
use std::collections::BTreeMap;
use std::mem::take;

/// Maximum length of the description of a vote, in characters.
const SHOWN_MAX: usize = 16 * 1024;

impl HandlerRun {
    /// Ends the request with the handler's result, unless the journal has steps that the handler has not reached. They
    /// may have had effects of which the reply knows nothing, and the completion would delete their records.
    pub(super) async fn complete(&self, result: Result<String, Failed>) -> RunOutcome {
        if let Some((step, recorded)) = self.leftover_step().filter(|_| ReplicaRule::NoLeftovers.holds()) {
            let handler = match result.map_err(|failed| failed.reply()) {
                Ok(_) => "a reply".to_owned(),
                Err(error) => format!("a reply with status {}: {}", error.status, shortened(&error.body)),
            };
            let mismatch = HandlerMismatch { step, journal: recorded.what, handler, version: self.version };
            return self.end_with_mismatch(mismatch).await;
        }

        self.add_reply(result);
        RunOutcome::Ended
    }

    /// Returns the first recorded step that this run has not begun.
    fn leftover_step(&self) -> Option<(u32, StepAction)> {
        let next = self.lock().next;
        let last = {
            let journal = self.job.journal();
            *journal.attempts.keys().chain(journal.outcomes.keys()).max()?
        };
        (next..=last).find_map(|step| Some((step, self.recorded_action(step)?)))
    }

    /// Adds the reply and the new state to the ledger.
    fn add_reply(&self, result: Result<String, Failed>) {
        let writes = take(&mut self.lock().writes);
        let completed = result.and_then(|body| {
            let reply = HandlerReply { status: 200, body };
            // The stored length counts, which is larger because of escaped quotes.
            let length = records::write(&reply).len();
            if length > BODY_BYTES_MAX {
                return Err(Failed::too_large("the reply", length));
            }
            let added = self.place.ledger.add(self.completion(reply, writes));
            added.map_err(|length| Failed::too_large("the state of this key", length))
        });

        // A handler that fails does not change the state.
        if let Err(failed) = completed {
            if let Some(why) = failed.unexpected() {
                let (handler, key, id) = (&self.job.record.handler, &self.place.key, &self.job.id);
                let runtime = &self.place.engine.runtime;
                runtime
                    .report(format!("request {id:?} of {key:?} to {handler:?} has failed for good: {why}"));
            }
            let entry = self.completion(failed.reply(), BTreeMap::new());
            self.place.ledger.add(entry).expect("it leaves the state alone");
        }
    }

    /// Returns the changes that complete a request: new state, reply, and the removal of request and journal.
    fn completion(&self, reply: HandlerReply, writes: BTreeMap<String, Option<JsonText>>) -> LedgerEntry {
        let engine = &self.place.engine;
        let key = &self.place.key;
        let id = &self.job.id;

        let ballot = engine.voter.is_some().then(|| {
            let state = serde_json::to_string(&writes).expect("the state is JSON");
            self.ballot(&format!("{} {}, state {state}", reply.status, reply.body))
        });
        let record =
            self.job.record.replied(engine.now(), reply, ballot.as_ref().map(|ballot| ballot.vote.clone()));

        // This replica's copy of the journal has no leftover step. The log may have one that other voters have elected.
        let mut when = vec![self.is_open()];
        let next = self.lock().next;
        let next_attempt = self.job.journal().attempt_revision(next);
        if let Some(revision) = next_attempt.filter(|_| ReplicaRule::NoLeftoversInLog.holds()) {
            when.push(KeyCondition::Unchanged(engine.keys.attempt(&self.id(next)), revision));
        }

        // Most requests have only some kinds of records. If replicas vote, another one may have written any of them.
        let mut then = vec![
            KeyChange::Put(engine.keys.reply(key, id), records::write(&record)),
            KeyChange::Delete(engine.keys.request(key, id)),
        ];
        if ballot.is_some() || self.job.may_have_steps() {
            then.push(KeyChange::DeletePrefix(engine.keys.journal(key, id)));
            then.push(KeyChange::DeletePrefix(engine.keys.attempts(key, id)));
        }
        if ballot.is_some() {
            then.push(KeyChange::DeletePrefix(engine.keys.votes(key, id)));
        }
        then.extend(self.end_wait());

        let calls = self.lock().calls.clone();
        let ends = Some(FinishedRequest { id: id.clone(), result: JobResult::Replied(record), calls });
        LedgerEntry { when, then, writes, ballot, ends, written: None }
    }

    /// Returns this replica's ballot: all steps of the handler, and its end.
    fn ballot(&self, end: &str) -> ReplicaBallot {
        let steps = self.steps().into_iter().map(|(made, _)| made.what + "; ");
        let what: String = steps.chain([end.to_owned()]).collect();
        let vote = VoteRecord {
            basis: self.basis(),
            request: Some(self.job.revision),
            digest: self.digest(end),
            what: what.chars().take(SHOWN_MAX).collect(),
        };
        ReplicaBallot { id: self.job.id.clone(), vote, when: self.vote_conditions() }
    }

    /// Returns the revision of the state on which this voter runs.
    pub(super) fn basis(&self) -> u64 {
        if ReplicaRule::SameState.holds() { self.place.ledger.revision() } else { 0 }
    }

    /// Returns the conditions under which a vote of this run counts: neither the request nor the state has changed.
    pub(super) fn vote_conditions(&self) -> Vec<KeyCondition> {
        let state = KeyCondition::Unchanged(self.place.engine.keys.state(&self.place.key), self.basis());
        [self.is_open()].into_iter().chain(ReplicaRule::SameState.holds().then_some(state)).collect()
    }

    /// Returns the steps of this run that have a result. An earlier run may have got further.
    fn steps(&self) -> Vec<(StepAction, StepAnswer)> {
        let end = self.lock().next;
        let journal = self.job.journal();
        let steps = journal.outcomes.range(..end).map(|(_, outcome)| outcome);
        steps.map(|record| (record.made.clone(), record.answer.clone())).collect()
    }

    /// Returns a digest of the state, of all steps of the handler, and of its next step.
    pub(super) fn digest(&self, next: &str) -> String {
        let state = serde_json::to_string(&self.place.ledger.values()).expect("the state is JSON");
        let writes = serde_json::to_string(&self.lock().writes).expect("the state is JSON");
        let steps = serde_json::to_string(&self.steps()).expect("steps are JSON");
        records::asked(&records::asked(&state, &writes), &records::asked(&steps, next))
    }

    /// Ends a run whose handler does not match the journal. If replicas vote, a majority must have the same mismatch, so
    /// that a single faulty replica cannot stop the others.
    pub(super) async fn end_with_mismatch(&self, mismatch: HandlerMismatch) -> RunOutcome {
        // The ballot leaves out the recorded step, which a shim may describe to each voter in other words.
        let is_voter = self.place.engine.voter.is_some();
        let ballot = is_voter.then(|| self.ballot(&format!("{}; set aside", mismatch.handler)));
        self.set_aside(mismatch, ballot).await
    }

    /// Sets the request aside until it is retried, and waits until the log has that. Only then does the lane report it,
    /// because this replica may be outvoted.
    pub(super) async fn set_aside(
        &self,
        mismatch: HandlerMismatch,
        ballot: Option<ReplicaBallot>,
    ) -> RunOutcome {
        let engine = &self.place.engine;
        let key = &self.place.key;
        let id = &self.job.id;

        // Later requests wait, because they would change the state from which the recorded steps follow. Their clients
        // get the reason from the wait record.
        let now = engine.now();
        let wait = WaitRecord { since: now, reason: format!("it is set aside: {mismatch}"), unknown: None };
        let holds_key =
            !engine.is_interleaved && !self.job.record.is_overtaken && ReplicaRule::HoldKey.holds();
        let record = RequestRecord {
            aside: Some(mismatch),
            aside_at: Some(now),
            holds_key,
            ..self.job.record.clone()
        };

        let mut then = vec![KeyChange::Put(engine.keys.request(key, id), records::write(&record))];
        then.push(match holds_key {
            true => KeyChange::Put(engine.keys.wait(key, id), records::write(&wait)),
            false => KeyChange::Delete(engine.keys.wait(key, id)),
        });
        if engine.voter.is_some() {
            then.push(KeyChange::DeletePrefix(engine.keys.votes(key, id)));
        }

        let entry = LedgerEntry { when: vec![self.is_open()], then, ballot, ..LedgerEntry::default() };
        self.place.ledger.write(entry).expect("it leaves the state alone").await;
        RunOutcome::Changed
    }
}
