//! Outbox in a MariaDB or MySQL database.

use super::kept::{self, KEPT_END};
use super::portable_sql::{
    PortableSql, SqlDialect, SqlParameter, SqlRow, key_rows, number_list, refuse_replica, remove_by_id,
};
use super::table::{
    EntryFilter, IS_NEW, IS_TRIED, IS_UNSENT, KeyRows, OutboxEntry, RIGHTS, Refusal, Row, Setback, Table,
    limit, message, no_right, no_table, page_query, without_keys,
};
use crate::local::{mysql_failure, mysql_server_name};
use crate::mysql::{DeclaredRole, MySql, MySqlRole, with_control_settings};
use crate::resource::{Failure, Problem, Resource};
use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Params, Pool, TxOpts, Value};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::Mutex;

/// Interval between queries for new rows.
const LOOK: Duration = Duration::from_millis(100);

// Creates the table. Its texts are compared byte by byte.
const CREATE: &str = "CREATE TABLE IF NOT EXISTS oarlock_outbox (
    number bigint PRIMARY KEY AUTO_INCREMENT,
    id varchar(255) NOT NULL DEFAULT (uuid()),
    topic varchar(255) NOT NULL,
    ordering_key varchar(255),
    headers mediumtext NOT NULL DEFAULT ('{}'),
    body longblob NOT NULL,
    at timestamp(6) NOT NULL DEFAULT current_timestamp(6),
    attempts integer NOT NULL DEFAULT 0,
    reason text,
    aside boolean NOT NULL DEFAULT false
) ENGINE = InnoDB DEFAULT CHARACTER SET = utf8mb4 COLLATE = utf8mb4_bin";
const TABLE: &str = "SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = 'oarlock_outbox'";
const REFUSE: &str =
    "UPDATE oarlock_outbox SET attempts = attempts + 1, reason = ?, aside = ? WHERE number = ?";
const NOTE: &str = "UPDATE oarlock_outbox SET attempts = attempts + ?, reason = ?, aside = ? WHERE number = ? AND (? OR id = ?)";
const REFUSED: &str = "SELECT number, id, topic, attempts, coalesce(reason, ''), aside FROM oarlock_outbox \
    WHERE attempts > 0 ORDER BY number LIMIT ?";
const REVIVE: &str =
    "UPDATE oarlock_outbox SET attempts = 0, reason = NULL, aside = false WHERE number = ? AND aside";
const DISCARD: &str = "DELETE FROM oarlock_outbox WHERE number = ? AND aside";
/// Maximum length of a stored reason, in characters.
const REASON_CHARS_MAX: usize = 4096;

/// Outbox in MariaDB 10.6 or MySQL 8.0.13, or later.
#[derive(Clone)]
pub struct MySqlOutbox {
    pool: Arc<Mutex<Option<Pool>>>,
    origin: PoolOrigin,
    /// Name of the server, known after the first connection.
    server: Arc<OnceLock<&'static str>>,
}

/// Source of the options with which an outbox connects.
#[derive(Clone)]
enum PoolOrigin {
    Database(MySql),
    /// Pool of the program. The outbox needs other session settings, so it does not work with these connections.
    Program(Pool),
}

type Columns = (i64, String, String, Option<String>, String, Vec<u8>, u32);
type EntryColumns = (i64, String, String, Option<String>, Option<u64>, u32, Option<String>, bool);

impl MySqlOutbox {
    /// Creates an outbox for this pool's database. It opens its own connections with the pool's options, and takes the
    /// server for a primary unless it is read-only.
    pub fn new(pool: Pool) -> Self {
        Self { pool: Arc::default(), origin: PoolOrigin::Program(pool), server: Arc::default() }
    }

    /// Creates an outbox for this database. Uses TLS if the database's address demands it.
    pub fn in_database(database: MySql) -> Self {
        Self { pool: Arc::default(), origin: PoolOrigin::Database(database), server: Arc::default() }
    }

