//! Exactly-once writes, for clients of etcd's API that opt in by metadata.
//!
//! A client with a lease names its writes by the lease's id (a lease is a session) and a sequence number that it counts
//! up from 1. A client without a lease sends an idempotency key. A repeated request changes nothing and gets the
//! same response as the first one, with `oarlock-repeated` in the metadata.

use super::answer::{KvTxnOutcome, other_write};
use oarlock_node::core::request::WriteRequest;
use oarlock_types::command::IdempotencyKey;
use oarlock_types::limits::IDEMPOTENCY_KEY_BYTES_MAX;
use oarlock_types::{RequestId, SessionId};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

/// Metadata key for the session, which is a lease's id: decimal, or hexadecimal after `0x`.
const SESSION: &str = "oarlock-session";
/// Metadata key for the sequence number of the write in its session, from 1.
const SEQUENCE: &str = "oarlock-sequence";
/// Metadata key for the sequence number up to which the client has all outcomes.
const ACKED: &str = "oarlock-acked";
/// Metadata key for an idempotency key, which clients without a session choose.
const IDEMPOTENCY_KEY: &str = "oarlock-idempotency-key";
/// Metadata key for the time in milliseconds for which the idempotency key is remembered.
const IDEMPOTENCY_RETAIN: &str = "oarlock-idempotency-retain-ms";
/// Metadata key in the response to a repeated request.
const REPEATED: &str = "oarlock-repeated";
/// Default time in milliseconds for which an idempotency key is remembered: longer than any client retries.
const RETAIN_MS: u64 = 15 * 60 * 1000;

/// The name by which a repeated write is recognized. Empty if the client did not opt in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteName {
    request: Option<RequestId>,
    idempotency: Option<IdempotencyKey>,
}

impl WriteName {
    /// Returns the name that the metadata of a call gives to its write.
    ///
    /// # Errors
    /// The name is incomplete, or there are two, or something in it is not a number.
    pub fn of(metadata: &MetadataMap) -> Result<Self, Status> {
        let request = request_id(metadata)?;
        let idempotency = idempotency(metadata)?;
        if request.is_some() && idempotency.is_some() {
            return Err(invalid(format!(
                "the request is named twice, by {SESSION} and by {IDEMPOTENCY_KEY}; it can have one name"
            )));
        }
        Ok(Self { request, idempotency })
    }

    /// Returns true if the write has no name.
    pub fn is_none(&self) -> bool {
        self.request.is_none() && self.idempotency.is_none()
    }

    /// Adds the name to a write.
    pub fn on(self, write: WriteRequest) -> WriteRequest {
        WriteRequest { request: self.request, idempotency: self.idempotency, ..write }
    }
}

/// Marks the response to a repeated request.
pub fn marked<T>(mut response: Response<T>, repeated: bool) -> Response<T> {
    if repeated {
        response.metadata_mut().insert(REPEATED, MetadataValue::from_static("true"));
    }
    response
}

/// Refuses a repeated request whose results were too large to remember. Clients would take invented results for the
/// truth. The error says that the request was executed, and at which revision.
///
/// # Errors
/// The results were not remembered, or are those of another request.
pub fn check_remembered(done: &KvTxnOutcome, operations: usize) -> Result<(), Status> {
    if !done.repeated || done.txn.results.len() == operations {
        return Ok(());
    }
    // Results are remembered all or none.
    if !done.txn.results.is_empty() {
        return Err(other_write(done.revision));
    }

    let held = if done.txn.succeeded { "held" } else { "did not hold" };
    let mut status = Status::failed_precondition(format!(
        "etcdserver: a request with this idempotency key or sequence was executed before, at revision {}, and its \
         results were none, or too large to remember; its comparisons {held}. Read what it changed",
        done.revision
    ));
    status.metadata_mut().insert(REPEATED, MetadataValue::from_static("true"));
    Err(status)
}

fn request_id(metadata: &MetadataMap) -> Result<Option<RequestId>, Status> {
    let (session, sequence) = (text(metadata, SESSION)?, text(metadata, SEQUENCE)?);
    let (session, sequence) = match (session, sequence) {
        (None, None) => return Ok(None),
        (Some(session), Some(sequence)) => (session_id(session)?, number(SEQUENCE, sequence)?),
        (Some(_), None) | (None, Some(_)) => {
            return Err(invalid(format!("{SESSION} and {SEQUENCE} name a request together; one is missing")));
        }
    };
    if sequence == 0 {
        return Err(invalid(format!("{SEQUENCE} is 0; a session's requests count from 1")));
    }
    let acked_up_to = text(metadata, ACKED)?.map_or(Ok(0), |text| number(ACKED, text))?;
    if acked_up_to >= sequence {
        return Err(invalid(format!(
            "{ACKED} {acked_up_to} covers the request's own {SEQUENCE} {sequence}; a request cannot \
             acknowledge itself"
        )));
    }
    Ok(Some(RequestId { session, sequence, acked_up_to }))
}

fn idempotency(metadata: &MetadataMap) -> Result<Option<IdempotencyKey>, Status> {
    let Some(key) = metadata.get(IDEMPOTENCY_KEY) else {
        return Ok(None);
    };
    let length = key.as_bytes().len();
    if length == 0 || length > IDEMPOTENCY_KEY_BYTES_MAX {
        return Err(invalid(format!(
            "{IDEMPOTENCY_KEY} has {length} bytes; it must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX}"
        )));
    }
    let retain = text(metadata, IDEMPOTENCY_RETAIN)?;
    let retain_ms = retain.map_or(Ok(RETAIN_MS), |text| number(IDEMPOTENCY_RETAIN, text))?;
    if retain_ms == 0 {
        return Err(invalid(format!("{IDEMPOTENCY_RETAIN} is 0; say for how long it is to be remembered")));
    }
    let key = bytes::Bytes::copy_from_slice(key.as_bytes());
    Ok(Some(IdempotencyKey { key, retain_ms, not_after_ms: 0, checksum: 0 }))
}

fn session_id(text: &str) -> Result<SessionId, Status> {
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        // The id of a lease is signed in etcd's API.
        None => text.parse().ok().or_else(|| text.parse().ok().map(i64::cast_unsigned)),
    };
    parsed.filter(|session| *session != 0).map(SessionId).ok_or_else(|| {
        invalid(format!("{SESSION} is {text:?}; it must be a lease's id, decimal, or hexadecimal after 0x"))
    })
}

fn number(name: &str, text: &str) -> Result<u64, Status> {
    text.parse().map_err(|_| invalid(format!("{name} is {text:?}; it must be a decimal number")))
}

fn text<'m>(metadata: &'m MetadataMap, name: &str) -> Result<Option<&'m str>, Status> {
    let value = metadata.get(name).map(|value| value.to_str());
    value.transpose().map_err(|_| invalid(format!("{name} is not printable ASCII")))
}

fn invalid(what: String) -> Status {
    Status::invalid_argument(format!("etcdserver: {what}"))
}
