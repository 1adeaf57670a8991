//! Clients that write while members are replaced, and checks of their writes.

use crate::writer::was_sent;
use crate::{ClusterEndpoints, Writer};
use bytes::Bytes;
use futures::StreamExt;
use oarlock_client::{Client, Tls, WatchItem, prefix};
use oarlock_proto::etcd::etcdserverpb::PutRequest;
use oarlock_proto::etcd::etcdserverpb::kv_client::KvClient;
use oarlock_test_cluster::{Cluster, PATIENCE};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Session timeout. It is longer than any interruption that tests cause.
const SESSION: Duration = Duration::from_secs(120);
/// Time after which a client leaves a member that has not answered. It is the default of `oarlock --timeout`.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause of a client between two operations, so that the members have time for other work.
const PAUSE: Duration = Duration::from_millis(4);
/// Number of clients of each kind.
const EACH: usize = 2;
/// Number of kinds of clients: exactly-once additions, puts through etcd's API, and work under a lock.
const SORTS: usize = 3;

const TURNS: &str = "/load/turns";
const END: &str = "/load/~end";

/// Clients that write continuously, and a watch of all their keys.
pub struct Load {
    endpoints: ClusterEndpoints,
    shared: Arc<Shared>,
    adders: Vec<JoinHandle<i64>>,
    putters: Vec<JoinHandle<Vec<u32>>>,
    workers: Vec<JoinHandle<u64>>,
    watch: JoinHandle<Vec<Change>>,
}

/// Revision, key, and whether the key was removed.
type Change = (u64, Bytes, bool);

#[derive(Default)]
struct Shared {
    over: AtomicBool,
    /// Number of finished operations of each client.
    done: [AtomicU64; EACH * SORTS],
    /// Calls that failed and were repeated.
    failures: Mutex<Vec<String>>,
    /// True while a client works under the lock.
    is_held: AtomicBool,
}

impl Shared {
    fn fails(&self, what: String) {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).push(what);
    }

    /// Counts a finished operation, and pauses the client. Returns whether the client must continue.
    async fn finish_operation(&self, client: usize) -> bool {
        self.done[client].fetch_add(1, Relaxed);
        tokio::time::sleep(PAUSE).await;
        !self.over.load(Relaxed)
    }
}

impl Load {
    /// Starts the clients.
    pub async fn begin(cluster: &Cluster) -> Self {
        Self::begin_with(cluster, None).await
    }

    /// Starts the clients, with TLS if settings are given.
    pub async fn begin_with(cluster: &Cluster, tls: Option<Tls>) -> Self {
        let (endpoints, shared) =
            (ClusterEndpoints { urls: cluster.endpoints(), tls }, Arc::new(Shared::default()));
        let watch = tokio::spawn(changes(endpoints.clone()));
        let load = Self {
            adders: (0..EACH).map(|at| tokio::spawn(add(shared.clone(), endpoints.clone(), at))).collect(),
            putters: (0..EACH).map(|at| tokio::spawn(put(shared.clone(), endpoints.clone(), at))).collect(),
            workers: (0..EACH).map(|at| tokio::spawn(work(shared.clone(), endpoints.clone(), at))).collect(),
            endpoints,
            shared,
            watch,
        };
        load.wait_for_progress().await;
        load
    }

