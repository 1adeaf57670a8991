//! Outbox: sends messages if, and only if, a database transaction commits.
//!
//! # Model
//! The application inserts its messages into a table, as part of its own transaction. A [`Relay`], which runs in one
//! process at a time under a [`Singleton`], publishes each row with the row's id, waits for the broker's confirmation,
//! and deletes the row. With [`Relay::keep`], the row stays for some time, for the [journal](crate::journal).
//!
//! The relay does not remember the last number that it has read, but begins each read at the lowest one: rows get
//! their numbers before their transactions commit, so a lower number can appear after a higher one. It reads on while
//! messages are in flight, so a slow message delays only its own key. RabbitMQ gets one batch at a time.
//!
//! | from | to |
//! | --- | --- |
//! | [`PostgresOutbox`] | [`RabbitMq`](crate::amqp::RabbitMq) |
//! | [`MySqlOutbox`] | [`Queues`]: queues in Oarlock |
//! | [`SqliteOutbox`] | [`Webhook`]: any program with an HTTP server, for example one that forwards messages to Kafka |
//!
//! The relay looks for new messages ten times a second.
//!
//! # Tables
//! [`Table::init`] creates the table `oarlock_outbox`. Programs in any language can insert messages into it:
//!
//! ```sql
//! INSERT INTO oarlock_outbox (topic, body) VALUES ('orders', 'order 7');
//! ```
//! | column | |
//! | --- | --- |
//! | `number` | number that determines the order; the database generates it |
//! | `id` | id of the message; random by default |
//! | `topic` | for RabbitMQ the routing key, for Oarlock the path of a queue |
//! | `ordering_key` | messages with the same key are sent in order |
//! | `headers` | a JSON object of strings |
//! | `body` | bytes |
//! | `at` | time of the insert |
//! | `attempts`, `reason`, `aside` | number of refusals, the last reason, and whether the message was set aside |
//!
//! Messages may also be inserted in a branch of a transaction over several databases.
//!
//! # Guarantees
//! * A message of a committed transaction is sent at least once, and a message of a rolled back one never.
//! * Every repetition has the same id. An [inbox](crate::inbox) at the receiver recognises it, so that the effect
//!   happens exactly once. Oarlock's own queues never contain a message twice, because the cluster remembers the ids
//!   for a day.
//! * Messages of one key are sent in the order of their numbers, each after the confirmation of the one before.
//!   Concurrent transactions have no order. If they write messages with the same key, and the order of these messages
//!   matters, first lock a row that belongs to the key, for example by `SELECT … FOR UPDATE`.
//!
//! # Failure model
//! * If the relay dies between confirmation and delete, its successor sends the message again.
//! * A refused message, for example one for which there is no queue, stays in the table and is tried again after
//!   growing pauses. Messages with the same key wait for it, others do not. After some [attempts](Relay::attempts),
//!   which take about a quarter of an hour, the message is set aside. The messages behind it are then sent, unless
//!   the relay has the setting [`WhenRefused::Hold`].
//!   [`Table::list`] shows such messages with the reason, and [`Table::revive`] makes the relay try one again; for all
//!   of them, `oarlock outbox retry --all`.
//! * A message that the broker cannot accept at the moment, for example because its queue is full, is tried again until
//!   the broker accepts it, and never set aside. Messages with other keys do not wait for it.
//! * While the database or the broker is unreachable, messages wait. After half a minute, another process becomes the
//!   relay, because it may be able to reach both.
//!
//! ```no_run
//! use oarlock_atomic::amqp::RabbitMq;
//! use oarlock_atomic::message::Message;
//! use oarlock_atomic::outbox::{self, PostgresOutbox, Relay, WhenRefused};
//! use oarlock_client::Client;
//! use oarlock_client::recipes::singleton::Singleton;
//!
//! # async fn example(
//! #     client: Client, mut database: tokio_postgres::Client, config: tokio_postgres::Config,
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! let relay = Relay::new(PostgresOutbox::new(config), RabbitMq::new("amqp://127.0.0.1:5672/%2f")?);
//! let relay = relay.when_refused(WhenRefused::Hold);
//! let running = relay.start(Singleton::new(&client, "shop/outbox")); // in every process of the service
//!
//! let mut tx = database.transaction().await?;
//! tx.execute("UPDATE orders SET paid = true WHERE id = $1", &[&7_i64]).await?;
//! outbox::send(&mut tx, &Message::new("paid", "order 7").key("customer 3")).await?;
//! tx.commit().await?;
//! # running.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! [`Singleton`]: oarlock_client::recipes::singleton::Singleton

