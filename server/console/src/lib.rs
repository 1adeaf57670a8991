//! The web console, which every member serves at `/console/`.
//!
//! The server renders all pages, with `maud`, which quotes by type: nothing here makes markup from a string. Every
//! query and every action runs in the name of the caller, so the state decides what is permitted.
//!
//! | module | holds |
//! | --- | --- |
//! | `guard`, `login` | which requests are served, and for whom |
//! | `visit` | a request for a page, and its queries |
//! | `pages`, `actions` | the content of the pages; the forms that change something |
//! | `frame`, `widgets`, `text`, `address`, `assets` | what pages are made of |
//! | `shim_records` | the records of calls at a shim |
//! | `live` | updates of open pages |

mod actions;
mod address;
mod assets;
mod error;
mod frame;
mod guard;
mod live;
mod login;
mod pages;
mod shim_records;
mod text;
mod visit;
mod widgets;

use address::{FormFields, ROOT};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::any;
use login::BrowserLogin;
use maud::html;
use oarlock_base::config::{ConsoleMode, Web};
use oarlock_doors::auth::Authenticator;
use oarlock_doors::diagnosis::ClusterDoctor;
use oarlock_doors::port::origin::Origins;
use oarlock_doors::port::shutdown::ConnectionShutdown;
use oarlock_node::handle::Handle;
use std::sync::Arc;
use tokio::sync::Semaphore;
use visit::Visit;

/// Size of the largest form, in bytes.
const FORM_BYTES_MAX: usize = 256 << 10;

/// The console of one member.
pub struct Console {
    handle: Handle,
    authenticator: Arc<Authenticator>,
    doctor: Arc<ClusterDoctor>,
    origins: Origins,
    mode: ConsoleMode,
    closing: ConnectionShutdown,
    streams: Arc<Semaphore>,
}

impl Console {
    /// Creates the console. Its live updates end when `closing` begins.
    pub fn new(
        handle: Handle,
        authenticator: Arc<Authenticator>,
        doctor: Arc<ClusterDoctor>,
        web: &Web,
        closing: ConnectionShutdown,
    ) -> Self {
        let origins = Origins::new(handle.clone(), web.clone());
        let streams = Arc::new(Semaphore::new(live::STREAMS_MAX));
        Self { handle, authenticator, doctor, origins, mode: web.console, closing, streams }
    }

    /// Returns the routes; none with `--console off`. They check origins themselves, and must not be put behind the
    /// middleware that lets the origins of `--cors` read responses.
    pub fn routes(self) -> Router {
        if self.mode == ConsoleMode::Off {
            return Router::new();
        }
        let paths = ["/console", ROOT, "/console/{*page}"];
        paths
            .into_iter()
            .fold(Router::new(), |router, path| router.route(path, any(serve)))
            .with_state(Arc::new(self))
    }
}

async fn serve(State(console): State<Arc<Console>>, request: Request) -> Response {
    let mut response = match guard::refusal(&console.origins, &request) {
        Some(reason) => (StatusCode::FORBIDDEN, reason).into_response(),
        None => respond(&console, request).await,
    };
    guard::protect(response.headers_mut());
    response
}

async fn respond(console: &Arc<Console>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let Some(path) = head.uri.path().strip_prefix(ROOT) else { return Redirect::to(ROOT).into_response() };
    let form = match head.method {
        Method::GET | Method::HEAD => None,
        Method::POST => match axum::body::to_bytes(body, FORM_BYTES_MAX).await {
            Ok(bytes) => Some(FormFields::parse(&bytes)),
            Err(_) => return (StatusCode::PAYLOAD_TOO_LARGE, "the form is too large\n").into_response(),
        },
        _ => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
    };
    if let Some(file) = assets::serve(path) {
        return file;
    }
    let action = actions::ConsoleAction::at(path);
    match (path, &form) {
        ("login", Some(form)) => return login::log_in(console, form).await,
        ("logout", Some(_)) => return login::log_out(console),
        ("login" | "logout", None) => return Redirect::to(ROOT).into_response(),
        (_, Some(_)) if action.is_none() => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
        _ => {}
    }
    let login = BrowserLogin::of(console, &head.headers);
    let query = FormFields::parse(head.uri.query().unwrap_or_default().as_bytes());
    let address = head.uri.path_and_query().map_or(ROOT, |address| address.as_str());
    let visit = match Visit::begin(console, login.caller(console), query).await {
        Ok(Some(visit)) => visit,
        Ok(None) => return login::ask_for(console, &login, address),
        Err(error) => return frame::bare(error.status(), "Error", html! { h1 { "Error" } (error.markup()) }),
    };
    if let Some(action) = action {
        return action.respond(&visit, path, form.as_ref()).await;
    }
    if path == "keys/download" {
        return pages::download(&visit, path).await;
    }
    if head.headers.get(header::ACCEPT).is_some_and(|kind| kind == "text/event-stream") {
        return live::stream(console, login, path, visit.query);
    }
    let (status, content) = pages::render(&visit, path).await;
    frame::whole(&visit, path, status, content, path != "search")
}
