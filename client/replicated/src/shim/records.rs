//! Records of a shim in Oarlock, below its root. Shims with the same name share them and store nothing else, so that
//! each can continue the work of another one that has died.
//!
//! ```text
//! calls/{service}/{key}/{id}/{step}   a call of a replicated service: forwarding, or its answer
//! keys/{key}                          a call that a caller without a journal named by an Idempotency-Key
//! open/calls/…, open/keys/…           one for each call that has no answer yet, or never will
//! shims/{session}                     a shim that runs, and where others reach it; goes with its session
//! clock                               running time of the shims, from which the age of records follows
//! marks/{time}                        says that a shim has searched for old records in this period
//! ```
//! The first line of a record is JSON. It is followed by the unchanged body of the response.

pub(crate) use oarlock_proto::records::shim::{CallAttempt, CallContent, OpenRecord};

use crate::call::{CallId, decode_part, encode_part};
use crate::try_later::{TryLater, is_interruption};
use bytes::Bytes;
use oarlock_proto::records::shim::{RecordHeader, WrittenState};
use oarlock_steps::micros;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;
use std::time::SystemTime;

/// Maximum size of a record in bytes. Oarlock does not accept larger values from all clients.
pub(crate) const RECORD_BYTES_MAX: usize = 1536 * 1024;

/// Default prefix of the keys of shims.
pub(crate) const SHIMS: &str = "/shims/";

/// Keys of a shim's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShimKeys {
    root: String,
}

/// Name of a call, as it is written in the key of its record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct CallName(String);

/// Record of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredCall {
    pub(crate) content: CallContent,
    /// Time at which a shim first took the call, in microseconds since 1970. 0 in records of release 0.2.0.
    pub(crate) since: u64,
    pub(crate) state: CallState,
}

/// State of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallState {
    /// A shim forwards the call. The record is not deleted with the shim's session, because another shim would then
    /// treat the call as new.
    Forwarding(CallAttempt),
    /// The shim that forwarded the call has given up, for this reason. The backend may have executed the call.
    Interrupted(String),
    /// The backend has responded.
    Replied(StoredReply),
    /// The outcome is unknown for this reason: either whether the backend has executed the call, or its response.
    Unknown(String),
    /// The caller has acknowledged the response. It may not repeat the call.
    Acknowledged,
}

/// Response of the backend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredReply {
    pub(crate) status: u16,
    /// Names and values. Each character represents a byte, because values need not be UTF-8.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

/// Record `shims/{session}` of a running shim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShimRecord {
    /// URL of the shim, if other shims can reach it.
    #[serde(default)]
    pub(crate) address: String,
}

impl StoredReply {
    /// Returns why the backend wants to get the call again later, or `None` if this response is final.
    pub(crate) fn try_later(&self) -> Option<TryLater> {
        TryLater::of(self.status, &self.headers)
    }

    /// Returns whether this response comes from a proxy that has none from the backend.
    pub(crate) fn is_interruption(&self) -> bool {
        is_interruption(self.status, &self.headers)
    }
}

impl ShimKeys {
    pub(crate) fn new(root: &str) -> Self {
        Self { root: root.trim_end_matches('/').to_owned() }
    }

    /// Returns the keys of a shim with the default root.
    pub(crate) fn of_shim(name: &str) -> Self {
        Self::new(&format!("{SHIMS}{}", encode_part(name)))
    }

    pub(crate) fn record(&self, name: &CallName) -> String {
        format!("{}/{name}", self.root)
    }

    /// Returns the prefix of all records of calls whose names are of this kind: `calls` or `keys`.
    pub(crate) fn records(&self, kind: &str) -> String {
        format!("{}/{kind}/", self.root)
    }

    /// Returns the prefix of all calls of one request of a service.
    pub(crate) fn calls_of(&self, service: &str, key: &str, request: &str) -> String {
        format!("{}/calls/{}/{}/{}/", self.root, encode_part(service), encode_part(key), encode_part(request))
    }

    pub(crate) fn open(&self, name: &CallName) -> String {
        format!("{}/open/{name}", self.root)
    }

