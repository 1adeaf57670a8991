//! Runs clients of Oarlock's client library, each on a thread of its own.
//!
//! Tasks of the library, such as keep-alives and reconnecting, are a part of the test. When a client dies or is paused,
//! they must stop, too, as in a killed process or during a garbage collection. So the client's runtime is dropped, or
//! its only thread sleeps.

pub(super) use crate::door::{ANY_MEMBER as ANY, library_failure as failure};

use super::WorkloadContext;
use futures::future::BoxFuture;
use oarlock_client::{Client, Error, Session};
use oarlock_faults::history::Journal;
use rand::Rng;
use serde_json::{Value, json};
use std::future::Future;
use std::time::Duration;
use tokio::sync::oneshot;

/// Time to open a connection.
const CONNECT: Duration = Duration::from_secs(1);

/// Runs clients one after the other until the run is over. Everything that a client leaves behind, such as an open
/// session, stops without another message.
pub(super) fn lives(
    context: WorkloadContext,
    life: impl AsyncFn(&mut WorkloadContext) + Send + 'static,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // Dropped together with this future, so that the thread also ends when the run drops its clients.
        let (_running, stopped) = oneshot::channel();
        let (done, finished) = oneshot::channel();
        let client = move || {
            on_this_thread(context, &life, stopped);
            // An error means that the run has dropped its clients.
            let _ = done.send(());
        };
        if std::thread::Builder::new().name("client".into()).spawn(client).is_ok() {
            let _ = finished.await;
        }
    })
}

fn on_this_thread(
    mut context: WorkloadContext,
    life: &impl AsyncFn(&mut WorkloadContext),
    mut stopped: oneshot::Receiver<()>,
) {
    while !context.is_over() {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
        let given_up = runtime.block_on(async {
            tokio::select! {
                () = life(&mut context) => false,
                _ = &mut stopped => true,
            }
        });
        runtime.shutdown_background();
        if given_up {
            return;
        }
    }
}

/// Pauses the whole client for a random time between a third of its session's timeout and `most` times the timeout. Its
/// connections stay open.
pub(super) fn freeze(context: &mut WorkloadContext, timeout: Duration, most: f64) {
    let time = timeout.mul_f64(context.chance.random_range(0.3..most));
    freeze_for(context, time);
}

/// Pauses the whole client for this time.
pub(super) fn freeze_for(context: &mut WorkloadContext, time: Duration) {
    let pending = context.process.invoke("freeze", None, json!({ "ms": time.as_millis() as u64 }), ANY);
    std::thread::sleep(time);
    pending.ok(json!({}));
}

/// Connects a client that knows all members. Returns `None` after a short pause if no member answers.
pub(super) async fn connect(context: &WorkloadContext) -> Option<Client> {
    let members = context.common.addresses.borrow().clone();
    let builder = context.library_builder().deadline(context.common.patience).connect_timeout(CONNECT);
    let connected = builder.connect(members.iter().map(|member| member.endpoint.clone())).await;
    if connected.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    connected.ok()
}

/// Connects a client that only uses the current member.
pub(super) async fn connect_to_member(context: &WorkloadContext) -> Option<Client> {
    let builder =
        Client::builder().deadline(context.common.patience).connect_timeout(CONNECT).discover(false);
    builder.connect([context.address().endpoint]).await.ok()
}

/// Opens a session.
pub(super) async fn open(
    context: &mut WorkloadContext,
    client: &Client,
    timeout: Duration,
) -> Option<Session> {
    let input = json!({ "timeout_ms": timeout.as_millis() as u64 });
    let told = |session: &Session| json!({ "session": session.id(), "timeout_ms": session.timeout().as_millis() as u64 });
    record(context, "open", None, input, client.session().timeout(timeout).open(), told).await.ok()
}

/// Closes a session, as a program does before it ends.
pub(super) async fn close(context: &mut WorkloadContext, session: Session) {
    let input = json!({ "session": session.id() });
    let _ = record(context, "close", None, input, session.close(), |()| json!({})).await;
}

/// Runs an operation of the library, and records its beginning and end in the history.
pub(super) async fn record<T>(
    context: &mut WorkloadContext,
    f: &str,
    key: Option<&str>,
    input: Value,
    call: impl Future<Output = Result<T, Error>>,
    result: impl FnOnce(&T) -> Value,
) -> Result<T, Error> {
    let pending = context.process.invoke(f, key, input, ANY);
    let answer = call.await;
    pending.settle(answer.as_ref().map(result).map_err(failure));
    if answer.is_err() {
        // Without this pause, a client that fails at once would fill the history with failures.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    answer
}

/// Returns the time until which a client may rely on a promise, in microseconds since the start of the run. The clock
/// is read first, so the time is never later than the holder's own.
pub(super) fn valid_until(journal: &Journal, valid_for: impl FnOnce() -> Duration) -> u64 {
    let now = journal.now();
    now.saturating_add(u64::try_from(valid_for().as_micros()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_test_cluster::{eventually, stays_pending};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    use tokio::sync::watch;

    fn context(directory: &tempfile::TempDir, over: watch::Receiver<bool>) -> WorkloadContext {
        WorkloadContext::for_test(&directory.path().join("history"), over)
    }

    #[tokio::test]
    async fn a_life_takes_with_it_what_it_began() {
        let directory = tempfile::tempdir().expect("a directory");
        let (stop, over) = watch::channel(false);
        let begun = Arc::new(AtomicU64::new(0));
        let counted = begun.clone();
        let client = lives(context(&directory, over), async move |_context: &mut WorkloadContext| {
            // Only the test, this closure, and the tasks that lives leave behind hold the counter.
            assert_eq!(Arc::strong_count(&counted), 2, "a task of an earlier life still exists");
            let held = counted.clone();
            tokio::spawn(async move {
                let _held = held;
                std::future::pending::<()>().await;
            });
            tokio::task::yield_now().await;
            if counted.fetch_add(1, Relaxed) == 9 {
                stop.send_replace(true);
            }
        });
        client.await;
        assert_eq!(begun.load(Relaxed), 10, "one life after another, until it is over");
    }

    #[tokio::test]
    async fn nothing_of_a_client_runs_while_it_is_frozen() {
        let directory = tempfile::tempdir().expect("a directory");
        let (stop, over) = watch::channel(false);
        let ticks = Arc::new(AtomicU64::new(0));
        let counted = ticks.clone();
        let client = lives(context(&directory, over), async move |context: &mut WorkloadContext| {
            let ticks = counted.clone();
            tokio::spawn(async move {
                loop {
                    tokio::task::yield_now().await;
                    ticks.fetch_add(1, Relaxed);
                }
            });
            eventually("the task runs", async || counted.load(Relaxed) > 0).await;
            let before = counted.load(Relaxed);
            freeze(context, Duration::from_millis(100), 1.0);
            assert_eq!(counted.load(Relaxed), before);
            stop.send_replace(true);
        });
        client.await;
        assert!(ticks.load(Relaxed) > 0);
    }

    #[tokio::test]
    async fn a_client_that_is_given_up_ends() {
        let directory = tempfile::tempdir().expect("a directory");
        let (stop, over) = watch::channel(false);
        let alive = Arc::new(());
        let held = alive.clone();
        let client = lives(context(&directory, over), async move |_context: &mut WorkloadContext| {
            let _held = &held;
            std::future::pending::<()>().await;
        });
        assert!(stays_pending(Duration::from_millis(20), client).await);
        eventually("its thread ends", async || Arc::strong_count(&alive) == 1).await;
        drop(stop);
    }
}
