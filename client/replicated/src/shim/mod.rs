//! Shim: a proxy in front of an HTTP service, which ensures that no call is executed twice.
//!
//! ```no_run
//! use oarlock_client::Client;
//! use oarlock_replicated::shim::Shim;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(["http://127.0.0.1:2379"]).await?;
//! let shim = Shim::new(&client, "bank", "http://127.0.0.1:9000")?
//!     .caller("shop=2of3".parse()?)
//!     .route("POST /search=repeat".parse()?)
//!     .on_event(|event| eprintln!("{event}"));
//! let running = shim.start("0.0.0.0:8080").await?;
//! println!("listening on {}", running.address());
//! running.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # What it does
//! * A shim records in Oarlock that it will forward a call, forwards the call once, and stores the response before the
//!   caller gets it. If the call is repeated, the shim returns the stored response.
//! * All of its data is in Oarlock. Any number of shims may run in front of one service, and each may die at any time.
//! * If a shim dies or a connection breaks during a call, it is unknown whether the backend has executed the call. The
//!   call's [`Route`] decides what happens then. By default, only safe methods are sent again; for all other methods,
//!   the caller is told that the outcome is unknown.
//!
//! Modules in reading order: [`route`], [`caller`] and [`event`]; `content` and `records` (the data in Oarlock); `core`
//! (the protocol); `session_keeper` (connection to Oarlock) and `backend` (the service, at a `url`); `headers`,
//! `response` (the shim's own responses), `request_name`, `votes`, `peers`, `shared_calls` and `frontend` (incoming
//! requests); `connections` and `explaining_stream` (sockets); `upkeep`; `metrics`; [`operator`].

mod backend;
pub mod caller;
mod connections;
pub(crate) mod content;
pub(crate) mod core;
pub mod event;
mod explaining_stream;
mod frontend;
mod headers;
mod metrics;
pub mod operator;
mod peers;
pub(crate) mod records;
mod request_name;
pub(crate) mod response;
pub mod route;
mod session_keeper;
mod shared_calls;
mod upkeep;
mod url;
pub(crate) mod votes;

pub use caller::{Caller, Quorum};
pub use event::Event;
pub use operator::{CallOutcome, CallProgress, OpenCall, Operator, SettleEffect, SettleError, Unknown};
pub use route::{Repetition, Route};

use backend::Upstream;
use frontend::{MARGIN, ShimFrontend};
use http::{HeaderName, StatusCode, header};
use oarlock_client::Client;
use oarlock_tls::Tls;
use oarlock_tls::listener::{HttpListener, ServerCertificate};
use records::ShimKeys;
use route::ShimRoutes;
use session_keeper::SessionKeeper;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error as ThisError;
use tokio::net::{TcpListener, ToSocketAddrs};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use upkeep::ShimUpkeep;
use url::BaseUrl;

/// Maximum time for which connections may stay open after the last response has begun, when a shim is stopped.
const LINGER: Duration = Duration::from_secs(10);
/// Maximum time for which a backend is queried about a call that its caller does not repeat.
const OUTCOME_QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Reason why a shim does not start.
#[derive(Debug, ThisError)]
pub enum Error {
    /// A setting is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The shim cannot listen on its address.
    #[error("cannot listen: {0}")]
    Listen(#[from] std::io::Error),
}

/// Builder of a shim.
#[must_use = "nothing happens until it is started"]
pub struct Shim {
    client: Client,
    place: ShimKeys,
    backend: BaseUrl,
    backend_tls: Tls,
    certificate: Option<ServerCertificate>,
    peer_tls: Tls,
    callers: Vec<Caller>,
    routes: Vec<Route>,
    timeout: Duration,
    keep: Duration,
    undone: Vec<StatusCode>,
    allow_unnamed: bool,
    caller_header: HeaderName,
    key_headers: Vec<HeaderName>,
    keeps_header_case: bool,
    advertised: Option<String>,
    status: Option<String>,
    tell: Arc<dyn Fn(&Event) + Send + Sync>,
}

/// Running shim. Dropping it stops the shim at once; other shims find out the outcomes of its calls.
pub struct Running {
    address: SocketAddr,
    frontend: Arc<ShimFrontend>,
    stop: watch::Sender<bool>,
    server: JoinSet<()>,
    /// Tasks for the session and for other work besides calls.
    others: JoinSet<()>,
}

impl Shim {
    /// Configures a shim in front of the service at the URL `backend`. All shims with the same name share their data.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the URL is not of the form `http://HOST:PORT` or `https://HOST:PORT`.
    pub fn new(client: &Client, name: &str, backend: &str) -> Result<Self, Error> {
        if name.is_empty() {
            return Err(Error::Invalid("a shim needs a name".to_owned()));
        }
        Ok(Self {
            client: client.clone(),
            place: ShimKeys::of_shim(name),
            backend: BaseUrl::parse(backend)?,
            backend_tls: Tls::new(),
            certificate: None,
            peer_tls: Tls::new(),
            callers: Vec::new(),
            routes: Vec::new(),
            timeout: Duration::from_secs(30),
            keep: Duration::from_secs(24 * 60 * 60),
            undone: Vec::new(),
            allow_unnamed: false,
            caller_header: header::AUTHORIZATION,
            key_headers: Vec::new(),
            keeps_header_case: false,
            advertised: None,
            status: None,
            tell: Arc::new(|_| {}),
        })
    }

