//! Tests kept messages, marks and repairs in each kind of database, through the library.

use super::listener::HttpListeners;
use super::sql::{EntityChange, PlainSql, changes};
use super::{FAST_MARIADB, FAST_POSTGRES, JournalCluster, newest_mark, now_ms};
use oarlock_atomic::journal::{
    FindingCounts, JournalDatabase, JournalListener, JournalScope, JournalSettings, MessageJournal,
};
use oarlock_atomic::outbox::{self, EntryFilter, Relay, Webhook};
use oarlock_client::Client;
use oarlock_test_cluster::eventually;
use oarlock_test_databases::{mariadb, postgres};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::block_in_place;

const HOUR: Duration = Duration::from_secs(3600);

fn relay(database: &PlainSql, listeners: &HttpListeners) -> Relay {
    let table = outbox::open(&database.url).expect("the address is right");
    Relay::between(table, Arc::new(Webhook::new(&listeners.url).expect("the address is right")))
}

/// Checks that a late mark replaces no newer one, also if writers race. That would move the cut, and look like a loss.
async fn marks_only_advance(url: &str) {
    let database = JournalDatabase::open(url).expect("the address is right");
    let write = async |time_ms| database.write_mark(time_ms, 1, None).await.expect("it answers").is_some();
    let first = now_ms() - 600_000;
    assert!(write(first).await && write(first + 2000).await);
    assert!(!write(first + 1000).await, "{url}: a late mark was written");
    assert_eq!(newest_mark(url).await, Some(first + 2000));
    for round in 1..=10 {
        let times = [4, 1, 3, 2].map(|second| first + 2000 + (4 * round + second) * 1000);
        let are_written = futures::future::join_all(times.map(&write)).await;
        let highest = times
            .into_iter()
            .zip(are_written)
            .filter(|(_, is_written)| *is_written)
            .map(|(time, _)| time)
            .max();
        assert_eq!(newest_mark(url).await, highest, "{url}");
    }
    assert!(write(now_ms()).await);
}

async fn kept_messages_are_out_of_the_way(database: &PlainSql, listeners: &HttpListeners) {
    database.insert(changes("kept", 300)).await;
    assert_eq!(relay(database, listeners).keep(HOUR).pass().await, Ok(300));
    assert_eq!(database.count("oarlock_outbox").await, 300);
    // Relays of earlier releases send the rows that meet this condition.
    assert_eq!(database.count("oarlock_outbox WHERE NOT aside").await, 0);
    let table = outbox::open(&database.url).expect("the address is right");
    for filter in [EntryFilter::All, EntryFilter::Failing, EntryFilter::Aside] {
        assert_eq!(table.list(filter, i64::MIN, 10).await, Ok(Vec::new()));
    }
    // Earlier releases documented this statement for messages that were set aside.
    database.run("UPDATE oarlock_outbox SET aside = false, attempts = 0, reason = NULL").await;
    assert_eq!(relay(database, listeners).pass().await, Ok(0));
    database.run("UPDATE oarlock_outbox SET aside = true").await;
}

/// Checks that repeated messages keep their ids, and go before a waiting message with the same key.
async fn repairs_come_first(client: &Client, database: &PlainSql, listeners: &HttpListeners) {
    let long = "x".repeat(200);
    let change = |id: &str, version| EntityChange { id: id.to_owned(), entity: "cart".to_owned(), version };
    database.insert([change("first", 1), change(&long, 2), change(&format!("{long}y"), 3)]).await;
    assert_eq!(relay(database, listeners).keep(HOUR).pass().await, Ok(3));
    let settings = JournalSettings { settle: Duration::ZERO, ..JournalSettings::default() };
    let journal = MessageJournal::new(client, settings).expect("they are valid");
    let journal =
        journal.database("own", JournalDatabase::open(&database.url).expect("the address is right"));
    let journal =
        journal.listener(JournalListener::new("shop", "own", &["own"]).expect("valid")).expect("known");
    assert_eq!(journal.check(JournalScope::default()).await.found, FindingCounts::default());

    database.run("DELETE FROM oarlock_receipts WHERE id = 'shop/first' OR id LIKE 'shop/sha256:%'").await;
    database.run("DELETE FROM effect").await;
    database.insert([change("waiting", 4)]).await;
    for _ in 0..2 {
        let report = journal.reconcile(JournalScope::default(), Duration::ZERO).await;
        assert_eq!((report.skipped(), report.open.broken, report.open.total()), (Vec::new(), 3, 3));
    }
    assert_eq!(relay(database, listeners).keep(HOUR).pass().await, Ok(4));
    assert_eq!(
        database.run("SELECT body FROM effect ORDER BY turn").await,
        ["cart 1", "cart 2", "cart 3", "cart 4"]
    );
    assert_eq!(database.count("effect WHERE message = 'first'").await, 1, "it has another id");
    assert_eq!(journal.check(JournalScope::default()).await.found, FindingCounts::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn every_database_keeps_marks_and_repeats() {
    let Some(servers) = block_in_place(|| postgres(&FAST_POSTGRES).zip(mariadb(&FAST_MARIADB))) else {
        return;
    };
    let cluster = JournalCluster::start().await;
    for url in [servers.0.url(), servers.1.url(), cluster.sqlite("shop.db")] {
        println!("{url}");
        let database = PlainSql::create(&url).await;
        let listeners = HttpListeners::start(&[("shop", &database)], None).await;
        marks_only_advance(&url).await;
        kept_messages_are_out_of_the_way(&database, &listeners).await;
        repairs_come_first(&cluster.client, &database, &listeners).await;
        let short = relay(&database, &listeners).keep(Duration::from_millis(1));
        eventually("old rows are gone", async || {
            short.pass().await.is_ok() && database.count("oarlock_outbox").await == 0
        })
        .await;
    }
}
