//! HTTP server for the clients of a replicated service.
//!
//! ```text
//! POST   /{handler}/{key}    with Idempotency-Key: runs the handler once, and answers the same to every repetition
//! GET    /{handler}/{key}    with Idempotency-Key: what became of it, without running anything
//! DELETE /{handler}/{key}    with Idempotency-Key: the reply has arrived, and need not be kept
//! ```
//! Clients can send requests to any replica. If another replica owns the key, the response has its address in the
//! header `Oarlock-Owner`.

use crate::call::IDEMPOTENCY_KEY;
use crate::caller::HttpCaller;
use crate::core::runtime::SendOutcome;
use crate::core::{ReplicaEngine, RequestLookup, ServiceRequest};
use crate::json_text::sorted;
use crate::no_reply::NoReply;
use crate::records::{BODY_BYTES_MAX, HandlerReply};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use oarlock_client::pool::Routes;
use oarlock_client::pool::wrong_owner::WRONG_OWNER;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Maximum size in bytes of a reply that was received from another replica.
const REPLY_BYTES_MAX: usize = 2 * BODY_BYTES_MAX;
/// Maximum size of an id in bytes.
const ID_BYTES_MAX: usize = 256;
/// Maximum size of a key in bytes.
const KEY_BYTES_MAX: usize = 1024;
/// Header with the address of the replica that owns the key. Sending the key's next request there saves a hop.
const OWNER: &str = "oarlock-owner";
/// Header of requests that one replica forwards to another.
const PASSED_ON: &str = "oarlock-passed-on";
/// Error message for all other paths.
const FORM: &str = "ask at /HANDLER/KEY, such as /checkout/anna: the key says whose request it is, and a slash in it is \
    written %2F";
/// Timeout for finding out why a request waits.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before the key's owner is looked up again.
const PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct ServiceDoor {
    pub(crate) engine: Arc<ReplicaEngine>,
    /// Owners of keys; `None` if all replicas run all requests.
    pub(crate) routes: Option<Routes>,
    pub(crate) caller: HttpCaller,
    /// Time after which a waiting client is told that there is no reply yet.
    pub(crate) patience: Duration,
}

/// Error of the server itself and not of a handler: a status and a message.
struct ErrorResponse(StatusCode, String);

pub(crate) fn routes(door: Arc<ServiceDoor>) -> Router {
    Router::new()
        .route("/{handler}/{key}", post(run).get(look).delete(acknowledge))
        .fallback(async || ErrorResponse(StatusCode::NOT_FOUND, FORM.to_owned()))
        .method_not_allowed_fallback(async || {
            let why =
                "a request is a POST; GET asks what became of it, and DELETE says that its reply has arrived";
            ErrorResponse(StatusCode::METHOD_NOT_ALLOWED, why.to_owned())
        })
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(door)
}

async fn run(
    State(door): State<Arc<ServiceDoor>>,
    Path((handler, key)): Path<(String, String)>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let asked = check(handler, key, &headers, &body)?;
    if !door.engine.handlers.contains_key(&asked.handler) {
        return door.answer_without_handler(&asked).await;
    }

    let is_passed_on = headers.contains_key(PASSED_ON);
    let end = Instant::now() + door.patience;
    match timeout_at(end, door.ask(&asked, is_passed_on)).await {
        Ok(answer) => answer,
        Err(_late) => Err(door.undecided(&asked).await),
    }
}

