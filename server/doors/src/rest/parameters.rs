//! Parameters of requests: the name in the path, the query string and the headers.
//!
//! Every parameter is used or refused, because one that is dropped may be a condition of a write. That includes an
//! empty value, which is what a shell makes of an unset variable.

use super::lock_token::LockToken;
use crate::http_api::{HttpApiError, time};
use axum::http::{HeaderMap, Uri};
use bytes::Bytes;
use oarlock_types::Revision;
use oarlock_types::command::{Guard, TokenScope, shown};
use oarlock_types::limits::IDEMPOTENCY_KEY_BYTES_MAX;
use percent_encoding::percent_decode_str;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Shortest `Idempotency-Key`. Two clients with the same key would share a lock, so a process id or a time is too short.
const IDEMPOTENCY_KEY_BYTES_MIN: usize = 16;
/// Headers of HTTP that restrict a request.
const CONDITION_HEADERS: [&str; 5] =
    ["if", "if-match", "if-none-match", "if-unmodified-since", "content-range"];
/// Beginnings of the headers with which the other APIs take options.
const OPTION_HEADERS: [&str; 2] = ["oarlock-", "grpc-metadata-"];

/// Returns the key or the lock's name: all of the path after `/v1/API/`, decoded once. No slash is added or removed.
///
/// # Errors
/// The name has more than `bytes_max` bytes.
pub fn name(uri: &Uri, bytes_max: usize) -> Result<Bytes, HttpApiError> {
    let encoded = uri.path().splitn(4, '/').nth(3).unwrap_or_default();
    let name: Bytes = percent_decode_str(encoded).collect();
    if name.len() > bytes_max {
        let text = format!("the name has {} bytes, and at most {bytes_max} are allowed", name.len());
        return Err(HttpApiError::bad(text));
    }
    Ok(name)
}

/// Refuses headers that look like conditions, but have no effect here.
///
/// # Errors
/// The request has such a header.
pub fn refuse_condition_headers(headers: &HeaderMap) -> Result<(), HttpApiError> {
    let is_condition = |name: &&str| {
        CONDITION_HEADERS.contains(name) || OPTION_HEADERS.iter().any(|start| name.starts_with(start))
    };
    match headers.keys().map(http::HeaderName::as_str).find(is_condition) {
        Some(name) => Err(HttpApiError::bad(format!(
            "the header {name} has no effect here; put conditions and tokens into the URL: if_revision, if_absent \
             and guard for a key, token for a lock"
        ))),
        None => Ok(()),
    }
}

/// Returns the header `Idempotency-Key`.
///
/// # Errors
/// The key is too short or too long, or there are two.
pub fn idempotency_key(headers: &HeaderMap) -> Result<Option<Bytes>, HttpApiError> {
    let lengths = IDEMPOTENCY_KEY_BYTES_MIN..=IDEMPOTENCY_KEY_BYTES_MAX;
    match headers.get_all("idempotency-key").iter().collect::<Vec<_>>()[..] {
        [] => Ok(None),
        [key] if lengths.contains(&key.len()) => Ok(Some(Bytes::copy_from_slice(key.as_bytes()))),
        _ => Err(HttpApiError::bad(format!(
            "send one Idempotency-Key of {IDEMPOTENCY_KEY_BYTES_MIN} to {IDEMPOTENCY_KEY_BYTES_MAX} bytes that no \
             other request has, such as a random UUID"
        ))),
    }
}