    pub(crate) fn all_open(&self) -> String {
        format!("{}/open/", self.root)
    }

    pub(crate) fn shims(&self) -> String {
        format!("{}/shims/", self.root)
    }

    pub(crate) fn shim(&self, session: u64) -> String {
        format!("{}/shims/{session}", self.root)
    }

    pub(crate) fn clock(&self) -> String {
        format!("{}/clock", self.root)
    }

    pub(crate) fn marks(&self) -> String {
        format!("{}/marks/", self.root)
    }

    /// Returns the key of a mark. Until the year 2286, numbers have sixteen digits, so that keys and numbers have the
    /// same order.
    pub(crate) fn mark(&self, at: SystemTime) -> String {
        format!("{}/marks/{:016}", self.root, micros(at))
    }

    /// Returns the name of the call whose record or open record has this key.
    pub(crate) fn name_of(&self, key: &str) -> Option<CallName> {
        let rest = key.strip_prefix(&self.root)?.strip_prefix('/')?;
        rest.strip_prefix("open/").unwrap_or(rest).parse().ok()
    }
}

impl CallName {
    pub(crate) fn of_call(call: &CallId) -> Self {
        Self(format!("calls/{call}"))
    }

    pub(crate) fn of_key(key: &str) -> Self {
        Self(format!("keys/{}", encode_part(key)))
    }

    /// Returns the key that the backend gets for the call: without quotes, if the caller has quoted it.
    pub(crate) fn key(&self) -> String {
        match self.0.strip_prefix("keys/") {
            Some(key) => {
                let key = decode_part(key).unwrap_or_default();
                unquoted(&key).unwrap_or(key)
            }
            None => self.0.trim_start_matches("calls/").to_owned(),
        }
    }

    /// Returns the name for the other spelling of the same key: with quotes, as in the draft of the header
    /// `Idempotency-Key`, or without. Each spelling has its own record, as in release 0.2.0, so that shims of both
    /// releases can run together.
    pub(crate) fn other_spelling(&self) -> Option<Self> {
        let key = decode_part(self.0.strip_prefix("keys/")?)?;
        Some(Self::of_key(&unquoted(&key).unwrap_or_else(|| quoted(&key))))
    }

    /// Returns the id of the call, if a replicated service has made it.
    pub(crate) fn call(&self) -> Option<CallId> {
        self.0.strip_prefix("calls/")?.parse().ok()
    }
}

impl Display for CallName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for CallName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_call = text.strip_prefix("calls/").is_some_and(|call| call.parse::<CallId>().is_ok());
        let is_key = text.strip_prefix("keys/").is_some_and(|key| !key.is_empty() && !key.contains('/'));
        if is_call || is_key {
            return Ok(Self(text.to_owned()));
        }
        Err(format!("{text:?} names no call; `oarlock shim unknown` lists those that can be named"))
    }
}

impl StoredCall {
    /// Encodes the record.
    pub(crate) fn write(&self) -> Bytes {
        let (state, body) = match &self.state {
            CallState::Forwarding(attempt) => (WrittenState::Forwarding(attempt.clone()), Bytes::new()),
            CallState::Interrupted(why) => (WrittenState::Interrupted { why: why.clone() }, Bytes::new()),
            CallState::Replied(StoredReply { status, headers, body }) => {
                (WrittenState::Replied { status: *status, headers: headers.clone() }, body.clone())
            }
            CallState::Unknown(why) => (WrittenState::Unknown { why: why.clone() }, Bytes::new()),
            CallState::Acknowledged => (WrittenState::Acknowledged, Bytes::new()),
        };
        let mut bytes = write(&RecordHeader { state, content: self.content.clone(), since: self.since });
        bytes.push(b'\n');
        bytes.extend_from_slice(&body);
        bytes.into()
    }

