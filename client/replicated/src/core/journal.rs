//! Writes to the journal of a request, which is the only input of a replay.
//!
//! Each step has two records. Its *attempt* is stored before the step can have an effect, and binds the step's number to
//! its content. Its *outcome* is stored before the handler gets it, and never changes. So whatever a handler has done or
//! seen, a later run finds it in the log, on any replica and with any version.

use super::job::StoredAttempt;
use super::ledger::{LedgerEntry, is_over};
use super::rules::ReplicaRule;
use super::run::{HandlerRun, RunStop};
use crate::records::{self, AttemptRecord, CallRecord, StepAction, StepAnswer};
use bytes::Bytes;
use oarlock_steps::{KeyChange, KeyCondition, KeySpan, KeyWrite, KeyWriteReply};
use serde::de::DeserializeOwned;
use std::mem::take;

/// Record of the journal that is written only if it does not exist.
pub(super) struct JournalWrite {
    pub(super) key: String,
    pub(super) value: Bytes,
    /// Conditions besides the record's absence.
    pub(super) when: Vec<KeyCondition>,
    /// Changes that happen together with the record.
    pub(super) with: Vec<KeyChange>,
}

impl HandlerRun {
    /// Records that a step is about to begin, and waits until the log has that and everything that the step depends on.
    /// Returns the stored attempt, which is for the same action.
    pub(super) async fn barrier(&self, step: u32, record: AttemptRecord) -> AttemptRecord {
        assert!(!record.undone, "an attempt that binds no replay allows no step");
        let mut record = AttemptRecord { version: Some(self.version), ..record };
        let before = self.job.journal().attempts.get(&step).map(|before| before.record.clone());

        let mut entry = LedgerEntry { then: self.mark_dropped_steps(), ..LedgerEntry::default() };
        if before.is_none() {
            entry.then.extend(self.end_wait());
        }

        if let Some(voter) = &self.place.engine.voter {
            // Voters never change an attempt, so one that is known is in the log.
            return match before {
                Some(before) => before,
                None => self.elect_attempt(voter, step, &record, entry.then).await,
            };
        }

        if self.place.engine.is_interleaved {
            // Other requests run during the step. So the handler's changes take effect with the step's first attempt,
            // which also keeps the values that they depend on.
            if let Some(before) = before {
                record.reads = before.reads;
            } else {
                let mut progress = self.lock();
                entry.writes = take(&mut progress.writes);
                record.reads = take(&mut progress.reads);
            }
            if !ReplicaRule::Reads.holds() {
                record.reads.clear();
            }
        }

        // An attempt that exists is written again. An earlier run may have sent a write that marks it as undone, and that
        // write must fail from now on.
        self.write_attempt(step, record.clone(), entry).await;
        record
    }

    /// Records that a call has not been executed and will not be, so that its attempt binds no replay. The call may leave
    /// again only after another [`barrier`](Self::barrier).
    pub(super) async fn mark_undone(&self, step: u32) {
        let attempt = self.job.journal().attempts.get(&step).map(|attempt| attempt.record.clone());
        if let Some(attempt) = attempt {
            self.write_attempt(step, AttemptRecord { undone: true, ..attempt }, LedgerEntry::default()).await;
        }
    }

    /// Adds an attempt to the entry, and waits until the log has it. The log refuses the entry if the attempt has changed
    /// since this replica has read or written it.
    async fn write_attempt(&self, step: u32, record: AttemptRecord, mut entry: LedgerEntry) {
        let key = self.place.engine.keys.attempt(&self.id(step));
        let revision = self.job.journal().attempt_revision(step);
        // A run has ended while it was writing this attempt. Only the log knows what became of that.
        let Some(revision) = revision else { return self.stop(RunStop::Reload).await };

        entry.when.push(self.is_open());
        if revision == 0 || ReplicaRule::AttemptUnchanged.holds() {
            entry.when.push(KeyCondition::Unchanged(key.clone(), revision));
        }
        entry.then.push(KeyChange::Put(key, records::write(&record)));
        let written = match self.place.ledger.write(entry) {
            Ok(written) => written,
            Err(length) => return self.stop(RunStop::TooLarge(length)).await,
        };

        // The journal gets the attempt before the wait. If this run ends meanwhile, the next one must not add the changes
        // of an interleaved handler again.
        self.job.journal().attempts.insert(step, StoredAttempt { record: record.clone(), revision: None });
        if ReplicaRule::Barrier.holds() {
            let revision = Some(written.await);
            self.job.journal().attempts.insert(step, StoredAttempt { record, revision });
        }
    }

