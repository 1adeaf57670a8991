//! Outbox in a SQLite file.

use super::kept::{self, KEPT_END};
use super::portable_sql::{PortableSql, SqlDialect, SqlParameter, SqlRow, key_rows, remove_by_id};
use super::table::{
    EntryFilter, IS_NEW, IS_TRIED, IS_UNSENT, KeyRows, OutboxEntry, Refusal, Row, Setback, Table, limit,
    message, no_table, page_query, without_keys,
};
use crate::local::sqlite_failure as failure;
use crate::resource::{Failure, Problem};
use async_trait::async_trait;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, OpenFlags, OptionalExtension, TransactionBehavior, params, params_from_iter};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

/// Interval between queries for new rows.
const LOOK: Duration = Duration::from_millis(100);
/// Timeout while another program writes to the file.
const BUSY: Duration = Duration::from_secs(5);

const CREATE: &str = "CREATE TABLE IF NOT EXISTS oarlock_outbox (
    number integer PRIMARY KEY AUTOINCREMENT,
    id text NOT NULL DEFAULT (lower(hex(randomblob(16)))),
    topic text NOT NULL,
    ordering_key text,
    headers text NOT NULL DEFAULT '{}',
    body blob NOT NULL,
    at text NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ')),
    attempts integer NOT NULL DEFAULT 0,
    reason text,
    aside integer NOT NULL DEFAULT 0
)";
const TABLE: &str = "SELECT count(*) FROM sqlite_master WHERE type = 'table' AND name = 'oarlock_outbox'";
/// Expression that reads a body. A body that was inserted as text is returned as its bytes.
const BODY: &str = "CAST(o.body AS blob)";
const ID: &str = "SELECT id FROM oarlock_outbox WHERE number = ?";
const REMOVE: &str = "DELETE FROM oarlock_outbox WHERE number = ?";
const REFUSE: &str =
    "UPDATE oarlock_outbox SET attempts = attempts + 1, reason = ?, aside = ? WHERE number = ?";
const NOTE: &str =
    "UPDATE oarlock_outbox SET attempts = attempts + ?, reason = ?, aside = ? WHERE number = ?";
const REFUSED: &str = "SELECT number, id, topic, attempts, coalesce(reason, ''), aside FROM oarlock_outbox \
    WHERE attempts > 0 ORDER BY number LIMIT ?";
const REVIVE: &str =
    "UPDATE oarlock_outbox SET attempts = 0, reason = NULL, aside = 0 WHERE number = ? AND aside";
const DISCARD: &str = "DELETE FROM oarlock_outbox WHERE number = ? AND aside";

/// Outbox in a SQLite file. Clones share a connection.
#[derive(Clone)]
pub struct SqliteOutbox {
    path: PathBuf,
    flags: OpenFlags,
    connection: Arc<Mutex<Option<Connection>>>,
}

impl SqliteOutbox {
    /// Creates an outbox for this file.
    pub fn new(path: impl AsRef<Path>) -> Self {
        Self { path: path.as_ref().to_owned(), flags: OpenFlags::default(), connection: Arc::default() }
    }

    /// Creates an outbox for an existing file. Creating a missing file would hide a typo in its path.
    pub(super) fn in_existing(path: impl AsRef<Path>) -> Self {
        Self { flags: OpenFlags::default() & !OpenFlags::SQLITE_OPEN_CREATE, ..Self::new(path) }
    }

