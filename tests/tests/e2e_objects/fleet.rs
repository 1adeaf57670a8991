//! Tests a fleet of instances, of which a tenth dies at once. Each has its own connections, session, lock,
//! registration and watch, and its share of one pool.
//!
//! `FLEET_INSTANCES` sets the size. The test prints its figures.

use bytes::Bytes;
use futures::{StreamExt, stream};
use oarlock_client::pool::{Assignment, Policy, Shards};
use oarlock_client::registry::Instance;
use oarlock_client::{Client, Session, WatchItem, prefix};
use oarlock_test_cluster::{Cluster, eventually};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const SERVICE: &str = "fleet";
const REGISTRATIONS: &str = "/oarlock/services/fleet/";
const CONFIGURATION: &str = "/fleet/configuration";
const SHARDS_PER_INSTANCE: usize = 16;
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time within which the shards of an expired session must have new owners.
const REASSIGNED_WITHIN: Duration = Duration::from_secs(5);

/// Observations of the instances and an observer. Instances are known by their numbers.
#[derive(Default)]
struct FleetRecord {
    /// The instance that was last told that it owns each shard, and the time of that.
    owners: BTreeMap<Bytes, (usize, Instant)>,
    /// The time at which each registration disappeared.
    expiries: BTreeMap<usize, Instant>,
    /// Instances that have seen the configuration change.
    configured: BTreeSet<usize>,
}

#[derive(Clone, Default)]
struct Fleet(Arc<Mutex<FleetRecord>>);

impl Fleet {
    fn record(&self) -> MutexGuard<'_, FleetRecord> {
        self.0.lock().expect("no instance has panicked")
    }

    async fn until(&self, what: &str, check: impl Fn(&FleetRecord) -> bool) {
        eventually(what, async || check(&self.record())).await;
    }

    /// Starts an instance, which lives as long as the current runtime.
    async fn start_instance(self, endpoints: Vec<String>, number: usize) -> Session {
        let client = Client::connect(endpoints).await.expect("it serves");
        let session = client.session().timeout(SESSION_TIMEOUT).open().await.expect("a session");
        let name = number.to_string();
        let lock = session.mutex(format!("fleet/{name}")).acquire().await.expect("the lock is free");
        let register = session.register(SERVICE, &name, Instance::new("127.0.0.1", 80));
        let registration = register.start().await.expect("it registers");
        let mut watch = client.watch(prefix(CONFIGURATION)).start();
        watch.next().await.expect("the watch begins").expect("it serves");
        let mut member = session.pool(SERVICE).join(name).start().await.expect("it joins");
        tokio::spawn(async move {
            let _held = (lock, registration);
            loop {
                tokio::select! {
                    Some(assignment) = member.next() => match assignment.expect("the pool lets it take part") {
                        Assignment::Assigned { shard, .. } => {
                            self.record().owners.insert(shard, (number, Instant::now()));
                        }
                        // A refusal does no harm, because the next assignment shows the result.
                        Assignment::Prepare { shard, .. } => drop(member.ready(shard).await),
                        Assignment::Drain { shard, .. } => drop(member.release(shard).await),
                        _ => {}
                    },
                    Some(Ok(WatchItem::Events(_))) = watch.next() => {
                        self.record().configured.insert(number);
                    }
                }
            }
        });
        session
    }

    async fn observe_expiries(self, client: Client) {
        let mut watch = client.watch(prefix(REGISTRATIONS)).deletes_only().start();
        while let Some(item) = watch.next().await {
            let WatchItem::Events(events) = item.expect("it serves") else { continue };
            for event in events {
                let name = String::from_utf8_lossy(&event.record.key[REGISTRATIONS.len()..]);
                self.record().expiries.insert(name.parse().expect("a number"), Instant::now());
            }
        }
    }
}

fn is_doomed(instance: usize) -> bool {
    instance.is_multiple_of(10)
}

