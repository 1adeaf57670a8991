//! Workers that share the shards of a pool, and a record of the routes that clients receive.
//!
//! Each worker has a runtime of its own, so that a test can stop it abruptly, like a crashed process.

use bytes::Bytes;
use oarlock_client::pool::{Handler, MemberHandle, ShardLoss};
use oarlock_client::wire::{self, pools_client::PoolsClient, route_change::Change, route_response::Kind};
use oarlock_client::{Client, Token};
use oarlock_test_cluster::PATIENCE;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};
use tokio::runtime::Runtime;
use tonic::transport::Endpoint;

/// Current worker of each shard, according to the workers themselves.
#[derive(Clone, Default)]
pub struct ActiveWorkers(Arc<Mutex<BTreeMap<Bytes, (String, u64)>>>);

impl ActiveWorkers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Bytes, (String, u64)>> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Records that a worker begins to work on a shard.
    ///
    /// # Panics
    /// If another worker still works on the shard.
    fn begin(&self, shard: Bytes, worker: &str, epoch: u64) {
        let before = self.lock().insert(shard.clone(), (worker.to_owned(), epoch));
        assert!(
            before.as_ref().is_none_or(|(other, _)| other == worker),
            "{worker} begins on {shard:?} under {epoch} while {before:?} works on it"
        );
    }

    fn end(&self, shard: &Bytes, worker: &str) {
        let mut active = self.lock();
        if active.get(shard).is_some_and(|(who, _)| who == worker) {
            active.remove(shard);
        }
    }

    fn end_all(&self, worker: &str) {
        self.lock().retain(|_, (who, _)| who != worker);
    }

    /// Returns the number of shards of each worker.
    pub fn counts(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for (worker, _) in self.lock().values() {
            *counts.entry(worker.clone()).or_default() += 1;
        }
        counts
    }

    /// Returns the current worker of a shard, with the epoch of its grant.
    pub fn worker_of(&self, shard: &str) -> Option<(String, u64)> {
        self.lock().get(shard.as_bytes()).cloned()
    }
}

/// A member of the pool that works on its shards.
pub struct Worker {
    /// Name of the instance.
    pub name: String,
    /// Handle of its membership in the pool.
    pub handle: MemberHandle,
    /// Shards that the worker has lost, in order, with the causes.
    pub losses: Arc<Mutex<Vec<(Bytes, ShardLoss)>>>,
    active: ActiveWorkers,
    runtime: Option<Runtime>,
}

struct WorkerHandler {
    name: String,
    active: ActiveWorkers,
    losses: Arc<Mutex<Vec<(Bytes, ShardLoss)>>>,
}

impl Handler for WorkerHandler {
    async fn assigned(&self, shard: Bytes, token: Token) {
        self.active.begin(shard, &self.name, token.revision);
    }

    async fn prepare(&self, _shard: Bytes, _deadline: SystemTime) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    async fn drain(&self, shard: Bytes, _to: Option<Bytes>, _deadline: SystemTime) {
        tokio::time::sleep(Duration::from_millis(5)).await;
        self.active.end(&shard, &self.name);
    }

    async fn lost(&self, shard: Bytes, cause: ShardLoss) {
        self.active.end(&shard, &self.name);
        self.losses.lock().expect("nothing panics while it is held").push((shard, cause));
    }
}

impl Worker {
    /// Starts a worker and waits until it has joined the pool.
    pub async fn start(
        endpoints: Vec<String>,
        pool: &str,
        name: &str,
        ttl: Duration,
        active: &ActiveWorkers,
    ) -> Self {
        let (pool, name, active) = (pool.to_owned(), name.to_owned(), active.clone());
        let losses: Arc<Mutex<Vec<_>>> = Arc::default();
        let working = WorkerHandler { name: name.clone(), active: active.clone(), losses: losses.clone() };
        let (sender, joined) = tokio::sync::oneshot::channel();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let instance = name.clone();
        runtime.spawn(async move {
            let client = Client::connect(endpoints).await.expect("the cluster answers");
            let session = client.session().timeout(ttl).open().await.expect("a session");
            let join = session.pool(pool).join(instance.clone()).address(format!("{instance}:80"));
            let member = join.start().await.expect("the pool takes it");
            let _ = sender.send(member.handle());
            let _ = member.run(working).await;
        });
        let handle = joined.await.expect("the worker joins");
        Self { name, handle, losses, active, runtime: Some(runtime) }
    }

    /// Stops the worker abruptly. Returns the time until which it might have worked.
    pub fn kill(mut self) -> Instant {
        let until = Instant::now() + self.handle.owned().valid_for();
        self.end();
        until
    }

    fn end(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        self.active.end_all(&self.name);
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.end();
    }
}

/// A change of a shard's owner.
#[derive(Clone, Debug)]
pub struct OwnerChange {
    /// The shard.
    pub shard: Bytes,
    /// New owner and its epoch; `None` if the shard has no owner now.
    pub owner: Option<(Bytes, u64)>,
    /// Version of the routing table.
    pub version: u64,
    /// Time at which the client received the change.
    pub at: Instant,
}

