//! The frame around every page: navigation, search field, the member's state, and the revision that is shown.

use crate::address::page;
use crate::text::{date, duration, name};
use crate::visit::Visit;
use crate::widgets::{PageContent, Tone, command_hint, notice, state};
use crate::{actions, assets};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};
use oarlock_base::wall_clock::now_ms;
use oarlock_types::{Caller, MemberId};

/// Paths and titles of the main pages.
const NAVIGATION: [(&str, &str); 8] = [
    ("", "Cluster"),
    ("keys", "Keys"),
    ("locks", "Locks"),
    ("sessions", "Sessions"),
    ("pools", "Pools"),
    ("work", "Work"),
    ("recovery", "Recovery"),
    ("access", "Access"),
];

fn document(status: StatusCode, title: &str, body: Markup) -> Response {
    let markup = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Oarlock" }
                link rel="icon" href=(assets::address("icon.svg"));
                link rel="stylesheet" href=(assets::address("console.css"));
                script defer src=(assets::address("console.js")) {}
            }
            body { (body) }
        }
    };
    (status, Html(markup.into_string())).into_response()
}

fn brand() -> Markup {
    html! { a.brand href=(page("")) { img src=(assets::address("icon.svg")) alt="" width="22" height="22"; "Oarlock" } }
}

/// Responds with a page that has no navigation, for callers that are not logged in.
pub fn bare(status: StatusCode, title: &str, body: Markup) -> Response {
    document(status, title, html! { header { div.bar { (brand()) } } main { (body) } })
}

/// Responds with a whole page. A live page updates itself.
pub fn whole(visit: &Visit, path: &str, status: StatusCode, content: PageContent, is_live: bool) -> Response {
    let main_page = path.split('/').next().unwrap_or_default();
    let known = NAVIGATION.iter().chain(&[("search", "Search")]).find(|(own, _)| *own == main_page);
    let body = html! {
        a.skip href="#content" { "Skip to the content" }
        header { div.bar {
            (brand())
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
                (actions::confirmation(visit))
            }
            div #content tabindex="-1" { (inner(content)) }
        }
        footer { p #stamp { (stamp(visit)) } }
    };
    document(status, known.map_or("Not found", |(_, title)| title), body)
}

fn account(visit: &Visit) -> Markup {
    html! {
        @if visit.console.read_only_reason().is_some() {
            a.mode href=(page("access")) { (state(Tone::Plain, "Read-only")) }
        }
        @if let Caller::User(user) = &visit.caller {
            form.account method="post" action=(page("logout")) {
                (name(&user.name))
                // A certificate lasts as long as its connection.
                @if user.proven_at != u64::MAX { button { "Log out" } }
            }
        }
    }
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