/// The decoded parameters of a query string.
pub struct QueryParameters(Vec<(&'static str, Bytes)>);

impl QueryParameters {
    /// Parses a query string, which may have the parameters in `known`.
    ///
    /// # Errors
    /// A parameter is unknown, or has no value.
    pub fn parse(query: Option<&str>, known: &[&'static str]) -> Result<Self, HttpApiError> {
        let decode = |text: &str| -> Bytes { percent_decode_str(&text.replace('+', " ")).collect() };
        let mut parameters = Vec::new();

        for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name);
            let Some(name) = known.iter().find(|known| known.as_bytes() == name) else {
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                let text = format!("{} is no parameter of this request, which takes: {known}", shown(&name));
                return Err(HttpApiError::bad(text));
            };
            if value.is_empty() {
                return Err(HttpApiError::bad(format!("{name} has no value; write {name}=VALUE")));
            }
            parameters.push((*name, decode(value)));
        }
        Ok(Self(parameters))
    }

    /// Returns all values of a parameter that may be repeated.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &Bytes> {
        self.0.iter().filter(move |(given, _)| *given == name).map(|(_, value)| value)
    }

    /// Returns the value of a parameter.
    ///
    /// # Errors
    /// The parameter is given twice.
    pub fn bytes(&self, name: &str) -> Result<Option<Bytes>, HttpApiError> {
        let mut values = self.all(name);
        match (values.next(), values.next()) {
            (first, None) => Ok(first.cloned()),
            (_, Some(_)) => Err(HttpApiError::bad(format!("{name} is given twice; leave one out"))),
        }
    }

    /// Returns the parsed value of a parameter. `form` describes the valid values.
    ///
    /// # Errors
    /// The parameter is given twice, or is not valid.
    pub fn parsed<T>(
        &self,
        name: &str,
        form: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, HttpApiError> {
        let Some(value) = self.bytes(name)? else { return Ok(None) };
        match std::str::from_utf8(&value).ok().and_then(parse) {
            Some(parsed) => Ok(Some(parsed)),
            None => Err(HttpApiError::bad(format!("{name} is {}; it must be {form}", shown(&value)))),
        }
    }

    /// Returns a parameter that is a duration.
    ///
    /// # Errors
    /// The parameter is given twice, or is no duration within `range`.
    pub fn duration(
        &self,
        name: &str,
        range: RangeInclusive<Duration>,
    ) -> Result<Option<Duration>, HttpApiError> {
        let form = format!("a time from {:?} to {:?}, such as 30s or 5m", range.start(), range.end());
        self.parsed(name, &form, |text| time(text).filter(|time| range.contains(time)))
    }

    /// Returns the values of `guard`.
    ///
    /// # Errors
    /// One of them is malformed.
    pub fn guards(&self) -> Result<Vec<Guard>, HttpApiError> {
        let malformed = |value: &Bytes| {
            HttpApiError::bad(format!(
                "guard is {}; it must be lock:NAME=TOKEN, election:NAME=TOKEN, or a value of OARLOCK_GUARD",
                shown(value)
            ))
        };
        self.all("guard").map(|value| guard(value).ok_or_else(|| malformed(value))).collect()
    }
}

/// Parses `SCOPE:NAME=TOKEN`, the form of `OARLOCK_GUARD`. The token is a fencing token, or a whole [`LockToken`].
fn guard(text: &[u8]) -> Option<Guard> {
    // Names may contain the separators, but scopes, shards and tokens do not.
    let split_at_last = |text: &[u8], separator: u8| {
        let at = text.iter().rposition(|byte| *byte == separator)?;
        Some((Bytes::copy_from_slice(&text[..at]), Bytes::copy_from_slice(&text[at + 1..])))
    };
    let colon = text.iter().position(|byte| *byte == b':')?;
    let (name, token) = split_at_last(&text[colon + 1..], b'=').filter(|(name, _)| !name.is_empty())?;

    let scope = match &text[..colon] {
        b"lock" | b"semaphore" => TokenScope::Lock(name),
        b"election" => TokenScope::Election(name),
        b"key" => TokenScope::Key(name),
        b"node" => TokenScope::Node(name),
        b"shard" => split_at_last(&name, b'/').map(|(pool, shard)| TokenScope::Shard { pool, shard })?,
        _ => return None,
    };
    let token = std::str::from_utf8(&token).ok()?;
    let whole = LockToken::parse(token).map(|token| token.fencing_token);
    Some(Guard { scope, token: whole.or_else(|| token.parse().ok().map(Revision))? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guards(query: &str) -> Result<Vec<Guard>, HttpApiError> {
        QueryParameters::parse(Some(query), &["guard"])?.guards()
    }

    #[test]
    fn a_name_is_the_rest_of_the_path_decoded_once() {
        for (path, expected) in [
            ("/v1/kv/a", &b"a"[..]),
            ("/v1/kv//a//b/?x=/", b"/a//b/"),
            ("/v1/locks/%2Fa%252F+%ff", b"/a%2F+\xff"),
        ] {
            assert_eq!(name(&path.parse().expect("a URI"), 8).expect("short"), expected);
        }
        assert!(name(&Uri::from_static("/v1/kv/123456789"), 8).is_err());
    }

    #[test]
    fn every_scope_of_a_guard_is_parsed() {
        let whole = format!("lock:a=7-9-{}", "0f".repeat(16));
        for (text, scope) in [
            ("lock:a:b=c=7", TokenScope::Lock("a:b=c".into())),
            (whole.as_str(), TokenScope::Lock("a".into())),
            ("election%3Aa+b%3D7", TokenScope::Election("a b".into())),
            ("key:/a=7", TokenScope::Key("/a".into())),
            ("node:/a=7", TokenScope::Node("/a".into())),
            ("shard:team/carts/3=7", TokenScope::Shard { pool: "team/carts".into(), shard: "3".into() }),
        ] {
            assert_eq!(guards(&format!("guard={text}")), Ok(vec![Guard { scope, token: Revision(7) }]));
        }
        assert_eq!(guards("guard=lock:a=1&guard=lock:b=2").map(|guards| guards.len()), Ok(2));
    }

    #[test]
    fn no_condition_is_dropped() {
        for query in [
            "guard",
            "guard=",
            "guard=7",
            "guard=a=7",
            "guard=lock:a=",
            "guard=lock:=7",
            "guard=lock:a=7-9",
            "guard=mutex:a=7",
            "guard=lock:a=7;guard=x",
            "guards=lock:a=7",
            "Guard=lock:a=7",
            "?guard=lock:a=7",
            "=7",
        ] {
            assert!(guards(query).is_err(), "{query}");
        }
        let twice = QueryParameters::parse(Some("a=1&a=2"), &["a"]).expect("known");
        assert!(twice.bytes("a").is_err());
    }
}
