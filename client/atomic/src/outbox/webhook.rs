//! Broker that sends each message of an outbox by HTTP to any program.

use super::broker::{Broker, Publication};
use crate::address::Address;
use crate::connect::invalid;
use crate::error::Error;
use crate::message::Message;
use crate::resource::Failure;
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::StreamExt;
use http::header::{
    AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT,
};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use oarlock_tls::Tls;
use oarlock_tls::http::{Connector, refused_certificate};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, SystemTime};
use tokio::time::timeout;

/// Timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent requests.
const REQUESTS_MAX: usize = 16;
/// Maximum number of bytes of a response that are read. A longer response closes its connection.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of characters of a response that are reported with its status.
const ANSWER_CHARS_MAX: usize = 200;

/// Characters that are escaped as `%XX` in the value of a header.
const IN_VALUE: &AsciiSet = &CONTROLS.add(b'%');
const AT_ENDS_OF_VALUE: &AsciiSet = &IN_VALUE.add(b' ');
/// Characters that are escaped in the name of a header.
const IN_NAME: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'!')
    .remove(b'#')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'*')
    .remove(b'+')
    .remove(b'-')
    .remove(b'.')
    .remove(b'^')
    .remove(b'_')
    .remove(b'`')
    .remove(b'|')
    .remove(b'~');
/// Headers that control how the request itself is parsed. If a message has a header with such a name, the name gets a
/// prefix.
const REQUEST_CONTROL_HEADERS: [&str; 12] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "idempotency-key",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const PREFIX: &str = "oarlock-";
const RENAMED_HEADER_PREFIX: &str = "oarlock-header-";

/// Webhook: a URL to which each message is sent by `POST`. A status from 200 to 299 confirms the message.
///
/// | header | |
/// | --- | --- |
/// | `Oarlock-Id`, `Idempotency-Key` | the message's id, the same in every repetition |
/// | `Oarlock-Topic` | the message's topic |
/// | `Oarlock-Key` | the message's ordering key, if it has one |
/// | all others | the message's own headers. One that would change the request, such as `Host`, comes as `Oarlock-Header-Host` |
///
/// Characters that a header cannot contain are escaped as `%XX`, as in URLs: line breaks, letters outside of ASCII, and
/// `%` itself. The body is the message's, byte for byte.
///
/// | status | meaning |
/// | --- | --- |
/// | 200 to 299 | the program has stored the message, which is removed from the outbox |
/// | 400, 406, 409 to 418, 422, 431, 451 | the message is refused. It is tried again, and set aside after some [attempts](super::Relay::attempts) |
/// | everything else, or no response in time | the message is postponed. It is tried again until the program accepts it |
///
/// A message waits as long as the response's `Retry-After` says, up to 5 minutes. Redirects are not followed, and no
/// proxy is used. Messages with different keys are sent concurrently, and those with the same key one
/// after another.
#[derive(Clone)]
pub struct Webhook {
    client: Client<Connector, Full<Bytes>>,
    url: Uri,
    headers: HeaderMap,
    patience: Duration,
}

impl Webhook {
    /// Creates a webhook for an address such as `https://10.0.0.8:8443/messages`. For HTTP's basic authentication, the
    /// address can contain a user and a password, as in
    /// `https://relay@10.0.0.8/messages?password_file=/run/secrets/relay`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the address is wrong, or if its password cannot be read.
    pub fn new(url: &str) -> Result<Self, Error> {
        let Address { url, password } = Address::read(url)?;
        let wrong = || {
            invalid(
                "this is no address of a program: http://HOST/PATH or https://HOST/PATH is, with %XX for letters \
                                outside of ASCII",
            )
        };
        let (scheme, rest) = url.split_once("://").ok_or_else(wrong)?;
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        let (user, host) =
            authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        let url: Uri = format!("{scheme}://{host}{path}").parse().map_err(|_| wrong())?;
        let is_http = matches!(url.scheme_str(), Some("http" | "https"));
        if !is_http || !path.is_ascii() || url.host().is_none_or(str::is_empty) {
            return Err(wrong());
        }
        let mut headers = HeaderMap::new();
        headers.insert(USER_AGENT, HeaderValue::from_static(concat!("oarlock/", env!("CARGO_PKG_VERSION"))));
        if let Some(user) = user {
            let (user, own) = user.split_once(':').unwrap_or((user, ""));
            let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
            let login = format!("{}:{}", decoded(user), password.unwrap_or_else(|| decoded(own)));
            headers.insert(AUTHORIZATION, secret(&format!("Basic {}", STANDARD.encode(login)))?);
        }
        Ok(Self { client: client(&Tls::new()), url, headers, patience: Duration::from_secs(30) })
    }

