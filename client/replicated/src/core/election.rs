//! Election of a step's records by replicas that vote, so that one faulty voter cannot define the journal.
//!
//! Each voter writes a hash of its attempt, and later of its outcome. A voter that sees a majority for its own hash writes
//! the record, unless it exists. Votes only elect the record: every voter then goes on with what the log has.

use super::job::StoredAttempt;
use super::journal::JournalWrite;
use super::rules::ReplicaRule;
use super::run::HandlerRun;
use super::vote::Voter;
use crate::records::{self, AttemptRecord, CallRecord, StepAnswer, StepPhase, StepVoteRecord};
use oarlock_steps::{KeyChange, KeyCondition, KeySnapshot, KeySpan, KeyWrite, KeyWriteReply};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Number of times that votes are read without a pause. Healthy voters are usually less than a write apart.
const QUICK_READS: u32 = 4;
/// Number of pauses after which a missing majority is reported: a few seconds.
const QUIET_PAUSES: u32 = 8;

/// State of an election, for one voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StepTally {
    /// A majority has voted like this voter.
    Majority,
    /// No majority has, and some voter has voted differently.
    Split,
    /// Too few have voted.
    Open,
}

impl HandlerRun {
    /// Votes for an attempt, and waits until the log has one. Ends the run if that is for another action. `with` are
    /// changes that belong to the attempt.
    pub(super) async fn elect_attempt(
        &self,
        voter: &Voter,
        step: u32,
        own: &AttemptRecord,
        with: Vec<KeyChange>,
    ) -> AttemptRecord {
        // Voters before release 0.6 elect no attempt, and store only the outcome. That ends this election, too.
        let keys = &self.place.engine.keys;
        let mut when = self.vote_conditions();
        when.push(KeyCondition::Absent(keys.call(&self.id(step))));

        let record =
            JournalWrite { key: keys.attempt(&self.id(step)), value: records::write(own), when, with };
        let stored: AttemptRecord = if ReplicaRule::ElectAttempt.holds() {
            let elected = self.elect(voter, step, self.step_vote(StepPhase::Attempt, own), record).await;
            elected.expect("the election of an attempt outlasts a split")
        } else {
            self.store_if_absent(record).await
        };

        self.job.journal().attempts.insert(step, StoredAttempt { record: stored.clone(), revision: None });
        self.expect_action(step, &stored.made, &own.made).await;
        stored
    }

    /// Votes for an outcome, and waits until the log has one. Returns `None` if the votes are split, so that the voter
    /// asks for the outcome again: an unknown one may have become known.
    pub(super) async fn elect_outcome(
        &self,
        voter: &Voter,
        step: u32,
        own: &CallRecord,
    ) -> Option<CallRecord> {
        let record = JournalWrite {
            key: self.place.engine.keys.call(&self.id(step)),
            value: records::write(own),
            when: self.vote_conditions(),
            with: self.end_wait().into_iter().collect(),
        };
        if !ReplicaRule::ElectOutcome.holds() {
            return Some(self.store_if_absent(record).await);
        }

        // A proxy gives each copy of a response the time at which it has passed.
        let mut compared = own.answer.clone();
        if let StepAnswer::Response(response) = &mut compared {
            response.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("date"));
        }
        self.elect(voter, step, self.step_vote(StepPhase::Outcome, &compared), record).await
    }

    fn step_vote(&self, phase: StepPhase, choice: &impl Serialize) -> StepVoteRecord {
        let choice = serde_json::to_string(choice).expect("a record has only text for keys");
        StepVoteRecord { basis: self.basis(), phase, choice: records::asked("", &choice) }
    }

    /// Casts a vote, and returns the record that is elected. Returns `None` if votes on an outcome are split.
    async fn elect<T: DeserializeOwned>(
        &self,
        voter: &Voter,
        step: u32,
        vote: StepVoteRecord,
        record: JournalWrite,
    ) -> Option<T> {
        let engine = &self.place.engine;
        let votes = engine.keys.votes(&self.place.key, &self.job.id);
        let mut when = record.when.clone();
        when.push(KeyCondition::Absent(record.key.clone()));

        let cast = KeyWrite {
            when: when.clone(),
            then: vec![KeyChange::Put(
                engine.keys.step_vote(&self.id(step), &voter.replica),
                records::write(&vote),
            )],
            read: vec![KeySpan::below(&votes)],
            otherwise: vec![KeySpan::one(record.key.clone())],
            ..KeyWrite::default()
        };
        let (mut is_running, mut seen) =
            match engine.until_done(|| engine.environment.write(cast.clone())).await {
                KeyWriteReply::Done { read, .. } => (true, read),
                KeyWriteReply::ConditionFailed { read } => (false, read),
            };

        let mut wanted = vec![KeySpan::one(record.key.clone()), KeySpan::below(&votes)];
        wanted.extend(record.when.iter().map(|condition| KeySpan::one(condition.key()).keys_only()));
        let mut reads = 0;
        while is_running {
            match tally(voter, step, &vote, &seen, &votes) {
                StepTally::Majority => return Some(self.store_if_absent(record).await),
                StepTally::Split if vote.phase == StepPhase::Outcome && reads >= QUICK_READS => return None,
                StepTally::Split | StepTally::Open => {
                    if let Some(pauses) = reads.checked_sub(QUICK_READS) {
                        let reason = format!("no majority of the voters agrees on step {step} yet");
                        self.wait_for_voters(pauses, &reason).await;
                    }
                }
            }
            reads += 1;
            seen = engine.until_done(|| engine.environment.read(wanted.clone())).await;
            is_running = when.iter().all(|condition| condition.holds(seen.get(condition.key())));
        }

        // Either another voter has written the record, or the request or the state has changed.
        Some(self.parse_or_reload(seen.get(&record.key).map(|found| &found.value[..])).await)
    }

    /// Pauses while other voters work. Reports the reason only when that takes long.
    pub(super) async fn wait_for_voters(&self, pauses: u32, reason: &str) {
        if pauses < QUIET_PAUSES {
            self.place.engine.runtime.pause(pauses).await;
        } else {
            self.wait_for_majority(pauses, reason).await;
        }
    }
}

/// Counts the votes below the prefix `votes` that are on the same record and the same state as `own`.
fn tally(voter: &Voter, step: u32, own: &StepVoteRecord, seen: &KeySnapshot, votes: &str) -> StepTally {
    let is_on_step = |name: &str| name.split_once('/').is_some_and(|(_, number)| number.parse() == Ok(step));
    let (same, others): (Vec<_>, Vec<_>) = seen
        .below(votes)
        .filter(|(name, _)| is_on_step(name))
        .filter_map(|(_, found)| records::read::<StepVoteRecord>(&found.value))
        .filter(|vote| vote.basis == own.basis && vote.phase == own.phase)
        .partition(|vote| vote.choice == own.choice);

    if voter.is_majority(same.len()) {
        StepTally::Majority
    } else if others.is_empty() {
        StepTally::Open
    } else {
        StepTally::Split
    }
}
