//! Limits the work that a flood begins before the other tasks of a thread run.
//!
//! The runtime runs ready tasks in the order of their arrival, and a request needs several of them in sequence. If
//! thousands were ready at once, each step of a keep-alive would wait for all of them.

use tokio::sync::Semaphore;
use tokio::task::yield_now;

/// Number of connections or calls that begin in one turn.
pub const BEGINNINGS_PER_TURN: usize = 8;
/// Size of data that takes about as long as beginning a call, in bytes.
pub const BYTES_PER_BEGINNING: usize = 32 << 10;

/// Queue of work that waits for its turn, in the order of its arrival.
#[derive(Debug)]
pub struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Self {
        Self(Semaphore::new(BEGINNINGS_PER_TURN))
    }
}

impl Turns {
    /// Creates a queue that keeps up with a listener. A turn lasts two passes over the ready tasks, and the listener accepts
    /// connections in each.
    pub fn for_connections() -> Self {
        Self(Semaphore::new(2 * BEGINNINGS_PER_TURN))
    }

    /// Waits until a connection or a call may begin.
    pub async fn wait(&self) {
        self.wait_with_bytes(0).await;
    }

    /// Waits until these bytes may be decoded or encoded. Many of them get a turn of their own.
    pub async fn wait_with_bytes(&self, bytes: usize) {
        let share = (bytes / BYTES_PER_BEGINNING).clamp(1, BEGINNINGS_PER_TURN);
        let _turn = self.0.acquire_many(share as u32).await.expect("the semaphore is never closed");
        yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[tokio::test]
    async fn other_tasks_run_within_a_flood() {
        const FLOOD: usize = 50;
        for (bytes, per_turn) in [(0, BEGINNINGS_PER_TURN), (1 << 20, 1)] {
            let turns = Arc::new(Turns::default());
            let begun = Arc::new(AtomicUsize::new(0));
            for _ in 0..FLOOD {
                let turns = turns.clone();
                let begun = begun.clone();
                tokio::spawn(async move {
                    turns.wait_with_bytes(bytes).await;
                    begun.fetch_add(1, Relaxed);
                });
            }

            let mut seen = 0;
            while seen < FLOOD {
                yield_now().await;
                let before = std::mem::replace(&mut seen, begun.load(Relaxed));
                assert!(seen - before <= 2 * per_turn, "from {before} to {seen}");
            }
        }
    }
}
