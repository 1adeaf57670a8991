//! Waiting during the pause after a failover or a recovery, in which the cluster grants no locks.

use super::{Session, SessionBuilder};
use std::time::Duration;

impl SessionBuilder {
    /// Sets whether [`try_acquire`](crate::Lock::try_acquire) and `try_lead` wait beyond the client's deadline for the
    /// end of the pause after a failover or a recovery. Default: yes, unless the program has set a deadline.
    pub fn outlast_pause(mut self, outlasts_pause: bool) -> Self {
        self.outlasts_pause = outlasts_pause;
        self
    }
}

impl Session {
    /// Waits until the cluster next refuses an operation of this session because of the pause after a failover or a
    /// recovery, and returns the estimated rest of that pause. The session repeats the operation by itself. Returns
    /// `None` when the session ends.
    pub async fn paused(&self) -> Option<Duration> {
        let mut pause_left = self.shared.pause_left.clone();
        pause_left.mark_unchanged();
        pause_left.changed().await.ok()?;
        Some(*pause_left.borrow())
    }

    /// Runs a request for a lock until the client's deadline; `None` if that passes first.
    pub(crate) async fn within_deadline<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(request);
        loop {
            tokio::select! {
                biased;
                result = &mut request => return Some(result),
                // Each refusal restarts the deadline. Adding the whole rest of the pause would hide an outage as long.
                Some(_) = self.paused(), if self.shared.outlasts_pause => {}
                () = tokio::time::sleep(self.deadline()) => return None,
            }
        }
    }
}
