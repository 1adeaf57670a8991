//! The pages that only read. Each turns a [`Visit`] into a [`PageContent`].

mod access;
mod cluster;
pub mod difference;
mod etcd_locks;
mod folders;
pub mod key;
mod line_difference;
pub mod locks;
pub mod pools;
mod recovery;
mod search;
mod services;
pub mod sessions;
mod work;
mod znodes;

use crate::address::page;
use crate::error::{PageError, PageResult};
use crate::frame;
use crate::text::name;
use crate::visit::{Visit, first_name};
use crate::widgets::{PageContent, commas, heading};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{Markup, html};
use oarlock_types::auth::ResourceKind;
use oarlock_types::command::KeyRange;

/// Number of links that a page offers instead of a list that the caller may not read.
const SUGGESTIONS_MAX: usize = 20;

/// Renders the page at a path. An error becomes a page that explains it.
pub async fn render(visit: &Visit, path: &str) -> (StatusCode, PageContent) {
    // The first page must also show an overload, and reads little.
    let _turn = if path.is_empty() { None } else { visit.console.renderings.acquire().await.ok() };

    let has = |field| visit.query.get(field).is_some();
    let content = match path {
        "" => cluster::overview(visit).await,
        "keys" if has("key") => key::detail(visit).await,
        "keys" => folders::folder(visit).await,
        "keys/deleted" => folders::deleted(visit).await,
        "keys/compare" => difference::compare(visit).await,
        "locks" if has("name") => locks::detail(visit).await,
        "locks" => locks::list(visit).await,
        "sessions" if has("id") => sessions::detail(visit).await,
        "sessions" => sessions::list(visit).await,
        "services" | "pools" if has("service") => services::detail(visit).await,
        "services" => services::list(visit).await,
        "pools" if has("shard") => pools::shard(visit).await,
        "pools" if has("instance") => pools::member(visit).await,
        "pools" if has("pool") => pools::detail(visit).await,
        "pools" => pools::list(visit).await,
        "znodes" => znodes::detail(visit).await,
        "work" => work::list(visit).await,
        "recovery" => recovery::overview(visit).await,
        "access" => access::overview(visit).await,
        "search" => search::results(visit).await,
        _ => Err(PageError::Missing("The console has no page at this address.".to_owned())),
    };
    match content {
        // The command needs the same permissions as the page, and fails as a whole without one of them.
        Ok(content) if visit.was_denied() => {
            (StatusCode::OK, PageContent { command: String::new(), ..content })
        }
        Ok(content) => (StatusCode::OK, content),
        Err(error) => (error.status(), error_page(&error)),
    }
}

/// Returns a page that has nothing but an error.
pub fn error_page(error: &PageError) -> PageContent {
    let title = if error.is_denied() { "You may not see this" } else { "Nothing to show" };
    PageContent { heading: heading(&[], html! { (title) }), body: error.markup(), command: String::new() }
}

/// Responds with the bytes of a value, as a file that no browser shows or runs.
pub async fn download(visit: &Visit, path: &str) -> Response {
    match key::requested_value(visit).await {
        Ok(record) => {
            let disposition = format!("attachment; filename=\"value-{}.bin\"", record.mod_revision);
            let media_type = "application/octet-stream".to_owned();
            ([(header::CONTENT_TYPE, media_type), (header::CONTENT_DISPOSITION, disposition)], record.value)
                .into_response()
        }
        Err(error) => frame::whole(visit, path, error.status(), error_page(&error), false),
    }
}

/// Returns a list, or the reason why there is none. A caller that may not read the list gets links to what it may
/// read: a single name goes into the field `single`, and the start of a range into `prefix`.
async fn or_suggestions(
    visit: &Visit,
    list: PageResult<Markup>,
    kind: ResourceKind,
    (path, single): (&'static str, &str),
) -> Markup {
    let error = match list {
        Ok(list) => return list,
        Err(error) if error.is_denied() => error,
        Err(error) => return error.markup(),
    };
    let ranges = visit.readable(kind).await.unwrap_or_default();
    let links = ranges.iter().take(SUGGESTIONS_MAX).map(|range| {
        let field = if matches!(range, KeyRange::Key(_)) { single } else { "prefix" };
        html! { a href=(page(path).with(field, first_name(range))) { (name(first_name(range))) @if field != single { "…" } } }
    });
    html! { (error.markup()) @if !ranges.is_empty() { p { "You may read " (commas(links)) } } }
}
