//! Handler for assignments: callbacks instead of a stream.

use super::assignment::{Assignment, ShardLoss};
use super::member::{Member, MemberHandle};
use crate::error::Result;
use crate::shutdown::as_running_work;
use crate::types::Token;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::task::JoinHandle;

/// Callbacks of a program for its shards. Callbacks for the same shard run in sequence; those for different shards run
/// concurrently. [`lost`](Self::lost) and [`cancelled`](Self::cancelled) do not wait: they run at once, and a callback
/// that is still running for the shard is dropped at its next await.
pub trait Handler: Send + Sync + 'static {
    /// The member owns the shard from now on. Start the work on it and return. Work that continues in the background
    /// must call [`Owned::token`](super::Owned::token) before each of its actions. Spawn it with [`as_running_work`], so
    /// that it gets locks during a shutdown.
    fn assigned(&self, shard: Bytes, token: Token) -> impl Future<Output = ()> + Send;

    /// The member will own the shard soon: warm up. When this returns, the member is reported as ready.
    fn prepare(&self, shard: Bytes, deadline: SystemTime) -> impl Future<Output = ()> + Send {
        let _ = (shard, deadline);
        async {}
    }

    /// The member will not get the shard, because the move was cancelled.
    fn cancelled(&self, shard: Bytes) -> impl Future<Output = ()> + Send {
        let _ = shard;
        async {}
    }

    /// Finish the work on the shard and stop. When this returns, the shard is released. `to` is the next
    /// owner, which is warm.
    fn drain(&self, shard: Bytes, to: Option<Bytes>, deadline: SystemTime)
    -> impl Future<Output = ()> + Send;

    /// The member does not own the shard any more, and has not released it: stop at once.
    fn lost(&self, shard: Bytes, cause: ShardLoss) -> impl Future<Output = ()> + Send;

    /// Keep a copy of the shard. When this returns, the copy is reported as ready.
    fn copy(&self, shard: Bytes) -> impl Future<Output = ()> + Send {
        let _ = shard;
        async {}
    }

    /// Stop keeping a copy of the shard.
    fn copy_dropped(&self, shard: Bytes) -> impl Future<Output = ()> + Send {
        let _ = shard;
        async {}
    }
}

impl Member {
    /// Calls the handler for each assignment until the member has left.
    ///
    /// # Errors
    /// The error that ended the member: the pool does not exist any more, or rejects the member.
    pub async fn run(mut self, handler: impl Handler) -> Result<()> {
        let handler = Arc::new(handler);
        let mut running: BTreeMap<Bytes, CallbackTask> = BTreeMap::new();
        let outcome = loop {
            let assignment = match self.next().await {
                Some(Ok(assignment)) => assignment,
                Some(Err(error)) => break Err(error),
                None => break Ok(()),
            };
            running.retain(|_, task| !task.0.is_finished());
            let shard = assignment.shard().clone();
            let before = running.remove(&shard);
            if let Some(before) = before.as_ref().filter(|_| replaces_earlier(&assignment)) {
                before.0.abort();
            }
            let (handler, handle) = (handler.clone(), self.handle());
            let task = tokio::spawn(async move {
                if let Some(mut before) = before {
                    // The earlier callback was aborted or has finished. Its result does not matter.
                    let _ = (&mut before.0).await;
                }
                as_running_work(run_callback(&*handler, &handle, assignment)).await;
            });
            running.insert(shard, CallbackTask(task));
        };
        for (_, mut task) in running {
            let _ = (&mut task.0).await;
        }
        outcome
    }
}

/// Task of a shard's latest callback, which also waits for the earlier one. Dropping it ends both.
struct CallbackTask(JoinHandle<()>);

impl Drop for CallbackTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns whether this assignment makes a running callback for the same shard pointless.
fn replaces_earlier(assignment: &Assignment) -> bool {
    match assignment {
        Assignment::Lost { .. } | Assignment::Cancelled { .. } | Assignment::CopyDropped { .. } => true,
        Assignment::Keep { .. } => true,
        Assignment::Assigned { .. }
        | Assignment::Prepare { .. }
        | Assignment::Drain { .. }
        | Assignment::Copy { .. } => false,
    }
}

async fn run_callback(handler: &impl Handler, handle: &MemberHandle, assignment: Assignment) {
    // An error of the server needs no handling here, because the next assignments show its consequence.
    match assignment {
        Assignment::Assigned { shard, token } => handler.assigned(shard, token).await,
        Assignment::Prepare { shard, deadline } => {
            handler.prepare(shard.clone(), deadline).await;
            let _ = handle.ready(shard).await;
        }
        Assignment::Cancelled { shard } => handler.cancelled(shard).await,
        Assignment::Drain { shard, to, deadline } => {
            handler.drain(shard.clone(), to, deadline).await;
            let _ = handle.release(shard).await;
        }
        Assignment::Keep { shard } => {
            // The drain was dropped at an await, or has finished. In both cases, the work on the shard has to start
            // again.
            if let Ok(token) = handle.token(&shard) {
                handler.assigned(shard, token).await;
            }
        }
        Assignment::Lost { shard, cause, .. } => handler.lost(shard, cause).await,
        Assignment::Copy { shard } => {
            handler.copy(shard.clone()).await;
            let _ = handle.ready(shard).await;
        }
        Assignment::CopyDropped { shard } => handler.copy_dropped(shard).await,
    }
}