    /// Sets the root of the shim's keys. Default: `/shims/NAME`.
    pub fn root(mut self, root: &str) -> Self {
        self.place = ShimKeys::new(root);
        self
    }

    /// Adds a replicated service that may call. Other callers need not be added: they send an `Idempotency-Key`.
    pub fn caller(mut self, caller: Caller) -> Self {
        self.callers.push(caller);
        self
    }

    /// Adds a route, which determines the handling of interrupted calls. The first route that matches a call is used.
    /// By default, only safe methods are repeated.
    pub fn route(mut self, route: Route) -> Self {
        self.routes.push(route);
        self
    }

    /// Sets the timeout for responses of the backend. Default: 30 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets how long unacknowledged responses are kept. Calls may not be repeated after that. Default: a day.
    pub fn keep(mut self, keep: Duration) -> Self {
        self.keep = keep;
        self
    }

    /// Adds a status with which the backend says that it has not executed the call, so that the call may be repeated.
    /// Default: none, because some backends send 503 after they have executed a call.
    pub fn undone(mut self, status: StatusCode) -> Self {
        self.undone.push(status);
        self
    }

    /// Sets whether unsafe requests without an idempotency key are accepted, and forwarded without protection. Default:
    /// no.
    pub fn allow_unnamed(mut self, allow: bool) -> Self {
        self.allow_unnamed = allow;
        self
    }

    /// Sets the URL at which other shims with the same name reach this one, to count votes. Default: the address that
    /// the shim listens on, if that is a specific address.
    pub fn advertise(mut self, url: &str) -> Self {
        self.advertised = Some(url.to_owned());
        self
    }

    /// Sets the TLS settings for a service at `https://…`. Default: the CAs that the operating system trusts.
    pub fn backend_tls(mut self, tls: Tls) -> Self {
        self.backend_tls = tls;
        self
    }

    /// Makes the shim accept only TLS connections, with this certificate. Default: without TLS.
    pub fn certificate(mut self, certificate: ServerCertificate) -> Self {
        self.certificate = Some(certificate);
        self
    }

    /// Sets the TLS settings for connections to other shims with the same name. They are used only if replicas vote,
    /// and the shims have certificates. Default: the CAs that the operating system trusts.
    pub fn peer_tls(mut self, tls: Tls) -> Self {
        self.peer_tls = tls;
        self
    }

    /// Sets the header that identifies callers that send an `Idempotency-Key`. If another caller sends the same key, it
    /// is refused. Use a header whose value stays the same when a call is repeated; `Authorization` may change with
    /// each new token. Default: `Authorization`.
    pub fn caller_header(mut self, name: HeaderName) -> Self {
        self.caller_header = name;
        self
    }

    /// Adds a header that can contain the name of a call. These are always accepted: `Idempotency-Key`,
    /// `X-Idempotency-Key` and `PayPal-Request-Id`.
    pub fn key_header(mut self, name: HeaderName) -> Self {
        self.key_headers.push(name);
        self
    }

    /// Sets whether header names keep their case, for programs that distinguish `X-Id` from `x-id`. In stored
    /// responses, header names are then in title case. Default: no, all names are in lower case.
    pub fn keep_header_case(mut self, keep: bool) -> Self {
        self.keeps_header_case = keep;
        self
    }

    /// Sets the address at which `/livez`, `/readyz` and `/metrics` are served. Default: none, because all paths on the
    /// main address belong to the service.
    pub fn status(mut self, listen: &str) -> Self {
        self.status = Some(listen.to_owned());
        self
    }

    /// Sets a function that is called for events that operators should know about.
    pub fn on_event(mut self, then: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.tell = Arc::new(then);
        self
    }

    /// Starts to listen. Until Oarlock is reachable, calls wait for a short time, and then get the status 503.
    ///
    /// # Errors
    /// [`Error`] if the address is in use, or if a setting is invalid.
    pub async fn start(self, listen: impl ToSocketAddrs) -> Result<Running, Error> {
        self.check()?;
        // Shims of release 0.2 started with such routes, so the shim must still start with them.
        if let Some((hidden, first)) = route::hidden(&self.routes) {
            (self.tell)(&Event::HiddenRoute { route: hidden.to_string(), by: first.to_string() });
        }
        let listener = TcpListener::bind(listen).await?;
        let scheme = if self.certificate.is_some() { "https" } else { "http" };
        let listener = HttpListener::new(listener, self.certificate.clone())?;
        let status = match &self.status {
            Some(listen) => Some(TcpListener::bind(listen).await?),
            None => None,
        };
        let address = listener.address();
        let own = (!address.ip().is_unspecified()).then(|| format!("{scheme}://{address}"));
        let advertised = self.advertised.clone().or(own).unwrap_or_default();
        let keeps_case = self.keeps_header_case;
        let store = SessionKeeper::new(self.client.clone(), self.place.clone());
        let (frontend, upkeep) = self.prepare(store.clone());
        let (stop, stopped) = watch::channel(false);
        let mut others = JoinSet::new();
        let teller = frontend.clone();
        others.spawn(async move { store.keep_session(advertised, |why| teller.tell_once(why)).await });
        others.spawn(upkeep.run(frontend.clone()));
        others.spawn(maybe_serve_status(status, frontend.clone()));
        let mut server = JoinSet::new();
        server.spawn(connections::serve(listener, frontend.clone(), keeps_case, stopped));
        Ok(Running { address, frontend, stop, server, others })
    }

