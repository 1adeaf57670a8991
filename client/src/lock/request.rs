//! Requests for locks and semaphores.

use super::claim_task::ClaimRequest;
use super::hold::Hold;
use super::info::Place;
use super::waiting::Waiting;
use crate::error::{Error, Result};
use crate::milliseconds::{TIME_LIMIT_MAX, whole_ms};
use crate::session::Session;
use crate::shutdown::ServedWork;
use crate::types::Token;
use bytes::Bytes;
use oarlock_proto::v1::{self, hold_mode::Mode, object_kind::Kind, object_refusal::Reason};
use std::future::Future;
use std::time::Duration;

/// Request for one or several locks: `session.mutex("a").acquire().await?`. It can be used repeatedly; each use is a
/// new claim.
#[must_use = "nothing happens until it is acquired"]
#[derive(Clone)]
pub struct Lock {
    session: Session,
    request: ClaimRequest,
}

/// Read/write lock, from which you create a read or a write request.
#[must_use = "nothing happens until it is acquired"]
#[derive(Clone)]
pub struct ReadWrite {
    session: Session,
    name: Bytes,
}

/// Reason why a lock could not be acquired immediately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Busy {
    /// Name of the lock. If several locks were requested, the first one that is not free.
    pub name: Bytes,
    /// Holders of the lock, read a moment later. Empty if the lock was released in the meantime.
    pub holders: Vec<Place>,
}

impl ReadWrite {
    /// Requests the lock for reading, together with other readers.
    pub fn read(&self) -> Lock {
        Lock::new(&self.session, self.name.clone(), Kind::ReadWrite, Mode::Shared)
    }

    /// Requests the lock for writing, exclusively.
    pub fn write(&self) -> Lock {
        Lock::new(&self.session, self.name.clone(), Kind::ReadWrite, Mode::Exclusive)
    }
}

impl Session {
    /// Returns a lock with one holder.
    pub fn mutex(&self, name: impl Into<Bytes>) -> Lock {
        Lock::new(self, name.into(), Kind::Mutex, Mode::Exclusive)
    }

    /// Returns a lock with many readers or one writer.
    pub fn read_write(&self, name: impl Into<Bytes>) -> ReadWrite {
        ReadWrite { session: self.clone(), name: name.into() }
    }

    /// Returns a semaphore: the weights of its holders add up to at most `capacity`. The weight is 1 unless
    /// [`Lock::weight`] changes it. All users of the semaphore must set the same capacity.
    pub fn semaphore(&self, name: impl Into<Bytes>, capacity: u64) -> Lock {
        let mut lock = Lock::new(self, name.into(), Kind::Semaphore, Mode::Weight).weight(1);
        for part in &mut lock.request.acquire.parts {
            part.kind.get_or_insert_default().capacity = capacity;
        }
        lock
    }
}

impl Lock {
    fn new(session: &Session, name: Bytes, kind: Kind, mode: Mode) -> Self {
        let part = v1::ObjectPart {
            name,
            kind: Some(v1::ObjectKind { kind: kind.into(), capacity: 0 }),
            mode: Some(v1::HoldMode { mode: mode.into(), weight: 0 }),
        };
        let acquire = v1::AcquireRequest { parts: vec![part], ..Default::default() };
        Self { session: session.clone(), request: ClaimRequest { acquire, guards: Vec::new() } }
    }

    /// Requests this lock and another one together: both are granted, or neither. The order does not matter.
    /// While the request waits it holds nothing, so locks that are requested together cannot deadlock.
    /// Session, metadata, lock delay and guards are those of `self`.
    pub fn and(mut self, other: Self) -> Self {
        self.request.acquire.parts.extend(other.request.acquire.parts);
        self
    }

    /// Sets the share of a semaphore that is requested.
    pub fn weight(mut self, weight: u64) -> Self {
        for part in &mut self.request.acquire.parts {
            if let Some(mode) = part.mode.as_mut().filter(|mode| mode.mode() == Mode::Weight) {
                mode.weight = weight;
            }
        }
        self
    }

    /// Sets metadata of the holder or waiter, which other clients can read, for example a name or an address. At most
    /// 4096 bytes.
    pub fn metadata(mut self, metadata: impl Into<Bytes>) -> Self {
        self.request.acquire.metadata = metadata.into();
        self
    }

