//! Replicated services: start and settings of a replica.
//!
//! # Model
//! A service runs as several *replicas* with the same handlers. A request has a *key*, for example an account or a
//! cart, and an id that its client chooses. The request is stored in Oarlock, and then the replica that owns the key
//! runs its handler. The handler's calls to other services and their responses are recorded in a *journal*. If the
//! replica dies, the next owner runs the handler again: it gets the recorded responses from the journal, and makes only
//! the remaining calls.
//!
//! # Guarantees
//! * A call to a service behind a shim is executed exactly once, unless its outcome cannot be found out. Then it is
//!   [`Unknown`](crate::context::NoAnswer::Unknown).
//! * Requests with the same key run one after another, in the order in which they were stored. Requests with different
//!   keys run concurrently.
//! * A call, a reply or a database commit is sent only after the log contains everything that it depends on.
//! * Each step is recorded before it begins, and its outcome before the handler gets it. So a deployment never repeats a
//!   step, and never ends a request without one that was made. For a [program](Service::program), that holds only if it
//!   sends `made`.
//!
//! # Failure model
//! * Handlers may run more than once, so they must do the same each time; see [`Ctx`].
//! * Replies are kept for a day. Requests may not be repeated after that.
//! * If a handler was changed and does not match the journal of a request any more, the request is set aside, and later
//!   requests of its key wait. It is retried when a replica starts or gains the key, and by
//!   [`ServiceOperator::retry`](crate::operator::ServiceOperator::retry).
//! * While Oarlock is unavailable, no request begins, and clients get no replies that are not stored.
//!
//! ```no_run
//! use oarlock_client::Client;
//! use oarlock_replicated::{Backend, Ctx, Request, Result, Service};
//!
//! async fn checkout(ctx: Ctx, order: u64) -> Result<String> {
//!     let paid = ctx.call("bank", Request::post("/transfer", &order)).await?; // neither repeated nor forgotten
//!     ctx.state().set("last", &order);
//!     Ok(paid.text().into_owned())
//! }
//!
//! # async fn example(client: Client) -> std::result::Result<(), Box<dyn std::error::Error>> {
//! let session = client.session().open().await?;
//! let mut shop = Service::new(&session, "shop")
//!     .backend("bank", Backend::shim("http://127.0.0.1:8080"))
//!     .handler("checkout", checkout)
//!     .listen("127.0.0.1:7000")
//!     .start()
//!     .await?;
//! shop.ended().await?;
//! # Ok(())
//! # }
//! ```

use crate::backend::Backend;
use crate::caller::HttpCaller;
use crate::context::Ctx;
use crate::core::age::AgeClock;
use crate::core::{HandlerFunction, ReplicaEngine, Voter};
use crate::door::{self, ServiceDoor};
use crate::failed::{Failed, Result as Handled};
use crate::ownership;
use crate::process_runtime::{CalledBackend, ProcessRuntime, ReportListener};
use crate::records::{SLOTS, ServiceKeys};
use crate::remote::{self, RemoteProgram};
use oarlock_client::pool::MemberHandle;
use oarlock_client::{Error, Session};
use oarlock_steps::OarlockEnvironment;
use oarlock_tls::Tls;
use oarlock_tls::listener::{HttpListener, ServerCertificate};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Default time for which clients wait.
const PATIENCE: Duration = Duration::from_secs(30);
/// Default timeout for the next step of a program in another language.
const THINKING: Duration = Duration::from_secs(60);
/// Maximum time that a stopping replica takes to hand over its keys, besides waiting for calls.
const HAND_OVER: Duration = Duration::from_secs(30);
/// Timeout for checking whether Oarlock responds.
const IS_THERE: Duration = Duration::from_secs(3);
/// Interval between searches for old replies.
const SWEEP_EVERY: Duration = Duration::from_secs(600);
const FIRST_SWEEP: Duration = Duration::from_secs(60);

