//! Request that is to be completed, with this replica's copy of its journal.

use crate::call::CallId;
use crate::records::{
    self, AttemptRecord, CallRecord, HandlerMismatch, ReplyRecord, RequestRecord, ServiceKeys, StateValues,
    WaitRecord,
};
use oarlock_client::Error;
use oarlock_steps::{Environment, KeySnapshot, KeySpan};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Request that was stored and is not completed yet.
pub(crate) struct RequestJob {
    pub(crate) id: String,
    pub(crate) record: RequestRecord,
    /// Revision of the request's record.
    pub(crate) revision: u64,
    journal: Mutex<RequestJournal>,
}

/// Steps of a request, as this replica has read or written them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestJournal {
    /// Outcomes that the log has.
    pub(crate) outcomes: BTreeMap<u32, CallRecord>,
    pub(crate) attempts: BTreeMap<u32, StoredAttempt>,
    /// Step that a release before 0.6 may have begun without a record.
    resumed: Option<u32>,
    pub(crate) wait: WaitState,
}

/// Attempt that the log has, or that is on its way there.
#[derive(Clone, Debug)]
pub(crate) struct StoredAttempt {
    pub(crate) record: AttemptRecord,
    /// Revision of the record, if it is known.
    pub(crate) revision: Option<u64>,
}

impl RequestJournal {
    /// Returns whether a run has given up this step, and begun a later one.
    pub(crate) fn is_dropped(&self, step: u32) -> bool {
        self.attempts.get(&step).is_some_and(|attempt| attempt.record.dropped)
    }

    /// Returns the revision of a step's attempt: 0 if there is none, and `None` if the revision is not known.
    pub(crate) fn attempt_revision(&self, step: u32) -> Option<u64> {
        self.attempts.get(&step).map_or(Some(0), |attempt| attempt.revision)
    }

    /// Returns the first step that has no outcome, and may still get one.
    pub(crate) fn first_open_step(&self) -> u32 {
        let is_open = |step: &u32| !self.outcomes.contains_key(step) && !self.is_dropped(*step);
        (0..u32::MAX).find(is_open).expect("a journal has fewer steps")
    }

    /// Returns the last step that may have had an effect.
    fn last_step(&self) -> Option<u32> {
        let attempt = self.attempts.iter().rev().find(|(_, attempt)| !attempt.record.undone);
        attempt.map(|(step, _)| *step).max(self.outcomes.keys().next_back().copied())
    }
}

/// Reason why a request waits, and whether it was stored for other processes.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitState {
    /// Record in the log, if it was read.
    pub(crate) stored: Option<WaitRecord>,
    /// True if the log may contain a record.
    pub(crate) is_stored: bool,
    /// Time at which the request began to wait, in microseconds since 1970.
    pub(crate) since: Option<u64>,
    /// Time of the last record, in microseconds since 1970.
    pub(crate) stored_at: u64,
}

/// State of a request in the log.
pub(crate) enum RequestLookup {
    Open(Box<RequestJob>),
    Replied(ReplyRecord),
    /// Neither the request nor a reply exists.
    Nothing,
}

/// Result for clients that wait for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JobResult {
    Replied(ReplyRecord),
    Aside(HandlerMismatch),
    /// Neither the request nor a reply exists.
    Nothing,
}

impl RequestJob {
    pub(crate) fn new(id: String, record: RequestRecord, revision: u64) -> Self {
        Self { id, record, revision, journal: Mutex::default() }
    }

    pub(crate) fn journal(&self) -> MutexGuard<'_, RequestJournal> {
        // Nothing panics while this lock is held.
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the request was read from the log. A release before 0.6 may then have begun the first step without an
    /// outcome, and left no record of it. It has begun no later one, because it stored all earlier outcomes first.
    pub(crate) fn resume(&self) {
        let mut journal = self.journal();
        journal.resumed = Some(journal.first_open_step());
    }

    /// Returns whether the result of a step is known.
    pub(crate) fn is_answered(&self, step: u32) -> bool {
        self.journal().outcomes.contains_key(&step)
    }

    /// Returns whether a step without a result may have begun before.
    pub(crate) fn is_resumed(&self, step: u32) -> bool {
        self.journal().resumed == Some(step)
    }

