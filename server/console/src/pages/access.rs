//! Users, roles and quotas, and the question whether a user may read or write something.

use crate::address::page;
use crate::error::{PageError, PageResult};
use crate::text::{name, number, size};
use crate::visit::{Visit, ask, first_name};
use crate::widgets::TableColumn::{Number, Text};
use crate::widgets::{
    PAGE_ROWS, PageContent, Tone, commas, empty, facts, heading, none, notice, section, short_table, state,
};
use maud::{Markup, html};
use oarlock_types::Query;
use oarlock_types::auth::{AuthQuery, AuthReply, Permission, ResourceKind, Right, RoleInfo, UserInfo};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::quota::{QuotaInfo, QuotaQuery, QuotaScope, UNLIMITED};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Number of roles or permissions in a row.
const ITEMS_MAX: usize = 8;

/// Renders the page.
pub async fn overview(visit: &Visit) -> PageResult<PageContent> {
    let body = html! {
        @if !visit.console.handle.auth_enabled() {
            (notice(Tone::Warning, "Authentication is off", html! {
                "Every client may do everything. Users and roles apply after " code { "oarlock auth enable" } "."
            }))
        }
        @if let Some(reason) = visit.console.read_only_reason() { (notice(Tone::Plain, "Read-only", html! { (reason) })) }
        section {
            h2 { "Check a permission" }
            (question(visit))
            @if visit.query.get("name").is_some() { (answer(visit).await.unwrap_or_else(|error| error.markup())) }
        }
        (section("Users", user_table(visit).await))
        (section("Roles", role_table(visit).await))
        (section("Quotas", quota_table(visit).await))
        (section("Requests that this member has refused since its start", Ok(refusals(visit))))
    };
    let command = "oarlock auth users; oarlock auth roles; oarlock quota ls".to_owned();
    Ok(PageContent { heading: heading(&[], html! { "Access" }), body, command })
}

/// Reads all users.
pub async fn users(visit: &Visit) -> PageResult<Vec<UserInfo>> {
    ask!(visit, Query::Auth(AuthQuery::UsersWithRoles), QueryReply::Auth(AuthReply::UsersWithRoles(all)) => all)
}

fn question(visit: &Visit) -> Markup {
    let user = Some(visit.query.text("user")).filter(|user| !user.is_empty());
    html! {
        form.row action=(page("access")) {
            label { "User" input name="user" value=[user.as_deref().or(visit.caller.name())] required; }
            label { "Kind" select name="kind" {
                @for kind in ResourceKind::ALL { option selected[visit.query.text("kind") == kind.name()] { (kind.name()) } }
            } }
            label { "Name" input name="name" value=(visit.query.text("name")) placeholder="/config/limit" required; }
            button { "Check" }
        }
    }
}

async fn answer(visit: &Visit) -> PageResult<Markup> {
    let (user, resource) = (visit.query.text("user"), visit.query.required("name")?);
    let kind = ResourceKind::ALL.into_iter().find(|kind| kind.name() == visit.query.text("kind"));
    let kind = kind.ok_or_else(|| PageError::Invalid("Choose a kind from the list.".to_owned()))?;
    let query = AuthQuery::Explain { user: user.clone(), kind, range: KeyRange::Key(resource.clone()) };
    let roles = ask!(visit, Query::Auth(query), QueryReply::Auth(AuthReply::Explanation(roles)) => roles)?;
    let line = |verb: &str, roles: &[String]| {
        let (tone, word, may) =
            if roles.is_empty() { (Tone::Bad, "No", " may not ") } else { (Tone::Good, "Yes", " may ") };
        html! { p {
            (state(tone, word)) ", " (name(&user)) (may) (verb) " " (name(&resource))
            @if !roles.is_empty() { ", by the role " (commas(roles.iter().take(ITEMS_MAX).map(name))) } "."
        } }
    };
    Ok(html! { div.card { (line("read", &roles.reading)) (line("write", &roles.writing)) } })
}

fn rest(count: usize) -> Markup {
    html! { @if count > ITEMS_MAX { span.muted { " and " (number((count - ITEMS_MAX) as u64)) " more" } } }
}

async fn user_table(visit: &Visit) -> PageResult<Markup> {
    let mut all = users(visit).await?;
    if all.is_empty() {
        return Ok(empty(
            "There are no users. To add the first one, run:",
            "oarlock auth add root --role root",
        ));
    }
    // A search leads here with a user, who must be on the page however many there are.
    let wanted = visit.query.text("user");
    all.sort_by_key(|user| user.name != wanted);
    let row = |user: &UserInfo| {
        html! {
            td { (name(&user.name)) }
            td { @if user.roles.is_empty() { (none()) } (commas(user.roles.iter().take(ITEMS_MAX).map(name))) (rest(user.roles.len())) }
            td { @if user.has_password { "yes" } @else { "no" } }
        }
    };
    let rows: Vec<Markup> = all.iter().take(2 * PAGE_ROWS).map(row).collect();
    Ok(short_table("Users", &[Text("User"), Text("Roles"), Text("Password")], &rows, all.len()))
}

