//! Routing: a cache of each shard's owner, kept up to date in the background.
//!
//! A stream from the cluster delivers the changes since the cache's version, so that a reconnection costs
//! only what was missed, not the whole table. While the cluster is unreachable, the cache continues to
//! answer; [`Routes::age`] returns the time since the last message. Routes may be out of date at any time.
//! Owners therefore check their tokens, and send misdirected clients to the right one ([`WrongOwner`]).

mod table;
mod table_file;
mod update_task;

pub use table::{Endpoint, Primary, Route, RouteUpdate, Secondary};

use super::slots::slot_name;
use super::wrong_owner::WrongOwner;
use crate::client::Client;
use crate::error::Result;
use crate::health::{MonitoredView, ViewStatus};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use oarlock_proto::v1;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;
use table::RoutingTable;
use tokio::sync::{broadcast, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_stream::wrappers::{BroadcastStream, errors::BroadcastStreamRecvError};

/// Capacity of the queue to a slow listener. A listener that has missed updates gets an update that says that all
/// routes may have changed.
const UPDATES_MAX: usize = 1024;

/// Cache of a pool's routes. Cheap to clone; all clones share one cache and one stream, which end with the last clone.
#[derive(Clone)]
pub struct Routes {
    shared: Arc<RoutesInner>,
}

struct RoutesInner {
    pool: Bytes,
    cache: Arc<RouteCache>,
    task: Option<AbortHandle>,
}

/// The cached routes, shared by the handles and the task.
struct RouteCache {
    table: RwLock<RoutingTable>,
    /// Time of the cluster's last message; `None` before the first one.
    last_message: watch::Sender<Option<Instant>>,
    updates: broadcast::Sender<RouteUpdate>,
}

/// Builder of a routing cache.
#[must_use = "nothing happens until it is awaited"]
pub struct RoutesBuilder {
    client: Client,
    pool: Bytes,
    file: Option<PathBuf>,
}

/// Pool that a program wants to join, or whose members it wants to reach. Created by [`Client::pool`].
#[derive(Clone)]
pub struct PoolRef {
    pub(super) client: Client,
    pub(super) pool: Bytes,
}

impl Client {
    /// Returns a pool by name, to join it or to reach its members: `client.pool("carts").routes().await?`. To administer pools, use
    /// [`pools`](Self::pools).
    pub fn pool(&self, name: impl Into<Bytes>) -> PoolRef {
        PoolRef { client: self.clone(), pool: name.into() }
    }
}

impl PoolRef {
    /// Returns a cache of the pool's routes.
    pub fn routes(&self) -> RoutesBuilder {
        RoutesBuilder { client: self.client.clone(), pool: self.pool.clone(), file: None }
    }
}

impl RoutesBuilder {
    /// Stores the routes in this file, too, and loads them at the start, so that a program can start while the cluster
    /// is unreachable. The file is written at most once a second.
    pub fn persist(mut self, file: impl Into<PathBuf>) -> Self {
        self.file = Some(file.into());
        self
    }

    /// Starts the cache. Waits for the first table from the cluster, unless the file contains one.
    ///
    /// # Errors
    /// The rejection by the cluster; [`Error::NotProposed`](crate::Error::NotProposed) if the cluster does
    /// not answer within the client's deadline; [`Error::Invalid`](crate::Error::Invalid) if the file is
    /// damaged.
    pub async fn start(self) -> Result<Routes> {
        let kept = self.file.as_deref().map(table_file::read).transpose()?.flatten();
        let is_known = kept.is_some();
        let cache = Arc::new(RouteCache::new(kept.unwrap_or_default()));
        let health = self.client.inner.health.clone();
        let (task, first) = update_task::begin(self.client, self.pool.clone(), self.file, cache.clone());
        let routes = Routes { shared: Arc::new(RoutesInner { pool: self.pool, cache, task: Some(task) }) };
        health.add_view(Arc::<RoutesInner>::downgrade(&routes.shared));
        if !is_known {
            first.wait().await?;
        }
        Ok(routes)
    }
}

impl std::future::IntoFuture for RoutesBuilder {
    type Output = Result<Routes>;
    type IntoFuture = futures::future::BoxFuture<'static, Result<Routes>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}

impl Routes {
    /// Creates routes without a task. They are updated through the returned feed; see [`fake`](super::fake).
    pub(super) fn without_task(pool: Bytes) -> (Self, RouteFeed) {
        let cache = Arc::new(RouteCache::new(RoutingTable::default()));
        let feed = RouteFeed { cache: cache.clone() };
        (Self { shared: Arc::new(RoutesInner { pool, cache, task: None }) }, feed)
    }

    /// Returns the name of the pool.
    pub fn pool(&self) -> &Bytes {
        &self.shared.pool
    }

    /// Returns the route to a shard, as far as it is known; `None` if there is no such shard.
    pub fn lookup(&self, shard: impl AsRef<[u8]>) -> Option<Route> {
        self.read().lookup(shard.as_ref())
    }

    /// Returns the route to a key's slot; `None` if the pool has no slots.
    pub fn lookup_key(&self, key: impl AsRef<[u8]>) -> Option<Route> {
        let table = self.read();
        let slot = table.slot(key.as_ref())?;
        table.lookup(&slot_name(slot))
    }

    /// Returns the slot of a key, computed by [`slot_of`](super::slot_of); `None` if the pool has no slots, or is not
    /// known yet.
    pub fn slot_of(&self, key: impl AsRef<[u8]>) -> Option<u32> {
        self.read().slot(key.as_ref())
    }

    /// Returns the pool's number of slots; 0 if its shards have names.
    pub fn slots(&self) -> u32 {
        self.read().slots
    }

    /// Returns all routes, ordered by the names of the shards.
    pub fn all(&self) -> Vec<Route> {
        self.read().routes()
    }

    /// Returns all members, ordered by name.
    pub fn members(&self) -> Vec<Endpoint> {
        self.read().members()
    }

    /// Returns the revision of the routes; 0 if nothing is known yet.
    pub fn version(&self) -> u64 {
        self.read().version
    }

    /// Returns the time since the cluster's last message; `None` if there was none, for example after a start from a
    /// file. If this is more than some seconds, the cluster is unreachable.
    pub fn age(&self) -> Option<Duration> {
        self.shared.cache.last_message.borrow().map(|last_message| last_message.elapsed())
    }

    /// Returns a stream of changes from now on. If a listener is too slow, it gets an update that says that all routes
    /// may have changed.
    pub fn changes(&self) -> impl Stream<Item = RouteUpdate> + Send + Unpin + 'static {
        let cache = self.shared.cache.clone();
        let updates = BroadcastStream::new(cache.updates.subscribe());
        updates.map(move |update| {
            update.unwrap_or_else(|BroadcastStreamRecvError::Lagged(_)| RouteUpdate {
                version: cache.read().version,
                shards: Vec::new(),
                whole: true,
            })
        })
    }

    /// Waits until `found` returns a value for the current routes.
    pub async fn wait_for<T>(&self, mut found: impl FnMut(&Self) -> Option<T>) -> T {
        let mut changes = self.changes();
        loop {
            if let Some(found) = found(self) {
                return found;
            }
            // The sender exists as long as this handle.
            changes.next().await;
        }
    }

    /// Uses the owner that a server's error names, until the cluster reports something newer. Returns `false` if the
    /// error is older than the known route, or names no owner.
    pub fn correct(&self, wrong: &WrongOwner) -> bool {
        let Some(owner) = &wrong.new_owner else { return false };
        if wrong.pool.as_bytes() != self.shared.pool {
            return false;
        }
        let shard = Bytes::copy_from_slice(wrong.shard.as_bytes());
        let at = Endpoint {
            instance: Bytes::copy_from_slice(owner.instance.as_bytes()),
            address: owner.address.clone(),
            ..Endpoint::default()
        };
        let cache = &self.shared.cache;
        let corrected = cache.write().correct(&shard, wrong.epoch, at);
        if corrected {
            let version = cache.read().version;
            let _ = cache.updates.send(RouteUpdate { version, shards: vec![shard], whole: false });
        }
        corrected
    }

    fn read(&self) -> RwLockReadGuard<'_, RoutingTable> {
        self.shared.cache.read()
    }
}

