//! Tests that messages reach a webhook unchanged, in the order of their keys, and are repeated until it confirms them.

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use oarlock_atomic::Failure;
use oarlock_atomic::message::Message;
use oarlock_atomic::outbox::{self, Broker, EntryFilter, Publication, Relay, SqliteOutbox, Table, Webhook};
use oarlock_test_cluster::wait_for_value;
use oarlock_tls::Tls;
use oarlock_tls::listener::{HttpListener, ServerCertificate};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;

/// Web server that responds with the statuses that a test has queued, and then with 204.
#[derive(Clone, Default)]
struct FakeWebhook {
    answers: Arc<Mutex<VecDeque<u16>>>,
    heard: Arc<Mutex<Vec<(HeaderMap, Bytes)>>>,
}

impl FakeWebhook {
    async fn listen(&self, certificate: Option<ServerCertificate>) -> u16 {
        let listener =
            HttpListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), certificate).unwrap();
        let port = listener.address().port();
        let routes = Router::new().route("/in", post(hear)).with_state(self.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        port
    }

    fn bodies(&self) -> Vec<Bytes> {
        std::mem::take(&mut *self.heard.lock().unwrap()).into_iter().map(|(_, body)| body).collect()
    }
}

async fn hear(State(program): State<FakeWebhook>, headers: HeaderMap, body: Bytes) -> StatusCode {
    program.heard.lock().unwrap().push((headers, body));
    let answer = program.answers.lock().unwrap().pop_front().unwrap_or(204);
    StatusCode::from_u16(answer).unwrap()
}

async fn send(webhook: &Webhook, message: Message) -> Publication {
    webhook.offer(&[&message]).await.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_message_arrives_as_it_is() {
    let program = FakeWebhook::default();
    let port = program.listen(None).await;
    let webhook = Webhook::new(&format!("http://127.0.0.1:{port}/in")).unwrap();
    for body in [&b""[..], b"\xff\xfe\x00", b"{\"cents\":12345678901234567890}"] {
        let message = Message::new("paid", body.to_vec()).id("7").key("customer 3").header("kind", "größer");
        assert_eq!(send(&webhook, message).await, Publication::Confirmed);
        let (headers, heard) = program.heard.lock().unwrap().pop().unwrap();
        assert_eq!(heard, body);
        assert_eq!(
            (&headers["oarlock-id"], &headers["oarlock-topic"]),
            (&"7".parse().unwrap(), &"paid".parse().unwrap())
        );
        assert_eq!(
            (&headers["oarlock-key"], &headers["kind"]),
            (&"customer 3".parse().unwrap(), &"gr%C3%B6%C3%9Fer".parse().unwrap())
        );
        assert_eq!(headers["content-length"], body.len().to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn keys_stay_in_order_and_not_now_is_no_refusal() {
    let program = FakeWebhook::default();
    let port = program.listen(None).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shop.db");
    let table = SqliteOutbox::new(&path);
    table.init().await.unwrap();
    let mut file = rusqlite::Connection::open(&path).unwrap();
    let mut tx = file.transaction().unwrap();
    for body in ["1", "2", "3"] {
        outbox::send(&mut tx, &Message::new("paid", body).key("customer 3")).await.unwrap();
    }
    tx.commit().unwrap();
    let webhook = Webhook::new(&format!("http://127.0.0.1:{port}/in")).unwrap();
    let relay = Relay::new(table.clone(), webhook).attempts(1);
    program.answers.lock().unwrap().extend([503, 429]);
    assert_eq!((relay.pass().await, relay.pass().await), (Ok(0), Ok(0)));
    assert_eq!(program.bodies(), ["1", "1"], "the others wait for the first");
    assert!(table.list(EntryFilter::Aside, i64::MIN, 9).await.unwrap().is_empty());
    program.answers.lock().unwrap().extend([200, 422]);
    assert_eq!(relay.pass().await, Ok(2), "what was refused is set aside, and its key goes on");
    assert_eq!(program.bodies(), ["1", "2", "3"]);
    let aside = table.list(EntryFilter::Aside, i64::MIN, 9).await.unwrap();
    assert_eq!(aside[0].reason.as_deref(), Some("it answers 422 Unprocessable Entity"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_program_that_is_away_or_slow_gets_the_message_later() {
    let nobody = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = nobody.local_addr().unwrap();
    let webhook = Webhook::new(&format!("http://{address}/in")).unwrap().patience(Duration::from_millis(300));
    let slow = send(&webhook, Message::new("paid", "")).await;
    assert!(matches!(&slow, Publication::Postponed { reason } if reason.contains("no answer")), "{slow:?}");
    drop(nobody);
    let messages = vec![Message::new("paid", ""); 40];
    let messages: Vec<&Message> = messages.iter().collect();
    let is_away = |one: &Publication| matches!(one, Publication::Failed(Failure::Unreachable { .. }));
    // A process that another test is starting can keep the closed listener open for a moment.
    let away = wait_for_value(async || webhook.offer(&messages).await, |all| all.iter().all(is_away)).await;
    assert_eq!(away.len(), 40);
}

/// Creates a self-signed certificate for `localhost`. Returns the files of certificate and key.
fn identity(directory: &Path, name: &str) -> (PathBuf, PathBuf) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let files = (directory.join(format!("{name}.crt")), directory.join(format!("{name}.key")));
    std::fs::write(&files.0, made.cert.pem()).unwrap();
    std::fs::write(&files.1, made.signing_key.serialize_pem()).unwrap();
    files
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn https_believes_and_shows_certificates() {
    let directory = tempfile::tempdir().unwrap();
    let (server, client) = (identity(directory.path(), "server"), identity(directory.path(), "client"));
    let program = FakeWebhook::default();
    let certificate = ServerCertificate::new(&server.0, &server.1).client_authorities(&client.0);
    let port = program.listen(Some(certificate)).await;
    let at = |tls: Tls| Webhook::new(&format!("https://localhost:{port}/in")).unwrap().tls(&tls);
    let trusts = Tls::new().authorities(&server.0);
    let shows = trusts.clone().certificate(&client.0, &client.1);
    assert_eq!(send(&at(shows), Message::new("paid", "secret")).await, Publication::Confirmed);
    for tls in [trusts, Tls::new().authorities(&client.0)] {
        let refused = send(&at(tls), Message::new("paid", "secret")).await;
        assert!(!matches!(refused, Publication::Confirmed), "{refused:?}");
    }
    assert_eq!(program.bodies(), ["secret"]);
}
