//! Sessions: the owners of locks, ephemeral keys and writes that happen exactly once.
//!
//! A session uses one bidirectional stream at a time. When the stream fails, or its server fails or is slow, the
//! session automatically attaches to another member. It repeats all operations without a response, with the same
//! sequence numbers, and the servers execute each of them once.
//!
//! ```no_run
//! use oarlock_client::Client;
//! use std::time::Duration;
//!
//! # async fn example(client: Client) -> oarlock_client::Result<()> {
//! let session = client.session().timeout(Duration::from_secs(5)).open().await?;
//! session.on_lost(|cause| eprintln!("stop everything: {cause}"));
//! session.put_ephemeral("/members/7", "10.0.0.7:80").await?;
//! session.add("/starts/7", 1).await?; // once, whatever happens on the way
//! assert!(session.valid_for() <= Duration::from_secs(5));
//! session.close().await?;
//! # Ok(())
//! # }
//! ```

mod attaching;
mod boot_instant;
mod expiry_warning;
mod keep_alives;
mod locks;
mod pause;
mod pipeline;
mod pools;
mod seen;
mod slow_member;
mod state;
mod stream;
mod stream_end;
mod task;
mod watches;

pub(crate) use boot_instant::BootInstant;
pub(crate) use locks::SessionWatch;
pub(crate) use state::SessionValidity;
pub use state::{SessionState, Validity};
pub(crate) use watches::WatchMessage;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::hedging::RevisionFloor;
use crate::kv::{Put, Written};
use crate::milliseconds::whole_ms;
use crate::rpc;
use crate::types::{KeyValue, Token};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use oarlock_proto::v1::{self, client_op::Op, server_item::Item};
use seen::SeenHistory;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use task::{QueuedOperation, SessionCommand, SessionTask};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;

/// Capacity of the queue to the session's task. When the queue is full, callers wait.
const COMMANDS_MAX: usize = 1024;
/// Divisor of the timeout: a session is in jeopardy when at most a third of it is left.
const JEOPARDY_DIVISOR: u32 = 3;
/// Pause between attempts to open a session during an outage.
const OPEN_PAUSE: Duration = Duration::from_millis(100);

/// Session of this client. Cheap to clone; all clones are the same session. It ends when [`close`](Session::close) is
/// called, when the last clone was dropped and the timeout has passed, or when the servers receive no keep-alive for
/// the timeout.
#[derive(Clone)]
pub struct Session {
    shared: Arc<SessionInner>,
}

struct SessionInner {
    client: Client,
    id: u64,
    timeout: Duration,
    deadline: Duration,
    outlasts_pause: bool,
    pause_left: watch::Receiver<Duration>,
    commands: mpsc::Sender<SessionCommand>,
    state: watch::Receiver<SessionValidity>,
    /// Sender of `state`. The session's task owns it, so that the channel closes when the task ends.
    state_sender: Weak<watch::Sender<SessionValidity>>,
    next_claim: AtomicU64,
    next_watch: AtomicU64,
    floor: RevisionFloor,
    ends_at_failover: Arc<AtomicBool>,
    failovers: Arc<AtomicU64>,
    task: AbortHandle,
}

/// Handle that does not keep its session alive.
#[derive(Debug)]
pub(crate) struct WeakSession(Weak<SessionInner>);

impl WeakSession {
    pub(crate) fn exists(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub(crate) fn upgrade(&self) -> Option<Session> {
        self.0.upgrade().map(|shared| Session { shared })
    }
}

/// Builder of a session.
#[must_use = "nothing happens until `open` is awaited"]
#[derive(Clone)]
pub struct SessionBuilder {
    client: Client,
    timeout: Duration,
    is_lease: bool,
    outlasts_pause: bool,
    resume_check: Duration,
}

impl Client {
    /// Returns the builder of a session, with a timeout of 10 s by default:
    /// `client.session().timeout(..).open().await?`.
    pub fn session(&self) -> SessionBuilder {
        SessionBuilder {
            client: self.clone(),
            timeout: Duration::from_secs(10),
            is_lease: false,
            outlasts_pause: self.inner.options.is_deadline_default,
            resume_check: boot_instant::RESUME_CHECK_INTERVAL,
        }
    }
}

impl SessionBuilder {
    /// Sets how long the servers wait for a keep-alive before they end the session. They clamp the value to
    /// their limits.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Marks the session as the time to live of its keys, like a lease of etcd. A restore from a backup ends all other
    /// sessions, but keeps this one and its keys, unless it has a lock or is in a pool.
    pub fn lease(mut self) -> Self {
        self.is_lease = true;
        self
    }

