//! Records of a replicated service in Oarlock. Parts of keys are percent-encoded. Values are JSON, and releases ignore
//! fields that later releases have added.
//!
//! ```text
//! below the root of a service:
//! requests/{key}/{id}          a request; its create revision determines its position in the order
//! attempts/{key}/{id}/{step}   hash of a call or of a transaction, stored before it begins
//! calls/{key}/{id}/{step}      hash and outcome of the step, stored before the handler gets it; never changes
//! state/{key}                  the service's state for the key
//! replies/{key}/{id}           the reply, for a day; only a marker after it was acknowledged
//! votes/{key}/{id}/{replica}   result of a replica, if replicas vote
//! votes/{key}/{id}/{replica}/{step}
//!                              the replica's vote on the attempt or on the outcome of a step
//! voters/{replica}             versions of the handlers that a voter has; ends with its session
//! clock                        running time of the service, from which the age of replies follows
//! waits/{key}/{id}             reason why a request waits, if it has waited for some time
//! ```
//! Keys are distributed over the slots of a pool that has the same name as the root. The owner of a slot runs the
//! requests of the slot's keys, and the token of the slot is the epoch.

pub(crate) use crate::service_keys::ServiceKeys;

use crate::json_text::JsonText;
use crate::message::{Response, hex};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

/// Number of slots in a service's pool. It must never change, because it determines the slot of each key.
pub(crate) const SLOTS: u32 = 256;

/// Maximum size of a body in bytes: the limit for values in Oarlock, minus some space for the rest of a record.
pub(crate) const BODY_BYTES_MAX: usize = 1536 * 1024 - 64 * 1024;

/// Record `state/{key}`.
pub(crate) type StateValues = BTreeMap<String, JsonText>;

/// Record `requests/{key}/{id}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestRecord {
    pub(crate) handler: String,
    /// Version of the handler that runs the request first. If replicas vote, the only version that may run it.
    pub(crate) version: u32,
    /// Body in JSON, as the client has sent it.
    pub(crate) body: String,
    /// Time of the handler's clock at its start, in microseconds since 1970.
    pub(crate) at: u64,
    /// Seed of the handler's random numbers.
    pub(crate) seed: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) aside: Option<HandlerMismatch>,
    /// Time at which the request was set aside, in microseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) aside_at: Option<u64>,
    /// True if the request was stored by a release that records each step before it begins: 0.6 or later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) records_steps: bool,
    /// True if an operator has allowed a higher version to continue a request that lacks `records_steps`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) allows_higher_version: bool,
    /// True if the request holds its key while it is set aside. Releases before 0.6 drop this field when they set a
    /// request aside, and go on with the next one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) holds_key: bool,
    /// True if later requests of the key may have ended while this one was set aside. It never holds its key again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_overtaken: bool,
}

/// Difference between a handler and the journal of a request. The request waits for another version of the handler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandlerMismatch {
    /// First step that differs, from 0.
    pub step: u32,
    /// Step in the journal.
    pub journal: String,
    /// Step that the handler executed instead.
    pub handler: String,
    /// Version of this handler.
    pub version: u32,
}

impl HandlerMismatch {
    /// Beginning of `handler` if the replica lacks the request's handler.
    const REMOVED: &str = "there is no handler ";
    /// Value of `handler` if the journal may lack the step, so that nothing can be compared.
    const UNRECORDED: &str = "perhaps something else";

    /// Creates the mismatch of a request whose handler the replica does not have.
    pub(crate) fn removed_handler(name: &str) -> Self {
        let journal = format!("a request to {name:?}");
        Self { step: 0, journal, handler: format!("{}{name:?} any more", Self::REMOVED), version: 0 }
    }

    /// Creates the mismatch of a request that a release before 0.6 has run with another version than the replica has.
    pub(crate) fn unrecorded_step(step: u32, begun_by: u32, version: u32) -> Self {
        let journal = format!("version {begun_by} may have begun step {step} without recording it");
        Self { step, journal, handler: Self::UNRECORDED.to_owned(), version }
    }
}

impl Display for HandlerMismatch {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { step, journal, handler, version } = self;
        let retry = "it continues at the replica's next start, or after `oarlock work retry`";
        if handler.starts_with(Self::REMOVED) {
            return write!(f, "{handler}. Deploy that handler again: {retry}");
        }
        if handler == Self::UNRECORDED {
            return write!(
                f,
                "it began under Oarlock 0.5 or earlier, where {journal}, and this replica has version {version}. Deploy \
                 the version that began it. `oarlock work retry` allows a higher one: first check that the request's \
                 next call was not made, or has not changed, or it may be made twice"
            );
        }

