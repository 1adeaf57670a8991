//! Returns the instances of a service, at once or after a change.

use super::list::{QueryPairs, parse_query as parsed};
use super::parameters::{self, PathParameters, ServiceQuery};
use super::response::{InstanceList, InstanceView, ResponseFreshness};
use super::{ServiceApi, response_room, stream};
use crate::ask::pages::PagedRead;
use crate::discovery::cache::CachedService;
use crate::discovery::feed;
use crate::discovery::table::{INSTANCE_BYTES, ServiceTable};
use crate::http_api::HttpApiError;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use oarlock_base::ledger::{Charge, MemoryUse};
use oarlock_base::net::remote;
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_node::core::request::Consistency;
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
) -> Result<Response, HttpApiError> {
    let service = &parameters::service(path)?;
    let asked = parsed(pairs)?;
    if !asked.start_after.is_empty() {
        return Err(HttpApiError::bad("start_after is for the list of services"));
    }
    let caller = api.caller(headers)?;
    let mut copy = remote::account().charge(MemoryUse::Standing, 0);
    let (found, mut turn) = find(api, &caller, service, &asked, &mut copy).await?;

    let roster = found.instances.roster(&asked.filter);
    let zone = asked.zone.as_deref();
    let instances = match asked.by_name {
        true => roster.by_name(zone, asked.limit),
        false => roster.sample().best(zone, asked.limit, &mut rand::rng()),
    };
    let stand = ResponseFreshness { revision: found.revision, age: found.age };
    let all = roster.entries().len();
    let bytes = instances.iter().map(|entry| entry.response_bytes()).sum();
    let _room = response_room(bytes, &mut turn).await;
    Ok(stand.response(&InstanceList::new(service, instances.into_iter(), all, stand)))
}

/// Returns a service. If the request has waited for a change, also returns the permit to answer it; the caller
/// must keep the permit until the response is built. A service that does not come from the cache is charged to `copy`.
async fn find<'a>(
    api: &'a ServiceApi,
    caller: &Caller,
    service: &str,
    asked: &ServiceQuery,
    copy: &mut Charge,
) -> Result<(CachedService, Option<SemaphorePermit<'a>>), HttpApiError> {
    if asked.linearizable {
        return Ok((confirmed(api, caller, service, copy).await?, None));
    }
    let range = || KeyRange::prefix(registry::prefix(service).as_bytes());
    api.check_read(caller, range()).await?;
    let cache = api.cache().await?;
    if asked.wait.is_zero() || cache.read(|table| table.changed(service)) > asked.after {
        return Ok((not_older(cache.service(service)?, asked.after)?, None));
    }
    let until = Instant::now() + asked.wait;
    cache.changed_after(service, asked.after, until).await;
    let turn = api.answer_permit().await;
    // While the request waited, the member may have stopped serving, or the permission may have been revoked.
    let cache = api.cache().await?;
    api.check_read(caller, range()).await?;
    Ok((not_older(cache.service(service)?, asked.after)?, Some(turn)))
}

/// Refuses data that is older than what the client has already seen.
fn not_older(found: CachedService, after: Revision) -> Result<CachedService, HttpApiError> {
    if found.revision >= after {
        return Ok(found);
    }
    let text = format!(
        "this member has everything up to revision {}, which is before {after}; ask another one, or retry",
        found.revision
    );
    Err(HttpApiError::new(StatusCode::SERVICE_UNAVAILABLE, "behind", text))
}

/// Reads a service with a linearizable read.
async fn confirmed(
    api: &ServiceApi,
    caller: &Caller,
    service: &str,
    copy: &mut Charge,
) -> Result<CachedService, HttpApiError> {
    let range = KeyRange::prefix(registry::prefix(service).as_bytes());
    let mut pages =
        PagedRead::of(RangeQuery::of(range), Consistency::Linearizable).within(feed::READ_MS).restartable();
    let mut table = ServiceTable::default();
    while let Some(page) = pages.next(&api.handle, caller).await? {
        // Reads that waited here with their earlier pages could wait for each other.
        let bytes = page.reply.records.iter().map(|record| INSTANCE_BYTES + record.value.len()).sum();
        if !remote::account().has_room_for_stream(bytes) {
            return Err(HttpApiError::full("instances in linearizable reads for --memory-limit-bytes"));
        }
        copy.add(bytes);
        table.add_page(page);
    }

    let revision = table.through();
    let (instances, changed) = table.service(service);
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
) -> Result<Response, HttpApiError> {
    let (service, instance) = &parameters::instance(path)?;
    let asked = parsed(pairs)?;
    let only =
        ServiceQuery { linearizable: asked.linearizable, after: asked.after, ..ServiceQuery::default() };
    if asked != only {
        return Err(HttpApiError::bad("one instance is asked for with consistency and after alone"));
    }
    let caller = api.caller(headers)?;
    let mut copy = remote::account().charge(MemoryUse::Standing, 0);
    let (found, mut turn) = find(api, &caller, service, &asked, &mut copy).await?;

    let Some(entry) = found.instances.get(instance) else {
        let text = format!("{service} has no instance {instance:?}; it was not registered, or is gone");
        return Err(HttpApiError::new(StatusCode::NOT_FOUND, "not_found", text));
    };
    let stand = ResponseFreshness { revision: found.revision, age: found.age };
    let (revision, age_ms) = (stand.revision.get(), stand.age_ms());
    let _room = response_room(entry.response_bytes(), &mut turn).await;
    Ok(stand.response(&One { service, revision, age_ms, instance: InstanceView::from(&**entry) }))
}
