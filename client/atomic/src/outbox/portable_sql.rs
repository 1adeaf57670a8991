//! Interface for statements that are nearly the same in all kinds of databases: those of kept messages and the journal.

use super::kept::KEPT_END;
use super::table::{IS_UNSENT, KeyRows, Table, without_ids};
use crate::resource::Failure;
use async_trait::async_trait;
use std::collections::BTreeMap;

/// Value for a `?` in a statement. Numbers are written into the statement itself.
#[derive(Clone, Debug)]
pub(crate) enum SqlParameter {
    Text(String),
    Bytes(Vec<u8>),
}

/// Row of a result, with each column as text. `NULL` is the empty text.
pub(crate) struct SqlRow(pub(crate) Vec<String>);

impl SqlRow {
    pub(crate) fn text(&self, column: usize) -> &str {
        &self.0[column]
    }

    /// Returns a column as a number; 0 for `NULL`.
    pub(crate) fn number(&self, column: usize) -> i64 {
        self.text(column).parse().unwrap_or(0)
    }
}

/// Expressions that differ between the kinds of databases.
pub(crate) struct SqlDialect {
    /// Current time, as a value for the column `at`.
    pub(crate) now: &'static str,
    /// Current time in milliseconds since 1970.
    pub(crate) now_ms: &'static str,
    /// Column `at` in milliseconds since 1970.
    pub(crate) at_ms: &'static str,
    /// Column `ordering_key` in a form that equals only the same text, byte for byte.
    pub(crate) key: &'static str,
    /// Column `id` in a form that can be compared with a text.
    pub(crate) id: &'static str,
    /// Beginning and end of an `INSERT` that does nothing if the key exists.
    pub(crate) insert_if_absent: (&'static str, &'static str),
}

/// Connection of an outbox, for statements of which each is a transaction of its own.
#[async_trait]
pub(crate) trait PortableSql: Table {
    fn dialect(&self) -> &'static SqlDialect;

    /// Returns why the database counts as a replica; `None` for a primary.
    async fn replica_reason(&self) -> Result<Option<String>, Failure>;

    /// Executes a statement, and returns the number of changed rows.
    async fn change(&self, sql: &str, parameters: &[SqlParameter]) -> Result<u64, Failure>;

    /// Executes a query whose columns are `bigint`, text or bytes.
    async fn select(&self, sql: &str, parameters: &[SqlParameter]) -> Result<Vec<SqlRow>, Failure>;

    /// Executes a query like [`select`](Self::select), on a replica if the address leads to no primary.
    async fn select_on_any(&self, sql: &str) -> Result<Vec<SqlRow>, Failure> {
        self.select(sql, &[]).await
    }
}

/// Fails if the database is a replica.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(super) async fn refuse_replica(table: &dyn PortableSql) -> Result<(), Failure> {
    match table.replica_reason().await? {
        Some(reason) => Err(Failure::Refused { resource: "the database".to_owned(), reason }),
        None => Ok(()),
    }
}

/// Implements [`Table::key_rows`].
pub(super) async fn key_rows(
    table: &dyn PortableSql,
    keys: &[String],
    last: i64,
) -> Result<BTreeMap<String, KeyRows>, Failure> {
    if keys.is_empty() {
        return Ok(BTreeMap::new());
    }
    let key = table.dialect().key;
    let query = format!(
        "SELECT {key}, min(number), count(*) FROM oarlock_outbox WHERE number > {KEPT_END} AND number <= {last} \
         AND {key} IN ({}) AND {IS_UNSENT} GROUP BY {key}",
        vec!["?"; keys.len()].join(", ")
    );
    let keys: Vec<SqlParameter> = keys.iter().cloned().map(SqlParameter::Text).collect();
    let of_key = |row: &SqlRow| {
        (row.text(0).to_owned(), KeyRows { first: row.number(1), count: row.number(2).unsigned_abs() })
    };
    Ok(table.select(&query, &keys).await?.iter().map(of_key).collect())
}

/// Implements [`Table::remove_by_id`].
pub(super) async fn remove_by_id(table: &dyn PortableSql, rows: &[(i64, String)]) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    let (condition, ids) = id_condition(table.dialect(), rows);
    table.change(&format!("DELETE FROM oarlock_outbox WHERE {condition}"), &ids).await.map(drop)
}

/// Returns the SQL condition for the rows that have these numbers and message ids, and its parameters.
pub(super) fn id_condition(dialect: &SqlDialect, rows: &[(i64, String)]) -> (String, Vec<SqlParameter>) {
    let cases: Vec<String> =
        rows.iter().map(|(number, _)| format!("WHEN {number} THEN {} = ?", dialect.id)).collect();
    // The list of numbers lets the database use the primary key.
    let condition =
        format!("number IN ({}) AND CASE number {} END", number_list(&without_ids(rows)), cases.join(" "));
    (condition, rows.iter().map(|(_, id)| SqlParameter::Text(id.clone())).collect())
}

/// Formats numbers as a list for SQL. As parameters, they would need a separate prepared statement for each number of
/// elements.
pub(crate) fn number_list(numbers: &[i64]) -> String {
    numbers.iter().map(i64::to_string).collect::<Vec<_>>().join(", ")
}