    /// Returns whether the log may have steps of this request.
    pub(crate) fn may_have_steps(&self) -> bool {
        let journal = self.journal();
        journal.resumed.is_some() || !journal.attempts.is_empty()
    }

    /// Returns the version of the handler that has made the last step, or that the request was stored for.
    pub(crate) fn recorded_version(&self) -> u32 {
        let journal = self.journal();
        let Some(last) = journal.last_step() else { return self.record.version };
        let of_attempt = journal.attempts.get(&last).and_then(|attempt| attempt.record.version);
        let of_outcome = journal.outcomes.values().next_back().map(|outcome| outcome.version);
        of_attempt.or(of_outcome).unwrap_or(self.record.version)
    }

    /// Returns whether the last record is by a release that records each step before it begins. Otherwise the next step
    /// may have begun, too.
    pub(crate) fn has_complete_journal(&self) -> bool {
        let journal = self.journal();
        match journal.last_step() {
            Some(last) => journal.attempts.get(&last).is_some_and(|attempt| attempt.record.version.is_some()),
            None => self.record.records_steps,
        }
    }
}

/// Reads a request with its journal, all at one revision.
pub(crate) async fn load(
    environment: &dyn Environment,
    keys: &ServiceKeys,
    key: &str,
    id: &str,
) -> Result<RequestLookup, Error> {
    let wanted = vec![
        KeySpan::one(keys.request(key, id)),
        KeySpan::one(keys.reply(key, id)),
        KeySpan::below(&keys.journal(key, id)),
        KeySpan::below(&keys.attempts(key, id)),
        KeySpan::one(keys.wait(key, id)),
    ];
    request_in(keys, key, id, &environment.read(wanted).await?)
}

/// Returns the state of a key in a snapshot, and its revision.
pub(crate) fn state(keys: &ServiceKeys, key: &str, seen: &KeySnapshot) -> Result<(StateValues, u64), Error> {
    let name = keys.state(key);
    let Some(record) = seen.get(&name) else { return Ok((StateValues::new(), 0)) };
    Ok((parse(&name, &record.value)?, record.mod_revision))
}

/// Returns the state of a request in a snapshot.
pub(crate) fn request_in(
    keys: &ServiceKeys,
    key: &str,
    id: &str,
    seen: &KeySnapshot,
) -> Result<RequestLookup, Error> {
    let (request, reply) = (keys.request(key, id), keys.reply(key, id));
    if let Some(record) = seen.get(&reply) {
        return Ok(RequestLookup::Replied(parse(&reply, &record.value)?));
    }
    let Some(record) = seen.get(&request) else { return Ok(RequestLookup::Nothing) };
    let job = RequestJob::new(id.to_owned(), parse(&request, &record.value)?, record.mod_revision);

    let mut journal = RequestJournal::default();
    for (step, record) in seen.below(&keys.journal(key, id)) {
        let step = step.parse().map_err(|_| unreadable(&request))?;
        journal.outcomes.insert(step, parse(&request, &record.value)?);
    }
    for (step, record) in seen.below(&keys.attempts(key, id)) {
        let step = step.parse().map_err(|_| unreadable(&request))?;
        let attempt =
            StoredAttempt { record: parse(&request, &record.value)?, revision: Some(record.mod_revision) };
        journal.attempts.insert(step, attempt);
    }

    let wait = keys.wait(key, id);
    // A record of another release that cannot be read is ignored, because it is only for operators.
    if let Some(stored) = seen.get(&wait).and_then(|record| records::read::<WaitRecord>(&record.value)) {
        let since = Some(stored.since);
        journal.wait = WaitState { stored: Some(stored), is_stored: true, since, stored_at: 0 };
    }
    *job.journal() = journal;
    Ok(RequestLookup::Open(Box::new(job)))
}

/// Parses a record of this service.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, Error> {
    records::read(value).ok_or_else(|| unreadable(key))
}

fn unreadable(key: &str) -> Error {
    Error::Invalid { message: format!("{key} or what belongs to it holds no record of a replicated service") }
}

/// Returns the name of a step.
pub(crate) fn call_id(service: &str, key: &str, id: &str, step: u32) -> CallId {
    CallId { service: service.to_owned(), key: key.to_owned(), request: id.to_owned(), step }
}