async fn look(
    State(door): State<Arc<ServiceDoor>>,
    Path((_, key)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, ErrorResponse> {
    let id = id(&headers)?;
    let found = door.engine.find_request(&key, &id).await.map_err(away)?;
    door.describe(&key, &id, found).await
}

async fn acknowledge(
    State(door): State<Arc<ServiceDoor>>,
    Path((_, key)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<StatusCode, ErrorResponse> {
    let id = id(&headers)?;
    match door.engine.acknowledge(&key, &id).await.map_err(away)? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(ErrorResponse(
            StatusCode::NOT_FOUND,
            format!("there is no reply to {id:?} yet, or any longer"),
        )),
    }
}

/// Refuses requests that no handler could parse, before anything is stored.
fn check(
    handler: String,
    key: String,
    headers: &HeaderMap,
    body: &Bytes,
) -> Result<ServiceRequest, ErrorResponse> {
    let bad = |why| ErrorResponse(StatusCode::BAD_REQUEST, why);
    let id = id(headers)?;
    if key.len() > KEY_BYTES_MAX {
        return Err(bad(format!("the key has {} bytes, and {KEY_BYTES_MAX} is the limit", key.len())));
    }
    let text = std::str::from_utf8(body).map_err(|error| {
        let at = error.valid_up_to() + 1;
        bad(format!("the body is not in UTF-8, as JSON must be: byte {at} belongs to another encoding"))
    })?;
    // Some editors and Windows programs put a byte order mark at the beginning of a text.
    let text = text.trim_start_matches('\u{feff}');
    let body = if text.is_empty() { "null" } else { text };
    sorted(body).map_err(|why| bad(format!("the body is no JSON: {why}")))?;
    Ok(ServiceRequest { handler, key, id, body: body.to_owned() })
}

impl ServiceDoor {
    /// Tells a client what has become of its request.
    async fn describe(&self, key: &str, id: &str, found: RequestLookup) -> Result<Response, ErrorResponse> {
        match found {
            RequestLookup::Replied(record) => {
                record.reply.map(reply).ok_or_else(|| no_reply(NoReply::Acknowledged))
            }
            RequestLookup::Open(job) => Err(match job.record.aside {
                Some(aside) => no_reply(NoReply::Aside(aside)),
                None => running(id, self.engine.waits_for(key, id).await.ok().flatten()),
            }),
            RequestLookup::Nothing => {
                let why =
                    format!("there is no request {id:?} of this key, or it was answered more than a day ago");
                Err(ErrorResponse(StatusCode::NOT_FOUND, why))
            }
        }
    }

    /// Answers a request to a handler that this replica lacks. The request may have been stored, and have made calls,
    /// before the handler was removed. Status 404 would tell its client that nothing has happened.
    async fn answer_without_handler(&self, asked: &ServiceRequest) -> Result<Response, ErrorResponse> {
        let ServiceRequest { handler, key, id, body } = asked;
        let found = self.engine.find_request(key, id).await.map_err(away)?;
        let is_stored = match &found {
            RequestLookup::Replied(record) => record.is_for(handler, body),
            RequestLookup::Open(job) => job.record.is(handler, body),
            RequestLookup::Nothing => false,
        };
        if is_stored {
            return self.describe(key, id, found).await;
        }

        let known = self.engine.handlers.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        Err(ErrorResponse(
            StatusCode::NOT_FOUND,
            format!("there is no handler {handler:?}; there is {known}"),
        ))
    }

    /// Gets the reply from the key's owner, which is this replica or another one.
    async fn ask(&self, asked: &ServiceRequest, is_passed_on: bool) -> Result<Response, ErrorResponse> {
        loop {
            if let Some(why) = self.engine.halted.borrow().clone() {
                return Err(ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, why));
            }
            match self.engine.ask(asked).await {
                Ok(answer) => return Ok(reply(answer)),
                Err(NoReply::Elsewhere) if is_passed_on => return Err(no_reply(NoReply::Elsewhere)),
                Err(NoReply::Elsewhere) => {}
                Err(other) => return Err(no_reply(other)),
            }
            if let Some(answer) = self.pass_on(asked).await {
                return Ok(answer);
            }
            sleep(PAUSE).await;
        }
    }

    /// Forwards a request to the replica that owns the key. Returns `None` if that replica does not respond at the
    /// moment. Repeating the request is safe.
    async fn pass_on(&self, asked: &ServiceRequest) -> Option<Response> {
        let ServiceRequest { handler, key, id, body } = asked;
        let routes = self.routes.as_ref()?;
        let owner = owner_of(routes, key)?;
        let part = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        // The address of a replica that uses TLS begins with `https://`.
        let url = if owner.contains("://") { owner.clone() } else { format!("http://{owner}") };
        let request = http::Request::post(format!("{url}/{}/{}", part(handler), part(key)))
            .header(IDEMPOTENCY_KEY, id)
            .header(PASSED_ON, "1")
            .body(Body::from(body.clone()))
            .ok()?;
        let has_moved = |routes: &Routes| (owner_of(routes, key).as_ref() != Some(&owner)).then_some(());
        let answer: Result<_, SendOutcome> = tokio::select! {
            answer = self.caller.send(request, self.patience, REPLY_BYTES_MAX) => answer,
            // A suspended replica keeps its connections open, so a new owner must end the wait.
            () = routes.wait_for(has_moved) => return None,
        };
        let mut answer = answer.ok().filter(|answer| !answer.headers().contains_key(WRONG_OWNER))?;
        answer.headers_mut().extend(owner.parse().map(|owner| (HeaderName::from_static(OWNER), owner)));
        Some(answer.map(Body::from))
    }

    /// Returns the error for a request that has no reply in time. It contains all that is known about the request.
    async fn undecided(&self, asked: &ServiceRequest) -> ErrorResponse {
        let ServiceRequest { key, id, .. } = asked;
        let looks = async {
            let found = self.engine.find_request(key, id).await?;
            let waits_for = self.engine.waits_for(key, id).await?;
            Ok::<_, oarlock_client::Error>((found, waits_for))
        };
        let unknown = |why: &str| {
            let why = format!("it is not known whether {id:?} was stored: {why}. Ask again with the same id");
            ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, why)
        };
        match tokio::time::timeout(LOOK_TIMEOUT, looks).await {
            Ok(Ok((RequestLookup::Open(_), waits_for))) => running(id, waits_for),
            Ok(Ok(_)) => unknown("nobody who owns this key has answered"),
            Ok(Err(_)) | Err(_) => unknown("Oarlock does not answer, or has no majority"),
        }
    }
}

/// Returns the address of a key's owner, if it is known.
fn owner_of(routes: &Routes, key: &str) -> Option<String> {
    Some(routes.lookup_key(key)?.primary?.at.address)
}

/// Returns the id with which a client may repeat its request.
fn id(headers: &HeaderMap) -> Result<String, ErrorResponse> {
    let id = headers.get(IDEMPOTENCY_KEY).and_then(|id| id.to_str().ok());
    let is_fine = |id: &&str| (1..=ID_BYTES_MAX).contains(&id.len());
    id.filter(is_fine).map(str::to_owned).ok_or_else(|| {
        let why = format!(
            "a request needs the header Idempotency-Key with 1 to {ID_BYTES_MAX} letters of ASCII: an id that no other \
             request for this key has, and that stays the same when it is repeated"
        );
        ErrorResponse(StatusCode::BAD_REQUEST, why)
    })
}

fn running(id: &str, waits_for: Option<String>) -> ErrorResponse {
    let why = waits_for.map(|reason| format!(". It waits: {reason}")).unwrap_or_default();
    ErrorResponse(
        StatusCode::ACCEPTED,
        format!("{id:?} is stored and will be done. Ask again with the same id{why}"),
    )
}

fn away(error: oarlock_client::Error) -> ErrorResponse {
    let what = if error.is_passing() { "Oarlock does not answer, or has no majority" } else { "Oarlock" };
    ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, format!("{what}: {error}"))
}

fn no_reply(why: NoReply) -> ErrorResponse {
    let status = match &why {
        NoReply::Elsewhere => StatusCode::MISDIRECTED_REQUEST,
        NoReply::OtherRequest => StatusCode::UNPROCESSABLE_ENTITY,
        NoReply::Acknowledged => StatusCode::GONE,
        NoReply::Aside(_) => StatusCode::CONFLICT,
        NoReply::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
        NoReply::Refused(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    ErrorResponse(status, why.to_string())
}

fn reply(reply: HandlerReply) -> Response {
    let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(header::CONTENT_TYPE, "application/json")], reply.body).into_response()
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let Self(status, why) = self;
        let mut answer = (status, axum::Json(json!({ "error": why }))).into_response();
        let headers = answer.headers_mut();
        match status {
            StatusCode::ACCEPTED | StatusCode::SERVICE_UNAVAILABLE => {
                headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            }
            StatusCode::MISDIRECTED_REQUEST => {
                headers.insert(WRONG_OWNER, HeaderValue::from_static("{}"));
            }
            _ => {}
        }
        answer
    }
}