/// Builder of a replica.
#[must_use = "nothing happens until `start` is awaited"]
pub struct Service {
    session: Session,
    name: String,
    root: Option<String>,
    instance: Option<String>,
    address: String,
    advertised: Option<String>,
    handlers: BTreeMap<String, BTreeMap<u32, HandlerFunction>>,
    backends: BTreeMap<String, Backend>,
    /// Handlers in other languages: name, version and URL.
    programs: Vec<(String, u32, String)>,
    programs_tls: Tls,
    programs_patience: Duration,
    certificate: Option<ServerCertificate>,
    replicas_tls: Tls,
    is_interleaved: bool,
    is_speculative: bool,
    voters: Option<usize>,
    patience: Duration,
    report: ReportListener,
}

impl Service {
    /// Configures a replica of a service. All replicas must use the same name, and it must never change, because
    /// journals and shims contain it.
    pub fn new(session: &Session, name: impl Into<String>) -> Self {
        Self {
            session: session.clone(),
            name: name.into(),
            root: None,
            instance: None,
            address: "127.0.0.1:0".to_owned(),
            advertised: None,
            handlers: BTreeMap::new(),
            backends: BTreeMap::new(),
            programs: Vec::new(),
            programs_tls: Tls::new(),
            programs_patience: THINKING,
            certificate: None,
            replicas_tls: Tls::new(),
            is_interleaved: false,
            is_speculative: true,
            voters: None,
            patience: PATIENCE,
            report: Arc::new(|what| eprintln!("{what}")),
        }
    }

    /// Adds version 1 of a handler, for example `async fn checkout(ctx: Ctx, order: Order) -> Result<Receipt>`.
    pub fn handler<I, O, F, Fut>(self, name: impl Into<String>, handler: F) -> Self
    where
        I: DeserializeOwned + Send + 'static,
        O: Serialize + 'static,
        F: Fn(Ctx, I) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Handled<O>> + Send + 'static,
    {
        self.version(name, 1, handler)
    }

