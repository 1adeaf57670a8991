//! Turns for responses that take long to build, on the threads that also serve keep-alives.

use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

/// Completes when the caller may build a large response.
///
/// Such a response can take a millisecond. If all that wait were built in a row, keep-alives would wait for hundreds of
/// them. So the callers pass one by one, and the sockets and the core run in between.
pub async fn wait_for_turn() {
    static TURN: Semaphore = Semaphore::const_new(1);
    // This is a task, because the caller may have to wait for the turn of its own client, which must hold up nobody else.
    let pass = tokio::spawn(async {
        let _turn = TURN.acquire().await;
        tokio::task::yield_now().await;
    });
    let _ = AbortOnDropHandle::new(pass).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[tokio::test]
    async fn other_tasks_run_between_large_responses() {
        let built = Arc::new(AtomicUsize::new(0));
        for _ in 0..100 {
            let built = built.clone();
            tokio::spawn(async move {
                wait_for_turn().await;
                built.fetch_add(1, Relaxed);
            });
        }

        let mut seen = 0;
        while seen < 100 {
            tokio::task::yield_now().await;
            let before = std::mem::replace(&mut seen, built.load(Relaxed));
            assert!(seen - before <= 2, "{} were built in a row", seen - before);
        }
    }
}
