//! Locks and elections: who holds them, who waits, and why.

use super::etcd_locks::{self, EtcdLockKeys};
use super::or_suggestions;
use crate::address::{PageAddress, page};
use crate::error::{PageError, PageResult};
use crate::text::{command, counted, name, number, relative};
use crate::visit::{Visit, ask};
use crate::widgets::TableColumn::{Actions, Number, Text};
use crate::widgets::{
    LIST_BUDGET, PAGE_ROWS, PageContent, TABLE_BUDGET, Tone, commas, empty, fitting, heading, heading_below,
    link, next_page, none, notice, optional, section, session_link, short_table, state, table, tabs,
};
use bytes::Bytes;
use futures::future::join_all;
use maud::{Markup, html};
use oarlock_types::auth::{Duty, ResourceKind};
use oarlock_types::command::QueryReply;
use oarlock_types::lock::reply::{ClaimInfo, ClaimState, LockInfo, LockSummary, WaitForEdge};
use oarlock_types::lock::{LockKind, LockMode, LockQuery, LockRejection, LockReply};
use oarlock_types::{Query, Rejection};

/// Number of locks in one read, when many are searched.
pub const SCAN_STEP: usize = 1000;
/// Number of reads of one search.
pub const SCAN_STEPS: usize = 10;
/// Number of claims or edges that a page shows.
const CLAIMS_MAX: usize = 50;

/// Returns the address of a lock's page.
pub fn lock_address(lock: &[u8]) -> PageAddress {
    page("locks").with("name", lock)
}

