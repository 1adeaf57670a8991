//! Graceful shutdown of client connections before a planned stop. Clients are told to go to other members while the
//! node still serves everything. Only after their calls in progress have finished may the node refuse requests.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// Time after which a call no longer delays the shutdown. Longer calls, such as watches and waiting for a lock, may
/// never end.
const CALL_GRACE: Duration = Duration::from_secs(1);
/// Maximum time that the shutdown waits for calls. Without a quorum, writes would never finish.
const PATIENCE: Duration = Duration::from_secs(3);

/// Shutdown signal that all client connections share. A connection can also be closed alone.
#[derive(Clone, Debug, Default)]
pub struct ConnectionShutdown {
    begun: CancellationToken,
    busy: TaskTracker,
}

/// Guard that delays the shutdown until it is dropped.
pub type ShutdownGuard = TaskTrackerToken;

impl ConnectionShutdown {
    /// Creates the signal for one connection, which is closed with all others or alone.
    pub fn for_connection(&self) -> Self {
        Self { begun: self.begun.child_token(), busy: self.busy.clone() }
    }

    /// Begins the shutdown, and does not wait for calls in progress.
    pub fn begin(&self) {
        self.begun.cancel();
    }

    /// Begins the shutdown. Completes when the calls in progress have finished or take too long.
    pub async fn close(&self) {
        self.begin();
        self.busy.close();
        // After the time limit, the node refuses what is left.
        let _ = timeout(PATIENCE, self.busy.wait()).await;
    }

    /// Returns true once the shutdown has begun.
    pub fn has_begun(&self) -> bool {
        self.begun.is_cancelled()
    }

    /// Completes when the shutdown begins.
    pub fn wait_for_begin(&self) -> WaitForCancellationFutureOwned {
        self.begun.clone().cancelled_owned()
    }

    /// Delays the shutdown until the guard is dropped.
    pub fn guard(&self) -> ShutdownGuard {
        self.busy.token()
    }

    /// Runs `work` to its end. The guard delays the shutdown meanwhile, but not if `work` takes long.
    pub async fn finish<T>(busy: ShutdownGuard, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(done) = timeout(CALL_GRACE, work.as_mut()).await {
            return done;
        }
        drop(busy);
        work.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn what_is_short_is_waited_for_and_a_watch_is_not() {
        let closing = ConnectionShutdown::default();
        let watch = tokio::spawn(ConnectionShutdown::finish(closing.guard(), std::future::pending::<()>()));
        let (begun, busy) = (Instant::now(), closing.guard());
        let write = tokio::spawn(ConnectionShutdown::finish(busy, async {
            sleep(CALL_GRACE / 2).await;
            Instant::now()
        }));
        closing.close().await;
        let took = begun.elapsed();
        assert!(write.is_finished() && !watch.is_finished());
        assert!(took >= CALL_GRACE && took < PATIENCE, "{took:?}");
        watch.abort();
    }
}