fn permission(permission: &Permission) -> Markup {
    let start = first_name(&permission.range);
    html! { div {
        @match permission.right {
            Right::Read => { "read " }
            Right::Write => { "write " }
            Right::ReadWrite => { "read and write " }
        }
        @match &permission.range {
            KeyRange::Key(_) => { code { (name(start)) } }
            KeyRange::Span { end: None, .. } if start.is_empty() => { "all names" }
            range if *range == KeyRange::prefix(start) => { "names that begin with " code { (name(start)) } }
            KeyRange::Span { end, .. } => {
                "from " code { (name(start)) } @if let Some(end) = end { " to before " code { (name(end)) } }
            }
        }
        @if let Some(kind) = permission.kind { span.muted { " (" (kind.name()) "s only)" } }
    } }
}

async fn role_table(visit: &Visit) -> PageResult<Markup> {
    let query = Query::Auth(AuthQuery::RolesWithPermissions);
    let all = ask!(visit, query, QueryReply::Auth(AuthReply::RolesWithPermissions(all)) => all)?;
    let row = |role: &RoleInfo| {
        html! {
            td { (name(&role.name)) @if role.built_in { " " span.muted.time { "built in" } } }
            td.wide { @match role.name.as_str() {
                "root" if role.built_in => { "everything" }
                "operator" if role.built_in => { "manage members; see and take away locks and shards" }
                "auditor" if role.built_in => { "read users and roles" }
                "backup" if role.built_in => { "save the state" }
                _ if role.permissions.is_empty() => { (none()) }
                _ => { @for one in role.permissions.iter().take(ITEMS_MAX) { (permission(one)) } (rest(role.permissions.len())) }
            } }
        }
    };
    let rows: Vec<Markup> = all.iter().take(PAGE_ROWS).map(row).collect();
    Ok(short_table("Roles", &[Text("Role"), Text("May")], &rows, all.len()))
}

/// Returns the usage of a quota's fullest limit, in percent.
fn fill_percent(quota: &QuotaInfo) -> u64 {
    let (used, limits) = (quota.used, quota.limits);
    let pairs = [(used.keys, limits.keys), (used.bytes, limits.bytes), (used.sessions, limits.sessions)];
    let limited = pairs.into_iter().filter(|(_, limit)| *limit != UNLIMITED);
    limited.map(|(used, limit)| used.saturating_mul(100).checked_div(limit).unwrap_or(100)).max().unwrap_or(0)
}

async fn quota_table(visit: &Visit) -> PageResult<Markup> {
    let mut all = ask!(visit, Query::Quota(QuotaQuery::List), QueryReply::Quotas(all) => all)?;
    if all.is_empty() {
        return Ok(empty(
            "There are no quotas. To set one, run:",
            "oarlock quota set prefix /app/ --bytes 64MiB",
        ));
    }
    all.sort_by_key(|quota| std::cmp::Reverse(fill_percent(quota)));
    let usage = |used: u64, limit: u64, show: fn(u64) -> String| {
        html! { td.n { @if limit == UNLIMITED { (none()) } @else { (show(used)) " of " (show(limit)) } } }
    };
    let row = |quota: &QuotaInfo| {
        html! {
            td { @match &quota.of {
                QuotaScope::Prefix(prefix) => { (name(prefix)) }
                QuotaScope::User(user) => { "user " (name(user)) }
                QuotaScope::Znodes(path) => { "znodes " (name(path)) }
            } }
            td { @match fill_percent(quota) {
                _ if !quota.is_counted => { (state(Tone::Plain, "counting")) }
                100.. => { (state(Tone::Bad, "full")) }
                percent => { (state(if percent < 80 { Tone::Good } else { Tone::Warning }, &format!("{percent} %"))) }
            } }
            (usage(quota.used.keys, quota.limits.keys, number))
            (usage(quota.used.bytes, quota.limits.bytes, size))
            (usage(quota.used.sessions, quota.limits.sessions, number))
        }
    };
    let rows: Vec<Markup> = all.iter().take(PAGE_ROWS).map(row).collect();
    let columns = [Text("Tenant"), Text("Used"), Number("Keys"), Number("Bytes"), Number("Sessions")];
    Ok(short_table("Quotas", &columns, &rows, all.len()))
}

/// Shows counters that `/metrics` has, too.
fn refusals(visit: &Visit) -> Markup {
    let counts = visit.console.handle.mailbox().refused_counts();
    let count = |counter: &AtomicU64| html! { (number(counter.load(Relaxed))) };
    facts(&[
        ("Member busy", count(&counts.requests)),
        ("Tenant above its share", count(&counts.shares)),
        ("Tenant above its rate", count(&counts.rates)),
    ])
}
