//! Client for calls to other services over HTTP.

use crate::backend::Backend;
use crate::body::{BodyError, causes, read};
use crate::call::{
    CALL, CallId, DIGEST, EPOCH, IDEMPOTENCY_KEY, REPLICA, SHIM, SHIM_VERSION, TOKEN, encode_part,
};
use crate::core::rules::ReplicaRule;
use crate::core::runtime::{OutgoingCall, SendOutcome};
use crate::message::Response;
use crate::records::BODY_BYTES_MAX;
use axum::body::Body;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use oarlock_tls::Tls;
use oarlock_tls::http::{Connector, refused_certificate};
use serde::Deserialize;
use std::time::Duration;

/// Timeout for connecting to each address of a host. After this timeout, nothing was sent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Methods that usually have a body. If the body is empty, a length of 0 is sent, because some servers require a
/// length.
const WITH_BODY: [Method; 3] = [Method::POST, Method::PUT, Method::PATCH];
/// Methods in upper case. A handler may also write `post`.
const METHODS: [Method; 8] = [
    Method::GET,
    Method::HEAD,
    Method::POST,
    Method::PUT,
    Method::PATCH,
    Method::DELETE,
    Method::OPTIONS,
    Method::TRACE,
];

/// Identity of a caller, for a shim.
pub(crate) struct CallerIdentity {
    /// Name of the replica, if it votes.
    pub(crate) replica: Option<String>,
    pub(crate) token: Option<String>,
}

/// Reason why an acknowledgement has no response from a shim or a service.
pub(crate) enum AcknowledgeError {
    Send(SendOutcome),
    /// A proxy has answered with an error of its own.
    Proxy(String),
}

/// HTTP client with its connections.
#[derive(Clone)]
pub(crate) struct HttpCaller {
    client: Client<Connector, Body>,
}

impl HttpCaller {
    pub(crate) fn new(tls: &Tls, has_title_case: bool) -> Self {
        let connector = Connector::new(tls, Some(CONNECT_TIMEOUT));
        // The client must not repeat requests itself, because some services execute each copy.
        let client = Client::builder(TokioExecutor::new())
            .retry_canceled_requests(false)
            .http1_title_case_headers(has_title_case)
            .build(connector);
        Self { client }
    }

    pub(crate) fn of(backend: &Backend) -> Self {
        let tls = backend.tls.as_deref().cloned().unwrap_or_default();
        Self::new(&tls, backend.has_title_case)
    }

    /// Sends a request, and reads the complete response, whose body may have at most `bytes_max` bytes. The outcome
    /// says whether the request can have arrived.
    pub(crate) async fn send(
        &self,
        request: http::Request<Body>,
        patience: Duration,
        bytes_max: usize,
    ) -> Result<http::Response<bytes::Bytes>, SendOutcome> {
        let exchange = async {
            let answer = self.client.request(request).await.map_err(|error| {
                if let Some(reason) = refused_certificate(&error) {
                    return SendOutcome::Unreached(reason);
                }
                let reason = causes(&error);
                if error.is_connect() { SendOutcome::Unreached(reason) } else { SendOutcome::Broken(reason) }
            })?;
            let (head, body) = answer.into_parts();
            let body = read(Body::new(body), bytes_max).await.map_err(|unread| match unread {
                BodyError::TooLarge => {
                    let status = head.status.as_u16();
                    SendOutcome::TooLarge(format!(
                        "answered with status {status} and more than {bytes_max} bytes"
                    ))
                }
                // A service that recognises the call can get it again.
                BodyError::Broken(why) => SendOutcome::Broken(format!("its answer broke off: {why}")),
            })?;
            Ok(http::Response::from_parts(head, body))
        };
        let late = |_| SendOutcome::Broken(format!("no answer within {patience:?}"));
        tokio::time::timeout(patience, exchange).await.map_err(late)?
    }

    /// Calls a backend once. Also returns `false` if the response lacks the mark that a shim would have added.
    pub(crate) async fn call(
        &self,
        backend: &Backend,
        call: OutgoingCall,
        whose: CallerIdentity,
    ) -> (SendOutcome, bool) {
        let has_shim = call.has_shim;
        let request = match request(backend, call, whose) {
            Ok(request) => request,
            Err(why) => return (SendOutcome::Misconfigured(why), true),
        };
        match self.send(request, backend.patience, BODY_BYTES_MAX).await {
            Ok(answer) if has_shim => {
                let is_marked = is_marked(answer.headers());
                (from_shim(answer), is_marked)
            }
            Ok(answer) => (answered(answer), true),
            Err(sent) => (sent, true),
        }
    }

