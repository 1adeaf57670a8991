//! Sessions, and everything that ends with them.

use super::etcd_locks;
use crate::address::page;
use crate::error::{BEFORE_COMMAND, PageResult};
use crate::text::{duration, name, number, prose, relative};
use crate::visit::{Visit, ask};
use crate::widgets::TableColumn::{Number, Text};
use crate::widgets::{
    LIST_BUDGET, PAGE_ROWS, PageContent, Tone, commas, empty, facts, heading, heading_below, link, none,
    notice, optional, paged_table, section, session_link, short_table,
};
use bytes::Bytes;
use futures::future::join_all;
use maud::{Markup, html};
use oarlock_node::core::request::{MemberReply, MemberRequest};
use oarlock_types::auth::{MissingAccess, ResourceKind, Right};
use oarlock_types::command::{QueryReply, SessionInfo};
use oarlock_types::event::Keyspace;
use oarlock_types::lock::reply::{ClaimInfo, ClaimState};
use oarlock_types::lock::{LockKind, LockQuery, LockReply};
use oarlock_types::{Caller, Gate, Query, SessionId};
use std::time::Duration;

/// Number of attached names after which the list reads no more of them.
const ATTACHED_MAX: usize = 5000;
/// Number of attached names in a row of the list.
const NAMES_IN_ROW: usize = 2;
/// Number of reads after which the list looks for no further sessions that the caller may see.
const READS_MAX: usize = 20;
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
    let level = visit.console.handle.status_now().upgrade.level;
    if !info.principal.is_empty() && level.allows(Gate::SessionOwner) {
        return visit.caller.name() == Some(info.principal.as_str());
    }
    for (keyspace, attached) in &info.attached {
        let kind = match keyspace {
            Keyspace::Tree if level.allows(Gate::GuardedEphemerals) => ResourceKind::Znode,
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
    !info.has_more_attached
}

fn attached_link((keyspace, attached): &(Keyspace, Bytes)) -> Markup {
    match keyspace {
        Keyspace::Kv => link("keys", "key", attached),
        Keyspace::Lock => link("locks", "name", attached),
        Keyspace::Pool => link("pools", "pool", attached),
        Keyspace::Tree => link("znodes", "path", attached),
    }
}

/// The sessions of one page that the caller may see.
#[derive(Default)]
struct VisibleSessions {
    found: Vec<SessionInfo>,
    /// True if further sessions follow, which the caller may or may not see.
    more: bool,
    /// True if sessions were left out that the caller may not see.
    is_partial: bool,
}

/// Reads the sessions that the caller may see. The state refuses a whole list for one forbidden session, so the member
/// lists the ids itself, and reads each session in the caller's name.
async fn visible_sessions(visit: &Visit, mut after: u64) -> PageResult<VisibleSessions> {
    if visit.is_unrestricted() {
        let (found, more) = sessions(visit, after, PAGE_ROWS).await?;
        return Ok(VisibleSessions { found, more, is_partial: false });
    }
    let mut member = visit.clone();
    member.caller = Caller::Server;
    let mut visible = VisibleSessions::default();
    for _ in 0..READS_MAX {
        let (all, more) = sessions(&member, after, PAGE_ROWS).await?;
        let reads: Vec<_> = all.iter().map(|info| session(visit, info.session, false)).collect();
        for (listed, read) in all.iter().zip(join_all(reads).await) {
            after = listed.session.0;
            match read {
                Ok(info) => visible.found.push(info),
                Err(error) if error.is_denied() => visible.is_partial = true,
                // The session has just ended.
                Err(error) if error.rejection().is_some() => {}
                Err(error) => return Err(error),
            }
        }
        visible.more = more || visible.found.len() > PAGE_ROWS;
        if !more || visible.found.len() >= PAGE_ROWS {
            break;
        }
    }
    visible.found.truncate(PAGE_ROWS);
    Ok(visible)
}

/// Renders the list.
pub async fn list(visit: &Visit) -> PageResult<PageContent> {
    let visit = &visit.probe();
    let VisibleSessions { found, more, is_partial } =
        visible_sessions(visit, visit.query.number("after")?.unwrap_or(0)).await?;
    let mut rows = Vec::new();
    let mut names_read = 0;
    for info in &found {
        let whole =
            if names_read < ATTACHED_MAX { session(visit, info.session, true).await.ok() } else { None };
        names_read += whole.as_ref().map_or(0, |whole| whole.attached.len());
        rows.push(list_row(visit, info, whole.as_ref()).await);
    }
    let columns = [
        Text("Client"),
        Text("Locks, pools and keys"),
        Text("User"),
        Text("Opened"),
        Number("Timeout"),
        Text("Session"),
    ];
    // The advice is the same for all sessions, and the hidden ones' ids stay off the page.
    let denial = visit.denial(MissingAccess::Attached(Right::Read, SessionId(0))).to_string();
    let advice = denial.split_once(BEFORE_COMMAND).map_or("", |(_, command)| command);
    let body = html! {
        @if is_partial {
            (notice(Tone::Plain, "Incomplete", html! {
                "Some sessions are left out, because they have keys, locks or pools that none of "
                (name(visit.caller.name().unwrap_or_default())) "'s roles may read. "
                "To allow reading everything, run: " code { (prose(advice)) }
            }))
        }
        @if !rows.is_empty() {
            (paged_table(("Sessions", &columns), &rows, (more, LIST_BUDGET), |last| {
                page("sessions").with_number("after", found[last].session.0)
            }))
        } @else if more {
            (empty("You may see none of the sessions that were read. Open a session from its lock or key, or search for its id.", ""))
        } @else if !is_partial {
            (empty("No client has a session. To open one, run:", "oarlock session open"))
        }
    };
    // The command fails as a whole for one forbidden session.
    let may_list_all = visit.is_unrestricted() || !is_partial && !more && visit.query.get("after").is_none();
    let command = if may_list_all { "oarlock session ls".to_owned() } else { String::new() };
    Ok(PageContent { heading: heading(&[], html! { "Sessions" }), body, command })
}

/// Shows a session in the list. `whole` is the same session with its attached names, if they were read.
async fn list_row(visit: &Visit, info: &SessionInfo, whole: Option<&SessionInfo>) -> Markup {
    let attached = whole.map_or(&[][..], |whole| whole.attached.as_slice());
    let has_locks = attached.iter().any(|(keyspace, _)| *keyspace == Keyspace::Lock);
    let claims = if has_locks { claims(visit, info.session).await.unwrap_or_default() } else { Vec::new() };
    let client = claims.iter().map(|(_, claim)| &claim.metadata).find(|metadata| !metadata.is_empty());
    let item = |one: &(Keyspace, Bytes)| {
        let claim = claims.iter().find(|(lock, _)| *lock == one.1).map(|(_, claim)| &claim.state);
        match (&one.0, claim, etcd_locks::lock_of(&one.1, info.session)) {
            (Keyspace::Lock, Some(ClaimState::Waiting { .. }), _) => {
                html! { "waits for " (attached_link(one)) }
            }
            (Keyspace::Lock, Some(_), _) => html! { "holds " (attached_link(one)) },
            (Keyspace::Kv, _, Some(lock)) => html! { "claims " (link("locks", "name", lock)) },
            (Keyspace::Pool, ..) => html! { "works in " (attached_link(one)) },
            _ => attached_link(one),
        }
    };
    html! {
        td {
            @if info.is_zookeeper { "ZooKeeper client" } @else { (client.map_or_else(none, name)) }
            @if let Some(origin) = &info.origin { " at " (name(&origin.address)) }
        }
        td {
            @if whole.is_none() { span.muted { "not read" } } @else if attached.is_empty() { (none()) }
            (commas(attached.iter().take(NAMES_IN_ROW).map(item)))
            @if attached.len() > NAMES_IN_ROW {
                " and " @if whole.is_some_and(|whole| whole.has_more_attached) { "over " }
                (number((attached.len() - NAMES_IN_ROW) as u64)) " more"
            }
        }
        td { (optional(&info.principal)) }
        td { (relative(info.opened_ms)) }
        td.n { (duration(info.timeout_ms)) }
        td { (session_link(info.session)) }
    }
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
    let (other_label, other_id) = if info.is_zookeeper {
        ("Session in ZooKeeper's tools", format!("{:#x}", id.0))
    } else {
        ("Lease in etcd's tools", format!("{:x}", id.0))
    };
    let body = html! {
        (facts(&[
            ("User", optional(&info.principal)),
            ("Opened", relative(info.opened_ms)),
            ("Timeout", html! { (duration(info.timeout_ms)) }),
            ("Without keep-alives, ends in", time_left(&visit.probe(), id).await),
            (other_label, html! { span.id { (other_id) } }),
        ]))
        @if let Some(origin) = &info.origin {
            p { "Last connected from " (name(&origin.address)) " to member " (name(&origin.member)) "." }
        }
        (section("When it ends", freed))
        @if may_end { p { a.button href=(page("sessions/end").with_number("id", id.0)) { "End session" } } }
    };
    let heading = heading_below("sessions", "Sessions", html! { "Session " (id.0) });
    Ok(PageContent { heading, body, command: format!("oarlock session get {id}") })
}

async fn time_left(visit: &Visit, session: SessionId) -> Markup {
    if visit.is_current {
        let asked = visit.call(MemberRequest::SessionTimeLeft { session });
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
            Keyspace::Pool => ("pool", "its member leaves, and loses its shards"),
            Keyspace::Tree => ("znode", "is deleted"),
            Keyspace::Kv if etcd_locks::lock_of(&attached.1, info.session).is_some() => {
                ("key", "is deleted, which ends its claim on a lock of etcd's clients")
            }
            Keyspace::Kv | Keyspace::Lock => ("key", "is deleted"),
        };
        html! { td.muted { (kind) } td { (attached_link(attached)) } td { (effect) } }
    }));
    if rows.is_empty() && info.is_zookeeper {
        return Ok(empty("Nothing else ends with this session: it has no ephemeral znodes.", ""));
    }
    if rows.is_empty() {
        return Ok(empty("Nothing else ends with this session: it has no locks, keys or pool members.", ""));
    }
    Ok(html! {
        @if info.has_more_attached {
            (notice(Tone::Plain, "Incomplete", html! {
                "More ends with this session than is counted here. To list everything, run: "
                code { "oarlock session get " (info.session.0) }
            }))
        }
        (short_table("Effects", &[Text("Kind"), Text("Name"), Text("Effect")], &rows, total))
    })
}
