//! Access to PostgreSQL, MariaDB and SQLite with plain SQL, as a program in any language has it.

use mysql_async::prelude::Queryable;
use oarlock_atomic::{Participant, connect, outbox};
use oarlock_test_cluster::{PATIENCE, eventually};
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::task::block_in_place;
use tokio_postgres::{NoTls, SimpleQueryMessage};

/// Database of a test. It connects again after an error.
#[derive(Clone)]
pub struct PlainSql {
    pub url: String,
    connection: Arc<Mutex<Option<PlainConnection>>>,
}

enum PlainConnection {
    Postgres(tokio_postgres::Client),
    MariaDb(mysql_async::Conn),
    Sqlite(rusqlite::Connection),
}

type SqlOutcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Message that sets an entity to a version.
pub struct EntityChange {
    pub id: String,
    pub entity: String,
    pub version: usize,
}

impl PlainSql {
    pub fn new(url: &str) -> Self {
        Self { url: url.to_owned(), connection: Arc::default() }
    }

    /// Creates Oarlock's tables, and those of the listeners.
    pub async fn create(url: &str) -> Self {
        outbox::open(url).expect("the address is right").init().await.expect("a new database takes tables");
        let receipts = match connect(url).expect("the address is right") {
            Participant::Database(database) => database,
            Participant::Follower(follower) => follower.with_receipts().expect("SQLite has receipts"),
        };
        receipts.init().await.expect("a new database takes tables");
        let database = Self::new(url);
        database.run("CREATE TABLE effect (turn bigint, message varchar(255), body varchar(255))").await;
        database
            .run("CREATE TABLE entity (name varchar(99) PRIMARY KEY, version bigint, message varchar(255))")
            .await;
        database
    }

    async fn connect(&self) -> SqlOutcome<PlainConnection> {
        Ok(match self.url.split_once(':') {
            Some(("sqlite", path)) => {
                let file = rusqlite::Connection::open(path)?;
                file.busy_timeout(PATIENCE)?;
                PlainConnection::Sqlite(file)
            }
            Some(("postgres", _)) => {
                let (client, connection) = tokio_postgres::connect(&self.url, NoTls).await?;
                tokio::spawn(connection);
                PlainConnection::Postgres(client)
            }
            _ => PlainConnection::MariaDb(
                mysql_async::Conn::from_url(self.url.replace("mariadb:", "mysql:")).await?,
            ),
        })
    }

    /// Executes statements, and returns the first column of a query as text.
    pub async fn try_run(&self, sql: &str) -> SqlOutcome<Vec<String>> {
        let mut slot = self.connection.lock().await;
        let mut connection = match slot.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let is_query = sql.starts_with("SELECT");
        let rows = match &mut connection {
            PlainConnection::Postgres(client) => {
                let first = |message| match message {
                    SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
                    _ => None,
                };
                client.simple_query(sql).await?.into_iter().filter_map(first).collect()
            }
            PlainConnection::MariaDb(connection) if is_query => connection.query(sql).await?,
            PlainConnection::MariaDb(connection) => connection.query_drop(sql).await.map(|()| Vec::new())?,
            PlainConnection::Sqlite(file) if is_query => block_in_place(|| {
                let text = |row: &rusqlite::Row<'_>| {
                    row.get(0).or_else(|_| row.get::<_, i64>(0).map(|n| n.to_string()))
                };
                file.prepare(sql)?.query_map([], text)?.collect::<Result<Vec<String>, _>>()
            })?,
            PlainConnection::Sqlite(file) => {
                block_in_place(|| file.execute_batch(sql)).map(|()| Vec::new())?
            }
        };
        *slot = Some(connection);
        Ok(rows)
    }

    /// Like [`try_run`](Self::try_run), with a second attempt for a server that was restarted.
    pub async fn run(&self, sql: &str) -> Vec<String> {
        match self.try_run(sql).await {
            Ok(rows) => rows,
            Err(_) => self.try_run(sql).await.unwrap_or_else(|error| panic!("{sql:.200}: {error:?}")),
        }
    }

    pub async fn count(&self, from: &str) -> usize {
        self.run(&format!("SELECT count(*) FROM {from}")).await[0].parse().expect("a number")
    }

    /// Puts messages into the outbox. The entity is their ordering key.
    pub async fn insert(&self, changes: impl IntoIterator<Item = EntityChange>) {
        let row = |EntityChange { id, entity, version }| {
            format!(
                r#"('{id}', 'set', '{entity}', '{{"refs": "{entity}@{version}"}}', '{entity} {version}')"#
            )
        };
        let rows = changes.into_iter().map(row).collect::<Vec<_>>().join(", ");
        self.run(&format!(
            "INSERT INTO oarlock_outbox (id, topic, ordering_key, headers, body) VALUES {rows}"
        ))
        .await;
    }

    /// Like [`insert`](Self::insert), and waits until a relay has sent the messages.
    pub async fn send(&self, changes: impl IntoIterator<Item = EntityChange>) {
        self.insert(changes).await;
        eventually("all is sent", async || self.count("oarlock_outbox WHERE NOT aside").await == 0).await;
    }
}

/// Returns messages that each bring an entity of their own to version 2. Ids and entities begin with the prefix.
pub fn changes(prefix: &str, count: usize) -> Vec<EntityChange> {
    let change = |n| EntityChange { id: format!("{prefix}{n}"), entity: format!("{prefix}/{n}"), version: 2 };
    (0..count).map(change).collect()
}