    /// Acknowledges responses, so that the shim can delete them. Acknowledges either one call, or all calls of a
    /// request. Returns the headers of the shim's response.
    pub(crate) async fn acknowledge(
        &self,
        backend: &Backend,
        call: &CallId,
        is_whole: bool,
        token: Option<String>,
    ) -> Result<HeaderMap, AcknowledgeError> {
        let CallId { service, key, request, .. } = call;
        let (service, key, request) = (encode_part(service), encode_part(key), encode_part(request));
        let whole = format!("{}/oarlock/calls/{service}/{key}/{request}", backend.url);
        let mut request =
            http::Request::delete(if is_whole { whole } else { format!("{whole}/{}", call.step) });
        if let Some(token) = token {
            request = request.header(TOKEN, token);
        }
        let request = request.body(Body::empty());
        let request =
            request.map_err(|error| AcknowledgeError::Send(SendOutcome::Misconfigured(error.to_string())))?;
        let answer =
            self.send(request, backend.patience, BODY_BYTES_MAX).await.map_err(AcknowledgeError::Send)?;
        match proxy_error(&answer) {
            Some(why) => Err(AcknowledgeError::Proxy(why)),
            None => Ok(answer.into_parts().0.headers),
        }
    }
}

/// Builds the HTTP request of a call. An error describes the mistake to the author of the handler.
fn request(
    backend: &Backend,
    call: OutgoingCall,
    whose: CallerIdentity,
) -> Result<http::Request<Body>, String> {
    call.request.check()?;
    let uri = format!("{}{}", backend.url, call.request.path);
    let method = standard_method(&call.request.method);
    let has_length = call.request.body.is_empty() && WITH_BODY.contains(&method);
    let mut request = http::Request::builder().method(method).uri(uri);
    for (name, value) in call.request.headers {
        // The HTTP client sets these headers according to the body.
        if name != CONTENT_LENGTH.as_str() && name != TRANSFER_ENCODING.as_str() {
            request = request.header(name, value);
        }
    }
    if has_length {
        request = request.header(CONTENT_LENGTH, 0);
    }
    if call.has_shim {
        let epoch = call.epoch.map(|epoch| (EPOCH, epoch.to_string()));
        let digest = call.digest.map(|digest| (DIGEST, digest));
        let replica = whose.replica.map(|replica| (REPLICA, encode_part(&replica).to_string()));
        let token = whose.token.map(|token| (TOKEN, token));
        for (name, value) in [epoch, digest, replica, token].into_iter().flatten() {
            request = request.header(name, value);
        }
        request = request.header(CALL, call.id.to_string());
    } else {
        let name = backend.key_header.clone().unwrap_or(HeaderName::from_static(IDEMPOTENCY_KEY));
        request = request.header(name, call.id.to_string());
    }
    request.body(Body::from(call.request.body)).map_err(|error| format!("this is no HTTP request: {error}"))
}

/// Returns a method in upper case, if it is a standard method of HTTP.
fn standard_method(method: &Method) -> Method {
    let same = METHODS.iter().find(|known| known.as_str().eq_ignore_ascii_case(method.as_str()));
    same.unwrap_or(method).clone()
}

/// Returns whether a shim has marked a response with these headers.
pub(crate) fn is_marked(headers: &HeaderMap) -> bool {
    headers.contains_key(SHIM_VERSION) || headers.contains_key(SHIM)
}

/// Describes the error if a response comes from a proxy before the shim, such as a load balancer. The shim may be down,
/// or may have forwarded the call.
pub(crate) fn proxy_error<B>(answer: &http::Response<B>) -> Option<String> {
    let status = answer.status().as_u16();
    let is_from_proxy = (502..=504).contains(&status) && !is_marked(answer.headers());
    (is_from_proxy && ReplicaRule::ProxyIsNotShim.holds())
        .then(|| format!("a proxy before the shim answers with status {status}"))
}

/// Interprets a response from a shim's address. It is the backend's response, unless it is the shim's own or a proxy's.
pub(crate) fn from_shim(answer: http::Response<bytes::Bytes>) -> SendOutcome {
    #[derive(Deserialize)]
    struct ErrorBody {
        error: String,
    }
    if let Some(why) = proxy_error(&answer) {
        return SendOutcome::Broken(why);
    }
    let Some(word) = answer.headers().get(SHIM).map(HeaderValue::as_bytes) else { return answered(answer) };
    let said = serde_json::from_slice(answer.body()).map(|ErrorBody { error }| error);
    // Any other body is the backend's, and may be a whole web page.
    let said = said.unwrap_or_else(|_| format!("status {} from behind the shim", answer.status().as_u16()));
    match (word, answer.status()) {
        (b"unknown", _) => SendOutcome::Unknown(said),
        (b"refused", StatusCode::CONFLICT) => SendOutcome::Differs(said),
        (b"refused", StatusCode::BAD_REQUEST) => {
            SendOutcome::Misconfigured(format!("the shim refuses it: {said}"))
        }
        (b"refused", StatusCode::PAYLOAD_TOO_LARGE) => SendOutcome::Refused(said),
        (b"refused", _) => SendOutcome::Late(said),
        _ => SendOutcome::Broken(said),
    }
}

