//! Returns the instances of a service, at once or after a change.

use super::error::ServiceApiError;
use super::list::{QueryPairs, parse_query as parsed};
use super::parameters::{self, PathParameters, ServiceQuery};
use super::response::{InstanceList, InstanceView, ResponseFreshness};
use super::{ServiceApi, stream};
use crate::ask::pages::PagedRead;
use crate::discovery::cache::CachedService;
use crate::discovery::feed;
use crate::discovery::table::ServiceTable;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_node::request::Consistency;
use oarlock_proto::registry;
use oarlock_types::command::{KeyRange, RangeQuery};
use oarlock_types::{Caller, Revision};
use serde::Serialize;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::SemaphorePermit;

/// `GET /v1/services/{service}`
pub(super) async fn service(
    State(api): State<Arc<ServiceApi>>,
    path: PathParameters<String>,
    pairs: QueryPairs,
    headers: HeaderMap,
) -> Response {
    if wants_stream(&headers) {
        let answered = stream::begin(&api, path, pairs, &headers).await;
        return api.answer(ServiceCall::Stream, answered);
    }
    let answered = resolve(&api, path, pairs, &headers).await;
    api.answer(ServiceCall::Resolve, answered)
}

fn wants_stream(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    accepted.is_some_and(|accept| accept.contains("text/event-stream"))
}

async fn resolve(
    api: &ServiceApi,
    path: PathParameters<String>,
    pairs: QueryPairs,
    headers: &HeaderMap,
) -> Result<Response, ServiceApiError> {
    let service = &parameters::service(path)?;
    let asked = parsed(pairs)?;
    if !asked.start_after.is_empty() {
        return Err(ServiceApiError::bad("start_after is for the list of services"));
    }
    let caller = api.caller(headers)?;
    let (found, _turn) = find(api, &caller, service, &asked).await?;
    let roster = found.instances.roster(&asked.filter);
    let zone = asked.zone.as_deref();
    let instances = match asked.by_name {
        true => roster.by_name(zone, asked.limit),
        false => roster.sample().best(zone, asked.limit, &mut rand::rng()),
    };
    let stand = ResponseFreshness { revision: found.revision, age: found.age };
    let all = roster.entries().len();
    Ok(stand.response(&InstanceList::new(service, instances.into_iter(), all, stand)))
}

/// Returns a service. If the request has waited for a change, also returns the permit to answer it; the caller
/// must keep the permit until the response is built.
async fn find<'a>(
    api: &'a ServiceApi,
    caller: &Caller,
    service: &str,
    asked: &ServiceQuery,
) -> Result<(CachedService, Option<SemaphorePermit<'a>>), ServiceApiError> {
    if asked.linearizable {
        return Ok((confirmed(api, caller, service).await?, None));
    }
    let range = || KeyRange::prefix(registry::prefix(service).as_bytes());
    api.check_read(caller, range()).await?;
    let cache = api.cache().await?;
    if asked.wait.is_zero() || cache.read(|table| table.changed(service)) > asked.after {
        return Ok((not_older(cache.service(service), asked.after)?, None));
    }
    let place = api.wait()?;
    let until = Instant::now() + asked.wait;
    cache.changed_after(service, asked.after, until).await;
    let turn = api.answer_permit().await;
    drop(place);
    // While the request waited, the member may have stopped serving, or the permission may have been revoked.
    let cache = api.cache().await?;
    api.check_read(caller, range()).await?;
    Ok((not_older(cache.service(service), asked.after)?, Some(turn)))
}

/// Refuses data that is older than what the client has already seen.
fn not_older(found: CachedService, after: Revision) -> Result<CachedService, ServiceApiError> {
    if found.revision >= after {
        return Ok(found);
    }
    let text = format!(
        "this member has everything up to revision {}, which is before {after}; ask another one, or retry",
        found.revision
    );
    Err(ServiceApiError::new(StatusCode::SERVICE_UNAVAILABLE, "behind", text))
}

/// Reads a service with a linearizable read.
async fn confirmed(
    api: &ServiceApi,
    caller: &Caller,
    service: &str,
) -> Result<CachedService, ServiceApiError> {
    let range = KeyRange::prefix(registry::prefix(service).as_bytes());
    let pages = PagedRead::of(RangeQuery::of(range), Consistency::Linearizable).within(feed::READ_MS);
    let (records, revision) = pages.all(&api.handle, caller).await?;
    let (instances, changed) = ServiceTable::of(revision, records).service(service);
    Ok(CachedService { instances, changed, revision, age: Duration::ZERO })
}

/// The response for a single instance.
#[derive(Serialize)]
struct One<'e> {
    service: &'e str,
    revision: u64,
    age_ms: u64,
    instance: InstanceView<'e>,
}

/// `GET /v1/services/{service}/{instance}`
pub(super) async fn instance(
    State(api): State<Arc<ServiceApi>>,
    path: PathParameters<(String, String)>,
    pairs: QueryPairs,
    headers: HeaderMap,
) -> Response {
    let answered = one(&api, path, pairs, &headers).await;
    api.answer(ServiceCall::Get, answered)
}

async fn one(
    api: &ServiceApi,
    path: PathParameters<(String, String)>,
    pairs: QueryPairs,
    headers: &HeaderMap,
) -> Result<Response, ServiceApiError> {
    let (service, instance) = &parameters::instance(path)?;
    let asked = parsed(pairs)?;
    let only =
        ServiceQuery { linearizable: asked.linearizable, after: asked.after, ..ServiceQuery::default() };
    if asked != only {
        return Err(ServiceApiError::bad("one instance is asked for with consistency and after alone"));
    }
    let caller = api.caller(headers)?;
    let (found, _turn) = find(api, &caller, service, &asked).await?;
    let Some(entry) = found.instances.get(instance) else {
        let text = format!("{service} has no instance {instance:?}; it was not registered, or is gone");
        return Err(ServiceApiError::new(StatusCode::NOT_FOUND, "not_found", text));
    };
    let stand = ResponseFreshness { revision: found.revision, age: found.age };
    let (revision, age_ms) = (stand.revision.get(), stand.age_ms());
    Ok(stand.response(&One { service, revision, age_ms, instance: InstanceView::from(&**entry) }))
}
