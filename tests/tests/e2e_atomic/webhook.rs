//! Tests that a relay follows the header `Retry-After` of its webhook.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use oarlock_atomic::message::Message;
use oarlock_atomic::outbox::{self, Relay, SqliteOutbox, Table, Webhook};
use oarlock_client::Client;
use oarlock_client::recipes::singleton::Singleton;
use oarlock_test_cluster::{Cluster, finished};
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn a_message_comes_again_when_the_webhook_wants_it() {
    let (arrived, mut arrivals) = tokio::sync::mpsc::unbounded_channel();
    let limited = async move || {
        arrived.send(Instant::now()).expect("the test waits");
        (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "4")])
    };
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let webhook = Webhook::new(&format!("http://{}/", socket.local_addr().expect("it is bound")));
    tokio::spawn(axum::serve(socket, Router::new().route("/", post(limited))).into_future());

    let cluster = Cluster::start(1, &[]).await;
    let path = cluster.directory().join("shop.db");
    let table = SqliteOutbox::new(&path);
    table.init().await.expect("the directory is writable");
    let mut file = rusqlite::Connection::open(&path).expect("it exists");
    let mut tx = file.transaction().expect("it is free");
    outbox::send(&mut tx, &Message::new("paid", "1")).await.expect("it has the table");
    tx.commit().expect("it is writable");
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    let relay = Relay::new(table, webhook.expect("the address is right"));
    let _running = relay.start(Singleton::new(&client, "relay"));

    let mut next = async || finished("the message arrives", arrivals.recv()).await.expect("it runs");
    let first = next().await;
    let pause = next().await - first;
    assert!(pause >= Duration::from_secs(4), "it came again after {pause:?}");
}
