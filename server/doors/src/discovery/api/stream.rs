//! Stream of server-sent events for a service: first all instances, then their changes.
//!
//! | event | data |
//! | --- | --- |
//! | `snapshot` | all instances that match, as in a response without a stream; replaces everything sent before |
//! | `put` | an instance that is new or changed |
//! | `delete` | the name of an instance that is gone, or that no longer matches |
//! | `error` | the reason why the stream ends |
//!
//! The last event of a change has the revision as its id. A client that reconnects with this id, in
//! `Last-Event-ID` or as `?after=`, gets a new snapshot only if the service may have changed since. If a
//! service changes faster than a client reads, the client gets only the latest state of each instance, so a
//! slow client costs no memory.

use super::list::{QueryPairs, parse_query as parsed};
use super::parameters::{self, PathParameters, ServiceQuery};
use super::response::{InstanceList, InstanceView, ResponseFreshness};
use super::{ServiceApi, response_room};
use crate::discovery::cache::CachedService;
use crate::discovery::filter::Filter;
use crate::discovery::roster::{Roster, RosterChange};
use crate::http_api::HttpApiError;
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::{Stream, stream};
use oarlock_base::ledger::Charge;
use oarlock_proto::registry;
use oarlock_types::command::KeyRange;
use oarlock_types::{Caller, Revision};
use serde::Serialize;
use serde_json::json;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::SemaphorePermit;

/// Interval of keep-alive comments on an idle stream.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Time that this member has to reach the revision that a client has seen on another member.
const CATCH_UP: Duration = Duration::from_secs(5);
/// Longest wait for a change. After it, the permission is checked again.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// Starts a stream.
pub(super) async fn begin(
    api: &Arc<ServiceApi>,
    path: PathParameters<String>,
    pairs: QueryPairs,
    headers: &HeaderMap,
) -> Result<Response, HttpApiError> {
    let service = parameters::service(path)?;
    let asked = parsed(pairs)?;
    let only = ServiceQuery { filter: asked.filter.clone(), after: asked.after, ..ServiceQuery::default() };
    if asked != only {
        return Err(HttpApiError::bad("a stream takes health, tag and after alone"));
    }
    let caller = api.caller(headers)?;
    let seen = last_id(headers)?.unwrap_or(asked.after);
    let cache = api.cache().await?;
    if !cache.reach(seen, Instant::now() + CATCH_UP).await {
        let text = format!("this member has not reached revision {seen} yet; ask another one, or retry");
        return Err(HttpApiError::new(StatusCode::SERVICE_UNAVAILABLE, "behind", text));
    }
    let found = cache.service(&service)?;
    let mut teller = ServiceEventStream {
        api: api.clone(),
        caller,
        service,
        known_roster: found.instances.roster(&asked.filter),
        filter: asked.filter,
        seen,
        events: VecDeque::new(),
        ended: false,
        room: None,
    };
    teller.check().await?;
    teller.first(found).await;
    Ok(Sse::new(teller.run()).keep_alive(KeepAlive::new().interval(KEEP_ALIVE)).into_response())
}

fn last_id(headers: &HeaderMap) -> Result<Option<Revision>, HttpApiError> {
    let Some(id) = headers.get("last-event-id") else { return Ok(None) };
    let id = id.to_str().ok().and_then(|id| id.trim().parse().ok()).map(Revision);
    id.map(Some).ok_or_else(|| HttpApiError::bad("Last-Event-ID must be the id of an event, a number"))
}

struct ServiceEventStream {
    api: Arc<ServiceApi>,
    caller: Caller,
    service: String,
    filter: Filter,
    /// Instances that the client knows. Streams with the same filter share them.
    known_roster: Arc<Roster>,
    /// Revision of these instances.
    seen: Revision,
    /// Events that are ready to be sent.
    events: VecDeque<Event>,
    ended: bool,
    /// Room for the events that are ready.
    room: Option<Charge>,
}

impl ServiceEventStream {
    fn run(self) -> impl Stream<Item = Result<Event, Infallible>> {
        stream::unfold(self, |mut teller| async move {
            let event = teller.next().await?;
            Some((Ok(event), teller))
        })
    }

    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            self.events = VecDeque::new();
            drop(self.room.take());
            if self.ended {
                return None;
            }

            let until = Instant::now() + LOOK_EVERY;
            let api = self.api.clone();
            api.cache.changed_after(&self.service, self.seen, until).await;
            let turn = api.answer_permit().await;
            match self.check().await.and_then(|()| Ok(api.cache.service(&self.service)?)) {
                Ok(found) => self.change(found, Some(turn)).await,
                Err(refused) => {
                    self.ended = true;
                    return Some(event("error", &refused.json()));
                }
            }
        }
    }

    /// Checks that the member still serves, and that the caller may still read.
    async fn check(&self) -> Result<(), HttpApiError> {
        self.api.cache().await?;
        let range = KeyRange::prefix(registry::prefix(&self.service).as_bytes());
        self.api.check_read(&self.caller, range).await
    }

    /// Queues a snapshot, unless the client is up to date.
    async fn first(&mut self, found: CachedService) {
        // The next change would have to copy instances that are borrowed while this stream waits.
        drop(found.instances);
        if self.seen == Revision(0) || found.changed > self.seen {
            let stand = ResponseFreshness { revision: found.revision, age: found.age };
            let all = self.known_roster.entries();
            let bytes = all.iter().map(|entry| entry.response_bytes()).sum();
            self.room = Some(response_room(bytes, &mut None).await);
            let body = InstanceList::new(&self.service, all.iter(), all.len(), stand);
            self.events.push_back(event("snapshot", &body).id(found.revision.to_string()));
        }
        self.seen = found.revision.max(self.seen);
    }

    async fn change(&mut self, found: CachedService, mut turn: Option<SemaphorePermit<'_>>) {
        let now = found.instances.roster(&self.filter);
        drop(found.instances);
        let changes = now.changes_from(&self.known_roster);
        let bytes = changes.iter().map(change_bytes).sum();
        self.room = Some(response_room(bytes, &mut turn).await);

        let mut events: Vec<Event> = changes.iter().map(change_event).collect();
        self.known_roster = now;
        self.seen = found.revision.max(self.seen);
        if let Some(last) = events.pop() {
            events.push(last.id(self.seen.to_string()));
        }
        self.events.extend(events);
    }
}

fn change_bytes(step: &RosterChange) -> usize {
    size_of::<Event>()
        + match step {
            RosterChange::Put(entry) => entry.response_bytes(),
            RosterChange::Gone(name) => name.len(),
        }
}

fn change_event(step: &RosterChange) -> Event {
    match step {
        RosterChange::Put(entry) => event("put", &InstanceView::from(&**entry)),
        RosterChange::Gone(name) => event("delete", &json!({ "name": name })),
    }
}

fn event(kind: &str, data: &impl Serialize) -> Event {
    Event::default().event(kind).data(serde_json::to_string(data).expect("plain data"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_event_is_a_revision() {
        let mut headers = HeaderMap::new();
        assert_eq!(last_id(&headers), Ok(None));
        headers.insert("last-event-id", "17".parse().expect("a header"));
        assert_eq!(last_id(&headers), Ok(Some(Revision(17))));
        headers.insert("last-event-id", "x".parse().expect("a header"));
        assert!(last_id(&headers).is_err());
    }
}
