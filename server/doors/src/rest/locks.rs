//! Requests for locks and elections. The status 200 of a `POST` or a `PUT` always means that the caller is the holder.
//!
//! There is no `GET`: a script that has forgotten `-X POST` would take its 200 for a grant.

use super::acquire::{self, AcquireOptions};
use super::lock_session::{HeldLock, LockSession};
use super::lock_token::LockToken;
use super::parameters::{self, QueryParameters};
use super::{RestApi, refuse_body};
use crate::http_api::HttpApiError;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_types::Revision;
use oarlock_types::limits::{LOCK_DELAY_MS_MAX, METADATA_BYTES_MAX, NAME_BYTES_MAX};
use oarlock_types::lock::{BadLockRequest, LockKind};
use std::sync::Arc;
use std::time::Duration;

/// Default time to live. It is longer than that of `oarlock lock`, because nothing renews this lock by itself.
const TTL: Duration = Duration::from_secs(60);
const TTL_MIN: Duration = Duration::from_secs(1);
/// Longest time to live, and longest wait.
const TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// `POST /v1/locks/{name}`
pub(super) async fn acquire(State(api): State<Arc<RestApi>>, request: Request) -> Response {
    let held = async {
        let (head, body) = request.into_parts();
        let caller = api.admit(&head.headers)?;
        let options = acquire_options(&head)?;
        // The wait may be long, and the head is not charged to the client.
        drop(head);
        refuse_body(body).await?;
        acquire::acquire(&api, caller, options).await
    };
    api.answer(ServiceCall::Acquire, held.await.map(|held| respond(&held)))
}

/// `PUT /v1/locks/{name}`
pub(super) async fn renew(State(api): State<Arc<RestApi>>, request: Request) -> Response {
    let held = async {
        let (session, fencing_token) = session_of_token(&api, request).await?;
        session.prove().await.map_err(|error| session.explain(error))?;
        session.check_permission().await?;
        session.renew(fencing_token).await.map_err(|error| session.explain(error))
    };
    api.answer(ServiceCall::Renew, held.await.map(|held| respond(&held)))
}

/// `DELETE /v1/locks/{name}`
pub(super) async fn release(State(api): State<Arc<RestApi>>, request: Request) -> Response {
    let released = async {
        let (session, fencing_token) = session_of_token(&api, request).await?;
        session.release(fencing_token).await.map_err(|error| session.explain(error))
    };
    api.answer(ServiceCall::Release, released.await.map(|()| "released\n".into_response()))
}

/// Answers requests with any other method.
pub(super) async fn wrong_method(State(api): State<Arc<RestApi>>) -> Response {
    let text = "acquire with POST (curl -X POST), renew with PUT, and release with DELETE. `oarlock lock why NAME` \
                shows a lock's holder, and GET /v1/leaders/NAME an election's leader";
    let error = HttpApiError::new(StatusCode::METHOD_NOT_ALLOWED, "wrong_method", text);
    api.answer(ServiceCall::Other, Err(error))
}

/// Responds with nothing but the token, so that a shell needs no parser.
fn respond(held: &HeldLock) -> Response {
    let headers = [
        ("oarlock-fencing-token", held.token.fencing_token.get().to_string()),
        ("oarlock-ttl-ms", held.ttl_ms.to_string()),
    ];
    (headers, format!("{}\n", held.token)).into_response()
}

fn lock_name(head: &Parts) -> Result<Bytes, HttpApiError> {
    let name = parameters::name(&head.uri, NAME_BYTES_MAX)?;
    if name.contains(&0) { Err(HttpApiError::bad(BadLockRequest::Name.to_string())) } else { Ok(name) }
}

fn lock_kind(head: &Parts) -> LockKind {
    if head.uri.path().starts_with("/v1/elections/") { LockKind::Election } else { LockKind::Mutex }
}

/// Parses the head of a `POST`.
pub(super) fn acquire_options(head: &Parts) -> Result<AcquireOptions, HttpApiError> {
    parameters::refuse_condition_headers(&head.headers)?;
    let kind = lock_kind(head);
    let known: &[_] = if kind == LockKind::Election {
        &["ttl", "wait", "lock_delay", "value", "priority"]
    } else {
        &["ttl", "wait", "lock_delay", "value"]
    };
    let query = QueryParameters::parse(head.uri.query(), known)?;

    let value = query.bytes("value")?;
    if value.as_ref().is_some_and(|value| value.len() > METADATA_BYTES_MAX) {
        return Err(HttpApiError::bad(format!("value has more than {METADATA_BYTES_MAX} bytes")));
    }
    let lock_delays = Duration::ZERO..=Duration::from_millis(LOCK_DELAY_MS_MAX);
    Ok(AcquireOptions {
        name: lock_name(head)?,
        kind,
        ttl: query.duration("ttl", TTL_MIN..=TIME_MAX)?.unwrap_or(TTL),
        wait: query.duration("wait", Duration::ZERO..=TIME_MAX)?.unwrap_or_default(),
        lock_delay: query.duration("lock_delay", lock_delays)?.unwrap_or_default(),
        priority: query.parsed("priority", "a number", |text| text.parse().ok())?.unwrap_or(0),
        value,
        idempotency_key: parameters::idempotency_key(&head.headers)?,
    })
}

/// Returns the session and the fencing token that a `PUT` or a `DELETE` names. Nothing is proven yet.
async fn session_of_token(api: &RestApi, request: Request) -> Result<(LockSession, Revision), HttpApiError> {
    let (head, body) = request.into_parts();
    let caller = api.admit(&head.headers)?;
    let name = lock_name(&head)?;
    parameters::refuse_condition_headers(&head.headers)?;

    let remedy = "PUT renews and DELETE releases, with ?token=TOKEN; to acquire, use POST";
    let query =
        QueryParameters::parse(head.uri.query(), &["token"]).map_err(|error| error.with_remedy(remedy))?;
    let token = query.parsed("token", "the whole line that POST returned", LockToken::parse)?;
    let token = token.ok_or_else(|| HttpApiError::bad("the token is missing").with_remedy(remedy))?;
    refuse_body(body).await?;

    let kind = lock_kind(&head);
    Ok((LockSession { caller, name, kind, id: token.session, secret: token.secret }, token.fencing_token))
}
