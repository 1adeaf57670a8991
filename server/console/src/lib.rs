//! The web console, which every member serves at `/console/`.
//!
//! The server renders all pages, with `maud`, which quotes by type: nothing here makes markup from a string. Every
//! query and every action runs in the name of the caller, so the state decides what is permitted.
//!
//! | module | holds |
//! | --- | --- |
//! | `guard`, `login`, `tickets` | which requests are served, and for whom |
//! | `proxy` | the browser's scheme and path, if a proxy stands between it and the member |
//! | `visit`, `visit_audit` | a request for a page, and its queries; which of them the audit log gets |
//! | `leader_contact` | the age of the member's state |
//! | `pages`, `actions` | the content of the pages; the forms that change something |
//! | `frame`, `widgets`, `text`, `address`, `assets` | what pages are made of |
//! | `shim_records`, `kubernetes` | the records of calls at a shim; Kubernetes' objects |
//! | `live` | updates of open pages |

mod actions;
mod address;
mod assets;
mod error;
mod frame;
mod guard;
mod kubernetes;
mod leader_contact;
mod live;
mod login;
mod pages;
mod proxy;
mod shim_records;
mod text;
mod tickets;
mod visit;
mod visit_audit;
mod widgets;

use address::{FormFields, ROOT, page};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::any;
use leader_contact::LeaderContact;
use login::BrowserLogin;
use maud::html;
use oarlock_base::config::{ConsoleMode, Web};
use oarlock_base::net::shutdown::ConnectionShutdown;
use oarlock_doors::auth::Authenticator;
use oarlock_doors::diagnosis::ClusterDoctor;
use oarlock_doors::port::origin::Origins;
use oarlock_node::shell::handle::Handle;
use proxy::ProxyPrefix;
use std::sync::Arc;
use tickets::LoginTickets;
use tokio::sync::Semaphore;
use visit::Visit;

/// Size of the largest form, in bytes.
const FORM_BYTES_MAX: usize = 256 << 10;
/// Number of pages that are rendered at once. Each may hold many replies.
const RENDERINGS_MAX: usize = 4;

/// The console of one member.
pub struct Console {
    handle: Handle,
    authenticator: Arc<Authenticator>,
    doctor: Arc<ClusterDoctor>,
    origins: Origins,
    /// Origins of `--console-origins`.
    own_origins: Vec<String>,
    tickets: LoginTickets,
    mode: ConsoleMode,
    title: Option<String>,
    closing: ConnectionShutdown,
    streams: Arc<Semaphore>,
    renderings: Semaphore,
    leader_contact: LeaderContact,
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
        let leader_contact = LeaderContact::track(handle.clone(), &closing);
        Self {
            tickets: LoginTickets::new(handle.clone(), web.console_login_ttl),
            own_origins: web.console_origins.clone(),
            mode: web.console,
            title: web.console_title.clone(),
            handle,
            authenticator,
            doctor,
            origins,
            leader_contact,
            closing,
            streams,
            renderings: Semaphore::new(RENDERINGS_MAX),
        }
    }

    /// Returns the cluster's id before its first failover, which all of its sites share.
    fn cluster_id(&self) -> u64 {
        self.authenticator.origin()
    }

    /// Returns the name that the operator has given the cluster, or else its id.
    fn cluster_name(&self) -> String {
        self.title.clone().unwrap_or_else(|| format!("{:x}", self.cluster_id()))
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
    let mut response = match guard::refusal(&console, &request) {
        Some(reason) => (StatusCode::FORBIDDEN, reason).into_response(),
        None => ProxyPrefix::of(request.headers()).scope(respond(&console, request)).await,
    };
    guard::protect(response.headers_mut());
    response
}

async fn respond(console: &Arc<Console>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let to_first_page = || Redirect::to(page("").as_str()).into_response();
    let Some(path) = head.uri.path().strip_prefix(ROOT) else { return to_first_page() };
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
    match (path, &form) {
        ("login", Some(form)) => return login::log_in(console, &head.headers, form).await,
        ("logout", Some(_)) => return login::log_out(console, &head.headers),
        ("login", None) if console.handle.auth_enabled() => return login::form(console, "", None),
        ("login" | "logout", None) => return to_first_page(),
        (_, Some(_)) if actions::ConsoleAction::at(path).is_none() => {
            return StatusCode::METHOD_NOT_ALLOWED.into_response();
        }
        _ => {}
    }
    let login = BrowserLogin::of(console, &head.headers);
    let query = FormFields::parse(head.uri.query().unwrap_or_default().as_bytes());
    match Visit::begin(console, &login, query).await {
        Ok(Some(visit)) => {
            let response = respond_to_visit(visit, path, &head.headers, form.as_ref()).await;
            (login.renewal(console), response).into_response()
        }
        Ok(None) => {
            let address = head.uri.path_and_query().map_or(ROOT, |address| address.as_str());
            login::ask_for(console, &login, &ProxyPrefix::current().before(address))
        }
        Err(error) => {
            frame::bare(console, error.status(), "Error", html! { h1 { "Error" } (error.markup()) })
        }
    }
}

async fn respond_to_visit(
    mut visit: Visit,
    path: &str,
    headers: &HeaderMap,
    form: Option<&FormFields>,
) -> Response {
    if let Some(action) = actions::ConsoleAction::at(path) {
        return action.respond(&visit, path, form).await;
    }
    match path {
        "keys/download" => return pages::download(&visit, path).await,
        // An open page asks for this address to have its cookie renewed.
        "renew" => return StatusCode::NO_CONTENT.into_response(),
        _ => {}
    }
    if headers.get(header::ACCEPT).is_some_and(|kind| kind == "text/event-stream") {
        return live::stream(visit, path);
    }
    visit.confirmation = actions::confirmation(headers, &visit.query);
    let (status, content) = pages::render(&visit, path).await;
    frame::whole(&visit, path, status, content, path != "search")
}
