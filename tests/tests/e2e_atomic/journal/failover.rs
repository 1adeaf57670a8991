//! Tests databases that stopped at different moments: `storage` first, then `orders`, and `search` never.

use super::listener::HttpListeners;
use super::sql::{EntityChange, PlainSql, changes};
use super::{
    FAST_MARIADB, FAST_POSTGRES, JournalCluster, database, found, ids, newest_mark, now_ms, resources,
};
use oarlock_test_cluster::eventually;
use oarlock_test_databases::{Server, mariadb, postgres, postgres_replica};
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use tokio::task::block_in_place;

/// Number of planted faults of each kind.
const FAULTS: usize = 1000;
/// Number of ordering keys among the messages that `storage` loses.
const CARTS: usize = 20;
const NAMES: [&str; 3] = ["orders", "storage", "search"];

/// Databases of the test. `orders` is the primary, and `copy` its replica.
struct ShopDatabases {
    cluster: JournalCluster,
    orders: PlainSql,
    copy: PlainSql,
    storage: PlainSql,
    search: PlainSql,
    listeners_url: String,
}

/// Bounds of the time at which a database stopped.
type StopTime = RangeInclusive<i64>;

impl ShopDatabases {
    /// Writes the agent's file of the site that has this copy of `orders`.
    fn file(&self, site: &str, orders: &PlainSql) -> String {
        let url = &self.listeners_url;
        let databases = resources(&[
            ("orders", &orders.url),
            ("storage", &self.storage.url),
            ("search", &self.search.url),
        ]);
        let text = format!(
            r#"{databases}
            [[outbox]]
            resource = "orders"
            to = "{url}/"
            [journal]
            settle = "200ms"
            [[journal.listener]]
            name = "storage"
            resource = "storage"
            sources = ["orders"]
            entities = "{url}/storage/entities"
            [[journal.listener]]
            name = "search"
            resource = "search"
            sources = "orders"
            topics = ["set"]
            undo = "unset"
            entities = "{url}/search/entities"
            reapply = true
            "#
        );
        self.cluster.file(site, &text)
    }

    /// Sends messages while the databases stop one after the other. Returns the moments at which `storage` and
    /// `orders` stopped, and that of the last marks.
    async fn disaster(&self, storage_server: &mut Server) -> [StopTime; 3] {
        let mut agent = self.cluster.agent(&self.file("a.toml", &self.orders));
        self.cluster.wait_for_marks(&NAMES).await;
        self.orders.send(changes("item", FAULTS + 100)).await;

        let before = newest_mark(&self.storage.url).await.expect("it has marks");
        let backup = block_in_place(|| storage_server.copy());
        let storage_stop = before..=now_ms();
        let cart =
            |n| EntityChange { id: format!("cart{n}"), entity: format!("cart/{}", n % CARTS), version: n };
        self.orders.send((0..FAULTS).map(cart)).await;

        self.cluster.wait_for_marks(&NAMES).await;
        let before = newest_mark(&self.orders.url).await.expect("it has marks");
        eventually("the replica has caught up", async || newest_mark(&self.copy.url).await >= Some(before))
            .await;
        let status = self.cluster.journal(0, &self.file("b.toml", &self.copy), "status");
        assert_eq!(database(&status, "orders")["state"], "read_only");
        assert_eq!(self.copy.run("SELECT pg_promote(true, 170)").await, ["t"]);
        let orders_stop = before..=now_ms();
        self.orders.send(changes("page", FAULTS)).await;

        let before = now_ms();
        self.cluster.wait_for_marks(&NAMES).await;
        agent.kill().await.expect("it runs");
        let end = before..=now_ms();
        block_in_place(|| storage_server.restore(&backup));
        [storage_stop, orders_stop, end]
    }

    /// Changes entities of `search` without a message. Every tenth is ahead of its source, which nobody can repair.
    async fn drift(&self) {
        let names = |rests: &[usize]| {
            let numbers = (0..FAULTS).filter(|n| rests.contains(&(n % 10)));
            numbers.map(|n| format!("'item/{n}'")).collect::<Vec<_>>().join(", ")
        };
        self.search.run(&format!("UPDATE entity SET version = 7 WHERE name IN ({})", names(&[0]))).await;
        self.search
            .run(&format!("UPDATE entity SET version = 1 WHERE name IN ({})", names(&[1, 2, 3, 4])))
            .await;
        self.search.run(&format!("DELETE FROM entity WHERE name IN ({})", names(&[5, 6, 7, 8, 9]))).await;
    }