    /// Sets the lock delay: the time for which the lock is not granted to others after this session has expired. During
    /// it, a holder that cannot be fenced can notice the loss. At most an hour.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.request.acquire.lock_delay_ms = whole_ms(delay);
        self
    }

    /// Rejects the request unless this token is current. Can be given several times; then all must be
    /// current.
    pub fn guard(mut self, token: Token) -> Self {
        self.request.guards.push(token.into());
        self
    }

    /// Takes the lock if it is free; otherwise returns its holders. With the client's default deadline, this waits for
    /// the end of the pause after a failover or a recovery.
    ///
    /// # Errors
    /// [`Error::Rejected`] with its [`refusal`](Error::refusal) for an invalid request; [`Error::Unknown`] if the
    /// server does not respond in time. If the lock is granted after that, the client releases it.
    pub fn try_acquire(
        &self,
    ) -> impl Future<Output = Result<std::result::Result<Hold, Busy>>> + Send + 'static {
        self.clone().attempt()
    }

    async fn attempt(self) -> Result<std::result::Result<Hold, Busy>> {
        let deadline = self.session.deadline();
        let attempt = async { self.claim(false).await?.granted().await };
        match self.session.within_deadline(attempt).await.ok_or_else(|| no_answer(deadline))? {
            Ok(hold) => Ok(Ok(hold)),
            Err(error) if error.is_refused(Reason::Taken) => {
                let name = error.refusal().map_or_else(Bytes::new, |refusal| refusal.name.clone());
                let holders = self.holders(&name).await;
                Ok(Err(Busy { name, holders }))
            }
            Err(error) => Err(error),
        }
    }

    /// Waits in the queue until the lock is granted. Dropping the future leaves the queue.
    ///
    /// # Errors
    /// Same as for [`Waiting::granted`]. Also [`Error::Rejected`] with its [`refusal`](Error::refusal) for an invalid
    /// request.
    pub fn acquire(&self) -> impl Future<Output = Result<Hold>> + Send + 'static {
        let enqueue = self.enqueue();
        async move { enqueue.await?.granted().await }
    }

    /// Waits in the queue for at most `timeout`, and then leaves it. If the lock was granted just before that, returns
    /// it.
    ///
    /// # Errors
    /// Same as for [`acquire`](Self::acquire). [`Error::Unknown`] if the cluster has still not answered when the client's
    /// deadline has passed after `timeout`, as in the pause after a failover. A later grant is then released.
    pub fn acquire_timeout(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<Hold>>> + Send + 'static {
        let enqueue = self.enqueue();
        let limit = timeout.saturating_add(self.session.deadline());
        let wait = async move {
            let end = tokio::time::Instant::now() + timeout.min(TIME_LIMIT_MAX);
            let waiting = enqueue.await?;
            match tokio::time::timeout_at(end, waiting.settled()).await {
                Ok(settled) => {
                    settled?;
                    waiting.granted().await.map(Some)
                }
                Err(_late) => waiting.cancel().await,
            }
        };
        async move { tokio::time::timeout(limit, wait).await.map_err(|_| no_answer(limit))? }
    }

    /// Enters the queue, and returns as soon as the server has confirmed that. The lock may already be granted by then.
    ///
    /// # Errors
    /// Same as for [`acquire`](Self::acquire).
    pub fn enqueue(&self) -> impl Future<Output = Result<Waiting>> + Send + 'static {
        self.claim(true)
    }

    fn claim(&self, wait: bool) -> impl Future<Output = Result<Waiting>> + Send + 'static {
        let mut request = self.request.clone();
        request.acquire.wait = wait;
        let session = self.session.clone();
        async move { Waiting::begin(&session, request, ServedWork::of_caller()).await }
    }

    /// Returns the holders of a lock; empty if they cannot be read.
    async fn holders(&self, name: &Bytes) -> Vec<Place> {
        let described = self.session.client().locks().find(name.clone(), 0).await;
        described.ok().flatten().map_or_else(Vec::new, |object| object.holders)
    }
}

/// Returns the error for a request that its caller has given up.
fn no_answer(limit: Duration) -> Error {
    Error::Unknown { message: format!("no answer within {limit:?}; if it is granted later it is given up") }
}
