//! Turn of a request in its lane: reads the request from the log, and runs it unless it has ended or is set aside.

use super::engine::ReplicaEngine;
use super::job::{RequestJob, RequestLookup, load};
use super::ledger::{LedgerRefusal, is_over};
use super::rules::ReplicaRule;
use super::run::{HandlerRun, RunContext, RunOutcome};
use crate::records::{self, HandlerMismatch, ReplyRecord};
use oarlock_steps::{KeyChange, KeyCondition, KeySpan, KeyWrite};

/// Number of attempts that determines the interval between checks whether an operator has changed a request.
const CHECK_PAUSE: u32 = 16;

/// Request in its lane.
pub(super) struct QueuedRequest {
    pub(super) id: String,
    /// The request as it was stored a moment ago, which saves reading it.
    pub(super) fresh: Option<RequestJob>,
    /// True if this lane has given the request a turn before.
    pub(super) has_had_turn: bool,
}

/// End of a turn.
pub(super) enum TurnResult {
    /// The reply is in the ledger.
    Ended,
    /// The request was completed before.
    Replied(ReplyRecord),
    Aside(AsideRequest),
    /// Neither the request nor a reply exists.
    Nothing,
    /// The log differs from what the lane knows.
    Refused(LedgerRefusal),
}

/// Request that the log has as set aside.
pub(super) struct AsideRequest {
    pub(super) mismatch: HandlerMismatch,
    pub(super) holds_key: bool,
    /// Revision of the request's record.
    pub(super) revision: u64,
}

impl QueuedRequest {
    pub(super) async fn run(mut self, place: RunContext) -> TurnResult {
        // A request that is set aside gets one more try in each lane. Its lane lasts as long as the replica has the slot,
        // so that is one try for each start of a replica, and for each move of the slot.
        let mut may_retry = !self.has_had_turn && ReplicaRule::RetryAtStart.holds();
        loop {
            let job = match self.read(&place).await {
                RequestLookup::Open(job) => *job,
                RequestLookup::Replied(record) => return TurnResult::Replied(record),
                RequestLookup::Nothing => return TurnResult::Nothing,
            };

            if let Some(mismatch) = job.record.aside.clone() {
                if !may_retry {
                    let holds_key = job.record.holds_key;
                    return TurnResult::Aside(AsideRequest { mismatch, holds_key, revision: job.revision });
                }
                may_retry = false;
                if let Err(refusal) = retry(&place, &job).await {
                    return TurnResult::Refused(refusal);
                }
                continue;
            }

            may_retry = false;
            if place.engine.voter.is_some()
                && ReplicaRule::SameState.holds()
                && !self.is_current(&place).await
            {
                return TurnResult::Refused(LedgerRefusal::Basis);
            }
            let changed = changed_in_log(&place.engine, &place.key, &self.id, job.revision);
            let outcome = tokio::select! {
                biased;
                outcome = HandlerRun::run(place.clone(), job) => outcome,
                () = changed => RunOutcome::Refused(LedgerRefusal::Basis),
            };
            match outcome {
                RunOutcome::Ended => return TurnResult::Ended,
                RunOutcome::Refused(refusal) => return TurnResult::Refused(refusal),
                RunOutcome::Changed => {}
            }
        }
    }

    async fn read(&mut self, place: &RunContext) -> RequestLookup {
        if let Some(job) = self.fresh.take() {
            assert!(!self.has_had_turn, "an earlier turn may have written to the journal");
            return RequestLookup::Open(Box::new(job));
        }

        let engine = &place.engine;
        let found =
            engine.until_done(|| load(engine.environment.as_ref(), &engine.keys, &place.key, &self.id)).await;
        if let RequestLookup::Open(job) = &found {
            job.resume();
        }
        found
    }

    /// Returns whether the state in the log has not changed since it was read. If replicas vote, faster ones may have
    /// changed it.
    async fn is_current(&self, place: &RunContext) -> bool {
        let engine = &place.engine;
        let state = engine.keys.state(&place.key);
        let request = engine.keys.request(&place.key, &self.id);
        let wanted = vec![KeySpan::one(state.clone()).keys_only(), KeySpan::one(request.clone()).keys_only()];
        let seen = engine.until_done(|| engine.environment.read(wanted.clone())).await;

        // If the request is completed, the state may already include its changes.
        seen.get(&request).is_some() && seen.revision_of(&state) == place.ledger.revision()
    }
}

/// Lets a request that is set aside run again, unless it has changed since it was read. The change is written first, so
/// that operators see the request run, and other voters run it, too.
async fn retry(place: &RunContext, job: &RequestJob) -> Result<(), LedgerRefusal> {
    let engine = &place.engine;
    let request = engine.keys.request(&place.key, &job.id);
    let write = KeyWrite {
        guards: engine.guards(&place.key, place.epoch),
        when: vec![KeyCondition::Unchanged(request.clone(), job.revision)],
        then: vec![
            KeyChange::Put(request, records::write(&job.record.retried())),
            KeyChange::Delete(engine.keys.wait(&place.key, &job.id)),
        ],
        ..KeyWrite::default()
    };
    let written = engine.until_done(|| async {
        match engine.environment.write(write.clone()).await {
            Err(error) if is_over(&error) => Ok(Err(LedgerRefusal::Epoch)),
            written => written.map(|_| Ok(())),
        }
    });
    written.await
}

/// Waits until a request has changed or ended since this revision, for example by an operator's command.
pub(super) async fn changed_in_log(engine: &ReplicaEngine, key: &str, id: &str, revision: u64) {
    loop {
        engine.runtime.pause(CHECK_PAUSE).await;
        if request_revision(engine, key, id).await != revision {
            return;
        }
    }
}

/// Reads the revision of a request's record; 0 if the request has ended.
pub(super) async fn request_revision(engine: &ReplicaEngine, key: &str, id: &str) -> u64 {
    let request = engine.keys.request(key, id);
    let wanted = vec![KeySpan::one(request.clone()).keys_only()];
    engine.until_done(|| engine.environment.read(wanted.clone())).await.revision_of(&request)
}