    /// Sets the trusted CAs and the client certificate for an `https://` address. Default: the CAs that the operating
    /// system trusts.
    pub fn tls(mut self, tls: &Tls) -> Self {
        self.client = client(tls);
        self
    }

    /// Adds a header to every request, for example `Authorization`. A message's own header with the same name replaces
    /// it.
    ///
    /// # Errors
    /// [`Error::Invalid`] if HTTP does not allow the header.
    pub fn header(mut self, name: &str, value: &str) -> Result<Self, Error> {
        let header: HeaderName =
            name.parse().map_err(|_| invalid(format!("{name:?} cannot be the name of an HTTP header")))?;
        if is_of_the_request(header.as_str()) {
            return Err(invalid(format!("the header {name} cannot be set")));
        }
        self.headers.insert(header, secret(value)?);
        Ok(self)
    }

    /// Sets the timeout for responses. Default: 30 s.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Returns the address for logs, without the parts that may be secret.
    pub fn describe(&self) -> String {
        let scheme = self.url.scheme_str().unwrap_or_default();
        let authority = self.url.authority().map_or("", http::uri::Authority::as_str);
        format!("{scheme}://{authority}{}", self.url.path())
    }

    /// Sends a message. Returns the result, and the pause that the program asks for.
    async fn post(&self, message: &Message) -> (Publication, Duration) {
        let resource = || self.describe();
        if let Err(reason) = message.check() {
            return (Publication::Failed(Failure::Refused { resource: resource(), reason }), Duration::ZERO);
        }
        let mut request = Request::post(self.url.clone()).body(Full::new(message.body.clone()));
        let Ok(request) = &mut request else { unreachable!("the address was looked at when it was given") };
        *request.headers_mut() = self.headers_of(message);
        let asked = async {
            let answer = self.client.request(request.clone()).await?;
            let status = answer.status();
            let pause = retry_after(answer.headers(), SystemTime::now());
            let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
            Ok((status, pause, body.map(|body| body.to_bytes()).unwrap_or_default()))
        };
        let publication = match timeout(self.patience, asked).await {
            Ok(Ok((status, pause, body))) => return (judge(status, &body, resource), pause),
            Ok(Err(error)) => {
                let error: hyper_util::client::legacy::Error = error;
                let reason = refused_certificate(&error).unwrap_or_else(|| causes(&error));
                if error.is_connect() {
                    Publication::Failed(Failure::Unreachable { resource: resource(), reason })
                } else {
                    Publication::Postponed { reason }
                }
            }
            Err(_) => Publication::Postponed { reason: format!("no answer for {:?}", self.patience) },
        };
        (publication, Duration::ZERO)
    }

    /// Posts a JSON document, and returns the body of a successful response, of at most `bytes_max` bytes.
    pub(crate) async fn ask(&self, document: String, bytes_max: usize) -> Result<Bytes, Failure> {
        let mut request = Request::new(Full::new(Bytes::from(document)));
        (*request.method_mut(), *request.uri_mut()) = (http::Method::POST, self.url.clone());
        *request.headers_mut() = self.headers.clone();
        request
            .headers_mut()
            .insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let asked = async {
            let sent = self.client.request(request).await;
            let answer =
                sent.map_err(|error| refused_certificate(&error).unwrap_or_else(|| causes(&error)))?;
            if !answer.status().is_success() {
                return Err(format!("it answers {}", answer.status()));
            }
            let body = Limited::new(answer.into_body(), bytes_max).collect().await;
            body.map(|body| body.to_bytes()).map_err(|error| error.to_string())
        };
        let answer = timeout(self.patience, asked).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer for {:?}", self.patience)));
        answer.map_err(|reason| Failure::Unreachable { resource: self.describe(), reason })
    }

