//! Member of a pool: receives assignments, and sends commands.

use super::assignment::Assignment;
use super::load::ShardLoads;
use super::owned::Owned;
use crate::error::{Error, Result};
use bytes::Bytes;
use futures::Stream;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the queue to the member's task. When the queue is full, callers wait.
const COMMANDS_MAX: usize = 256;
/// Capacity of the queue of assignments. When the queue is full, the member's task reads no more events of
/// the pool; it reads the pool again when the program has caught up.
const ASSIGNMENTS_MAX: usize = 256;

/// Running member: a stream of [`Assignment`]s. Dropping it leaves the pool without waiting for successors;
/// [`MemberHandle::depart`] and the client's [shutdown](crate::Client::shutdown_within) wait for them.
///
/// The stream ends after the member has left, or with the error that has ended the member.
#[derive(Debug)]
pub struct Member {
    assignments: mpsc::Receiver<Result<Assignment>>,
    handle: MemberHandle,
}

/// Handle of a running member, for all parts of a program. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MemberHandle {
    pool: Bytes,
    instance: Bytes,
    owned: Owned,
    loads: Arc<Mutex<ShardLoads>>,
    commands: mpsc::Sender<MemberCommand>,
}

/// Command to the member's task.
#[derive(Debug)]
pub(super) enum MemberCommand {
    /// Reports that the member is warm for a shard.
    Ready { shard: Bytes, done: oneshot::Sender<Result<()>> },
    /// Releases a shard.
    Release { shard: Bytes, done: oneshot::Sender<Result<()>> },
    /// Hands all shards over, for at most `timeout`, and leaves the pool. Returns the shards that were not handed over.
    Drain { timeout: Duration, rest: RemainingShards, done: oneshot::Sender<Result<Vec<Bytes>>> },
    /// Leaves the pool at once.
    Leave { done: oneshot::Sender<Result<()>> },
}

/// Fate of the shards for which a member that leaves has found no successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RemainingShards {
    /// The member leaves with them, and the program must stop at once.
    Lost,
    /// The program drains and releases them, and the member leaves afterwards.
    Drained,
}

/// Channels between a member and its task, on the side of the task.
pub(super) struct MemberChannels {
    pub(super) assignments: mpsc::Sender<Result<Assignment>>,
    pub(super) commands: mpsc::Receiver<MemberCommand>,
    pub(super) loads: Arc<Mutex<ShardLoads>>,
}

impl Member {
    /// Creates a member, and the channels for its task.
    pub(super) fn new(pool: Bytes, instance: Bytes, owned: Owned) -> (Self, MemberChannels) {
        let (assignments, receiver) = mpsc::channel(ASSIGNMENTS_MAX);
        let (commands, requested) = mpsc::channel(COMMANDS_MAX);
        let loads = Arc::default();
        let channels = MemberChannels { assignments, commands: requested, loads: Arc::clone(&loads) };
        let handle = MemberHandle { pool, instance, owned, loads, commands };
        (Self { assignments: receiver, handle }, channels)
    }

    /// Waits for the next assignment; `None` after the member has left.
    ///
    /// # Errors
    /// The error that has ended the member, as the last item: the pool does not exist any more, or rejects the member.
    pub async fn next(&mut self) -> Option<Result<Assignment>> {
        self.assignments.recv().await
    }

    /// Returns a handle that the parts of the program can share.
    pub fn handle(&self) -> MemberHandle {
        self.handle.clone()
    }

    /// Returns the shards that the member currently owns.
    pub fn owned(&self) -> &Owned {
        &self.handle.owned
    }
}

impl Stream for Member {
    type Item = Result<Assignment>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.assignments.poll_recv(context)
    }
}

impl std::ops::Deref for Member {
    type Target = MemberHandle;

    fn deref(&self) -> &MemberHandle {
        &self.handle
    }
}

impl MemberHandle {
    /// Returns the name of the pool.
    pub fn pool(&self) -> &Bytes {
        &self.pool
    }

    /// Returns the name of the instance.
    pub fn instance(&self) -> &Bytes {
        &self.instance
    }

    /// Returns the shards that the member currently owns.
    pub fn owned(&self) -> &Owned {
        &self.owned
    }

    /// Returns the fencing token of a shard; see [`Owned::token`].
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the member may not act on the shard.
    pub fn token(&self, shard: impl AsRef<[u8]>) -> Result<crate::Token> {
        self.owned.token(shard)
    }

    /// Reports that the member is warm for a shard. Call this after [`Assignment::Prepare`] and [`Assignment::Copy`].
    /// Does nothing if the move was cancelled in the meantime.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the member has left, or the error of the cluster.
    pub async fn ready(&self, shard: impl Into<Bytes>) -> Result<()> {
        let shard = shard.into();
        self.ask(|done| MemberCommand::Ready { shard, done }).await
    }

    /// Releases a shard. Call this after [`Assignment::Drain`], or if the member cannot serve the shard. From this call
    /// on, [`token`](Self::token) returns an error for the shard. When the call returns, the next owner has the shard,
    /// if one was warm.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the member does not own the shard, or has left.
    pub async fn release(&self, shard: impl Into<Bytes>) -> Result<()> {
        let shard = shard.into();
        self.ask(|done| MemberCommand::Release { shard, done }).await
    }

    /// Counts work done on a shard, in units of the program's choice, such as requests. The member reports the smoothed
    /// sum of each interval, if it changed enough. The cluster then balances shards by these loads instead of by
    /// weights. Either all members of a pool must count, or none.
    pub fn count(&self, shard: &Bytes, units: f64) {
        // No code panics while holding the lock, so a poisoned lock still protects complete data.
        self.loads.lock().unwrap_or_else(PoisonError::into_inner).count(shard, units);
    }

    /// Hands over all shards to warm successors, and then leaves the pool. Use this for a planned shutdown. In the
    /// meantime, the program must continue to handle [`Assignment`]s. After `timeout` the member leaves with the shards
    /// that it still owns, and returns their names; the list is empty if everything was handed over. The member leaves
    /// at once if no other member could take over.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the member has already left, or the error of the cluster.
    pub async fn drain(&self, timeout: Duration) -> Result<Vec<Bytes>> {
        self.ask(|done| MemberCommand::Drain { timeout, rest: RemainingShards::Lost, done }).await
    }

    /// Hands over all shards like [`drain`](Self::drain), but loses none. After `timeout`, or at once if no other member
    /// could take over, the program gets [`Assignment::Drain`] for the rest, and can save its state. The member leaves
    /// when all are released. Returns the shards that had no successor.
    ///
    /// # Errors
    /// Same as for [`drain`](Self::drain).
    pub async fn depart(&self, timeout: Duration) -> Result<Vec<Bytes>> {
        self.ask(|done| MemberCommand::Drain { timeout, rest: RemainingShards::Drained, done }).await
    }

    /// Leaves the pool at once. The cluster assigns the member's shards to others.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the member has already left, or the error of the cluster.
    pub async fn leave(&self) -> Result<()> {
        self.ask(|done| MemberCommand::Leave { done }).await
    }

    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<Result<T>>) -> MemberCommand) -> Result<T> {
        let (done, answer) = oneshot::channel();
        self.commands.send(command(done)).await.map_err(|_| self.gone())?;
        answer.await.map_err(|_| self.gone())?
    }

    fn gone(&self) -> Error {
        let (instance, pool) = (String::from_utf8_lossy(&self.instance), String::from_utf8_lossy(&self.pool));
        let what = format!("membership {instance:?} of pool {pool:?}");
        Error::NotHeld { what, cause: "it left, or was ended".into() }
    }
}