    /// Decodes a record. Returns `None` if it has another type.
    pub(crate) fn read(value: &Bytes) -> Option<Self> {
        let end = value.iter().position(|byte| *byte == b'\n')?;
        let RecordHeader { state, content, since } = serde_json::from_slice(&value[..end]).ok()?;
        let state = match state {
            WrittenState::Forwarding(attempt) => CallState::Forwarding(attempt),
            WrittenState::Interrupted { why } => CallState::Interrupted(why),
            WrittenState::Replied { status, headers } => {
                CallState::Replied(StoredReply { status, headers, body: value.slice(end + 1..) })
            }
            WrittenState::Unknown { why } => CallState::Unknown(why),
            WrittenState::Acknowledged => CallState::Acknowledged,
        };
        Some(Self { content, since, state })
    }
}

/// Returns the content of a quoted string, as defined for structured header fields.
fn unquoted(text: &str) -> Option<String> {
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    let (mut plain, mut characters) = (String::new(), inner.chars());
    while let Some(character) = characters.next() {
        match character {
            '\\' => plain.push(characters.next().filter(|next| matches!(next, '"' | '\\'))?),
            '"' => return None,
            other => plain.push(other),
        }
    }
    (!plain.is_empty()).then_some(plain)
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Encodes a record.
pub(crate) fn write<T: Serialize>(record: &T) -> Vec<u8> {
    serde_json::to_vec(record).expect("a record has only text for keys")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shim::content::CallComparison;

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let attempt = CallAttempt { shim: "/s/shims/7".into(), number: 3 };
        let headers = vec![("x".to_owned(), "\u{e9}\n".to_owned())];
        let reply = StoredReply { status: 201, headers, body: Bytes::from_static(b"\n{\xff\0") };
        for state in [
            CallState::Forwarding(attempt),
            CallState::Interrupted("busy".into()),
            CallState::Replied(reply),
            CallState::Unknown("it \"broke\"\n".into()),
            CallState::Acknowledged,
        ] {
            let record = StoredCall { content: CallContent::new("POST", "/a?b", b"c", "d"), since: 7, state };
            assert_eq!(StoredCall::read(&record.write()), Some(record));
        }
        let later = Bytes::from_static(b"{\"state\":\"interrupted\",\"colour\":\"red\"}\n");
        let record = StoredCall {
            content: CallContent::default(),
            since: 0,
            state: CallState::Interrupted(String::new()),
        };
        assert_eq!(StoredCall::read(&later), Some(record), "unknown fields are left alone");
        assert_eq!(StoredCall::read(&Bytes::from_static(b"hello")), None);
    }

    #[test]
    fn a_name_is_found_by_the_keys_of_its_records() {
        let place = ShimKeys::of_shim("the bank/eu");
        let call = CallId { service: "shop".into(), key: "a/b".into(), request: "7".into(), step: 2 };
        for name in [CallName::of_call(&call), CallName::of_key("order 7/\u{e9}")] {
            assert_eq!(place.name_of(&place.record(&name)), Some(name.clone()));
            assert_eq!(place.name_of(&place.open(&name)), Some(name.clone()));
            assert_eq!(name.to_string().parse(), Ok(name));
        }
        assert_eq!(CallName::of_call(&call).call(), Some(call.clone()));
        assert_eq!(
            (CallName::of_call(&call).key(), CallName::of_key("a b").key()),
            (call.to_string(), "a b".into())
        );
        assert!(place.record(&CallName::of_call(&call)).starts_with(&place.calls_of("shop", "a/b", "7")));
        assert_eq!(CallName::of_key("7").call(), None);
        assert_eq!(CallName::of_call(&call).other_spelling(), None);
        for (key, other) in [("7", "\"7\""), ("a\"b\\", "\"a\\\"b\\\\\""), ("\"", "\"\\\"\"")] {
            let (plain, quoted) = (CallName::of_key(key), CallName::of_key(other));
            assert_eq!(
                (plain.other_spelling(), quoted.other_spelling()),
                (Some(quoted.clone()), Some(plain))
            );
            assert_eq!(quoted.key(), key);
        }
        for wrong in ["", "calls/a/b", "keys/", "shims/7", "keys/a/b"] {
            assert!(wrong.parse::<CallName>().is_err(), "{wrong}");
        }
    }
}
