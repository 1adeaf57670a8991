//! HTTP API of service discovery, with JSON, below `/v1/services`: for clients without gRPC or a client
//! library.
//!
//! | request | effect |
//! | --- | --- |
//! | `GET /v1/services` | lists services |
//! | `GET /v1/services/SERVICE` | returns instances, or a stream of events with `Accept: text/event-stream` |
//! | `GET /v1/services/SERVICE?wait=30s&after=REVISION` | waits for a change, then returns instances |
//! | `GET /v1/services/SERVICE/INSTANCE` | returns one instance |
//! | `PUT /v1/services/SERVICE/INSTANCE` | registers an instance, or changes or renews its registration |
//! | `PUT /v1/services/SERVICE/INSTANCE/alive` | heartbeat, optionally with the instance's health |
//! | `DELETE /v1/services/SERVICE/INSTANCE` | deregisters an instance |
//! | `GET /v1/leaders/ELECTION` | returns the leader of an election |
//!
//! Responses come from this member's [`Cache`] unless the request has `?consistency=linearizable`. While
//! authentication is enabled, the caller needs permission to read or write the registry's keys, as in every
//! other API.
//!
//! Waiting requests and streams have no limit of their own: the port charges their connections and HTTP/2 streams.

mod body;
mod heartbeat;
mod leaders;
mod list;
mod parameters;
mod proof;
mod register;
mod resolve;
mod response;
mod stream;

use super::cache::{Cache, RegistryFull};
use super::feed;
use crate::auth::Authenticator;
use crate::http_api::{self, HttpApiError};
use crate::port::pace;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use oarlock_base::ledger::{Charge, MemoryUse, SMALL_RESPONSE_BYTES};
use oarlock_base::net::remote;
use oarlock_base::observe::discovery::{DiscoveryCounts, ServiceCall};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest};
use oarlock_node::shell::handle::Handle;
use oarlock_types::command::{KeyRange, RangeQuery};
use oarlock_types::{Caller, Query};
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Prefix of the paths of services.
const ROOT: &str = "/v1/services";
/// Number of waiting requests and streams that are answered at the same time after a change. More would take
/// CPU time from the node.
const TURNS: usize = 4;

/// State that the API's handlers share.
pub struct ServiceApi {
    handle: Handle,
    gate: Arc<Authenticator>,
    cache: Arc<Cache>,
    turns: Semaphore,
    counts: DiscoveryCounts,
}

impl ServiceApi {
    /// Creates the API on top of a cache.
    pub fn new(
        handle: Handle,
        gate: Arc<Authenticator>,
        cache: Arc<Cache>,
        counts: DiscoveryCounts,
    ) -> Arc<Self> {
        Arc::new(Self { handle, gate, cache, turns: Semaphore::new(TURNS), counts })
    }

    /// Routes of the API.
    pub fn routes(self: Arc<Self>) -> Router {
        let leaders = Router::new()
            .route("/v1/leaders/{*election}", get(leaders::leader).fallback(leaders::wrong_method))
            .with_state(self.clone());
        let below = Router::new()
            .route("/", get(list::list))
            .route("/{service}", get(resolve::service))
            .route(
                "/{service}/{instance}",
                get(resolve::instance).put(register::register).delete(register::deregister),
            )
            .route("/{service}/{instance}/alive", put(heartbeat::alive).post(heartbeat::alive))
            .fallback(nothing_here)
            .method_not_allowed_fallback(wrong_method)
            .with_state(self);
        leaders.nest(ROOT, below)
    }

    /// Returns the caller that the headers authenticate.
    fn caller(&self, headers: &HeaderMap) -> Result<Caller, HttpApiError> {
        http_api::caller(&self.gate, headers)
    }

    async fn ask(&self, caller: &Caller, request: MemberRequest) -> Result<MemberReply, HttpApiError> {
        Ok(self.handle.call_as(caller, request).await?)
    }

    async fn read(
        &self,
        caller: &Caller,
        query: Query,
        consistency: Consistency,
    ) -> Result<MemberReply, HttpApiError> {
        self.ask(caller, MemberRequest::Read { query, consistency, timeout_ms: feed::READ_MS }).await
    }

    /// Checks that the caller may read these keys, with the users and roles that this member knows.
    async fn check_read(&self, caller: &Caller, range: KeyRange) -> Result<(), HttpApiError> {
        if !self.handle.auth_enabled() {
            return Ok(());
        }
        let query = RangeQuery { limit: 1, keys_only: true, ..RangeQuery::of(range) };
        self.read(caller, Query::Range(query), Consistency::Serializable).await.map(drop)
    }

    /// Returns the cache as soon as the registry has been read.
    async fn cache(&self) -> Result<&Cache, HttpApiError> {
        self.cache.ready().await.map_err(|_| {
            let text = "this member has not read the registry yet, or knows that its data is outdated; ask another one, or retry";
            HttpApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", text)
        })?;
        Ok(&self.cache)
    }

    /// Waits for a permit to answer a request or a stream after a change.
    async fn answer_permit(&self) -> SemaphorePermit<'_> {
        self.turns.acquire().await.expect("the semaphore is never closed")
    }

    fn answer(&self, call: ServiceCall, answered: Result<Response, HttpApiError>) -> Response {
        let response = answered.unwrap_or_else(IntoResponse::into_response);
        self.counts.call(call, response.status().as_u16());
        response
    }
}

/// Waits until the current client has room for a response that is not built yet. A client that must wait gives up
/// its `turn`, so that it delays no other.
async fn response_room(bytes: usize, turn: &mut Option<SemaphorePermit<'_>>) -> Charge {
    let account = remote::account();
    let room = if let Some(room) = account.try_charge(MemoryUse::Responses, bytes) {
        room
    } else {
        *turn = None;
        account.wait_for_room(MemoryUse::Responses, bytes).await
    };
    if bytes > SMALL_RESPONSE_BYTES {
        pace::wait_for_turn().await;
    }
    room
}

async fn nothing_here(State(api): State<Arc<ServiceApi>>, uri: Uri) -> Response {
    let text = format!("there is nothing at {ROOT}{}; see {ROOT}/SERVICE/INSTANCE", uri.path());
    api.answer(ServiceCall::Other, Err(HttpApiError::new(StatusCode::NOT_FOUND, "not_found", text)))
}

async fn wrong_method(State(api): State<Arc<ServiceApi>>, uri: Uri) -> Response {
    let text = format!("{ROOT}{} does not take this method", uri.path());
    api.answer(
        ServiceCall::Other,
        Err(HttpApiError::new(StatusCode::METHOD_NOT_ALLOWED, "wrong_method", text)),
    )
}

impl From<RegistryFull> for HttpApiError {
    fn from(_: RegistryFull) -> Self {
        let text = "the registry does not fit into this member's memory; remove instances, or raise --memory-limit-bytes";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "full", text)
    }
}
