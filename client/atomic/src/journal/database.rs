//! Connection to one database of the journal, and its queries of the outbox and of receipts.

use super::refs::REFS_HEADER;
use crate::error::Error;
use crate::message::Message;
use crate::outbox::kept::{self, KEPT_END};
use crate::outbox::portable_sql::{PortableSql, SqlDialect, SqlParameter, SqlRow};
use crate::outbox::{SqlHost, open_for_sql, open_hosts_for_sql};
use crate::resource::Failure;
use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Timeout of statements on a few rows.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of statements that may read a whole table.
const LONG_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of rows in a result, and of ids in a query.
const PAGE: usize = 5000;
const OUTBOX_COLUMNS: &str =
    "number, id, topic, ordering_key, headers, attempts, reason, CASE WHEN aside THEN 1 ELSE 0 END";

/// Database with marks, receipts, and perhaps an outbox. Clones share a connection.
#[derive(Clone)]
pub struct JournalDatabase {
    url: Arc<str>,
    /// Position in the address of the only host that is used; `None` if any of them may be.
    host: Option<usize>,
    host_name: Option<String>,
    connection: Arc<Mutex<Arc<dyn PortableSql>>>,
}

/// Row of an outbox, without its body.
#[derive(Clone, Debug)]
pub(super) struct JournalRow {
    pub(super) number: i64,
    pub(super) id: String,
    pub(super) topic: String,
    /// Ordering key; empty if there is none.
    pub(super) key: String,
    /// Value of the header `refs`; empty if there is none.
    pub(super) refs: String,
    pub(super) attempts: i64,
    pub(super) reason: String,
    pub(super) is_aside: bool,
    /// Time of sending by the database's clock; 0 unless the row is kept.
    pub(super) sent_ms: i64,
}

impl JournalRow {
    fn of(row: &SqlRow) -> Self {
        let mut headers: BTreeMap<String, String> = serde_json::from_str(row.text(4)).unwrap_or_default();
        Self {
            number: row.number(0),
            id: row.text(1).to_owned(),
            topic: row.text(2).to_owned(),
            key: row.text(3).to_owned(),
            refs: headers.remove(REFS_HEADER).unwrap_or_default(),
            attempts: row.number(5),
            reason: row.text(6).to_owned(),
            is_aside: row.number(7) == 1,
            sent_ms: row.number(8),
        }
    }

    /// Returns whether the message was sent, and does not wait to be sent again.
    pub(super) fn is_kept(&self) -> bool {
        self.number < KEPT_END
    }

    /// Returns whether the message was sent at least once.
    pub(super) fn was_sent(&self) -> bool {
        self.number < 0
    }
}

impl JournalDatabase {
    /// Opens the database at an address of the form that [`connect`](crate::connect()) takes. Does not connect yet.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the address is wrong, or if its password cannot be read.
    pub fn open(url: &str) -> Result<Self, Error> {
        let connection = Arc::new(Mutex::new(open_for_sql(url)?));
        Ok(Self { url: url.into(), host: None, host_name: None, connection })
    }

