//! Tests that repairs do no harm, and that reports claim no more than the journal knows.

use super::failures::write_marks;
use super::listener::HttpListeners;
use super::sql::{EntityChange, PlainSql, changes};
use super::{JournalCluster, database, found, ids, now_ms, resources};
use oarlock_atomic::journal::{JournalDatabase, JournalMark};
use serde_json::json;
use std::sync::Arc;

/// A source and a listener in SQLite, without an agent.
struct OrdersAndShop {
    cluster: JournalCluster,
    orders: PlainSql,
    shop: PlainSql,
    listeners: Arc<HttpListeners>,
    file: String,
}

impl OrdersAndShop {
    /// Creates databases whose marks have these ages in seconds.
    async fn start(marks: &[i64]) -> Self {
        let cluster = JournalCluster::start().await;
        let orders = PlainSql::create(&cluster.sqlite("orders")).await;
        let shop = PlainSql::create(&cluster.sqlite("shop")).await;
        write_marks(&orders, marks).await;
        write_marks(&shop, marks).await;
        let listeners = HttpListeners::start(&[("shop", &shop)], None).await;
        let (url, databases) = (&listeners.url, resources(&[("orders", &orders.url), ("shop", &shop.url)]));
        let text = format!(
            r#"{databases}
            [[outbox]]
            resource = "orders"
            to = "{url}/"
            [journal]
            keep = "1h"
            settle = "1s"
            [[journal.listener]]
            name = "shop"
            resource = "shop"
            sources = ["orders"]
            undo = "unset"
            entities = "{url}/shop/entities"
            reapply = true
            "#
        );
        let file = cluster.file("agent.toml", &text);
        Self { cluster, orders, shop, listeners, file }
    }

    fn relay(&self) {
        self.cluster.oarlock.text(&["outbox", "relay", "--once", "--config", &self.file]);
    }
}

fn change(entity: &str, version: usize) -> EntityChange {
    EntityChange { id: format!("{entity}{version}"), entity: entity.to_owned(), version }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn unsent_message_does_not_overtake_a_repair() {
    let test = OrdersAndShop::start(&[0]).await;
    test.orders.insert([change("cart", 1)]).await;
    test.relay();
    test.shop.run("DELETE FROM oarlock_receipts WHERE id = 'shop/cart1'; DELETE FROM effect").await;
    test.orders.insert([change("cart", 2)]).await;

    test.cluster.journal(0, &test.file, "reconcile --wait 120s");
    test.relay();
    assert_eq!(test.shop.run("SELECT body FROM effect ORDER BY turn").await, ["cart 1", "cart 2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn pause_of_marks_is_a_loss_only_with_since_and_reused_ids_are_reported() {
    let test = OrdersAndShop::start(&[60, 0]).await;
    let mark = JournalDatabase::open(&test.orders.url).expect("it is right").newest_mark().await;
    let copy = json!(mark.expect("it answers")).to_string();
    test.cluster.client.put("/journal/marks/orders", copy).await.expect("it serves");
    test.orders.insert(changes("paid", 2)).await;
    test.relay();
    test.orders.run("DELETE FROM oarlock_outbox WHERE id = 'paid1'").await;

    let report = test.cluster.journal(4, &test.file, "reconcile --wait 120s");
    assert_eq!(found(&report, "shop", "dangling", "reported"), ids("paid", [1]));
    assert_eq!(test.orders.count("oarlock_outbox").await, 1);
    let orders = database(&report, "orders");
    assert!(orders["lost_seconds"] == 0.0 && orders["lost_seconds_max"].as_f64() >= Some(60.0), "{orders}");
    let status = test.cluster.oarlock.text(&["journal", "status", "--config", &test.file]);
    assert!(status.contains(" 0.0 to "), "{status}");

    let since = ["journal", "reconcile", "--config", &test.file, "--since", "10m ago", "--wait", "120s"];
    assert_eq!(found(&test.cluster.oarlock.json(&since), "shop", "dangling", "repaired"), ids("paid", [1]));

    test.orders.insert([change("paid", 1)]).await;
    test.relay();
    let report = test.cluster.journal(4, &test.file, "check");
    assert_eq!(found(&report, "shop", "broken", "reported"), ids("paid", [1]));
    test.shop.run("INSERT INTO entity VALUES ('paid', 1, 'paid1')").await;
    test.shop.run("DELETE FROM oarlock_receipts WHERE id = 'shop/undo:shop:paid1'").await;
    test.cluster.journal(0, &test.file, "check");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn past_loss_is_too_old_only_if_it_was_longer_than_keep() {
    let test = OrdersAndShop::start(&[4000]).await;
    for (database, age) in [(&test.orders, 3000), (&test.shop, 10)] {
        let lost = JournalMark { time_ms: now_ms() - 3_900_000, revision: 1, first_ms: 1 };
        let marks = JournalDatabase::open(&database.url).expect("the address is right");
        marks.write_mark(now_ms() - 1000 * age, 1, Some(lost)).await.expect("it answers");
        write_marks(database, &[0]).await;
    }
    let status = test.cluster.journal(7, &test.file, "status");
    assert_eq!(["orders", "shop"].map(|name| database(&status, name)["state"].clone()), ["ok", "too_old"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn reapply_takes_no_other_entity_back() {
    let test = OrdersAndShop::start(&[0]).await;
    test.orders.insert([change("a", 1), change("b", 2)]).await;
    test.orders.run(r#"UPDATE oarlock_outbox SET headers = '{"refs": "a@1,b@1"}' WHERE id = 'a1'"#).await;
    test.relay();
    test.shop.run("DELETE FROM entity WHERE name = 'a'").await;

    let report = test.cluster.journal(4, &test.file, "reconcile --wait 120s");
    assert_eq!(found(&report, "shop", "disagreeing", "reported"), ids("a", [1]));
    assert_eq!(test.shop.count("effect").await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn entity_that_was_not_compared_again_is_not_repaired() {
    let test = OrdersAndShop::start(&[0]).await;
    test.orders.insert([change("ahead", 1), change("lost", 1)]).await;
    test.relay();
    test.shop.run("UPDATE entity SET version = 7 WHERE name = 'ahead'").await;
    test.shop.run("DELETE FROM oarlock_receipts WHERE id = 'shop/lost1'").await;
    // The repair of `lost1` creates a message between the two comparisons, and the listener refuses it.
    test.listeners.refused.lock().expect("nobody panics").insert("ahead2".to_owned());
    let trigger = r#"CREATE TRIGGER later AFTER UPDATE ON oarlock_outbox
        WHEN NOT EXISTS (SELECT 1 FROM oarlock_outbox WHERE id = 'ahead2') BEGIN
        INSERT INTO oarlock_outbox (id, topic, headers, body) VALUES ('ahead2', 'set', '{"refs": "ahead@2"}', 'ahead 2');
        END"#;
    test.orders.run(trigger).await;

    let report = test.cluster.journal(4, &test.file, "reconcile --wait 120s");
    assert_eq!(test.orders.count("oarlock_outbox WHERE id = 'ahead2'").await, 1);
    assert_eq!(found(&report, "shop", "broken", "repaired"), ids("lost", [1]));
    assert_eq!(found(&report, "shop", "disagreeing", "reported"), ids("ahead", [1]));
}
