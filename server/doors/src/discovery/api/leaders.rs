//! Returns the leader of an election.

use super::ServiceApi;
use super::error::ServiceApiError;
use super::list::{QueryPairs, parse_query};
use super::parameters::{PathParameters, ServiceQuery};
use super::response::ResponseFreshness;
use crate::discovery::leader::{ElectedLeader, leader_address, read_leader};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine};
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_node::request::Consistency;
use oarlock_proto::registry;
use oarlock_types::Caller;
use oarlock_types::command::KeyRange;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// `GET /v1/leaders/{election}`
pub(super) async fn leader(
    State(api): State<Arc<ServiceApi>>,
    path: PathParameters<String>,
    pairs: QueryPairs,
    headers: HeaderMap,
) -> Response {
    let answered = find(&api, path, pairs, &headers).await;
    api.answer(ServiceCall::Leader, answered)
}

/// Answers requests for a leader that have another method than `GET`.
pub(super) async fn wrong_method(State(api): State<Arc<ServiceApi>>) -> Response {
    let error =
        ServiceApiError::new(StatusCode::METHOD_NOT_ALLOWED, "wrong_method", "a leader is read with GET");
    api.answer(ServiceCall::Other, Err(error))
}

async fn find(
    api: &ServiceApi,
    path: PathParameters<String>,
    pairs: QueryPairs,
    headers: &HeaderMap,
) -> Result<Response, ServiceApiError> {
    let Path(election) = path.map_err(|rejection| ServiceApiError::bad(rejection.body_text()))?;
    let asked = parse_query(pairs)?;
    if asked != (ServiceQuery { linearizable: asked.linearizable, ..ServiceQuery::default() }) {
        return Err(ServiceApiError::bad("the only parameter for a leader is consistency"));
    }
    let reader = reader(api, api.caller(headers)?, &election).await?;
    let (consistency, age) = if asked.linearizable {
        (Consistency::Linearizable, Duration::ZERO)
    } else {
        // The cache is filled from this member's state, so that state is no older than the cache.
        (Consistency::Serializable, api.cache().await?.age())
    };
    let Some(leader) = read_leader(&api.handle, &reader, &election, consistency).await? else {
        let text =
            format!("nobody leads {election:?}; for an election of etcd's API, use /v3/election/leader");
        return Err(ServiceApiError::new(StatusCode::NOT_FOUND, "not_found", text));
    };
    let freshness = ResponseFreshness { revision: leader.revision, age };
    Ok(freshness.response(&document(&election, &leader, freshness)))
}

/// Returns on whose behalf the election is read. A caller who may find the service of this name may also find its
/// leader. Any other caller needs permission to read the election, which the read itself checks.
async fn reader(api: &ServiceApi, caller: Caller, election: &str) -> Result<Caller, ServiceApiError> {
    if !registry::is_name(election) || !api.handle.auth_enabled() {
        return Ok(caller);
    }
    match api.check_read(&caller, KeyRange::prefix(registry::prefix(election).as_bytes())).await {
        Ok(()) => Ok(Caller::Server),
        Err(error) if error.is(StatusCode::FORBIDDEN) => Ok(caller),
        Err(error) => Err(error),
    }
}

fn document(election: &str, leader: &ElectedLeader, freshness: ResponseFreshness) -> Value {
    let mut document = json!({
        "election": election,
        "token": leader.token.get(),
        "revision": freshness.revision.get(),
        "age_ms": freshness.age_ms(),
    });
    match std::str::from_utf8(&leader.value) {
        Ok(text) => document["value"] = json!(text),
        Err(_) => document["value_base64"] = json!(BASE64_STANDARD.encode(&leader.value)),
    }
    if let Some(instance) = leader_address(&leader.value) {
        document["address"] = json!(instance.address);
        document["port"] = json!(instance.port);
    }
    document
}
