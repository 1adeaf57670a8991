//! List of services, with the number of their instances.

use super::parameters::ServiceQuery;
use super::response::ResponseFreshness;
use super::{ServiceApi, response_room};
use crate::discovery::cache::Cache;
use crate::discovery::roster::Instances;
use crate::http_api::HttpApiError;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_proto::registry::{self, Health};
use oarlock_types::command::KeyRange;
use serde::Serialize;
use std::sync::Arc;

/// Number of permission checks that run at the same time.
const CHECKS: usize = 16;
/// Approximate size of a service in the list, in bytes.
const LISTED_SERVICE_BYTES: usize = 160;

/// Checks whether the caller may read these keys.
type ReadCheck<'a> = dyn Fn(KeyRange) -> BoxFuture<'a, Result<(), HttpApiError>> + Sync + 'a;

pub(super) type QueryPairs = Result<Query<Vec<(String, String)>>, QueryRejection>;

/// Parses the query string.
pub(super) fn parse_query(pairs: QueryPairs) -> Result<ServiceQuery, HttpApiError> {
    let Query(pairs) = pairs.map_err(|rejection| HttpApiError::bad(rejection.body_text()))?;
    ServiceQuery::parse(&pairs)
}

#[derive(Serialize)]
struct ListResponse {
    revision: u64,
    age_ms: u64,
    more: bool,
    services: Vec<ServiceCount>,
}

/// A service in the list, with the number of its instances by health.
#[derive(Serialize)]
struct ServiceCount {
    name: String,
    instances: usize,
    usable: usize,
    passing: usize,
    warning: usize,
    draining: usize,
    critical: usize,
}

impl ServiceCount {
    fn of(name: &str, instances: &Instances) -> Self {
        let with = |health| instances.with(health);
        Self {
            name: name.to_owned(),
            instances: instances.len(),
            usable: with(Health::Passing) + with(Health::Warning),
            passing: with(Health::Passing),
            warning: with(Health::Warning),
            draining: with(Health::Draining),
            critical: with(Health::Critical),
        }
    }
}

/// `GET /v1/services`
pub(super) async fn list(
    State(api): State<Arc<ServiceApi>>,
    pairs: QueryPairs,
    headers: HeaderMap,
) -> Response {
    let answered = answer(&api, pairs, &headers).await;
    api.answer(ServiceCall::List, answered)
}

async fn answer(api: &ServiceApi, pairs: QueryPairs, headers: &HeaderMap) -> Result<Response, HttpApiError> {
    let asked = parse_query(pairs)?;
    let only = ServiceQuery {
        limit: asked.limit,
        start_after: asked.start_after.clone(),
        ..ServiceQuery::default()
    };
    if asked != only {
        return Err(HttpApiError::bad("a list of services takes limit and start_after alone"));
    }
    let caller = api.caller(headers)?;
    let cache = api.cache().await?;
    if cache.read(|table| table.lacks_services()) {
        return Err(crate::discovery::cache::RegistryFull.into());
    }
    // The room is not held during the checks, whose replies may need it.
    let count = cache.read(|table| table.size().0).min(asked.limit);
    drop(response_room(count * LISTED_SERVICE_BYTES, &mut None).await);

    // Taken before the services are read, so that these are not older.
    let stand = ResponseFreshness { revision: cache.revision(), age: cache.age() };
    let check = |range| api.check_read(&caller, range).boxed();
    let mut services = permitted(cache, asked.start_after, asked.limit + 1, &check).await?;
    let more = services.len() > asked.limit;
    services.truncate(asked.limit);
    Ok(stand.response(&ListResponse {
        revision: stand.revision.get(),
        age_ms: stand.age_ms(),
        more,
        services,
    }))
}