fn answered(answer: http::Response<bytes::Bytes>) -> SendOutcome {
    let (head, body) = answer.into_parts();
    SendOutcome::Answered(Response::new(head.status.as_u16(), header_texts(&head.headers), body))
}

/// Converts header values to text. In a value that is not UTF-8, each byte becomes a character, as in Latin-1.
pub(crate) fn header_texts(headers: &HeaderMap) -> Vec<(String, String)> {
    let text = |value: &HeaderValue| match std::str::from_utf8(value.as_bytes()) {
        Ok(text) => text.to_owned(),
        Err(_) => value.as_bytes().iter().copied().map(char::from).collect(),
    };
    let ours = |name: &HeaderName| name.as_str() == SHIM_VERSION;
    let theirs = headers.iter().filter(|(name, _)| !ours(name));
    theirs.map(|(name, value)| (name.as_str().to_owned(), text(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Request;

    fn shim(word: &str, status: u16, body: &'static str) -> SendOutcome {
        let answer = http::Response::builder().status(status).header(SHIM, word);
        from_shim(answer.body(body.into()).expect("an answer"))
    }

    fn written(backend: &Backend, call: Request) -> Result<http::Request<Body>, String> {
        let id = CallId { service: "s".into(), key: "k".into(), request: "r".into(), step: 0 };
        let call = OutgoingCall {
            backend: "bank".into(),
            id,
            has_shim: false,
            epoch: None,
            digest: None,
            request: call,
        };
        request(backend, call, CallerIdentity { replica: None, token: None })
    }

    #[test]
    fn a_shims_own_word_is_told_from_the_backends() {
        assert_eq!(shim("unknown", 502, r#"{"error": "it died"}"#), SendOutcome::Unknown("it died".into()));
        assert_eq!(shim("refused", 409, r#"{"error": "other"}"#), SendOutcome::Differs("other".into()));
        assert_eq!(shim("refused", 412, r#"{"error": "old"}"#), SendOutcome::Late("old".into()));
        assert_eq!(
            shim("again", 502, "<html>"),
            SendOutcome::Broken("status 502 from behind the shim".into())
        );
        assert!(
            matches!(shim("refused", 400, r#"{"error": "votes"}"#), SendOutcome::Misconfigured(why) if why.contains("votes"))
        );
        let own = http::Response::builder().status(502).header(SHIM_VERSION, "1").body("down".into());
        let own = from_shim(own.expect("an answer"));
        assert_eq!(own, SendOutcome::Answered(Response::new(502, [], "down".into())));
    }

    #[test]
    fn the_error_of_a_proxy_before_a_shim_is_an_interruption() {
        let unmarked = |status: u16| {
            from_shim(http::Response::builder().status(status).body("nginx".into()).expect("an answer"))
        };
        for status in [502, 503, 504] {
            assert!(matches!(unmarked(status), SendOutcome::Broken(_)), "{status}");
        }
        assert!(matches!(unmarked(500), SendOutcome::Answered(_)));
    }

    #[test]
    fn a_call_is_written_as_servers_expect_it() {
        let bank = Backend::plain("http://bank");
        let post = written(&bank, Request::new(Method::from_bytes(b"post").expect("a word"), "/pay"));
        let post = post.expect("well-formed");
        assert_eq!((post.method(), &post.headers()[CONTENT_LENGTH]), (&Method::POST, &HeaderValue::from(0)));
        let get = written(&bank, Request::get("/ü?a=b").header("X-Name", "Zürich"));
        let get = get.expect("well-formed");
        assert!(!get.headers().contains_key(CONTENT_LENGTH));
        assert_eq!(get.headers()["x-name"].as_bytes(), "Zürich".as_bytes());
        let paypal =
            Backend::idempotent("https://paypal").key_header(HeaderName::from_static("paypal-request-id"));
        let paid = written(&paypal, Request::get("/")).expect("well-formed");
        assert_eq!(paid.headers()["paypal-request-id"], "s/k/r/0");
        for (path, named) in [("pay", "slash"), ("/a b", "%20"), ("/a#b", "%23")] {
            let why = written(&bank, Request::get(path)).expect_err(path);
            assert!(why.contains(named), "{why}");
        }
        let wrong = written(&bank, Request::get("/").header("a", "secret\n")).expect_err("two lines");
        assert!(wrong.contains("\"a\"") && !wrong.contains("secret"), "{wrong}");
    }

    #[test]
    fn headers_in_any_encoding_arrive() {
        let mut all = HeaderMap::new();
        all.append("a", HeaderValue::from_bytes("Zürich".as_bytes()).expect("a value"));
        all.append("a", HeaderValue::from_bytes(b"Z\xfcrich").expect("a value"));
        assert_eq!(header_texts(&all), [("a".into(), "Zürich".into()), ("a".into(), "Zürich".into())]);
    }
}
