//! Tests an agent's relay under load: the order of each key, the delay that one message causes, and the rate.
//!
//! | variable | |
//! | --- | --- |
//! | `OUTBOX_MESSAGES` | number of messages whose order is checked; a million |
//! | `OUTBOX_PROGRAM` | path of the `oarlock` that is tested, in place of today's |
//! | `OUTBOX_EARLIER` | path of an `oarlock` that is measured first. The tested one must be at least as fast |

mod receiver;

use crate::journal::sql::PlainSql;
use crate::journal::{FAST_MARIADB, FAST_POSTGRES};
use oarlock_test_cluster::{Cluster, PATIENCE, binary};
use oarlock_test_databases::{Server, mariadb, mysql, postgres};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use receiver::{CountingReceiver, HANGS, PLAIN, POSTPONED};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::process::Command;
use tokio::task::{JoinSet, block_in_place};

const WRITERS: u64 = 16;
const KEYS: usize = 2000;
/// Maximum number of rows behind the waiting key, and of the messages with which a rate is measured.
const BACKLOG_MAX: usize = 100_000;
/// One in this many transactions is slow. It lasts until the others have written `SLOW_MESSAGES`, at most `SLOW_MAX`.
const SLOW_ONE_IN: u32 = 200;
const SLOW_MESSAGES: usize = 1000;
const SLOW_MAX: Duration = Duration::from_secs(2);
/// Time after which the message that hangs is answered, if the others still wait.
const HANG_MAX: Duration = Duration::from_secs(5);

/// Results of one program with one database. Rates are in messages per second.
#[derive(Debug)]
struct RelayFigures {
    late_messages: usize,
    delay_by_hanging: Duration,
    rate: u64,
    rate_with_four_keys: u64,
    rate_beside_waiting_key: u64,
}

/// Database and receiver of a running relay.
struct RelayLoad {
    database: PlainSql,
    receiver: Arc<CountingReceiver>,
}

/// Waits until a counter reaches `target`, at most for `most`. Returns whether it has. Polls often, for measurements.
async fn reaches(counter: &AtomicUsize, target: usize, most: Duration) -> bool {
    // Not a timeout: it ends a slow transaction or a measurement. Only `PATIENCE` without progress fails the test.
    let end = Instant::now() + most;
    while counter.load(Relaxed) < target && Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    counter.load(Relaxed) >= target
}

/// Waits until a counter reaches `target`, for as long as it grows.
async fn count_up_to(counter: &AtomicUsize, target: usize) {
    loop {
        let before = counter.load(Relaxed);
        if reaches(counter, target, PATIENCE).await {
            return;
        }
        assert!(counter.load(Relaxed) > before, "only {before} of {target} messages have arrived");
    }
}

/// Commits versions of random keys under each key's lock, until `begun` has reached `messages`.
async fn write(
    url: String,
    receiver: Arc<CountingReceiver>,
    begun: Arc<AtomicUsize>,
    messages: usize,
    seed: u64,
) {
    let database = PlainSql::new(&url);
    let mut random = StdRng::seed_from_u64(seed);
    let mut key = random.random_range(0..KEYS);
    while begun.fetch_add(1, Relaxed) < messages {
        let insert = format!(
            "BEGIN; UPDATE account SET version = version + 1 WHERE id = {key}; \
             INSERT INTO oarlock_outbox (topic, ordering_key, body) \
             VALUES ((SELECT concat(version) FROM account WHERE id = {key}), '{key}', '')"
        );
        if random.random_ratio(1, SLOW_ONE_IN) {
            // The next transaction has the same key, so its message is the one that could overtake.
            database.try_run(&insert).await.expect("the database works");
            let target = (receiver.written.load(Relaxed) + SLOW_MESSAGES).min(messages - 100);
            reaches(&receiver.written, target, SLOW_MAX).await;
            database.try_run("COMMIT").await.expect("the database works");
        } else {
            database.try_run(&format!("{insert}; COMMIT")).await.expect("the database works");
            key = random.random_range(0..KEYS);
        }
        receiver.written.fetch_add(1, Relaxed);
    }
}

impl RelayLoad {
    /// Commits `count` messages in one transaction, with `keys` keys that begin with the topic.
    async fn insert(&self, topic: &str, count: usize, keys: usize) {
        let insert = format!(
            "INSERT INTO oarlock_outbox (topic, ordering_key, body) \
             SELECT '{topic}', concat('{topic}', n % {keys}), 'paid' FROM counter WHERE n < {count} ORDER BY n"
        );
        self.database.try_run(&insert).await.expect("the database works");
    }

    /// Returns the number of messages that arrive after a later one of their key.
    async fn late_messages(&self, messages: usize) -> usize {
        self.receiver.is_lagging.store(true, Relaxed);
        let begun = Arc::new(AtomicUsize::new(0));
        let writer =
            |seed| write(self.database.url.clone(), self.receiver.clone(), begun.clone(), messages, seed);
        (0..WRITERS).map(writer).collect::<JoinSet<()>>().join_all().await;

        self.receiver.is_lagging.store(false, Relaxed);
        count_up_to(&self.receiver.versions, messages).await;
        self.receiver.late.load(Relaxed)
    }

    /// Commits a message with this topic, and waits for its first attempt.
    async fn begin_trouble(&self, topic: &str, count: usize) {
        let attempts = self.receiver.troubled.load(Relaxed);
        self.insert(topic, count, 1).await;
        count_up_to(&self.receiver.troubled, attempts + 1).await;
    }