    /// Saves most wake-ups of an idle session that holds nothing exclusive. Its next keep-alive notices a suspension.
    pub(crate) fn without_resume_check(self) -> Self {
        Self { resume_check: Duration::MAX, ..self }
    }

    /// Opens the session like [`open`](Self::open), but waits for as long as the cluster is unavailable.
    ///
    /// # Errors
    /// The rejection by the cluster; [`Error::is_shutdown`] once the client shuts down.
    pub async fn open_when_available(self) -> Result<Session> {
        let client = &self.client.inner;
        let open = async {
            let mut awaited = None;
            loop {
                match self.clone().open().await {
                    Err(error) if error.is_passing() => {
                        awaited.get_or_insert_with(|| client.health.await_session());
                        tokio::time::sleep(OPEN_PAUSE).await;
                    }
                    opened => return opened,
                }
            }
        };
        client.lifecycle.unless_stopping(open).await
    }

    /// Opens the session.
    pub async fn open(self) -> Result<Session> {
        let secret: [u8; 16] = rand::random();
        let request = v1::OpenSessionRequest {
            timeout_ms: whole_ms(self.timeout),
            secret: secret.to_vec().into(),
            id: 0,
            is_lease: self.is_lease,
        };
        let sent = BootInstant::now();
        // A repeated request may open two sessions. The unused one expires.
        let opened =
            self.client.call(true, |connection| rpc::sessions::open(connection, request.clone())).await?;
        let timeout = Duration::from_millis(opened.timeout_ms);
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        let deadline = self.client.inner.options.deadline;
        let client = self.client.clone();
        let ends_at_failover = Arc::<AtomicBool>::default();
        let seen = SeenHistory::new(&opened.header.unwrap_or_default(), ends_at_failover.clone());
        let validity = Arc::new(watch::Sender::new(SessionValidity::new(sent + timeout, seen.timeline())));
        let failovers = seen.failovers.clone();
        let state = validity.subscribe();
        let state_sender = Arc::downgrade(&validity);
        tokio::spawn(expiry_warning::watch(state_sender.clone(), timeout, self.resume_check));
        let task =
            SessionTask::new(self.client, opened.session, opened.secret, timeout, seen, receiver, validity);
        let pause_left = task.pause_left.subscribe();
        let task = task.start();
        let id = opened.session;
        let (next_claim, next_watch) = (AtomicU64::new(1), AtomicU64::new(1));
        let floor = RevisionFloor::default();
        let shared = SessionInner {
            id,
            timeout,
            deadline,
            outlasts_pause: self.outlasts_pause,
            pause_left,
            commands,
            state,
            state_sender,
            client,
            next_claim,
            next_watch,
            floor,
            ends_at_failover,
            failovers,
            task,
        };
        let session = Session { shared: Arc::new(shared) };
        // The keys of a lease are meant to outlive the program.
        if !self.is_lease {
            session.client().inner.lifecycle.add_session(&session)?;
        }
        Ok(session)
    }
}

impl Session {
    /// Returns the id of the session, as servers and operators see it.
    pub fn id(&self) -> u64 {
        self.shared.id
    }

    /// Returns the client that has opened the session, for reads and watches that need no session.
    pub fn client(&self) -> &Client {
        &self.shared.client
    }

    /// Returns the timeout that the servers have granted.
    pub fn timeout(&self) -> Duration {
        self.shared.timeout
    }

    /// Makes the next failover to another [site](crate::site) end the session, before it writes in the new timeline.
    /// Otherwise the session goes on, unless the failover has lost something that the session has seen.
    pub fn end_at_failover(&self) {
        self.shared.ends_at_failover.store(true, Ordering::SeqCst);
    }

    /// Returns the number of failovers to another site that the session has outlived. Each has changed its tokens.
    pub fn failovers(&self) -> u64 {
        self.shared.failovers.load(Ordering::SeqCst)
    }