    /// Checks the listeners' own tables, without the journal.
    async fn assert_repaired(&self) {
        let effects = self.storage.run("SELECT body FROM effect ORDER BY turn").await;
        assert_eq!(effects.len(), 2 * FAULTS + 100, "storage has handled each message once");
        for cart in 0..CARTS {
            let prefix = format!("cart/{cart} ");
            let versions =
                effects.iter().filter_map(|body| body.strip_prefix(&prefix)?.parse::<usize>().ok());
            assert!(versions.eq((cart..FAULTS).step_by(CARTS)), "{prefix}: not in order");
        }
        assert_eq!(self.search.count("entity WHERE name LIKE 'page/%'").await, 0);
        assert_eq!(self.search.count("effect WHERE message LIKE 'undo:%'").await, FAULTS);
        assert_eq!(self.search.count("effect WHERE body LIKE 'cart/%'").await, FAULTS);
        let current = self.search.count("entity WHERE name LIKE 'item/%' AND version = 2").await;
        assert_eq!(current, FAULTS + 100 - FAULTS / 10);
    }
}

fn assert_losses(report: &Value, [storage, orders, end]: &[StopTime; 3]) {
    for (name, stop) in [("storage", storage), ("orders", orders)] {
        let lost_ms =
            (database(report, name)["lost_seconds"].as_f64().expect("it is known") * 1e3).round() as i64;
        // The first second after the last mark that a database has may not be lost.
        let possible = end.start() - stop.end() - 1_000..=(end.end() - stop.start() - 1_000).max(100);
        assert!(lost_ms > 0 && possible.contains(&lost_ms), "{name} has lost {lost_ms} ms, not {possible:?}");
    }
    assert_eq!(database(report, "search")["lost_seconds"], 0.0);
    assert!(report["cut_ms"].as_i64().is_some_and(|cut| cut <= *storage.end()), "{}", report["cut_ms"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn planted_faults_are_all_found_and_repaired() {
    let servers = block_in_place(|| postgres(&FAST_POSTGRES).zip(mariadb(&FAST_MARIADB)));
    let Some((primary, mut storage_server)) = servers else { return };
    let orders = PlainSql::create(&primary.url()).await;
    orders.run("CREATE DATABASE search").await;
    let search_url = format!("{}/search", primary.url().rsplit_once('/').expect("it names a database").0);
    let (search, storage) =
        (PlainSql::create(&search_url).await, PlainSql::create(&storage_server.url()).await);
    let Some(replica) = block_in_place(|| postgres_replica(&primary, &FAST_POSTGRES)) else { return };
    let listeners_url =
        HttpListeners::start(&[("storage", &storage), ("search", &search)], None).await.url.clone();
    let (cluster, copy) = (JournalCluster::start().await, PlainSql::new(&replica.url()));
    let shop = ShopDatabases { cluster, orders, copy, storage, search, listeners_url };

    let stops = shop.disaster(&mut storage_server).await;
    shop.drift().await;
    // Without physical replication, the copy would give out old numbers again.
    shop.copy.run("ALTER SEQUENCE oarlock_outbox_number_seq RESTART").await;
    let file = shop.file("b.toml", &shop.copy);
    let all = json!({ "broken": FAULTS, "dangling": FAULTS, "disagreeing": FAULTS });

    let check = shop.cluster.journal(4, &file, "check");
    assert_eq!((&check["found"], &check["open"]), (&all, &all));
    assert_eq!(found(&check, "storage", "broken", "reported"), ids("cart", 0..FAULTS));
    assert_eq!(found(&check, "search", "dangling", "reported"), ids("page", 0..FAULTS));
    assert_eq!(found(&check, "search", "disagreeing", "reported"), ids("item", 0..FAULTS));
    assert_losses(&check, &stops);

    // New marks do not hide the losses.
    let mut agent = shop.cluster.agent(&file);
    shop.cluster.wait_for_marks(&NAMES).await;
    super::stop(&mut agent).await;

    // No agent runs, so the command must be the relay.
    let begun = now_ms();
    let repair = shop.cluster.journal(4, &file, "reconcile --wait 120s");
    println!("reconciled in {} ms: found {}, open {}", now_ms() - begun, repair["found"], repair["open"]);
    shop.assert_repaired().await;
    let ahead = json!({ "broken": 0, "dangling": 0, "disagreeing": FAULTS / 10 });
    assert_eq!((&repair["found"], &repair["open"]), (&all, &ahead));
    assert_eq!(found(&repair, "search", "disagreeing", "reported"), ids("item", (0..FAULTS).step_by(10)));
    assert_losses(&repair, &stops);

    let again = shop.cluster.journal(4, &file, "reconcile --all");
    assert_eq!(again["found"], ahead);
    shop.assert_repaired().await;
    assert_losses(&again, &stops);
    let later = shop.cluster.oarlock.json(&["journal", "status", "--config", &file, "--since", "0s ago"]);
    assert_eq!(database(&later, "orders")["lost_seconds"], 0.0);
}