mod broker;
mod chores;
mod clock;
pub(crate) mod kept;
#[cfg(feature = "mysql")]
mod mysql;
pub(crate) mod portable_sql;
#[cfg(feature = "postgres")]
mod postgres;
mod queues;
mod reading;
mod recording;
mod relay;
mod relay_state;
mod relay_term;
mod retry_queue;
mod rules;
mod send_queue;
#[cfg(feature = "sqlite")]
mod sqlite;
mod table;
#[cfg(test)]
mod tests;
mod webhook;

pub use broker::{Broker, Publication};
#[cfg(feature = "mysql")]
pub use mysql::MySqlOutbox;
#[cfg(feature = "postgres")]
pub use postgres::PostgresOutbox;
pub use queues::Queues;
pub use relay::{Relay, WhenRefused};
#[cfg(feature = "sqlite")]
pub use sqlite::SqliteOutbox;
pub use table::{EntryFilter, KeyRows, OutboxEntry, Refusal, Row, Setback, Table};
pub use webhook::Webhook;

use crate::connect::invalid;
use crate::error::Error;
use crate::local::LocalTransaction;
use crate::message::Message;
use crate::resource::Failure;
use std::sync::Arc;

/// Opens the outbox in the database at an address of the form that [`connect`](crate::connect()) takes. Does not
/// connect yet.
///
/// # Errors
/// [`Error::Invalid`] if the address is wrong, or if its password cannot be read.
pub fn open(url: &str) -> Result<Arc<dyn Table>, Error> {
    Ok(open_for_sql(url)?)
}

/// Like [`open`], for the statements of the journal.
pub(crate) fn open_for_sql(url: &str) -> Result<Arc<dyn portable_sql::PortableSql>, Error> {
    match url.split_once(':') {
        #[cfg(feature = "postgres")]
        Some(("postgres" | "postgresql", _)) => {
            let connector = crate::postgres::PostgresConnector::new(url)?;
            Ok(Arc::new(PostgresOutbox::with_connector(connector)))
        }
        #[cfg(feature = "mysql")]
        Some(("mysql" | "mariadb", _)) => {
            Ok(Arc::new(MySqlOutbox::in_database(crate::mysql::MySql::new(url)?)))
        }
        #[cfg(feature = "sqlite")]
        Some(("sqlite", path)) if !path.trim_start_matches("//").is_empty() => {
            Ok(Arc::new(SqliteOutbox::in_existing(path.strip_prefix("//").unwrap_or(path))))
        }
        _ => Err(invalid(
            "an outbox is in PostgreSQL, MariaDB, MySQL or SQLite: postgres://, mariadb://, mysql:// and \
                          sqlite:PATH addresses are",
        )),
    }
}

/// Connection to one host of a database, with that host's name.
pub(crate) struct SqlHost {
    /// Host and port; `None` if the address has no other host.
    pub(crate) name: Option<String>,
    pub(crate) connection: Arc<dyn portable_sql::PortableSql>,
}

/// Opens each host of an address by itself. Only addresses of PostgreSQL can have several.
pub(crate) fn open_hosts_for_sql(url: &str) -> Result<Vec<SqlHost>, Error> {
    #[cfg(feature = "postgres")]
    if let Some(("postgres" | "postgresql", _)) = url.split_once(':') {
        let connector = crate::postgres::PostgresConnector::new(url)?;
        if connector.has_several_hosts() {
            let open = |(name, host)| SqlHost {
                name: Some(name),
                connection: Arc::new(PostgresOutbox::with_connector(host)),
            };
            return Ok(connector.of_each_host().into_iter().map(open).collect());
        }
    }
    Ok(vec![SqlHost { name: None, connection: open_for_sql(url)? }])
}

/// Puts a message into the outbox of the transaction's database. The message is sent if this transaction commits.
///
/// # Errors
/// [`Failure`] if the database refuses or does not answer, or if the message exceeds a limit of the brokers.
pub async fn send<T: LocalTransaction>(tx: &mut T, message: &Message) -> Result<(), Failure> {
    tx.send(message).await
}