    /// Returns the current state of the session.
    pub fn state(&self) -> SessionState {
        self.shared.state.borrow().state.clone()
    }

    /// Returns how long the program may still rely on what the session owns, for example on a lock. The time counts
    /// from when the last confirmed keep-alive was sent. On Linux, it also passes while the machine is suspended.
    /// Returns zero when it has passed, or when the session is lost or closed.
    pub fn valid_for(&self) -> Duration {
        self.shared.state.borrow().time_left()
    }

    /// Returns the time until which the program may rely on what the session owns; see [`valid_for`](Self::valid_for).
    /// Tokio's clock stops while the machine is suspended, so call this again instead of keeping the result.
    pub fn valid_until(&self) -> tokio::time::Instant {
        self.shared.state.borrow().until()
    }

    /// Returns a stream of the session's states, beginning with the current one, each with the end of its validity.
    /// States that follow each other too quickly are skipped. The stream ends with the session.
    pub fn states(&self) -> impl Stream<Item = Validity> + Send + Unpin + 'static {
        let states = tokio_stream::wrappers::WatchStream::new(self.shared.state.clone());
        states.map(|validity| Validity { until: validity.until(), state: validity.state })
    }

    /// Returns the current state and validity, for callers that check them repeatedly.
    pub(crate) fn validity(&self) -> watch::Receiver<SessionValidity> {
        self.shared.state.clone()
    }

    /// Waits until the session is not in jeopardy, so that a new holder has time to work.
    ///
    /// # Errors
    /// [`Error::SessionLost`] if the session ends first.
    pub(crate) async fn confirmed(&self) -> Result<()> {
        let mut validity = self.validity();
        let is_confirmed =
            |validity: &SessionValidity| validity.time_left() > self.timeout() / JEOPARDY_DIVISOR;
        let settled = validity.wait_for(|validity| validity.is_over() || is_confirmed(validity)).await;
        let is_over = settled.map_or(true, |validity| validity.is_over());
        if is_over { Err(self.ended_error()) } else { Ok(()) }
    }

    /// Returns whether the session was lost or closed. After that, no operation is possible.
    pub fn is_over(&self) -> bool {
        self.shared.commands.is_closed() || matches!(self.state(), SessionState::Lost { .. })
    }

    /// Returns the client's time limit for a call.
    pub(crate) fn deadline(&self) -> Duration {
        self.shared.deadline
    }

    /// Returns the highest revision in the responses to the session's reads and writes of keys.
    pub(crate) fn floor(&self) -> &RevisionFloor {
        &self.shared.floor
    }

    /// Waits for the next change of the session's state.
    pub async fn changed(&self) -> SessionState {
        let mut state = self.shared.state.clone();
        state.mark_unchanged();
        if state.changed().await.is_err() || state.borrow().is_closed {
            return SessionState::Lost { cause: "the session was closed".into() };
        }
        state.borrow().state.clone()
    }

