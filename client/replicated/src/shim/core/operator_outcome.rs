//! Stores the outcome of a call that an operator has found out.

use super::rules::ShimRule;
use super::{ShimProtocol, StoredReply};
use crate::shim::records::{CallName, CallState, OpenRecord, StoredCall};
use oarlock_client::{Error, KeyValue};
use oarlock_steps::{KeyChange, KeyCondition, KeySpan, KeyWrite};

/// Outcome of a call, found out by an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallFinding {
    /// The backend has executed the call, with this response.
    Executed(StoredReply),
    /// The backend has not executed the call, and will not. The call is sent when a caller repeats it.
    NotExecuted,
}

/// Result of storing an outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SettleResult {
    Done,
    /// The call was only listed, because its caller has gone on without the outcome. It is not listed any more.
    Cleared,
    /// The call does not exist, or was deleted.
    Missing,
    /// A shim works on the call, or did so until a moment ago, and may find out the outcome itself.
    UnderWay,
    /// The call has a response already. Contains its status, unless the caller has acknowledged it.
    Answered(Option<u16>),
    /// The call has changed since the operator listed it.
    Changed,
}

impl ShimProtocol {
    /// Stores an outcome, unless the call has a response. `seen` is the revision of the call's open record when the
    /// operator listed it.
    pub(crate) async fn decide(
        &self,
        name: &CallName,
        seen: Option<u64>,
        outcome: &CallFinding,
    ) -> Result<SettleResult, Error> {
        let (key, open) = (self.place.record(name), self.place.open(name));
        loop {
            let found =
                self.environment.read(vec![KeySpan::one(key.clone()), KeySpan::one(open.clone())]).await?;
            let entry = found.get(&open);
            if ShimRule::AsSeen.holds() && seen.is_some() && entry.map(|entry| entry.mod_revision) != seen {
                return Ok(SettleResult::Changed);
            }

            let stored = found.get(&key);
            let record = stored.and_then(|stored| StoredCall::read(&stored.value));
            let is_acknowledged =
                record.as_ref().is_some_and(|record| record.state == CallState::Acknowledged);
            if let Some(entry) = entry.filter(|_| stored.is_none() || is_acknowledged) {
                match self.clear_entry(&open, entry).await? {
                    Some(result) => return Ok(result),
                    None => continue,
                }
            }

            let (Some(stored), Some(record)) = (stored, record) else { return Ok(SettleResult::Missing) };
            let was_interrupted = entry
                .and_then(|entry| serde_json::from_slice::<OpenRecord>(&entry.value).ok())
                .is_some_and(|open| !open.waiting.is_empty());
            match (&record.state, outcome) {
                (CallState::Unknown(_) | CallState::Interrupted(_), _) => {}
                // The first copy of the call was interrupted, and a shim is sending the call again. The operator's
                // outcome takes precedence over the response that this shim gets.
                (CallState::Forwarding(_), CallFinding::Executed(_)) if was_interrupted => {}
                (CallState::Forwarding(_), _) => return Ok(SettleResult::UnderWay),
                (CallState::Replied(reply), _) => return Ok(SettleResult::Answered(Some(reply.status))),
                (CallState::Acknowledged, _) => return Ok(SettleResult::Answered(None)),
            }
            let revision = stored.mod_revision;
            let write = match outcome {
                CallFinding::Executed(reply) => {
                    let record = StoredCall { state: CallState::Replied(reply.clone()), ..record };
                    self.answer_write(name, revision, &record)
                }
                CallFinding::NotExecuted => KeyWrite {
                    when: vec![KeyCondition::Unchanged(key.clone(), revision)],
                    then: vec![KeyChange::Delete(key.clone()), KeyChange::Delete(open.clone())],
                    ..KeyWrite::default()
                },
            };
            // If a shim has found out the outcome in the meantime, the shim's outcome takes precedence.
            if self.environment.write(write).await?.is_done() {
                return Ok(SettleResult::Done);
            }
        }
    }

    /// Removes a call that no caller waits for from the list of open calls. Returns `None` if its entry has changed.
    async fn clear_entry(&self, key: &str, entry: &KeyValue) -> Result<Option<SettleResult>, Error> {
        // A shim that still waits for the backend removes the entry itself.
        let shim =
            serde_json::from_slice::<OpenRecord>(&entry.value).map(|open| open.shim).unwrap_or_default();
        if !shim.is_empty()
            && self.environment.read(vec![KeySpan::one(shim.clone())]).await?.get(&shim).is_some()
        {
            return Ok(Some(SettleResult::UnderWay));
        }

        let write = KeyWrite {
            when: vec![KeyCondition::Unchanged(key.to_owned(), entry.mod_revision)],
            then: vec![KeyChange::Delete(key.to_owned())],
            ..KeyWrite::default()
        };
        Ok(self.environment.write(write).await?.is_done().then_some(SettleResult::Cleared))
    }
}
