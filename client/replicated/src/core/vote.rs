//! Voting: all replicas run every request, and a majority must agree before any call or reply is sent.
//!
//! Before a request is completed, each replica writes its result: its *vote*. The result of a majority goes into the
//! log. A replica with another result has other code, another clock, or faulty memory; it stops and reports the
//! difference. The steps before that are voted on in `election`, and shims count the copies of each call.
//!
//! Only votes on the same state and the same record of the request are compared. A slow replica may have run the request
//! on an older state, or with the version that it had before, which is not a fault.

use super::engine::ReplicaEngine;
use super::job::parse;
use super::rules::ReplicaRule;
use crate::message::shortened;
use crate::records::{self, ReplyRecord, VoteRecord};
use oarlock_client::KeyValue;
use oarlock_steps::{KeyChange, KeyCondition, KeySnapshot, KeySpan, KeyWrite, KeyWriteReply};
use std::collections::BTreeMap;

/// Number of characters that are shown before the first difference.
const CONTEXT: usize = 40;

/// Replica that votes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Voter {
    /// Unique name of the replica.
    pub(crate) replica: String,
    /// Number of replicas.
    pub(crate) of: usize,
}

impl Voter {
    pub(super) fn is_majority(&self, count: usize) -> bool {
        count > self.of / 2
    }
}

/// Result of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaBallot {
    pub(crate) id: String,
    pub(crate) vote: VoteRecord,
    /// Conditions for the vote to count: the request is open, and the state has not changed since the handler ran on
    /// it.
    pub(crate) when: Vec<KeyCondition>,
}

/// Result of a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoteVerdict {
    /// A majority has the same result as this replica.
    Agreed,
    /// The vote is void: other replicas have completed the request, or the state has changed.
    Over,
    /// A majority has another result.
    Alone,
}

impl ReplicaEngine {
    /// Writes this replica's vote, and waits for a majority.
    pub(crate) async fn vote(&self, voter: &Voter, key: &str, ballot: &ReplicaBallot) -> VoteVerdict {
        let all = self.keys.votes(key, &ballot.id);
        let (mut seen, mut is_told) = (self.cast(voter, key, ballot, &all).await, false);
        for attempt in 1.. {
            let Some(votes) = &seen else { return self.compare(voter, key, ballot).await };
            match self.count(voter, key, ballot, votes.below(&all)) {
                Ok(Some(verdict)) => return verdict,
                Ok(None) => {}
                Err(split) if !is_told => {
                    is_told = true;
                    self.runtime.report(split);
                }
                Err(_) => {}
            }
            self.runtime.pause(attempt).await;
            seen = self.read_votes(ballot, &all).await;
        }
        unreachable!("attempts never run out")
    }

    /// Writes a vote, and reads all votes. Returns `None` if they do not count any more.
    async fn cast(&self, voter: &Voter, key: &str, ballot: &ReplicaBallot, all: &str) -> Option<KeySnapshot> {
        let own = self.keys.vote(key, &ballot.id, &voter.replica);
        let write = KeyWrite {
            when: ballot.when.clone(),
            then: vec![KeyChange::Put(own, records::write(&ballot.vote))],
            read: vec![KeySpan::below(all)],
            ..KeyWrite::default()
        };
        match self.until_done(|| self.environment.write(write.clone())).await {
            KeyWriteReply::Done { read: seen, .. } => Some(seen),
            KeyWriteReply::ConditionFailed { .. } => None,
        }
    }

    /// Reads all votes. Returns `None` if they do not count any more.
    async fn read_votes(&self, ballot: &ReplicaBallot, all: &str) -> Option<KeySnapshot> {
        let conditions = ballot.when.iter().map(|condition| KeySpan::one(condition.key()));
        let wanted: Vec<KeySpan> = conditions.chain([KeySpan::below(all)]).collect();
        let seen = self.until_done(|| self.environment.read(wanted.clone())).await;
        ballot.when.iter().all(|condition| condition.holds(seen.get(condition.key()))).then_some(seen)
    }