/// Returns the processor time that the members have used.
fn processor_time(cluster: &Cluster) -> Duration {
    let ticks = cluster.members.iter().map(|member| {
        let path = format!("/proc/{}/stat", member.pid().expect("it runs"));
        let stat = std::fs::read_to_string(path).expect("it runs");
        let user_and_system = stat.split(' ').skip(13).take(2);
        user_and_system.map(|ticks| ticks.parse::<u64>().expect("a number")).sum::<u64>()
    });
    Duration::from_millis(10 * ticks.sum::<u64>())
}

/// Starts the instances, the doomed ones in a runtime of their own, and returns their sessions in order.
async fn start_fleet(cluster: &Cluster, fleet: &Fleet, instances: usize, doomed: &Runtime) -> Vec<Session> {
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    client.pools().create(SERVICE, Shards::Named, Policy::default()).await.expect("a new pool");
    let starts = stream::iter(0..instances).map(|number| {
        let start = fleet.clone().start_instance(cluster.endpoints(), number);
        if is_doomed(number) { doomed.spawn(start) } else { tokio::spawn(start) }
    });
    let sessions = starts.buffered(50).map(|session| session.expect("it starts")).collect().await;
    let shards: Vec<(Bytes, u32)> =
        (0..instances * SHARDS_PER_INSTANCE).map(|number| (number.to_string().into(), 1)).collect();
    for some in shards.chunks(1_000) {
        client.pools().add_shards(SERVICE, some.to_vec()).await.expect("the pool has room");
    }
    fleet.until("all shards have owners", |record| record.owners.len() == shards.len()).await;
    sessions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn the_shards_of_a_dead_tenth_get_new_owners_and_no_other_session_ends() {
    let instances = std::env::var("FLEET_INSTANCES").map_or(50, |text| text.parse().expect("a number"));
    let cluster = Cluster::start(3, &[]).await;
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    let fleet = Fleet::default();
    let doomed = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let doomed = doomed.expect("a runtime");
    tokio::spawn(fleet.clone().observe_expiries(client.clone()));
    let sessions = start_fleet(&cluster, &fleet, instances, &doomed).await;
    let for_start = processor_time(&cluster);

    let mut orphans = fleet.record().owners.clone();
    orphans.retain(|_, (owner, _)| is_doomed(*owner));
    assert!(orphans.len() >= instances / 10, "only {} shards lose their owner", orphans.len());
    doomed.shutdown_background();
    let dead: Vec<usize> = (0..instances).filter(|number| is_doomed(*number)).collect();
    let has_recovered = |record: &FleetRecord| {
        record.expiries.len() >= dead.len() && record.owners.values().all(|(owner, _)| !is_doomed(*owner))
    };
    fleet.until("all shards have living owners", has_recovered).await;
    // A session that was harmed would end within this time.
    tokio::time::sleep(SESSION_TIMEOUT).await;
    client.put(CONFIGURATION, "new").await.expect("it serves");
    fleet.until("all watches report", |record| record.configured.len() == instances - dead.len()).await;

    let record = fleet.record();
    let first_expiry = *record.expiries.values().min().expect("some have expired");
    let slowest =
        orphans.iter().map(|(shard, (owner, _))| record.owners[shard].1 - record.expiries[owner]).max();
    let last = orphans.keys().map(|shard| record.owners[shard].1 - first_expiry).max();
    println!(
        "{instances} instances, {} shards without owner: the slowest had a new one {slowest:.2?} after its expiry, \
         the last {last:.2?} after the first expiry. The members' processor time: {for_start:.2?} for the start, \
         {:.2?} since",
        orphans.len(),
        processor_time(&cluster) - for_start,
    );
    assert_eq!(record.expiries.keys().copied().collect::<Vec<_>>(), dead);
    assert!(sessions.iter().enumerate().all(|(number, session)| is_doomed(number) || !session.is_over()));
    assert!(slowest.is_some_and(|slowest| slowest < REASSIGNED_WITHIN));
}
