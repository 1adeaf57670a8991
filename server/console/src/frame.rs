//! The frame around every page: navigation, search field, the member's state, and the revision that is shown.

use crate::address::page;
use crate::text::{date, duration, name, plain_name};
use crate::visit::Visit;
use crate::widgets::{PageContent, Tone, command_hint, notice, state};
use crate::{Console, assets};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};
use oarlock_base::wall_clock::now_ms;
use oarlock_types::{Caller, MemberId};

/// Paths and titles of the main pages.
const NAVIGATION: [(&str, &str); 10] = [
    ("", "Cluster"),
    ("keys", "Keys"),
    ("znodes", "Znodes"),
    ("locks", "Locks"),
    ("sessions", "Sessions"),
    ("pools", "Pools"),
    ("services", "Services"),
    ("work", "Work"),
    ("recovery", "Recovery"),
    ("access", "Access"),
];

/// Fields of an address that name the subject of its page, the most specific first.
const SUBJECT_FIELDS: [&str; 11] =
    ["key", "path", "name", "id", "call", "shard", "instance", "pool", "service", "prefix", "q"];

fn document(console: &Console, status: StatusCode, title: &str, body: Markup) -> Response {
    let markup = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · " (plain_name(console.cluster_name().as_bytes())) " · Oarlock" }
                link rel="icon" href=(assets::address("icon.svg"));
                link rel="stylesheet" href=(assets::address("console.css"));
                script defer src=(assets::address("console.js")) {}
            }
            body { (body) }
        }
    };
    (status, Html(markup.into_string())).into_response()
}

fn brand(console: &Console) -> Markup {
    html! {
        a.brand href=(page("")) {
            img src=(assets::address("icon.svg")) alt="" width="22" height="22";
            "Oarlock " span.cluster { (name(console.cluster_name())) }
        }
    }
}

/// Responds with a page that has no navigation, for callers that are not logged in.
pub fn bare(console: &Console, status: StatusCode, title: &str, body: Markup) -> Response {
    document(console, status, title, html! { header { div.bar { (brand(console)) } } main { (body) } })
}

/// Responds with a whole page. A live page updates itself.
pub fn whole(visit: &Visit, path: &str, status: StatusCode, content: PageContent, is_live: bool) -> Response {
    let main_page = path.split('/').next().unwrap_or_default();
    let known = NAVIGATION.iter().chain(&[("search", "Search")]).find(|(own, _)| *own == main_page);
    let body = html! {
        a.skip href="#content" { "Skip to the content" }
        header { div.bar {
            (brand(&visit.console))
            nav aria-label="Pages" { @for (own, title) in NAVIGATION {
                a href=(page(own)) aria-current=[(own == main_page).then_some("page")] { (title) }
            } }
            form role="search" action=(page("search")) {
                input #search type="search" name="q" value=(visit.query.text("q")) placeholder="Search  /"
                    aria-label="Search names" aria-keyshortcuts="/" autocomplete="off" required;
            }
            (account(visit))
        } }
        main data-live[is_live] {
            div role="status" {
                div #connection {}
                div #banner { (banner(visit, None)) }
                @if let Some(message) = visit.confirmation { (notice(Tone::Good, "Done", html! { (message) })) }
            }
            (shared_login(visit))
            div #content tabindex="-1" { (inner(content)) }
        }
        footer { p #stamp { (stamp(visit)) } }
    };
    let section = known.map_or("Not found", |(_, title)| title);
    let title = match SUBJECT_FIELDS.into_iter().find_map(|field| visit.query.get(field)) {
        Some(subject) => format!("{} · {section}", plain_name(&subject)),
        None => section.to_owned(),
    };
    document(&visit.console, status, &title, body)
}

fn account(visit: &Visit) -> Markup {
    html! {
        @if visit.console.read_only_reason().is_some() {
            a.mode href=(page("access")) { (state(Tone::Plain, "Read-only")) }
        }
        @if let Caller::User(user) = &visit.caller {
            @if visit.login.is_by_certificate() {
                div.account {
                    span { "You act as " b { (name(&user.name)) } ", by certificate" }
                    @if visit.console.handle.auth_enabled() { a.button href=(page("login")) { "Log in" } }
                }
            } @else {
                form.account method="post" action=(page("logout")) { (name(&user.name)) button { "Log out" } }
            }
        }
    }
}

/// Warns that a proxy's certificate logs all of its visitors in.
fn shared_login(visit: &Visit) -> Markup {
    if !visit.login.is_shared() || !visit.console.handle.auth_enabled() {
        return html! {};
    }
    let text = html! {
        "You act as " b { (name(visit.caller.name().unwrap_or_default())) } ", the user of the proxy's certificate. "
        "So does everybody who reaches the proxy, without a password. "
        a href=(page("login")) { "Log in" } " to act under your own name."
    };
    notice(Tone::Warning, "Shared login", text)
}

/// The part of a page that live updates replace.
pub fn inner(content: PageContent) -> Markup {
    html! { (content.heading) (content.body) (command_hint("On the command line", &content.command)) }
}

/// Warns of old state, or tells that the leader is no longer `earlier_leader`.
pub fn banner(visit: &Visit, earlier_leader: Option<MemberId>) -> Markup {
    let console = &visit.console;
    let leader = console.handle.status_now().leader;
    html! {
        @if !visit.is_current {
            (notice(Tone::Bad, "No majority", html! {
                (name(&console.handle.local_member().name))
                " does not reach a majority. You see its own copy, which may be out of date. Actions are closed."
            }))
        } @else if let Some(earlier) = earlier_leader.filter(|earlier| *earlier != leader) {
            (notice(Tone::Plain, "New leader", html! {
                (name(console.member_name(leader))) " has taken over from " (name(console.member_name(earlier))) "."
            }))
        }
    }
}

/// Tells the revision and the age of what the page shows, and who serves it.
pub fn stamp(visit: &Visit) -> Markup {
    let member = visit.console.handle.local_member();
    html! {
        "Revision " (visit.revision.0) ", "
        @match visit.console.leader_contact.age_ms() {
            _ if visit.is_current => { "confirmed by a majority at " (date(now_ms())) }
            Some(silent_ms) => { "last heard from a leader about " (duration(silent_ms)) " ago" }
            None => { "of unknown age: no leader since the member's start" }
        }
        " · served by " (name(&member.name)) " · Oarlock " (member.version)
    }
}
