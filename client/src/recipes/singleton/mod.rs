//! Singleton: a task that runs in one process at a time.
//!
//! # Model
//! Every process of a service starts the same [`Singleton`]. The processes are candidates in an election with the
//! singleton's name. The task runs in the process that leads. The task gets the [`Term`], which has the fencing token
//! and the time for which the leadership is valid. When the task fails, another process becomes the leader.
//!
//! # Keys
//! Only the election, whose name is that of the singleton.
//!
//! # Guarantees
//! * The task is stopped (dropped at its next `await`) when the leadership is lost, and at the latest when its validity
//!   ends. So the tasks of two processes do not overlap, provided that clocks run at about the same rate and the task
//!   does not block its thread. In any case, writes that are guarded by the [token](Term::guard) are refused.
//! * Within a process the task never runs twice at the same time: the process becomes a candidate again only
//!   after the previous task has ended.
//! * A failover of the cluster does not stop the task. It continues as long as the leadership is valid.
//!
//! # Failure model
//! A task that returns an error or panics is started again, in this process or another, after a growing pause. If a
//! task returns `Ok`, it is finished in this process: the process resigns, and the next process runs the task. A lost
//! session is replaced by a new one, also after an outage. A [shutdown](Client::shutdown_within) of the client asks the
//! task to [stop](Term::stopping), and waits for it.
//!
//! ```no_run
//! use oarlock_client::recipes::singleton::Singleton;
//! use oarlock_client::Client;
//! use std::time::Duration;
//!
//! # async fn example(client: Client) -> oarlock_client::Result<()> {
//! let worker = client.clone();
//! let running = Singleton::new(&client, "billing/closer").value("10.0.0.7").start(move |term| {
//!     let client = worker.clone();
//!     async move {
//!         loop {
//!             client.put("/billing/closed", "now").guard(term.guard()).await?;
//!             tokio::time::sleep(Duration::from_secs(1)).await;
//!         }
//!         #[expect(unreachable_code, reason = "it names the error's type")]
//!         Ok::<(), oarlock_client::Error>(())
//!     }
//! });
//! running.stop().await;
//! # Ok(())
//! # }
//! ```

mod runner;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::Token;
use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use runner::{SingletonCaller, SingletonRunner, TaskOutcome};
use std::fmt::Display;
use std::future::Future;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Builder of a singleton.
#[derive(Clone)]
pub struct Singleton {
    client: Client,
    name: Bytes,
    value: Bytes,
    timeout: Duration,
    priority: u32,
    grace: Duration,
}

/// State of a singleton in this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Another process leads, or no process leads yet.
    Standby,
    /// The task runs in this process.
    Leading {
        /// Fencing token of the leadership.
        token: Token,
    },
    /// The task has failed, and will be started again after a pause.
    Pausing {
        /// The reason.
        why: String,
    },
    /// The task returned `Ok`, or was stopped.
    Done,
}

/// Phase of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TermPhase {
    Leading,
    Stopping,
    Over,
}

/// Term of leadership in which a task runs. Cheap to clone.
#[derive(Clone)]
pub struct Term {
    guard: Token,
    session: Session,
    phase: watch::Receiver<TermPhase>,
}

impl Term {
    /// Returns the fencing token as a guard for a write.
    pub fn guard(&self) -> Token {
        self.guard.clone()
    }

    /// Returns the fencing token, for a resource outside of the cluster.
    ///
    /// # Errors
    /// [`Error::SessionLost`] when the term is over.
    pub fn token(&self) -> Result<Token> {
        if self.valid_for().is_zero() {
            let cause = "the term is over".to_owned();
            return Err(Error::SessionLost { session: self.session.id(), cause });
        }
        Ok(self.guard())
    }

    /// Returns how long the task may still act. Zero when the term is over.
    pub fn valid_for(&self) -> Duration {
        // Without a sender, the singleton was dropped, and has resigned.
        let is_over = self.phase.has_changed().is_err() || *self.phase.borrow() == TermPhase::Over;
        if is_over { Duration::ZERO } else { self.session.valid_for() }
    }

    /// Returns the session that leads, for writes that have to happen exactly once.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Completes when the task should end, and may still write. After [`Running::stop`], or if another client has asked
    /// the leader to resign, it has the time [`grace`](Singleton::grace). At a shutdown, it has until the time limit.
    pub async fn stopping(&self) {
        let mut phase = self.phase.clone();
        // If the sender was dropped, the term is over, too.
        let _ = phase.wait_for(|phase| *phase != TermPhase::Leading).await;
    }

