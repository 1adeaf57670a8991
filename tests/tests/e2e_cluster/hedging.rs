//! Tests clients whose member is slow, but alive: they ask a second member, and leave the first one.
//!
//! The link to one member is late by less than the 0.6 s after which a member counts as silent. The tests look at who
//! has answered and at what was executed, not at times.
//!
//! Trials are repeated until they succeed, because on a busy machine the second member is sometimes slow, too.

use futures::StreamExt;
use futures::future::join_all;
use oarlock_client::kv::Put;
use oarlock_client::{Client, ClientBuilder, Session, WatchItem};
use oarlock_test_cluster::{Cluster, PATIENCE, TestProxy, eventually};
use std::time::{Duration, Instant};

const LATE: Duration = Duration::from_millis(400);
/// Time after which a member may count as silent.
const SILENT: Duration = Duration::from_millis(600);

/// Cluster with a proxy in front of each of its two followers.
struct Scene {
    cluster: Cluster,
    proxies: Vec<TestProxy>,
    /// Client that does not use the proxies.
    direct: Client,
}

impl Scene {
    async fn start() -> Self {
        let cluster = Cluster::start(3, &[]).await;
        let leader = cluster.leader().await;
        let port = |step: usize| cluster.members[(leader + step) % 3].options.client_port;
        let proxies = join_all([1, 2].map(|step| TestProxy::start(port(step)))).await;
        let direct =
            Client::builder().deadline(PATIENCE).connect(cluster.endpoints()).await.expect("it serves");
        Self { cluster, proxies, direct }
    }

    /// Returns a client of both proxies that knows the usual response time, and has a budget for hedged requests.
    async fn client(&self, builder: ClientBuilder) -> Client {
        let urls = self.proxies.iter().map(|proxy| proxy.url.clone());
        let client = builder.discover(false).deadline(PATIENCE).connect(urls).await.expect("it serves");
        for _ in 0..300 {
            client.get("/warm").await.expect("it serves");
        }
        client
    }

    /// Delays the link to the member that this client uses, and no other. Returns its URL.
    fn delay(&self, client: &Client, requests: Duration, responses: Duration) -> String {
        self.heal();
        let proxy =
            self.proxies.iter().find(|proxy| proxy.url == client.endpoint()).expect("it knows no other");
        proxy.delay(requests, responses);
        proxy.url.clone()
    }

    fn heal(&self) {
        self.proxies.iter().for_each(|proxy| proxy.delay(Duration::ZERO, Duration::ZERO));
    }

    /// Returns the number in a key, after all late requests have arrived.
    async fn count(&self, key: &'static str) -> i64 {
        self.heal();
        tokio::time::sleep(2 * LATE).await;
        self.direct.add(key, 0).await.expect("it serves")
    }
}

/// Adds 1 to a key 40 times at once, and returns the shortest time that this took.
async fn add_many(add: impl AsyncFn() -> oarlock_client::Result<i64>) -> Duration {
    let timed = async || {
        let begun = Instant::now();
        add().await.expect("it serves");
        begun.elapsed()
    };
    join_all((0..40).map(|_| timed())).await.into_iter().min().expect("there were calls")
}

