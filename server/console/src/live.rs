//! Live updates: server-sent events with new markup for parts of an open page.
//!
//! Each event is a JSON object from ids of elements to their new content. A stream renders its page again when the
//! state has changed, but rests so long after each time that it uses less than 1 % of a core.

use crate::address::FormFields;
use crate::login::BrowserLogin;
use crate::proxy::ProxyPrefix;
use crate::visit::Visit;
use crate::visit_audit::VisitAudit;
use crate::{Console, frame, pages};
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use oarlock_types::{MemberId, Revision};
use serde_json::{Map, Value};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;

/// Number of pages that may be live at one member.
pub const STREAMS_MAX: usize = 64;
/// Time between two events. The script takes a longer silence for a lost connection.
const TICK: Duration = Duration::from_secs(1);
/// Time after which a page is rendered again although no revision was added, because ages and findings change.
const REFRESH: Duration = Duration::from_secs(4);
/// Ratio of the rest after rendering to the time that rendering took.
const REST_FACTOR: u32 = 400;
/// Longest rest. On an overloaded machine, most of the time of rendering is spent waiting.
const REST_MAX: Duration = Duration::from_secs(15);
/// Time for which a page tells of a new leader.
const LEADER_NOTICE: Duration = Duration::from_secs(30);

/// State of the stream of one open page.
struct LivePage {
    console: Arc<Console>,
    login: BrowserLogin,
    path: String,
    query: FormFields,
    rendered: Option<RenderedPage>,
    /// Last leader that a majority confirmed.
    leader: Option<MemberId>,
    /// The leader before that one, and the time of the change.
    earlier_leader: Option<(MemberId, Instant)>,
    /// Audit state that all updates share, so that they count as one visit, as a watch does.
    audit: Arc<VisitAudit>,
    _place: OwnedSemaphorePermit,
}

/// The content that the browser has.
struct RenderedPage {
    markup: String,
    revision: Revision,
    /// The leader at that time; `None` without a majority.
    leader: Option<MemberId>,
    at: Instant,
    rest: Duration,
}

/// Responds with the updates of a page.
pub fn stream(visit: Visit, path: &str) -> Response {
    let Ok(place) = visit.console.streams.clone().try_acquire_owned() else {
        return (StatusCode::TOO_MANY_REQUESTS, "too many pages are open at this member\n").into_response();
    };
    let closing = visit.console.closing.wait_for_begin();
    let page = LivePage {
        console: visit.console,
        login: visit.login,
        path: path.to_owned(),
        query: visit.query,
        rendered: None,
        leader: None,
        earlier_leader: None,
        audit: visit.audit,
        _place: place,
    };
    // The events are made after the request's own scope has ended.
    let prefix = ProxyPrefix::current();
    let events = futures::stream::unfold(Some(page), move |page| prefix.clone().scope(next_event(page)));
    // Without the second header, nginx holds the events back until its buffer is full.
    let headers = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
    (headers, Body::from_stream(events.take_until(closing))).into_response()
}

/// Returns the next event, with the page unless it is the last one.
async fn next_event(page: Option<LivePage>) -> Option<(Result<String, Infallible>, Option<LivePage>)> {
    let mut page = page?;
    if page.rendered.is_some() {
        tokio::time::sleep(TICK).await;
    }
    let visit = Visit::begin(&page.console, &page.login, page.query.clone()).await.ok()?;
    let Some(visit) = visit else { return Some((Ok("event: logout\ndata: {}\n\n".to_owned()), None)) };
    let event = format!("data: {}\n\n", page.update(visit).await);
    Some((Ok(event), Some(page)))
}

impl LivePage {
    async fn update(&mut self, mut visit: Visit) -> Value {
        visit.audit = self.audit.clone();
        let visit = &visit;
        let leader = visit.is_current.then(|| self.console.handle.status_now().leader);
        if let Some(earlier) =
            leader.and_then(|leader| self.leader.replace(leader).filter(|old| *old != leader))
        {
            self.earlier_leader = Some((earlier, Instant::now()));
        }
        let earlier =
            self.earlier_leader.filter(|(_, at)| at.elapsed() < LEADER_NOTICE).map(|(node, _)| node);
        let mut parts = Map::new();
        parts.insert("banner".into(), frame::banner(visit, earlier).into_string().into());
        if self.rendered.as_ref().is_none_or(|rendered| rendered.is_due(visit.revision, leader)) {
            let began = Instant::now();
            let markup = frame::inner(pages::render(visit, &self.path).await.1).into_string();
            // The first page mostly waits for other members.
            let rest = if self.path.is_empty() {
                REFRESH / 2
            } else {
                (began.elapsed() * REST_FACTOR).min(REST_MAX)
            };
            if self.rendered.as_ref().is_none_or(|rendered| rendered.markup != markup) {
                parts.insert("content".into(), markup.clone().into());
            }
            parts.insert("stamp".into(), frame::stamp(visit).into_string().into());
            self.rendered =
                Some(RenderedPage { markup, revision: visit.revision, leader, at: Instant::now(), rest });
        }
        parts.into()
    }
}

impl RenderedPage {
    fn is_due(&self, revision: Revision, leader: Option<MemberId>) -> bool {
        let age = self.at.elapsed();
        leader != self.leader || age >= self.rest && (revision != self.revision || age >= REFRESH)
    }
}