    /// Runs a function with the open file in a thread that may block.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let (path, flags, connection) = (self.path.clone(), self.flags, self.connection.clone());
        let worked = tokio::task::spawn_blocking(move || {
            let mut connection = connection.lock().unwrap_or_else(PoisonError::into_inner);
            let open = match connection.take() {
                Some(open) => open,
                None => {
                    let open = Connection::open_with_flags(path, flags)?;
                    open.busy_timeout(BUSY)?;
                    open
                }
            };
            work(connection.insert(open))
        });
        let worked = worked.await.map_err(|error| Failure::Unreachable {
            resource: "SQLite".to_owned(),
            reason: format!("the thread that worked with it ended: {error}"),
        })?;
        worked.map_err(failure)
    }

    async fn changes(&self, sql: &'static str, number: i64) -> Result<bool, Failure> {
        self.with(move |file| Ok(file.execute(sql, [number])? == 1)).await
    }

    /// Reads the first rows that meet a condition, up to the number and the size in bytes of a page.
    async fn first(&self, condition: &str, mut values: Vec<Value>, most: usize) -> Result<Vec<Row>, Failure> {
        let sql = page_query(condition, BODY);
        values.push(limit(most).into());
        self.with(move |file| {
            let mut statement = file.prepare(&sql)?;
            let rows = statement.query_map(params_from_iter(values), page_row)?;
            rows.collect()
        })
        .await
    }

    async fn behind(
        &self,
        condition: &str,
        after: i64,
        without: &[String],
        most: usize,
    ) -> Result<Vec<Row>, Failure> {
        let keys = without.iter().cloned().map(Value::from);
        let values = [after.max(KEPT_END).into()].into_iter().chain(keys).collect();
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
            "SELECT number, id, topic, ordering_key, CAST((julianday(at) - 2440587.5) * 86400000 AS integer), attempts, \
             reason, aside FROM oarlock_outbox WHERE number > ? AND {condition} ORDER BY number LIMIT ?"
        );
        self.with(move |file| {
            let mut statement = file.prepare(&sql)?;
            let entries = statement.query_map([after, limit(most)], |row| {
                let at: Option<i64> = row.get(4)?;
                let at = at.and_then(|at| u64::try_from(at).ok());
                Ok(OutboxEntry {
                    number: row.get(0)?,
                    id: text(row.get_ref(1)?),
                    topic: text(row.get_ref(2)?),
                    key: valid_text(row.get_ref(3)?).map(str::to_owned),
                    since: at.map(|at| UNIX_EPOCH + Duration::from_millis(at)),
                    attempts: row.get(5)?,
                    reason: row.get(6)?,
                    is_aside: row.get(7)?,
                })
            })?;
            entries.collect()
        })
        .await
    }

    /// Records setbacks. A setback with a message id changes only a row with that id.
    async fn write_setbacks(&self, setbacks: Vec<(Setback, Option<String>)>) -> Result<(), Failure> {
        self.with(move |file| {
            // A transaction that begins with a read would not wait for the lock of its first write.
            let tx = file.transaction_with_behavior(TransactionBehavior::Immediate)?;
            for (Setback { number, reason, is_counted, is_aside }, id) in setbacks {
                // SQL cannot compare the ids, because the relay knows an id with invalid UTF-8 only as `text` returns it.
                let stored = tx.query_row(ID, [number], |row| row.get_ref(0).map(text)).optional()?;
                if id.is_some() && id != stored {
                    continue;
                }
                tx.execute(NOTE, params![u32::from(is_counted), reason, is_aside, number])?;
            }
            tx.commit()
        })
        .await
    }
}

#[async_trait]
impl Table for SqliteOutbox {
    async fn init(&self) -> Result<(), Failure> {
        self.with(|file| file.execute_batch(CREATE)).await
    }

    async fn exists(&self) -> Result<bool, Failure> {
        let tables: u32 = self.with(|file| file.query_row(TABLE, [], |row| row.get(0))).await?;
        Ok(tables > 0)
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
        let numbers: Vec<String> = numbers.iter().map(i64::to_string).collect();
        self.first(&format!("NOT aside AND number IN ({})", numbers.join(", ")), Vec::new(), numbers.len())
            .await
    }