    /// Calls `then` each time the session has not been confirmed for two thirds of its timeout. The program may
    /// continue until [`valid_for`](Self::valid_for) is zero.
    pub fn on_jeopardy(&self, mut then: impl FnMut(Duration) + Send + 'static) {
        let mut state = self.shared.state.clone();
        tokio::spawn(async move {
            let mut was = false;
            loop {
                let validity = state.borrow_and_update().clone();
                let is = validity.state == SessionState::Jeopardy;
                if is && !was {
                    then(validity.time_left());
                }
                was = is;
                if state.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Calls `then` once, when the session is lost. It is not called after [`close`](Self::close).
    pub fn on_lost(&self, then: impl FnOnce(String) + Send + 'static) {
        let lost = self.lost();
        tokio::spawn(async move {
            if let Some(cause) = lost.await {
                then(cause);
            }
        });
    }

    /// Completes with the cause when the session is lost, and with `None` when it was closed.
    pub fn lost(&self) -> impl Future<Output = Option<String>> + Send + 'static {
        let mut state = self.shared.state.clone();
        async move {
            loop {
                if let SessionState::Lost { cause } = &state.borrow_and_update().state {
                    return Some(cause.clone());
                }
                state.changed().await.ok()?;
            }
        }
    }

    /// Sets a key that is removed when this session ends.
    pub fn put_ephemeral(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Put {
        self.put(key, value).owner(self)
    }

    /// Creates a key that this session owns, if the key does not exist. This is the simplest lock or election. Returns
    /// the fencing token, or the current record of the key.
    pub async fn acquire(
        &self,
        single: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<std::result::Result<Token, Option<KeyValue>>> {
        use crate::txn::{compare, op};
        let single = single.into();
        let outcome = self
            .txn()
            .when(compare::version(single.clone()).eq(0_u64))
            .then(op::put_owned(single.clone(), value, self.id()))
            .otherwise(op::get(single.clone()))
            .await?;
        if !outcome.succeeded {
            return Ok(Err(outcome.first_record()));
        }
        if self.valid_for().is_zero() {
            // The grant may already be lost again when the caller gets it.
            let cause = "its validity ran out before the grant arrived".to_owned();
            return Err(Error::SessionLost { session: self.id(), cause });
        }
        Ok(Ok(Token::of_key(single, outcome.revision)))
    }

    /// Ends the session now. The servers remove everything that it owns in one revision. Its locks and shards count as
    /// lost from this call on, because others may get them before the response arrives.
    pub async fn close(self) -> Result<()> {
        self.mark_closed();
        match self.submit(Op::CloseSession(true), Vec::new(), false).await {
            Ok(_)
            | Err(Error::SessionLost { .. })
            | Err(Error::Rejected { code: v1::ErrorCode::SessionNotFound, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Ends the session for this program only, and sends no more keep-alives. The servers let it expire.
    pub(crate) fn abandon(&self) {
        self.mark_closed();
        self.shared.task.abort();
    }

    fn mark_closed(&self) {
        if let Some(sender) = self.shared.state_sender.upgrade() {
            sender.send_modify(|validity| validity.is_closed = true);
        }
    }

    pub(crate) fn downgrade(&self) -> WeakSession {
        WeakSession(Arc::downgrade(&self.shared))
    }

    /// Completes when the program may no longer rely on the session: it has ended, or was not confirmed in time.
    pub(crate) async fn invalid(&self) {
        let mut validity = self.validity();
        while !validity.borrow_and_update().time_left().is_zero() {
            if let Ok(Err(_ended)) = tokio::time::timeout_at(self.valid_until(), validity.changed()).await {
                return;
            }
        }
    }

    /// Sends a write. It is executed exactly once.
    pub(crate) async fn write(&self, op: Op, guards: Vec<v1::Guard>) -> Result<Item> {
        self.submit(op, guards, true).await
    }

    /// Sends an operation that can be repeated safely.
    pub(crate) async fn read(&self, op: Op) -> Result<Item> {
        self.submit(op, Vec::new(), false).await
    }

    async fn submit(&self, op: Op, guards: Vec<v1::Guard>, exactly_once: bool) -> Result<Item> {
        let (reply, answer) = oneshot::channel();
        let command = SessionCommand::Op(QueuedOperation { op, guards, exactly_once, reply });
        let work = async {
            let gone = |_| self.ended_error();
            self.shared.commands.send(command).await.map_err(gone)?;
            answer.await.map_err(|_| self.ended_error())?
        };
        let deadline = self.shared.deadline;
        let late = |_| Error::Unknown {
            message: format!(
                "no answer within {deadline:?}; the session goes on trying. Ask for the outcome"
            ),
        };
        tokio::time::timeout(deadline, work).await.map_err(late)?
    }

    /// Converts the refusal of a unary call that has named this session.
    pub(crate) fn lost_if_not_found(&self, error: Error) -> Error {
        if error.code() == Some(v1::ErrorCode::SessionNotFound) {
            return Error::SessionLost { session: self.id(), cause: error.to_string() };
        }
        error
    }

    pub(crate) fn ended_error(&self) -> Error {
        let cause = match self.state() {
            SessionState::Lost { cause } => cause,
            SessionState::Healthy | SessionState::Jeopardy => "it was closed".to_owned(),
        };
        Error::SessionLost { session: self.id(), cause }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("id", &self.id()).field("state", &self.state()).finish()
    }
}

/// Shortcut for a single ephemeral key.
impl Session {
    /// Sets an ephemeral key and waits for the response.
    pub async fn announce(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Written> {
        self.put_ephemeral(key, value).await
    }
}
