//! Graceful shutdown of a client: running work ends before its locks, shards and items go to other processes.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::milliseconds::TIME_LIMIT_MAX;
use crate::session::{Session, WeakSession};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Default time limit of a shutdown. It is below the 30 s after which Kubernetes kills a pod.
const LIMIT_DEFAULT: Duration = Duration::from_secs(25);
/// Message of the error for new work during a shutdown.
const SHUTTING_DOWN: &str = "the client is shutting down, and begins no new work";

tokio::task_local! {
    /// Marks the program's work on a term, an item, a run or a shard.
    static RUNNING_WORK: ();
}

impl Client {
    /// Shuts the client down within 25 s; see [`shutdown_within`](Self::shutdown_within).
    ///
    /// # Errors
    /// Same as for [`shutdown_within`](Self::shutdown_within).
    pub async fn shutdown(&self) -> Result<()> {
        self.shutdown_within(LIMIT_DEFAULT).await
    }

    /// Shuts the client and all its copies down, so that no work is done twice. Call this at SIGTERM.
    ///
    /// 1. Requests for locks, leads, items and runs fail with [`Error::is_shutdown`], also those that wait already.
    ///    The function of a [`lead`](Self::lead), a [`once`](Self::once), a queue's consumer or a pool's handler still
    ///    gets locks. Other tasks need [`as_running_work`] for that.
    /// 2. Registrations become `draining`, members [depart](crate::pool::MemberHandle::depart) from their pools, and
    ///    [`stopping`](Self::stopping) completes.
    /// 3. The client waits until the program has released those, and its shards. Reads and writes still succeed. It does
    ///    not know of work under ephemeral keys, so end that first.
    /// 4. It closes all sessions, except for [leases](crate::session::SessionBuilder::lease).
    ///
    /// # Errors
    /// [`Error::Unknown`] if that has not finished within `limit`. All that the program holds then counts as lost, and
    /// other processes get it when the sessions have expired.
    pub async fn shutdown_within(&self, limit: Duration) -> Result<()> {
        let lifecycle = &self.inner.lifecycle;
        let limit = limit.min(TIME_LIMIT_MAX);
        let end = Instant::now() + limit;
        // The other half is left for the work on shards that have found no successor.
        lifecycle.advance(ClientPhase::Stopping { successor_wait: limit / 2 });

        let mut running = lifecycle.running.subscribe();
        let is_idle = timeout_at(end, running.wait_for(|running| *running == 0)).await.is_ok();

        // The phase changes first, so that no session is opened behind those in the list.
        lifecycle.advance(ClientPhase::Over);
        let sessions = lifecycle.open_sessions();
        let outcome = if is_idle {
            let closed = futures::future::try_join_all(sessions.iter().cloned().map(Session::close));
            timeout_at(end, closed).await.map_or(Err("the cluster does not answer".to_owned()), |closed| {
                closed.map(drop).map_err(|error| error.to_string())
            })
        } else {
            // Closing would hand the work to another process while it still runs here.
            Err("work is still running, or a lock is not released".to_owned())
        };

        sessions.iter().for_each(Session::abandon);
        outcome.map_err(|reason| Error::Unknown {
            message: format!(
                "the shutdown has not finished within {limit:?}, so its sessions expire: {reason}"
            ),
        })
    }

    /// Completes when a [shutdown](Self::shutdown_within) has begun. Work should then end soon, and may still write.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let lifecycle = self.inner.lifecycle.clone();
        async move {
            lifecycle.stopping().await;
        }
    }

    /// Returns whether a [shutdown](Self::shutdown_within) has begun.
    pub fn is_stopping(&self) -> bool {
        self.inner.lifecycle.is_stopping()
    }
}

impl Error {
    /// Returns whether the client has refused new work, because of its [shutdown](Client::shutdown_within).
    pub fn is_shutdown(&self) -> bool {
        matches!(self, Self::Invalid { message } if message == SHUTTING_DOWN)
    }

    pub(crate) fn shutdown() -> Self {
        Self::Invalid { message: SHUTTING_DOWN.to_owned() }
    }
}