    /// Adds a version of a handler. New requests are run by the highest version. A request that another version has
    /// begun is continued by that version if this replica has it, and otherwise by the highest, as long as that makes the
    /// recorded steps. Use a higher number whenever you change the calls that a handler makes.
    pub fn version<I, O, F, Fut>(mut self, name: impl Into<String>, version: u32, handler: F) -> Self
    where
        I: DeserializeOwned + Send + 'static,
        O: Serialize + 'static,
        F: Fn(Ctx, I) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Handled<O>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let work: HandlerFunction = Arc::new(move |ctx, body| {
            let handler = handler.clone();
            Box::pin(async move {
                let input = serde_json::from_str(&body).map_err(|error| {
                    Failed::new(400, format!("the body is not what the handler takes: {error}"))
                })?;
                let output = handler(ctx, input).await?;
                Ok(serde_json::to_string(&output)?)
            })
        });
        self.handlers.entry(name.into()).or_default().insert(version, work);
        self
    }

    /// Adds a handler in another language: the program at this URL returns each next step, as the guide to replicated
    /// services describes. Use a higher version whenever you change the calls that the program makes, and keep the old
    /// program configured, with its version, until the requests that it has begun are completed.
    pub fn program(mut self, name: impl Into<String>, version: u32, url: impl Into<String>) -> Self {
        self.programs.push((name.into(), version, url.into()));
        self
    }

    /// Sets the trusted CAs and the client certificate for programs at `https://…`. Default: the CAs that the operating
    /// system trusts, and no client certificate.
    pub fn programs_tls(mut self, tls: Tls) -> Self {
        self.programs_tls = tls;
        self
    }

    /// Sets the timeout for each next step of a program. Default: a minute.
    pub fn programs_patience(mut self, patience: Duration) -> Self {
        self.programs_patience = patience;
        self
    }

    /// Adds a service that handlers may call, by a name of their choice.
    pub fn backend(mut self, name: impl Into<String>, backend: Backend) -> Self {
        self.backends.insert(name.into(), backend);
        self
    }

    /// Sets the address for clients, for example `127.0.0.1:7000`. Default: a free port of the loopback interface.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.address = address.into();
        self
    }

    /// Sets the address at which other replicas reach this one, if it differs from the one that it listens on.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertised = Some(address.into());
        self
    }

    /// Uses HTTPS for clients and other replicas. Replicas need the certificate's CA in
    /// [`replicas_tls`](Self::replicas_tls), unless their operating system trusts it.
    pub fn certificate(mut self, certificate: ServerCertificate) -> Self {
        self.certificate = Some(certificate);
        self
    }

    /// Sets the trusted CAs and the client certificate for requests that are forwarded to other replicas at
    /// `https://…`. Default: the CAs that the operating system trusts, and no client certificate.
    pub fn replicas_tls(mut self, tls: Tls) -> Self {
        self.replicas_tls = tls;
        self
    }

    /// Sets the name of this replica. It must be unique, and the same after a restart. Default: the replica's address.
    pub fn instance(mut self, name: impl Into<String>) -> Self {
        self.instance = Some(name.into());
        self
    }

    /// Sets the prefix of all keys of the service. Default: `/replicated/{name}`. Shims must be configured with it.
    pub fn root(mut self, root: impl Into<String>) -> Self {
        self.root = Some(root.into());
        self
    }

    /// Allows other handlers to run for the same key while a handler waits for a call. What a handler does between two
    /// calls is still atomic, but the state may change during a call. A request that is set aside holds up no other.
    pub fn interleaved(mut self) -> Self {
        self.is_interleaved = true;
        self
    }

    /// Sets whether a key's next request may begin while the result of the previous one is still being written to the
    /// log. Calls and replies are still sent only after that. Default: yes.
    pub fn speculate(mut self, speculate: bool) -> Self {
        self.is_speculative = speculate;
        self
    }

    /// Makes all `replicas` replicas run every request, and vote: calls and replies are sent only if a majority agrees
    /// on them. A replica with another result stops, and reports the difference. All backends need shims that are
    /// configured with the number of replicas. Each request needs a write of each replica, and so do the attempt and the
    /// outcome of each step. This protects against faults, not against attackers.
    ///
    /// A request runs on the highest version that a majority has; a replica without that version abstains. So give
    /// changed code a new [`version`](Self::version): under the same number, it looks like a fault. A slow replica skips
    /// requests that the others have finished, so its difference may go unnoticed.
    ///
    /// Make a request's calls one after another. The vote on a call covers the responses so far, so replicas may not
    /// agree on a concurrent call.
    pub fn vote(mut self, replicas: usize) -> Self {
        self.voters = Some(replicas);
        self
    }

    /// Sets the time after which a waiting client is told that there is no reply yet. Default: 30 s.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Sets a function that receives messages for operators, for example about requests that are set aside, or services
    /// that do not answer. Default: standard error.
    pub fn on_report(mut self, report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.report = Arc::new(report);
        self
    }

    /// Starts to listen, and to run the requests of the keys that this replica owns.
    ///
    /// # Errors
    /// [`Error::Invalid`] for invalid settings, or an address that is in use. Also fails if Oarlock refuses or does not
    /// answer.
    pub async fn start(mut self) -> Result<Running, Error> {
        let invalid = |message| Error::Invalid { message };
        self.check().map_err(invalid)?;
        self.add_programs();
        let unable = |error| invalid(format!("cannot listen on {}: {error}", self.address));
        let listener = TcpListener::bind(&self.address).await.map_err(unable)?;
        let listener = HttpListener::new(listener, self.certificate.clone()).map_err(unable)?;
        let address = listener.address();
        let advertised = self.advertised.clone().unwrap_or_else(|| address.to_string());
        let instance = self.instance.clone().unwrap_or_else(|| advertised.clone());
        let advertised = match self.certificate {
            Some(_) if !advertised.contains("://") => format!("https://{advertised}"),
            _ => advertised,
        };
        let (session, is_voter) = (Arc::new(self.session.clone()), self.voters.is_some());
        let (client, patience) = (session.client().clone(), self.patience);
        let caller = HttpCaller::new(&self.replicas_tls, false);
        let longest_call = self.backends.values().map(|backend| backend.patience).max().unwrap_or_default();
        let engine = Arc::new(self.engine(&instance, Arc::downgrade(&session)));
        let mut tasks = JoinSet::new();
        let (mut member, mut routes) = (None, None);
        if is_voter {
            tasks.spawn(ownership::run_as_voter(engine.clone(), client));
        } else {
            let pool = engine.keys.pool().to_owned();
            ownership::create_pool(&client, &pool).await?;
            let joined =
                session.pool(pool.clone()).join(instance.clone()).address(advertised).start().await?;
            member = Some(joined.handle());
            routes = Some(client.pool(pool).routes().await?);
            tasks.spawn(ownership::follow(engine.clone(), joined));
        }
        let door = Arc::new(ServiceDoor { engine: engine.clone(), routes, caller, patience });
        tasks.spawn(async move {
            let ended = axum::serve(listener, door::routes(door)).await;
            ended.map_err(|error| Error::Invalid { message: format!("cannot listen any more: {error}") })
        });
        tasks.spawn(sweep(engine.clone()));
        Ok(Running { engine, address, member, instance, longest_call, tasks, session })
    }

    fn add_programs(&mut self) {
        // Handlers at one URL share the connection, which warns only once about their program.
        let mut endpoints = BTreeMap::new();
        for (name, version, url) in std::mem::take(&mut self.programs) {
            let endpoint = endpoints.entry(url.clone()).or_insert_with(|| {
                let program =
                    RemoteProgram { url, patience: self.programs_patience, tls: self.programs_tls.clone() };
                program.connect(self.report.clone())
            });
            let work = remote::handler_with(name.clone(), endpoint.clone());
            self.handlers.entry(name).or_default().insert(version, work);
        }
    }

    /// Checks the settings.
    fn check(&self) -> Result<(), String> {
        if self.handlers.is_empty() && self.programs.is_empty() {
            return Err(format!("the service {:?} has no handler", self.name));
        }
        if self.is_interleaved && !self.programs.is_empty() {
            return Err(
                "programs are given the whole state, so requests of a key cannot interleave".to_owned()
            );
        }
        let Some(voters) = self.voters else {
            return self.backends.iter().try_for_each(|(name, backend)| backend.check(name));
        };
        if voters < 3 {
            return Err(format!(
                "{voters} replicas have no majority without each other: vote with 3 or more"
            ));
        }
        if self.is_interleaved {
            return Err("replicas that vote run the requests of a key one after another".to_owned());
        }
        match self.backends.iter().find(|(_, backend)| !backend.is_shim()) {
            Some((name, _)) => Err(format!("replicas that vote each call {name:?}, so it needs a shim")),
            None => self.backends.iter().try_for_each(|(name, backend)| backend.check(name)),
        }
    }

    fn engine(self, instance: &str, session: Weak<Session>) -> ReplicaEngine {
        let called = |(name, backend): (&String, &Backend)| (name.clone(), backend.called());
        let called = self.backends.iter().map(called).collect();
        let backends = self.backends.into_iter().map(|(name, backend)| (name, CalledBackend::new(backend)));
        let voter = self.voters.map(|of| Voter { replica: instance.to_owned(), of });
        let client = self.session.client();
        // Tasks that outlive the replica, for example a client's connection, must not keep the session open.
        let environment = OarlockEnvironment::with_current_session(client, move || {
            session.upgrade().map(|session| session.as_ref().clone())
        });
        let shell = ProcessRuntime {
            client: client.clone(),
            name: self.name.clone(),
            backends: Arc::new(backends.collect()),
            replica: voter.as_ref().map(|voter| voter.replica.clone()),
            report: self.report,
            started: Instant::now(),
        };
        ReplicaEngine {
            environment: Arc::new(environment),
            runtime: Arc::new(shell),
            keys: self.root.as_deref().map_or_else(|| ServiceKeys::of_service(&self.name), ServiceKeys::new),
            name: self.name,
            handlers: self.handlers,
            backends: called,
            is_interleaved: self.is_interleaved,
            is_speculative: self.is_speculative && voter.is_none(),
            voter,
            active: Mutex::default(),
            reply_age: AgeClock::default(),
            halted: watch::Sender::default(),
        }
    }
}