async fn warm_session(client: &Client) -> Session {
    let session = client.session().timeout(PATIENCE).open().await.expect("it serves");
    for _ in 0..200 {
        session.get("/warm").await.expect("it serves");
    }
    session
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn calls_leave_a_slow_member_and_each_write_is_executed_once() {
    let scene = Scene::start().await;
    let mut added = 0;
    eventually("all calls were answered before the slow member had them", async || {
        let client = scene.client(Client::builder()).await;
        let slow = scene.delay(&client, LATE, Duration::ZERO);
        // These are more calls than the budget permits to hedge.
        let begun = Instant::now();
        add_many(async || client.add("/count", 1).await).await;
        let is_rescued = begun.elapsed() < LATE && client.endpoint() != slow;
        added += 40;
        assert_eq!(scene.count("/count").await, added);
        is_rescued
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_write_without_a_name_is_never_sent_twice() {
    let scene = Scene::start().await;
    let client = scene.client(Client::builder().remember_writes(None)).await;
    let mut added = 0;
    eventually("reads have left the member while writes waited for it", async || {
        let slow = scene.delay(&client, Duration::ZERO, Duration::ZERO);
        // After a response, such a write is sent without asking first whether the member is alive.
        client.put("/alive", "").await.expect("it serves");
        scene.delay(&client, Duration::ZERO, LATE);
        let reads = join_all((0..100).map(|_| client.get("/count").into_future()));
        tokio::join!(add_many(async || client.add("/count", 1).await), reads);
        added += 40;
        assert_eq!(scene.count("/count").await, added);
        client.endpoint() != slow
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn hedged_requests_can_be_turned_off() {
    let scene = Scene::start().await;
    eventually("all calls have waited for the slow member", async || {
        let client = scene.client(Client::builder().hedge_requests(false)).await;
        let slow = scene.delay(&client, Duration::ZERO, LATE);
        let shortest = add_many(async || client.add("/count", 1).await).await;
        let has_stayed = shortest >= LATE && client.endpoint() == slow;
        scene.heal();
        has_stayed
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn results_that_the_servers_do_not_remember_are_not_lost() {
    let scene = Scene::start().await;
    let large = vec![b'x'; 4096];
    scene.direct.put("/large", large.clone()).await.expect("it serves");
    eventually("the previous value was returned although the member was left", async || {
        let client = scene.client(Client::builder()).await;
        let session = warm_session(&client).await;
        let slow = scene.delay(&client, Duration::ZERO, LATE);
        // The copies must not overtake the first requests.
        scene
            .proxies
            .iter()
            .filter(|other| other.url != slow)
            .for_each(|other| other.delay(LATE / 8, Duration::ZERO));
        let put = async |put: Put| {
            let begun = Instant::now();
            let previous = put.previous().await.expect("it serves").previous;
            assert!(previous.is_some() || begun.elapsed() >= SILENT, "the result is lost");
            begun.elapsed() < SILENT
        };
        let reads = join_all((0..10).map(|_| client.get("/warm").into_future()));
        let puts = [client.put("/large", large.clone()), session.put("/large", large.clone())];
        let (in_time, _) = tokio::join!(join_all(puts.map(&put)), reads);
        scene.heal();
        client.endpoint() != slow && in_time == [true; 2]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_session_leaves_a_slow_member_by_itself_and_keeps_the_order_of_its_writes() {
    let scene = Scene::start().await;
    let mut added = 0;
    eventually("all writes were answered before the slow member had them", async || {
        let client = scene.client(Client::builder()).await;
        let session = warm_session(&client).await;
        scene.delay(&client, LATE, Duration::ZERO);
        let begun = Instant::now();
        let adds: futures::stream::FuturesOrdered<_> = (0..20).map(|_| session.add("/count", 1)).collect();
        let sums: Vec<i64> = adds.map(|sum| sum.expect("it serves")).collect().await;
        let has_left = begun.elapsed() < LATE;
        assert_eq!(sums, (added + 1..=added + 20).collect::<Vec<_>>());
        // Acknowledges the outcomes before the late copies arrive.
        session.add("/count", 1).await.expect("it serves");
        added += 21;
        assert_eq!(scene.count("/count").await, added);
        has_left
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn sessions_and_watches_follow_the_calls() {
    let scene = Scene::start().await;
    eventually("a session and a watch were faster than the slow member", async || {
        let client = scene.client(Client::builder()).await;
        // This session has too few operations to compare members itself.
        let session = client.session().timeout(PATIENCE).open().await.expect("it serves");
        session.put("/mine", "1").await.expect("it serves");
        let mut watch = client.watch("/mine").start();
        assert!(matches!(watch.next().await, Some(Ok(WatchItem::Created { .. }))));
        scene.delay(&client, Duration::ZERO, LATE);
        add_many(async || client.add("/count", 1).await).await;
        let begun = Instant::now();
        let written = session.put("/mine", "2").await.expect("it serves");
        let events = loop {
            if let WatchItem::Events(events) = watch.next().await.expect("it goes on").expect("it goes on") {
                break events;
            }
        };
        assert_eq!(events[0].record.mod_revision, written.revision);
        scene.heal();
        begun.elapsed() < LATE
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_serializable_read_sees_a_write_that_a_second_member_has_answered() {
    let scene = Scene::start().await;
    let client = scene.client(Client::builder()).await;
    let follower =
        scene.proxies.iter().position(|proxy| proxy.url == client.endpoint()).expect("one is used");
    let member = &scene.cluster.members[(scene.cluster.leader().await + 1 + follower) % 3];
    for round in 0..20 {
        // While the member is stopped, it falls behind. When it continues, the read is waiting for it.
        member.pause();
        let written = client.put("/own", round.to_string()).await.expect("the others serve");
        let resume = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            member.resume();
        };
        let begun = Instant::now();
        let (read, ()) = tokio::join!(client.get("/own").serializable().into_future(), resume);
        let read = read.expect("it serves").map(|record| record.mod_revision);
        // After a second, the client assumes that there is no quorum, and returns the older value.
        assert!(
            read == Some(written.revision) || begun.elapsed() >= Duration::from_secs(1),
            "{read:?}, {written:?}"
        );
        for _ in 0..25 {
            client.get("/warm").await.expect("it serves");
        }
    }
}