    async fn connection(&self) -> Result<Conn, Failure> {
        let mut pool = self.pool.lock().await;
        let open = match (&*pool, &self.origin) {
            (Some(open), _) => open.clone(),
            (None, PoolOrigin::Database(database)) => pool.insert(database.driver_pool()).clone(),
            (None, PoolOrigin::Program(given)) => {
                // A pool shows its options only through a connection.
                let opts = given.get_conn().await.map_err(|error| self.failure(&error))?.opts().clone();
                pool.insert(Pool::new(with_control_settings(opts))).clone()
            }
        };
        let connection = open.get_conn().await;
        if let Ok(connection) = &connection {
            self.server.get_or_init(|| mysql_server_name(connection));
        } else {
            // The server may have been reconfigured to use TLS, or not to use it.
            *pool = None;
        }
        connection.map_err(|error| self.failure(&error))
    }

    /// Converts an error into a failure that names the server.
    fn failure(&self, error: &Error) -> Failure {
        let server = match (self.server.get(), &self.origin) {
            (Some(server), _) => (*server).to_owned(),
            (None, PoolOrigin::Database(database)) => database.describe(),
            (None, PoolOrigin::Program(_)) => "MySQL or MariaDB".to_owned(),
        };
        mysql_failure(&server, error)
    }

    async fn role(&self, connection: &mut Conn) -> Result<MySqlRole, Failure> {
        let declared = match &self.origin {
            PoolOrigin::Database(database) => database.declared_role(),
            PoolOrigin::Program(_) => DeclaredRole::Primary,
        };
        MySqlRole::read(connection, declared).await.map_err(|error| self.failure(&error))
    }

    /// Executes a statement and returns the number of changed rows.
    async fn execute(&self, sql: &str, values: impl Into<Params> + Send) -> Result<u64, Failure> {
        let mut connection = self.connection().await?;
        connection.exec_drop(sql, values.into()).await.map_err(|error| self.failure(&error))?;
        Ok(connection.affected_rows())
    }

    /// Reads the first rows that meet a condition, up to the number and the size in bytes of a page.
    async fn first(&self, condition: &str, mut values: Vec<Value>, most: usize) -> Result<Vec<Row>, Failure> {
        let sql = page_query(condition, "o.body");
        values.push(limit(most).into());
        let rows: Vec<Columns> =
            self.connection().await?.exec(sql, values).await.map_err(|error| self.failure(&error))?;
        let row = |(number, id, topic, key, headers, body, attempts): Columns| {
            Row::new(number, attempts, message(id, topic, key, body), &headers)
        };
        Ok(rows.into_iter().map(row).collect())
    }

    async fn behind(
        &self,
        condition: &str,
        after: i64,
        without: &[String],
        most: usize,
    ) -> Result<Vec<Row>, Failure> {
        let values =
            [after.max(KEPT_END).into()].into_iter().chain(without.iter().map(Value::from)).collect();
        self.first(
            &format!("{condition} AND number > ?{}", without_keys(self.dialect().key, without.len())),
            values,
            most,
        )
        .await
    }

    async fn entries(&self, condition: &str, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        let after = after.max(KEPT_END);
        let sql = format!(
            "SELECT number, id, topic, ordering_key, CAST(UNIX_TIMESTAMP(at) * 1000 AS SIGNED), attempts, reason, aside \
             FROM oarlock_outbox WHERE number > ? AND {condition} ORDER BY number LIMIT ?"
        );
        let entry = |(number, id, topic, key, at, attempts, reason, is_aside): EntryColumns| OutboxEntry {
            number,
            id,
            topic,
            key,
            since: at.map(|at| UNIX_EPOCH + Duration::from_millis(at)),
            attempts,
            reason,
            is_aside,
        };
        self.connection()
            .await?
            .exec_map(sql, (after, limit(most)), entry)
            .await
            .map_err(|error| self.failure(&error))
    }