    /// Returns the time that 40 messages of other keys need while one message hangs.
    async fn delay_by_hanging(&self) -> Duration {
        self.receiver.is_hanging.store(true, Relaxed);
        self.begin_trouble(HANGS, 1).await;

        let target = self.receiver.plain.load(Relaxed) + 40;
        self.insert(PLAIN, 40, 40).await;
        let start = Instant::now();
        reaches(&self.receiver.plain, target, HANG_MAX).await;
        self.receiver.is_hanging.store(false, Relaxed);
        count_up_to(&self.receiver.plain, target).await;
        start.elapsed()
    }

    /// Returns the rate at which a backlog is sent, from its commit on.
    async fn rate(&self, count: usize, keys: usize) -> u64 {
        let target = self.receiver.plain.load(Relaxed) + count;
        self.insert(PLAIN, count, keys).await;
        let start = Instant::now();
        count_up_to(&self.receiver.plain, target).await;
        (count as f64 / start.elapsed().as_secs_f64()) as u64
    }
}

/// Runs a program's agent on new tables, and measures its relay.
async fn measure(program: &Path, url: &str, messages: usize) -> RelayFigures {
    let cluster = Cluster::start(1, &[]).await;
    let (receiver, destination) = CountingReceiver::start().await;
    let config = cluster.directory().join("agent.toml");
    let settings = format!(
        "[[resource]]\nname = 'bank'\nurl = '{url}'\n[[outbox]]\nresource = 'bank'\nto = '{destination}'\n"
    );
    std::fs::write(&config, settings).expect("the directory is writable");
    let command = |words: &[&str]| {
        let mut command = Command::new(program);
        command.args(words).arg("--config").arg(&config).stdout(Stdio::null()).kill_on_drop(true);
        command
            .env_clear()
            .env("OARLOCK_ENDPOINTS", cluster.endpoints().join(","))
            .env("OARLOCK_CONFIG", "/dev/null");
        command
    };

    let database = PlainSql::new(url);
    database.run("DROP TABLE IF EXISTS oarlock_outbox").await;
    database.run("DELETE FROM account").await;
    database.run(&format!("INSERT INTO account SELECT n, 0 FROM counter WHERE n < {KEYS}")).await;
    assert!(command(&["outbox", "init"]).status().await.expect("the program exists").success());
    let _agent = command(&["agent"]).spawn().expect("the program exists");
    let load = RelayLoad { database, receiver };
    // The first message shows that the relay runs.
    load.rate(1, 1).await;

    let backlog = messages.min(BACKLOG_MAX);
    let delay_by_hanging = load.delay_by_hanging().await;
    let late_messages = load.late_messages(messages).await;
    let rate_with_four_keys = load.rate(backlog / 4, 4).await;
    let rate = load.rate(backlog, KEYS).await;
    load.begin_trouble(POSTPONED, backlog).await;
    let rate_beside_waiting_key = load.rate(backlog, KEYS).await;

    let figures =
        RelayFigures { late_messages, delay_by_hanging, rate, rate_with_four_keys, rate_beside_waiting_key };
    println!("{}, {messages} messages: {figures:?}", program.display());
    figures
}

async fn keeps_order_and_rate(server: Option<Server>) {
    let Some(server) = server else { return };
    let messages = std::env::var("OUTBOX_MESSAGES").map_or(1_000_000, |text| text.parse().expect("a number"));
    assert!(messages >= SLOW_MESSAGES, "OUTBOX_MESSAGES is too small for slow transactions");
    let database = PlainSql::new(&server.url());
    database.run("CREATE TABLE account (id integer PRIMARY KEY, version bigint)").await;
    database.run("CREATE TABLE counter (n integer PRIMARY KEY)").await;
    let numbers: Vec<String> = (0..BACKLOG_MAX).map(|number| format!("({number})")).collect();
    database.run(&format!("INSERT INTO counter VALUES {}", numbers.join(","))).await;

    let earlier = match std::env::var_os("OUTBOX_EARLIER") {
        Some(path) => Some(measure(Path::new(&path), &server.url(), messages).await),
        None => None,
    };
    let program = std::env::var_os("OUTBOX_PROGRAM").map_or_else(|| binary("oarlock"), PathBuf::from);
    let figures = measure(&program, &server.url(), messages).await;

    let is_slower = |earlier: RelayFigures| {
        figures.rate < earlier.rate || figures.rate_with_four_keys < earlier.rate_with_four_keys
    };
    let faults = [
        (figures.late_messages > 0, "messages were out of order"),
        (figures.delay_by_hanging >= Duration::from_secs(1), "a message that hangs delays other keys"),
        (2 * figures.rate_beside_waiting_key < figures.rate, "a waiting key halves the rate of the others"),
        (earlier.is_some_and(is_slower), "the earlier program was faster"),
    ];
    let faults: Vec<&str> = faults.into_iter().filter(|(is_so, _)| *is_so).map(|(_, fault)| fault).collect();
    assert!(faults.is_empty(), "{faults:?}: {figures:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine for minutes: make outbox"]
async fn postgresql_keeps_order_and_rate() {
    keeps_order_and_rate(block_in_place(|| postgres(&FAST_POSTGRES))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine for minutes: make outbox"]
async fn mariadb_keeps_order_and_rate() {
    keeps_order_and_rate(block_in_place(|| mariadb(&FAST_MARIADB))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine for minutes: make outbox"]
async fn mysql_keeps_order_and_rate() {
    keeps_order_and_rate(block_in_place(|| mysql(&[FAST_MARIADB[0], ("sync-binlog", "0")]))).await;
}