    /// Returns the result of the vote, if there is one yet. An error means that there will never be a majority.
    fn count<'a>(
        &self,
        voter: &Voter,
        key: &str,
        ballot: &ReplicaBallot,
        votes: impl Iterator<Item = (&'a str, &'a KeyValue)>,
    ) -> Result<Option<VoteVerdict>, String> {
        let mut groups: BTreeMap<String, (usize, String)> = BTreeMap::new();
        let votes = votes.filter_map(|(_, record)| records::read::<VoteRecord>(&record.value));
        for vote in votes.filter(|vote| vote.basis == ballot.vote.basis) {
            groups.entry(vote.digest).or_insert((0, vote.what)).0 += 1;
        }
        let all: usize = groups.values().map(|(count, _)| count).sum();
        let Some((digest, (count, theirs))) = groups.iter().max_by_key(|(_, (count, _))| *count) else {
            return Ok(None);
        };
        if !voter.is_majority(*count) {
            let request = format!("request {:?} of {key:?}", ballot.id);
            let different: Vec<&String> = groups.values().map(|(_, what)| what).collect();
            let split =
                format!("no majority has come to the same in {request}, so it stays open: {different:?}");
            return if all >= voter.of { Err(split) } else { Ok(None) };
        }
        if *digest == ballot.vote.digest {
            return Ok(Some(VoteVerdict::Agreed));
        }
        self.halt_alone(voter, key, ballot, theirs);
        Ok(Some(VoteVerdict::Alone))
    }

    /// Compares this replica's result with that of faster replicas, which is stored with the reply.
    async fn compare(&self, voter: &Voter, key: &str, ballot: &ReplicaBallot) -> VoteVerdict {
        let name = self.keys.reply(key, &ballot.id);
        let seen = self.until_done(|| self.environment.read(vec![KeySpan::one(name.clone())])).await;
        let reply = seen.get(&name).and_then(|found| parse::<ReplyRecord>(&name, &found.value).ok());
        match reply.and_then(|record| record.vote) {
            Some(theirs) if has_same_inputs(&ballot.vote, &theirs) && theirs.digest != ballot.vote.digest => {
                self.halt_alone(voter, key, ballot, &theirs.what);
                VoteVerdict::Alone
            }
            Some(_) | None => VoteVerdict::Over,
        }
    }

    fn halt_alone(&self, voter: &Voter, key: &str, ballot: &ReplicaBallot, theirs: &str) {
        let (own, theirs) = difference(&ballot.vote.what, theirs);
        let (replica, id) = (&voter.replica, &ballot.id);
        self.halt(format!(
            "replica {replica:?} stops: in request {id:?} of {key:?} it has come to \"{own}\", where the majority has \
             \"{theirs}\". Look for other code under the same version, another clock, time zone or random number, or for bad memory"
        ));
    }
}

/// Returns whether two runs had the same state and the same version, so that their results must be equal.
fn has_same_inputs(own: &VoteRecord, theirs: &VoteRecord) -> bool {
    let is_same_request = theirs.request.is_none() || theirs.request == own.request;
    theirs.basis == own.basis && (is_same_request || !ReplicaRule::SameRequest.holds())
}

/// Returns the parts of two texts that begin shortly before their first difference.
fn difference(one: &str, other: &str) -> (String, String) {
    let same = one.chars().zip(other.chars()).take_while(|(one, other)| one == other).count();
    let from = |text: &str| {
        let rest: String = text.chars().skip(same.saturating_sub(CONTEXT)).collect();
        shortened(&rest)
    };
    (from(one), from(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_differs_is_shown_however_long_the_rest_is() {
        let long = "é".repeat(5000);
        let (one, other) = difference(&format!("{long}1{long}"), &format!("{long}2"));
        assert!(one.chars().nth(CONTEXT) == Some('1') && other.ends_with('2'), "{one} {other}");
        assert_eq!(difference("", "a"), (String::new(), "a".to_owned()));
    }
}
