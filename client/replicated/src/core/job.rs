//! Request that is to be completed, with the steps that the log and this process know.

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

/// Known steps of a request.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestJournal {
    pub(crate) steps: BTreeMap<u32, JournalStep>,
    pub(crate) attempts: BTreeMap<u32, AttemptRecord>,
    /// Step that may have begun before this process or this run started.
    resumed: Option<u32>,
    pub(crate) wait: WaitState,
}

impl RequestJournal {
    /// Returns whether a run has given up this step, and begun a later one.
    pub(crate) fn is_dropped(&self, step: u32) -> bool {
        self.attempts.get(&step).is_some_and(|attempt| attempt.dropped)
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

/// Step whose result is known.
#[derive(Clone, Debug)]
pub(crate) struct JournalStep {
    pub(crate) record: CallRecord,
    /// True if the result is in the log, or is being written to it.
    pub(crate) is_added: bool,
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

    /// Records that the first step without a result may have begun before. Later steps have not, because a call is sent
    /// only after the log contains the results of all earlier steps.
    pub(crate) fn resume(&self) {
        let mut journal = self.journal();
        journal.resumed = (0..).find(|step| !journal.steps.contains_key(step) && !journal.is_dropped(*step));
    }

    /// Returns whether the result of a step is known.
    pub(crate) fn is_answered(&self, step: u32) -> bool {
        self.journal().steps.contains_key(&step)
    }

    /// Returns whether a step without a result may have begun before.
    pub(crate) fn is_resumed(&self, step: u32) -> bool {
        self.journal().resumed == Some(step)
    }

    /// Copies results from an earlier instance of the same request: those that had arrived but are not in the log.
    pub(crate) fn remember(&self, earlier: &Self) {
        let mut journal = self.journal();
        for (number, step) in &earlier.journal().steps {
            let unlogged = || JournalStep { is_added: false, ..step.clone() };
            journal.steps.entry(*number).or_insert_with(unlogged);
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
        journal.steps.insert(step, JournalStep { record: parse(&request, &record.value)?, is_added: true });
    }
    for (step, record) in seen.below(&keys.attempts(key, id)) {
        let step = step.parse().map_err(|_| unreadable(&request))?;
        journal.attempts.insert(step, parse(&request, &record.value)?);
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