impl std::fmt::Debug for Routes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let pool = String::from_utf8_lossy(&self.shared.pool);
        f.debug_struct("Routes").field("pool", &pool).field("version", &self.version()).finish()
    }
}

impl MonitoredView for RoutesInner {
    fn status(&self) -> ViewStatus {
        let age = self.cache.last_message.borrow().map(|last_message| last_message.elapsed());
        ViewStatus {
            name: format!("the routing table of {:?}", String::from_utf8_lossy(&self.pool)),
            has_content: age.is_some() || self.cache.read().version > 0,
            age,
            failure: None,
        }
    }
}

impl Drop for RoutesInner {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Feed that updates routes directly, without a cluster.
pub(super) struct RouteFeed {
    cache: Arc<RouteCache>,
}

impl RouteFeed {
    /// Applies a response as if the cluster had sent it.
    pub(super) fn take(&self, response: v1::RouteResponse) {
        self.cache.take(response);
    }
}

impl RouteCache {
    fn new(table: RoutingTable) -> Self {
        let (last_message, _) = watch::channel(None);
        let (updates, _) = broadcast::channel(UPDATES_MAX);
        Self { table: RwLock::new(table), last_message, updates }
    }

    /// Applies a response of the cluster. Returns whether the routes have changed.
    fn take(&self, response: v1::RouteResponse) -> bool {
        let update = self.write().apply(response);
        self.last_message.send_replace(Some(Instant::now()));
        let is_changed = update.is_some();
        if let Some(update) = update {
            // Fails if there are no listeners.
            let _ = self.updates.send(update);
        }
        is_changed
    }

    fn read(&self) -> RwLockReadGuard<'_, RoutingTable> {
        // No code panics while holding the lock, so a poisoned lock still protects complete data.
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> std::sync::RwLockWriteGuard<'_, RoutingTable> {
        self.table.write().unwrap_or_else(PoisonError::into_inner)
    }
}
