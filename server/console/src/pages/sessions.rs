//! Sessions, and everything that ends with them.

use crate::address::page;
use crate::error::PageResult;
use crate::text::{duration, number, relative};
use crate::visit::{Visit, ask};
use crate::widgets::TableColumn::{Number, Text};
use crate::widgets::{
    LIST_BUDGET, PAGE_ROWS, PageContent, commas, empty, facts, heading, heading_below, link, none, optional,
    paged_table, section, session_link, short_table,
};
use bytes::Bytes;
use maud::{Markup, html};
use oarlock_node::request::{MemberReply, MemberRequest};
use oarlock_types::auth::ResourceKind;
use oarlock_types::command::{QueryReply, SessionInfo};
use oarlock_types::event::Keyspace;
use oarlock_types::lock::reply::{ClaimInfo, ClaimState};
use oarlock_types::lock::{LockKind, LockQuery, LockReply};
use oarlock_types::{Gate, Query, SessionId};
use std::time::Duration;

/// Number of attached names after which the list reads no more of them.
const ATTACHED_MAX: usize = 5000;
/// Number of attached names in a row of the list.
const NAMES_IN_ROW: usize = 2;
/// Time for the leader to tell how long a session lives on.
const TIME_LEFT_WAIT: Duration = Duration::from_secs(1);

/// Reads a session.
pub async fn session(visit: &Visit, session: SessionId, want_attached: bool) -> PageResult<SessionInfo> {
    ask!(visit, Query::Session { session, want_attached }, QueryReply::Session(info) => info)
}

/// Reads a page of sessions, and tells whether more follow.
pub async fn sessions(visit: &Visit, after: u64, limit: usize) -> PageResult<(Vec<SessionInfo>, bool)> {
    let query = Query::Sessions { after: SessionId(after), limit: limit as u64 };
    ask!(visit, query, QueryReply::Sessions { sessions, more } => (sessions, more))
}

/// Returns whether the state lets the caller end a session, which was read with its attached names.
pub async fn may_end(visit: &Visit, info: &SessionInfo) -> bool {
    if visit.is_unrestricted() {
        return true;
    }
    if !info.principal.is_empty()
        && visit.console.handle.status_now().upgrade.level.allows(Gate::SessionOwner)
    {
        return visit.caller.name() == Some(info.principal.as_str());
    }
    for (keyspace, attached) in &info.attached {
        let kind = match keyspace {
            Keyspace::Tree => continue,
            Keyspace::Kv => ResourceKind::Key,
            Keyspace::Pool => ResourceKind::Pool,
            Keyspace::Lock => {
                let lock = super::locks::describe(visit, attached, 0).await.ok().flatten();
                lock.map_or(LockKind::Mutex, |lock| lock.summary.kind).resource_kind()
            }
        };
        if info.attached.len() > ATTACHED_MAX || !visit.may_write(kind, attached).await {
            return false;
        }
    }
    true
}

fn attached_link((keyspace, attached): &(Keyspace, Bytes)) -> Markup {
    match keyspace {
        Keyspace::Kv => link("keys", "key", attached),
        Keyspace::Lock => link("locks", "name", attached),
        Keyspace::Pool => link("pools", "pool", attached),
        Keyspace::Tree => optional(attached),
    }
}

/// Renders the list.
pub async fn list(visit: &Visit) -> PageResult<PageContent> {
    let after = visit.query.number("after")?.unwrap_or(0);
    let body = listing(visit, after).await.unwrap_or_else(|error| {
        html! {
            (error.markup())
            @if error.is_denied() { p { "You can still open your own sessions, from the pages of their locks and keys." } }
        }
    });
    Ok(PageContent {
        heading: heading(&[], html! { "Sessions" }),
        body,
        command: "oarlock session ls".to_owned(),
    })
}