/// Marks a future as running work, which still gets locks during a [shutdown](Client::shutdown_within).
///
/// The library marks the functions that it calls, but a spawned task inherits nothing from its parent. So wrap the tasks
/// that work on a shard, an item or a term: `tokio::spawn(as_running_work(work))`. The mark alone does not make a shutdown
/// wait: the shard, item or term does.
pub fn as_running_work<F: Future>(work: F) -> impl Future<Output = F::Output> {
    RUNNING_WORK.scope((), work)
}

/// The work that a request serves. A shutdown refuses only new work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServedWork {
    New,
    Running,
}

impl ServedWork {
    pub(crate) fn of_caller() -> Self {
        RUNNING_WORK.try_with(|()| Self::Running).unwrap_or(Self::New)
    }
}

/// Progress of a client's shutdown. It never goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ClientPhase {
    #[default]
    Running,
    /// Running work ends, and no new work begins. Members of pools wait this long for successors.
    Stopping { successor_wait: Duration },
    /// The sessions end, and no new one is opened.
    Over,
}

/// Running work and open sessions of a client and its copies.
#[derive(Debug, Default)]
pub(crate) struct ClientLifecycle {
    phase: watch::Sender<ClientPhase>,
    /// Number of [`WorkPermit`]s.
    running: watch::Sender<usize>,
    sessions: Mutex<Vec<WeakSession>>,
}

/// Running work, for which a shutdown waits until this value is dropped.
#[derive(Debug)]
pub(crate) struct WorkPermit(Arc<ClientLifecycle>);

impl Drop for WorkPermit {
    fn drop(&mut self) {
        self.0.running.send_modify(|running| *running -= 1);
    }
}

impl ClientLifecycle {
    /// Admits new work, unless a shutdown has begun.
    pub(crate) fn begin_work(self: &Arc<Self>) -> Result<WorkPermit> {
        self.permit_for(ServedWork::New)
    }

    pub(crate) fn permit_for(self: &Arc<Self>, work: ServedWork) -> Result<WorkPermit> {
        // Counting comes first. A shutdown that begins after the check then sees this work.
        self.running.send_modify(|running| *running += 1);
        let permit = WorkPermit(self.clone());
        if work == ServedWork::New && self.is_stopping() { Err(Error::shutdown()) } else { Ok(permit) }
    }

    /// Adds a session to those that a shutdown ends.
    pub(crate) fn add_session(&self, session: &Session) -> Result<()> {
        let mut sessions = self.sessions();
        if *self.phase.borrow() == ClientPhase::Over {
            return Err(Error::shutdown());
        }
        // Only a full list is searched, so the average cost does not grow with the number of sessions.
        if sessions.len() == sessions.capacity() {
            sessions.retain(WeakSession::exists);
        }
        sessions.push(session.downgrade());
        Ok(())
    }

    pub(crate) fn open_sessions(&self) -> Vec<Session> {
        self.sessions().iter().filter_map(WeakSession::upgrade).filter(|session| !session.is_over()).collect()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.phase.borrow() != ClientPhase::Running
    }

    /// Waits until a shutdown has begun. Returns how long members of pools may wait for successors.
    pub(crate) async fn stopping(&self) -> Duration {
        match self.phase.subscribe().wait_for(|phase| *phase != ClientPhase::Running).await.as_deref() {
            Ok(ClientPhase::Stopping { successor_wait }) => *successor_wait,
            Ok(ClientPhase::Running | ClientPhase::Over) | Err(_) => Duration::ZERO,
        }
    }

    /// Waits until a shutdown has begun to end the sessions.
    pub(crate) async fn over(&self) {
        // `self` keeps the sender alive.
        let _ = self.phase.subscribe().wait_for(|phase| *phase == ClientPhase::Over).await;
    }

    /// Waits for new work, but not beyond the start of a shutdown.
    pub(crate) fn unless_stopping<T>(
        &self,
        wait: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        self.wait_for(ServedWork::New, wait)
    }

    pub(crate) async fn wait_for<T>(
        &self,
        work: ServedWork,
        wait: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            _ = self.stopping(), if work == ServedWork::New => Err(Error::shutdown()),
            outcome = wait => outcome,
        }
    }

    fn advance(&self, next: ClientPhase) {
        self.phase.send_modify(|phase| {
            if *phase == ClientPhase::Running || next == ClientPhase::Over {
                *phase = next;
            }
        });
    }

    fn sessions(&self) -> MutexGuard<'_, Vec<WeakSession>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
