//! Tills sell through losses of a site and a time without any, while two inboxes book the sales into one database.
//!
//! `make offline` sets `OFFLINE_TILLS`, `OFFLINE_LOSSES`, `OFFLINE_OUTAGE_SECONDS` and `OFFLINE_MEMBERS` (of a site).

use super::{SALES, all_covered, entries, lazy_client, open};
use oarlock_atomic::inbox::{Inbox, OfflineEntries};
use oarlock_client::Client;
use oarlock_client::recipes::Queue;
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, PATIENCE, TwoSites, eventually, finished};
use rusqlite::Connection;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Queue that gets every sale, too, and that nobody reads. An inbox would hide lost and repeated entries.
const AUDIT: &str = "/queues/audit";
/// Time between two sales of all tills together.
const SALE_INTERVAL: Duration = Duration::from_millis(40);
/// Number of sales after which a till starts again.
const SALES_PER_RUN: u64 = 25;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} is no number")))
}

/// Counters that the tills share with the test.
#[derive(Default)]
struct TillCounters {
    sold: AtomicU64,
    /// Keeps the tills from selling, so that the backlog of the inboxes stays small on a slow machine.
    is_paused: AtomicBool,
    is_closing: AtomicBool,
}

/// Sells until closing time, and waits until all is covered. Returns the number of sales.
async fn run_till(
    client: Client,
    folder: PathBuf,
    till: u64,
    pause: Duration,
    counters: Arc<TillCounters>,
) -> u64 {
    let mut sold = 0;
    loop {
        let offline = client.offline(&folder).open().await.expect("a till opens without any site");
        for _ in 0..SALES_PER_RUN {
            if counters.is_closing.load(SeqCst) {
                all_covered(&offline).await;
                let status = offline.status();
                assert_eq!((status.lost, status.mismatch), (None, None), "till {till}");
                return sold;
            }
            while counters.is_paused.load(SeqCst) {
                sleep(pause).await;
            }
            sold += 1;
            for queue in [SALES, AUDIT] {
                offline
                    .enqueue(queue, format!("{till} {sold}"))
                    .await
                    .expect("a till sells without any site");
            }
            counters.sold.fetch_add(1, SeqCst);
            sleep(pause.mul_f64(rand::random_range(0.5..1.5))).await;
        }
    }
}

/// Inboxes that book sales into a SQLite file, and refuse the sale "poison".
struct SalesLedger {
    path: PathBuf,
    /// Number of entries that the inboxes have recognised as booked.
    repeats: Arc<AtomicU64>,
    /// The inboxes stop when this is dropped.
    _running: watch::Sender<()>,
}

impl SalesLedger {
    fn start(cluster: &Cluster, inboxes: usize) -> Self {
        let path = cluster.directory().join("ledger.db");
        let tables = "PRAGMA journal_mode = wal; CREATE TABLE sale (body text); \
            CREATE TABLE oarlock_receipts (id text PRIMARY KEY, result blob, at text)";
        connect(&path).execute_batch(tables).expect("the file is new");
        let ledger = Self { path, repeats: Arc::default(), _running: watch::Sender::new(()) };
        for _ in 0..inboxes {
            let (client, path, repeats) = (lazy_client(cluster), ledger.path.clone(), ledger.repeats.clone());
            let mut running = ledger._running.subscribe();
            // SQLite blocks its thread.
            std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.expect("a runtime").block_on(async {
                    tokio::select! {
                        _ = running.changed() => {}
                        () = book(client, connect(&path), &repeats) => {}
                    }
                });
            });
        }
        ledger
    }

    fn sales(&self) -> Vec<String> {
        let database = connect(&self.path);
        let mut query = database.prepare("SELECT body FROM sale ORDER BY rowid").expect("the table exists");
        query.query_map([], |row| row.get(0)).and_then(Iterator::collect).expect("it can be read")
    }

    fn count(&self) -> u64 {
        let count =
            connect(&self.path).query_row("SELECT count(*) FROM sale", [], |row| row.get::<_, u32>(0));
        count.expect("it can be read").into()
    }

    /// Waits for this many sales, for as long as the inboxes make progress.
    async fn wait_for(&self, sales: u64) {
        loop {
            let before = self.count();
            if before >= sales {
                return;
            }
            eventually(&format!("sale {} of {sales} is booked", before + 1), async || self.count() > before)
                .await;
        }
    }
}