    /// Records setbacks. A setback with a message id changes only a row with that id.
    async fn write_setbacks(&self, setbacks: Vec<(Setback, Option<String>)>) -> Result<(), Failure> {
        let values = setbacks.iter().map(|(Setback { number, reason, is_counted, is_aside }, id)| {
            (
                u32::from(*is_counted),
                reason,
                *is_aside,
                *number,
                id.is_none(),
                id.as_deref().unwrap_or_default(),
            )
        });
        let mut connection = self.connection().await?;
        // One commit for all rows, because each commit waits for the disk.
        let mut tx =
            connection.start_transaction(TxOpts::default()).await.map_err(|error| self.failure(&error))?;
        tx.exec_batch(NOTE, values).await.map_err(|error| self.failure(&error))?;
        tx.commit().await.map_err(|error| self.failure(&error))
    }
}

#[async_trait]
impl Table for MySqlOutbox {
    async fn init(&self) -> Result<(), Failure> {
        // CREATE TABLE would wait for all prepared transactions, even if the table exists.
        if self.exists().await? {
            return Ok(());
        }
        self.connection().await?.query_drop(CREATE).await.map_err(|error| self.failure(&error))
    }

    async fn exists(&self) -> Result<bool, Failure> {
        let found: Option<u8> =
            self.connection().await?.query_first(TABLE).await.map_err(|error| self.failure(&error))?;
        Ok(found.is_some())
    }

    async fn page(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.behind("NOT aside", after, without, most).await
    }

    async fn new_rows(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.behind(IS_NEW, after, without, most).await
    }

    async fn unsent(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.behind(IS_UNSENT, after, without, most).await
    }

    async fn key_rows(&self, keys: &[String], last: i64) -> Result<BTreeMap<String, KeyRows>, Failure> {
        key_rows(self, keys, last).await
    }

    fn can_hold_keys(&self) -> bool {
        true
    }

    async fn tried(&self, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        self.entries(IS_TRIED, after, most).await
    }

    async fn rows(&self, numbers: &[i64]) -> Result<Vec<Row>, Failure> {
        if numbers.is_empty() {
            return Ok(Vec::new());
        }
        self.first(&format!("NOT aside AND number IN ({})", number_list(numbers)), Vec::new(), numbers.len())
            .await
    }

    async fn remove(&self, numbers: &[i64]) -> Result<(), Failure> {
        let sql = format!("DELETE FROM oarlock_outbox WHERE number IN ({})", number_list(numbers));
        self.connection().await?.query_drop(sql).await.map_err(|error| self.failure(&error))
    }

    async fn keep(&self, numbers: &[i64]) -> Result<(), Failure> {
        kept::keep(self, numbers).await
    }

    async fn drop_kept(&self, age: Duration) -> Result<bool, Failure> {
        kept::drop_old(self, age).await
    }

    async fn refuse(&self, number: i64, reason: &str, is_aside: bool) -> Result<(), Failure> {
        let reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
        self.execute(REFUSE, (reason, is_aside, number)).await.map(|_| ())
    }

    async fn note(&self, setbacks: &[Setback]) -> Result<(), Failure> {
        self.write_setbacks(setbacks.iter().map(|setback| (setback.clone(), None)).collect()).await
    }

    async fn remove_by_id(&self, rows: &[(i64, String)]) -> Result<(), Failure> {
        remove_by_id(self, rows).await
    }

    async fn keep_by_id(&self, rows: &[(i64, String)]) -> Result<(), Failure> {
        kept::keep_by_id(self, rows).await
    }

    async fn note_by_id(&self, setbacks: &[(Setback, String)]) -> Result<(), Failure> {
        self.write_setbacks(setbacks.iter().cloned().map(|(setback, id)| (setback, Some(id))).collect()).await
    }

    async fn disconnect(&self) {
        // Whoever has the lock is asking the pool for a connection, and replaces the pool if that fails.
        drop(self.pool.try_lock().map(|mut pool| pool.take()));
    }

