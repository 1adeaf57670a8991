//! Returns the leader of an election.

use super::ServiceApi;
use super::list::{QueryPairs, parse_query};
use super::parameters::{PathParameters, ServiceQuery};
use super::response::ResponseFreshness;
use crate::discovery::leader::{ElectedLeader, consistency_at, leader_address, read_leader};
use crate::http_api::HttpApiError;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine};
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_node::core::request::Consistency;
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
        HttpApiError::new(StatusCode::METHOD_NOT_ALLOWED, "wrong_method", "a leader is read with GET");
    api.answer(ServiceCall::Other, Err(error))
}

async fn find(
    api: &ServiceApi,
    path: PathParameters<String>,
    pairs: QueryPairs,
    headers: &HeaderMap,
) -> Result<Response, HttpApiError> {
    let Path(election) = path.map_err(|rejection| HttpApiError::bad(rejection.body_text()))?;
    let asked = parse_query(pairs)?;
    if asked != (ServiceQuery { linearizable: asked.linearizable, ..ServiceQuery::default() }) {
        return Err(HttpApiError::bad("the only parameter for a leader is consistency"));
    }
    let caller = api.caller(headers)?;
    // The cache is filled from this member's state, so that state is no older than the cache.
    let cache_age = if asked.linearizable { Duration::MAX } else { api.cache().await?.age() };
    let consistency = consistency_at(cache_age);
    let age = if consistency == Consistency::Linearizable { Duration::ZERO } else { cache_age };
    let read = read_leader(&api.handle, &caller, &election, consistency).await.map_err(HttpApiError::from);
    let (leader, detail) = match read {
        Err(denied)
            if denied.is(StatusCode::FORBIDDEN) && may_find_service(api, &caller, &election).await =>
        {
            (read_leader(&api.handle, &Caller::Server, &election, consistency).await?, LeaderDetail::Address)
        }
        read => (read?, LeaderDetail::Value),
    };
    let Some(leader) = leader else {
        let text =
            format!("nobody leads {election:?}; for an election of etcd's API, use /v3/election/leader");
        return Err(HttpApiError::new(StatusCode::NOT_FOUND, "not_found", text));
    };
    let freshness = ResponseFreshness { revision: leader.revision, age };
    Ok(freshness.response(&document(&election, &leader, detail, freshness)))
}

/// The part of a leader's value that a caller may see.
#[derive(Clone, Copy)]
enum LeaderDetail {
    /// The whole value, for a caller who may read the election.
    Value,
    /// Only the address, for a caller who may find the service of this name. The rest can be a secret.
    Address,
}

async fn may_find_service(api: &ServiceApi, caller: &Caller, name: &str) -> bool {
    registry::is_name(name)
        && api.check_read(caller, KeyRange::prefix(registry::prefix(name).as_bytes())).await.is_ok()
}

fn document(
    election: &str,
    leader: &ElectedLeader,
    detail: LeaderDetail,
    freshness: ResponseFreshness,
) -> Value {
    let mut document = json!({
        "election": election,
        "token": leader.token.get(),
        "revision": freshness.revision.get(),
        "age_ms": freshness.age_ms(),
    });
    match (detail, std::str::from_utf8(&leader.value)) {
        (LeaderDetail::Address, _) => {}
        (LeaderDetail::Value, Ok(text)) => document["value"] = json!(text),
        (LeaderDetail::Value, Err(_)) => {
            document["value_base64"] = json!(BASE64_STANDARD.encode(&leader.value))
        }
    }
    if let Some(instance) = leader_address(&leader.value) {
        document["address"] = json!(instance.address);
        document["port"] = json!(instance.port);
    }
    document
}