        write!(f, "in step {step} its journal has \"{journal}\", but version {version} of the handler ")?;
        if journal == handler {
            // The hash covers more than the description. Headers are never shown, because they may hold secrets.
            write!(f, "makes this call with a different header, or differs in a later part of the body")?;
        } else {
            write!(f, "does \"{handler}\"")?;
        }
        write!(f, ". Deploy a version that matches its journal: {retry}")
    }
}

/// Record `calls/{key}/{id}/{step}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallRecord {
    #[serde(flatten)]
    pub(crate) made: StepAction,
    pub(crate) answer: StepAnswer,
    /// Time of the handler's clock after the call, in microseconds since 1970.
    pub(crate) at: u64,
    /// Version of the handler that made the call.
    pub(crate) version: u32,
}

/// Step of a handler: a call, or a transaction in a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepAction {
    /// Description for operators.
    pub(crate) what: String,
    /// Hash as releases before 0.3.0 compute it, with numbers of 64 bits.
    pub(crate) hash: String,
    /// Hash with all digits of numbers, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) exact: Option<String>,
}

impl StepAction {
    /// Returns whether a handler's action is this recorded one. Releases before 0.3.0 recorded no `exact`.
    pub(crate) fn is_repeated_by(&self, made: &Self) -> bool {
        self.hash == made.hash && (self.exact.is_none() || self.exact == made.exact)
    }
}

/// Result of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StepAnswer {
    /// Response of a service.
    Response(Response),
    /// The call's outcome is unknown: the service may have executed it.
    Unknown(String),
    /// The service has not executed the call, and will not.
    Refused(String),
    /// Result of a transaction in a database, as JSON.
    Result(String),
}

/// Record `attempts/{key}/{id}/{step}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AttemptRecord {
    #[serde(flatten)]
    pub(crate) made: StepAction,
    /// Values of the state that the handler has read since its previous step, if other requests might have changed them
    /// since.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) reads: BTreeMap<String, Option<JsonText>>,
    /// True if the call went to a service that executes each copy. Then it may not be sent again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) once: bool,
    /// True if the call was not executed: each connection was refused, or an operator has found that out. Then the
    /// handler may make the call again, or another one instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) undone: bool,
    /// True if the handler gave up this transaction, and began a later step. Then it may never be committed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dropped: bool,
    /// Version of the handler. Releases before 0.6 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<u32>,
    /// Digest that voters send with the call. A shim compares it, so it must stay the same if the version changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) digest: Option<String>,
}

impl AttemptRecord {
    pub(crate) fn new(made: StepAction) -> Self {
        Self {
            made,
            reads: BTreeMap::new(),
            once: false,
            undone: false,
            dropped: false,
            version: None,
            digest: None,
        }
    }
}

/// Record `waits/{key}/{id}`. It must be ignored if the request no longer exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WaitRecord {
    /// Time at which the request began to wait, in microseconds since 1970.
    pub(crate) since: u64,
    pub(crate) reason: String,
    /// Call whose outcome an operator must find out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unknown: Option<UnknownStep>,
}

/// Call with an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnknownStep {
    pub(crate) step: u32,
    /// Name of the service in the settings.
    pub(crate) backend: String,
    /// Description for operators.
    pub(crate) what: String,
    /// True if the operator must enter the outcome at the shim in front of the service. Otherwise it is written to the
    /// journal.
    #[serde(default)]
    pub(crate) has_shim: bool,
}

/// Record `replies/{key}/{id}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplyRecord {
    /// Hash that distinguishes the request from others with the same id.
    pub(crate) asked: String,
    /// Hash that does not depend on the spelling of the request's JSON.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) value: String,
    /// Microseconds since 1970.
    pub(crate) at: u64,
    /// Reply; `None` after the client has acknowledged it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reply: Option<HandlerReply>,
    /// Result of the majority, if replicas vote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) vote: Option<VoteRecord>,
}

/// Record `votes/{key}/{id}/{replica}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRecord {
    /// Revision of the state on which the handler ran. Only votes on the same state can be compared.
    pub(crate) basis: u64,
    /// Revision of the request's record, which names the handler's version. Releases before 0.6 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) request: Option<u64>,
    /// Digest of the state and of all steps of the handler.
    pub(crate) digest: String,
    /// Description for operators.
    pub(crate) what: String,
}

/// Record `votes/{key}/{id}/{replica}/{step}`. It must have no field `digest`, because releases before 0.6 would count it
/// as a [`VoteRecord`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepVoteRecord {
    /// Revision of the state on which the handler runs.
    pub(crate) basis: u64,
    pub(crate) phase: StepPhase,
    /// Hash of the record that the voter wants.
    pub(crate) choice: String,
}

/// Record of a step on which replicas vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StepPhase {
    Attempt,
    Outcome,
}