    async fn wait(&self, most: Duration) {
        tokio::time::sleep(most.min(LOOK)).await;
    }

    async fn refused(&self, most: usize) -> Result<Vec<Refusal>, Failure> {
        let refusal = |(number, id, topic, attempts, reason, is_aside)| Refusal {
            number,
            id,
            topic,
            attempts,
            reason,
            is_aside,
        };
        self.connection()
            .await?
            .exec_map(REFUSED, (limit(most),), refusal)
            .await
            .map_err(|error| self.failure(&error))
    }

    async fn list(&self, filter: EntryFilter, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        self.entries(filter.condition(), after, most).await
    }

    async fn revive(&self, number: i64) -> Result<bool, Failure> {
        Ok(self.execute(REVIVE, (number,)).await? == 1)
    }

    async fn discard(&self, number: i64) -> Result<bool, Failure> {
        Ok(self.execute(DISCARD, (number,)).await? == 1)
    }

    async fn check_primary(&self) -> Result<(), Failure> {
        refuse_replica(self).await
    }

    async fn check(&self) -> Result<Vec<Problem>, Failure> {
        if !self.exists().await? {
            return Ok(vec![no_table()]);
        }
        let mut connection = self.connection().await?;
        let role = self.role(&mut connection).await?;
        let problem = role.problem(&mut connection).await.map_err(|error| self.failure(&error))?;
        let mut problems = Vec::from_iter(problem);
        if role.replica_reason().is_some() {
            return Ok(problems);
        }
        for (right, statement) in RIGHTS {
            match connection.query_drop(statement).await.map_err(|error| self.failure(&error)) {
                Err(Failure::Refused { reason, .. }) => problems.push(no_right(right, &reason)),
                other => other?,
            }
        }
        Ok(problems)
    }
}

#[async_trait]
impl PortableSql for MySqlOutbox {
    fn dialect(&self) -> &'static SqlDialect {
        &SqlDialect {
            now: "now(6)",
            now_ms: "CAST(UNIX_TIMESTAMP(now(6)) * 1000 AS SIGNED)",
            at_ms: "CAST(UNIX_TIMESTAMP(at) * 1000 AS SIGNED)",
            // Even a binary collation ignores spaces at the end of a text.
            key: "CAST(ordering_key AS BINARY)",
            id: "id",
            insert_if_absent: ("INSERT IGNORE", ""),
        }
    }

    async fn replica_reason(&self) -> Result<Option<String>, Failure> {
        Ok(self.role(&mut self.connection().await?).await?.replica_reason())
    }

    async fn change(&self, sql: &str, parameters: &[SqlParameter]) -> Result<u64, Failure> {
        if !parameters.is_empty() {
            return self.execute(sql, driver_values(parameters)).await;
        }
        // Statements with numbers in their text differ each time, so preparing them would not pay.
        let mut connection = self.connection().await?;
        connection.query_drop(sql).await.map_err(|error| self.failure(&error))?;
        Ok(connection.affected_rows())
    }

    async fn select(&self, sql: &str, parameters: &[SqlParameter]) -> Result<Vec<SqlRow>, Failure> {
        let mut connection = self.connection().await?;
        let rows: Result<Vec<mysql_async::Row>, Error> = if parameters.is_empty() {
            connection.query(sql).await
        } else {
            connection.exec(sql, driver_values(parameters)).await
        };
        let text = |value: Value| match value {
            Value::NULL => String::new(),
            Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            number => number.as_sql(true),
        };
        let rows = rows.map_err(|error| self.failure(&error))?;
        Ok(rows.into_iter().map(|row| SqlRow(row.unwrap().into_iter().map(text).collect())).collect())
    }
}

fn driver_values(parameters: &[SqlParameter]) -> Vec<Value> {
    let value = |parameter: &SqlParameter| match parameter {
        SqlParameter::Text(text) => Value::from(text),
        SqlParameter::Bytes(bytes) => Value::from(bytes),
    };
    parameters.iter().map(value).collect()
}