    fn headers_of(&self, message: &Message) -> HeaderMap {
        let mut headers = self.headers.clone();
        for (name, value) in &message.headers {
            let name = utf8_percent_encode(name, IN_NAME).to_string().to_lowercase();
            let name = if is_of_the_request(&name) { format!("{RENAMED_HEADER_PREFIX}{name}") } else { name };
            // Only an empty name cannot be converted.
            if let Ok(name) = HeaderName::try_from(name) {
                headers.insert(name, value_of(value));
            }
        }
        let own = [
            ("oarlock-id", &message.id),
            ("idempotency-key", &message.id),
            ("oarlock-topic", &message.topic),
        ];
        // HTTP clients send no length for an empty body, and some servers answer 411 to that.
        headers.insert(CONTENT_LENGTH, HeaderValue::from(message.body.len()));
        for (name, value) in own.into_iter().chain(message.key.iter().map(|key| ("oarlock-key", key))) {
            headers.insert(name, value_of(value));
        }
        headers
    }
}

#[async_trait]
impl Broker for Webhook {
    async fn publish(&self, messages: &[&Message]) -> Vec<Result<(), Failure>> {
        let outcome = |publication| match publication {
            Publication::Confirmed => Ok(()),
            Publication::Postponed { reason } => {
                Err(Failure::Unreachable { resource: self.describe(), reason })
            }
            Publication::Failed(failure) => Err(failure),
        };
        self.offer(messages).await.into_iter().map(outcome).collect()
    }

    async fn offer(&self, messages: &[&Message]) -> Vec<Publication> {
        self.offer_with_pauses(messages).await.into_iter().map(|(publication, _)| publication).collect()
    }

    async fn offer_with_pauses(&self, messages: &[&Message]) -> Vec<(Publication, Duration)> {
        let is_away = AtomicBool::new(false);
        let post = async |message: &&Message| {
            if is_away.load(Relaxed) {
                let reason = "it could not be reached a moment ago".to_owned();
                let failure = Failure::Unreachable { resource: self.describe(), reason };
                return (Publication::Failed(failure), Duration::ZERO);
            }
            let (publication, pause) = self.post(message).await;
            if matches!(publication, Publication::Failed(Failure::Unreachable { .. })) {
                is_away.store(true, Relaxed);
            }
            (publication, pause)
        };
        futures::stream::iter(messages).map(post).buffered(REQUESTS_MAX).collect().await
    }

    fn requests_max(&self) -> Option<NonZeroUsize> {
        NonZeroUsize::new(REQUESTS_MAX)
    }
}

fn client(tls: &Tls) -> Client<Connector, Full<Bytes>> {
    Client::builder(TokioExecutor::new()).build(Connector::new(tls, Some(CONNECT_TIMEOUT)))
}

fn is_of_the_request(name: &str) -> bool {
    REQUEST_CONTROL_HEADERS.contains(&name) || name.starts_with(PREFIX)
}

fn secret(value: &str) -> Result<HeaderValue, Error> {
    let mut value = HeaderValue::from_str(value)
        .map_err(|_| invalid("a header's value has a letter that HTTP does not take"))?;
    value.set_sensitive(true);
    Ok(value)
}

fn value_of(text: &str) -> HeaderValue {
    // Leading and trailing spaces of a value would be lost.
    let set = if text.trim_matches(' ').len() == text.len() { IN_VALUE } else { AT_ENDS_OF_VALUE };
    HeaderValue::try_from(utf8_percent_encode(text, set).to_string())
        .expect("visible ASCII and spaces are valid")
}

/// Returns the pause in the header `Retry-After`, which has seconds or a date. Zero if there is no valid one.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Duration {
    let text = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()).unwrap_or_default().trim();
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date).unwrap_or_default()
}