/// Record `voters/{replica}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterRecord {
    /// Versions by the name of the handler.
    pub(crate) handlers: BTreeMap<String, Vec<u32>>,
}

/// Reply to a request, the same for every repetition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandlerReply {
    /// HTTP status.
    pub status: u16,
    /// Body, in JSON.
    pub body: String,
}

impl RequestRecord {
    /// Returns whether a request with the same id has the same handler and content. Spaces and the order of names in
    /// its JSON do not matter.
    pub(crate) fn is(&self, handler: &str, body: &str) -> bool {
        self.handler == handler && (self.body == body || same_form(&self.body) == same_form(body))
    }

    /// Returns the record of this request when it is no longer set aside.
    pub(crate) fn retried(&self) -> Self {
        assert!(self.aside.is_some(), "only a request that is set aside is retried");
        Self { aside: None, aside_at: None, holds_key: false, is_overtaken: !self.holds_key, ..self.clone() }
    }

    /// Creates the record of this reply to the request.
    pub(crate) fn replied(&self, at: u64, reply: HandlerReply, vote: Option<VoteRecord>) -> ReplyRecord {
        let (asked, value) = (asked(&self.handler, &self.body), asked(&self.handler, &same_form(&self.body)));
        let value = if value == asked { String::new() } else { value };
        ReplyRecord { asked, value, at, reply: Some(reply), vote }
    }
}

impl ReplyRecord {
    /// Returns whether this is the reply to a request with this handler and body.
    pub(crate) fn is_for(&self, handler: &str, body: &str) -> bool {
        let is_known = |hash: String| hash == self.asked || hash == self.value;
        is_known(asked(handler, body)) || is_known(asked(handler, &same_form(body)))
    }
}

/// Normalises JSON, so that equal values have equal texts.
fn same_form(body: &str) -> String {
    JsonText::parse(body).map_or_else(|_| body.to_owned(), |json| json.as_str().to_owned())
}

/// Returns a hash that distinguishes a request from others with the same id.
pub(crate) fn asked(handler: &str, body: &str) -> String {
    let mut hash = Sha256::new();
    hash.update((handler.len() as u64).to_be_bytes());
    hash.update(handler);
    hash.update(body);
    hex(&hash.finalize()[..16])
}

/// Encodes a record.
pub(crate) fn write<T: Serialize>(record: &T) -> Bytes {
    serde_json::to_vec(record).expect("a record has only text for keys").into()
}

/// Decodes a record. Returns `None` if it has another type.
pub(crate) fn read<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    serde_json::from_slice(value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_mismatch_has_its_own_explanation() {
        let call = "bank: POST /pay".to_owned();
        let same = HandlerMismatch { step: 0, journal: call.clone(), handler: call, version: 1 }.to_string();
        assert!(same.contains("different header") && same.matches("/pay").count() == 1, "{same}");

        let removed = HandlerMismatch::removed_handler("buy").to_string();
        assert!(
            removed.starts_with("there is no handler \"buy\"") && !removed.contains("version"),
            "{removed}"
        );

        let unrecorded = HandlerMismatch::unrecorded_step(0, 1, 2).to_string();
        assert!(unrecorded.contains("first check") && !unrecorded.contains("perhaps"), "{unrecorded}");
    }

    #[test]
    fn records_of_other_releases_can_be_read() {
        let later = br#"{"what": "GET /", "hash": "00", "answer": {"response": {"status": 200}}, "at": 1,
            "version": 1, "colour": "red"}"#;
        let record: CallRecord = read(later).expect("unknown fields are left alone");
        assert_eq!(record.answer, StepAnswer::Response(Response { status: 200, ..Response::default() }));
        assert_eq!(read(&write(&record)), Some(record));
        assert_eq!(read::<CallRecord>(b"hello"), None);
    }

    #[test]
    fn a_repetition_may_be_written_in_another_way() {
        let request = |body: &str| RequestRecord {
            handler: "buy".into(),
            version: 1,
            body: body.into(),
            ..RequestRecord::default()
        };
        let reply = || HandlerReply { status: 200, body: "1".into() };
        let forms = [r#"{"a":1,"b":2.5}"#, r#"{"b": 2.50, "a": 1}"#];
        for (first, again) in [(forms[0], forms[1]), (forms[1], forms[0]), (forms[1], forms[1])] {
            let stored = request(first);
            let record = stored.replied(1, reply(), None);
            assert!(stored.is("buy", again) && record.is_for("buy", again), "{first} {again}");
            assert!(!stored.is("sell", again) && !record.is_for("buy", r#"{"a":1,"b":2}"#));
        }
        // Release 0.2.0 stores only the hash of the text.
        let earlier = ReplyRecord { value: String::new(), ..request(forms[1]).replied(1, reply(), None) };
        assert!(earlier.is_for("buy", forms[1]));
    }
}