    /// Creates the part that handles requests, and the part that works in the background.
    fn prepare(self, store: Arc<SessionKeeper>) -> (Arc<ShimFrontend>, ShimUpkeep) {
        let upstream = |timeout| {
            let (url, undone) = (self.backend.clone(), self.undone.clone());
            Arc::new(Upstream::new(url, &self.backend_tls, timeout, undone, self.keeps_header_case))
        };
        let routes = ShimRoutes(self.routes);
        let upkeep = ShimUpkeep {
            callers: self.callers.iter().map(|caller| (caller.name.clone(), caller.clone())).collect(),
            routes: routes.clone(),
            upstream: upstream(self.timeout.min(OUTCOME_QUERY_TIMEOUT)),
            keep: self.keep,
            patience: self.timeout * 2,
            started: Instant::now(),
        };
        let frontend = ShimFrontend {
            protocol: Arc::new(store.protocol()),
            store,
            gate: caller::CallerCheck::new(self.client, self.callers),
            routes,
            upstream: upstream(self.timeout),
            timeout: self.timeout,
            allow_unnamed: self.allow_unnamed,
            caller_header: self.caller_header,
            key_headers: self.key_headers,
            peer_tls: self.peer_tls,
            votes: votes::CallVotes::default(),
            shared_calls: shared_calls::SharedCalls::default(),
            peers: peers::ShimPeers::default(),
            metrics: metrics::ShimMetrics::default(),
            reported_settings: frontend::ReportedSettings::default(),
            tell: self.tell,
        };
        (Arc::new(frontend), upkeep)
    }

    /// Checks the settings. The shim does not start with invalid ones.
    ///
    /// # Errors
    /// [`Error::Invalid`] names the invalid setting.
    pub fn check(&self) -> Result<(), Error> {
        let wrong = |why: String| Err(Error::Invalid(why));
        if self.timeout.is_zero() || self.keep < self.timeout * 2 {
            return wrong(format!("replies are kept for {:?}, which is less than calls take", self.keep));
        }
        if let Some(url) = &self.advertised {
            BaseUrl::parse(url)?;
        }
        if self.backend.is_secure() {
            self.backend_tls.check().map_err(|error| Error::Invalid(error.to_string()))?;
        }
        if let Some(certificate) = &self.certificate {
            certificate.check().map_err(|error| Error::Invalid(error.to_string()))?;
        }
        for (at, caller) in self.callers.iter().enumerate() {
            if self.callers[..at].iter().any(|other| other.name == caller.name) {
                return wrong(format!("the caller {:?} is there twice", caller.name));
            }
        }
        Ok(())
    }
}

impl Running {
    /// Returns the address that the shim listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns whether the shim has a session with Oarlock, and accepts calls.
    pub fn is_ready(&self) -> bool {
        self.frontend.store.session().is_some()
    }

    /// Refuses new calls, waits for running ones, and closes the session, so that other shims need not wait until it
    /// expires. Waits at most a little longer than the backend's timeout.
    pub async fn stop(mut self) {
        let patience = self.frontend.timeout + MARGIN;
        let end = Instant::now() + patience;
        let calls = self.frontend.metrics.under_way();
        if calls > 0 {
            (self.frontend.tell)(&Event::Stopping { calls, seconds: patience.as_secs() });
        }
        self.stop.send_replace(true);
        let served = async { while self.server.join_next().await.is_some() {} };
        let idle = async {
            self.frontend.metrics.idle().await;
            sleep(LINGER).await;
        };
        // Connections that stay open longer are closed.
        let _ = timeout_at(end, async {
            tokio::select! { () = served => {}, () = idle => {} }
        })
        .await;
        self.frontend.shared_calls.wait_until_idle(end).await;
        let cut = self.frontend.shared_calls.names();
        if !cut.is_empty() {
            (self.frontend.tell)(&Event::Cut { calls: cut });
        }
        self.others.shutdown().await;
        if let Some(session) = self.frontend.store.session() {
            // If this fails, the session expires.
            let _ = session.close().await;
        }
    }
}

async fn maybe_serve_status(listener: Option<TcpListener>, frontend: Arc<ShimFrontend>) {
    if let Some(listener) = listener {
        metrics::serve(listener, frontend).await;
    }
}