/// Record of the route stream, response by response.
#[derive(Clone, Default)]
pub struct RouteRecord(Arc<Mutex<RecordedRoutes>>);

#[derive(Default)]
struct RecordedRoutes {
    version: u64,
    owners: BTreeMap<Bytes, Option<(Bytes, u64)>>,
    epochs: BTreeMap<Bytes, u64>,
    changes: Vec<OwnerChange>,
    tables: usize,
}

impl RouteRecord {
    /// Starts to record, and reconnects after every failure.
    pub fn begin(endpoints: Vec<String>, pool: &str) -> Self {
        let record = Self::default();
        let (writing, pool) = (record.clone(), pool.to_owned());
        tokio::spawn(async move {
            for endpoint in endpoints.iter().cycle() {
                writing.follow(endpoint, &pool).await;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        });
        record
    }

    async fn follow(&self, endpoint: &str, pool: &str) {
        let endpoint = Endpoint::from_shared(endpoint.to_owned()).expect("a URL");
        let Ok(channel) = endpoint.connect_timeout(PATIENCE).connect().await else { return };
        let after = self.lock().version;
        let request = wire::RouteRequest { pool: pool.to_owned().into(), after, options: None };
        let Ok(stream) = PoolsClient::new(channel).route(request).await else { return };
        let mut stream = stream.into_inner();
        while let Ok(Some(response)) = stream.message().await {
            self.lock().take(response);
        }
    }

    fn lock(&self) -> MutexGuard<'_, RecordedRoutes> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Returns the number of recorded changes of owners.
    pub fn len(&self) -> usize {
        self.lock().changes.len()
    }

    /// Returns whether no change was recorded.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the changes after the first `skip`.
    pub fn since(&self, skip: usize) -> Vec<OwnerChange> {
        self.lock().changes[skip..].to_vec()
    }

    /// Counts the changes that gave a shard to an owner, after the first `skip` changes.
    pub fn grants_since(&self, skip: usize) -> usize {
        self.since(skip).iter().filter(|change| change.owner.is_some()).count()
    }

    /// Returns the changes after the first `skip` that left a shard without an owner.
    pub fn unowned_since(&self, skip: usize) -> Vec<OwnerChange> {
        self.since(skip).into_iter().filter(|change| change.owner.is_none()).collect()
    }

    /// Returns the owner of each shard according to the latest response.
    pub fn owners(&self) -> BTreeMap<Bytes, Option<(Bytes, u64)>> {
        self.lock().owners.clone()
    }

    /// Returns whether the latest response agrees with the workers about the owners. The stream may lag behind.
    pub fn agrees_with(&self, active: &ActiveWorkers) -> bool {
        let written = self.lock();
        let is_told = |(shard, (worker, epoch)): (&Bytes, &(String, u64))| {
            let owner = written.owners.get(shard).and_then(Option::as_ref);
            owner.is_some_and(|(instance, of)| instance == worker.as_bytes() && of == epoch)
        };
        active.lock().iter().all(is_told)
    }

    /// Returns how often the whole routing table was sent.
    pub fn tables(&self) -> usize {
        self.lock().tables
    }
}

impl RecordedRoutes {
    fn take(&mut self, response: wire::RouteResponse) {
        let before = self.owners.clone();
        match response.kind {
            Some(Kind::Table(table)) => {
                self.tables += 1;
                self.replace(table);
            }
            Some(Kind::Changes(changes)) => {
                if let Some(table) = changes.founded {
                    self.replace(table);
                }
                changes
                    .changes
                    .into_iter()
                    .filter_map(|change| change.change)
                    .for_each(|one| self.change(one));
            }
            Some(Kind::Unchanged(_)) | None => {}
        }
        assert!(response.version >= self.version, "the version of the routes went back");
        self.version = response.version;
        let at = Instant::now();
        for (shard, owner) in &self.owners {
            if before.get(shard) == Some(owner) {
                continue;
            }
            if let Some((_, epoch)) = owner {
                let highest = self.epochs.entry(shard.clone()).or_default();
                assert!(epoch > highest, "epoch {epoch} of {shard:?} follows {highest}");
                *highest = *epoch;
            }
            let (shard, owner) = (shard.clone(), owner.clone());
            self.changes.push(OwnerChange { shard, owner, version: self.version, at });
        }
    }

    fn replace(&mut self, table: wire::RouteTable) {
        let owner = |route: wire::ShardRoute| {
            let owner = (route.epoch > 0).then_some((route.instance, route.epoch));
            (route.shard, owner)
        };
        self.owners = table.shards.into_iter().map(owner).collect();
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::Owner(owner) => {
                let (instance, epoch) = (owner.instance, owner.epoch);
                self.owners.insert(owner.shard, (epoch > 0).then_some((instance, epoch)));
            }
            Change::Shard(route) => {
                self.owners.entry(route.shard).or_default();
            }
            Change::ShardGone(shard) => {
                self.owners.remove(&shard);
            }
            Change::PoolGone(_) => self.owners.clear(),
            Change::Member(_) | Change::MemberGone(_) | Change::Copy(_) | Change::CopyGone(_) => {}
        }
    }
}