    /// Returns the changes that forbid later runs to commit the transactions that this one has given up. The next step
    /// may be their replacement.
    fn mark_dropped_steps(&self) -> Vec<KeyChange> {
        let dropped = take(&mut self.lock().dropped);
        let mut journal = self.job.journal();
        let mut changes = Vec::new();
        for step in dropped {
            // A transaction is given up only after its attempt was recorded.
            let Some(attempt) = journal.attempts.get_mut(&step) else { continue };
            attempt.record.dropped = true;
            attempt.revision = None;
            let key = self.place.engine.keys.attempt(&self.id(step));
            changes.push(KeyChange::Put(key, records::write(&attempt.record)));
        }
        changes
    }

    /// Stores the outcome of a step, unless the log has one. Returns the outcome in the log, which is the only one that
    /// the handler may get. Returns `None` if voters have different outcomes, and no majority yet.
    pub(super) async fn note(&self, step: u32, made: &StepAction, answer: StepAnswer) -> Option<StepAnswer> {
        let engine = &self.place.engine;
        if !ReplicaRule::AcknowledgeLast.holds() {
            let calls = self.lock().calls.clone();
            calls.into_iter().for_each(|(backend, id)| engine.runtime.acknowledge(&backend, id));
        }

        // Clocks of replicas differ. If replicas vote, the handler's clock does not advance during a request.
        let at = if engine.voter.is_some() { self.job.record.at } else { engine.now() };
        let own = CallRecord { made: made.clone(), answer, at, version: self.version };
        let stored = match &engine.voter {
            _ if !ReplicaRule::OutcomeFirst.holds() => own,
            Some(voter) => self.elect_outcome(voter, step, &own).await?,
            None => self.store_outcome(step, &own).await,
        };

        self.expect_action(step, &stored.made, made).await;
        Some(self.take_outcome(step, stored))
    }

    /// Stores an outcome as the key's owner. The write does not go through the ledger, where a changed state or a lost
    /// response would end the run: only this run may have the outcome.
    async fn store_outcome(&self, step: u32, outcome: &CallRecord) -> CallRecord {
        let keys = &self.place.engine.keys;
        let id = self.id(step);

        // The condition keeps a late write from giving this outcome to a call that has replaced an undone one.
        let revision = self.job.journal().attempt_revision(step);
        let same_attempt = revision.map(|revision| KeyCondition::Unchanged(keys.attempt(&id), revision));
        let write = JournalWrite {
            key: keys.call(&id),
            value: records::write(outcome),
            when: [self.is_open()].into_iter().chain(same_attempt).collect(),
            with: self.end_wait().into_iter().collect(),
        };
        self.store_if_absent(write).await
    }

    /// Writes a record unless it exists, and returns what the log has: the first writer wins. Ends the run if the record
    /// does not exist and may not be written any more.
    pub(super) async fn store_if_absent<T: DeserializeOwned>(&self, record: JournalWrite) -> T {
        let engine = &self.place.engine;
        let JournalWrite { key, value, mut when, mut with } = record;
        when.push(KeyCondition::Absent(key.clone()));
        with.push(KeyChange::Put(key.clone(), value.clone()));
        let write = KeyWrite {
            guards: engine.guards(&self.place.key, self.place.epoch),
            when,
            then: with,
            otherwise: vec![KeySpan::one(key)],
            ..KeyWrite::default()
        };

        // After a lost response the write is repeated, and finds its own record.
        let written = engine.until_done(|| async {
            match engine.environment.write(write.clone()).await {
                Err(error) if is_over(&error) => Ok(None),
                written => written.map(Some),
            }
        });
        let stored = match written.await {
            Some(KeyWriteReply::Done { .. }) => Some(value),
            Some(KeyWriteReply::ConditionFailed { read }) => read.into_first().map(|found| found.value),
            None => return self.stop(RunStop::Fenced).await,
        };
        self.parse_or_reload(stored.as_deref()).await
    }

    /// Decodes a record of the journal. Ends the run if there is none: the request has changed or ended.
    pub(super) async fn parse_or_reload<T: DeserializeOwned>(&self, value: Option<&[u8]>) -> T {
        if let Some(record) = value.and_then(records::read) {
            return record;
        }
        self.stop(RunStop::Reload).await
    }

    /// Adds an outcome that the log has to this replica's copy of the journal, and returns it for the handler.
    pub(super) fn take_outcome(&self, step: u32, stored: CallRecord) -> StepAnswer {
        {
            let mut progress = self.lock();
            progress.clock = progress.clock.max(stored.at);
        }

        let answer = stored.answer.clone();
        let before = self.job.journal().outcomes.insert(step, stored);
        assert!(
            before.is_none_or(|before| before.answer == answer),
            "the outcome of step {step} has changed"
        );
        answer
    }

    /// Returns the condition that the request has not changed since it was read.
    pub(super) fn is_open(&self) -> KeyCondition {
        let request = self.place.engine.keys.request(&self.place.key, &self.job.id);
        KeyCondition::Unchanged(request, self.job.revision)
    }
}