/// Removes old replies periodically.
async fn sweep(engine: Arc<ReplicaEngine>) -> Result<(), Error> {
    let mut pause = FIRST_SWEEP;
    loop {
        // The first round begins to count this replica's running time, so it comes soon, but after the slots have.
        tokio::time::sleep(pause).await;
        engine.sweep().await;
        engine.sweep_waits().await;
        pause = SWEEP_EVERY;
    }
}

/// Running replica. Dropping it stops the replica at once, and others take over as after a crash.
pub struct Running {
    engine: Arc<ReplicaEngine>,
    address: SocketAddr,
    /// Membership in the pool; `None` if all replicas run all requests.
    member: Option<MemberHandle>,
    /// Name of the replica in the pool.
    instance: String,
    /// Longest timeout of a backend.
    longest_call: Duration,
    tasks: JoinSet<Result<(), Error>>,
    /// Session of the replica. It stays open as long as this reference exists.
    session: Arc<Session>,
}

impl Running {
    /// Returns the address that the replica listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until the replica has stopped because of an error. It does not listen any more then, and may be started
    /// again.
    ///
    /// # Errors
    /// The reason why the replica has stopped. [`Error::Invalid`] if it would stop in the same way again.
    pub async fn ended(&mut self) -> Result<(), Error> {
        let ended = self.end().await;
        self.tasks.shutdown().await;
        ended
    }

