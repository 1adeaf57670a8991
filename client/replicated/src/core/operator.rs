//! Changes that an operator makes to requests that cannot be completed without help.
//!
//! The owner of the request may continue it at the same time. To prevent conflicts, the changes of operators and of
//! owners are both rejected if the request has changed since it was read.

use super::job::{call_id, parse};
use super::rules::ReplicaRule;
use crate::message::Response;
use crate::records::{
    self, AttemptRecord, CallRecord, HandlerReply, RequestRecord, ServiceKeys, StepAnswer, UnknownStep,
    WaitRecord,
};
use oarlock_client::Error;
use oarlock_steps::{Environment, KeyChange, KeyCondition, KeySnapshot, KeySpan, KeyWrite, micros};

/// Outcome of a call, entered by an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallSettlement {
    /// The call was executed, and this is the service's response.
    Answered(Response),
    /// The call was not executed, and will not be. It is sent again now.
    NotDone,
}

/// Ends a request with a reply. Returns `false` if the request is not open any more.
pub(crate) async fn end(
    environment: &dyn Environment,
    keys: &ServiceKeys,
    (key, id): (&str, &str),
    reply: &HandlerReply,
) -> Result<bool, Error> {
    let (request, replied) = (keys.request(key, id), keys.reply(key, id));
    loop {
        let seen =
            environment.read(vec![KeySpan::one(request.clone()), KeySpan::one(replied.clone())]).await?;
        let Some(found) = seen.get(&request).filter(|_| seen.get(&replied).is_none()) else {
            return Ok(false);
        };
        let record = parse::<RequestRecord>(&request, &found.value)?;
        let record = record.replied(micros(environment.now()), reply.clone(), None);
        let mut write = KeyWrite {
            when: vec![unchanged(&seen, &request), KeyCondition::Absent(replied.clone())],
            then: vec![
                KeyChange::Put(replied.clone(), records::write(&record)),
                KeyChange::Delete(request.clone()),
                KeyChange::Delete(keys.wait(key, id)),
                KeyChange::DeletePrefix(keys.journal(key, id)),
                KeyChange::DeletePrefix(keys.attempts(key, id)),
                KeyChange::DeletePrefix(keys.votes(key, id)),
            ],
            ..KeyWrite::default()
        };
        if !ReplicaRule::OperatorLooks.holds() {
            write.when.clear();
        }
        if environment.write(write).await?.is_done() {
            return Ok(true);
        }
    }
}

/// Lets a request that is set aside run again. Returns `false` if it is not set aside.
pub(crate) async fn retry(
    environment: &dyn Environment,
    keys: &ServiceKeys,
    (key, id): (&str, &str),
) -> Result<bool, Error> {
    let request = keys.request(key, id);
    loop {
        let seen = environment.read(vec![KeySpan::one(request.clone())]).await?;
        let Some(found) = seen.get(&request) else { return Ok(false) };
        let record = parse::<RequestRecord>(&request, &found.value)?;
        if record.aside.is_none() {
            return Ok(false);
        }

        // Only an operator can know that no step of an earlier release is missing in the journal.
        let record = RequestRecord { allows_higher_version: true, ..record.retried() };
        let write = KeyWrite {
            when: vec![unchanged(&seen, &request)],
            then: vec![
                KeyChange::Put(request.clone(), records::write(&record)),
                KeyChange::Delete(keys.wait(key, id)),
            ],
            ..KeyWrite::default()
        };
        if environment.write(write).await?.is_done() {
            return Ok(true);
        }
    }
}

/// Stores the outcome of the call that a request waits for. Returns `false` if the request does not wait for a call, or
/// if the outcome must be entered at a shim.
pub(crate) async fn settle(
    environment: &dyn Environment,
    keys: &ServiceKeys,
    service: &str,
    (key, id): (&str, &str),
    settlement: &CallSettlement,
) -> Result<bool, Error> {
    let (request, wait) = (keys.request(key, id), keys.wait(key, id));
    let seen = environment.read(vec![KeySpan::one(request.clone()), KeySpan::one(wait.clone())]).await?;
    let waits = seen.get(&wait).and_then(|found| records::read::<WaitRecord>(&found.value)?.unknown);
    let Some((found, UnknownStep { step, has_shim: false, .. })) = seen.get(&request).zip(waits) else {
        return Ok(false);
    };
    let version = parse::<RequestRecord>(&request, &found.value)?.version;
    let call = call_id(service, key, id, step);
    let (call, attempt) = (keys.call(&call), keys.attempt(&call));
    let noted = environment.read(vec![KeySpan::one(attempt.clone()), KeySpan::one(call.clone())]).await?;
    let Some(found) = noted.get(&attempt).filter(|_| noted.get(&call).is_none()) else { return Ok(false) };
    let record = parse::<AttemptRecord>(&attempt, &found.value)?;
    if record.undone {
        return Ok(false);
    }
    let change = match settlement {
        CallSettlement::Answered(response) => {
            let (made, answer) = (record.made, StepAnswer::Response(response.clone()));
            let record = CallRecord { made, answer, at: micros(environment.now()), version };
            KeyChange::Put(call.clone(), records::write(&record))
        }
        CallSettlement::NotDone => {
            let record = AttemptRecord { undone: true, ..record };
            KeyChange::Put(attempt.clone(), records::write(&record))
        }
    };
    let mut write = KeyWrite {
        when: vec![unchanged(&seen, &request), unchanged(&noted, &attempt), KeyCondition::Absent(call)],
        then: vec![change, KeyChange::Delete(wait)],
        ..KeyWrite::default()
    };
    if !ReplicaRule::OperatorLooks.holds() {
        write.when.clear();
    }
    Ok(environment.write(write).await?.is_done())
}

fn unchanged(seen: &KeySnapshot, key: &str) -> KeyCondition {
    KeyCondition::Unchanged(key.to_owned(), seen.revision_of(key))
}