/// Returns the first services after a name that the caller may read, at most `count`. Checks the permission for the
/// whole registry first, and for each service if that is denied.
async fn permitted(
    cache: &Cache,
    start_after: String,
    count: usize,
    check: &ReadCheck<'_>,
) -> Result<Vec<ServiceCount>, HttpApiError> {
    if is_permitted(check(KeyRange::prefix(registry::PREFIX.as_bytes())).await)? {
        return Ok(services_after(cache, &start_after, count));
    }
    let (mut found, mut after) = (Vec::new(), start_after);
    while found.len() < count {
        let services = services_after(cache, &after, CHECKS);
        let Some(last) = services.last() else { break };
        after.clone_from(&last.name);
        let ranges =
            services.iter().map(|service| KeyRange::prefix(registry::prefix(&service.name).as_bytes()));
        let checked = join_all(ranges.map(check)).await;
        for (service, result) in services.into_iter().zip(checked) {
            if is_permitted(result)? {
                found.push(service);
            }
        }
    }
    found.truncate(count);
    Ok(found)
}

fn services_after(cache: &Cache, name: &str, count: usize) -> Vec<ServiceCount> {
    cache.read(|table| {
        let services = table.services_after(name).take(count);
        services.map(|(name, instances)| ServiceCount::of(name, instances)).collect()
    })
}

/// Returns whether a check permits the access. Errors that say nothing about the permission are returned.
fn is_permitted(checked: Result<(), HttpApiError>) -> Result<bool, HttpApiError> {
    match checked {
        Ok(()) => Ok(true),
        Err(refused) if refused.is(StatusCode::FORBIDDEN) => Ok(false),
        Err(refused) => Err(refused),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::cache::CacheSource;
    use crate::discovery::table::ServiceTable;
    use oarlock_base::observe::discovery::DiscoveryCounts;
    use oarlock_base::tasks::Tasks;
    use oarlock_node::shell::handle::{Handle, LocalMember};
    use oarlock_node::shell::mailbox::MailboxLimits;
    use oarlock_types::command::KeyValue;
    use oarlock_types::{Revision, SessionId};
    use slog::{Discard, Logger, o};

    /// A cache with the services `s10` to `s59`.
    fn cache() -> Arc<Cache> {
        let cache = Cache::new(CacheSource {
            handle: Handle::new(LocalMember::default(), MailboxLimits::default()),
            tasks: Tasks::new(tokio::runtime::Handle::current()),
            counts: DiscoveryCounts::default(),
            bytes_max: usize::MAX,
            logger: Logger::root(Discard, o!()),
        });
        let record = |number: u32| KeyValue {
            key: registry::key(&format!("s{number}"), "a").into(),
            value: r#"{"address":"10.0.0.1"}"#.into(),
            create_revision: Revision(2),
            mod_revision: Revision(2),
            version: 1,
            owner: SessionId(1),
        };
        cache.replace(ServiceTable::of(Revision(2), (10..60).map(record)));
        cache
    }

    fn keys_of(service: &str) -> KeyRange {
        KeyRange::prefix(registry::prefix(service).as_bytes())
    }

    fn denied() -> HttpApiError {
        HttpApiError::new(StatusCode::FORBIDDEN, "denied", "no permission")
    }

    /// Names of the first two permitted services after a name.
    async fn two_after(name: &str, check: &ReadCheck<'_>) -> Result<Vec<String>, HttpApiError> {
        let services = permitted(&cache(), name.to_owned(), 2, check).await?;
        Ok(services.into_iter().map(|service| service.name).collect())
    }

    #[tokio::test]
    async fn a_page_has_as_many_services_as_the_caller_may_read() {
        let check = |range: KeyRange| {
            let is_permitted = ["s31", "s32", "s58"].iter().any(|service| range == keys_of(service));
            async move { if is_permitted { Ok(()) } else { Err(denied()) } }.boxed()
        };
        assert_eq!(two_after("", &check).await.expect("permitted"), ["s31", "s32"]);
        assert_eq!(two_after("s31", &check).await.expect("permitted"), ["s32", "s58"]);
        assert_eq!(two_after("s32", &check).await.expect("permitted"), ["s58"]);
    }

    #[tokio::test]
    async fn a_busy_member_leaves_no_service_out() {
        let busy = HttpApiError::new(StatusCode::TOO_MANY_REQUESTS, "busy", "too many requests");
        let check = |range: KeyRange| {
            let refused = if range == keys_of("s11") { busy.clone() } else { denied() };
            async move { Err::<(), _>(refused) }.boxed()
        };
        assert_eq!(two_after("", &check).await, Err(busy.clone()));
    }
}