    /// Completes when the term is over, so that nothing may act in its name. The task itself is dropped then; this is
    /// for work that it has spawned.
    pub async fn lost(&self) {
        let mut phase = self.phase.clone();
        let _ = phase.wait_for(|phase| *phase == TermPhase::Over).await;
    }
}

impl Client {
    /// Returns the [`Singleton`] of an election: `client.lead("billing").run(bill).await?`.
    pub fn lead(&self, name: impl Into<Bytes>) -> Singleton {
        Singleton::new(self, name)
    }
}

impl Singleton {
    /// Creates a singleton under the election with this name.
    pub fn new(client: &Client, name: impl Into<Bytes>) -> Self {
        Self {
            client: client.clone(),
            name: name.into(),
            value: Bytes::new(),
            timeout: Duration::from_secs(10),
            priority: 0,
            grace: Duration::from_secs(5),
        }
    }

    /// Sets a value that identifies this process for others, for example a name or an address.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = value.into();
        self
    }

    /// Sets the timeout of the session, which is the time until another process takes over after a crash.
    /// Default: 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the priority: the process with the highest priority leads. Default: 0.
    pub fn priority(mut self, priority: u32) -> Self {
        self.priority = priority;
        self
    }

    /// Sets the time that a task gets to end when it is asked to. Default: 5 s.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Becomes a candidate, and runs `task` whenever this process leads.
    pub fn start<F, Fut, E>(self, task: F) -> Running
    where
        F: Fn(Term) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = std::result::Result<(), E>> + Send + 'static,
        E: Display,
    {
        let (stop, stopped) = watch::channel(false);
        let (standing, seen) = watch::channel(Standing::Standby);
        let runner =
            SingletonRunner { singleton: self, stopped, standing, caller: SingletonCaller::Detached };
        let task = tokio::spawn(async move {
            let _ = runner.run(&with_text_errors(task)).await;
        });
        Running { stop, standing: seen, task: Some(task) }
    }

    /// Runs `task` whenever this process leads, like [`start`](Self::start). Returns when the task has returned `Ok`, or
    /// the client [shuts down](Client::shutdown_within). Logs each error, and campaigns again after 0.5 to 30 s.
    ///
    /// # Errors
    /// The cluster's rejection of an invalid name or value.
    pub async fn run<F, Fut, E>(self, task: F) -> Result<()>
    where
        F: Fn(Term) -> Fut + Send + Sync,
        Fut: Future<Output = std::result::Result<(), E>> + Send + 'static,
        E: Display,
    {
        let health = self.client.inner.health.clone();
        let description = self.description();
        health.note_start(&description);

        let (_stop, stopped) = watch::channel(false);
        let standing = watch::Sender::new(Standing::Standby);
        let runner = SingletonRunner { singleton: self, stopped, standing, caller: SingletonCaller::Waiting };
        runner
            .run(&with_text_errors(task))
            .await
            .inspect_err(|error| health.note_end(description, error.clone()))
    }

    fn description(&self) -> String {
        format!("the lead of {:?}", String::from_utf8_lossy(&self.name))
    }
}

fn with_text_errors<F, Fut, E>(task: F) -> impl Fn(Term) -> BoxFuture<'static, TaskOutcome> + Send + Sync
where
    F: Fn(Term) -> Fut + Send + Sync,
    Fut: Future<Output = std::result::Result<(), E>> + Send + 'static,
    E: Display,
{
    move |term| {
        let work = task(term);
        Box::pin(async move { work.await.map_err(|error| error.to_string()) })
    }
}

/// Running singleton. Dropping it stops the task at once.
pub struct Running {
    stop: watch::Sender<bool>,
    standing: watch::Receiver<Standing>,
    task: Option<JoinHandle<()>>,
}

impl Running {
    /// Returns the current state in this process.
    pub fn standing(&self) -> Standing {
        self.standing.borrow().clone()
    }

    /// Returns a stream of states, beginning with the current one. States that follow each other too quickly are
    /// skipped.
    pub fn standings(&self) -> impl Stream<Item = Standing> + Send + Unpin + 'static {
        tokio_stream::wrappers::WatchStream::new(self.standing.clone())
    }

    /// Waits until the task has returned `Ok`.
    pub async fn done(&self) {
        let mut standing = self.standing.clone();
        let _ = standing.wait_for(|standing| *standing == Standing::Done).await;
    }

    /// Asks the task to end, waits for that up to the grace period, stops the task, and resigns.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        if let Some(task) = self.task.take() {
            // A panic here would be a bug of this crate; it was already printed.
            let _ = task.await;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}