/// Converts a status to the result for a message.
fn judge(status: StatusCode, body: &[u8], resource: impl Fn() -> String) -> Publication {
    if status.is_success() {
        return Publication::Confirmed;
    }
    let said: String = String::from_utf8_lossy(body).trim().chars().take(ANSWER_CHARS_MAX).collect();
    let said = if said.is_empty() { said } else { format!(": {said}") };
    let reason = format!("it answers {status}{said}");
    match status.as_u16() {
        // These codes concern the message. All others concern the sender or the program itself, and are temporary.
        400 | 406 | 409..=418 | 422 | 431 | 451 => {
            Publication::Failed(Failure::Refused { resource: resource(), reason })
        }
        _ => Publication::Postponed { reason },
    }
}

fn causes(error: &hyper_util::client::legacy::Error) -> String {
    // The last cause says what happened; the earlier ones only say where.
    let mut cause: &dyn std::error::Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_of_a_message_cannot_change_the_request() {
        let hook = Webhook::new("http://10.0.0.8/in").unwrap().header("Authorization", "Bearer a").unwrap();
        let message = Message::new("größe", "").id("7").key(" k ").header("Content-Type", "text/plain");
        let message = message.header("Host", "evil").header("a b", "100%\r\nx: y").header("Oarlock-Id", "8");
        let headers = hook.headers_of(&message);
        let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap());
        assert_eq!((text("oarlock-id"), text("idempotency-key")), (Some("7"), Some("7")));
        assert_eq!(text("oarlock-topic"), Some("gr%C3%B6%C3%9Fe"));
        assert_eq!((text("oarlock-key"), text("content-type")), (Some("%20k%20"), Some("text/plain")));
        assert_eq!((text("host"), text("oarlock-header-host")), (None, Some("evil")));
        assert_eq!(text("a%20b"), Some("100%25%0D%0Ax: y"));
        assert_eq!((text("oarlock-header-oarlock-id"), text("authorization")), (Some("8"), Some("Bearer a")));
    }

    #[test]
    fn only_answers_about_the_message_count_against_it() {
        let judged = |status: u16| judge(StatusCode::from_u16(status).unwrap(), b" why ", String::new);
        assert!([200, 202, 204].iter().all(|status| judged(*status) == Publication::Confirmed));
        for status in [100, 301, 401, 403, 404, 405, 408, 421, 425, 429, 500, 502, 503, 504] {
            assert!(
                matches!(judged(status), Publication::Postponed { reason } if reason.ends_with(": why")),
                "{status}"
            );
        }
        for status in [400, 409, 410, 413, 415, 422] {
            assert!(matches!(judged(status), Publication::Failed(Failure::Refused { .. })), "{status}");
        }
    }

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        let dates = [("Thu, 01 Jan 1970 00:01:30 GMT", 30), ("Thu, 01 Jan 1970 00:00:30 GMT", 0)];
        for (text, seconds) in [("120", 120), ("-1", 0), ("soon", 0)].into_iter().chain(dates) {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
            assert_eq!(retry_after(&headers, now), Duration::from_secs(seconds), "{text}");
        }
    }

    #[test]
    fn an_address_may_log_in_and_shows_no_secret() {
        let hook = Webhook::new("https://me:s%40cret@h:8443/in?token=t").unwrap();
        assert_eq!(hook.describe(), "https://h:8443/in");
        assert_eq!(
            hook.headers[AUTHORIZATION].to_str().unwrap(),
            format!("Basic {}", STANDARD.encode("me:s@cret"))
        );
        assert_eq!(hook.url.path_and_query().unwrap(), "/in?token=t");
        for wrong in ["h:1", "ftp://me:secret@h/", "http://", "http:///x", "http://h/ü", "secret"] {
            let refused = Webhook::new(wrong).map(|_| ()).unwrap_err().to_string();
            assert!(
                refused.contains("https://HOST/PATH") && !refused.contains("secret"),
                "{wrong}: {refused}"
            );
        }
        assert!(Webhook::new("http://h").unwrap().header("Host", "x").is_err());
    }
}