/// Reads a lock with the first claims of its queue; `None` if nobody holds it or waits for it.
pub async fn describe(visit: &Visit, lock: &Bytes, limit: usize) -> PageResult<Option<LockInfo>> {
    let query = Query::Lock(LockQuery::Describe { name: lock.clone(), skip: 0, limit: limit as u64 });
    match ask!(visit, query, QueryReply::Lock(LockReply::Described(info)) => info) {
        Ok(info) => Ok(Some(info)),
        Err(error) if matches!(error.rejection(), Some(Rejection::Lock(LockRejection::NotFound { .. }))) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Reads a page of locks, and tells whether more follow.
pub async fn summaries(
    visit: &Visit,
    prefix: Bytes,
    after: Bytes,
    limit: usize,
) -> PageResult<(Vec<LockSummary>, bool)> {
    let query = Query::Lock(LockQuery::List { prefix, after, limit: limit as u64 });
    ask!(visit, query, QueryReply::Lock(LockReply::Listed { locks, more }) => (locks, more))
}

/// Shows a claim's client: by the metadata that it has set, or else by its session.
pub fn claimant(claim: &ClaimInfo) -> Markup {
    html! { @if claim.metadata.is_empty() { "session " (claim.claim.session.0) } @else { (name(&claim.metadata)) } }
}

/// Renders the list.
pub async fn list(visit: &Visit) -> PageResult<PageContent> {
    let (prefix, is_contended) = (visit.query.bytes("prefix"), visit.query.get("waiting").is_some());
    let all = page("locks").with("prefix", &prefix);
    let views =
        [("All", all.clone(), !is_contended), ("With waiters", all.with("waiting", "1"), is_contended)];
    let listed = listing(visit, &prefix, is_contended, &views[usize::from(is_contended)].1).await;
    let listed = or_suggestions(visit, listed, ResourceKind::Lock, ("locks", "name")).await;
    Ok(PageContent {
        heading: heading(
            &[],
            html! { "Locks and elections" @if !prefix.is_empty() { ": " (name(&prefix)) "…" } },
        ),
        body: html! {
            (tabs("Locks", &views))
            (listed)
            p.muted {
                "This list lacks the locks and elections of etcd's clients, which are keys. Search for the name of one, or look at the "
                a href=(page("sessions")) { "sessions" } ". The locks of ZooKeeper's clients are "
                a href=(page("znodes")) { "znodes" } "."
            }
        },
        command: if prefix.is_empty() { command("lock ls", &[]) } else { command("lock ls", &[&prefix]) },
    })
}

async fn listing(
    visit: &Visit,
    prefix: &Bytes,
    is_contended: bool,
    address: &PageAddress,
) -> PageResult<Markup> {
    let (mut found, mut last) = (Vec::new(), visit.query.get("after"));
    for _ in 0..SCAN_STEPS {
        let step = if is_contended { SCAN_STEP } else { PAGE_ROWS };
        let (locks, more) = summaries(visit, prefix.clone(), last.unwrap_or_default(), step).await?;
        last = locks.last().filter(|_| more).map(|lock| lock.name.clone());
        found.extend(locks.into_iter().filter(|lock| !is_contended || lock.waiters > 0));
        if last.is_none() || found.len() >= PAGE_ROWS {
            break;
        }
    }
    let rows: Vec<_> = found.iter().take(PAGE_ROWS).map(|lock| list_row(visit, lock)).collect();
    let rows = join_all(rows).await.into_iter().collect::<PageResult<Vec<_>>>()?;
    let shown = fitting(&rows, LIST_BUDGET);
    let last = if shown < found.len() { Some(found[shown - 1].name.clone()) } else { last };
    let columns =
        [Text("Name"), Text("Held by"), Text("Since"), Text("Kind"), Number("Token"), Number("Waiting")];
    Ok(html! {
        @if !rows.is_empty() { (table("Locks", &columns, &rows[..shown])) }
        @else if is_contended { (empty("Nobody waits for any of these locks.", "")) }
        @else { (empty("This list has no lock and no election. To hold a lock, run:", "oarlock lock report -- sleep 60")) }
        @if let Some(last) = last { (next_page(&address.clone().with("after", last), "Next page")) }
    })
}

async fn list_row(visit: &Visit, lock: &LockSummary) -> PageResult<Markup> {
    let info = if lock.holders == 1 { describe(visit, &lock.name, 0).await? } else { None };
    let holder = info.as_ref().and_then(|info| info.holders.first());
    let grant = holder.and_then(grant_of);
    Ok(html! {
        td { (link("locks", "name", &lock.name)) }
        td { @match holder {
            Some(holder) => { (claimant(holder)) }
            None if lock.holders == 0 && lock.withheld > 0 => { (state(Tone::Warning, "lock delay")) }
            None => { (counted(lock.holders, "holder")) }
        } }
        td { (grant.map_or_else(none, |(_, granted_ms)| relative(granted_ms))) }
        td.muted.time { (lock.kind.to_string()) }
        td.n { @if let Some((token, _)) = grant { (token) } @else { (none()) } }
        td.n { @if lock.waiters > 0 { (number(lock.waiters)) } @else { (none()) } }
    })
}

/// Returns the token and the time of a hold.
pub fn grant_of(claim: &ClaimInfo) -> Option<(u64, u64)> {
    match claim.state {
        ClaimState::Holding { token, granted_ms } => Some((token.0, granted_ms)),
        ClaimState::Waiting { .. } | ClaimState::Withheld { .. } => None,
    }
}

/// Renders one lock.
pub async fn detail(visit: &Visit) -> PageResult<PageContent> {
    let lock = visit.query.required("name")?;
    let heading = heading_below("locks", "Locks", name(&lock));
    let info = describe(visit, &lock, CLAIMS_MAX).await?;
    let keys = etcd_locks::read(&visit.probe(), &lock).await;
    let Some(info) = info else { return without_claims(heading, &lock, keys) };
    let is_election = info.summary.kind == LockKind::Election;
    let may_revoke = visit.offers_actions() && visit.has_duty(Duty::Operation).await;
    let body = html! {
        p.lead { (sentence(&info)) }
        @if !info.holders.is_empty() || !info.withheld.is_empty() {
            (section(if is_election { "Leader" } else { "Holders" }, Ok(holders(&info, may_revoke))))
        }
        @if !info.queue.is_empty() {
            (section(if is_election { "Candidates" } else { "Queue" }, Ok(queue(&info))))
            (section("Who waits for whom", graph(&visit.probe(), &info).await))
        }
        @if let Some(keys) = keys.ok().filter(|keys| !keys.queue.is_empty()) {
            (section("A separate lock of this name", Ok(etcd_locks::holder_and_queue(&keys))))
        }
    };
    Ok(PageContent { heading, body, command: command("lock why", &[&lock]) })
}

/// Renders a name that none of Oarlock's own locks has. A lock of etcd's clients may have it.
fn without_claims(heading: Markup, lock: &[u8], keys: PageResult<EtcdLockKeys>) -> PageResult<PageContent> {
    let unchecked = |reason: Markup| {
        html! {
            (empty("None of Oarlock's clients holds this lock or waits for it.", ""))
            p { "A client of etcd may hold it, with a key below this name. " (reason) }
        }
    };
    let body = match keys {
        Ok(keys) if !keys.queue.is_empty() => {
            let command = command("ls --keys-only --long", &[&[lock, b"/"].concat()]);
            return Ok(PageContent { heading, body: etcd_locks::holder_and_queue(&keys), command });
        }
        Ok(keys) if keys.is_partial => unchecked(html! { "There are more such keys than this page reads." }),
        Ok(_) => empty("Nobody holds this lock or waits for it.", ""),
        Err(error) if error.is_denied() => {
            html! { (unchecked(html! { "You may not read those keys." })) (error.markup()) }
        }
        Err(error) => return Err(error),
    };
    Ok(PageContent { heading, body, command: String::new() })
}

/// Says in a sentence or two who holds a lock, and how many wait.
pub fn sentence(info: &LockInfo) -> Markup {
    let LockSummary { kind, holders, waiters, withheld, used, .. } = info.summary;
    html! {
        @match info.holders.as_slice() {
            [] if withheld > 0 => { "The holder's session has expired, and its lock delay has not ended yet." }
            [] => { "Nobody holds this " (kind.to_string()) "." }
            [one] if kind == LockKind::Election => { b { (claimant(one)) } " leads this election." }
            [one] => { b { (claimant(one)) } " holds this " (kind.to_string()) "." }
            _ => { (number(holders)) " clients hold this " (kind.to_string()) "." }
        }
        @if let LockKind::Semaphore { capacity } = kind { " Free capacity: " (capacity.saturating_sub(used)) "." }
        @match waiters {
            0 => { " Nobody waits." }
            1 => { " 1 client waits." }
            _ => { " " (number(waiters)) " clients wait." }
        }
    }
}

fn mode(kind: LockKind, claim: &ClaimInfo) -> String {
    match claim.mode {
        _ if kind == LockKind::Election => format!("priority {}", claim.priority),
        LockMode::Exclusive => "exclusive".to_owned(),
        LockMode::Shared => "shared".to_owned(),
        LockMode::Weight(weight) => format!("weight {weight}"),
    }
}

fn holders(info: &LockInfo, may_revoke: bool) -> Markup {
    let row = |holder: &ClaimInfo| {
        let revoke = page("locks/revoke").with("name", &info.summary.name);
        let revoke = revoke
            .with_number("session", holder.claim.session.0)
            .with_number("request", holder.claim.request);
        html! {
            td { (optional(&holder.metadata)) }
            td { (session_link(holder.claim.session)) }
            td { (mode(info.summary.kind, holder)) }
            @match holder.state {
                ClaimState::Holding { token, granted_ms } => {
                    td { (relative(granted_ms)) }
                    td.n { (token.0) }
                    td.n { @if may_revoke { a.button href=(revoke) { "Take away" } } }
                }
                ClaimState::Withheld { until_ms } => {
                    td colspan="3" { (state(Tone::Warning, "expired")) " lock delay ends " (relative(until_ms)) }
                }
                ClaimState::Waiting { .. } => { td colspan="3" { "waits" } }
            }
        }
    };
    let rows: Vec<Markup> = info.holders.iter().chain(&info.withheld).take(CLAIMS_MAX).map(row).collect();
    let columns = [Text("Client"), Text("Session"), Text("Mode"), Text("Since"), Number("Token"), Actions];
    short_table("Holders", &columns, &rows, (info.summary.holders + info.summary.withheld) as usize)
}

fn queue(info: &LockInfo) -> Markup {
    let row = |waiter: &ClaimInfo| {
        let others: Vec<&Bytes> =
            waiter.together_with.iter().filter(|other| **other != info.summary.name).collect();
        html! {
            td { (optional(&waiter.metadata)) }
            td { (session_link(waiter.claim.session)) }
            td { (mode(info.summary.kind, waiter)) }
            td { (relative(waiter.since_ms)) }
            td {
                @if others.is_empty() { (none()) }
                (commas(others.iter().take(4).map(|other| link("locks", "name", other))))
                @if others.len() > 4 { " and " (others.len() - 4) " more" }
            }
        }
    };
    let rows: Vec<Markup> = info.queue.iter().map(row).collect();
    let columns = [Text("Client"), Text("Session"), Text("Mode"), Text("Since"), Text("Also needs")];
    short_table("Queue", &columns, &rows, info.summary.waiters as usize)
}

async fn graph(visit: &Visit, info: &LockInfo) -> Result<Markup, PageError> {
    let query = Query::Lock(LockQuery::WaitForGraph { name: info.summary.name.clone() });
    let graph = ask!(visit, query, QueryReply::Lock(LockReply::WaitForGraph(graph)) => graph)?;
    let is_in_cycle = |edge: &WaitForEdge| {
        graph
            .cycles
            .iter()
            .take(CLAIMS_MAX)
            .any(|cycle| cycle.contains(&edge.waiter.session) && cycle.contains(&edge.blocker.session))
    };
    let (cyclic, others): (Vec<_>, Vec<_>) = graph.edges.iter().partition(|edge| is_in_cycle(edge));
    let node = |session| {
        let known = info.holders.iter().chain(&info.queue).find(|claim| claim.claim.session == session);
        html! {
            a.node href=(page("sessions").with_number("id", session.0)) {
                @match known { Some(claim) => { (claimant(claim)) } None => { "session " (session.0) } }
            }
        }
    };
    let line = |edge: &&WaitForEdge| {
        html! { li {
            (node(edge.waiter.session))
            span.edge { "waits for" }
            a.node.lock href=(lock_address(&edge.name)) { (name(&edge.name)) }
            span.edge { @match edge.state {
                ClaimState::Holding { .. } => { "held by" }
                ClaimState::Waiting { .. } => { "behind" }
                ClaimState::Withheld { .. } => { "in the lock delay of" }
            } }
            (node(edge.blocker.session))
            @if is_in_cycle(edge) { (state(Tone::Bad, "cycle")) }
        } }
    };
    let lines: Vec<Markup> = cyclic.iter().chain(&others).take(CLAIMS_MAX).map(line).collect();
    let shown = fitting(&lines, TABLE_BUDGET);
    Ok(html! {
        @if !graph.cycles.is_empty() {
            (notice(Tone::Bad, "Possible deadlock", html! {
                "The marked sessions wait for each other. Unless one of them gives up, take a lock away."
            }))
        }
        ul.graph { @for line in &lines[..shown] { (line) } }
        @if graph.more || shown < graph.edges.len() { p.muted { "The graph is larger than this page shows." } }
    })
}
