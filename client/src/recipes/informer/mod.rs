//! Informer: keeps the decoded records of a range in memory, and updates them by a watch.
//!
//! # Model
//! The informer reads the range once, at one revision, and follows the changes from the next revision on. Its
//! records are always the state at one revision of the cluster ([`Snapshot::revision`]), and it goes through
//! all revisions in order. If the history that it needs after an interruption is compacted, the server sends
//! all records again; the informer compares them with those in memory, and readers only see the differences.
//!
//! # Guarantees
//! * Reading is local: it sends no request, does not wait and cannot fail.
//! * **The informer never becomes empty because of a failure.** While the cluster is unreachable, the last
//!   known records stay. [`age`](Informer::age) is an upper limit for their age.
//! * [`deltas`](Informer::deltas) delivers the current records, and then every change. A reader that is too
//!   slow gets the differences instead of each change, and misses no key.
//! * A value that cannot be decoded replaces nothing: the last valid one stays, and
//!   [`undecodable`](Informer::undecodable) names the key.
//! * Like every cache, the informer may be outdated. [`reached`](Informer::reached) waits for a revision, for example
//!   for that of the program's own write.
//!
//! # Failure model
//! A permanent rejection, for example because of a missing permission, is returned by [`synced`](Informer::synced) and
//! [`failure`](Informer::failure). The informer still tries again, at growing intervals, because an operator may remove
//! the cause. Every few seconds, the informer reads the cluster's revision linearizably. If the watch does not reach
//! that revision, the member that serves the watch is cut off, and the informer uses another one.
//!
//! ```no_run
//! use futures::StreamExt;
//! use oarlock_client::recipes::informer::{Delta, Informer};
//! use oarlock_client::{Client, prefix};
//!
//! # async fn example(client: Client) -> oarlock_client::Result<()> {
//! let services: Informer<String> = Informer::text(&client, prefix("/services/"));
//! services.synced().await?;
//! if let Some(service) = services.get("/services/mail") {
//!     println!("{} since revision {}", service.value, service.mod_revision);
//! }
//! let mut deltas = services.deltas();
//! while let Some(delta) = deltas.next().await {
//!     match delta {
//!         Delta::Upsert { item, .. } => println!("{:?} is {}", item.key, item.value),
//!         Delta::Remove { previous, .. } => println!("{:?} is gone", previous.key),
//!     }
//! }
//! # Ok(())
//! # }
//! ```

mod deltas;
mod state;
mod task;

pub use deltas::{Delta, Deltas};
pub use state::{Item, Snapshot};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::health::{MonitoredView, ViewStatus};
use crate::types::{KeyRange, KeyValue};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use state::InformerState;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use task::InformerTask;
use tokio::sync::{broadcast, watch};

/// Capacity of the queue of changes to a slow reader. A reader that misses changes gets differences.
const DELTAS_MAX: usize = 1024;

/// Function that converts a record into a value, or returns a message that says why that is impossible.
pub type Decode<T> = dyn Fn(&KeyValue) -> std::result::Result<T, String> + Send + Sync;

/// Cache of the records of a range, always up to date. Cheap to clone; the informer stops when the last clone is
/// dropped.
pub struct Informer<T> {
    inner: Arc<InformerInner<T>>,
}

impl<T> Clone for Informer<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

struct InformerInner<T> {
    client: Client,
    shared: Arc<SharedState<T>>,
    task: tokio::task::JoinHandle<()>,
    /// First key of the range, which names the informer in alarms.
    first_key: Bytes,
    /// True if the program answers from a file until the first read.
    has_saved_copy: AtomicBool,
}

impl<T: Send + Sync> MonitoredView for InformerInner<T> {
    fn status(&self) -> ViewStatus {
        let state = self.shared.state();
        ViewStatus {
            name: format!("the view of {:?}", String::from_utf8_lossy(&self.first_key)),
            has_content: state.is_synced() || self.has_saved_copy.load(Relaxed),
            age: state.confirmed.map(|at| at.elapsed()),
            failure: state.failure.clone(),
        }
    }
}

impl<T> Drop for InformerInner<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// State that readers and the task share.
struct SharedState<T> {
    state: Mutex<InformerState<T>>,
    /// Counter that changes whenever the state does.
    ticks: watch::Sender<u64>,
    deltas: broadcast::Sender<Delta<T>>,
}

impl<T> SharedState<T> {
    fn state(&self) -> MutexGuard<'_, InformerState<T>> {
        self.state.lock().expect("nobody panics while holding it")
    }

    fn tick(&self) {
        self.ticks.send_modify(|tick| *tick += 1);
    }
}

impl Informer<Bytes> {
    /// Creates an informer for values as bytes.
    pub fn raw(client: &Client, range: impl Into<KeyRange>) -> Self {
        Self::with(client, range, |record| Ok(record.value.clone()))
    }
}

