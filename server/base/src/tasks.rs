//! Asynchronous tasks of one node. All of them are started here and end with the node, so that a test can run several
//! nodes in one process and stop each of them.

use std::future::Future;
use std::io;
use tokio::net::TcpListener;
use tokio::runtime;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Starts tasks on the node's runtime. Clones share the same tasks.
#[derive(Clone)]
pub struct Tasks {
    runtime: runtime::Handle,
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl Tasks {
    /// Creates an empty group of tasks on this runtime.
    pub fn new(runtime: runtime::Handle) -> Self {
        Self { runtime, tracker: TaskTracker::new(), stop: CancellationToken::new() }
    }

    /// Runs a task until it completes or the node stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tracker.spawn_on(
            async move {
                tokio::select! {
                    () = task => {}
                    () = crate::rare_event::wait(stop.cancelled()) => {}
                }
            },
            &self.runtime,
        );
    }

    /// Runs a blocking job on a thread for such jobs. It is not interrupted when the node stops.
    ///
    /// # Panics
    /// Panics if `job` does.
    pub async fn blocking<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        self.tracker
            .spawn_blocking_on(job, &self.runtime)
            .await
            .expect("a blocking job is never cancelled, and a panic stops the node")
    }

    /// Completes when the node begins to stop.
    pub async fn stopping(&self) {
        self.stop.cancelled().await;
    }

    /// Creates a subgroup: it ends with this group, and can be stopped earlier on its own.
    pub fn subgroup(&self) -> Self {
        Self { runtime: self.runtime.clone(), tracker: self.tracker.clone(), stop: self.stop.child_token() }
    }

    /// Returns a clone that starts its tasks on another runtime.
    pub fn on(&self, runtime: runtime::Handle) -> Self {
        Self { runtime, ..self.clone() }
    }

    /// Lets this group's runtime wait for the listener's connections, instead of the one that has bound it.
    ///
    /// # Errors
    /// The system cannot watch the socket.
    pub fn adopt(&self, listener: TcpListener) -> io::Result<TcpListener> {
        let _entered = self.runtime.enter();
        TcpListener::from_std(listener.into_std()?)
    }

    /// Stops all tasks without waiting for their end.
    pub fn stop(&self) {
        self.stop.cancel();
        self.tracker.close();
    }

    /// Completes when all tasks have ended after [`stop`](Self::stop).
    pub async fn stopped(&self) {
        self.tracker.wait().await;
    }
}
