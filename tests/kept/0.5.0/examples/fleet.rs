//! A fleet of workers that share shards, while some of them are killed or drained. The program fails unless every shard
//! has a worker, and never more than one at a time: `cargo run --example fleet --
//! [SECONDS]`

use bytes::Bytes;
use oarlock_client::pool::{Handler, MemberHandle, Policy, ShardLoss, Shards};
use oarlock_client::{Client, Token};
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

const SLOTS: u32 = 32;
const WORKERS: usize = 4;
const TTL: Duration = Duration::from_secs(2);

/// Observes the workers: which one works on which shard, and whether two of them overlap.
#[derive(Default)]
struct Floor {
    busy: Mutex<BTreeMap<Bytes, String>>,
    overlaps: AtomicU64,
    steps: Mutex<BTreeMap<Bytes, u64>>,
}

/// A worker. It has its own runtime, so that it can die like a process.
struct Worker {
    name: String,
    handle: MemberHandle,
    runtime: Runtime,
}

/// The callbacks of a worker for its shards.
struct Work {
    name: String,
    floor: Arc<Floor>,
    handle: MemberHandle,
    /// The shards that the worker works on. Removing a shard stops the work on it.
    mine: Arc<Mutex<BTreeSet<Bytes>>>,
}

impl Handler for Work {
    async fn assigned(&self, shard: Bytes, _token: Token) {
        self.mine.lock().expect("whole").insert(shard.clone());
        let (name, floor, mine) = (self.name.clone(), self.floor.clone(), self.mine.clone());
        let handle = self.handle.clone();
        tokio::spawn(async move {
            while mine.lock().expect("whole").contains(&shard) {
                // The token is refused as soon as another worker might own the shard.
                if handle.token(&shard).is_ok() {
                    floor.step(&shard, &name).await;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
    }

    async fn drain(&self, shard: Bytes, _to: Option<Bytes>, _deadline: SystemTime) {
        self.mine.lock().expect("whole").remove(&shard);
        // Finish a step that has begun before the shard is released.
        self.floor.wait_idle(&shard, &self.name).await;
    }

    async fn lost(&self, shard: Bytes, cause: ShardLoss) {
        println!("{} lost {}: {cause}", self.name, String::from_utf8_lossy(&shard));
        self.mine.lock().expect("whole").remove(&shard);
    }
}

impl Floor {
    /// Works on a shard for a moment, and counts overlaps with other workers.
    async fn step(&self, shard: &Bytes, name: &str) {
        if let Some(other) = self.busy.lock().expect("whole").insert(shard.clone(), name.to_owned()) {
            println!("{name} and {other} work on {} at the same time", String::from_utf8_lossy(shard));
            self.overlaps.fetch_add(1, SeqCst);
        }
        let _step = RunningStep { floor: self, shard };
        tokio::time::sleep(Duration::from_millis(2)).await;
        *self.steps.lock().expect("whole").entry(shard.clone()).or_default() += 1;
    }

    async fn wait_idle(&self, shard: &Bytes, name: &str) {
        while self.busy.lock().expect("whole").get(shard).is_some_and(|busy| busy == name) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// A step on a shard. It ends when this is dropped, so also when its worker is killed.
struct RunningStep<'a> {
    floor: &'a Floor,
    shard: &'a Bytes,
}

impl Drop for RunningStep<'_> {
    fn drop(&mut self) {
        self.floor.busy.lock().expect("whole").remove(self.shard);
    }
}

impl Worker {
    async fn start(endpoints: Vec<String>, pool: String, name: String, floor: Arc<Floor>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let (sender, joined) = oneshot::channel();
        let instance = name.clone();
        runtime.spawn(async move {
            let client = Client::connect(endpoints).await.expect("the cluster answers");
            let session = client.session().timeout(TTL).open().await.expect("a session");
            let member = session.pool(pool).join(instance.clone()).start().await.expect("the pool exists");
            let _ = sender.send(member.handle());
            let work = Work { name: instance, floor, handle: member.handle(), mine: Arc::default() };
            member.run(work).await.expect("the pool stays");
        });
        let handle = joined.await.expect("it joins");
        Self { name, handle, runtime }
    }

    /// Kills the worker without warning. Its shards become free when its session ends.
    fn kill(self) {
        println!("{} is killed", self.name);
        self.runtime.shutdown_background();
    }

    /// Hands all shards over to warm successors, and leaves.
    async fn drain(self) {
        let owned = self.handle.owned().len();
        let left = self.handle.drain(Duration::from_secs(30)).await.expect("a member");
        println!("{} handed {} of {owned} shards over", self.name, owned - left.len());
        self.runtime.shutdown_background();
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let seconds = std::env::args().nth(1).and_then(|seconds| seconds.parse().ok()).unwrap_or(20);
    let given = std::env::var("OARLOCK_ENDPOINTS").unwrap_or_else(|_| "http://127.0.0.1:2379".into());
    let endpoints: Vec<String> = given.split(',').map(str::to_owned).collect();
    let client = Client::connect(endpoints.clone()).await.expect("the cluster answers");
    let pool = format!("example/fleet/{}", std::process::id());
    let policy = Policy { handoff: Duration::from_secs(5), ..Policy::default() };
    client.pools().create(pool.clone(), Shards::Slots(SLOTS), policy).await.expect("a new pool");

    let floor = Arc::new(Floor::default());
    let start = |number: usize| {
        Worker::start(endpoints.clone(), pool.clone(), format!("worker-{number}"), floor.clone())
    };
    let mut workers = Vec::new();
    for number in 0..WORKERS {
        workers.push(start(number).await);
    }
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut next = WORKERS;
    while Instant::now() < end {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let victim = workers.remove(0);
        match next % 2 {
            0 => victim.kill(),
            _ => victim.drain().await,
        }
        workers.push(start(next).await);
        next += 1;
    }
    // Wait until all shards have an owner again, after the timeout of a killed worker's session.
    tokio::time::sleep(TTL * 2).await;
    let before = floor.steps.lock().expect("whole").clone();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let after = floor.steps.lock().expect("whole").clone();
    for worker in workers {
        worker.runtime.shutdown_background();
    }
    client.pools().delete(pool, true).await.expect("it is ours");

    let idle: Vec<u32> = (0..SLOTS)
        .filter(|slot| {
            let slot = Bytes::from(slot.to_string());
            after.get(&slot) <= before.get(&slot)
        })
        .collect();
    let (steps, overlaps) = (after.values().sum::<u64>(), floor.overlaps.load(SeqCst));
    println!(
        "{steps} steps on {SLOTS} shards, {overlaps} of them beside another's; idle at the end: {idle:?}"
    );
    if overlaps == 0 && idle.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