async fn listing(visit: &Visit, after: u64) -> PageResult<Markup> {
    let (found, more) = sessions(visit, after, PAGE_ROWS).await?;
    if found.is_empty() {
        return Ok(empty("No client has a session. To open one, run:", "oarlock session open"));
    }
    let (mut rows, mut read) = (Vec::new(), 0);
    for info in &found {
        let attached = match read < ATTACHED_MAX {
            true => session(visit, info.session, true).await.ok().map(|info| info.attached),
            false => None,
        };
        read += attached.as_ref().map_or(0, Vec::len);
        rows.push(html! {
            td { (session_link(info.session)) }
            td { (optional(&info.principal)) }
            td { @match &attached {
                None => { span.muted { "not read" } }
                Some(attached) if attached.is_empty() => { (none()) }
                Some(attached) => {
                    (commas(attached.iter().take(NAMES_IN_ROW).map(attached_link)))
                    @if attached.len() > NAMES_IN_ROW { " and " (number((attached.len() - NAMES_IN_ROW) as u64)) " more" }
                }
            } }
            td { (relative(info.opened_ms)) }
            td.n { (duration(info.timeout_ms)) }
        });
    }
    let columns =
        [Text("Session"), Text("User"), Text("Locks, pools and keys"), Text("Opened"), Number("Timeout")];
    Ok(paged_table(("Sessions", &columns), &rows, (more, LIST_BUDGET), |last| {
        page("sessions").with_number("after", found[last].session.0)
    }))
}

/// Renders one session.
pub async fn detail(visit: &Visit) -> PageResult<PageContent> {
    let id = SessionId(visit.query.required_number("id")?);
    let info = session(visit, id, false).await?;
    let whole = session(visit, id, true).await;
    let (may_end, freed) = match whole {
        Ok(whole) => {
            (visit.offers_actions() && may_end(visit, &whole).await, effects_of_end(visit, &whole).await)
        }
        Err(error) => (false, Err(error)),
    };
    let body = html! {
        (facts(&[
            ("User", optional(&info.principal)),
            ("Opened", relative(info.opened_ms)),
            ("Timeout", html! { (duration(info.timeout_ms)) }),
            ("Without keep-alives, ends in", time_left(visit, id).await),
        ]))
        (section("When it ends", freed))
        @if may_end { p { a.button href=(page("sessions/end").with_number("id", id.0)) { "End session" } } }
    };
    let heading = heading_below("sessions", "Sessions", html! { "Session " (id.0) });
    Ok(PageContent { heading, body, command: format!("oarlock session get {id}") })
}

async fn time_left(visit: &Visit, session: SessionId) -> Markup {
    if visit.is_current {
        let asked = visit.console.handle.call_as(&visit.caller, MemberRequest::SessionTimeLeft { session });
        if let Ok(Ok(MemberReply::TimeLeft { left_ms })) = tokio::time::timeout(TIME_LEFT_WAIT, asked).await {
            return html! { (duration(left_ms)) };
        }
    }
    html! { span.muted { "unknown" } }
}

/// Reads the claims of a session, each with the name of its lock.
pub async fn claims(visit: &Visit, session: SessionId) -> PageResult<Vec<(Bytes, ClaimInfo)>> {
    let query = Query::Lock(LockQuery::OfSession { session, request: None });
    ask!(visit, query, QueryReply::Lock(LockReply::OfSession { claims, .. }) => claims)
}

/// Shows what the end of a session changes. The session was read with its attached names.
pub async fn effects_of_end(visit: &Visit, info: &SessionInfo) -> PageResult<Markup> {
    let claims = claims(visit, info.session).await?;
    let mut rows = Vec::new();
    for (lock, claim) in claims.iter().take(PAGE_ROWS) {
        let effect = match claim.state {
            ClaimState::Waiting { .. } => html! { "stops waiting" },
            ClaimState::Holding { .. } | ClaimState::Withheld { .. } => {
                let described = super::locks::describe(visit, lock, 1).await?;
                html! {
                    "is released"
                    @if let Some(next) = described.as_ref().and_then(|lock| lock.queue.first()) {
                        "; next in line is " (super::locks::claimant(next))
                    }
                }
            }
        };
        rows.push(html! { td.muted { "lock" } td { (link("locks", "name", lock)) } td { (effect) } });
    }
    let others = info.attached.iter().filter(|(keyspace, _)| *keyspace != Keyspace::Lock);
    let total = claims.len() + others.clone().count();
    rows.extend(others.take(PAGE_ROWS).map(|attached| {
        let (kind, effect) = match attached.0 {
            Keyspace::Pool => ("pool", "its member leaves, and the shards go to others"),
            Keyspace::Tree => ("znode", "is deleted"),
            Keyspace::Kv | Keyspace::Lock => ("key", "is deleted"),
        };
        html! { td.muted { (kind) } td { (attached_link(attached)) } td { (effect) } }
    }));
    if rows.is_empty() {
        return Ok(empty("Nothing else ends with this session: it has no locks, keys or pool members.", ""));
    }
    Ok(short_table("Effects", &[Text("Kind"), Text("Name"), Text("Effect")], &rows, total))
}