    async fn remove(&self, numbers: &[i64]) -> Result<(), Failure> {
        let numbers = numbers.to_vec();
        self.with(move |file| {
            let tx = file.transaction()?;
            numbers.into_iter().try_for_each(|number| tx.execute(REMOVE, [number]).map(|_| ()))?;
            tx.commit()
        })
        .await
    }

    async fn keep(&self, numbers: &[i64]) -> Result<(), Failure> {
        kept::keep(self, numbers).await
    }

    async fn drop_kept(&self, age: Duration) -> Result<bool, Failure> {
        kept::drop_old(self, age).await
    }

    async fn refuse(&self, number: i64, reason: &str, is_aside: bool) -> Result<(), Failure> {
        let reason = reason.to_owned();
        self.with(move |file| file.execute(REFUSE, params![reason, is_aside, number]).map(|_| ())).await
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

    async fn wait(&self, most: Duration) {
        tokio::time::sleep(most.min(LOOK)).await;
    }

    async fn refused(&self, most: usize) -> Result<Vec<Refusal>, Failure> {
        self.with(move |file| {
            let mut statement = file.prepare(REFUSED)?;
            let rows = statement.query_map([limit(most)], |row| {
                Ok(Refusal {
                    number: row.get(0)?,
                    id: text(row.get_ref(1)?),
                    topic: text(row.get_ref(2)?),
                    attempts: row.get(3)?,
                    reason: row.get(4)?,
                    is_aside: row.get(5)?,
                })
            })?;
            rows.collect()
        })
        .await
    }

    async fn list(&self, filter: EntryFilter, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        self.entries(filter.condition(), after, most).await
    }

    async fn revive(&self, number: i64) -> Result<bool, Failure> {
        self.changes(REVIVE, number).await
    }

    async fn discard(&self, number: i64) -> Result<bool, Failure> {
        self.changes(DISCARD, number).await
    }
    async fn check(&self) -> Result<Vec<Problem>, Failure> {
        Ok(if self.exists().await? { Vec::new() } else { vec![no_table()] })
    }
}

#[async_trait]
impl PortableSql for SqliteOutbox {
    fn dialect(&self) -> &'static SqlDialect {
        &SqlDialect {
            now: "strftime('%Y-%m-%dT%H:%M:%fZ')",
            now_ms: "CAST(unixepoch('now', 'subsec') * 1000 AS integer)",
            at_ms: "CAST(unixepoch(at, 'subsec') * 1000 AS integer)",
            // A program may have inserted a blob, which never equals a text.
            key: "CAST(ordering_key AS text)",
            id: "CAST(id AS text)",
            insert_if_absent: ("INSERT", "ON CONFLICT DO NOTHING"),
        }
    }

    async fn replica_reason(&self) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    async fn change(&self, sql: &str, parameters: &[SqlParameter]) -> Result<u64, Failure> {
        let (sql, values) = (sql.to_owned(), driver_values(parameters));
        self.with(move |file| Ok(file.execute(&sql, params_from_iter(values))? as u64)).await
    }

    async fn select(&self, sql: &str, parameters: &[SqlParameter]) -> Result<Vec<SqlRow>, Failure> {
        let (sql, values) = (sql.to_owned(), driver_values(parameters));
        self.with(move |file| {
            let mut statement = file.prepare(&sql)?;
            let columns = statement.column_count();
            let rows = statement.query_map(params_from_iter(values), |row| {
                (0..columns).map(|column| row.get_ref(column).map(text)).collect::<Result<_, _>>().map(SqlRow)
            })?;
            rows.collect()
        })
        .await
    }
}

