//! Tests of the client's calls that change something, when their futures are dropped and while the cluster is down.

use futures::future::{BoxFuture, FutureExt, join_all};
use oarlock_client::pool::{Policy, Shards};
use oarlock_client::recipes::{Barrier, Counter, DoubleBarrier, Latch, MaxRegister, Queue};
use oarlock_client::registry::Instance;
use oarlock_client::{Client, Result, Session, all, op};
use oarlock_test_cluster::{Cluster, PATIENCE, Polling};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POOL: &str = "pool";
const QUEUE: &str = "/queue";

/// Calls with a name that no others use.
type Calls = fn(Session, String) -> BoxFuture<'static, Result<()>>;

macro_rules! calls {
    (|$session:ident, $name:ident| $($body:expr),+ $(,)?) => {
        &[$((stringify!($body), |$session, $name| async move { $body.map(drop) }.boxed())),+]
    };
}

/// Each of these takes something that keeps others out, and gives it back or drops it.
const HOLDS: &[(&str, Calls)] = calls!(
    |session, name| session.mutex(name).acquire().await?.release().await,
    session.mutex(name).try_acquire().await,
    session.mutex(name).acquire_timeout(PATIENCE).await,
    session.mutex(name).enqueue().await?.cancel().await,
    session.mutex(format!("{name}-2")).and(session.mutex(name)).acquire().await,
    session.mutex(name).acquire().await?.set_metadata("new").await,
    session.read_write(name).read().acquire().await?.upgrade().await,
    session.read_write(name).write().acquire().await?.downgrade().await,
    session.semaphore(name, 2).acquire().await,
    session.election(name).campaign("me").await?.resign().await,
    session.election(name).campaign("me").await?.proclaim("new").await,
    session.election(name).campaign("me").try_lead().await,
    session.election(name).campaign("me").stand().await?.withdraw().await,
    session.pool(POOL).join(name).start().await,
    session.pool(POOL).join(name).start().await?.handle().leave().await,
    session.register("web", &name, Instance::new("192.0.2.1", 80)).start().await,
    session.register("web", &name, Instance::new("192.0.2.1", 80)).start().await?.deregister().await,
    DoubleBarrier::new(&session, name, 1).enter().await?.leave().await,
    Queue::new(&session, QUEUE).worker(&session, name).claim().await,
    Queue::new(&session, QUEUE).worker(&session, name).claim().await?.release().await,
    Queue::new(&session, QUEUE).worker(&session, name).claim().await?.complete().await,
    Queue::new(&session, QUEUE).worker(&session, name).claim().await?.fail("why").await,
    Queue::new(&session, QUEUE).worker(&session, name).claim().await?.reject("why").await,
);

/// Each of these writes keys that contain the name.
const WRITES: &[(&str, Calls)] = calls!(
    |session, name| session.client().put(name, "").await,
    session.client().txn().then(op::put(name, "")).await,
    session.put(name, "").await,
    session.txn().then(op::put(name, "")).await,
    Barrier::new(session.client(), name).raise("why").await,
    Counter::new(session.client(), name).add(1).await,
    MaxRegister::new(&session, name).raise(1).await,
    Latch::new(session.client(), name).create(1).await,
    Queue::new(session.client(), name).put("").await,
    Queue::new(&session, name).put_once("once", "").await,
);

async fn start() -> (Cluster, Session) {
    let cluster = Cluster::start(1, &[]).await;
    let client = Client::connect(cluster.endpoints()).await.expect("it answers");
    client.pools().create(POOL, Shards::Slots(1), Policy::default()).await.expect("created");
    let session = client.session().timeout(5 * PATIENCE).open().await.expect("it opens");
    (cluster, session)
}

