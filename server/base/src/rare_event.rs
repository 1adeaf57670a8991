//! Waiting for a rare event beside frequent work, such as for a shutdown beside requests.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

/// Waker that remembers a wake-up, and passes it on to the task.
struct WakeFlag {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        self.task.wake_by_ref();
    }
}

/// Waits for an event, and polls it only when it has woken the task itself. Each poll of a cancellation token takes locks.
pub async fn wait<F: Future>(event: F) -> F::Output {
    let mut event = pin!(event);
    let mut last: Option<Arc<WakeFlag>> = None;
    std::future::poll_fn(|context| {
        if last
            .as_ref()
            .is_some_and(|flag| flag.task.will_wake(context.waker()) && !flag.is_woken.load(SeqCst))
        {
            return Poll::Pending;
        }
        let flag = last
            .insert(Arc::new(WakeFlag { is_woken: AtomicBool::new(false), task: context.waker().clone() }));
        event.as_mut().poll(&mut Context::from_waker(&Waker::from(flag.clone())))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn an_event_with_several_steps_reaches_the_task_that_polled_last() {
        let mut waiting = Box::pin(wait(async {
            for _ in 0..3 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }));
        assert!(waiting.as_mut().now_or_never().is_none());
        oarlock_wait::finished("the task is woken", tokio::spawn(waiting)).await.expect("no panic");
    }
}
