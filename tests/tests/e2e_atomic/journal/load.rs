//! Tests the scheduled check and its metrics on sound databases, while programs write.

use super::listener::HttpListeners;
use super::sql::{EntityChange, PlainSql};
use super::{FAST_POSTGRES, JournalCluster, now_ms, resources};
use oarlock_test_cluster::{eventually, free_ports};
use oarlock_test_databases::postgres;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::block_in_place;

const WRITERS: usize = 4;
/// Time between the confirmation of a message and its receipt.
const BROKER_DELAY: Duration = Duration::from_millis(300);

/// Sends messages in transactions that take different times, so that commits are not in the order of numbers. Some
/// are rolled back.
async fn write(url: String, writer: usize, is_over: Arc<AtomicBool>) {
    let orders = PlainSql::new(&url);
    for version in (1..).take_while(|_| !is_over.load(Relaxed)) {
        let (id, entity) = (format!("{writer}-{version}"), format!("order/{writer}-{}", version % 25));
        orders.run("BEGIN").await;
        orders.insert([EntityChange { id, entity, version }]).await;
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..60))).await;
        orders.run(if version % 7 == 0 { "ROLLBACK" } else { "COMMIT" }).await;
    }
}

/// Returns the agent's metrics of the journal: broken, dangling, disagreeing, skipped, and the time of the check.
async fn metrics(port: u16) -> Vec<i64> {
    let mut socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.expect("the agent listens");
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.expect("it reads");
    let mut text = String::new();
    socket.read_to_string(&mut text).await.expect("it answers");
    let kinds = ["broken", "dangling", "disagreeing"].map(|kind| format!("findings{{kind=\"{kind}\"}}"));
    let names = kinds.iter().map(String::as_str).chain(["skipped", "check_timestamp_seconds"]);
    let value = |name| {
        text.lines().find_map(|line| line.strip_prefix(&format!("oarlock_journal_{name} "))?.parse().ok())
    };
    names.filter_map(value).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn sound_databases_under_load_have_no_findings() {
    let Some(server) = block_in_place(|| postgres(&FAST_POSTGRES)) else { return };
    let orders = PlainSql::create(&server.url()).await;
    orders.run("CREATE DATABASE search").await;
    let search_url = format!("{}/search", server.url().rsplit_once('/').expect("it names a database").0);
    let search = PlainSql::create(&search_url).await;
    let url = HttpListeners::start(&[("search", &search)], Some(BROKER_DELAY)).await.url.clone();
    let (cluster, port) = (JournalCluster::start().await, free_ports(1)[0]);
    let text = format!(
        r#"http = "127.0.0.1:{port}"
        {}
        [[outbox]]
        resource = "orders"
        to = "{url}/"
        [journal]
        check = "* * * * * *"
        [[journal.listener]]
        name = "search"
        resource = "search"
        sources = ["orders"]
        entities = "{url}/search/entities"
        "#,
        resources(&[("orders", &orders.url), ("search", &search.url)])
    );
    let file = cluster.file("agent.toml", &text);
    let _agents = [
        cluster.agent(&file),
        cluster.agent(&cluster.file("second.toml", text.split_once('\n').expect("lines").1)),
    ];
    // The second agent may write the marks before the first one has started.
    let listens = async || tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_ok();
    eventually("the agent listens", listens).await;
    cluster.wait_for_marks(&["orders", "search"]).await;
    let begun = now_ms() / 1000 + 1;
    eventually("a check has run", async || {
        metrics(port).await.get(3..).is_some_and(|m| m.first() == Some(&0) && m[1] > begun)
    })
    .await;

    let is_over = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> =
        (0..WRITERS).map(|n| tokio::spawn(write(orders.url.clone(), n, is_over.clone()))).collect();
    let (mut checks, mut scheduled) = (0, std::collections::BTreeSet::new());
    eventually("enough was checked", async || {
        let report = cluster.journal(0, &file, ["check", "check --all"][checks % 2]);
        if let [findings @ .., time] = &metrics(port).await[..] {
            assert_eq!(findings, [0; 4]);
            scheduled.insert(*time);
        }
        checks += 1;
        checks >= 8 && scheduled.len() > 3 && report["listeners"][0]["messages"].as_u64() > Some(400)
    })
    .await;
    is_over.store(true, Relaxed);
    futures::future::try_join_all(writers).await.expect("the writers have no errors");
    let status = cluster.journal(0, &file, "status");
    assert!(
        status["databases"].as_array().expect("a list").iter().all(|one| one["lost_seconds"] == 0.0),
        "{status}"
    );

    // The same check does report a fault. A message that is still on its way would overwrite it.
    let sent = orders.count("oarlock_outbox").await;
    eventually("all has arrived", async || search.count("effect").await == sent).await;
    search.run("UPDATE entity SET version = 0 WHERE name = 'order/0-1'").await;
    search.run("INSERT INTO oarlock_receipts (id, at) VALUES ('search/unheard-of', now())").await;
    eventually("the metrics show both", async || metrics(port).await.starts_with(&[0, 1, 1, 0])).await;
    assert_eq!(
        cluster.journal(4, &file, "check")["open"],
        json!({ "broken": 0, "dangling": 1, "disagreeing": 1 })
    );
}