fn connect(path: &Path) -> Connection {
    let database = Connection::open(path).expect("the test's directory is writable");
    database
        .busy_timeout(PATIENCE)
        .and_then(|()| database.pragma_update(None, "synchronous", "off"))
        .expect("set");
    database
}

async fn book(client: Client, mut database: Connection, repeats: &AtomicU64) {
    let inbox = Inbox::new("ledger", OfflineEntries::new(&client, SALES));
    let mut inbox = inbox.expect("the name is valid").attempts(3);
    loop {
        let sale = inbox.next().await.expect("the cluster refuses nothing");
        let Some(work) = sale.begin(database.transaction().expect("begun")).await.expect("SQLite works")
        else {
            repeats.fetch_add(1, SeqCst);
            continue;
        };
        let body = String::from_utf8_lossy(work.body()).into_owned();
        if body == "poison" {
            work.fail("it is no sale").await.expect("the cluster serves");
            continue;
        }
        work.execute("INSERT INTO sale VALUES (?)", [body]).expect("SQLite works");
        work.commit().await.expect("SQLite works");
    }
}

/// Checks that a list has the sales of each till once and in order.
fn assert_once_in_order(list: &str, sales: &[String], sold: &[u64]) {
    let mut seen = vec![0; sold.len()];
    for sale in sales {
        let (till, number) = sale.split_once(' ').expect("a till wrote it");
        let last = &mut seen[till.parse::<usize>().expect("a number")];
        *last += 1;
        assert_eq!(number, last.to_string(), "{list}: the next sale of till {till}");
    }
    assert_eq!(seen, sold, "{list}: the last sale of each till");
}