    async fn end(&mut self) -> Result<(), Error> {
        let mut halted = self.engine.halted.subscribe();
        let ended = tokio::select! {
            ended = self.tasks.join_next() => ended,
            Ok(why) = halted.wait_for(Option::is_some) => {
                return Err(Error::Invalid { message: why.clone().unwrap_or_default() });
            }
        };
        let broken = |error| Error::Unknown { message: format!("a task of the service has ended: {error}") };
        ended.map_or(Ok(()), |ended| ended.map_err(broken).flatten())
    }

    /// Hands over the keys, and stops. Their next owners continue running requests. Before that, the replica waits for
    /// calls that cannot be repeated, at most for their backend's timeout. In the meantime, other requests are forwarded.
    /// While Oarlock is unavailable, keys cannot be handed over, and the replica stops within seconds.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer. The replica has stopped anyway.
    pub async fn stop(self) -> Result<(), Error> {
        let Some(member) = &self.member else { return Ok(()) };
        let pools = self.session.client().pools();
        let described =
            tokio::time::timeout(IS_THERE, pools.describe(self.engine.keys.pool().to_owned())).await;
        let away =
            |_| Error::Unknown { message: "Oarlock does not answer, so nothing was handed over".to_owned() };
        let (pool, _) = described.map_err(away)??;

        // The last member leaves its pool at once, and could not store an outcome after that.
        let timeout = self.longest_call.saturating_add(HAND_OVER);
        if !ownership::has_successor(&pool, &self.instance) {
            // After the timeout, the calls that are left become unknown.
            let _ = tokio::time::timeout(timeout, ownership::finish_calls(&self.engine)).await;
        }
        member.drain(timeout).await.map(|_| ())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        (0..SLOTS).for_each(|slot| self.engine.lost(slot));
    }
}