/// Converts a result of [`page_query`]. SQLite stores any bytes in a column of text; such a row gets a flaw. An invalid
/// key counts as none, because no query could name it.
fn page_row(columns: &rusqlite::Row<'_>) -> rusqlite::Result<Row> {
    let key = valid_text(columns.get_ref(3)?).map(str::to_owned);
    let message = message(text(columns.get_ref(1)?), text(columns.get_ref(2)?), key, columns.get(5)?);
    let mut row = Row::new(columns.get(0)?, columns.get(6)?, message, &text(columns.get_ref(4)?));

    for (index, name) in (1..).zip(["id", "topic", "ordering_key", "headers"]) {
        let value = columns.get_ref(index)?;
        if value != ValueRef::Null && valid_text(value).is_none() {
            row.flaw = Some(format!("its column {name} is not valid UTF-8"));
        }
    }
    Ok(row)
}

/// Returns a text or a blob as text, if it is valid UTF-8.
fn valid_text(value: ValueRef<'_>) -> Option<&str> {
    std::str::from_utf8(value.as_bytes().ok()?).ok()
}

/// Returns any value as text, and replaces invalid bytes. `NULL` is the empty text.
fn text(value: ValueRef<'_>) -> String {
    match value {
        ValueRef::Null => String::new(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => number.to_string(),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => String::from_utf8_lossy(bytes).into_owned(),
    }
}

fn driver_values(parameters: &[SqlParameter]) -> Vec<Value> {
    let value = |parameter: &SqlParameter| match parameter.clone() {
        SqlParameter::Text(text) => Value::Text(text),
        SqlParameter::Bytes(bytes) => Value::Blob(bytes),
    };
    parameters.iter().map(value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an outbox with rows of these ids, topics, keys and headers, given as SQL.
    async fn outbox_with(rows: &[&str]) -> SqliteOutbox {
        let table = SqliteOutbox::new(":memory:");
        table.init().await.unwrap();
        for row in rows {
            let insert = format!(
                "INSERT INTO oarlock_outbox (id, topic, ordering_key, headers, body) VALUES ({row}, '')"
            );
            table.change(&insert, &[]).await.unwrap();
        }
        table
    }

    #[tokio::test]
    async fn a_blob_with_valid_text_is_the_same_as_that_text() {
        let table = outbox_with(&["x'69', x'74', x'61', x'7b7d'", "'i', 't', 'a', '{}'"]).await;
        let rows = table.unsent(0, &[], 9).await.unwrap();
        assert_eq!(Row { number: 2, ..rows[0].clone() }, rows[1]);
        assert_eq!(table.list(EntryFilter::All, 0, 9).await.unwrap()[0].key.as_deref(), Some("a"));

        let keys = ["a".to_owned()];
        assert_eq!(table.unsent(0, &keys, 9).await.unwrap(), []);
        assert_eq!(table.key_rows(&keys, 9).await.unwrap()["a"], KeyRows { first: 1, count: 2 });
    }

    #[tokio::test]
    async fn a_column_without_valid_text_is_a_flaw_of_only_its_row() {
        let rows = [
            "x'ff', 't', 'a', '{}'",
            "'i', x'ff', 'b', '{}'",
            "'i', 't', x'ff', '{}'",
            "'i', 't', 'c', x'7b2261223a22ff227d'",
            "'i', 't', 'd', '{}'",
        ];
        let table = outbox_with(&rows).await;
        let rows = table.unsent(0, &[], 9).await.unwrap();
        for (row, column) in rows.iter().zip(["id", "topic", "ordering_key", "headers"]) {
            assert_eq!(row.flaw, Some(format!("its column {column} is not valid UTF-8")));
        }
        assert_eq!(rows[4].flaw, None);

        let entries = table.list(EntryFilter::All, 0, 9).await.unwrap();
        assert!(entries.iter().map(|entry| &entry.key).eq(rows.iter().map(|row| &row.message.key)));

        let setback = Setback { number: 1, reason: String::new(), is_counted: true, is_aside: true };
        table.note_by_id(&[(setback, rows[0].message.id.clone())]).await.unwrap();
        assert_eq!(
            table.list(EntryFilter::Aside, 0, 9).await.unwrap().len(),
            1,
            "an invalid id is set aside"
        );
    }
}
