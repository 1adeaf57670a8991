//! Tests databases that cannot be compared, listeners that refuse, and wrong files.

use super::listener::HttpListeners;
use super::sql::{PlainSql, changes};
use super::{JournalCluster, database, found, ids, now_ms, resources, stop};
use oarlock_atomic::journal::JournalDatabase;
use oarlock_test_cluster::free_ports;
use serde_json::json;

fn listener(name: &str, sources: &str) -> String {
    format!(
        "[[journal.listener]]\nname = {name:?}\nresource = {name:?}\nsources = {sources:?}\nundo = \"unset\"\n"
    )
}

/// Writes marks with these ages in seconds.
pub(super) async fn write_marks(database: &PlainSql, ages: &[i64]) {
    let (marks, now) = (JournalDatabase::open(&database.url).expect("the address is right"), now_ms());
    for age in ages {
        marks.write_mark(now - 1000 * age, 1, None).await.expect("it answers").expect("it is newer");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn unusable_databases_are_named_and_the_others_are_reconciled() {
    let cluster = JournalCluster::start().await;
    let names = ["orders", "shop", "unmarked", "old", "empty", "mail"];
    let all =
        futures::future::join_all(names.map(async |name| PlainSql::create(&cluster.sqlite(name)).await))
            .await;
    let [orders, shop, unmarked, old, empty, mail] = &all[..] else { unreachable!("one for each name") };
    let listeners = HttpListeners::start(&[("shop", shop)], None).await;
    for database in [orders, shop, empty, mail] {
        write_marks(database, &[60, 0]).await;
    }
    write_marks(old, &[7200]).await;
    let gone = format!("postgres://app@127.0.0.1:{}/gone", free_ports(1)[0]);
    let urls: Vec<(&str, &str)> =
        names.into_iter().zip(all.iter().map(|one| &*one.url)).chain([("gone", &*gone)]).collect();
    let mut text = resources(&urls);
    text += &format!("[[outbox]]\nresource = \"orders\"\nto = {:?}\nattempts = 1\n", listeners.url);
    text += "[journal]\nkeep = \"1h\"\nsettle = \"200ms\"\n";
    text += &["shop", "unmarked", "old", "gone"].map(|name| listener(name, "orders")).concat();
    text += &listener("mail", "empty");
    let file = cluster.file("agent.toml", &text);

    orders.insert(changes("order", 10)).await;
    cluster.oarlock.run(&["outbox", "relay", "--once", "--config", &file]);
    shop.run("DELETE FROM oarlock_receipts WHERE id LIKE 'shop/%'").await;
    mail.run("INSERT INTO oarlock_receipts (id) VALUES ('mail/letter')").await;
    listeners.refused.lock().expect("nobody panics").insert("order3".to_owned());

    let report = cluster.journal(7, &file, "reconcile --wait 120s");
    let states =
        ["shop", "unmarked", "old", "empty", "gone"].map(|name| database(&report, name)["state"].clone());
    assert_eq!(states, ["ok", "no_marks", "too_old", "empty", "unreachable"]);
    assert_eq!(report["found"], json!({ "broken": 10, "dangling": 0, "disagreeing": 0 }), "{report}");
    assert_eq!(found(&report, "shop", "broken", "set_aside"), ids("order", [3]));
    assert_eq!(found(&report, "shop", "broken", "repaired"), ids("order", (0..10).filter(|n| *n != 3)));
    assert_eq!(unmarked.count("oarlock_receipts").await + empty.count("oarlock_outbox").await, 0);
    let message = cluster.oarlock.fails(7, &["journal", "check", "--config", &file]);
    assert!(
        ["unmarked: ", "old: ", "empty: ", "gone: "].iter().all(|name| message.contains(name)),
        "{message}"
    );
    assert_eq!(
        found(&cluster.journal(7, &file, "check --allow-empty"), "mail", "dangling", "reported").len(),
        1
    );

    // The outbox's own commands list the message that was set aside, and retry it.
    let outbox = ["outbox", "--config", &file, "--resource", "orders"];
    let aside = cluster.oarlock.json(&[&outbox[..], &["ls", "--aside"]].concat());
    assert_eq!(aside["id"], "order3");
    listeners.refused.lock().expect("nobody panics").clear();
    cluster.oarlock.text(&[&outbox[..], &["retry", &aside["number"].to_string()]].concat());
    assert_eq!(
        found(&cluster.journal(7, &file, "reconcile --wait 120s"), "shop", "broken", "repaired"),
        ids("order", [3])
    );
}

/// A relay that deletes what it has sent, as older releases do, must not make a listener undo valid messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn messages_that_a_relay_has_deleted_are_not_undone() {
    let cluster = JournalCluster::start().await;
    let (orders, shop) =
        (PlainSql::create(&cluster.sqlite("o")).await, PlainSql::create(&cluster.sqlite("s")).await);
    let url = HttpListeners::start(&[("shop", &shop)], None).await.url.clone();
    let databases = resources(&[("orders", &orders.url), ("shop", &shop.url)]);
    let file = cluster.file("agent.toml", &format!("{databases}[journal]\n{}", listener("shop", "orders")));
    let relay = ["outbox", "relay", "--once", "--to", &url, "--resource", &format!("orders={}", orders.url)];

    orders.insert(changes("before", 2)).await;
    cluster.oarlock.text(&relay);
    let mut agent = cluster.agent(&file);
    cluster.wait_for_marks(&["orders", "shop"]).await;
    orders.insert(changes("kept", 2)).await;
    cluster.oarlock.text(&[&relay[..], &["--keep", "1h"]].concat());
    orders.insert(changes("deleted", 2)).await;
    cluster.oarlock.text(&relay);
    cluster.wait_for_marks(&["orders", "shop"]).await;
    stop(&mut agent).await;

    let report = cluster.journal(4, &file, "reconcile --wait 0s");
    assert_eq!(found(&report, "shop", "dangling", "reported"), ids("deleted", 0..2), "{report}");
    assert_eq!(orders.count("oarlock_outbox").await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn mistakes_in_the_file_are_named() {
    let cluster = JournalCluster::start().await;
    let databases = resources(&[("orders", &cluster.sqlite("o")), ("shop", &cluster.sqlite("s"))]);
    let good = listener("shop", "orders");
    for (text, named) in [
        (String::new(), "no table [journal]"),
        ("[journal]\nkept = \"1h\"".to_owned(), "line 8"),
        ("[journal]\nkeep = \"30d\"".to_owned(), "6 days"),
        ("[journal]\nkeep = \"6m\"".to_owned(), "half of keep"),
        ("[journal]\ncheck = \"nightly\"".to_owned(), "nightly"),
        (listener("shop", "order"), "\"order\""),
        (listener("shop", ""), "no sources"),
        (good.repeat(2), "twice"),
        (format!("{good}reapply = true"), "need entities"),
        (format!("{good}entities = \"ftp://me:secret@shop\""), "http://HOST"),
        (format!("{good}[[outbox]]\nresource = \"orders\"\nto = \"oarlock\""), "lose their ids"),
    ] {
        let file = cluster.file("wrong.toml", &format!("{databases}{text}"));
        let message = cluster.oarlock.fails(2, &["journal", "check", "--config", &file]);
        assert!(message.contains(named) && !message.contains("secret"), "{text}: {message}");
    }
}