/// Starts a lost site, and lets it follow. An order reaches only the members that answer in time, so it is repeated.
async fn bring_back(sites: &mut TwoSites, lost: &str, leading: &str) {
    sites.restart(lost);
    let oarlock = sites.oarlock(leading);
    let have_all_returned = async || {
        oarlock.run(&["site", "return", lost]);
        let status = sites.wait_for_status(leading, |status| status["has_leader"] == true).await;
        // Until its first member returns, a lost site is listed with its former members.
        let listed = status["sites"].as_array().into_iter().flatten();
        let counts =
            listed.filter(|site| site["role"] != "removed").filter_map(|site| site["members"].as_u64());
        counts.sum::<u64>() == sites.cluster.members.len() as u64
    };
    eventually("all members return", have_all_returned).await;
    sites.wait_until_whole().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn tills_lose_nothing_when_sites_are_lost() {
    let (tills, losses) = (setting("OFFLINE_TILLS", 5), setting("OFFLINE_LOSSES", 2));
    let members = setting("OFFLINE_MEMBERS", 1) as usize;
    let mut outage = Duration::from_secs(setting("OFFLINE_OUTAGE_SECONDS", 2));
    let mut sites = TwoSites::start(members, members, &[DEFAULT_ELECTIONS]).await;
    let (ledger, counters) = (SalesLedger::start(&sites.cluster, 2), Arc::<TillCounters>::default());
    let start = |till| {
        let (folder, pause) =
            (sites.cluster.directory().join(format!("till-{till}")), SALE_INTERVAL * tills as u32);
        tokio::spawn(run_till(lazy_client(&sites.cluster), folder, till, pause, counters.clone()))
    };
    let running: Vec<_> = (0..tills).map(start).collect();
    let (mut leading, mut following) = ("a", "b");
    for loss in 0..losses {
        // A site can take over only if it knows that it has caught up.
        sites.oarlock(leading).retry(&["put", "/whole", "yes", "--covered"]).await;
        counters.is_paused.store(true, SeqCst);
        ledger.wait_for(counters.sold.load(SeqCst)).await;
        counters.is_paused.store(false, SeqCst);
        ledger.wait_for(counters.sold.load(SeqCst) + tills).await;
        // Two of three losses take sales with them that are booked already. The third comes without a warning.
        let has_tail = loss % 3 != 1;
        if has_tail {
            sites.kill(following);
            ledger.wait_for(counters.sold.load(SeqCst) + 3 * tills).await;
        }
        sites.kill(leading);
        let before = counters.sold.load(SeqCst);
        sleep(std::mem::take(&mut outage)).await;
        eventually("the tills sell without a site", async || counters.sold.load(SeqCst) >= before + tills)
            .await;
        if has_tail {
            sites.restart(following);
        }
        sites.oarlock(following).retry(&["site", "failover", following, "--pause", "0"]).await;
        bring_back(&mut sites, leading, following).await;
        println!(
            "loss {}: site {following} leads, {} sold, {} booked",
            loss + 1,
            counters.sold.load(SeqCst),
            ledger.count()
        );
        (leading, following) = (following, leading);
    }
    counters.is_closing.store(true, SeqCst);
    let sold = futures::future::try_join_all(running).await.expect("no till has failed");
    assert_once_in_order("the queue", &entries(&sites.cluster, AUDIT).await, &sold);
    ledger.wait_for(sold.iter().sum()).await;
    eventually("the queue is empty", async || entries(&sites.cluster, SALES).await.is_empty()).await;
    assert_once_in_order("the database", &ledger.sales(), &sold);
    println!("{tills} tills, {losses} losses: {} sales, each booked once and in order", ledger.count());
}

/// The planted bug "an outbox forgets a write before it is covered" fails here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_stays_on_disk_until_it_is_covered_and_is_booked_once() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let (ledger, folder) = (SalesLedger::start(&sites.cluster, 1), sites.cluster.directory().join("till"));
    let offline = open(&sites.cluster, &folder).await;
    offline.enqueue(SALES, "covered").await.expect("accepted");
    all_covered(&offline).await;
    sites.kill("b");
    for (queue, body) in [(AUDIT, "only at a"), (SALES, "booked early")] {
        let number = offline.enqueue(queue, body).await.expect("accepted");
        finished("site a takes writes without site b", offline.wait_until_sent(number)).await;
    }
    ledger.wait_for(2).await;
    sites.kill("a");
    drop(offline);
    sites.restart("b");
    sites.oarlock("b").retry(&["site", "failover", "b", "--pause", "0"]).await;
    assert!(entries(&sites.cluster, AUDIT).await.is_empty(), "the failover loses the entry");

    let offline = open(&sites.cluster, &folder).await;
    offline.enqueue(SALES, "later").await.expect("accepted");
    all_covered(&offline).await;
    assert_eq!(entries(&sites.cluster, AUDIT).await, ["only at a"]);
    ledger.wait_for(3).await;
    assert_eq!(ledger.sales(), ["covered", "booked early", "later"]);
    assert!(ledger.repeats.load(SeqCst) > 0, "the booked entry came again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_entry_holds_up_later_ones_until_it_is_set_aside() {
    let cluster = Cluster::start(1, &[]).await;
    let (ledger, client) = (SalesLedger::start(&cluster, 1), lazy_client(&cluster));
    let offline = open(&cluster, &cluster.directory().join("till")).await;
    for (name, body) in [("1", "poison"), ("2", "first"), ("2", "repeated"), ("3", "second")] {
        offline.enqueue_named(SALES, name, body).await.expect("accepted");
    }
    ledger.wait_for(1).await;
    let queue = Queue::new(&client, SALES);
    let dead = queue.dead(9).await.expect("it serves");
    assert!(matches!(&dead[..], [one] if one.reason == "it is no sale"), "{dead:?}");
    all_covered(&offline).await;
    queue.put("from another program").await.expect("it serves");
    ledger.wait_for(3).await;
    assert_eq!(ledger.sales(), ["first", "second", "from another program"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_name_in_two_queues_is_booked_for_each() {
    let cluster = Cluster::start(1, &[]).await;
    let (ledger, client) = (SalesLedger::start(&cluster, 0), lazy_client(&cluster));
    let (offline, mut database) =
        (open(&cluster, &cluster.directory().join("till")).await, connect(&ledger.path));
    for queue in [SALES, AUDIT] {
        offline.enqueue_named(queue, "sale-1", "tea").await.expect("accepted");
        let mut inbox = Inbox::new("ledger", OfflineEntries::new(&client, queue)).expect("the name is valid");
        let sale = finished("the entry arrives", inbox.next()).await.expect("the cluster serves");
        let work = sale.begin(database.transaction().expect("begun")).await.expect("SQLite works");
        work.expect("it is no repeat").commit().await.expect("SQLite works");
    }
}