    /// Opens each host of an address by itself, to compare the marks of a primary and its replicas.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn open_each_host(url: &str) -> Result<Vec<Self>, Error> {
        let of_host = |(host, SqlHost { name, connection })| Self {
            url: url.into(),
            host: Some(host),
            host_name: name,
            connection: Arc::new(Mutex::new(connection)),
        };
        Ok(open_hosts_for_sql(url)?.into_iter().enumerate().map(of_host).collect())
    }

    /// Returns host and port, if this is one of several hosts from [`open_each_host`](Self::open_each_host).
    pub fn host_name(&self) -> Option<&str> {
        self.host_name.as_deref()
    }

    fn open_again(&self) -> Result<Arc<dyn PortableSql>, Error> {
        match self.host {
            Some(host) => Ok(open_hosts_for_sql(&self.url)?.swap_remove(host).connection),
            None => open_for_sql(&self.url),
        }
    }

    fn connection(&self) -> Arc<dyn PortableSql> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn dialect(&self) -> &'static SqlDialect {
        self.connection().dialect()
    }

    /// Waits for a statement. After a timeout the connection is replaced, because its server may be gone for good.
    async fn within<T>(
        &self,
        timeout: Duration,
        statement: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        if let Ok(result) = tokio::time::timeout(timeout, statement).await {
            return result;
        }
        if let Ok(new) = self.open_again() {
            *self.connection.lock().unwrap_or_else(PoisonError::into_inner) = new;
        }
        Err(Failure::Unreachable {
            resource: "the database".to_owned(),
            reason: format!("no answer for {timeout:?}"),
        })
    }

    /// Executes a query on the primary.
    async fn select(&self, sql: &str, parameters: &[SqlParameter]) -> Result<Vec<SqlRow>, Failure> {
        self.within(LONG_TIMEOUT, self.connection().select(sql, parameters)).await
    }

    /// Executes a query of a few rows, on a replica if there is no primary.
    pub(super) async fn select_on_any(&self, sql: &str) -> Result<Vec<SqlRow>, Failure> {
        self.within(SHORT_TIMEOUT, self.connection().select_on_any(sql)).await
    }

    pub(super) async fn change(&self, sql: &str, parameters: &[SqlParameter]) -> Result<u64, Failure> {
        self.within(SHORT_TIMEOUT, self.connection().change(sql, parameters)).await
    }

    /// Returns the database's time in milliseconds since 1970.
    pub(super) async fn clock_ms(&self) -> Result<i64, Failure> {
        let rows = self.select_on_any(&format!("SELECT {}", self.dialect().now_ms)).await?;
        Ok(rows.first().map_or(0, |row| row.number(0)))
    }

    /// Returns why the database counts as a replica; `None` for a primary.
    pub(super) async fn replica_reason(&self) -> Result<Option<String>, Failure> {
        self.within(SHORT_TIMEOUT, self.connection().replica_reason()).await
    }

    /// Returns the rows of the outbox that meet a condition, in the order of their numbers.
    async fn rows_where(
        &self,
        condition: &str,
        parameters: &[SqlParameter],
    ) -> Result<Vec<JournalRow>, Failure> {
        let at_ms = self.dialect().at_ms;
        let mut found: Vec<JournalRow> = Vec::new();
        loop {
            let after = found.last().map_or_else(String::new, |last| format!("number > {} AND", last.number));
            let query = format!(
                "SELECT {OUTBOX_COLUMNS}, CASE WHEN number < {KEPT_END} THEN {at_ms} END FROM oarlock_outbox \
                 WHERE {after} {condition} ORDER BY number LIMIT {PAGE}"
            );
            let page = self.select(&query, parameters).await?;
            found.extend(page.iter().map(JournalRow::of));
            if page.len() < PAGE {
                return Ok(found);
            }
        }
    }

    /// Returns the rows that wait for the relay, and then those that were sent since a time of the database's clock.
    pub(super) async fn rows_since(&self, since_ms: i64) -> Result<Vec<JournalRow>, Failure> {
        // In this order, a row that the relay sends meanwhile is read twice, and never missed.
        let mut rows = self.rows_where(&format!("number > {KEPT_END}"), &[]).await?;
        let sent = format!("number < {KEPT_END} AND {} >= {since_ms}", self.dialect().at_ms);
        rows.extend(self.rows_where(&sent, &[]).await?);
        Ok(rows)
    }

    /// Returns the rows with these ids, whenever they were sent. An id that is a digest selects all long ids.
    pub(super) async fn rows_with_ids(&self, ids: &[&str]) -> Result<Vec<JournalRow>, Failure> {
        let mut rows = Vec::new();
        // Each query has one page, and so one snapshot: it cannot miss a row whose number changes.
        for chunk in ids.chunks(PAGE / 2) {
            let (list, parameters) = id_list(chunk);
            rows.extend(self.rows_where(&format!("{} IN ({list})", self.dialect().id), &parameters).await?);
        }
        if ids.iter().any(|id| id.starts_with("sha256:")) {
            for range in [">", "<"] {
                rows.extend(
                    self.rows_where(&format!("number {range} {KEPT_END} AND octet_length(id) > 90"), &[])
                        .await?,
                );
            }
        }
        Ok(rows)
    }

    /// Returns the rows that wait for the relay because the journal has queued them.
    pub(super) async fn queued_repairs(&self) -> Result<Vec<JournalRow>, Failure> {
        let undo = super::listener::UNDO_PREFIX;
        self.rows_where(&format!("number > {KEPT_END} AND (number < 0 OR id LIKE '{undo}%')"), &[]).await
    }

    pub(super) async fn is_outbox_empty(&self) -> Result<bool, Failure> {
        Ok(self.select("SELECT number FROM oarlock_outbox LIMIT 1", &[]).await?.is_empty())
    }

    /// Makes the relay send kept rows again.
    pub(super) async fn send_again(&self, numbers: &[i64]) -> Result<(), Failure> {
        self.within(LONG_TIMEOUT, kept::send_again(&*self.connection(), numbers)).await
    }

    /// Puts messages without ordering keys into the outbox.
    pub(super) async fn insert(&self, messages: &[Message]) -> Result<(), Failure> {
        for chunk in messages.chunks(PAGE / 10) {
            let columns = |message: &Message| {
                let texts = [message.id.clone(), message.topic.clone(), message.headers_text()];
                texts.map(SqlParameter::Text).into_iter().chain([SqlParameter::Bytes(message.body.to_vec())])
            };
            let parameters: Vec<SqlParameter> = chunk.iter().flat_map(columns).collect();
            let rows = vec!["(?, ?, ?, ?)"; chunk.len()].join(", ");
            self.change(
                &format!("INSERT INTO oarlock_outbox (id, topic, headers, body) VALUES {rows}"),
                &parameters,
            )
            .await?;
        }
        Ok(())
    }

    /// Returns ids and times of a consumer's receipts since a time of the database's clock.
    pub(super) async fn receipts_since(
        &self,
        consumer: &str,
        since_ms: i64,
    ) -> Result<Vec<(String, i64)>, Failure> {
        let at_ms = self.dialect().at_ms;
        let query = format!(
            "SELECT id, {at_ms} FROM oarlock_receipts WHERE id > ? AND id < ? AND {at_ms} >= {since_ms} \
             ORDER BY id LIMIT {PAGE}"
        );
        let mut found: Vec<(String, i64)> = Vec::new();
        loop {
            let after = found.last().map_or_else(|| format!("{consumer}/"), |(id, _)| id.clone());
            // The character 0 follows the slash.
            let range = [after, format!("{consumer}0")].map(SqlParameter::Text);
            let page = self.select(&query, &range).await?;
            found.extend(page.iter().map(|row| (row.text(0).to_owned(), row.number(1))));
            if page.len() < PAGE {
                return Ok(found);
            }
        }
    }

    /// Returns those of the receipts that exist.
    pub(super) async fn existing_receipts(&self, ids: &[&str]) -> Result<HashSet<String>, Failure> {
        let mut found = HashSet::new();
        for chunk in ids.chunks(PAGE) {
            let (list, parameters) = id_list(chunk);
            let query = format!("SELECT id FROM oarlock_receipts WHERE id IN ({list})");
            found.extend(self.select(&query, &parameters).await?.iter().map(|row| row.text(0).to_owned()));
        }
        Ok(found)
    }

    pub(super) async fn delete_receipts(&self, ids: &[&str]) -> Result<(), Failure> {
        for chunk in ids.chunks(PAGE / 10) {
            let (list, parameters) = id_list(chunk);
            self.change(&format!("DELETE FROM oarlock_receipts WHERE id IN ({list})"), &parameters).await?;
        }
        Ok(())
    }
}

/// Returns the placeholders and the parameters for a list of ids.
fn id_list(ids: &[&str]) -> (String, Vec<SqlParameter>) {
    (vec!["?"; ids.len()].join(", "), ids.iter().map(|id| SqlParameter::Text((*id).to_owned())).collect())
}