impl Informer<String> {
    /// Creates an informer for values that are UTF-8 text.
    pub fn text(client: &Client, range: impl Into<KeyRange>) -> Self {
        Self::with(client, range, |record| {
            String::from_utf8(record.value.to_vec()).map_err(|error| error.to_string())
        })
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> Informer<T> {
    /// Creates an informer for values in JSON.
    pub fn json(client: &Client, range: impl Into<KeyRange>) -> Self {
        Self::with(client, range, |record| {
            serde_json::from_slice(&record.value).map_err(|error| error.to_string())
        })
    }
}

impl<T: Send + Sync + 'static> Informer<T> {
    /// Creates an informer for values that `decode` converts. `decode` must not block.
    pub fn with(
        client: &Client,
        range: impl Into<KeyRange>,
        decode: impl Fn(&KeyValue) -> std::result::Result<T, String> + Send + Sync + 'static,
    ) -> Self {
        let shared = Arc::new(SharedState {
            state: Mutex::new(InformerState::default()),
            ticks: watch::Sender::new(0),
            deltas: broadcast::Sender::new(DELTAS_MAX),
        });
        let range: KeyRange = range.into();
        let first_key = range.0.key.clone();
        let task = InformerTask::new(client.clone(), range, Box::new(decode), shared.clone());
        let task = tokio::spawn(task.run());

        let has_saved_copy = AtomicBool::new(false);
        let inner =
            Arc::new(InformerInner { client: client.clone(), shared, task, first_key, has_saved_copy });
        client.inner.health.add_view(Arc::<InformerInner<T>>::downgrade(&inner));
        Self { inner }
    }

    /// Lets the client be ready before the first read, because a file has the records.
    pub(crate) fn note_saved_copy(&self) {
        self.inner.has_saved_copy.store(true, Relaxed);
    }

    /// Returns the client that the informer uses.
    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// Waits until the records were read for the first time.
    ///
    /// # Errors
    /// Fails only if the cluster rejects the request permanently. While the cluster is unreachable, this waits.
    pub async fn synced(&self) -> Result<()> {
        self.wait(|state| match (&state.failure, state.is_synced()) {
            (_, true) => Some(Ok(())),
            (Some(error), false) if !error.is_passing() => Some(Err(error.clone())),
            (_, false) => None,
        })
        .await
    }

    /// Returns whether the records were read at least once. From then on, there are always records.
    pub fn is_synced(&self) -> bool {
        self.inner.shared.state().is_synced()
    }

    /// Returns a record by its key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Arc<Item<T>>> {
        self.inner.shared.state().items.get(key.as_ref()).cloned()
    }

    /// Returns all records in key order, at one revision.
    pub fn iter(&self) -> impl Iterator<Item = Arc<Item<T>>> + use<T> {
        self.snapshot().into_iter()
    }

    /// Returns all records at one revision. Taking a snapshot is cheap. If records change while you hold it, the map is
    /// copied once, without its records.
    pub fn snapshot(&self) -> Snapshot<T> {
        self.inner.shared.state().snapshot()
    }

    /// Returns the revision of the records; 0 before the first read.
    pub fn revision(&self) -> u64 {
        self.inner.shared.state().revision
    }

    /// Returns an upper limit for the age of the records: the time since the start of the last read whose revision the
    /// informer has reached. Returns `None` before the first read. The value stays within some seconds while the
    /// cluster is available, and grows while it is not.
    pub fn age(&self) -> Option<Duration> {
        self.inner.shared.state().confirmed.map(|at| at.elapsed())
    }

    /// Waits until the records have an [age](Self::age), whatever fails meanwhile.
    pub(crate) async fn confirmed(&self) {
        self.wait(|state| state.confirmed).await;
    }

    /// Returns why the informer cannot be updated at the moment, if it cannot.
    pub fn failure(&self) -> Option<Error> {
        self.inner.shared.state().failure.clone()
    }

    /// Returns the keys whose current value cannot be decoded, with the reason.
    pub fn undecodable(&self) -> BTreeMap<Bytes, String> {
        self.inner.shared.state().undecodable.clone()
    }

    /// Returns a stream of the current records, as upserts, and of every change from then on. Before the first read,
    /// there are no records.
    pub fn deltas(&self) -> Deltas<T> {
        Deltas::new(self.inner.shared.clone())
    }

    /// Waits until the records have at least this revision. For example, after `cache.reached(written.revision)` the
    /// program's own write is visible.
    pub async fn reached(&self, revision: u64) {
        self.wait(|state| (state.revision >= revision).then_some(())).await;
    }

    /// Waits until `condition` returns a value for the records, which are read first if necessary. States
    /// that follow each other quickly may be skipped.
    pub async fn until<R>(&self, mut condition: impl FnMut(&Snapshot<T>) -> Option<R>) -> R {
        self.wait(|state| if state.is_synced() { condition(&state.snapshot()) } else { None }).await
    }

    async fn wait<R>(&self, mut condition: impl FnMut(&InformerState<T>) -> Option<R>) -> R {
        let mut ticks = self.inner.shared.ticks.subscribe();
        loop {
            ticks.mark_unchanged();
            if let Some(found) = condition(&self.inner.shared.state()) {
                return found;
            }
            // `self` keeps the sender alive.
            let _ = ticks.changed().await;
        }
    }
}