    /// Returns the errors of all calls that failed and were repeated.
    pub fn failures(&self) -> Vec<String> {
        self.shared.failures.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until every client has finished an operation that it began after this call.
    ///
    /// # Panics
    /// If a client does not finish one in time.
    pub async fn wait_for_progress(&self) {
        let done = || self.shared.done.iter().map(|done| done.load(Relaxed)).collect::<Vec<_>>();
        let (before, deadline) = (done(), Instant::now() + PATIENCE);
        // An operation that was under way already does not count, so each client must finish two.
        while !done().iter().zip(&before).all(|(now, before)| *now >= before + 2) {
            assert!(Instant::now() < deadline, "a client stands still: {before:?}, then {:?}", done());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Stops the clients and checks that every acknowledged write exists exactly once, that no two clients worked under
    /// the lock at the same time, and that the watch delivered every event once and in order. Returns the number of
    /// acknowledged operations.
    ///
    /// # Panics
    /// If a check fails.
    pub async fn end(self) -> u64 {
        self.shared.over.store(true, Relaxed);
        let client = self.endpoints.client(PATIENCE).await;
        let mut acknowledged = 0;
        for (number, adder) in self.adders.into_iter().enumerate() {
            let count = adder.await.expect("no client panicked");
            assert_eq!(value(&client, &counter(number)).await, count.to_string(), "additions of {number}");
            acknowledged += u64::try_from(count).expect("it only grows");
        }
        for (number, putter) in self.putters.into_iter().enumerate() {
            let sent = putter.await.expect("no client panicked");
            all_there(&client, number, &sent).await;
            acknowledged += sent.len() as u64;
        }
        let mut turns = 0;
        for worker in self.workers {
            turns += worker.await.expect("no client panicked");
        }
        assert_eq!(value(&client, TURNS).await, turns.to_string(), "two worked under one lock");
        client.put(END, "").await.expect("it is written");
        let followed = tokio::time::timeout(PATIENCE, self.watch).await;
        let followed = followed.expect("the watch gets to the end").expect("no client panicked");
        let truth = changes(self.endpoints).await;
        assert!(truth.is_sorted_by_key(|(revision, ..)| *revision), "history is in order");
        let differs = followed.iter().zip(&truth).position(|(followed, truth)| followed != truth);
        assert_eq!(
            (followed.len(), differs),
            (truth.len(), None),
            "the watch left out or repeated something"
        );
        acknowledged + turns
    }
}

fn counter(number: usize) -> String {
    format!("/load/add/{number}")
}

async fn value(client: &Client, key: &str) -> String {
    let record = client.get(key.to_owned()).await.expect("it can be read");
    record.unwrap_or_else(|| panic!("{key} is lost")).text().into_owned()
}

/// Adds to the client's own counter until the test ends, exactly once each time. Returns the number of additions.
async fn add(shared: Arc<Shared>, endpoints: ClusterEndpoints, number: usize) -> i64 {
    let mut writer = Writer::open(endpoints, number, SESSION.as_millis() as u64).await;
    writer.attempt_timeout = ATTEMPT_TIMEOUT;
    let (key, mut acknowledged) = (counter(number), 0);
    loop {
        let (value, sent) = writer.add_one(&key, PATIENCE).await.expect("a write succeeds in time");
        if sent > 1 {
            shared.fails(format!("addition {value} to {key} was sent {sent} times"));
        }
        acknowledged += 1;
        assert_eq!(value, acknowledged, "{key}: a write was lost or took effect twice");
        if !shared.finish_operation(number).await {
            return acknowledged;
        }
    }
}

fn put_key(number: usize, nth: usize) -> String {
    format!("/load/put/{number}/{nth:06}")
}

/// Puts one key after the other through etcd's API, and repeats requests without a response. Returns how often each put
/// was sent.
async fn put(shared: Arc<Shared>, endpoints: ClusterEndpoints, number: usize) -> Vec<u32> {
    let (mut at, mut client, mut sent) = (number, None, Vec::new());
    loop {
        let key = put_key(number, sent.len());
        let (deadline, mut times) = (Instant::now() + PATIENCE, 1);
        while let Err(status) = put_once(&mut client, (&endpoints, at), &key).await {
            assert!(Instant::now() < deadline, "{key} was not written in time: {status}");
            (at, client) = (at + 1, None);
            if was_sent(&status) {
                times += 1;
                shared.fails(format!("{key}: {status}"));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        sent.push(times);
        if !shared.finish_operation(EACH + number).await {
            return sent;
        }
    }
}

async fn put_once(
    client: &mut Option<KvClient<Channel>>,
    (endpoints, at): (&ClusterEndpoints, usize),
    key: &str,
) -> Result<(), Status> {
    if client.is_none() {
        *client = Some(KvClient::new(endpoints.channel(at).await?));
    }
    let put = PutRequest { key: key.to_owned().into(), value: key.to_owned().into(), ..Default::default() };
    let mut request = Request::new(put);
    request.set_timeout(ATTEMPT_TIMEOUT);
    let connected = client.as_mut().expect("it was just connected");
    connected.put(request).await.map(drop)
}

/// Checks that every acknowledged put exists, and that no key has more versions than its put was sent.
async fn all_there(client: &Client, number: usize, sent: &[u32]) {
    let range = client.range(prefix(format!("/load/put/{number}/")));
    let records: Vec<_> = range.stream().collect().await;
    let versions: BTreeMap<Bytes, u64> = (records.into_iter())
        .map(|record| record.expect("it can be read"))
        .map(|record| (record.key, record.version))
        .collect();
    assert_eq!(versions.len(), sent.len(), "puts of {number}: there, and acknowledged");
    for (nth, times) in sent.iter().enumerate() {
        let key = put_key(number, nth);
        let version = versions.get(key.as_bytes()).unwrap_or_else(|| panic!("{key} is lost"));
        assert!(*version <= u64::from(*times), "{key} was written {version} times and sent {times} times");
    }
}

/// Acquires the lock repeatedly. The work under the lock has a wrong result if two clients do it at the same time.
async fn work(shared: Arc<Shared>, endpoints: ClusterEndpoints, number: usize) -> u64 {
    let client = endpoints.client(PATIENCE).await;
    let session = client.session().timeout(SESSION).open().await.expect("it opens");
    let mut turns = 0;
    loop {
        let hold = session.mutex("load").acquire().await.expect("granted in the end");
        assert!(!shared.is_held.swap(true, Relaxed), "two hold the lock");
        let before = client.get(TURNS).await.expect("it can be read");
        let before: u64 = before.map_or(0, |record| record.text().parse().expect("a number"));
        client.put(TURNS, (before + 1).to_string()).guard(hold.guard()).await.expect("the lock is held");
        shared.is_held.store(false, Relaxed);
        hold.release().await.expect("it was held");
        turns += 1;
        if !shared.finish_operation(2 * EACH + number).await {
            return turns;
        }
    }
}

/// Returns all changes under `/load/`, up to the key that ends the test.
async fn changes(endpoints: ClusterEndpoints) -> Vec<Change> {
    let client = endpoints.client(PATIENCE).await;
    let mut watch = client.watch(prefix("/load/")).from(2).start();
    let mut seen = Vec::new();
    while let Some(item) = watch.next().await {
        match item.expect("nothing was compacted") {
            WatchItem::Events(events) => {
                seen.extend(
                    events
                        .into_iter()
                        .map(|event| (event.record.mod_revision, event.record.key, event.deleted)),
                );
                if seen.last().is_some_and(|(_, key, _)| key == END) {
                    return seen;
                }
            }
            WatchItem::Created { .. } | WatchItem::Progress { .. } => {}
            WatchItem::Resync { .. } => panic!("nobody asked for a resync"),
        }
    }
    panic!("a watch does not end by itself")
}