async fn taken(client: &Client) -> Vec<String> {
    let locks = client.locks().list("").await.expect("listed");
    let keys = client.range(all()).all().await.expect("read").records;
    let (pool, _) = client.pools().describe(POOL).await.expect("described");

    let mut taken = Vec::from_iter(locks.iter().map(|lock| format!("{lock:?}")));
    taken.extend(keys.iter().filter(|record| record.owner != 0).map(|record| format!("{record:?}")));
    taken.extend(pool.members.iter().map(|member| format!("{member:?}")));
    taken
}

async fn assert_nothing_stays_taken(client: &Client, after: &str) {
    let mut polling = Polling::start();
    while let taken @ [_, ..] = &taken(client).await[..] {
        sleep(polling.next_pause(|| format!("after {after}: {taken:?}"))).await;
    }
}

/// Drops a future when it has had to wait this often. Returns its result, if it has finished before.
async fn drop_at_wait(mut future: BoxFuture<'_, Result<()>>, mut waits: usize) -> Option<Result<()>> {
    std::future::poll_fn(|context| match future.poll_unpin(context) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending if waits == 1 => Poll::Ready(None),
        Poll::Pending => {
            waits -= 1;
            Poll::Pending
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_is_dropped_at_any_wait_leaves_nothing_taken() {
    let (_cluster, session) = start().await;
    let queue = Queue::new(&session, QUEUE);
    for (position, (text, calls)) in HOLDS.iter().enumerate() {
        for waits in 1.. {
            queue.put("").await.expect("put");
            let result =
                drop_at_wait(calls(session.clone(), format!("name-{position}-{waits}")), waits).await;

            // The session's writes keep their order, so this one follows what the call has sent.
            session.put("/after", "").await.expect("written");
            assert_nothing_stays_taken(session.client(), &format!("wait {waits} of {text}")).await;
            if let Some(result) = result {
                result.expect(text);
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_call_that_reports_no_effect_in_an_outage_has_none_afterwards() {
    let (mut cluster, _) = start().await;
    let client = Client::connect(cluster.endpoints()).await.expect("it answers");
    let hasty = client.with_deadline(Duration::from_secs(5));
    let session = hasty.session().timeout(5 * PATIENCE).open().await.expect("it opens");
    Queue::new(&client, QUEUE).put("").await.expect("put");

    // These end during the outage, which lasts longer than their calls may take.
    let member = session.pool(POOL).join("before").start().await.expect("joined");
    let hold = session.mutex("before").acquire().await.expect("granted");
    let instance = session.register("web", "before", Instance::new("192.0.2.1", 80)).start().await;
    let inside = DoubleBarrier::new(&session, "before", 1).enter().await.expect("entered");
    let claim = Queue::new(&session, QUEUE).worker(&session, "before").claim().await.expect("claimed");

    cluster.members[0].kill();
    drop((member, hold, instance.expect("registered"), inside, claim));
    let all_calls = HOLDS.iter().chain(WRITES).enumerate().map(async |(position, (text, calls))| {
        let name = format!("name-{position}-");
        // Not a timeout: it drops the calls that wait for longer than their deadline, and none can succeed.
        let result = timeout(Duration::from_secs(7), calls(session.clone(), name.clone())).await;
        assert!(!matches!(result, Ok(Ok(()))), "{text} succeeds without a cluster");
        matches!(result, Ok(Err(error)) if error.had_no_effect()).then_some((text, name))
    });
    let without_effect: Vec<_> = join_all(all_calls).await.into_iter().flatten().collect();
    assert!(!without_effect.is_empty(), "some calls know that they were never sent");

    cluster.members[0].start();
    cluster.wait_ready().await;
    timeout(PATIENCE, async { while session.put("/after", "").await.is_err() {} })
        .await
        .expect("it writes again");
    assert_nothing_stays_taken(&client, "the outage").await;
    let keys = client.range(all()).all().await.expect("read").records;
    for (text, name) in without_effect {
        assert!(!keys.iter().any(|record| String::from_utf8_lossy(&record.key).contains(&name)), "{text}");
    }
}
