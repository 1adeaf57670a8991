//! Program that receives an outbox's messages by HTTP, and passes each to listeners with an inbox.

use super::sql::PlainSql;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use oarlock_atomic::inbox::{Consumer, Identity};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Listeners behind one URL.
pub struct HttpListeners {
    pub url: String,
    databases: BTreeMap<String, PlainSql>,
    /// Ids of the messages that are refused.
    pub refused: Mutex<BTreeSet<String>>,
    /// Queue in which messages wait after their confirmation, as in a broker.
    broker: Option<mpsc::UnboundedSender<(Instant, ReceivedMessage)>>,
    turn: AtomicU64,
    one_at_a_time: tokio::sync::Mutex<()>,
}

struct ReceivedMessage {
    id: String,
    topic: String,
    /// The only listener for which the message is meant.
    listener: Option<String>,
    body: String,
}

impl HttpListeners {
    /// Starts a listener for each database. With a delay, messages take effect that long after their confirmation.
    pub async fn start(databases: &[(&str, &PlainSql)], delay: Option<Duration>) -> Arc<Self> {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let (broker, mut queue) = mpsc::unbounded_channel();
        let listeners = Arc::new(Self {
            url: format!("http://{}", socket.local_addr().expect("it is bound")),
            databases: databases.iter().map(|(name, sql)| ((*name).to_owned(), (*sql).clone())).collect(),
            refused: Mutex::default(),
            broker: delay.map(|_| broker),
            turn: AtomicU64::new(0),
            one_at_a_time: tokio::sync::Mutex::default(),
        });
        let routes = Router::new().route("/", post(receive)).route("/{listener}/entities", post(entities));
        tokio::spawn(axum::serve(socket, routes.with_state(listeners.clone())).into_future());
        let consumers = listeners.clone();
        tokio::spawn(async move {
            while let Some((confirmed, message)) = queue.recv().await {
                tokio::time::sleep_until(confirmed + delay.unwrap_or_default()).await;
                consumers.handle(&message).await;
            }
        });
        listeners
    }

    /// Returns whether all listeners have the message's effect.
    async fn handle(&self, message: &ReceivedMessage) -> bool {
        let ReceivedMessage { id, topic, listener, body } = message;
        let _turn = self.one_at_a_time.lock().await;
        for (name, database) in &self.databases {
            if listener.as_ref().is_some_and(|only| only != name) {
                continue;
            }
            let receipt =
                Consumer::new(name).expect("a valid name").mark(&Identity::Id(id.clone())).id().to_owned();
            match database.try_run(&format!("SELECT id FROM oarlock_receipts WHERE id = '{receipt}'")).await {
                Ok(known) if known.is_empty() => {}
                Ok(_) => continue,
                Err(_) => return false,
            }
            let effect = match body.split_once(' ') {
                Some((entity, version)) if topic == "set" => format!(
                    "DELETE FROM entity WHERE name = '{entity}'; \
                     INSERT INTO entity VALUES ('{entity}', {version}, '{id}')"
                ),
                _ => format!("DELETE FROM entity WHERE message = '{body}'"),
            };
            let turn = self.turn.fetch_add(1, Relaxed);
            let at = if database.url.starts_with("sqlite") {
                "strftime('%Y-%m-%dT%H:%M:%fZ')"
            } else {
                "current_timestamp(6)"
            };
            let transaction = format!(
                "BEGIN; INSERT INTO oarlock_receipts (id, at) VALUES ('{receipt}', {at}); \
                 INSERT INTO effect VALUES ({turn}, '{id}', '{body}'); {effect}; COMMIT"
            );
            if database.try_run(&transaction).await.is_err() {
                return false;
            }
        }
        true
    }
}

async fn receive(
    State(listeners): State<Arc<HttpListeners>>,
    headers: HeaderMap,
    body: String,
) -> StatusCode {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let (id, topic) = header("oarlock-id").zip(header("oarlock-topic")).expect("the relay sets them");
    if listeners.refused.lock().expect("nobody panics").contains(&id) {
        return StatusCode::UNPROCESSABLE_ENTITY;
    }
    let message = ReceivedMessage { id, topic, listener: header("listener"), body };
    let is_accepted = match &listeners.broker {
        Some(broker) => broker.send((Instant::now(), message)).is_ok(),
        None => listeners.handle(&message).await,
    };
    if is_accepted { StatusCode::NO_CONTENT } else { StatusCode::SERVICE_UNAVAILABLE }
}

async fn entities(
    State(listeners): State<Arc<HttpListeners>>,
    Path(name): Path<String>,
    body: String,
) -> String {
    let asked: Value = serde_json::from_str(&body).expect("the journal sends JSON");
    let database = &listeners.databases[&name];
    let both = if database.url.starts_with("sqlite") {
        "name || ' ' || version"
    } else {
        "concat(name, ' ', version)"
    };
    let rows = database.run(&format!("SELECT {both} FROM entity")).await;
    let held: BTreeMap<&str, &str> = rows.iter().filter_map(|row| row.split_once(' ')).collect();
    let version = |entity: &Value| {
        let entity = entity.as_str().expect("a name");
        (entity.to_owned(), json!(held.get(entity).and_then(|version| version.parse::<u64>().ok())))
    };
    Value::from(asked["entities"].as_array().expect("a list").iter().map(version).collect::<Map<_, _>>())
        .to_string()
}
