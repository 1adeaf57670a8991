//! REST API of keys, locks and elections, for shell scripts and for languages without a client library.
//!
//! | request | effect |
//! | --- | --- |
//! | `GET`, `PUT`, `DELETE /v1/kv/KEY` | reads, writes or deletes a key, whose value is the body |
//! | `POST /v1/locks/NAME` | acquires a lock, and responds with its [token](lock_token) |
//! | `PUT`, `DELETE /v1/locks/NAME?token=TOKEN` | renews or releases it |
//! | the same below `/v1/elections` | campaigns, stays the leader, or resigns |
//!
//! Each request becomes requests of the native API with the caller's identity. So the member checks permissions and
//! quotas, and writes the audit log.

mod acquire;
mod browsers;
mod claim_history;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod keys;
mod lock_session;
mod lock_token;
mod locks;
mod parameters;

use crate::auth::Authenticator;
use crate::http_api::{self, HttpApiError, body, unexpected};
use crate::port::origin::Origins;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use oarlock_base::net::shutdown::ConnectionShutdown;
use oarlock_base::observe::discovery::{DiscoveryCounts, ServiceCall};
use oarlock_base::tasks::Tasks;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_node::shell::handle::Handle;
use oarlock_types::auth::{MissingAccess, Right};
use oarlock_types::command::QueryReply;
use oarlock_types::{Caller, CommandReply, Query, Rejection};
use std::sync::{Arc, Weak};

/// Time for which an `Idempotency-Key` is remembered, in milliseconds: longer than any client retries.
const RETAIN_MS: u64 = 15 * 60 * 1000;

/// State that the API's handlers share.
pub struct RestApi {
    /// Handle of the member.
    pub handle: Handle,
    /// Authenticator of the callers.
    pub gate: Arc<Authenticator>,
    /// Rules for requests from web pages.
    pub origins: Origins,
    /// Largest size of a key with its value, in bytes.
    pub request_bytes: usize,
    /// Counters of the requests.
    pub counts: DiscoveryCounts,
    /// Spawner for requests that must clean up after their client has left.
    pub tasks: Tasks,
    /// Signal that ends waiting requests, because the member shuts down.
    pub closing: ConnectionShutdown,
}

impl RestApi {
    /// Routes of the API.
    pub fn routes(self) -> Router {
        use locks::{acquire, release, renew};

        // A wildcard does not match an empty name.
        ["/v1/kv/", "/v1/locks/", "/v1/elections/"]
            .into_iter()
            .fold(Router::new(), |router, path| router.route(path, any(missing_name)))
            .route("/v1/kv/{*key}", get(keys::read).put(keys::write).delete(keys::remove))
            .method_not_allowed_fallback(keys::wrong_method)
            .route("/v1/locks/{*name}", post(acquire).put(renew).delete(release))
            .route("/v1/elections/{*name}", post(acquire).put(renew).delete(release))
            .method_not_allowed_fallback(locks::wrong_method)
            .layer(map_response(browsers::protect))
            .with_state(Arc::new(self))
    }

    /// Returns the access to the member for the caller of a request.
    fn admit(&self, headers: &HeaderMap) -> Result<RestCaller, HttpApiError> {
        Ok(RestCaller { handle: self.handle.clone(), caller: http_api::caller(&self.gate, headers)? })
    }

    fn answer(&self, call: ServiceCall, answered: Result<Response, HttpApiError>) -> Response {
        let response = answered.unwrap_or_else(IntoResponse::into_response);
        self.counts.call(call, response.status().as_u16());
        response
    }
}

/// Answers requests without a key or a name, as a shell sends them if a variable is unset.
async fn missing_name(State(api): State<Arc<RestApi>>) -> Response {
    let text = "the name is empty; write /v1/kv/KEY, /v1/locks/NAME or /v1/elections/NAME";
    api.answer(ServiceCall::Other, Err(HttpApiError::bad(text)))
}

/// Access to the member on behalf of one caller.
struct RestCaller {
    handle: Handle,
    caller: Caller,
}

impl RestCaller {
    async fn ask(&self, request: MemberRequest) -> Result<MemberReply, HttpApiError> {
        self.handle.call_as(&self.caller, request).await.map_err(error_of)
    }

    async fn read(&self, query: Query, consistency: Consistency) -> Result<QueryReply, HttpApiError> {
        match self.ask(MemberRequest::Read { query, consistency, timeout_ms: 0 }).await? {
            MemberReply::Answer { answer, .. } => Ok(answer),
            _ => Err(unexpected()),
        }
    }

    async fn write(&self, write: WriteRequest) -> Result<CommandReply, HttpApiError> {
        written(self.ask(MemberRequest::Write(write)).await?)
    }

    /// Makes a write that the member may drop before the log, once `interest` has no owner any more.
    async fn write_while(
        &self,
        write: WriteRequest,
        interest: Weak<()>,
    ) -> Result<CommandReply, HttpApiError> {
        let reply = self.handle.call_while(&self.caller, MemberRequest::Write(write), interest).await;
        written(reply.map_err(error_of)?)
    }
}

fn written(reply: MemberReply) -> Result<CommandReply, HttpApiError> {
    match reply {
        MemberReply::Written(reply) if reply.key_reused => Err(key_reused()),
        MemberReply::Written(reply) => Ok(reply),
        _ => Err(unexpected()),
    }
}

fn error_of(refusal: Refusal) -> HttpApiError {
    match refusal {
        // The usual message speaks of sessions and sequence numbers, which this API does not show.
        Refusal::Unknown { after_ms } => HttpApiError::outcome_unknown(format!(
            "no outcome within {after_ms} ms; it may have happened or may yet. Repeat the request, with the same \
             Idempotency-Key if it had one"
        )),
        // The usual message advises a grant of the role root.
        Refusal::Rejected(Rejection::Denied(denial))
            if matches!(
                denial.missing,
                MissingAccess::Ownership(_) | MissingAccess::Attached(Right::Read, _)
            ) =>
        {
            foreign_token()
        }
        refusal => refusal.into(),
    }
}

fn foreign_token() -> HttpApiError {
    let text = "permission denied: this token belongs to another user. An operator can take the lock away \
                with `oarlock lock revoke`";
    HttpApiError::new(StatusCode::FORBIDDEN, "denied", text)
}

fn key_reused() -> HttpApiError {
    let text = "this Idempotency-Key was used for a different request; nothing was done. Use a new one";
    HttpApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "key_reused", text)
}

/// Returns a checksum of a request's parts, by which the state notices a reused `Idempotency-Key`.
fn checksum<P: AsRef<[u8]>>(parts: impl IntoIterator<Item = P>) -> u32 {
    let mut checksum = crc32fast::Hasher::new();
    for part in parts {
        checksum.update(&(part.as_ref().len() as u64).to_be_bytes());
        checksum.update(part.as_ref());
    }
    checksum.finalize()
}

/// Refuses a body where none is read. It may hold parameters, as `curl -d ttl=60` sends them.
async fn refuse_body(body: Body) -> Result<(), HttpApiError> {
    body::read_bytes(body, 0).await.map(drop).map_err(|_| {
        HttpApiError::bad("this request takes no body; put its parameters into the URL, as in '…?NAME=VALUE'")
    })
}
